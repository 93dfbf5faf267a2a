"""cluster verify on real replicas in simulated time: only different data is called different."""

from dataclasses import replace

import pytest

from raftnode.machine.kv.machine import KvMachine
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.digests import log_digest_input
from tests.support.replicas import SETTINGS, Cluster, add_learner, change, put
from tests.support.verification import assert_equal, verify_simulated


def test_nodes_that_were_restarted_from_different_snapshots_are_equal() -> None:
    """Each reports its snapshot's index as that of its configuration, and all logs still have those entries."""
    cluster = Cluster(settings=replace(SETTINGS, snapshot_trailing=100))
    client = cluster.client()
    for node in cluster.nodes:
        client.ask(cluster.leader(), put(client, b"k"))
        cluster.settle()
        client.ask(node, wire.TriggerSnapshot(client.next_id()))
    for node in cluster.nodes:
        cluster.kill(node)
        cluster.restart(node)
    found = verify_simulated(cluster)
    assert len({m.status.configuration_index for m in found.view.members if m.status}) == 3
    assert_equal(found)


@pytest.mark.parametrize("missed", ["election", "membership change"])
def test_a_member_that_is_only_behind_is_unchecked(missed: str) -> None:
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.settle()
    behind, other = cluster.followers(leader)
    cluster.network.cut(behind, leader, other)
    if missed == "election":
        client.ask(leader, wire.TransferLeadership(client.next_id(), other))
    else:
        added = client.ask(leader, change(client, add_learner(4)))
        assert isinstance(added, wire.MembersChanged)
        cluster.join(4, added.members)
    found = verify_simulated(cluster, timeout=3.0)
    assert (found.verdict, found.verdicts[f"n{behind}"]) == ("unchecked", "unchecked")
    cluster.heal()
    assert_equal(verify_simulated(cluster))


def test_a_wiped_member_differs() -> None:
    """It is behind too, but will never catch up."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.settle()
    wiped = cluster.followers(leader)[0]
    cluster.kill(wiped)
    cluster.format(wiped, cluster.replica(leader).node.configuration, "voter").start()
    cluster.run_for(1.0)
    assert verify_simulated(cluster, timeout=3.0).verdicts[f"n{wiped}"] == "differs"


def test_a_key_that_only_one_member_has_is_found() -> None:
    """So the check at the end of each simulation can fail."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.settle()
    wrong = cluster.followers(leader)[0]
    machine = cluster.replica(wrong).machine.inner
    assert isinstance(machine, KvMachine)
    machine.apply(1, kv.encode(kv.Put(b"stray", b"v")))
    with pytest.raises(AssertionError, match=f"says different: key stray: .*n{wrong}: revision 1"):
        assert_equal(verify_simulated(cluster))


def test_digests_in_ranges_read_each_entry_once_and_equal_one_digest(monkeypatch: pytest.MonkeyPatch) -> None:
    def counted(entries):
        read.extend(entry.index for entry in entries)
        return log_digest_input(entries)

    cluster = Cluster()
    client, read = cluster.client(), []
    for _ in range(20):
        client.ask(cluster.leader(), put(client, b"k"))
    cluster.settle()
    whole = verify_simulated(cluster).comparison.log
    monkeypatch.setattr("raftctl.cluster.comparison.DIGEST_ENTRIES", 3)
    monkeypatch.setattr("raftnode.replica.requests.digests.log_digest_input", counted)
    assert verify_simulated(cluster).comparison.log.agreed == whole.agreed != ""
    assert sorted(read) == sorted([*range(whole.first, whole.last + 1)] * 3)

    # A node that has forgotten the earlier range begins again.
    monkeypatch.setattr("raftnode.replica.requests.digests.LOG_DIGESTS_KEPT", 0)
    for node in cluster.nodes:
        cluster.replica(node).requests.digests._log_digests.clear()
    assert verify_simulated(cluster).comparison.log.agreed == whole.agreed
