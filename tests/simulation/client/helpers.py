"""What the named stories share: a typical program, counts of its traffic, and a node with a false status."""

from collections import Counter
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


def write(world, key):
    """Put a key as another program would."""
    writer = world.cluster.client()
    assert isinstance(writer.ask(world.cluster.leader(), put(writer, key)), Written)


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
