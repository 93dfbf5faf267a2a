"""Plans the steps from a cluster's members to those in cluster.toml, without I/O. For plan, apply and doctor.

New voters are added before others are removed, so that the cluster always tolerates as many failures as at the start or
at the end, whichever is less. The exception is a node that needs the name or address of a voter, which must be removed
first: see `Step.is_safe`.
"""

import enum
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from raftctl.cluster.quota import own_quotas
from raftctl.cluster.view import View
from raftctl.output.text import with_article
from raftnode.cli_common.errors import ConflictError
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.wire.address import same_address
from raftnode.wire.tolerance import Tolerance


class Action(enum.Enum):
    """What a step does to one member. JOIN is done on the machine of the new node, the others through the leader."""

    JOIN = "join"
    PROMOTE = "promote"
    DEMOTE = "demote"
    REMOVE = "remove"
    UPDATE = "update"
    TRANSFER = "transfer"


@dataclass(frozen=True)
class Step:
    """One change of one member, with the votes before and after it."""

    action: Action
    member: str
    kind: str
    """The kind of member after the step; empty if it is removed."""
    address: str
    """Its address after the step, or before its removal."""
    before: Tolerance
    after: Tolerance
    is_safe: bool
    """Whether the cluster tolerates as many failures after the step as before it, or as at the end."""
    quota_bytes: tuple[int, int] = (0, 0)
    """The cluster's quota before and after the step; 0: none. A node that does not run yet is not counted."""

    def __str__(self) -> str:
        match self.action:
            case Action.JOIN:
                return f"have {self.member} join as {with_article(self.kind)}"
            case Action.UPDATE:
                return f"move {self.member} to {self.address}"
            case Action.TRANSFER:
                return f"hand leadership to {self.member}"
            case _:
                return f"{self.action.value} {self.member}"


@dataclass(frozen=True)
class _Member:
    """A member at some point of the plan. A node that has not joined yet is assumed to be up."""

    name: str
    kind: str
    address: str
    up: bool = True
    leads: bool = False
    drained: bool = False
    quota_bytes: int = 0
    is_caller: bool = False


_Members = Mapping[str, _Member]


def plan_steps(nodes: Sequence[ClusterNode], view: View, caller: str = "") -> list[Step]:
    """Return the steps, in a safe order, that make `nodes` the members; none if they already are.

    After each step, a plan from the new view has exactly the remaining steps, so a plan can be continued at any
    time. A node stands for the member with the same name, ignoring case. Raises ConflictError if nodes exchange
    their addresses.

    If the name in the credentials, `caller`, leaves, it does so last. Afterward, it could not revoke the others.
    """
    wanted = {name: replace(node, name=name) for name, node in by_member_name(nodes, view).items()}
    quotas = own_quotas(view)
    # Members that a current change removes no longer count.
    members: _Members = {
        m.name: _Member(
            m.name, m.kind, m.address, m.up, m.role == "leader", m.drained, quotas.get(m.name, 0), m.name == caller
        )
        for m in view.members
        if m.kind != "outgoing"
    }
    voters = sum(node.kind == "voter" for node in nodes)
    in_the_end = Tolerance(voters, voters).tolerates
    steps: list[Step] = []
    while found := _next_step(wanted, members):
        action, member = found
        after = _after(members, action, member)
        kind = member.kind if member.name in after else ""
        old, new = _votes(members), _votes(after)
        is_safe = new.tolerates >= min(old.tolerates, in_the_end)
        steps.append(
            Step(action, member.name, kind, member.address, old, new, is_safe, (_quota(members), _quota(after)))
        )
        members = after
    if blocked := [m.name for m in members.values() if not same_address(m.address, wanted[m.name].address)]:
        raise ConflictError(
            f"{' and '.join(blocked)} swap their addresses",
            "two members cannot have the same address, even briefly",
            "give one of them a third address first",
        )
    return steps


def by_member_name(nodes: Sequence[ClusterNode], view: View) -> dict[str, ClusterNode]:
    """Return the nodes of a file by their names as members: N1 in the file may be the member n1."""
    members = {member.name for member in view.members}
    others = {name.casefold(): name for name in sorted(members - {node.name for node in nodes})}
    return {n.name if n.name in members else others.pop(n.name.casefold(), n.name): n for n in nodes}


def wrong_names_and_ids(file: ClusterFile, view: View) -> list[str]:
    """Return the mistakes in the file about the cluster and its members. The leader chooses the id of a new member.

    The ids matter only to commands that format nodes, and a file does not show whether it is used for that.
    """
    ids = {m.name: m.id for m in view.members}
    found = by_member_name(file.nodes, view)
    wrong = [
        *(
            f"the name of {name} is not {node.name}: correct the file"
            for name, node in found.items()
            if name != node.name
        ),
        *(
            f"the id of {name} is {ids[name]}, not {node.id}: correct the file, unless the nodes run the boot line"
            for name, node in found.items()
            if ids.get(name, node.id) != node.id
        ),
    ]
    if not file.given_id and (wrong or file.id != view.cluster_id):
        # Without an id, it is derived from the nodes in the file, and changes with each correction.
        missing = f'write id = "{view.cluster_id}" under [cluster] in the file'
        why = "without it, a node that is formatted from the file belongs to another cluster"
        wrong.insert(0, f"{missing}; {why}, and the boot line forms an empty one if all disks are missing")
    return wrong


