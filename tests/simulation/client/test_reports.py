"""While its node reports that it is current, a client asks next to nothing. It still notices when the reports end."""

import pytest
from msgspec.structs import asdict

from raftnode.wire.client import GetStatus, MembersChanged, Watch
from tests.simulation.client.helpers import both_kinds, false_status, received, start_service, traffic, write
from tests.simulation.client.world import World
from tests.support.replicas import add_learner, address_of, change

pytestmark = both_kinds


def until_held(world):
    """Run until the follower n3 holds a watch that would otherwise poll each second."""
    world.run_until(lambda: any(watch.hold_ms > watch.wait_ms == 1000 for watch in received(world, Watch, 3)))
    world.run_for(0.05)


def test_an_idle_client_only_renews_its_key_and_its_watches(kind):
    with World(kind) as world:
        flags, _ = start_service(world)
        until_held(world)
        requests, dials = traffic(world, 11)
        assert flags.failure is None
        assert requests == {"Watch": 2, "KeepAlive": 1}
        assert not dials


@pytest.mark.parametrize(("fault", "limit_s"), [("isolate", 3.5), ("freeze", 5)])
def test_a_held_watch_leaves_its_node_as_soon_as_one_that_polls(kind, fault, limit_s):
    with World(kind) as world:
        world.enter(world.client().mirror, silence=60)
        until_held(world)
        began_at = world.clock.now
        # The node keeps looking healthy, so only a comparison shows its lag.
        with false_status(3, **asdict(world.cluster.replica(3).status_with_health())):
            world.faults.strike(fault, 3)
            write(world, b"n3 lacks this")
            world.run_until(lambda: received(world, Watch, 1, 2))
        assert 1.5 < world.clock.now - began_at < limit_s


@pytest.mark.long
def test_the_rare_comparison_finds_a_node_that_is_wrong_about_itself(kind):
    with World(kind) as world:
        world.enter(world.client().mirror, "flags/")
        until_held(world)
        with false_status(3, applied_index=world.cluster.replica(3).node.last_applied):
            write(world, b"n3 lacks this")
            world.run_until(lambda: received(world, Watch, 1, 2), 65)


def test_a_report_shows_new_members(kind):
    with World(kind) as world:
        client = world.client()
        world.enter(client.mirror)
        until_held(world)
        operator = world.cluster.client()
        assert isinstance(operator.ask(1, change(operator, add_learner(4), force=True)), MembersChanged)
        world.run_until(lambda: address_of(4) in client._store.dispatcher.endpoints)
        assert len(received(world, Watch, 3)) == 2


def test_a_report_clears_the_failure_without_a_comparison(kind, caplog):
    with World(kind) as world:
        client = world.client()
        copy = world.enter(client.mirror)
        until_held(world)
        world.faults.strike("isolate", 1, 2, 3)
        world.run_until(lambda: "may be stale" in caplog.text)
        assert "leader" in str(copy.failure)
        world.faults.heal()
        world.cluster.leader()
        asked = received(world, GetStatus, 1, 2)
        world.run_until(lambda: copy.failure is None)
        assert received(world, GetStatus, 1, 2) == asked
        assert not client._network.guard.outage.is_on


def test_a_watch_whose_time_ends_before_a_distant_answer_stays_at_its_node(kind):
    with World(kind, round_trip_s=0.2) as world:
        client = world.client()
        world.call(client.get, "k", consistency="local")
        watch = world.enter(client.watch, after=0)
        assert world.call(watch.next, timeout=0.95) is None
        assert client._store.dispatcher.node == address_of(3)


def test_a_failure_lasts_while_a_balancer_leads_to_the_same_stale_node(kind):
    with World(kind, route="round-robin", own="refuse") as world:
        copy = world.enter(world.client().mirror)
        world.route.pinned = [3]
        for node in (1, 2):
            world.net.closed_by(node)
        world.faults.strike("congest", 3)
        world.run_until(lambda: "n3" in str(copy.failure))
        before = len(received(world, Watch, 3))
        world.run_until(lambda: copy.failure is None or len(received(world, Watch, 3)) > before + 6)
        assert copy.failure is not None
        world.faults.heal()
        world.run_until(lambda: copy.failure is None)


def test_a_finished_long_poll_leaves_its_connection_to_the_next(kind, monkeypatch):
    monkeypatch.setattr("raftnode.client.dispatch.lanes.POLLS_MAX", 2)
    with World(kind) as world:
        client = world.client()
        copy = world.enter(client.mirror)
        world.run_for(3)
        world.net.dials.clear()
        for key in "abc":
            write(world, key.encode())
            world.run_until(lambda key=key: copy.get(key))
        assert not world.net.dials
