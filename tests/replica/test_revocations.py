"""The list of revocations that the members share: who may add to it, and how it spreads."""

import pytest

from raftnode.replica.process import Process
from raftnode.replica.requests import revocations as requests
from raftnode.replica.revocations import shared_list
from raftnode.replica.revocations.spreading import START_SECONDS
from raftnode.storage.revocation_file import RevocationsDamaged, read_revocations
from raftnode.wire import client as wire
from raftnode.wire.client import Consistency, ErrorCode
from raftnode.wire.codes import Refusal
from raftnode.wire.gateway import gateway_identity
from raftnode.wire.hello import DENIED_CERTIFICATE, REJECT_DENIED, Rejected
from raftnode.wire.identity import NODE, Caller, Identity
from raftnode.wire.peer import ShareRevocations
from raftnode.wire.revocations import ConnectedGateway, ShownCertificates, digest_of
from tests.replica.access import ALLOWED, SAMPLES, denied, join
from tests.support.replicas import DATA, Cluster, add_learner, change, failed, get, local_value, promote, put, remove

BILLING = "name:billing"


class Enforcing(Process):
    """Remembers what it was told to enforce."""

    def __init__(self):
        self.enforced = self.members = None

    def enforce_members(self, names):
        self.members = names

    def enforce_revocations(self, shared):
        self.enforced = shared

    def revocations_in_file(self):
        return frozenset({BILLING, "name:local"})

    def gateways(self):
        return {"n1-gateway": "0.14.0"}


def restart(cluster, node):
    cluster.kill(node)
    cluster.restart(node)


def secured(voters=3):
    """Return a cluster with TLS that n1 leads, and its admin."""
    cluster = Cluster(voters, campaign_order=tuple(range(1, voters + 1)))
    cluster.with_certificates = True
    for node in cluster.nodes.values():
        node.process = Enforcing()
        restart(cluster, node.id)
    assert cluster.leader() == 1
    cluster.settle()
    return cluster, join(cluster, "root", "admin")


def revoke(client, node, *revocations, wait_ms=1000, dry_run=False):
    return client.ask(node, wire.AddRevocations(client.next_id(), list(revocations), dry_run, wait_ms))


def known(client, node):
    return client.ask(node, wire.GetRevocations(client.next_id()))


def listed(cluster, node):
    return cluster.replica(node).revocations.revocations


def stored(cluster, node):
    return set(read_revocations(cluster.nodes[node].fs, DATA).revocations)


def as_node(cluster, name, serial="BB"):
    client = cluster.client(name)
    client.caller = Caller(Identity("demo", NODE, name), serial=serial)
    return client


def as_gateway(cluster, node, serial="CC"):
    client = cluster.client(f"{node}-gateway")
    client.caller = Caller(gateway_identity("demo", node), serial=serial)
    return client


def serial_of(cluster, node):
    return f"serial:{cluster.nodes[node].serial}"


def without_n3():
    cluster, admin = secured()
    as_gateway(cluster, "n3").ask(1, wire.FollowRevocations(1))
    assert isinstance(admin.ask(1, change(admin, remove(3))), wire.MembersChanged)
    cluster.run_for(2)
    return cluster, admin


def test_the_answer_comes_as_soon_as_every_member_has_stored_and_enforces_it():
    cluster, admin = secured()
    began = cluster.clock.now
    answer = revoke(admin, 2, BILLING)
    assert (answer.shared, answer.stored_by, answer.changed) == ([BILLING], [1, 2, 3], True)
    assert cluster.clock.now - began < 0.1
    for node in cluster.nodes.values():
        assert node.process.enforced == stored(cluster, node.id) == {BILLING}
        assert node.event_types().count("tls.revoked") == 1
    assert not revoke(admin, 3, BILLING).changed
    assert known(admin, 1).unshared == ["name:local"]


def test_members_with_the_same_list_send_nothing_about_it():
    cluster, admin = secured()
    revoke(admin, 1, BILLING)
    for node in cluster.nodes.values():
        node.journal.clear()
    cluster.run_for(10)
    sent = [said[1] for node in cluster.nodes.values() for kind, said in node.journal if kind == "request"]
    assert sent
    assert not any(isinstance(message, ShareRevocations) for message in sent)


def test_a_dry_run_changes_nothing():
    cluster, admin = secured()
    assert revoke(admin, 1, BILLING, dry_run=True).changed
    cluster.run_for(2)
    assert not any(listed(cluster, node) for node in cluster.nodes)


