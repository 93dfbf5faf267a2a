"""A deployment waits while its transfers and commands advance."""

import io
import socket
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftctl.cli import registry
from raftctl.deploy import backups, site, ssh
from raftctl.deploy.machine import backup as job
from raftctl.deploy.machines import BEGIN, DONE, Machines
from raftctl.deploy.ssh import MachineError
from raftctl.deploy.state import Placement, State
from raftnode.cli_common.errors import Unreachable

PLACE = Placement("n1", "127.0.0.1:7001")


def slow_link(monkeypatch: pytest.MonkeyPatch, chunks: list[bytes], exit_code: int = 0) -> None:
    """Replace ssh with a process that prints a chunk every 100 simulated seconds."""
    left = [BEGIN, *chunks, DONE]

    def start(command, stdin, stdout, stderr):
        def wait(timeout=None):
            if left and timeout is not None:
                stdout.write(left.pop(0))
                raise subprocess.TimeoutExpired(command, timeout)

        return Mock(stdin=io.BytesIO(), wait=wait, returncode=exit_code)

    monkeypatch.setattr(ssh.subprocess, "Popen", start)
    monkeypatch.setattr(time, "monotonic", lambda: 1e6 - 100 * len(left))


@pytest.mark.parametrize("step", ["copy", "read_backup", "read_staged"])
def test_a_download_lasts_while_bytes_arrive(monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    slow_link(monkeypatch, [b"x", b"", b""] * 5)
    assert Machines("", 300).run(PLACE, {}, step) == b"xxxxx"


def test_an_explicit_timeout_ends_a_moving_download(monkeypatch: pytest.MonkeyPatch) -> None:
    slow_link(monkeypatch, [b"x"] * 5)
    with pytest.raises(MachineError, match="--timeout ended it"):
        Machines("", 300, is_fixed=True).run(PLACE, {}, "copy")


@pytest.mark.parametrize(
    ("chunks", "exit_code", "advice"),
    [([b""] * 5, 0, "keep that"), ([], 255, "keep that"), ([], 2, "keep that"), ([], 74, "which loses")],
)
def test_only_an_unreadable_survivor_may_be_given_up(
    monkeypatch: pytest.MonkeyPatch, chunks: list[bytes], exit_code: int, advice: str
) -> None:
    slow_link(monkeypatch, chunks, exit_code)
    monkeypatch.setattr(backups, "_holders", lambda _: [PLACE])
    deployment = SimpleNamespace(machines=Machines("", 300), files_for=lambda _: {})
    with pytest.raises(Unreachable) as caught:
        backups.rescue(deployment, SimpleNamespace(state=State()), Path("unused"))
    assert advice in caught.value.next_step


@pytest.mark.parametrize("is_fixed", [False, True])
def test_a_command_gets_the_limit_of_the_deployment(monkeypatch: pytest.MonkeyPatch, is_fixed: bool) -> None:
    command, seen = registry.load("member add"), []
    assert command.params, "they are read before the function is replaced"
    monkeypatch.setattr(command, "function", lambda ctx, **_: seen.append(ctx.patience()))
    monkeypatch.setattr(site, "admin_credentials", lambda _: "admin")
    deployment = Mock(machines=Machines("", 300, is_fixed=is_fixed), timeout=300, endpoints=[PLACE.address])
    site.Site.ask(deployment, "member add", "n1", "--address", PLACE.address, cluster_id="a" * 32)
    assert (seen[0].idle_s, seen[0].is_fixed, command.timeout) == (300, is_fixed, 60)


@pytest.mark.parametrize(("recorded", "given", "expected"), [("a", "", "a"), ("a", "b", "b"), ("", "", None)])
def test_a_command_gets_the_id_of_the_deployment(monkeypatch: pytest.MonkeyPatch, recorded, given, expected) -> None:
    monkeypatch.setattr(site, "run_command", run_command := Mock())
    monkeypatch.setattr(site, "admin_credentials", lambda _: "admin")
    deployment = Mock(machines=Machines("", 300), endpoints=[PLACE.address], state=State(cluster_id=recorded))
    site.Site.ask(deployment, "member list", cluster_id=given)
    assert run_command.call_args.args[1]["cluster_id"] == expected


@pytest.mark.long
def test_the_limit_of_the_job_reaches_the_command(tmp_path: Path) -> None:
    """A limit of 0 is refused before any connection."""
    command = (*job.PATIENT_RAFTCTL[:-1], 0, "snapshot", "save")
    with socket.create_server(("127.0.0.1", 0)) as own, pytest.raises(job.Failure, match="cannot be 0"):
        job.run(*command, "--to", tmp_path, "-e", f"127.0.0.1:{own.getsockname()[1]}", "-o", "json")


def test_a_recovery_warns_of_a_machine_that_an_earlier_step_blocks() -> None:
    facts = Mock(members=[PLACE], failures={PLACE.host: "an earlier step is still at work"})
    (warning,) = backups.uncompared(facts)
    assert warning.endswith("may be better: an earlier step is still at work")
