"""A watch refuses a revision that the leader has not reached, because it would skip the changes up to it."""

import pytest

from raftnode.client import Refused
from tests.simulation.client.helpers import both_kinds, read_to_end, write
from tests.simulation.client.world import World

pytestmark = both_kinds


def applied(world, node):
    return world.cluster.replica(node).node.last_applied


@pytest.mark.parametrize("step", ["with", "next"])
def test_a_future_revision_is_refused(kind, step):
    with World(kind) as world:
        client = world.client()
        write(world, b"k")
        newest = applied(world, 1)
        with pytest.raises(Refused, match=f"no revision {newest + 1} yet: the newest is {newest}"):  # noqa: PT012
            if step == "with":
                world.enter(client.watch, after=newest + 1)
            else:
                world.call(read_to_end, world.call(client.watch, after=newest + 1, timeout=5))


def test_a_lagging_follower_is_no_proof(kind):
    with World(kind) as world:
        world.faults.strike("isolate", 3)
        write(world, b"seen")
        seen = applied(world, 1)
        write(world, b"new")
        client = world.client(world.route.endpoints[2:])
        assert applied(world, 3) < seen
        watch = world.enter(client.watch, after=seen, timeout=20)
        assert [change.key for change in world.call(read_to_end, watch)] == [b"new"]


@pytest.mark.parametrize("ahead", [0, 50])
def test_without_a_leader_the_watch_waits_for_one(kind, ahead):
    with World(kind) as world:
        world.faults.strike("isolate", 3)
        write(world, b"seen")
        seen = applied(world, 1)
        write(world, b"new")
        world.faults.strike("kill", 1, 2)
        watch = world.enter(world.client(timeout=2).watch, after=seen + ahead, timeout=25)
        reading = world.start(read_to_end, watch)
        world.run_for(8)
        assert (reading.done(), watch.failure is not None) == (False, True)
        world.faults.heal()
        if ahead:
            with pytest.raises(Refused):
                world.wait(reading)
        else:
            assert [change.key for change in world.wait(reading)] == [b"new"]
