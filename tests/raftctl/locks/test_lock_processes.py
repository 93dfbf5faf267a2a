"""raftctl lock and elect, as processes: what runs under a lock, and what ends with it."""

import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import time
from pathlib import Path
from threading import Event, Semaphore
from typing import Any

import pytest
from msgspec.structs import replace

import raftnode
from raftnode.client.locks.lease import now
from raftnode.machine.protocol import CommandRefused
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.conftest import Outcome
from tests.raftctl.locks.support import KEY, RAFTCTL, change, is_waiting, line, lock, outcome, started, take
from tests.raftctl.locks.support import cluster as cluster
from tests.support.fake_node import SILENCE, FakeCluster, Reply
from tests.support.terminal import Terminal


def refuse_ttls(nodes: FakeCluster, least_ms: int) -> None:
    """Refuse a shorter TTL, as a leader does."""

    def check(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetStatus):
            return wire.StatusResult(0, replace(nodes.status(node), version=raftnode.__version__))
        try:
            if isinstance(request, wire.Write):
                nodes.machine.check(request.command)
        except CommandRefused as error:
            return wire.Failed(0, wire.ErrorCode.BAD_REQUEST, str(error))
        return None

    nodes.machine.ttl_ms_min, nodes.interfere = least_ms, check


def test_a_command_runs_under_the_lock(cluster: FakeCluster) -> None:
    """It gets the key and the token. Its exit code is returned, after the lock is free."""
    shown = 'echo "$RAFT_LOCK_KEY $RAFT_LOCK_TOKEN"; read word; echo "$word"; exit 7'
    with subprocess.Popen(
        [*RAFTCTL, "lock", KEY.decode(), "--", "sh", "-c", shown, "--hold"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        name, token = line(process).split()
        record = cluster.machine.record(KEY)
        assert record is not None
        assert (name, int(token)) == (KEY.decode(), record.create_revision)
        assert record.value == os.uname().nodename.encode()
        assert process.communicate("input\n", timeout=50)[0] == "input\n"
    assert process.returncode == 7
    assert cluster.machine.record(KEY) is None


def test_a_taken_lock_can_be_no_failure(cluster: FakeCluster) -> None:
    """Cron jobs run on every host, and cron sends a mail with all that they print."""
    take(cluster, b"h2")
    result = lock("--wait", "0", "--", "echo", "ran")
    assert (result.code, result.out) == (124, "")
    assert "cron/report is taken  [E_LOCK_TAKEN, exit 124]\n  held by h2\n" in result.err
    assert lock("--wait", "0", "--busy-exit", "0", "--", "echo", "ran") == Outcome(0, "", "")


def test_the_next_host_gets_the_lock_at_once(cluster: FakeCluster) -> None:
    take(cluster, b"h2")
    waiting = Event()
    cluster.interfere = lambda _node, request: waiting.set() if is_waiting(request) else None
    with started("--", "echo", "ran") as process:
        assert waiting.wait(30)
        change(cluster, kv.Delete(KEY))
        assert outcome(process) == Outcome(0, "ran\n", "")


def test_a_standby_survives_an_outage(cluster: FakeCluster) -> None:
    """Only the first answer has a time limit, because the endpoints may be wrong."""
    take(cluster, b"h2")
    waiting, asked = Event(), Event()

    def interfere(_node: int, request: Any) -> Reply | None:
        if is_waiting(request):
            waiting.set()
        if not cluster.leader:
            asked.set()
        return None

    cluster.interfere = interfere
    with started("--timeout", "500ms", "--", "echo", "ran") as process:
        assert waiting.wait(30)
        cluster.leader = 0
        change(cluster, kv.Delete(KEY))
        assert asked.wait(30)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(1)
        cluster.leader = 2
        assert outcome(process) == Outcome(0, "ran\n", "")


@pytest.mark.parametrize("name", ["SIGTERM", "SIGHUP", "SIGINT"])
def test_a_signal_ends_the_wait_at_once(cluster: FakeCluster, name: str) -> None:
    take(cluster, b"h2")
    waiting = Event()
    cluster.interfere = lambda _node, request: waiting.set() if is_waiting(request) else None
    with started("--", "echo", "ran") as process:
        assert waiting.wait(30)
        process.send_signal(getattr(signal, name))
        result = outcome(process)
    assert result.out == ""
    assert result.code == -getattr(signal, name)


def test_a_deleted_lock_stops_the_command(cluster: FakeCluster) -> None:
    """Long before the next renewal. The command can clean up."""
    with started("--", "sh", "-c", "trap 'echo cleaned; exit 0' TERM; echo ready; sleep 60 & wait") as process:
        assert line(process) == "ready\n"
        change(cluster, kv.Delete(KEY))
        result = outcome(process)
    assert (result.code, result.out) == (123, "cleaned\n")
    assert "cron/report was lost, and sh was stopped  [E_LOCK_LOST, exit 123]\n" in result.err
    assert "  its key was deleted, or another client has it\n" in result.err


def test_without_a_node_the_command_is_dead_in_time(cluster: FakeCluster) -> None:
    """Even if it ignores SIGTERM: the leader may end the lock one TTL after the last renewal has arrived."""
    renewed = [now()]

    def answer_once(_node: int, request: Any) -> Reply | None:
        if len(renewed) > 1:
            return SILENCE
        renewed.extend([now()] if isinstance(request, wire.KeepAlive) else [])
        return None

    cluster.interfere = answer_once
    script = "trap '' TERM; while :; do cut -d ' ' -f 1 /proc/uptime; sleep 0.02; done"
    result = lock("--ttl", "1s", "--grace", "200ms", "--", "sh", "-c", script)
    assert result.code == 123
    assert "no node renewed it: " in result.err
    assert renewed[-1] < float(result.out.split()[-1]) < renewed[-1] + 1


def test_without_a_node_the_command_can_clean_up(cluster: FakeCluster) -> None:
    """It gets SIGTERM one grace period before it must be dead."""
    script = "trap 'echo cleaned; exit' TERM; echo ready; while :; do sleep 0.05; done"
    with started("--ttl", "1500ms", "--grace", "400ms", "--", "sh", "-c", script) as process:
        assert line(process) == "ready\n"
        cluster.interfere = lambda _node, _request: SILENCE
        result = outcome(process)
    assert (result.code, result.out) == (123, "cleaned\n")


def test_a_lock_that_is_renewed_too_late_is_released(cluster: FakeCluster) -> None:
    """The command is already being stopped. The other hosts need not wait for a whole TTL."""
    script = "trap 'echo cleans; read word; exit' TERM; echo ready; while :; do sleep 0.05; done"
    renewals = Semaphore(0)
    with started("--ttl", "6s", "--", "sh", "-c", script) as process:
        assert line(process) == "ready\n"
        cluster.interfere = lambda _node, request: SILENCE if isinstance(request, wire.KeepAlive) else None
        assert line(process) == "cleans\n"
        # After a renewal, the holder watches its key again.
        cluster.interfere = lambda _node, request: renewals.release() if isinstance(request, wire.Watch) else None
        assert renewals.acquire(timeout=30)
        assert outcome(process).code == 123
    assert cluster.machine.record(KEY) is None


def test_a_late_answer_starts_no_command(cluster: FakeCluster) -> None:
    """The key may have expired since then. A renewal shows that, and the lock is acquired anew."""
    tokens: list[int] = []

    def interfere(_node: int, request: Any) -> None:
        if isinstance(request, wire.Write) and not tokens:
            time.sleep(1.2)
        if isinstance(request, wire.KeepAlive) and not tokens:
            tokens.append(request.keys[0][1])
            cluster.expire(KEY)

    cluster.interfere = interfere
    assert int(lock("--ttl", "3s", "--", "sh", "-c", "echo $RAFT_LOCK_TOKEN").out) > tokens[0]


def test_the_command_of_a_stopped_raftctl_is_killed_in_time(cluster: FakeCluster) -> None:
    """After Ctrl-Z, daemons still run. The exit code says that the lock was lost, and not that of SIGKILL."""
    script = "setsid sh -c 'echo $$; exec sleep 100' & wait"
    with Terminal(program=["bash", "--norc", "-i"], environment={"HISTFILE": ""}) as terminal:
        terminal.type(shlex.join([*RAFTCTL, "lock", KEY.decode(), "--ttl", "3s", "--", "sh", "-c", script]) + "\n")
        (daemon,) = re.findall(r"(?m)^\d+$", terminal.wait_for(lambda text: re.search(r"(?m)^\d+$", text)))
        terminal.type("\x1a")
        terminal.wait_for("Stopped")
        terminal.wait_for(lambda _: not os.path.exists(f"/proc/{daemon}"))
        terminal.type("fg; echo code $?\n")
        assert "this process was paused" in terminal.wait_for("code 123")


def test_a_command_can_read_the_terminal_after_a_short_stop(cluster: FakeCluster) -> None:
    words = [*RAFTCTL, "lock", KEY.decode(), "--", "sh", "-c", "echo $$; read word; echo got $word; exit 7"]
    with Terminal(program=["bash", "--norc", "-i"], environment={"HISTFILE": ""}) as terminal:
        terminal.type(shlex.join(words) + "\n")
        (pid,) = re.findall(r"(?m)^\d+$", terminal.wait_for(lambda text: re.search(r"(?m)^\d+$", text)))
        terminal.type("\x1a")
        terminal.wait_for("Stopped")
        # Until the command has stopped too, it may still read what is typed.
        terminal.wait_for(lambda _: ") T " in Path(f"/proc/{pid}/stat").read_text())
        terminal.type("fg; echo code $?\nthis\n")
        assert "got this" in terminal.wait_for("code 7")


def test_the_lock_is_not_released_while_a_process_cannot_be_stopped(cluster: FakeCluster) -> None:
    """As after sudo. Here root plays the user, without its right to signal others."""
    if os.geteuid() != 0 or shutil.which("setpriv") is None:
        pytest.skip("only root can start another user's process, with setpriv")
    script = "setpriv --reuid 65534 cat <&0 & until grep -q '^Uid:.65534' /proc/$!/status; do sleep 0.01; done"
    words = [*RAFTCTL, "lock", KEY.decode(), "--grace", "0", "--", "bash", "-c", script]
    with subprocess.Popen(
        ["setpriv", "--bounding-set", "-kill", *words], stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.wait(50) == 0
        assert "could not be stopped" in process.communicate(timeout=50)[1]
    assert cluster.machine.record(KEY) is not None


def test_a_command_that_ends_after_its_lock_is_no_success(cluster: FakeCluster) -> None:
    """Its last step was done without the lock, while raftctl and its guard stood still."""
    with started("--ttl", "2s", "--", "sh", "-c", "echo $PPID; read word") as process:
        guard = int(line(process))
        while os.getsid(guard) != guard:
            assert process.poll() is None
        for pid in (process.pid, guard):
            os.kill(pid, signal.SIGSTOP)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(2)
        # The end of its input ends the command.
        with pytest.raises(subprocess.TimeoutExpired):
            process.communicate(timeout=0.2)
        process.send_signal(signal.SIGCONT)
        assert process.wait(50) == 123


def test_a_lock_can_outlast_its_command(cluster: FakeCluster) -> None:
    """The clocks of the hosts differ, so another one may start the same job later."""
    assert lock("--hold", "5m", "--value", "h1", "--", "true").code == 0
    assert 290_000 < cluster.ttl_ms(KEY) <= 300_000
    assert lock("--wait", "0", "--", "true").code == 124


@pytest.mark.parametrize(("least_ms", "kept_ms"), [(6_000, 6_000), (20_000, 300_000)])
def test_a_short_hold_does_not_last_a_long_ttl(cluster: FakeCluster, least_ms: int, kept_ms: int) -> None:
    """Unless the cluster refuses the shorter time."""
    refuse_ttls(cluster, least_ms)
    assert lock("--ttl", "5m", "--hold", "6s", "--", "true").code == 0
    assert cluster.ttl_ms(KEY) == kept_ms


def test_under_cron_the_command_gets_only_the_lock_and_its_cluster(cluster: FakeCluster) -> None:
    """There is no HOME, and Python gives itself a locale."""
    words = [*RAFTCTL, "lock", KEY.decode(), "-e", cluster.endpoints, "--", "env"]
    done = subprocess.run(words, env={}, capture_output=True, text=True, timeout=50, check=True)
    names = {line.partition("=")[0] for line in done.stdout.splitlines()}
    assert (names, done.stderr) == ({"RAFT_LOCK_KEY", "RAFT_LOCK_TOKEN", "RAFTCTL_ENDPOINTS"}, "")


@pytest.mark.parametrize("option", ["--endpoint", "--context"])
def test_a_locked_write_goes_to_the_cluster_of_its_lock(cluster: FakeCluster, option: str) -> None:
    """Also if the environment names another cluster, and under two locks."""
    with FakeCluster(level=2) as other:
        Path(os.environ["RAFTCTL_CONFIG"]).write_text(f"[contexts.other]\nendpoints = {other.endpoints.split(',')}\n")
        inner = [*RAFTCTL, "lock", "inner", "--", *RAFTCTL, "kv", "put", "done", "yes", "--locked"]
        result = lock(option, other.endpoints if option == "--endpoint" else "other", "--", *inner)
        assert result.code == 0, result.err
        assert other.machine.record(b"done") is not None
    assert cluster.log == []


def test_a_command_does_not_wait_for_its_own_lock(cluster: FakeCluster) -> None:
    result = lock("--", *RAFTCTL, "lock", KEY.decode(), "--", "echo", "ran")
    assert (result.code, result.out, result.error) == (125, "", "E_USAGE")


def test_a_pipe_belongs_to_the_command(cluster: FakeCluster) -> None:
    with started("--", "yes") as process:
        assert line(process) == "y\n"
        assert process.stdout is not None
        process.stdout.close()
        assert process.wait(50) == 128 + signal.SIGPIPE
    assert cluster.machine.record(KEY) is None


def test_a_container_can_be_stopped_while_it_waits(cluster: FakeCluster) -> None:
    """The system gives process 1 only the signals that it handles."""
    inside = ["unshare", "--pid", "--fork", "--kill-child", "--map-root-user"]
    if subprocess.run(" ".join([*inside, "true"]), shell=True, capture_output=True, timeout=60).returncode != 0:
        pytest.skip("no namespace for processes can be made here")
    take(cluster, b"h2")
    waiting = Event()
    cluster.interfere = lambda _node, request: waiting.set() if is_waiting(request) else None
    with subprocess.Popen([*inside, *RAFTCTL, "lock", KEY.decode(), "--", "true"]) as outer:
        try:
            assert waiting.wait(30)
            os.kill(int(Path(f"/proc/{outer.pid}/task/{outer.pid}/children").read_text()), signal.SIGTERM)
            assert outer.wait(30) == 128 + signal.SIGTERM
        finally:
            outer.kill()


def test_a_candidate_outlasts_a_full_disk(cluster: FakeCluster) -> None:
    """Otherwise no candidate would be left when there is room again."""
    refusals = [wire.Failed(0, wire.ErrorCode.NO_SPACE, "the disk is full")] * 2
    cluster.interfere = lambda _node, request: refusals.pop() if refusals and isinstance(request, wire.Write) else None
    with started("--", "sh", "-c", "echo ran; exec sleep 60", command="elect") as process:
        assert line(process) == "ran\n"
        process.terminate()
        assert outcome(process).err.count("E_NO_SPACE") == 1


def test_each_slot_is_a_lock(cluster: FakeCluster) -> None:
    take(cluster, b"h2", KEY + b"/1")
    assert lock("--slots", "2", "--", "sh", "-c", "echo $RAFT_LOCK_KEY").out == "cron/report/2\n"
    take(cluster, b"h2", KEY + b"/2")
    assert "held by h2, h2" in lock("--slots", "2", "--wait", "0", "--", "true").err


@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        (["--", "/no/such/program"], 127, "there is no program /no/such/program"),
        (["--", "/etc/passwd"], 126, "cannot run /etc/passwd"),
        (["-e", "127.0.0.1:1", "--", "true"], 125, "no node answers"),
        (["--ttl", "soon", "--", "true"], 125, "'soon' is not a duration"),
        (["--ttl", "1s", "--", "true"], 125, "use a longer --ttl"),
        (["--ttl", "0.1ms", "--", "true"], 125, "the least is 6 s"),
        (["--", ""], 127, "there is no program ''"),
        (["--fast", "--", "true"], 125, "no such option: --fast"),
        (["true", "--fast"], 125, "raftctl lock cron/report -- true --fast"),
    ],
)
def test_an_error_of_raftctl_is_not_taken_for_one_of_the_command(
    cluster: FakeCluster, words: list[str], code: int, text: str
) -> None:
    """Exit codes from 123 on are those of raftctl, as with env(1) and timeout(1)."""
    refuse_ttls(cluster, 6_000)
    result = lock(*words)
    assert result.code == code
    assert f"exit {code}]" in result.err
    assert text in result.err
    assert cluster.machine.record(KEY) is None


def test_systemd_learns_who_has_the_lock(cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A service that waits has started."""
    take(cluster, b"h2")
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.settimeout(30)
        systemd.bind(str(tmp_path / "notify"))
        with started("--", "true") as process:
            assert systemd.recv(4096) == b"READY=1\nSTATUS=waits for cron/report, held by h2"
            change(cluster, kv.Delete(KEY))
            assert systemd.recv(4096).startswith(b"READY=1\nSTATUS=holds cron/report, with token ")
            assert outcome(process).code == 0


def test_a_terminal_shows_for_whom_it_waits(cluster: FakeCluster) -> None:
    take(cluster, b"h2")
    with Terminal("lock", KEY.decode(), "--", "echo", "ran") as terminal:
        terminal.wait_for("waiting for cron/report, held by h2")
        change(cluster, kv.Delete(KEY))
        terminal.wait_for("ran")


def test_an_elected_host_is_a_candidate_again(cluster: FakeCluster) -> None:
    """After the command has ended, in an outage, and after the lock was lost. SIGTERM ends both."""
    script = "trap 'exit 5' TERM; echo $RAFT_LOCK_TOKEN; [ -e $0 ] || { touch $0; exit 1; }; sleep 60 & wait"
    marker = f"{os.environ['RAFTCTL_CONFIG']}.marker"
    with started("--timeout", "500ms", "--", "sh", "-c", script, marker, command="elect") as process:
        tokens = [int(line(process))]
        while cluster.machine.record(KEY) is not None:
            pass
        cluster.leader = 0
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(2)
        cluster.leader = 2
        tokens.append(int(line(process)))
        change(cluster, kv.Delete(KEY))
        tokens.append(int(line(process)))
        assert tokens == sorted(set(tokens))
        process.send_signal(signal.SIGTERM)
        result = outcome(process)
    assert result.code == 5
    assert "E_LOCK_LOST" in result.err
    assert cluster.machine.record(KEY) is None


def test_a_signal_ends_an_election_even_if_the_lock_is_lost(cluster: FakeCluster) -> None:
    """The service is stopped while its command cleans up. It must not become a candidate again."""
    script = "trap 'echo cleans; read word; exit' TERM; echo ready; while :; do sleep 0.05; done"
    words = [*RAFTCTL, "elect", KEY.decode(), "--", "sh", "-c", script]
    with subprocess.Popen(
        words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert line(process) == "ready\n"
        change(cluster, kv.Delete(KEY))
        assert line(process) == "cleans\n"
        process.send_signal(signal.SIGTERM)
        try:
            out, err = process.communicate("done\n", timeout=10)
        finally:
            process.kill()
    assert (process.returncode, out) == (123, "")
    assert "E_LOCK_LOST" in err