def test_a_lone_survivor_takes_it_and_tells_the_nodes_that_return():
    cluster, admin = secured()
    cluster.kill(1)
    cluster.kill(2)
    began = cluster.clock.now
    assert revoke(admin, 3, BILLING, wait_ms=60_000).stored_by == [3]
    assert cluster.clock.now - began == pytest.approx(requests.WAIT_SECONDS_MAX, abs=0.1)
    cluster.crash(3)
    for node in (3, 1):
        cluster.nodes[node].start()
    assert cluster.nodes[3].process.enforced == {BILLING}, "before any connection"
    cluster.run_until(lambda: stored(cluster, 1) == {BILLING}, 1)


def test_the_lists_of_two_sides_are_joined_although_only_one_can_dial():
    cluster, admin = secured(2)
    cluster.network.cut(1, 2)
    revoke(admin, 1, "name:a", wait_ms=0)
    revoke(admin, 2, "name:b", wait_ms=0)
    cluster.heal()
    cluster.refuse_connections(1, 2)
    cluster.disconnect(2, 1)
    cluster.run_until(lambda: stored(cluster, 1) == stored(cluster, 2) == {"name:a", "name:b"}, 3)


def test_a_full_disk_enforces_it_and_confirms_it_only_when_there_is_room():
    cluster, admin = secured()
    cluster.nodes[3].fs.capacity_bytes = 1
    assert revoke(admin, 1, BILLING).stored_by == [1, 2]
    assert (cluster.nodes[3].process.enforced, stored(cluster, 3)) == ({BILLING}, set())
    assert known(admin, 3).unsaved
    cluster.run_for(5)
    assert cluster.nodes[3].event_types().count("tls.revocations_not_saved") == 1
    cluster.nodes[3].fs.capacity_bytes = None
    cluster.run_for(3)
    assert (known(admin, 1).stored_by, known(admin, 3).unsaved, stored(cluster, 3)) == ([1, 2, 3], "", {BILLING})


def test_a_damaged_file_stops_the_start():
    cluster, admin = secured(1)
    revoke(admin, 1, BILLING)
    cluster.kill(1)
    disk, path = cluster.nodes[1].fs, f"{DATA}/revoked.json"
    disk.flip_bit(path, 8 * disk.contents(path).index(b"billing"))
    with pytest.raises(RevocationsDamaged, match=r"revoked\.json is damaged"):
        cluster.nodes[1].start()


def test_a_node_that_joins_has_the_list_before_any_data():
    cluster, admin = secured()
    admin.ask(1, put(admin, b"payroll"))
    revoke(admin, 1, BILLING)
    cluster.join(4, admin.ask(1, change(admin, add_learner(4))).members)
    cluster.refuse_connections(1, 4)
    cluster.run_until(lambda: cluster.replica(4).node.last_log_index)
    assert stored(cluster, 4) == {BILLING}


def test_a_node_takes_the_list_of_a_leader_whose_addition_it_has_missed():
    cluster, admin = secured()
    cluster.kill(3)
    cluster.take_in(admin, 1, 4)
    cluster.run_for(1)
    assert isinstance(admin.ask(1, change(admin, promote(4))), wire.MembersChanged)
    admin.ask(1, wire.TransferLeadership(admin.next_id(), 4))
    revoke(admin, 4, BILLING, wait_ms=0)
    admin.ask(cluster.leader(), put(admin, b"payroll"))
    cluster.network.cut(3, 1, 2)
    cluster.nodes[3].start()
    cluster.run_until(lambda: cluster.replica(3).node.leader_id == 4)
    assert listed(cluster, 3) == {BILLING}


def test_a_node_that_is_no_member_spreads_nothing():
    cluster, _ = secured()
    cluster.replica(1).receive_peer(9, ShareRevocations("", [BILLING], is_all=True))
    admin = join(cluster, "admin", "admin")
    admin.ask(1, wire.TransferLeadership(admin.next_id(), 2))
    cluster.run_for(2)
    assert not listed(cluster, 1)


