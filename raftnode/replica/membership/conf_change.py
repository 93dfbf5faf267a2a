"""Plans the membership changes that an operator asks for by name and address, and computes their risk.

The core decides what Raft allows. This module adds the checks of a careful operator: the voters that are up must still
form a quorum after the change, and a learner must catch up before it becomes a voter.
"""

from collections.abc import Callable, Sequence, Set
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from raftnode.core.membership import ConfChange, Configuration, apply_changes
from raftnode.core.status import PeerStatus, RaftStatus
from raftnode.core.types import NodeId
from raftnode.replica.membership.address_book import address_reason, drain_reason, member_context
from raftnode.replica.membership.write_gate import awaited_voters, recorded_voters, with_awaited_voters
from raftnode.wire.address import normal_address, parse_member_address, parse_node_name
from raftnode.wire.client import MemberAction, MemberOperation, MemberStatus
from raftnode.wire.codes import Refusal
from raftnode.wire.peer import encode_member_context
from raftnode.wire.tolerance import Tolerance

NEVER_MS: Final = -1
"""The `MemberStatus.last_contact_ms` of a member that the leader has not heard from."""

ADDITIONS: Final = (MemberAction.ADD_VOTER, MemberAction.ADD_LEARNER, MemberAction.ADD_OBSERVER)

ADDRESS_LENGTH_MAX: Final = 262
"""A host name of 255 characters, a colon and a port; brackets included."""


class ChangeRefused(Exception):
    """A check forbids the change. The text shows the numbers to an operator; `refusal` names the check."""

    def __init__(self, refusal: Refusal, text: str) -> None:
        self.refusal = refusal
        super().__init__(text)


class NotCaughtUp(ChangeRefused):
    """A learner is too far behind to become a voter now. The text says how far behind it is."""

    def __init__(self, text: str) -> None:
        super().__init__(Refusal.NOT_CAUGHT_UP, text)


class MemberUnknown(Exception):
    """The change names a node that is not a member."""


@dataclass(frozen=True, slots=True)
class MemberPlan:
    """The effect of a change. If `changes` is empty, the change was already made."""

    changes: list[ConfChange]
    target: Configuration
    before: Tolerance
    after: Tolerance
    quota_bytes: tuple[int, int] = (0, 0)
    """The cluster's quota before and after the change."""


class _Entry:
    """A name and an address that are taken."""

    __slots__ = ("_normal", "address", "name")

    def __init__(self, name: str, address: str) -> None:
        self.name, self.address = name, address
        try:
            self._normal: object = normal_address(address)
        except ValueError:
            self._normal = address

    def is_at(self, other: _Entry) -> bool:
        """Return whether both have the same address, even if it is written differently."""
        return self._normal == other._normal


@dataclass(slots=True)
class _Roster:
    """The names and addresses that are taken, and the next free id. Each operation of a change updates it."""

    taken: dict[NodeId, _Entry]
    next_id: NodeId

    @classmethod
    def of(cls, configuration: Configuration) -> _Roster:
        known = {node: member_context(configuration, node) for node in configuration.members()}
        taken = {node: _Entry(member.name, member.address) for node, member in known.items()}
        return cls(taken, max([configuration.highest_id, *taken]) + 1)

    def add(self, entry: _Entry) -> NodeId:
        node, self.next_id = self.next_id, self.next_id + 1
        self.taken[node] = entry
        return node


def plan_change(
    operations: Sequence[MemberOperation],
    status: RaftStatus,
    up: Set[NodeId],
    *,
    force: bool,
    accept_quorum_loss: bool = False,
    caught_up: bool = False,
) -> MemberPlan:
    """Return the effect of `operations` on a leader with `status`, where the nodes in `up` answer.

    Raises MemberUnknown; NotCaughtUp; ChangeRefused if the cluster would or could lose its quorum, or a name or address
    is taken; ProposalRejected if the core would refuse. `force` skips the check of the lag, and `accept_quorum_loss`
    the check of the quorum. `caught_up` is for an evaluation: it assumes that new voters have caught up and answer.
    """
    configuration = status.configuration
    roll = _Roster.of(configuration)
    changes = [
        change
        for operation in operations
        if (change := _change(operation, configuration, status, up, roll, force=force or caught_up)) is not None
    ]
    if changes and recorded_voters(configuration):
        changes = with_awaited_voters(configuration, changes, awaited_voters(configuration))
    target = apply_changes(configuration, changes) if changes else configuration
    if not accept_quorum_loss and (
        reason := drain_reason(configuration, target, up) or address_reason(configuration, target, up, status.node_id)
    ):
        raise ChangeRefused(Refusal.QUORUM, reason)
    joining = set(target.voters) - set(configuration.voters) if caught_up else set()
    plan = MemberPlan(changes, target, _tolerance(configuration, up), _tolerance(target, up | joining))
    if not accept_quorum_loss and plan.after.tolerates < 0 and set(target.voters) != set(configuration.voters):
        arithmetic = f"now {plan.before}; after: {plan.after}"
        raise ChangeRefused(Refusal.QUORUM, f"the cluster would lose its quorum: {arithmetic}")
    return plan


