"""Finds problems in nodes' statuses: failed connections, an unreachable leader, copied, replaced or damaged data."""

import errno
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from raftctl.output.text import escape_text
from raftnode.cli_common.advice import completed, raftctl
from raftnode.cli_common.text import name_list
from raftnode.client.connections.membership import CONTACT_MS, hears_leader
from raftnode.wire.address import cannot_connect
from raftnode.wire.client import MemberStatus, NodeStatus
from raftnode.wire.counted import counted
from raftnode.wire.hello import DISTRUST, REJECT_CLUSTER, REJECT_NODE, REJECT_VERSION
from raftnode.wire.tolerance import MemberState
lazy from raftctl.output.table import aligned, column_widths
lazy from raftnode.wire.codes import dial_refusal


class Problem(NamedTuple):
    """A problem. `status`, `cluster health`, `wait` and `doctor` all print this text."""

    code: str
    """The kind of problem, for programs: "voter.down"."""
    subject: str
    """The member that it is about; empty: the whole cluster."""
    fact: str
    advice: str = ""
    command: str = ""
    """The command that `advice` recommends. `doctor` prints it separately."""
    cause: str = ""
    """The reason that `fact` quotes, such as why a silent member did not answer."""
    members: tuple[str, ...] = ()
    """The members that need the remedy, if the problem has no single `subject`."""

    @property
    def text(self) -> str:
        """The fact, the advice and its command in one sentence."""
        text = f"{self.fact}; " + completed(self.advice) if self.advice else self.fact
        return text + ": " + self.command if self.command else text

    @property
    def remedy(self) -> str:
        """The advice and its command, without the fact."""
        return self.advice + ": " + self.command if self.command else self.advice


LEADER_UNREACHABLE: Final = "leader-unreachable"
"""The health of a cluster whose followers are in contact with the leader, although we are not."""

HEARD_MS: Final = 2000
"""A member runs if the leader heard from it within this time. If no node can connect to it, it still asks for votes
every 1 to 2 s."""

SETTLED_MS: Final = 10_000
"""A node that has run for longer than this reports every member that it cannot connect to."""


def followed_leader(statuses: Sequence[NodeStatus]) -> int | None:
    """Return the leader that nodes of the newest term follow, if it did not answer itself.

    Followers still follow a leader that has just died. So a leader counts only if it was heard from within CONTACT_MS,
    or if its follower has been unable to connect to it for longer than that.
    """
    term = max(status.term for status in statuses)
    answered = {status.node_id for status in statuses}
    for status in statuses:
        leader = status.leader_id
        if status.term != term or leader is None or leader in answered:
            continue
        if leader in status.cannot_dial or hears_leader(status):
            return leader
    return None


def has_reached(status: NodeStatus, member: int) -> bool:
    """Return whether a member has just answered over this node's connection to it.

    Only a leader has this proof. The connections of other nodes are idle, and a dead one looks open for a while.
    """
    listed = next((m for m in status.members if m.id == member), None)
    if listed is None or status.role != "leader" or member in status.cannot_dial:
        return False
    if listed.state is not None:
        return listed.state not in (MemberState.DOWN, MemberState.REJECTED)
    return listed.last_contact_ms is not None and 0 <= listed.last_contact_ms <= CONTACT_MS


def cannot_reach(status: NodeStatus, member: int) -> bool:
    """Return whether a node reports that it does not reach a member at its address.

    A member that refuses the node, or is refused by it, was reached. A leader reports a silent member at once, even
    while a dead connection still looks open.
    """
    if member in status.cannot_dial:
        return dial_refusal(status, member) in ("", REJECT_CLUSTER, REJECT_NODE)
    listed = next((m for m in status.members if m.id == member), None)
    if listed is None or status.role != "leader" or listed.state == MemberState.REJECTED:
        return False
    return not has_reached(status, member)


def is_dial_answered(status: NodeStatus, member: int) -> bool:
    """Return whether a node's attempt to connect to `member` was refused: by a node, a machine or a firewall."""
    # There is no code for the last two. The reason is then the operating system's text.
    is_closed = status.cannot_dial.get(member, "").lower() == os.strerror(errno.ECONNREFUSED).lower()
    return is_closed or bool(dial_refusal(status, member))


