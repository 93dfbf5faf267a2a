"""Without a quorum, a client asks and dials rarely. That delays neither its return, a short call, nor a renewal."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec.structs import replace

from raftnode.client import Client, ClientClosed, NoLeader
from raftnode.client.connections.liveness import Liveness
from raftnode.wire import client as wire
from tests.client.helpers import put, until
from tests.client.relay import Relay
from tests.support.fake_node import SILENCE, FakeCluster
from tests.support.processes import free_ports
from tests.support.service import KINDS, service, traffic


@pytest.fixture
def nodes():
    with FakeCluster(level=2) as found:
        found.reporting = {1, 2, 3}
        yield found


@pytest.fixture
def background():
    with ThreadPoolExecutor(1) as pool:
        yield pool.submit


def stop(nodes, *ids):
    for node in ids:
        nodes.stop(node)


def come_back(nodes):
    for node in sorted(nodes.stopped):
        nodes.restart(node)
    nodes.term += 1
    nodes.leader = 1
    return time.monotonic()


def until_a_long_pause(client):
    until(lambda: client._network.guard.outage.pause_s() > 1.5)
    until(lambda: client._store.dispatcher._search._pause.remaining() > 1.2)


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
def test_a_service_without_a_quorum_asks_and_dials_rarely(nodes, kind, monkeypatch):
    monkeypatch.setattr("raftnode.client.backoff.jittered", lambda seconds: 0.75 * seconds)
    with service(kind, nodes.endpoints) as (flags, kept):
        stop(nodes, 1, 2)
        # Its renewal is due after 10 s.
        requests, dials = traffic(14)
        assert flags.failure is not None
        come_back(nodes)
        put(nodes, b"flags/a", b"on")
        until(lambda: flags.get("flags/a") and flags.failure is None and nodes.count(wire.KeepAlive))
        assert kept.failure is None
    assert requests.total() <= 3.5 * 14
    assert dials <= 1.5 * 14


@pytest.mark.long
@pytest.mark.parametrize(("stopped", "reporting"), [((1, 2), {3}), ((1, 2), set()), ((1, 2, 3), set())])
def test_a_waiting_call_slows_down_and_a_survivor_ends_its_pause(nodes, background, client, stopped, reporting):
    nodes.reporting = reporting
    client.put("k", "v")
    stop(nodes, *stopped)
    call = background(client.get, "k", timeout=60)
    until_a_long_pause(client)
    requests, dials = traffic(3)
    assert requests.total() <= 6
    assert dials <= 3 * len(stopped)
    until_a_long_pause(client)
    back_at = come_back(nodes)
    assert call.result().value == b"v"
    assert time.monotonic() - back_at < (0.5 if reporting else 3.0)
    assert not client._network.guard.outage.is_on


@pytest.mark.long
@pytest.mark.parametrize("stopped", [(1, 2), (1, 2, 3)])
def test_a_short_call_makes_a_try_during_the_pause_of_another_and_ends_it(nodes, background, client, stopped):
    nodes.reporting.clear()
    client.put("k", "v")
    stop(nodes, *stopped)
    call = background(client.get, "k", timeout=60)
    until_a_long_pause(client)
    back_at = come_back(nodes)
    assert client.get("k", timeout=0.4).value == call.result().value == b"v"
    assert time.monotonic() - back_at < 0.8


@pytest.mark.long
def test_a_short_call_does_not_wait_for_another_call_at_a_cut_off_survivor(nodes, background, client):
    client.put("k", "v")
    stop(nodes, 1, 2)
    cut_off = wire.StatusResult(0, nodes.status(3))
    nodes.interfere = lambda node, request: None if node != 3 else SILENCE if request.wait_ms else cut_off
    call = background(client.get, "k", timeout=60)
    until_a_long_pause(client)
    time.sleep(0.4)
    come_back(nodes)
    assert client.get("k", timeout=0.4).value == call.result().value == b"v"


@pytest.mark.long
def test_a_dead_leader_that_a_survivor_still_names_does_not_end_the_outage(nodes, background, client):
    client.put("k", "v")
    outdated = wire.StatusResult(0, nodes.status(3))
    nodes.interfere = lambda node, _: outdated if node == 3 else None
    stop(nodes, 1, 2)
    call = background(client.get, "k", timeout=60)
    until_a_long_pause(client)
    come_back(nodes)
    assert call.result().value == b"v"


@pytest.mark.long
def test_closing_the_client_ends_a_pause(nodes, background, client):
    client.put("k", "v")
    stop(nodes, 1, 2, 3)
    call = background(client.get, "k", timeout=60)
    until_a_long_pause(client)
    client.close()
    closed_at = time.monotonic()
    assert isinstance(call.exception(), ClientClosed)
    assert time.monotonic() - closed_at < 0.5


@pytest.mark.long
def test_a_lock_survives_an_outage_that_ends_just_in_time_behind_another_search(nodes, background):
    with Client(nodes.endpoints) as client, client.lock("job", ttl=6):
        stop(nodes, 1, 2, 3)
        call = background(client.get, "k", timeout=60)
        time.sleep(5)
        assert client._network.guard.outage.pause_s() < 0.7 / 3
        come_back(nodes)
        until(lambda: nodes.count(wire.KeepAlive))
        assert call.result() is None
    until(lambda: not client._network.guard.outage.lease_clocks)


@pytest.mark.long
def test_a_balancer_is_dialed_rarely_while_no_node_knows_a_leader(nodes, background):
    stop(nodes, 1, 2)
    nodes.members[2] = wire.MemberStatus(3, "n3", nodes.nodes[2].address, "voter")
    with contextlib.closing(Relay([nodes.nodes[3].address])) as balancer, Client(balancer.address) as client:
        call = background(client.get, "k", timeout=60)
        until_a_long_pause(client)
        before = balancer.connections
        time.sleep(4)
        assert 1 <= balancer.connections - before <= 4
        nodes.leader = 3
        assert call.result() is None


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("targets", [(3,), (1, 2, 3)], ids=["with health checks", "without"])
def test_a_service_behind_a_balancer_slows_down_too(nodes, kind, targets, monkeypatch):
    monkeypatch.setattr("raftnode.client.backoff.jittered", lambda seconds: seconds)
    for number, port in enumerate(free_ports(3)):
        nodes.members[number] = replace(nodes.members[number], address=f"127.0.0.1:{port}")
    nodes.leader = 3
    balancer = Relay([nodes.nodes[node].address for node in targets])
    with contextlib.closing(balancer), service(kind, balancer.address) as (flags, _):
        stop(nodes, 1, 2)
        nodes.leader = 0
        time.sleep(8)
        before = balancer.connections
        time.sleep(10)
        dials = balancer.connections - before
        come_back(nodes)
        nodes.leader = 3
        put(nodes, b"flags/a", b"on")
        until(lambda: flags.get("flags/a") and flags.failure is None)
    assert dials <= (15 if len(targets) == 1 else 40)


@pytest.mark.long
def test_a_wait_at_a_distant_survivor_allows_for_the_round_trip(nodes, monkeypatch):
    stop(nodes, 1, 2)
    given_up = []
    monkeypatch.setattr(Liveness, "on_given_up", lambda _, request, __: given_up.append(request))
    with contextlib.closing(Relay([nodes.nodes[3].address])) as link, Client(link.address) as client:
        nodes.members[2], link.answer_s = replace(nodes.members[2], address=link.address), 0.2
        with pytest.raises(NoLeader):
            client.get("k", timeout=5)
    assert any(request.wait_ms for request in nodes.nodes[3].requests)
    assert not any(request.wait_ms for request in given_up)
