"""A mirror's `failure` is None only if it is known to be current. That costs an idle client no requests."""

import asyncio
import time
from unittest.mock import patch

import pytest

from raftnode.client import NotDone
from raftnode.wire.client import Watch
from tests.simulation.client.helpers import both_kinds, received, write
from tests.simulation.client.world import World
from tests.support.replicas import put

pytestmark = [pytest.mark.long, both_kinds]


def three_mirrors(world, **options):
    client = world.client()
    return [world.enter(client.mirror, "flag", **options) for _ in range(3)]


def move_balancer(world, node):
    world.route.pinned = [node]
    for other in world.cluster.nodes:
        world.net.closed_by(other)


def always(world, condition, seconds):
    until = world.clock.now + seconds
    world.run_until(lambda: world.clock.now >= until or not condition(), seconds + 1)
    assert condition()


def have_failed(mirrors):
    return all(mirror.failure is not None for mirror in mirrors)


def are_current(mirrors, value=b"v"):
    return all(mirror.failure is None and mirror.get("flag") == value for mirror in mirrors)


@pytest.mark.parametrize("route", ["direct", "distant", "forwarded", "round-robin"])
def test_idle_mirrors_have_no_failure(kind, route):
    with World(kind, route=route) as world:
        mirrors = three_mirrors(world, silence=60)
        always(world, lambda: are_current(mirrors, None), 5)
        before = len(world.net.requests)
        always(world, lambda: are_current(mirrors, None), 20)
        assert [type(request) for *_, request in world.net.requests[before:]] == 2 * 3 * [Watch]


@pytest.mark.parametrize("outage_s", [1, 10])
def test_a_node_that_only_names_a_leader_does_not_clear_the_failure(kind, outage_s):
    with World(kind, route="haproxy") as world:
        mirrors = three_mirrors(world)
        world.faults.strike("congest", 3)
        world.run_for(3)
        write(world, b"flag")
        world.faults.strike("kill", 2)
        move_balancer(world, 2)
        world.run_until(lambda: have_failed(mirrors), 2)
        world.run_for(outage_s)
        world.cluster.restart(2)
        move_balancer(world, 3)
        always(world, lambda: have_failed(mirrors), 6)
        world.faults.heal()
        world.run_until(lambda: are_current(mirrors), 8)


@pytest.mark.parametrize("route", ["direct", "haproxy"])
def test_all_idle_mirrors_recover_without_a_change(kind, route):
    with World(kind, route=route) as world:
        mirrors = three_mirrors(world)
        world.faults.strike("kill", 1, 2)
        world.run_for(9)
        assert have_failed(mirrors)
        world.faults.heal()
        world.cluster.leader()
        world.run_until(lambda: are_current(mirrors, None), 5)


@pytest.mark.parametrize("backlog", ["several answers", "a gap"])
def test_the_failure_lasts_until_the_mirror_has_caught_up(kind, backlog):
    with World(kind, round_trip_s=0.02) as world:
        mirror = world.enter(world.client().mirror, "flag")
        world.faults.strike("cut")
        world.run_until(lambda: mirror.failure, 8)
        writer = world.cluster.client()
        for number in range(1100):
            writer.send(1, put(writer, b"flag", b"%d" % number))
        write(world, b"flag")
        world.cluster.settle()
        if backlog == "a gap":
            for node in world.cluster.nodes.values():
                node.replica.machine.inner._history.restart(node.replica.node.last_applied)
        world.faults.heal()
        world.run_until(lambda: mirror.failure is None or mirror.get("flag") == b"v", 8)
        world.run_for(0.03)
        assert are_current([mirror])


def test_a_mirror_that_waits_for_its_callback_says_so(kind):
    sleep = asyncio.sleep if kind == "asyncio" else lambda seconds: time.sleep(seconds)
    with World(kind) as world:
        mirror = world.enter(world.client().mirror, "flag", on_change=lambda _: sleep(10))
        write(world, b"flag")
        always(world, lambda: mirror.failure is None, 5)
        world.run_for(3)
        assert "on_change" in str(mirror.failure)
        world.run_until(lambda: are_current([mirror]), 4)
        # The program is paused. The callback, which has returned, is not the cause.
        with patch.object(world.clock, "now", world.clock.now + 8):
            assert "no node has confirmed" in str(mirror.failure)


def test_mirrors_at_a_distant_site_leave_a_follower_that_falls_behind(kind):
    with World(kind, route="distant") as world:
        mirrors = three_mirrors(world)
        world.run_for(3)
        world.faults.strike("congest", 3)
        world.run_for(5)
        write(world, b"flag")
        world.run_until(lambda: are_current(mirrors), 5)


def test_a_mirror_with_a_short_timeout_keeps_its_request_at_a_node_that_is_behind(kind):
    """A pause between its tries would delay the probes that make it leave the node."""
    with World(kind, route="haproxy") as world:
        mirror = world.enter(world.client(timeout=0.1).mirror, "flag")
        move_balancer(world, 3)
        world.faults.strike("congest", 3)
        world.run_for(8)
        assert "fallen behind" in str(mirror.failure)
        assert min(watch.wait_ms for watch in received(world, Watch, 3)) == 1000


def test_a_watch_believes_a_node_that_is_behind_if_the_leader_does_not_answer(kind):
    """The other follower is no better, although it has no watchers, and so does not know that it is behind."""
    with World(kind, order=(1, 2, 3, 4, 5)) as world:
        world.net.unplugged = {1, 2, 3}
        watch = world.enter(world.client().watch, "flag", after=0)
        assert world.call(watch.next, timeout=3) is None
        world.faults.strike("congest", 4, 5)
        with pytest.raises(NotDone, match="fallen behind"):
            world.call(watch.next, timeout=15)
        world.faults.heal()
        world.run_for(2)
        write(world, b"flag")
        assert world.call(watch.next, timeout=3).value == b"v"
        assert watch.failure is None


def test_mirrors_that_move_together_come_to_rest(kind):
    """A poll that is stopped for a move must not count as a failure of its node, which would cause the next move."""
    with World(kind, round_trip_s=0.02) as world:
        client = world.client()
        for prefix in ("flag", "idle", "other"):
            world.enter(client.mirror, prefix)
        world.run_for(3)
        world.faults.strike("kill", 3)
        world.run_for(8)
        world.faults.heal()
        world.run_for(5)
        before = len(world.net.dials)
        for _ in range(10):
            write(world, b"flag")
            world.run_for(1)
        assert len(world.net.dials) - before <= 3
