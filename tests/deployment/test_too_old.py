"""The planner beside nodes and packages that are too old. The model asserts that no step installs or starts them."""

import copy
import itertools
import os
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.deploy.machine.report import release
from raftctl.deploy.steps import Do
from raftnode.cli_common.advice import raftctl, split_commands
from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.text import quote
from tests.deployment.world import OLD, Killed, World, make_old, node, refusal

DEPLOY = raftctl("deploy", Path.cwd() / "cluster.toml")
ALL = ("m1", "m2", "m3")
WISHES: list[dict[str, Any]] = [
    *({}, {"restart": True}, {"gateways": False}, {"remove": ("n3",)}),
    *({"restore_sha256": "backup"}, {"recover": True}),
]


def advised(world: World, **options: Any) -> list[str]:
    """Return the commands in a refusal for the version."""
    with pytest.raises(CommandError) as caught:
        world.deploy(**options)
    assert (caught.value.code, caught.value.exit_code, world.log) == ("E_VERSION", 2, [])
    return [command for _, command in split_commands(caught.value.next_step) if command]


def assert_upgraded(world: World) -> None:
    for at in ALL:
        machine = world.machines[at]
        assert (machine.package, machine.runs_package, machine.gateway.is_running) == (world.version, True, True)
        assert machine.backup_job
    assert (world.state.package, world.state.is_retired, len(world.clusters)) == (world.version, False, 1)


@pytest.mark.parametrize("wishes", WISHES)
@pytest.mark.parametrize("upgrade", [False, True])
@pytest.mark.parametrize("case", ["all", "majority", "one-off", "no-package", "installed", "alone", "hidden"])
def test_old_nodes_that_may_be_the_majority_are_left_alone(
    world: World, case: str, upgrade: bool, wishes: dict[str, Any]
) -> None:
    make_old(world, *(ALL[1:] if case in ("majority", "hidden") else ALL), has_package=case != "no-package")
    world.off = {"one-off": {"m3"}, "alone": {"m2", "m3"}}.get(case, set())
    if case == "hidden":
        world.without_ssh = {"m2", "m3"}
    for at in ALL if case == "installed" else ():
        world.change(at, package=world.version)
        world.change(at, "node", is_outdated=True, release="0.11.0")
    assert refusal(world, upgrade=upgrade, **wishes) == "E_VERSION"


def test_the_refusal_has_the_commands_of_both_ways(world: World) -> None:
    make_old(world, *ALL)
    world.change("m1", programs="/opt/raft/venv/bin", data_dir="/srv/n1")
    first, second, backup, *stop = advised(world, user="ops")
    assert (first.endswith(f".venv/bin/{DEPLOY} --upgrade --user ops"), second) == (True, f"{DEPLOY} --upgrade")
    save, file = (
        "snapshot save - -e m1:7001 --credentials /srv/n1/tls",
        quote(os.path.abspath("deployed/before-upgrade.snap")),
    )
    assert backup == (
        f"(umask 077; ssh -l ops m1 \"sudo sh -ec '/opt/raft/venv/bin/raftctl {save}'\" > {file}) "
        f"&& raftctl snapshot verify {file}"
    )
    retire, start = f"{DEPLOY} --retire", f"{DEPLOY} --restart --upgrade"
    assert stop == ["packaging/build.sh", retire, start]
    assert advised(world, package="new.deb")[3:] == [retire, f"{start} --package new.deb"]


def test_no_advice_stops_a_cluster_outside_the_file(world: World) -> None:
    make_old(world, *ALL)
    world.nodes = [node(1, on=4)]
    assert refusal(world, restore_sha256="backup") == "E_STILL_RUNS"


@pytest.mark.parametrize("has_package", [True, False])
def test_a_stopped_cluster_is_upgraded_after_an_interruption_at_any_step(world: World, has_package: bool) -> None:
    """No machine may go back, because it would then run beside new nodes."""
    make_old(world, *ALL, has_package=has_package)
    world.deploy(retire=True)
    for steps in itertools.count():
        trial = copy.deepcopy(world)
        try:
            trial.deploy(steps, restart=True, upgrade=True)
        except Killed:
            assert trial.deploy(restart=True, upgrade=True).left == []
            assert_upgraded(trial)
        else:
            break
    assert_upgraded(trial)


