"""A change of one fact about a member keeps the other facts in its context."""

import pytest
from msgspec.structs import replace

from raftnode.core.membership import ConfChange
from raftnode.replica.membership.address_book import AddressBook, member_context
from raftnode.storage.address_overrides import AddressOverride
from raftnode.wire.client import MemberAction, MemberOperation, MembersChanged, TransferLeadership
from raftnode.wire.peer import MemberContext
from tests.support.replicas import Cluster, address_of, change

NEW_ADDRESS = "new:7000"


def mark(cluster: Cluster, member: int) -> MemberContext:
    """Let the cluster wait for the voter n4, and mark `member` as drained and once demoted. Return its context."""
    contexts = {node: MemberContext(f"n{node}", address_of(node), awaited_voters=("n4",)) for node in cluster.nodes}
    contexts[member] = replace(contexts[member], drained=True, demoted=True)
    leader = cluster.leader()
    changes = [ConfChange.update(node, context.encode()) for node, context in contexts.items()]
    cluster.replica(leader).node.propose_conf_change(changes)
    cluster.nodes[leader].schedule_turn(0.0)
    cluster.run_until(lambda: applied(cluster, leader, member) == contexts[member], what="the marks")
    return contexts[member]


def applied(cluster: Cluster, node: int, member: int) -> MemberContext:
    return member_context(cluster.replica(node).members.configuration, member)


def test_the_new_address_that_a_leader_proposes_keeps_the_other_facts() -> None:
    """Without `demoted`, the member could take its vote back. Without `awaited_voters`, the write gate could open."""
    cluster = Cluster()
    old, client = cluster.leader(), cluster.client()
    new, moved = (node for node in cluster.nodes if node != old)
    before = mark(cluster, moved)
    book = cluster.replica(new).address_book
    book._overrides, book._save = {moved: AddressOverride(before.address, NEW_ADDRESS)}, [].append
    client.ask(old, TransferLeadership(client.next_id(), new))
    cluster.run_until(lambda: applied(cluster, new, moved) != before, what="the new address")
    assert applied(cluster, new, moved) == replace(before, address=NEW_ADDRESS)


@pytest.mark.parametrize(
    ("action", "difference"),
    [
        (MemberAction.UPDATE, {"address": NEW_ADDRESS}),
        (MemberAction.UNDRAIN, {"drained": False}),
        (MemberAction.DEMOTE, {}),
    ],
)
def test_an_operators_change_keeps_the_other_facts(action: MemberAction, difference: dict[str, object]) -> None:
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client()
    member = next(node for node in cluster.nodes if node != leader)
    before = mark(cluster, member)
    answer = client.ask(leader, change(client, MemberOperation(action, member, address=NEW_ADDRESS)))
    assert isinstance(answer, MembersChanged), answer
    assert answer.changed
    assert applied(cluster, leader, member) == replace(before, **difference)


def test_a_member_that_this_node_does_not_know_has_no_address() -> None:
    """With this node's own address, a client would be sent back to it in place of a new leader."""
    book = Cluster().replica(1).address_book
    assert [book.address_of(node) for node in (1, 2, 9, None)] == [address_of(1), address_of(2), "", ""]


def test_the_address_at_which_a_node_listens_is_kept_for_its_next_start() -> None:
    replica, saved = Cluster().replica(1), []
    book = AddressBook(replica.address_book.identity, replica.node, {}, saved.append)
    for address in (address_of(1), NEW_ADDRESS, NEW_ADDRESS, address_of(1)):
        book.keep_own_address(address)
    assert [overrides[1].new for overrides in saved] == [NEW_ADDRESS, address_of(1)]
