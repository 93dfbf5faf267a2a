"""Sends a `Progress` report to the connections that watch, each time that this node has proved to be current."""

from collections import Counter
from collections.abc import Hashable
from itertools import islice
from typing import Final

from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.freshness import Freshness
from raftnode.wire.progress import Progress

REPORTS_PER_TURN: Final = 128
"""Each report takes a system call at the end of the turn, while writes wait."""


class Reports(Component):
    """The connections with watches that ask for reports. A connection gets each report at most once."""

    def __init__(self, context: ReplicaContext, *, freshness: Freshness) -> None:
        super().__init__(context)
        self._freshness = freshness
        self._watches: Counter[Hashable] = Counter()
        """How many such watches wait on each connection; never 0."""
        self._as_of = freshness.current_as_of
        """The time of the question behind the latest report."""
        self._informed: set[Hashable] = set()
        """The connections that got the latest report."""
        self.due: dict[Hashable, None] = {}
        """The connections that wait for a report, in order. A newer report does not change their places."""

    def watch_arrived(self, client: Hashable) -> None:
        """Send the latest report now if the connection lacks it, because a watch of busy keys may never wait."""
        self._freshness.note_watchers(are_waiting=bool(self._watches))
        if client not in self._informed and self._freshness.is_current:
            self._send(client, self._report())

    def watch_waits(self, client: Hashable) -> None:
        """Send reports to the connection until `watch_ended()`."""
        self._watches[client] += 1
        self._freshness.note_watchers(are_waiting=True)

    def watch_ended(self, client: Hashable) -> None:
        """Note that a watch no longer waits."""
        self._watches[client] -= 1
        if not self._watches[client]:
            del self._watches[client]
            self.due.pop(client, None)
            self._freshness.note_watchers(are_waiting=bool(self._watches))

    def forget(self, client: Hashable) -> None:
        """Forget a closed connection."""
        self._informed.discard(client)

    def send_some(self) -> None:
        """Send this turn's share of the reports. A connection that is not writable misses its report."""
        if self._as_of != self._freshness.current_as_of:
            self._as_of = self._freshness.current_as_of
            self._informed.clear()
            self.due.update(dict.fromkeys(self._watches))
        if not self.due:
            return
        if not self._freshness.is_current:
            self.due.clear()
            return
        report = self._report()
        for client in list(islice(self.due, REPORTS_PER_TURN)):
            self._send(client, report)

    def _report(self) -> Progress:
        return Progress(round((self._clock() - self._as_of) * 1000), self._node.status().configuration_index)

    def _send(self, client: Hashable, report: Progress) -> None:
        self.due.pop(client, None)
        if self._transport.is_writable(client):
            self._informed.add(client)
            self._transport.report(client, report)
