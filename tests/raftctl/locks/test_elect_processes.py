"""raftctl elect stays a candidate, and neither it nor raftctl lock leaves a lock behind or hides a loss."""

import ctypes
import json
import os
import shutil
import signal
import socket
import subprocess
from pathlib import Path
from threading import Event
from typing import Any

import pytest

from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.locks.support import (
    DENIED,
    FULL,
    KEY,
    RAFTCTL,
    change,
    is_waiting,
    line,
    outcome,
    refuse_writes,
    started,
    take,
)
from tests.raftctl.locks.support import cluster as cluster
from tests.support.fake_node import HANG_UP, FakeCluster, FakeNode

SERVICE = ("--", "sh", "-c", "echo ran; exec sleep 60")

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_O_TRACEEXIT = 17, 0x4206, 0x40


def notes_until(process: subprocess.Popen[str], text: str) -> str:
    """Return standard error up to the line that has this text."""
    assert process.stderr is not None
    read = ""
    while text not in read:
        more = process.stderr.readline()
        assert more, read
        read += more
    return read


def test_a_candidate_starts_before_its_cluster(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As after a reboot of all machines. systemd would kill a service that is not ready."""
    for node in cluster.nodes:
        cluster.stop(node)
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.settimeout(30)
        systemd.bind(str(tmp_path / "notify"))
        with started(*SERVICE, command="elect") as process:
            for _ in range(2):
                assert systemd.recv(4096) == b"READY=1\nSTATUS=waits for cron/report: no node answers"
            host, port = cluster.nodes[1].address.split(":")
            cluster.leader = 1
            with FakeNode(cluster.nodes[1].handler, listen=(host, int(port))):
                assert line(process) == "ran\n"
                process.terminate()
                result = outcome(process)
    assert (result.err.count("E_UNREACHABLE"), result.err.count("the cluster is available")) == (1, 1)


def test_a_former_holder_deletes_its_key_after_an_outage(cluster: FakeCluster) -> None:
    """A new leader restarts the key's TTL, and all candidates would wait for that. Here, no key ever expires."""
    with started("--ttl", "1s", "--timeout", "300ms", *SERVICE, command="elect") as process:
        assert line(process) == "ran\n"
        cluster.interfere = lambda _node, _request: HANG_UP
        assert "E_LOCK_LOST" in notes_until(process, "waiting for cron/report: ")
        cluster.interfere = lambda _node, _request: None
        assert line(process) == "ran\n"


def test_a_candidate_outlasts_a_later_denial_and_reports_its_loss_as_json(cluster: FakeCluster) -> None:
    """Its certificate may be renewed while it runs."""
    with started("-o", "json", *SERVICE, command="elect") as process:
        assert line(process) == "ran\n"
        refuse_writes(cluster, DENIED, DENIED)
        change(cluster, kv.Delete(KEY))
        assert json.loads(notes_until(process, "E_LOCK_LOST"))["code"] == "E_LOCK_LOST"
        assert line(process) == "ran\n"


def test_a_waiting_lock_outlasts_a_full_disk(cluster: FakeCluster) -> None:
    take(cluster, b"h2")
    waiting = Event()
    cluster.interfere = lambda _node, request: waiting.set() if is_waiting(request) else None
    with started("--", "echo", "ran") as process:
        assert waiting.wait(30)
        refuse_writes(cluster, FULL)
        change(cluster, kv.Delete(KEY))
        result = outcome(process)
    assert (result.code, result.out, result.err) == (0, "ran\n", "")


def test_a_candidate_outlasts_the_upgrade_of_its_program(cluster: FakeCluster, tmp_path: Path) -> None:
    """It does not take the lock while the program is missing."""
    program = tmp_path / "service"
    program.write_text('#!/bin/sh\necho ran; mv "$0" "$0.new"\n')
    program.chmod(0o755)
    with started("--", str(program), command="elect") as process:
        assert line(process) == "ran\n"
        notes_until(process, "E_NO_PROGRAM")
        assert cluster.machine.record(KEY) is None
        program.with_suffix(".new").rename(program)
        assert line(process) == "ran\n"


def test_a_program_that_never_started_ends_the_candidacy(cluster: FakeCluster, tmp_path: Path) -> None:
    program = tmp_path / "service"
    program.write_text("#!/no/such/interpreter\n")
    program.chmod(0o755)
    with started("--hold", "5m", "--", str(program), command="elect") as process:
        assert outcome(process).code == 127
    assert cluster.machine.record(KEY) is None


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGUSR1])
def test_a_signal_during_the_acquisition_leaves_no_key(cluster: FakeCluster, number: int) -> None:
    """The write is applied, but its answer comes after the signal."""
    arrived, signaled = Event(), Event()

    def delay(_node: int, request: Any) -> None:
        if isinstance(request, wire.Write):
            arrived.set()
            signaled.wait(30)

    cluster.interfere = delay
    with started("--hold", "5m", "--", "echo", "ran") as process:
        assert arrived.wait(30)
        process.send_signal(number)
        signaled.set()
        result = outcome(process)
    assert (result.code, result.out) == (-number, "")
    assert cluster.log
    assert cluster.machine.record(KEY) is None