@pytest.mark.parametrize("wishes", [{"restart": True}, {"restore_sha256": "backup"}, {"recover": True}])
@pytest.mark.parametrize("has_package", [True, False])
def test_stopped_old_programs_are_not_started(world: World, has_package: bool, wishes: dict[str, Any]) -> None:
    make_old(world, *ALL, has_package=has_package)
    world.deploy(retire=True)
    world.log.clear()
    if has_package or "restart" in wishes:
        commands = [f"{DEPLOY} --restart --upgrade"] if "restart" in wishes else []
        assert advised(world, **wishes) == commands
    assert world.deploy(upgrade=True, **wishes).left == []


def test_the_upgrade_of_a_stopped_cluster_shares_the_revocations_of_its_file(world):
    """A release before 0.14.0 has them only there."""
    world.revoked = {"billing/0"}
    make_old(world, *ALL)
    world.deploy(retire=True)
    assert world.shared == set()
    world.deploy(restart=True, upgrade=True)
    assert world.shared == {"billing/0"}


def test_a_machine_that_was_off_during_the_stop_is_upgraded_without_another_one(world: World) -> None:
    make_old(world, *ALL)
    world.off.add("m3")
    world.deploy(retire=True)
    world.deploy(restart=True, upgrade=True)
    world.off.clear()
    world.log.clear()
    for wishes in ({}, {"restart": True}, {"upgrade": True, "may_restart": False}):
        assert advised(world, **wishes) == [f"{DEPLOY} --upgrade"]
    world.deploy(upgrade=True)
    assert world.did(Do.RESTART) == ["n3"]
    assert_upgraded(world)


def test_an_old_minority_can_be_replaced_with_the_version_of_the_majority(world: World) -> None:
    make_old(world, "m3")
    world.nodes[2] = node(4)
    assert world.deploy(remove=("n3",)).left == []
    assert (world.machines["m4"].package, world.running_old()) == (world.version, set())


def test_an_old_package_on_an_empty_machine_forms_no_cluster() -> None:
    world = World()
    world.change("m2", has_programs=True, package=OLD)
    assert advised(world) == [f"{DEPLOY} --upgrade"]
    assert world.deploy(upgrade=True).left == []


def test_an_old_gateway_is_only_a_client(world: World) -> None:
    world.change("m2", "gateway", is_outdated=True, release="0.11.0")
    world.state = replace(world.state, package=OLD)
    assert world.deploy().left == []
    world.deploy(upgrade=True)
    assert (world.did(Do.RESTART_GATEWAY), world.did(Do.RESTART)) == (["n2"], [])


@pytest.mark.parametrize("wishes", [{}, {"restart": True}, {"restore_sha256": "backup"}])
def test_the_oldest_package_is_that_of_the_oldest_version(world: World, wishes: dict[str, Any]) -> None:
    world.version = "0.13.0+1.level4"
    assert refusal(world, upgrade=True, **wishes) == "E_VERSION"
    world.version = "0.14.0+1.level4"
    world.deploy(upgrade=True, **wishes)
    assert {world.machines[at].package for at in ALL} == {world.version}


def test_a_machine_reports_the_release_in_a_virtual_environment(tmp_path: Path) -> None:
    python, package = str(tmp_path / "bin/python"), tmp_path / "lib/python3.11/site-packages/raftnode"
    assert release(python) == release("") == ""
    package.mkdir(parents=True)
    (package / "__init__.py").write_text('"""Raft."""\n\n__version__ = "0.2.0"\n')
    assert release(python) == "0.2.0"


def test_no_advice_stops_old_nodes_for_a_package_that_is_too_old(world: World) -> None:
    make_old(world, *ALL)
    world.version = "0.13.0+1.level4"
    assert advised(world, upgrade=True) == []