def is_out_of_reach(member: int, statuses: Iterable[NodeStatus]) -> bool:
    """Return whether other nodes have answered, and none of them reaches a member at its address.

    Only this justifies the advice to change an address. A connection from raftctl's machine may fail although the
    members' connections work, for example behind NAT.
    """
    others = [status for status in statuses if status.node_id != member]
    return bool(others) and all(cannot_reach(status, member) for status in others)


def reach_table(names: Mapping[int, str], statuses: Sequence[NodeStatus]) -> list[str]:
    """Return a table that shows which member (row) can connect to which (column). `names` has all members by their ids.

    If a member that runs does not answer the leader, it is not known which direction fails.
    """
    answered = {status.node_id: status for status in statuses}

    def cell(node: int, peer: int) -> str:
        if node == peer:
            return "-"
        if (status := answered.get(node)) is None:
            return "?"
        is_silent = peer not in answered and any(m.id == peer and m.state == MemberState.DOWN for m in status.members)
        if peer in status.cannot_dial or is_silent:
            return "no"
        return "yes" if has_reached(status, peer) else "?"

    header = ["FROM", *(f"to {name}" for name in names.values())]
    rows = [[name, *(cell(node, peer) for peer in names)] for node, name in names.items()]
    widths = column_widths(header, rows)
    legend = ["?: not known"] if any("?" in row for row in rows) else []
    return [*(aligned(row, widths) for row in [header, *rows]), *legend]


def connection_problems(
    members: Iterable[MemberStatus],
    statuses: Sequence[NodeStatus],
    failures: Mapping[str, str],
    leader: int | None,
) -> Iterator[Problem]:
    """Give the nodes that cannot connect to each of these members, if the member runs.

    `failures` has the reason for each address that did not answer us.
    """
    answered = {status.node_id for status in statuses}
    for member in members:
        contact = member.last_contact_ms
        heard = contact is not None and 0 <= contact <= HEARD_MS
        heard = heard or any(dial_refusal(status, member.id) in (*DISTRUST, REJECT_VERSION) for status in statuses)
        if not heard and member.id != leader and member.id not in answered:
            continue
        name = member.name or str(member.id)
        unable = {s.node_name: s.cannot_dial[member.id] for s in statuses if member.id in s.cannot_dial}
        leads, whom = (f"{name} leads, but ", "it") if member.id == leader else ("", name)
        silence = "" if member.id != leader or leader in answered else failures.get(member.address, "no answer")
        if unable:
            # A reason may contain text from another program at that address.
            text = escape_text(cannot_connect(list(unable), whom, member.address, unable.values()))
            refused = all(dial_refusal(status, member.id) for status in statuses if member.id in status.cannot_dial)
            able = [s.node_name for s in statuses if s.node_id != member.id and has_reached(s, member.id)]
            if refused:
                advice = ""
            elif able:
                advice = f" ({able[0]} can: check the network and the firewalls between the two machines)"
            else:
                advice = (
                    f" (check routes and firewalls at both ends, and on {name} node.listen and what its address "
                    "resolves to)"
                )
            code = "connection.refused" if refused else "connection.failed"
            outcast = _refused_by_all(member.id, statuses) if refused else ""
            own = f"; raftctl cannot reach it: {escape_text(silence)}" if silence else ""
            yield Problem(code, outcast or name, f"{leads}{text}{advice}{own}")
        elif silence:
            text = f"{leads}raftctl cannot reach it at {member.address}: {escape_text(silence)}"
            yield Problem("leader.unreachable", name, text)


def _refused_by_all(member: int, statuses: Sequence[NodeStatus]) -> str:
    """Return the name of the only node that cannot connect to `member`, if all others refuse that node; else "".

    The cause is then on that node's machine. With only one other node, it is not known which side is wrong.
    """
    unable = [status for status in statuses if member in status.cannot_dial]
    others = [status for status in statuses if status is not unable[0]]
    if len(unable) == 1 and len(others) > 1 and all(dial_refusal(other, unable[0].node_id) for other in others):
        return unable[0].node_name
    return ""


COPIED: Final = "identity.twice"
"""Two processes run as one member. Other members see both, an operator's machine usually only one."""

COPY_ADVICE: Final = "stop the one that is not at the member's address, and remove its copy of the data"


def hosts_of(member: int, statuses: Iterable[NodeStatus]) -> list[str]:
    """Return the hosts on which two processes run as one member, according to the others; empty: only one runs."""
    return next((status.copies[member] for status in statuses if member in status.copies), [])