@pytest.mark.parametrize(("command", "options", "ttl_ms"), [("elect", (), 0), ("lock", ("--hold", "5s"), 6000)])
def test_a_signal_does_not_interrupt_the_release(
    cluster: FakeCluster, command: str, options: tuple[str, ...], ttl_ms: int
) -> None:
    """The first try gets no answer. The exit code is still that of the program."""
    with started(*options, "--", "sh", "-c", "echo ran; read word; exit 7", command=command) as process:

        def interfere(_node: int, request: Any) -> str | None:
            if not isinstance(request, wire.Write):
                return None
            cluster.interfere = lambda _node, _request: None
            process.terminate()
            return HANG_UP

        assert line(process) == "ran\n"
        cluster.interfere = interfere
        assert outcome(process).code == 7
    assert cluster.ttl_ms(KEY) == ttl_ms


def test_a_holder_is_told_that_its_key_was_overwritten(cluster: FakeCluster) -> None:
    """Without a TTL, the key would block every host forever."""
    with started(*SERVICE) as process:
        assert line(process) == "ran\n"
        change(cluster, kv.PutExpiring(KEY, b"oops", 0))
        result = outcome(process)
    assert (result.code, "overwritten" in result.err) == (123, True)
    assert cluster.machine.record(KEY) is None


def test_no_second_copy_starts_beside_a_process_of_another_user(cluster: FakeCluster) -> None:
    """Neither here nor on another host. Root plays the user, without its right to signal others."""
    if os.geteuid() != 0 or shutil.which("setpriv") is None:
        pytest.skip("only root can start another user's process, with setpriv")
    script = "setpriv --reuid 65534 cat <&0 & until grep -q '^Uid:.65534' /proc/$!/status; do sleep 0.01; done; echo $!"
    words = ["setpriv", "--bounding-set", "-kill", *RAFTCTL, "elect", KEY.decode(), "--grace", "0", "--", "bash", "-c"]
    with subprocess.Popen(
        [*words, script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            first = int(line(process))
            assert f"(PID {first})" in notes_until(process, "could not be stopped")
            assert cluster.machine.record(KEY) is not None
            change(cluster, kv.Delete(KEY))
            notes_until(process, "was lost while these processes are running")
            assert cluster.count(wire.Write) == 1
            os.kill(first, signal.SIGKILL)
            notes_until(process, f"(PID {int(line(process))})")
            process.terminate()
            assert process.wait(30) == 0
        finally:
            process.kill()
    assert cluster.machine.record(KEY) is not None


def test_a_process_that_survives_sigkill_is_named_and_keeps_the_lock(cluster: FakeCluster) -> None:
    """As if it waited for a hung disk. Here a tracer delays its exit."""
    ptrace = ctypes.CDLL(None).ptrace
    ptrace.argtypes = [ctypes.c_long] * 4
    with started("--grace", "0", "--", "sh", "-c", "sleep 60 & echo $!; read word") as process:
        survivor = int(line(process))
        if ptrace(PTRACE_SEIZE, survivor, 0, PTRACE_O_TRACEEXIT):
            pytest.skip("this system does not allow ptrace")
        try:
            assert process.stdin is not None
            print(file=process.stdin, flush=True)
            assert f"(PID {survivor})" in notes_until(process, "survived SIGKILL")
            assert cluster.machine.record(KEY) is not None
        finally:
            ptrace(PTRACE_DETACH, survivor, 0, 0)
        assert outcome(process).code == 0
    assert cluster.machine.record(KEY) is None