def kind_of(configuration: Configuration, node: NodeId) -> str:
    """Return the kind of a member: see `MemberStatus.kind`."""
    if node in configuration.voters:
        return "voter"
    if node in configuration.voters_outgoing:
        return "outgoing"
    return "learner" if node in configuration.learners else "observer"


def member_statuses(status: RaftStatus, configuration: Configuration) -> list[MemberStatus]:
    """Return the members of `configuration` as the node with `status` sees them; only a leader knows progress."""
    progress = {peer.peer: peer for peer in status.peers}
    return [_member_status(configuration, node, progress.get(node)) for node in configuration.members()]


def describe_changes(before: Configuration, after: Configuration) -> list[tuple[str, NodeId, str]]:
    """Return (event type, node, kind) for each difference between two configurations that follow each other."""
    old = {node: kind_of(before, node) for node in before.members()}
    new = {node: kind_of(after, node) for node in after.members()}
    found: list[tuple[str, NodeId, str]] = []
    for node in sorted(old.keys() | new.keys()):
        was, now = old.get(node), new.get(node)
        if was == now:
            found += [(event, node, now or "") for event in _context_changes(before, after, node)]
        elif was is None:
            found.append(("member.added", node, now or ""))
        elif now is None:
            found.append(("member.removed", node, was))
        else:
            found.append(("member.promoted" if now == "voter" else "member.changed", node, now))
    return found


def _context_changes(before: Configuration, after: Configuration, node: NodeId) -> list[str]:
    """Return the event types for the changes of a member, except changes of its kind."""
    was, now = member_context(before, node), member_context(after, node)
    found = ["member.updated"] if was.address != now.address else []
    if was.drained != now.drained:
        found.append("member.drained" if now.drained else "member.undrained")
    return found


def _change(
    operation: MemberOperation,
    configuration: Configuration,
    status: RaftStatus,
    up: Set[NodeId],
    roll: _Roster,
    *,
    force: bool,
) -> ConfChange | None:
    if operation.action in ADDITIONS:
        return _addition(operation, configuration, roll)
    node = operation.node_id
    is_member, known = node in configuration.members(), member_context(configuration, node)
    match operation.action:
        case MemberAction.REMOVE:
            roll.taken.pop(node, None)
            return ConfChange.remove(node) if is_member else None
        case _ if not is_member:
            raise MemberUnknown(f"node {node} is not a member of this cluster")
        case MemberAction.PROMOTE:
            return _promotion(operation, configuration, status, up, force=force)
        case MemberAction.UPDATE:
            return _update(operation, configuration, roll)
        case MemberAction.DRAIN | MemberAction.UNDRAIN:
            drained = operation.action is MemberAction.DRAIN
            context = replace(known, drained=drained).encode()
            return None if known.drained == drained else ConfChange.update(node, context)
        case _:
            context = replace(known, demoted=True).encode()
            return None if node in configuration.learners else ConfChange.demote(node, context)


def _promotion(
    operation: MemberOperation, configuration: Configuration, status: RaftStatus, up: Set[NodeId], *, force: bool
) -> ConfChange | None:
    """Return the change that gives a member a vote, and records whose it was; None if both are done."""
    node, known = operation.node_id, member_context(configuration, operation.node_id)
    if operation.unless_demoted and known.demoted:
        return None
    context = None
    if operation.replaces not in (0, known.replaces):
        context = replace(known, replaces=operation.replaces).encode()
    if node in configuration.voters:
        return None if context is None else ConfChange.update(node, context)
    if not force and node in configuration.learners:
        _require_caught_up(node, configuration, status, up)
    return ConfChange.promote(node, context)


