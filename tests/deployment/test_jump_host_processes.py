"""`raftctl deploy` and `tls --install` on the machines of loopback.py, whose ports this process cannot reach."""

import errno
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftctl.cluster.view import Problem
from raftctl.deploy import forwards, runner
from raftctl.deploy.forwards import Forwards
from raftctl.deploy.ssh import Ssh
from raftctl.deploy.steps import DeployStep, Do
from raftctl.local.contexts import config_path, load_contexts
from raftnode.cli_common.errors import NoLeaderError
from raftnode.client.connections.dialer import FORWARDED_PORTS
from tests.deployment.loopback import FIRST, Loopback

Firewall = dict[str, int]
"""By host: the error of this process's connections to the node's port."""


@pytest.fixture(autouse=True)
def firewall(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> Firewall:
    rules = {f"127.0.0.{number}": errno.ENETUNREACH for number in site.numbers}
    connect = socket.socket.connect_ex

    def filtered(self: socket.socket, target: tuple[str, int]) -> int:
        return rules[target[0]] if target[1] == site.port and target[0] in rules else connect(self, target)

    monkeypatch.setattr(socket.socket, "connect_ex", filtered)
    monkeypatch.setattr(forwards, "is_loopback", lambda host: False)
    monkeypatch.setattr(runner, "time", SimpleNamespace(time=time.time, sleep=lambda seconds: None))
    return rules


def run_directly(site: Loopback, line: str) -> dict:
    with pytest.MonkeyPatch.context() as patch:
        patch.delattr(socket.socket, "connect_ex")
        return site.raftctl(line)


def before_step(patch: pytest.MonkeyPatch, action: Do, act: Callable[[], None]) -> None:
    take = runner.Runner.take

    def act_first(self: runner.Runner, step: DeployStep) -> None:
        if step.action is action:
            act()
        take(self, step)

    patch.setattr(runner.Runner, "take", act_first)


def running_forwarders() -> list[int]:
    return [int(pid) for pid in Path("machines/forwarders").read_text().split() if Path("/proc", pid).exists()]


def endpoints() -> list[str]:
    return list(load_contexts(config_path()).saved["prod"].endpoints)


def test_a_cluster_is_formed_grown_and_restored_over_ssh_alone(site: Loopback) -> None:
    site.write_file(1)
    result = site.deploy(f"--package {FIRST}")
    assert "schedule_backups" in [step["action"] for step in result["steps"]]
    *_, tunnel, save = result["notes"]
    endpoint = tunnel.partition(" -L ")[2].removesuffix(f":127.0.0.1:{site.port} 127.0.0.1")
    assert save.endswith(f"raftctl context set prod -e {endpoint} --cluster-id {result['cluster']['id']}")
    run_directly(site, "kv put early write")
    run_directly(site, "snapshot save backup.snap")

    closed_tunnel = f"127.0.0.6:{site.port}"
    site.raftctl(f"context set prod -e {closed_tunnel}")
    site.write_file(1, learner=2)
    assert site.deploy("--dry-run")["notes"][-2:] == [tunnel, save]
    assert (endpoints(), site.process(2)) == ([closed_tunnel], 0)
    site.deploy()
    site.raftctl("tls renew n2 --install -f prod/cluster.toml")
    new_id = site.deploy("--restore backup.snap --yes")["cluster"]["id"]
    assert (endpoints(), load_contexts(config_path()).saved["prod"].cluster_id) == ([closed_tunnel], new_id)
    assert run_directly(site, f"kv list --count --context prod -e 127.0.0.1:{site.port}")["count"] == 1
    assert (running_forwarders(), FORWARDED_PORTS) == ([], {})


def test_a_context_loses_the_former_address_of_a_node_that_keeps_its_name(site: Loopback, firewall: Firewall) -> None:
    firewall.update(dict.fromkeys(firewall, errno.ECONNREFUSED))
    site.form(1)
    run_directly(site, "snapshot save backup.snap")
    site.raftctl(f"context set prod -e 127.0.0.6:{site.port},127.0.0.1:{site.port}")
    file = Path("prod/cluster.toml")
    file.write_text(file.read_text().replace("127.0.0.1", "127.0.0.2"))
    site.deploy("--restore backup.snap --yes --stop 127.0.0.1")
    assert endpoints() == [f"127.0.0.6:{site.port}", f"127.0.0.2:{site.port}"]


def test_an_interrupt_ends_the_forwards(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt() -> None:
        assert running_forwarders()
        raise KeyboardInterrupt

    before_step(monkeypatch, Do.AWAIT_UP, interrupt)
    site.write_file(1)
    site.deploy(f"--package {FIRST}", 130)
    assert (running_forwarders(), FORWARDED_PORTS) == ([], {})


def test_an_interrupt_ends_the_login_on_the_jump_host(site: Loopback) -> None:
    """The played login has a child named ssh, which holds the output open."""
    shutil.copy(shutil.which("bash"), site.root(1) / "ssh")
    os.mkfifo(site.root(1) / "silence")
    ssh = Ssh("", 60)
    script = "./ssh -c 'echo connecting; read -t 60 <>silence; echo survived' & wait"
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(site.root(1))
        patch.setattr("raftctl.deploy.ssh.unattended_ssh", lambda *_: ["sh", "-c", script])
        with ssh.started("", "", subprocess.PIPE) as call:
            call.exchange(b"", b"connecting\n", 60)
            ssh.interrupt()
            assert b"survived" not in call.process.stdout.read()


def test_a_missing_leader_is_explained_by_a_firewall_between_the_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    cut = Problem("connection.failed", "n2", "n1 cannot connect to n2")
    monkeypatch.setattr(runner, "find_view", lambda *_: Mock(problems=[Problem("leader.none", "", "no leader"), cut]))
    leaderless = Mock(ask=Mock(side_effect=NoLeaderError("still not true", "there is no leader", "look closer")))
    with pytest.raises(NoLeaderError) as raised:
        runner.Runner(leaderless, Mock(), Mock(), Path(), {}, print).take(DeployStep(Do.AWAIT_LEADER))
    assert raised.value.details == (cut.text,)


def test_forbidden_forwarding_is_named_and_fails_no_direct_route(site: Loopback, firewall: Firewall) -> None:
    """The port first looks unreachable, and opens after the forward has failed."""
    (site.root(1) / "forbids-forwarding").touch()
    site.write_file(1)
    check = forwards.Forward.check
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(forwards.Forward, "check", lambda self: (firewall.clear(), check(self)))
        assert not any("tunnel" in note for note in site.deploy(f"--package {FIRST}")["notes"])
    firewall["127.0.0.1"] = errno.ENETUNREACH
    assert "sshd forbids forwarding" in str(site.raftctl("tls renew n1 --install -f prod/cluster.toml --timeout 1s", 7))


@pytest.mark.parametrize("has_ssh", [True, False])
@pytest.mark.parametrize("may_forward", [True, False])
def test_a_restore_sees_an_old_node_that_comes_back(
    site: Loopback, monkeypatch: pytest.MonkeyPatch, has_ssh: bool, may_forward: bool
) -> None:
    site.form(1)
    run_directly(site, "snapshot save backup.snap")
    site.power_off(1)
    site.write_file(2)

    def come_back() -> None:
        for number in () if may_forward else (1, 2):
            (site.root(number) / "forbids-forwarding").touch()
        site.boot(1)
        if not has_ssh:
            (site.root(1) / "off").touch()

    before_step(monkeypatch, Do.OUTWAIT_LOCKS, come_back)
    assert (site.deploy("--restore backup.snap --yes", 7)["code"], site.process(2)) == ("E_STILL_RUNS", 0)


@pytest.mark.long
def test_a_dry_run_finds_an_old_node_whose_machine_refuses_ssh(site: Loopback) -> None:
    """Through a tunnel, the doctor relies on this command."""
    site.form(1)
    run_directly(site, "snapshot save backup.snap")
    site.power_off(1)
    site.write_file(2)
    site.deploy("--restore backup.snap --yes")
    assert "runs again" not in str(site.deploy("--dry-run")["notes"])
    site.boot(1)
    (site.root(1) / "off").touch()
    assert "runs again on n1 (127.0.0.1)" in str(site.deploy("--dry-run")["notes"])


def test_a_restore_does_not_take_failed_logins_for_stopped_nodes(
    site: Loopback, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.form(1)
    run_directly(site, "snapshot save backup.snap")
    (site.root(1) / "off").touch()
    site.write_file(2)
    assert site.deploy("--restore backup.snap --yes", 6)["code"] == "E_STILL_RUNS"

    site.power_off(1)
    before_step(monkeypatch, Do.OUTWAIT_LOCKS, (site.root(2) / "off").touch)
    assert site.deploy("--restore backup.snap --yes", 7)["code"] == "E_UNREACHABLE"


def test_only_its_machine_shows_that_a_gateway_is_stopped(site: Loopback, firewall: Firewall) -> None:
    address = f"127.0.0.2:{site.port}"
    firewall["127.0.0.2"] = errno.ECONNREFUSED
    with Forwards("") as routes:
        with socket.create_server(("127.0.0.2", site.port)):
            assert routes.reach([address])
            assert not routes.is_stopped(address, is_refused=True)
        assert routes.is_stopped(address, is_refused=False)

        (process,) = running_forwarders()
        os.kill(process, 9)
        os.waitid(os.P_PID, process, os.WEXITED | os.WNOWAIT)
        assert not routes.is_stopped(address, is_refused=True)


def test_a_revocation_reaches_the_nodes_over_ssh(site: Loopback) -> None:
    site.write_file(1)
    site.deploy(f"--package {FIRST}")
    site.raftctl("tls client billing --role reader -f prod/cluster.toml")
    result = site.raftctl("tls revoke billing -f prod/cluster.toml")
    assert [node["in_effect"] for node in result["nodes"]] == [True]
    assert (running_forwarders(), FORWARDED_PORTS) == ([], {})