def test_members_without_tls_share_nothing_and_a_caller_without_tls_cannot_revoke():
    cluster = Cluster(2)
    leader = cluster.leader()
    assert failed(revoke(cluster.client(), leader, BILLING)).reason_code == Refusal.NO_TLS
    assert revoke(join(cluster, "root", "admin"), leader, BILLING).stored_by == [leader]
    assert not listed(cluster, 3 - leader)
    assert not cluster.nodes[3 - leader].fs.exists(f"{DATA}/revoked.json")


def test_a_member_that_returns_with_an_old_version_no_longer_counts():
    cluster, admin = secured()
    revoke(admin, 1, BILLING)
    cluster.replica(1).peer_connected(3, cluster.nodes[3].serial, "")
    assert known(admin, 1).stored_by == [1, 2]


def test_a_node_that_returns_serves_only_after_it_has_compared_with_a_majority():
    cluster, admin = secured()
    cluster.kill(3)
    revoke(admin, 1, BILLING, wait_ms=0)
    cluster.network.cut(3, 1, 2)
    cluster.nodes[3].start()
    asked = admin.send(3, get(admin, b"k", Consistency.LOCAL))
    assert isinstance(admin.ask(3, wire.GetStatus(admin.next_id())), wire.StatusResult)
    cluster.run_for(START_SECONDS / 2)
    assert admin.answer(asked) is None
    cluster.heal()
    cluster.run_until(lambda: admin.answer(asked), 0.5)
    assert listed(cluster, 3) == {BILLING}


def test_a_node_that_reaches_nobody_serves_after_a_short_wait():
    cluster, admin = secured()
    cluster.network.cut(3, 1, 2)
    restart(cluster, 3)
    began = cluster.clock.now
    assert isinstance(admin.ask(3, get(admin, b"k", Consistency.LOCAL)), wire.ReadResult)
    assert cluster.clock.now - began == pytest.approx(START_SECONDS, abs=0.01)


def test_a_single_node_does_not_wait():
    cluster, admin = secured(1)
    restart(cluster, 1)
    assert isinstance(admin.ask(1, get(admin, b"k", Consistency.LOCAL), timeout=0.1), wire.ReadResult)


def test_an_admin_and_a_member_may_revoke_and_an_operator_and_a_stranger_may_not():
    cluster, _ = secured()
    operator = join(cluster, "on-call", "operator")
    assert "may not revoke billing: that needs the role admin" in denied(revoke(operator, 1, BILLING))
    assert "that needs the certificate of a member" in denied(revoke(as_node(cluster, "n9"), 1, BILLING))
    assert denied(revoke(join(cluster, "app", "writer"), 1, BILLING)).endswith("--role admin")
    assert not listed(cluster, 1)
    assert revoke(as_node(cluster, "n2"), 1, BILLING).changed


def test_an_operator_may_revoke_what_a_former_member_and_its_gateway_have_shown():
    cluster, _ = without_n3()
    operator = join(cluster, "on-call", "operator")
    assert ShownCertificates(3, "n3", ("AA0003",), ("CC",)) in known(operator, 1).certificates
    denied(revoke(operator, 1, serial_of(cluster, 3), serial_of(cluster, 2)))
    denied(revoke(as_node(cluster, "n9"), 1, serial_of(cluster, 3)))
    restart(cluster, 1)
    assert revoke(operator, 1, serial_of(cluster, 3), "serial:CC").stored_by == [1, 2]


def test_a_removed_member_may_revoke_itself():
    cluster, _ = without_n3()
    assert revoke(as_node(cluster, "n3", cluster.nodes[3].serial), 1, serial_of(cluster, 3)).stored_by == [1, 2]


def test_a_certificate_that_a_new_member_uses_is_not_a_former_members():
    cluster, admin = without_n3()
    admin.ask(1, change(admin, add_learner(4)))
    cluster.replica(1).revocations.note_node(4, cluster.nodes[3].serial, is_present=True)
    denied(revoke(join(cluster, "on-call", "operator"), 1, serial_of(cluster, 3)))
    assert failed(revoke(admin, 1, serial_of(cluster, 3))).reason_code == Refusal.MEMBER_CERTIFICATE


@pytest.mark.parametrize("own", ["name:root", "serial:7EAC"])
def test_a_caller_cannot_revoke_itself(own):
    cluster, admin = secured(1)
    assert failed(revoke(admin, 1, BILLING, own)).reason_code == Refusal.OWN_CREDENTIALS
    assert not listed(cluster, 1)


