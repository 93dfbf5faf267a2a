"""Membership changes as plans: the arithmetic, and what is refused before the core is asked."""

import dataclasses

import pytest

from raftnode.core.config import RaftConfig
from raftnode.core.errors import ProposalRejected
from raftnode.core.membership import ConfChange as Core
from raftnode.core.membership import Configuration, apply_changes, make_configuration
from raftnode.core.node import RaftNode
from raftnode.core.status import PeerStatus, RaftStatus
from raftnode.core.storage import MemStorage
from raftnode.replica.membership.address_book import addresses, drained_voters, member_context
from raftnode.replica.membership.conf_change import (
    ChangeRefused,
    MemberPlan,
    MemberUnknown,
    describe_changes,
    kind_of,
    plan_change,
)
from raftnode.wire.client import MemberAction, MemberOperation
from raftnode.wire.codes import Refusal
from raftnode.wire.peer import MemberContext
from tests.support.replicas import add_learner, address_of, first_configuration, promote, remove


def status(configuration: Configuration, up: set[int], promotable: set[int] = frozenset()) -> RaftStatus:
    """Return the status of node 1 as the leader of `configuration`, which heard from the nodes in `up` just now."""
    node = RaftNode(RaftConfig(1, peers=(2, 3)), MemStorage())
    node.restore()
    peers = tuple(
        PeerStatus(peer, "replicate", 7, 8, 0, 0, 0.1 if peer in up else 60.0, peer in promotable)
        for peer in configuration.members()
        if peer != 1
    )
    return dataclasses.replace(node.status(), configuration=configuration, peers=peers, last_log_index=9)


def planned(operations: list[MemberOperation], now: RaftStatus, *, force: bool, accept: bool = False) -> MemberPlan:
    """Return the plan where the nodes answer that `now` shows as heard from."""
    answering = {peer.peer for peer in now.peers if (peer.last_contact or 0.0) < 2.0} | {now.node_id}
    return plan_change(operations, now, answering, force=force, accept_quorum_loss=accept)


@pytest.mark.parametrize(
    ("voters", "up", "removed", "allowed"),
    [
        ([1, 2, 3], {2, 3}, [3], True),
        ([1, 2, 3], {2}, [3], True),
        ([1, 2, 3], {2}, [2], False),
        ([1, 2, 3, 4, 5], {2, 3}, [2], False),
        ([1, 2, 3, 4, 5], {2, 3}, [4], True),
        ([1, 2, 3, 4, 5], {2, 3}, [4, 5], True),
        ([1, 2, 3, 4, 5], {2, 3, 4}, [2, 3], True),
        ([1, 2], {2}, [2], True),
    ],
)
def test_a_removal_is_allowed_where_those_up_still_make_a_quorum(
    voters: list[int], up: set[int], removed: list[int], allowed: bool
) -> None:
    """Counted after the change, from the voters that were heard from lately and the leader itself."""
    now = status(first_configuration(voters), up)
    operations = [remove(node) for node in removed]
    if allowed:
        assert planned(operations, now, force=False).after.tolerates >= 0
    else:
        with pytest.raises(ChangeRefused, match=r"now \d voters, \d up, quorum \d; after: \d voters"):
            planned(operations, now, force=False)
        with pytest.raises(ChangeRefused, match="lose its quorum"):
            planned(operations, now, force=True)
        assert planned(operations, now, force=False, accept=True).changes


def test_a_promotion_needs_a_learner_that_caught_up() -> None:
    """Or force."""
    configuration = first_configuration([1, 2, 3], [4])
    behind, ready = status(configuration, {2, 3, 4}), status(configuration, {2, 3, 4}, {4})
    with pytest.raises(ChangeRefused, match=r"n4 has not caught up: it has entry 7 of 9, and it was heard from 0.1 s"):
        planned([promote(4)], behind, force=False)
    assert planned([promote(4)], behind, force=True).target.voters == (1, 2, 3, 4)
    plan = planned([promote(4)], ready, force=False)
    assert (plan.before.quorum, plan.after.quorum, plan.after.tolerates) == (2, 3, 1)


def test_a_voter_that_nobody_heard_from_may_not_cost_the_quorum() -> None:
    """Adding a voter to a lone node would leave it with one of two."""
    operation = MemberOperation(MemberAction.ADD_VOTER, 0, "n2", address_of(2))
    with pytest.raises(ChangeRefused, match="lose its quorum"):
        planned([operation], status(first_configuration([1]), set()), force=False)


def test_ids_are_never_used_again() -> None:
    """Also not within one change, and not after the highest was removed."""
    now = first_configuration([1, 2, 3])
    removed = apply_changes(now, [Core.remove(3)])
    plan = planned([add_learner(8), add_learner(9)], status(removed, {2}), force=False)
    assert plan.target.learners == (4, 5)