def _next_step(wanted: Mapping[str, ClusterNode], members: _Members) -> tuple[Action, _Member] | None:
    """Return the next action, and the member after it; None if nothing more can be done.

    A member to remove is returned unchanged.
    """
    if (dead := _removable_dead(wanted, members)) is not None:
        return dead
    leaving = [m for m in members.values() if _leaves(m, wanted)]
    free = [node for node in wanted.values() if _is_free(node, members)]
    for node in free:
        if node.name in members and not same_address(members[node.name].address, node.address):
            return Action.UPDATE, replace(members[node.name], address=node.address)
    learners = [m for m in members.values() if m.kind == "learner" and m not in leaving]
    ready = [m for m in learners if wanted[m.name].kind == "voter"]
    for member in ready:
        if member.up:
            return Action.PROMOTE, replace(member, kind="voter")
    for member in leaving:
        if member.kind != "voter" and _is_in_the_way(member, wanted.values()):
            return Action.REMOVE, member
    for node in free:
        if node.name not in members:
            return Action.JOIN, _Member(node.name, "observer" if node.kind == "observer" else "learner", node.address)
    for member in ready:
        return Action.PROMOTE, replace(member, kind="voter", up=True)
    steps = [*_votes_to_take(wanted, members), *((Action.REMOVE, m) for m in leaving if m.kind != "voter")]
    return min(steps, key=lambda step: step[1].is_caller and _may_wait(step, wanted.values()), default=None)


def _may_wait(step: tuple[Action, _Member], nodes: Iterable[ClusterNode]) -> bool:
    """Return whether a step removes a running member whose name and address no node needs."""
    action, member = step
    return action is Action.REMOVE and member.up and not _is_in_the_way(member, nodes)


def _leaves(member: _Member, wanted: Mapping[str, ClusterNode]) -> bool:
    """Return whether a member must be removed. Observers cannot change their kind, and no member becomes one."""
    node = wanted.get(member.name)
    return node is None or (node.kind == "observer") != (member.kind == "observer")


def _is_free(node: ClusterNode, members: _Members) -> bool:
    """Return whether a node can get its name, kind and address now."""
    known = members.get(node.name)
    if known is not None and _leaves(known, {node.name: node}):
        return False
    return all(m.name == node.name or not same_address(m.address, node.address) for m in members.values())


def _is_in_the_way(member: _Member, nodes: Iterable[ClusterNode]) -> bool:
    """Return whether one of the nodes needs the name or the address of a member that will be removed."""
    return any(node.name == member.name or same_address(node.address, member.address) for node in nodes)


def _removable_dead(wanted: Mapping[str, ClusterNode], members: _Members) -> tuple[Action, _Member] | None:
    """Return a step that removes the vote of a voter that is down, if this makes the quorum smaller."""
    dead = [found for found in _votes_to_take(wanted, members) if not found[1].up]
    votes = _votes(members)
    fewer = Tolerance(votes.voters - len(dead), votes.up)
    return dead[0] if fewer.quorum < votes.quorum else None


def _votes_to_take(wanted: Mapping[str, ClusterNode], members: _Members) -> Iterator[tuple[Action, _Member]]:
    """Give the steps that remove votes, those with the least harm first."""
    stay = {name for name, node in wanted.items() if node.kind == "voter"}
    voters = {m.name: m for m in members.values() if m.kind == "voter"}
    awaited = _awaited(wanted, members)

    def cost(member: _Member) -> tuple[bool, ...]:
        """Order members that are down first, then those in the way of a new voter, and the leader last."""
        return member.up, not (_leaves(member, wanted) and _is_in_the_way(member, awaited)), member.leads

    for member in sorted((m for m in voters.values() if m.name not in stay), key=cost):
        others = (m for m in voters.values() if m.up and not m.leads)
        transferees = sorted(others, key=lambda m: (m.drained, m.name not in stay))
        if member.leads and transferees:
            yield Action.TRANSFER, replace(transferees[0], leads=True)
        elif _leaves(member, wanted):
            yield Action.REMOVE, member
        else:
            yield Action.DEMOTE, replace(member, kind="learner", leads=False)


def _awaited(wanted: Mapping[str, ClusterNode], members: _Members) -> list[ClusterNode]:
    """Return the nodes that will become voters, and those that must move to another address first."""
    found = [
        n for n in wanted.values() if n.kind == "voter" and (n.name not in members or members[n.name].kind != "voter")
    ]
    for node in found:
        # The loop also handles the nodes that it adds.
        at_its_address = [m for m in members.values() if same_address(m.address, node.address) and m.name in wanted]
        found += [wanted[m.name] for m in at_its_address if wanted[m.name] not in found and not _leaves(m, wanted)]
    return found


def _after(members: _Members, action: Action, member: _Member) -> _Members:
    """Return the members after a step."""
    if action is Action.REMOVE:
        return {name: m for name, m in members.items() if name != member.name}
    if action is Action.TRANSFER:
        members = {name: replace(m, leads=False) for name, m in members.items()}
    return {**members, member.name: member}


def _votes(members: _Members) -> Tolerance:
    voters = [m for m in members.values() if m.kind == "voter"]
    return Tolerance(len(voters), sum(m.up for m in voters))


def _quota(members: _Members) -> int:
    return min((m.quota_bytes for m in members.values() if m.kind == "voter" and m.quota_bytes), default=0)