def _update(operation: MemberOperation, configuration: Configuration, roll: _Roster) -> ConfChange | None:
    """Return the change that gives a member another address; None if it already has this address."""
    node, known = operation.node_id, member_context(configuration, operation.node_id)
    if operation.address == known.address:
        return None
    _check_length("the new address", operation.address)
    _check("the new address", operation.address, parse_member_address)
    wanted = _Entry(known.name, operation.address)
    for other, entry in roll.taken.items():
        if other != node and wanted.is_at(entry):
            taken = f"the address {operation.address} is taken: node {other} ({entry.name}) has it"
            raise ChangeRefused(Refusal.TAKEN, taken)
    roll.taken[node] = wanted
    return ConfChange.update(node, replace(known, address=operation.address).encode())


def _addition(operation: MemberOperation, configuration: Configuration, roll: _Roster) -> ConfChange | None:
    _check_length("a new member's address", operation.address)
    wanted = _Entry(operation.name, operation.address)
    for node, known in roll.taken.items():
        at_it = wanted.is_at(known)
        if known.name == operation.name and at_it:
            return _addition_of_member(operation, configuration, node)
        if known.name == operation.name:
            taken = f"the name {operation.name} is taken: node {node} at {known.address} has it"
            raise ChangeRefused(Refusal.TAKEN, taken)
        if at_it:
            taken = f"the address {operation.address} is taken: node {node} ({known.name}) has it"
            raise ChangeRefused(Refusal.TAKEN, taken)
    # An address that no member can connect to must not get into the configuration.
    _check("a new member's name", operation.name, parse_node_name)
    _check("a new member's address", operation.address, parse_member_address)
    node = roll.add(wanted)
    context = encode_member_context(operation.name, operation.address)
    match operation.action:
        case MemberAction.ADD_VOTER:
            return ConfChange.add_voter(node, context)
        case MemberAction.ADD_LEARNER:
            return ConfChange.add_learner(node, context)
        case _:
            return ConfChange.add_observer(node, context)


def _check_length(what: str, address: str) -> None:
    if len(address) > ADDRESS_LENGTH_MAX:
        long = f"{what} has {len(address)} characters; the limit is {ADDRESS_LENGTH_MAX}"
        raise ChangeRefused(Refusal.INVALID, long)


def _check(what: str, value: str, parse: Callable[[str], object]) -> None:
    """Refuse a value that `parse` does not take."""
    try:
        parse(value)
    except ValueError as error:
        raise ChangeRefused(Refusal.INVALID, f"{what} {error}; it is {value[:80]!r}") from error


def _addition_of_member(operation: MemberOperation, configuration: Configuration, node: NodeId) -> ConfChange | None:
    """Return None if the member already has the wanted kind. Changing the kind needs another operation."""
    if node not in configuration.members():
        raise ChangeRefused(Refusal.TAKEN, f"{operation.name} is added twice in one change")
    kind = kind_of(configuration, node)
    wanted = operation.action.value.removeprefix("add_")
    if kind == wanted or (wanted == "learner" and kind == "voter"):
        return None
    raise ChangeRefused(Refusal.OTHER_KIND, f"{operation.name} is already a member, as {kind} (node {node})")


def _require_caught_up(node: NodeId, configuration: Configuration, status: RaftStatus, up: Set[NodeId]) -> None:
    progress = next((peer for peer in status.peers if peer.peer == node), None)
    # A learner that has just died is still `promotable`.
    if progress is None or (progress.promotable and node in up):
        return
    name = member_context(configuration, node).name or f"node {node}"
    heard = (
        "it was never heard from"
        if progress.last_contact is None
        else (f"it was heard from {progress.last_contact:.1f} s ago")
    )
    missing = "is not up" if progress.promotable else "has not caught up"
    raise NotCaughtUp(f"{name} {missing}: it has entry {progress.match_index} of {status.last_log_index}, and {heard}")


def _tolerance(configuration: Configuration, up: Set[NodeId]) -> Tolerance:
    return Tolerance(len(configuration.voters), len(up & set(configuration.voters)))


def _member_status(configuration: Configuration, node: NodeId, progress: PeerStatus | None) -> MemberStatus:
    known = member_context(configuration, node)
    kind = kind_of(configuration, node)
    base = MemberStatus(node, known.name, known.address, kind, drained=known.drained, replaces=known.replaces)
    if progress is None:
        return base
    return replace(
        base,
        match_index=progress.match_index,
        next_index=progress.next_index,
        progress=progress.progress,
        last_contact_ms=NEVER_MS if progress.last_contact is None else round(progress.last_contact * 1000),
        promotable=progress.promotable,
    )