def describe_copies(name: str, hosts: Sequence[str]) -> str:
    """Return the text for the member `name`, which runs on these hosts."""
    return f"2 processes run as {name}, on {name_list(dict.fromkeys(hosts))}: its data directory was copied"


def copy_problems(statuses: Sequence[NodeStatus]) -> Iterator[Problem]:
    """Give a problem for each member as which two processes run."""
    names = {member.id: member.name for status in statuses for member in status.members}
    for member, name in names.items():
        if hosts := hosts_of(member, statuses):
            yield Problem(COPIED, name, describe_copies(name, hosts), COPY_ADVICE)


REPLACED: Final = "data.replaced"
"""Nodes lost their data and were formatted or restored again. A majority of them forms a new cluster."""


def replaced_data(statuses: Sequence[NodeStatus]) -> tuple[list[str], list[str]]:
    """Return the names of the nodes that still expect old data of others, and of those others, which have new data.

    n1 knows n2 by instance a, n3 by b      n1 has entries of the old cluster, and refuses n2 and n3
    n2 is instance c, n3 is instance d      both have entries of the new one
    """
    # Nodes of 0.1.0 give their instance id instead of a digest.
    with_data = {s.node_id: s for s in statuses if s.last_log_index > 0 and not s.is_first_release}
    old: list[str] = []
    new: dict[str, None] = {}
    for status in with_data.values():
        reformatted = [
            with_data[member.id].node_name
            for member in status.members
            if member.id != status.node_id
            and member.id in with_data
            and member.instance_id not in ("", with_data[member.id].instance_id)
        ]
        if reformatted:
            old.append(status.node_name)
            new |= dict.fromkeys(reformatted)
    return old, list(new)


def replaced_problems(statuses: Sequence[NodeStatus]) -> list[Problem]:
    """Return the problem that there is no longer a quorum with the old data, if nodes with new data have shown that.

    If only one of three members was restored again, this is no problem, because the others work without it.
    """
    old, new = replaced_data(statuses)
    if not old:
        return []
    voters = {member.id for status in statuses for member in status.members if member.kind == "voter"}
    replaced = [status for status in statuses if status.node_name in new]
    left = voters.difference(status.node_id for status in replaced)
    holders = left.intersection(status.node_id for status in statuses if status.last_log_index > 0)
    quorum = len(voters) // 2 + 1
    # A restored node has a log from the beginning, but only a leader adds to it.
    formed = any(s.leader_id is not None or s.last_log_index > s.snapshot_index for s in replaced)
    if len(holders) >= quorum or (len(left) >= quorum and not formed):
        return []
    its, was = ("its", "was") if len(new) == 1 else ("their", "were")
    again = f"{was} formatted again, and formed a new cluster" if formed else f"and {was} formatted again"
    # A silent voter may have the old data too.
    only = "only" if voters <= {status.node_id for status in statuses} else "still"
    text = (
        f"{name_list(new)} lost {its} data, {again}: the old data is {only} on {name_list(old)}; do not remove any "
        "member, stop all writes, and save that data: see THE MAJORITY IS LOST in raft-operations(7)"
    )
    return [Problem(REPLACED, "", text)]


DAMAGED: Final = "storage.damaged"
"""A node has a damaged file that it has not healed yet. It works, but could not start again."""


def describe_damage(file: str, reason: str) -> str:
    """Return what is wrong with a file."""
    return reason if file in reason else f"{file}: {reason}"


def damage_problems(statuses: Iterable[NodeStatus]) -> Iterator[Problem]:
    """Give a problem for each node with damaged files."""
    for status in statuses:
        if files := status.damaged_files:
            first = describe_damage(*next(iter(files.items())))
            fact = f"{status.node_name} has {counted(len(files), 'damaged file')} ({first})"
            advice = "do not restart it before it has healed itself; if this persists, see"
            yield Problem(DAMAGED, status.node_name, escape_text(fact), advice, raftctl("doctor"))


SNAPSHOT_FAILED: Final = "snapshot.failed"
"""A node works, but its log grows, and it can give neither a backup nor a new snapshot for another member."""


def snapshot_problem(name: str, reason: str) -> Problem:
    """Return the problem of a node whose latest snapshot failed."""
    fact = escape_text(f"{name} could not save its latest snapshot, so it cannot compact its log: {reason}")
    again = raftctl("snapshot trigger --node", name)
    return Problem(SNAPSHOT_FAILED, name, fact, "fix the cause, and try again", again, escape_text(reason))
