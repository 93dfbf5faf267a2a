"""While its node reports that it is current, a client asks next to nothing. It still notices when the reports end."""

import contextlib
import time

import pytest
from msgspec.structs import replace

from raftnode.client import Client
from raftnode.wire import client as wire
from tests.client.helpers import until
from tests.client.relay import Relay
from tests.support.fake_node import SILENCE, FakeCluster
from tests.support.service import KINDS, service, traffic


@pytest.fixture
def nodes():
    with FakeCluster(leader=2, level=2) as found:
        found.reporting = {1, 2, 3}
        yield found


def watches(nodes, *ids):
    return [each for node in ids for each in nodes.nodes[node].requests if isinstance(each, wire.Watch)]


def until_held(nodes):
    until(lambda: any(watch.hold_ms > watch.wait_ms == 1000 for watch in watches(nodes, 1, 2, 3)))


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
def test_an_idle_client_only_renews_its_key_and_its_watches(nodes, kind):
    with service(kind, nodes.endpoints) as (flags, _):
        until_held(nodes)
        requests, dials = traffic(11)
        assert flags.failure is None
    assert requests == {"Watch": 2, "KeepAlive": 1}
    assert dials == 0


@pytest.mark.long
@pytest.mark.parametrize("fault", ["behind", "frozen"])
def test_a_held_watch_leaves_its_node_as_soon_as_one_that_polls(nodes, fault):
    with Client(nodes.nodes[1].address) as client, client.mirror(silence=60):
        until_held(nodes)
        old = wire.StatusResult(0, nodes.status(1)) if fault == "behind" else SILENCE
        nodes.interfere = lambda node, request: old if node == 1 and isinstance(request, wire.GetStatus) else None
        nodes.append(b"", "n1 lacks this")
        nodes.reporting.remove(1)
        began = time.monotonic()
        until(lambda: watches(nodes, 2, 3))
        assert 1.5 < time.monotonic() - began < (3.5 if fault == "behind" else 5)


@pytest.mark.long
def test_the_rare_comparison_finds_a_node_that_is_wrong_about_itself(nodes, monkeypatch):
    monkeypatch.setattr("raftnode.client.watches.lag.TRUST_S", 1.0)
    monkeypatch.setattr("raftnode.client.watches.lag.LONG_POLL_S", 1.5)
    with Client(nodes.nodes[1].address) as client, client.mirror():
        until_held(nodes)
        old = wire.StatusResult(0, nodes.status(1))
        nodes.interfere = lambda node, request: old if node == 1 and isinstance(request, wire.GetStatus) else None
        nodes.append(b"", "n1 lacks this")
        until(lambda: watches(nodes, 2, 3))


@pytest.mark.long
def test_a_report_shows_new_members(nodes):
    with Client(nodes.nodes[1].address) as client, client.mirror():
        until_held(nodes)
        nodes.members[2] = replace(nodes.members[2], address=nodes.nodes[3].address.replace("127.0.0.1", "localhost"))
        nodes.configuration_index = 5
        until(lambda: nodes.members[2].address in client._store.dispatcher.endpoints)
        assert len(watches(nodes, 1)) == 2


@pytest.mark.long
def test_a_report_clears_the_failure_without_a_comparison(nodes, caplog):
    with Client(nodes.nodes[1].address) as client, client.mirror() as copy:
        until_held(nodes)
        nodes.leader = 0
        until(lambda: "may be stale" in caplog.text and isinstance(nodes.nodes[1].requests[-1], wire.Watch))
        assert "leader" in str(copy.failure)
        asked, nodes.leader = len(nodes.nodes[2].requests), 2
        until(lambda: copy.failure is None)
        assert len(nodes.nodes[2].requests) == asked


def test_a_watch_whose_time_ends_before_a_distant_answer_stays_at_its_node(nodes):
    def late(node, request):
        return nodes._watch(node, replace(request, hold_ms=600)) if isinstance(request, wire.Watch) else None

    nodes.interfere = late
    with Client(nodes.endpoints) as client:
        assert client.watch(after=0).next(timeout=0.3) is None
        assert client._store.dispatcher.node == nodes.nodes[1].address


@pytest.mark.long
def test_a_failure_lasts_while_a_balancer_leads_to_the_same_stale_node(nodes):
    nodes.stop(2)
    nodes.stop(3)
    nodes.members[0], nodes.leader = replace(nodes.members[0], address=nodes.nodes[2].address), 1
    stale = wire.StatusResult(0, replace(nodes.status(1), is_behind=True))
    nodes.interfere = lambda node, request: stale if node == 1 and isinstance(request, wire.GetStatus) else None
    nodes.reporting.remove(1)
    with contextlib.closing(Relay([nodes.nodes[1].address])) as balancer, Client(balancer.address) as client:
        client.get("k", consistency="local")
        with client.mirror() as copy:
            until(lambda: "n1" in str(copy.failure))
            before, failures = len(watches(nodes, 1)), set()
            until(lambda: failures.add(str(copy.failure)) or len(watches(nodes, 1)) > before + 6)
            assert "None" not in failures
            nodes.interfere = lambda *_: None
            until(lambda: copy.failure is None)
