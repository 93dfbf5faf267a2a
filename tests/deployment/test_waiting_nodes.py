"""`raftctl deploy --remove` and a node of the boot line without data, which joins as soon as its name is free."""

import contextlib
import copy
import itertools

import pytest

from raftctl.deploy.facts import DataOwner
from raftctl.deploy.state import Placement
from raftctl.deploy.steps import DeployStep, Do
from raftnode.config.cluster_file import ClusterNode
from tests.deployment.world import Killed, World, node

NODES = {"remove": [], "replace": [node(4)], "rebuild": [node(3)], "reuse the machine": [node(4, on=3)]}


class WaitingWorld(World):
    """The service on m3 runs the boot line."""

    def __init__(self) -> None:
        super().__init__()
        self.deploy()
        self.change("m3", has_data=False, has_run=False, identity=None)
        self.joins = 0

    def join(self) -> None:
        self.joins += 1
        self.last_id += 1
        self.members["n3"] = ClusterNode(self.last_id, "n3", "m3:7001", None, "voter")
        self.change("m3", has_data=True, identity=DataOwner(self.state.cluster_id, "prod", self.last_id, "n3"))

    def _for_node(self, step: DeployStep, place: Placement) -> None:
        super()._for_node(step, place)
        machine = self.machines["m3"]
        if machine.node.is_running and not machine.has_data and "n3" not in self.members:
            self.join()


@pytest.mark.parametrize("task", NODES)
def test_a_waiting_node_is_stopped_before_its_name_is_free(task: str) -> None:
    """That also holds if the command is interrupted at any step, and repeated."""
    world = WaitingWorld()
    world.nodes[2:] = NODES[task]
    for steps in itertools.count():
        trial, is_finished = copy.deepcopy(world), False
        with contextlib.suppress(Killed):
            is_finished = bool(trial.deploy(steps, remove=("n3",)))
        assert trial.deploy(remove=("n3",)).left == []
        assert (trial.joins, set(trial.members)) == (0, {one.name for one in world.nodes})
        if is_finished:
            break


@pytest.mark.parametrize("remove", [("n3",), ()])
def test_a_node_that_has_joined_during_an_interrupted_removal_is_a_member_like_any_other(
    remove: tuple[str, ...],
) -> None:
    """Only --remove removes it, and only then is its certificate revoked."""
    world = WaitingWorld()
    del world.nodes[2]
    world.without_ssh.add("m3")
    with pytest.raises(Killed):
        world.deploy(1, remove=("n3",))
    assert (world.did(Do.REMOVE), world.joins) == (["n3"], 1)
    world.without_ssh.clear()
    plan = world.deploy(remove=remove)
    if remove:
        assert ("n3" in world.members, world.machines["m3"].node.is_on) == (False, False)
    else:
        assert "pass --remove n3" in "".join(plan.notes)
    assert bool(world.revoked) == bool(remove)