def test_an_observer_stays_one_and_so_does_a_voter() -> None:
    """Repeating `join` does no harm to a member that is further already; an observer never has a vote."""
    base = make_configuration([1, 2, 3], (), (4,), dict(first_configuration([1, 2, 3], [4]).contexts))
    now = status(base, {2, 3, 4})
    with pytest.raises(ChangeRefused, match="is already a member, as observer"):
        planned([add_learner(4)], now, force=False)
    assert planned([add_learner(2)], now, force=False).changes == []
    with pytest.raises(ProposalRejected, match="not a learner"):
        planned([promote(4)], now, force=False)


@pytest.mark.parametrize("action", [MemberAction.PROMOTE, MemberAction.DEMOTE])
def test_a_stranger_is_not_promoted_or_demoted(action: MemberAction) -> None:
    """There is no such member; removing it is already true."""
    now = status(first_configuration([1, 2, 3]), {2, 3})
    with pytest.raises(MemberUnknown):
        planned([MemberOperation(action, 9)], now, force=False)
    assert planned([remove(9)], now, force=False).changes == []


def test_differences_are_told_as_events() -> None:
    """One for each member that came, went or changed its capacity."""
    before = first_configuration([1, 2, 3], [4])
    after = apply_changes(before, [Core.promote(4), Core.remove(3), Core.add_observer(5)])
    assert after.joint
    assert describe_changes(before, after) == [
        ("member.changed", 3, "outgoing"),
        ("member.promoted", 4, "voter"),
        ("member.added", 5, "observer"),
    ]
    assert [kind_of(after, node) for node in (1, 3, 4, 5)] == ["voter", "outgoing", "voter", "observer"]


def test_a_member_whose_context_cannot_be_read_has_no_name() -> None:
    """And is not dialed."""
    configuration = make_configuration([1, 2, 3], contexts={2: b"\x93garbage", 3: first_configuration([3]).contexts[3]})
    assert member_context(configuration, 2).name == ""
    assert addresses(configuration, but=1) == {3: address_of(3)}


@pytest.mark.parametrize("address", ["0.0.0.0:7001", "[::]:7001"])
def test_a_member_at_all_interfaces_is_refused(address: str) -> None:
    """The others would dial themselves."""
    operation = MemberOperation(MemberAction.ADD_LEARNER, 0, "n4", address)
    with pytest.raises(ChangeRefused) as refused:
        planned([operation], status(first_configuration([1, 2, 3]), {2, 3}), force=True)
    assert (refused.value.refusal, address in str(refused.value)) == (Refusal.INVALID, True)


@pytest.mark.parametrize("spelled", ["10.0.0.2:07000", "[::ffff:10.0.0.2]:7000"])
def test_a_members_address_is_taken_however_it_is_spelled(spelled: str) -> None:
    """Two members at one address are one node with two votes."""
    operation = MemberOperation(MemberAction.ADD_LEARNER, 0, "n4", spelled)
    with pytest.raises(ChangeRefused, match=r"is taken: node 2 \(n2\) has it"):
        planned([operation], status(first_configuration([1, 2, 3]), {2, 3}), force=True)


def test_an_evaluation_may_take_new_voters_to_have_caught_up() -> None:
    """The commands that wait for a learner are evaluated for the moment at which it has caught up, and answers."""
    now = status(first_configuration([1, 2, 3], [4]), {2})
    operations = [promote(4), remove(2)]
    with pytest.raises(ChangeRefused, match="has not caught up"):
        plan_change(operations, now, {1, 2}, force=False)
    with pytest.raises(ChangeRefused, match="would lose its quorum"):
        plan_change(operations, now, {1, 2}, force=True)
    plan = plan_change(operations, now, {1, 2}, force=False, caught_up=True)
    assert (plan.before.tolerates, plan.after.tolerates) == (0, 0)


def operation(action: MemberAction, node: int, address: str = "") -> MemberOperation:
    """Return an operation on a member."""
    return MemberOperation(action, node, "", address)


@pytest.mark.parametrize(
    ("voters", "up", "drained", "allowed"),
    [
        ([1, 2, 3], {2, 3}, [2], True),
        ([1, 2, 3], {2}, [2], False),
        ([1, 2, 3], {2}, [3], True),
        ([1, 2, 3], {2, 3}, [1], True),
        ([1, 2, 3], {2, 3}, [2, 3], False),
        ([1, 2, 3, 4, 5], {2, 3, 4, 5}, [2, 3], True),
        ([1, 2], {2}, [2], False),
        ([1], set(), [1], False),
    ],
)
def test_all_drained_voters_can_be_stopped_at_the_same_time(
    voters: list[int], up: set[int], drained: list[int], allowed: bool
) -> None:
    """The others that are up have to make a quorum, also where the drains are one after the other."""
    configuration = first_configuration(voters)
    for node in drained[:-1]:
        plan = planned([operation(MemberAction.DRAIN, node)], status(configuration, up), force=False)
        configuration = plan.target
    last = [operation(MemberAction.DRAIN, drained[-1])]
    if allowed:
        target = planned(last, status(configuration, up), force=False).target
        assert drained_voters(target) == drained
        assert planned(last, status(target, set()), force=False).changes == [], "repeated, it changes nothing"
        plan = planned([operation(MemberAction.UNDRAIN, node) for node in drained], status(target, up), force=False)
        assert drained_voters(plan.target) == []
    else:
        with pytest.raises(
            ChangeRefused, match=r"lose its quorum while .* stopped: \d of \d voters would be up, quorum"
        ):
            planned(last, status(configuration, up), force=False)
        target = planned(last, status(configuration, up), force=False, accept=True).target
        assert describe_changes(configuration, target) == [("member.drained", drained[-1], "voter")]


