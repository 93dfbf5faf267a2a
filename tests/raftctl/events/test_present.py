"""What `events explain` says on a terminal about a cluster without a leader or a quorum."""

import time
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.events.fields import INF
from raftctl.events.incident import Incident
from raftctl.events.outages import Outage
from raftctl.events.present import describe_present
from raftnode.config.values import rfc3339
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli, use_terminal
from tests.raftctl.facts import make_view
from tests.support.fake_node import SILENCE, FakeCluster, Reply
from tests.support.processes import free_ports

ASKS = "this node asks for votes in term 2: 1 of 3 granted, 2 needed"


def lose_leader(cluster: FakeCluster) -> None:
    """Let no node know a leader, which n1 has recorded."""
    cluster.leader = 0
    cluster.events = [wire.EventRecord("1:1", rfc3339(time.time() - 60), "n1", "quorum.lost", 1, {"reason": ASKS})]


def cut_off_n1(cluster: FakeCluster, address: str = "") -> None:
    """Let only n1 answer. It cannot connect to the others, and has this `address` among them."""
    lose_leader(cluster)
    if address:
        cluster.members[0] = msgspec.structs.replace(cluster.members[0], address=address)
    status = msgspec.structs.replace(cluster.status(1), cannot_dial={2: "no answer", 3: "no answer"})

    def answer(node: int, request: Any) -> Reply | None:
        if node != 1:
            return SILENCE
        return wire.StatusResult(0, status) if isinstance(request, wire.GetStatus) else None

    cluster.interfere = answer


def said(cli: Cli, *words: str) -> str:
    done = cli("events explain", *words)
    assert done.code == 0, done.err
    return " ".join((done.out + done.err).split())


def test_a_follower_knew_no_leader(cluster: FakeCluster, cli: Cli, monkeypatch) -> None:
    """A pipe and JSON keep their words."""
    lose_leader(cluster)
    assert f"n1 had no majority: {ASKS}" in said(cli)
    use_terminal(monkeypatch)
    assert f"n1 knew no leader: {ASKS}" in said(cli)
    assert f"n1 had no majority: {ASKS}" in said(cli, "-o", "jsonl")


@pytest.mark.parametrize("words", [(), ("--node", "n1"), ("--until", "30s")])
def test_two_stopped_voters_of_three_stop_writes(cluster: FakeCluster, cli: Cli, monkeypatch, words) -> None:
    """Also if the incident began in a range that has ended. A pipe and JSON have only what the events show."""
    cluster.stop(2)
    cluster.stop(3)
    cut_off_n1(cluster)
    assert "no writes" not in said(cli, *words)
    use_terminal(monkeypatch)
    shown = said(cli, *words)
    assert "takes no writes now: n1 knows no leader, n2 and n3 refuse connections" in shown
    assert "may still be ongoing" not in shown
    assert "no writes" not in said(cli, *words, "-o", "json")


def test_a_majority_without_a_leader_stops_writes(cluster: FakeCluster, cli: Cli, monkeypatch, tmp_path: Path) -> None:
    """Even before an event shows it. That says nothing about an earlier time, and a bundle is not the present."""
    cluster.leader = 0
    cli("bundle create", str(tmp_path / "old.zip"))
    use_terminal(monkeypatch)
    assert "takes no writes now: n1, n2 and n3 know no leader" in said(cli)
    assert "writes" not in said(cli, "--until", "1h")
    assert "writes" not in said(cli, "--bundle", str(tmp_path / "old.zip"))


@pytest.mark.long
def test_silent_voters_may_have_a_quorum(cluster: FakeCluster, cli: Cli, monkeypatch) -> None:
    cut_off_n1(cluster)
    use_terminal(monkeypatch)
    shown = said(cli)
    assert "takes no writes" not in shown
    assert "no quorum without n2 and n3" in shown


def test_closed_addresses_prove_nothing_behind_a_forwarded_port(cluster: FakeCluster, cli: Cli, monkeypatch) -> None:
    cluster.stop(2)
    cluster.stop(3)
    (port,) = free_ports(1)
    cut_off_n1(cluster, address=f"127.0.0.1:{port}")
    use_terminal(monkeypatch)
    assert "takes no writes" not in said(cli, "-e", cluster.nodes[1].address)


def test_closed_addresses_prove_nothing_if_a_node_can_connect(cluster: FakeCluster, cli: Cli, monkeypatch) -> None:
    lose_leader(cluster)
    cluster.stop(2)
    cluster.stop(3)
    use_terminal(monkeypatch)
    assert "takes no writes" not in said(cli)


@pytest.mark.parametrize(("ended", "is_said"), [(2.0, True), (INF, False)])
def test_an_outage_without_an_end_may_be_newer_than_the_nodes_answers(ended: float, is_said: bool) -> None:
    incident = Incident("leader.lost", "n3", "", 1.0, INF, [], outages=[Outage(1.0, ended, "n3", 1)])
    assert ("has a leader and a quorum now" in describe_present(incident, make_view())) == is_said