def test_the_present_certificate_of_a_member_is_refused_until_it_has_another():
    cluster, admin = secured()
    old = serial_of(cluster, 3)
    cluster.kill(3)
    restart(cluster, 1)
    refusal = failed(revoke(admin, 1, old))
    assert refusal.reason_code == Refusal.MEMBER_CERTIFICATE
    assert refusal.message.endswith("is the present certificate of the member n3")
    cluster.nodes[3].serial = "BB03"
    cluster.nodes[3].start()
    cluster.run_for(1)
    # A thief connects with the old key, but not at the member's address.
    cluster.replica(1).revocations.note_node(3, "AA0003", is_present=False)
    cluster.replica(1).revocations.note_node(3, "AA0103", is_present=False)
    assert revoke(admin, 1, old, "serial:AA0103").changed
    assert failed(revoke(admin, 1, "serial:BB03")).reason_code == Refusal.MEMBER_CERTIFICATE


def test_the_record_of_certificates_is_bounded_and_can_always_be_read(monkeypatch):
    monkeypatch.setattr(shared_list, "FORMER_MEMBERS_KEPT", 2)
    cluster, _ = secured(2)
    shared = cluster.replica(1).revocations
    for number in range(16, 30):
        shared.note_node(2, f"{number:X}", is_present=True)
        shared.note_gateway(2, f"{number:X}")
        shared.note_node(number, "AB", is_present=True)
    shared.note_node(2, "-01", is_present=True)
    found = read_revocations(cluster.nodes[1].fs, DATA).certificates
    newest = tuple(f"{number:X}" for number in range(22, 30))
    assert [(each.id, each.node, each.gateway) for each in found] == [
        (2, newest, newest),
        (28, ("AB",), ()),
        (29, ("AB",), ()),
    ]


def test_a_full_list_names_the_way_out_and_still_takes_what_the_others_have(monkeypatch):
    monkeypatch.setattr(requests, "REVOCATIONS_MAX", 2)
    monkeypatch.setattr(shared_list, "MERGED_MAX", 3)
    cluster, admin = secured(2)
    assert revoke(admin, 1, "name:a", "name:b").changed
    refusal = failed(revoke(admin, 1, "name:c"))
    assert refusal.reason_code == Refusal.LIST_FULL
    assert "replace the CA, and then empty the list" in refusal.message
    assert revoke(admin, 1, "name:a").stored_by == [1, 2]
    cluster.replica(1).receive_peer(2, ShareRevocations("", ["name:c", "name:d"]))
    cluster.run_for(1)
    assert listed(cluster, 1) == {"name:a", "name:b", "name:c"}


def test_a_gateway_gets_the_list_once_and_confirms_it():
    cluster, admin = secured(1)
    gateway = as_gateway(cluster, "n1")
    revoke(admin, 1, BILLING)
    first = gateway.ask(1, wire.FollowRevocations(1))
    assert first.shared == [BILLING]
    assert known(admin, 1).gateways == [ConnectedGateway("n1-gateway", "0.14.0", is_current=False)]
    assert gateway.ask(1, wire.FollowRevocations(2, first.digest)).shared == []
    assert known(admin, 1).gateways[0].is_current
    assert not revoke(admin, 1, "name:other").gateways[0].is_current
    for other in (join(cluster, "app", "writer"), join(cluster, "n1-gateway", "writer", prefixes=(b"a",))):
        assert failed(other.ask(1, wire.FollowRevocations(9))).code is ErrorCode.BAD_REQUEST


def test_a_node_that_is_no_member_has_the_rights_of_an_operator():
    cluster, admin = secured(1)
    stranger = as_node(cluster, "n9")
    for request in ALLOWED.keys() - {wire.FollowRevocations}:
        answer = stranger.ask(1, SAMPLES.get(request, request)(stranger.next_id()))
        is_denied = isinstance(answer, wire.Failed) and answer.code is ErrorCode.DENIED
        assert is_denied == ("operator" not in ALLOWED[request]), request
    limited = join(cluster, "app", "reader", prefixes=(b"a/",))
    denied(limited.ask(1, get(limited, b"secret")))
    for client, shown in ((admin, True), (stranger, False)):
        events = client.ask(1, wire.GetEvents(client.next_id())).events
        assert any("key" in event.data for event in events) is shown