def test_an_address_is_changed_if_a_wrong_one_could_be_corrected() -> None:
    """The leader connects to the others itself. One that is down has nothing to lose."""
    three, two = first_configuration([1, 2, 3]), first_configuration([1, 2])
    moved = planned([operation(MemberAction.UPDATE, 2, "h:9")], status(three, {2, 3}), force=False).target
    assert member_context(moved, 2) == MemberContext("n2", "h:9")
    assert describe_changes(three, moved) == [("member.updated", 2, "voter")]
    assert planned([operation(MemberAction.UPDATE, 3, "h:9")], status(three, {2}), force=False).changes
    assert planned([operation(MemberAction.UPDATE, 1, "h:9")], status(two, {2}), force=False).changes
    assert planned([operation(MemberAction.UPDATE, 1, "10.0.0.1:07000")], status(two, {2}), force=False).changes
    assert planned([operation(MemberAction.UPDATE, 2, address_of(2))], status(two, {2}), force=False).changes == []
    for now in (status(three, {2}), status(two, {2})):
        with pytest.raises(ChangeRefused, match=r"lose its quorum if nobody reaches n2 at the new address: 1 of \d"):
            planned([operation(MemberAction.UPDATE, 2, "h:9")], now, force=False)


@pytest.mark.parametrize("address", [address_of(3), "h", "h:0", "0.0.0.0:7001", f"{'h' * 300}:1", ""])
def test_an_address_that_is_taken_or_wrong_is_refused(address: str) -> None:
    """Before every configuration carries it."""
    with pytest.raises(ChangeRefused, match="address"):
        planned(
            [operation(MemberAction.UPDATE, 2, address)], status(first_configuration([1, 2, 3]), {2, 3}), force=True
        )


@pytest.mark.parametrize(
    "operations",
    [
        [operation(MemberAction.UPDATE, 4, "h:9"), operation(MemberAction.UPDATE, 3, "h:9")],
        [operation(MemberAction.UPDATE, 4, "h:9"), MemberOperation(MemberAction.ADD_LEARNER, 0, "n5", "h:9")],
        [add_learner(5), MemberOperation(MemberAction.ADD_OBSERVER, 0, "n5", address_of(5))],
        [add_learner(5), MemberOperation(MemberAction.ADD_LEARNER, 0, "n6", address_of(5))],
    ],
)
def test_one_change_gives_no_address_away_twice(operations: list[MemberOperation]) -> None:
    with pytest.raises(ChangeRefused) as refused:
        planned(operations, status(first_configuration([1, 2, 3], [4]), {2, 3, 4}), force=True)
    assert refused.value.refusal is Refusal.TAKEN


def test_a_learner_cannot_get_its_vote_and_an_untried_address_at_once() -> None:
    """The only voter would then need it for a quorum."""
    operations = [operation(MemberAction.UPDATE, 2, "h:9"), promote(2)]
    with pytest.raises(ProposalRejected, match="named twice"):
        planned(operations, status(first_configuration([1], [2]), {2}, {2}), force=False)


def test_a_drained_member_stays_so_when_it_moves_or_gets_a_vote() -> None:
    """A change keeps what it does not name."""
    configuration = first_configuration([1, 2, 3], [4])
    for change in (
        operation(MemberAction.DRAIN, 4),
        operation(MemberAction.UPDATE, 4, "h:9"),
        operation(MemberAction.PROMOTE, 4),
    ):
        configuration = planned([change], status(configuration, {2, 3, 4}, {4}), force=False).target
    assert member_context(configuration, 4) == MemberContext("n4", "h:9", drained=True)
    assert kind_of(configuration, 4) == "voter"


def test_a_members_own_request_for_a_vote_does_not_undo_a_demotion() -> None:
    """It may have been under way while an operator promoted and demoted the member."""
    own_request, everyone = MemberOperation(MemberAction.PROMOTE, 3, unless_demoted=True), {1, 2, 3}

    def after(configuration: Configuration, operation: MemberOperation) -> Configuration:
        return plan_change([operation], status(configuration, everyone, {3}), everyone, force=False).target

    voter = after(first_configuration([1, 2], [3]), own_request)
    demoted = after(after(voter, MemberOperation(MemberAction.DEMOTE, 3)), MemberOperation(MemberAction.DRAIN, 3))
    assert (voter.voters, after(demoted, own_request).voters) == ((1, 2, 3), (1, 2))
    assert after(demoted, promote(3)).voters == (1, 2, 3)
