"""Makes all nodes forget results that sessions remember for retries, with the entries of `closing_entry()`.

A result may hold a key's value, which would then outlive the key in every snapshot. So a leader closes results:

    that a client acknowledges        because it will not write again
    that hold a value, after an hour  because their client was killed
    that are the oldest               before they take so much memory that every node discards whole sessions
"""

from typing import Final

from raftnode.core.errors import NotLeader, ProposalRejected
from raftnode.core.types import NodeRole
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.wire.kv import holds_value

VALUE_KEPT_S: Final = 3600.0
SEARCH_EVERY_S: Final = 60.0
SESSIONS_AT_ONCE: Final = 1000


class OldResults(Component):
    """The results that no client needs any more. Followers also note their age, so an election does not reset it."""

    def __init__(self, context: ReplicaContext, *, machine: SessionMachine, durability: Durability) -> None:
        super().__init__(context)
        self._machine = machine
        self._durability = durability
        self._due: dict[int, int] = {}
        """Up to which sequence to close each session in the next turn."""
        self._closed_at = 0
        """The log index that must be applied before the next search for the oldest results."""
        self._values: dict[int, tuple[int, float]] = {}
        """By session: the sequence of a result with a value, and when the search that found it was due."""
        self._unsearched: list[int] = []
        self._searched_at = 0
        """The applied index when the last search for values began."""
        self._search_due = self._clock() + SEARCH_EVERY_S
        """When the present or the next search is due. It begins later if the machine sleeps."""
        self._timer = context.timers.timer(self._search)
        if isinstance(machine.inner, KvMachine):
            self._timer.set(self._search_due)

    def close(self, session: int, sequence: int) -> None:
        """Close the results of a session up to this sequence, with the next `propose()`."""
        self._due[session] = max(sequence, self._due.get(session, 0))

    def propose(self) -> None:
        """Propose the entries that are due."""
        node, machine = self._node, self._machine
        if self._due:
            due, self._due = self._due, {}
            self._propose([entry for each in due.items() if (entry := machine.closing_entry(*each, self._time_ms()))])
        half = machine.result_bytes_max // 2
        if machine.result_bytes > half and node.role is NodeRole.LEADER and node.last_applied >= self._closed_at:
            self._closed_at = self._propose(machine.closing_entries(half, self._time_ms())) or node.last_log_index + 1

    def leadership_lost(self) -> None:
        """Forget the proposed entries, which the next leader may overwrite."""
        self._closed_at = 0

    def _propose(self, entries: list[bytes]) -> int:
        """Return the index of the last entry; 0: none was proposed, and a later search finds their results again."""
        if not entries or self._durability.full:
            return 0
        try:
            return self._node.propose_batch(entries) + len(entries) - 1
        except ProposalRejected, NotLeader:
            return 0

    def _search(self, now: float) -> None:
        """Look for old values in the next sessions."""
        if not self._unsearched:
            # A session that was discarded is only in `_values`.
            has_changed, self._searched_at = self._node.last_applied != self._searched_at, self._node.last_applied
            self._unsearched = [*self._values, *(self._machine.session_ids() if has_changed else ())]
        for session in self._unsearched[-SESSIONS_AT_ONCE:]:
            results = self._machine.results_of(session)
            sequence, since = self._values.pop(session, (0, now))
            if sequence not in results:
                sequence = max((at for at in results if holds_value(results[at])), default=0)
                since = self._search_due
            if sequence:
                self._values[session] = sequence, since
                if now - since >= VALUE_KEPT_S and self._node.role is NodeRole.LEADER:
                    self.close(session, sequence)
        del self._unsearched[-SESSIONS_AT_ONCE:]
        if not self._unsearched:
            self._search_due = now + SEARCH_EVERY_S
        self._timer.set(max(now, self._search_due))