def test_a_follower_that_does_not_know_a_new_member_yet_sends_it_to_the_leader():
    cluster, _ = secured()
    new = as_node(cluster, "n4")
    for request in (put(new, b"k"), get(new, b"k")):
        assert failed(new.ask(2, request)).code is ErrorCode.NOT_LEADER
    denied(new.ask(2, get(new, b"k", Consistency.LOCAL)))


def test_a_removed_node_gives_no_data_because_it_learns_of_no_more_revocations():
    cluster, admin = secured()
    admin.ask(1, put(admin, b"k"))
    admin.ask(1, change(admin, remove(3)))
    cluster.run_until(lambda: cluster.replica(3).is_removed)
    assert failed(admin.ask(3, get(admin, b"k", Consistency.LOCAL))).code is ErrorCode.NO_LEADER
    assert failed(admin.ask(3, wire.GetCaller(admin.next_id()))).code is ErrorCode.NO_LEADER
    assert isinstance(known(admin, 3), wire.Revocations)
    assert local_value(cluster, 3, b"k") == b"v", "without TLS, nobody can be revoked"


def test_a_node_whose_certificate_is_refused_says_so_while_that_lasts():
    cluster, _ = secured()
    cluster.network.cut(3, 1, 2)
    cluster.replica(3).dial_refused(Rejected(REJECT_DENIED, "this node refuses the other's certificate"))
    assert "node.revoked" not in cluster.nodes[3].event_types()
    for _ in range(10):
        cluster.replica(3).dial_refused(Rejected(REJECT_DENIED, "revoked", DENIED_CERTIFICATE))
        cluster.run_for(1)
    assert cluster.replica(3).status().no_leader_reason.endswith("revoked; give it a new one: raftctl tls renew n3")
    assert cluster.nodes[3].event_types().count("node.revoked") == 1
    cluster.run_for(5)
    assert "revoked" not in cluster.replica(3).status().no_leader_reason


@pytest.mark.parametrize("has_list", [True, False])
def test_a_confirmation_does_not_outlast_its_connection(has_list):
    """The Welcome has the list that is in force. Only an answer says that it is on the disk."""
    cluster, admin = secured()
    assert revoke(admin, 1, BILLING).stored_by == [1, 2, 3]
    leader = cluster.replica(1)
    cluster.kill(3)
    leader.peer_connected(3, cluster.nodes[3].serial, digest_of({BILLING} if has_list else ()))
    assert known(admin, 1).stored_by == [1, 2]
    cluster.restart(3)
    cluster.run_for(2)
    assert known(admin, 1).stored_by == [1, 2, 3]


@pytest.mark.parametrize("role", ["admin", "operator"])
def test_a_member_keeps_its_certificate_while_its_removal_may_be_rolled_back(role):
    cluster, admin = secured()
    admin.send(1, change(admin, remove(3)))
    cluster.run_until(lambda: not cluster.replica(1).node.configuration.holds(3))
    cluster.network.cut(1, 2, 3)
    answer = revoke(join(cluster, "on-call", role), 1, serial_of(cluster, 3), wait_ms=0)
    assert (isinstance(answer, wire.Failed), listed(cluster, 1)) == (True, set())


def test_only_a_committed_removal_shuts_out_a_gateway():
    cluster, admin = secured()
    admin.send(1, change(admin, remove(3)))
    cluster.run_until(lambda: not cluster.replica(1).node.configuration.holds(3), 5, "the removal's entry")
    cluster.kill(2)
    cluster.run_for(0.1)
    assert cluster.nodes[1].process.members == {"n1", "n2", "n3"}
    cluster.restart(2)
    cluster.run_for(5)
    assert cluster.nodes[1].process.members == cluster.nodes[2].process.members == {"n1", "n2"}


def test_a_removed_members_gateway_stays_shut_out_after_a_snapshot_and_a_restart():
    cluster, admin = without_n3()
    admin.ask(2, wire.TriggerSnapshot(admin.next_id()))
    cluster.nodes[2].process = Enforcing()
    restart(cluster, 2)
    assert cluster.nodes[2].process.members == {"n1", "n2"}


def test_a_node_that_joins_later_shuts_out_a_removed_members_gateway():
    cluster, admin = without_n3()
    cluster.kill(3)
    cluster.take_in(admin, 1, 4)
    cluster.nodes[4].process = Enforcing()
    restart(cluster, 4)
    cluster.run_for(2)
    assert cluster.nodes[4].process.members == cluster.nodes[1].process.members == {"n1", "n2", "n4"}
