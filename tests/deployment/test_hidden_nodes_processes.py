"""A restore or a recovery that cannot see a node, or cannot read its data."""

import errno
import fcntl
import socket
import subprocess
from contextlib import nullcontext
from pathlib import Path

import pytest

from raftctl.deploy import forwards, ports, runner
from raftctl.deploy.forwards import Forwards
from raftctl.deploy.machines import Machines
from raftctl.deploy.ports import Port
from raftctl.deploy.ssh import MachineError
from raftctl.deploy.state import Placement
from raftnode.cli_common.errors import Unreachable
from tests.deployment.loopback import Loopback
from tests.deployment.operators.on_call import advice_in
from tests.deployment.operators.team import BACKUP, BACKUPS, JumpHost, Team

FAULTS = ("needs-master", "forbids-forwarding")
RESTORE = f"--restore {BACKUP} --yes"


@pytest.mark.long
def test_a_failed_forward_is_refused_before_the_first_change(team: Team) -> None:
    team.form(1)
    for fault in FAULTS:
        for options in (RESTORE, f"{RESTORE} --dry-run", "--recover --yes"):
            run = team.deploy("prod", options, jump_host=JumpHost(fault))
            assert (run.code, "jump host" in run.output) == (4, True), run.output

    team.cut_off(1)
    team.write_nodes("prod", {"n2": 2})
    for fault in FAULTS:
        for error in (errno.ENETUNREACH, errno.ECONNREFUSED):
            assert team.deploy("prod", RESTORE, jump_host=JumpHost(fault, error=error)).code == 4
    assert team.faults == []


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_a_direct_route_needs_no_forward(team: Team, fault: str) -> None:
    team.form(1)
    team.power_off(1)
    team.write_nodes("prod", {"n2": 2})
    assert (team.deploy("prod", RESTORE, jump_host=JumpHost(fault, error=0)).code, team.faults) == (0, [])


@pytest.mark.long
def test_the_forwards_are_checked_again_before_the_new_nodes_start(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    team.form(1)
    team.power_off(1)
    team.write_nodes("prod", {"n2": 2})
    monkeypatch.setattr(runner.time, "sleep", lambda _: (team.site.root(2) / "needs-master").touch())
    run = team.deploy("prod", RESTORE, jump_host=JumpHost("", machines=()))
    assert (run.code, "E_UNREACHABLE" in run.output, team.site.process(2)) == (7, True, 0)
    assert (team.deploy("prod", RESTORE).code, team.faults) == (0, [])


@pytest.mark.parametrize(
    ("from_here", "runs", "fault", "is_refused"),
    [
        (Port.SILENT, "", "", False),
        (Port.SILENT, "123", "", False),
        (Port.SILENT, "", "forbids-forwarding", True),
        (Port.SILENT, "1", "needs-master", True),
        (Port.SILENT, "1", "cannot connect", True),
        (Port.SILENT, "3", "breaks later", True),
        (Port.REFUSED, "", "needs-master", False),
        (Port.REFUSED, "", "forbids-forwarding", False),
        (Port.REFUSED, "", "off", True),
        (Port.REFUSED, "1", "needs-master", True),
        (Port.REFUSED, "2", "forbids-forwarding", True),
        (Port.OPEN, "123", "needs-master", False),
    ],
)
def test_which_routes_may_hide_a_node(
    site: Loopback,
    monkeypatch: pytest.MonkeyPatch,
    request: pytest.FixtureRequest,
    from_here: Port,
    runs: str,
    fault: str,
    is_refused: bool,
) -> None:
    """Machine 1 has the fault since its report, 2 works, and 3 refuses ssh."""
    hosts = [f"127.0.0.{number}" for number in (1, 2, 3)]
    addresses = [f"{host}:{site.port}" for host in hosts]
    monkeypatch.setattr(forwards, "is_loopback", lambda host: False)
    monkeypatch.setattr(forwards, "probe_from_here", lambda address: from_here)
    monkeypatch.setattr(ports, "PROBE_S", 20)
    for number in runs:
        request.addfinalizer(socket.create_server((f"127.0.0.{number}", site.port)).close)
    if fault == "cannot connect":
        (site.root(1) / "forbids-forwarding").write_text("connect failed: Permission denied")
    elif fault in (*FAULTS, "off"):
        (site.root(1) / fault).touch()

    with Forwards("") as routes:
        routes.note_logins(hosts[:2], hosts[2:])
        routes.reach(addresses)
        if fault == "breaks later":
            login = routes._routes[addresses[2]].forward._call.process
            login.kill()
            login.wait()
        with pytest.raises(Unreachable) if is_refused else nullcontext():
            routes.require_routes(addresses)


def test_only_a_person_recovers_without_a_member_that_gives_no_report(team: Team) -> None:
    team.form(2)
    team.write_nodes("prod", {"n2": 2})
    team.stop_node(1)
    team.stop_node(2)
    (team.site.root(1) / "run/systemd/system").rmdir()
    refused = team.deploy("prod", "--recover --yes")
    assert refused.code == 6

    team.cut_off(1)
    assert "was not compared" in team.deploy("prod", "--recover --yes --dry-run").output
    team.heal()
    (advice,) = advice_in(refused)
    run = team.run("prod", advice, before_answer=lambda: None)
    assert "without the data of n1" in " ".join(run.output.split())
    assert (run.directory_after.state["source"], team.faults) == ("rescue", [])


@pytest.mark.parametrize(
    ("program", "line", "is_login_failure"),
    [("sh", "exit 255", True), ("sh", "exit 1", False), ("mktemp", "exit 255", False)],
    ids=["no login", "no sudo", "a broken connection"],
)
def test_a_failure_after_the_login_does_not_count_as_off(
    site: Loopback, program: str, line: str, is_login_failure: bool
) -> None:
    machines, place = Machines("", 60), Placement("n1", f"127.0.0.1:{site.port}")
    site.power_off(1)
    machines.reports([place])
    site.boot(1)
    Path("machines/bin", program).write_text(f"#!/bin/sh\necho failed >&2; {line}\n")
    Path("machines/bin", program).chmod(0o755)
    assert machines.reports([place]) == ({}, {place.host: "failed"})
    assert (place.host in machines.failed_logins) == is_login_failure


@pytest.mark.parametrize("words", ["copy", "read_backup large", "read_staged"])
def test_a_broken_download_blocks_no_later_step(site: Loopback, words: str) -> None:
    root = site.root(1)
    for path in (site.data(1) / "large", root / BACKUPS / "large", root / "var/lib/raftctl-backup.snap"):
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(bytes(1 << 20))
    with site.broken_download(1):
        with pytest.raises(MachineError, match="not responding"):
            Machines("", 60).run(Placement("n1", f"127.0.0.1:{site.port}"), {}, *words.split())
        assert subprocess.call(["flock", "--nonblock", root / "run/raftctl-deploy.lock", "true"]) == 0


def test_a_download_waits_for_a_step_that_is_still_at_work(site: Loopback) -> None:
    with (site.root(1) / "run/raftctl-deploy.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(MachineError, match="still at work"):
            Machines("", 1).run(Placement("n1", f"127.0.0.1:{site.port}"), {}, "copy")
