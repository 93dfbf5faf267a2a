"""A kept key with a short TTL does not end the backoff, because a new leader starts its TTL again."""

import pytest

from raftnode.client import NotDone
from raftnode.client.locks.ephemeral import EphemeralKey
from raftnode.client.locks.renewer import LOCK_RETRY_S
from raftnode.wire.client import KeepAlive
from tests.simulation.client.helpers import both_kinds, come_back, received, traffic
from tests.simulation.client.world import World

pytestmark = [both_kinds, pytest.mark.long]


@pytest.mark.parametrize("idle_s", [1, 3])
def test_a_service_with_a_short_ttl_asks_and_dials_rarely(kind, idle_s):
    with World(kind) as world:
        client = world.client()
        world.enter(client.mirror, "flags/")
        world.enter(client.keep, "s/1", "up", ttl=10)
        world.run_for(idle_s)
        world.faults.strike("kill", 1, 2)
        world.start(client.get, "k", timeout=60)
        # The key's time ends halfway through.
        requests, dials = traffic(world, 15)
        assert requests.total() <= 3.5 * 15
        assert dials.total() <= 1.5 * 15
        come_back(world)


@pytest.mark.parametrize("ttl", [6, 10])
@pytest.mark.parametrize("ttls_down", [0.5, 0.9, 1.2, 1.5, 1.8])
@pytest.mark.parametrize("survivor", ["follows", "is cut off", "is killed"])
def test_it_is_renewed_within_a_third_of_its_ttl_after_a_leader_is_back(kind, ttl, ttls_down, survivor):
    with World(kind) as world:
        client = world.client()
        kept = world.enter(client.keep, "s/1", "up", ttl=ttl)
        before = world.call(client.get, "s/1")
        world.faults.strike("kill", 1, 2, *([3] if survivor == "is killed" else []))
        world.run_for(ttl * ttls_down)
        world.net.requests.clear()
        come_back(world, cut_off=[3] if survivor == "is cut off" else [])
        world.run_until(lambda: received(world, KeepAlive, 1), ttl / 3)
        world.run_until(lambda: kept.failure is None, 1)
        assert world.call(client.get, "s/1") == before
    assert not client._network.guard.outage.lease_clocks


@pytest.mark.parametrize("holder", ["lock", "lease"])
def test_what_is_lost_for_good_keeps_its_pace_beside_a_kept_key_and_a_longer_lease(kind, holder):
    with World(kind) as world:
        client = world.client()
        world.enter(client.keep, "s/1", "up")
        world.enter(client.lease, ttl=60)
        held = client.lock("job", ttl=10) if holder == "lock" else client.lease(ttl=10)
        world.call(held.acquire if holder == "lock" else held.grant)
        world.faults.strike("kill", 1, 2, 3)
        world.run_for(9)
        come_back(world)
        world.run_for(2)
        world.call(held.check)


def test_a_creation_that_fails_at_once_is_repeated_after_a_pause(kind, monkeypatch):
    tries, create = [], EphemeralKey._create_again

    async def fail_once(key, contender):
        tries.append(world.clock.now)
        if len(tries) == 1:
            raise NotDone("refused")
        return await create(key, contender)

    monkeypatch.setattr(EphemeralKey, "_create_again", fail_once)
    with World(kind) as world:
        client = world.client()
        world.enter(client.keep, "s/1", "up", ttl=6)
        world.call(client.delete, "s/1")
        world.run_until(lambda: len(tries) == 2)
        assert tries[1] - tries[0] == pytest.approx(LOCK_RETRY_S, abs=0.05)
