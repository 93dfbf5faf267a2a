"""What the named stories share: a typical program, the end of an outage, counts of traffic, and a false status."""

from collections import Counter
from collections.abc import AsyncIterable
from unittest.mock import patch

import msgspec
import pytest
from msgspec.structs import replace

from raftnode.wire.client import StatusResult, Written, decode_answer
from tests.simulation.client.inbound import Inbound
from tests.simulation.client.world import KINDS
from tests.support.replicas import put

both_kinds = pytest.mark.parametrize("kind", KINDS)


def start_service(world):
    """Mirror flags/ and keep a key with one client, as in the client's guide. Return the mirror and the kept key."""
    client = world.client()
    return world.enter(client.mirror, "flags/"), world.enter(client.keep, "s/1", "up")


def until_the_next_pause(world):
    dials = len(world.net.dials)
    world.run_until(lambda: len(world.net.dials) > dials)
    world.run_for(0.05)


def come_back(world, *, leader=1, cut_off=()):
    """Restart the nodes, and elect a leader at once. An election timeout would use up most of the client's pause."""
    world.faults.heal()
    world.faults.strike("isolate", *cut_off)
    node = world.cluster.nodes[leader]
    world.cluster.dial(node, leader % 2 + 1, node._boot)
    world.run_until(lambda: node.links.get(leader % 2 + 1))
    node.replica.node.election_deadline_override(node.clock())
    node.schedule_turn(0.0)
    world.run_until(lambda: world.cluster.leading() == leader, 0.1)


def write(world, key):
    """Put a key as another program would."""
    writer = world.cluster.client()
    assert isinstance(writer.ask(world.cluster.leader(), put(writer, key)), Written)


async def read_to_end(watch):
    """Return all changes of a watch of either kind."""
    return [change async for change in watch] if isinstance(watch, AsyncIterable) else list(watch)


def received(world, request_type, *nodes):
    """Return the requests of a type that have reached these nodes."""
    return [request for _, node, request in world.net.requests if node in nodes and isinstance(request, request_type)]


def traffic(world, seconds):
    """Run for some seconds. Return the counts of that time's requests by type, and of its dials by host."""
    net = world.net
    requests_before, dials_before = len(net.requests), len(net.dials)
    world.run_for(seconds)
    requests = Counter(type(request).__name__ for _, _, request in net.requests[requests_before:])
    return requests, Counter(host for _, host in net.dials[dials_before:])


def false_status(node, **fields):
    """Return a context in which a node's status has these fields."""
    take = Inbound.take

    def falsify(inbound, connection, body):
        answer = decode_answer(body)
        if inbound.node.id == node and isinstance(answer, StatusResult):
            body = msgspec.msgpack.encode(replace(answer, status=replace(answer.status, **fields)))
        take(inbound, connection, body)

    return patch.object(Inbound, "take", falsify)
