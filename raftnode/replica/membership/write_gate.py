"""Holds back the first write of a cluster that one node has formed, until the other voters have joined.

The founder is a majority of one, so a write would be acknowledged with a single copy. The gate also protects the
clients if a cluster was formed by mistake: the nodes with data never join it.

The names of the awaited voters are in the context of every member, because the founder may lose the leadership or its
disk. A name leaves that list in the entry that gives the node its vote, and no entry adds one. So the gate opens once,
and a write that follows that entry cannot be committed without it.

Embedded founders already have their votes, so `founders.py` decides when their gate opens.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftnode.core.errors import ProposalRejected
from raftnode.core.membership import ConfChange, Configuration, apply_changes
from raftnode.core.types import NodeRole
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.membership.address_book import member_context
from raftnode.replica.process import Process

REVIEW_SECONDS: Final = 1.0
"""How often a leader with a closed gate reads its cluster file."""


def recorded_voters(configuration: Configuration) -> tuple[str, ...]:
    """Return the list in the members' contexts. A leader of 0.6.0 gives a node its vote, but leaves its name there."""
    lists = (member_context(configuration, voter).awaited_voters for voter in configuration.voters)
    return max(lists, key=len, default=())


def awaited_voters(configuration: Configuration) -> tuple[str, ...]:
    """Return the names of the nodes that must get a vote before the first write."""
    return _without_vote(configuration, recorded_voters(configuration))


def _without_vote(configuration: Configuration, names: Iterable[str]) -> tuple[str, ...]:
    voters = {member_context(configuration, voter).name for voter in configuration.voters}
    return tuple(name for name in names if name not in voters)


def with_awaited_voters(
    configuration: Configuration, changes: Sequence[ConfChange], awaited: Iterable[str]
) -> list[ConfChange]:
    """Return `changes`, extended so that every member lists the nodes of `awaited` that then still lack a vote.

    Raises ProposalRejected if the changes are invalid.
    """
    target = apply_changes(configuration, changes) if changes else configuration
    remaining = _without_vote(target, awaited)
    by_member = {change.peer: change for change in changes}
    for member in (*target.voters, *target.learners, *target.learners_next, *target.observers):
        known = member_context(target, member)
        if known.awaited_voters != remaining:
            change = by_member.get(member, ConfChange.update(member))
            by_member[member] = replace(change, context=replace(known, awaited_voters=remaining).encode())
    return list(by_member.values())


class WriteGate(Component):
    """Knows the awaited voters. A leader stops waiting for those that its cluster file no longer lists as voters."""

    def __init__(self, context: ReplicaContext, *, process: Process) -> None:
        super().__init__(context)
        self._process = process
        self._timer = context.timers.timer(self._review)
        self.awaited: tuple[str, ...] = ()
        """The gate is closed while this is not empty."""
        self.unmet_founders: tuple[str, ...] = ()
        """The same, if the nodes are embedded. They may have acknowledged writes, so reads are refused too."""

    @property
    def reported(self) -> tuple[str, ...]:
        """The awaited nodes for a status. An embedded node without a log cannot know that its cluster is new."""
        return () if self.unmet_founders and not self._node.last_log_index else self.awaited

    @property
    def reason(self) -> str:
        """Why no write is accepted; empty: the gate is open."""
        names = ", ".join(self.reported)
        if not names:
            return ""
        if self.unmet_founders:
            return f"the new cluster accepts no calls until it has met these founders: {names}"
        return f"the new cluster accepts no writes until these nodes have joined as voters: {names}"

    def await_founders(self, names: tuple[str, ...]) -> None:
        """Keep the gate of an embedded node closed for these founders; none: open it."""
        self.awaited = self.unmet_founders = names

    def members_changed(self) -> None:
        """Follow the core's configuration."""
        self.awaited = self.unmet_founders or awaited_voters(self._node.configuration)
        if recorded_voters(self._node.configuration):
            self._timer.set(self._clock() + REVIEW_SECONDS)

    def _review(self, now: float) -> None:
        configuration = self._node.configuration
        if not (awaited := recorded_voters(configuration)):
            return
        self._timer.set(now + REVIEW_SECONDS)
        if self._node.role is not NodeRole.LEADER:
            return
        if (listed := self._process.listed_voters()) is not None:
            awaited = tuple(name for name in awaited if name in listed)
        # This also drops the names of voters. Otherwise their removal would close the gate again.
        if changes := with_awaited_voters(configuration, (), awaited):
            try:
                self._node.propose_conf_change(changes, time_ms=self._time_ms())
            except ProposalRejected as error:
                # Another change is in progress, and the next review tries again.
                if not error.temporary:
                    raise
