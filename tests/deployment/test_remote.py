"""The folder of a cluster at the backups' remote, and the records in that folder."""

from pathlib import Path

import msgspec
import pytest

from raftctl.deploy.backups import newest_record
from raftctl.deploy.facts import Wishes
from raftctl.deploy.plan import make_plan
from raftctl.deploy.schedule import Schedule
from raftctl.deploy.state import Deployment, Stamp, State
from tests.deployment.world import Killed, World, node


def formed() -> World:
    world = World()
    world.deploy()
    return world


def move(world: World, *machines: int) -> None:
    """Lose the machines of the file, except those that it keeps."""
    world.nodes = [node(number, on=machine) for number, machine in enumerate(machines, 1)]
    world.off = {place.host for place in world.state.members} - {f"m{machine}" for machine in machines}


@pytest.mark.parametrize("machines", [(1, 2, 3), (1, 5, 6)])
def test_a_restore_on_any_old_machine_keeps_the_folder(machines: tuple[int, ...]) -> None:
    world = formed()
    move(world, *machines)
    world.deploy(restore_sha256="backup")
    assert (len(world.state.old_ids), world.state.backup_folder) == (1, "")


def test_each_restore_on_other_machines_gets_a_folder_and_others_inherit_it() -> None:
    world = formed()
    for machines in ((4, 5, 6), (7, 8, 9)):
        off = world.off
        move(world, *machines)
        world.off |= off
        world.deploy(restore_sha256="backup", again=True)
        folder = world.state.cluster_id
        assert world.state.backup_folder == folder
        world.deploy(restore_sha256="backup", again=True)
        assert world.state.backup_folder == folder != world.state.cluster_id


def test_a_new_directory_inherits_the_folder_from_the_records_of_the_machines() -> None:
    world = formed()
    move(world, 4, 5, 6)
    world.deploy(restore_sha256="backup")
    folder, world.state = world.state.backup_folder, State()
    plan = make_plan(world.facts(), Wishes(restore_sha256="another"))
    assert plan.state.backup_folder == folder != ""


@pytest.mark.parametrize("has_state", [True, False])
@pytest.mark.parametrize("steps", range(1, 24))
def test_an_interrupted_restore_on_other_machines_still_gets_a_folder(steps: int, has_state: bool) -> None:
    world = formed()
    move(world, 4, 5, 6)
    if not has_state:
        world.state = State()
    with pytest.raises(Killed):
        world.deploy(kill_after=steps, restore_sha256="backup")
    world.deploy(restore_sha256="backup")
    assert world.state.backup_folder == world.state.cluster_id


@pytest.mark.parametrize(
    ("remote", "expected"), [("", ""), ("vault:", "vault:id"), ("vault:raft", "vault:raft/id"), ("/mnt/", "/mnt/id")]
)
def test_a_folder_is_joined_to_any_remote(remote: str, expected: str) -> None:
    assert Schedule(remote=remote).in_folder("id").remote == expected
    assert Schedule(remote=remote).in_folder("").remote == remote


def test_the_newest_record_has_the_highest_serial_of_the_latest_lineage(tmp_path: Path) -> None:
    """The clock was behind at serial 10."""
    assert newest_record(tmp_path) is None
    stamps = {
        "deployment.json": Stamp("earlier", 50, at="2025"),
        "deployment-9-aa.json": Stamp("later", 9, at="2027"),
        "deployment-10-bb.json": Stamp("later", 10, at="2026"),
    }
    for name, stamp in stamps.items():
        (tmp_path / name).write_bytes(msgspec.json.encode(Deployment(State(stamp=stamp), {}, "", "", {})))
    (tmp_path / "deployment-11-cc.json").write_text("{")
    assert newest_record(tmp_path).state.stamp.serial == 10
