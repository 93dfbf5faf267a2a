"""Detects two processes that run as one member, because a data directory was copied.

A node that was restarted never comes back as its former run. Two processes alternate instead, because each new
connection from a member replaces the one before:

    connections from node 4:   run a, run b, run a    both run

When one of them ends, its connection closes without another one in its place, or the other run's connection lasts.
"""

from collections.abc import Callable
from typing import Final

from raftnode.daemon.network.links import RECONNECT_MAX
from raftnode.wire.details import Place

DUPLICATE_EXPIRY_SECONDS: Final = 4 * RECONNECT_MAX
"""How long it counts that a former run came back. Each of two processes reconnects within about RECONNECT_MAX."""

RUNS_KEPT: Final = 4


class DuplicateNodes:
    """The latest runs of each member that have connected to this node."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._runs: dict[int, dict[str, Place]] = {}
        """For each member its runs, the latest one last, each with its host and data directory."""
        self._seen: dict[int, float] = {}
        """When a former run of a member last came back."""

    def note(self, peer: int, run: str, host: str, data_dir: str) -> None:
        """Note a connection from `peer`. `run` is empty if the peer's version does not say it."""
        if not run:
            return
        runs = self._runs.setdefault(peer, {})
        if run in runs and next(reversed(runs)) != run:
            self._seen[peer] = self._clock()
        runs.pop(run, None)
        runs[run] = Place(host, data_dir)
        if len(runs) > RUNS_KEPT:
            del runs[next(iter(runs))]

    def ended(self, peer: int, run: str) -> None:
        """Note that the latest connection from `peer` closed. If that process still runs, it soon connects again."""
        if self._runs.get(peer, {}).pop(run, None) is not None:
            self._seen.pop(peer, None)

    def forget(self, peer: int) -> None:
        """Forget a node that is no longer a member."""
        self._runs.pop(peer, None)
        self._seen.pop(peer, None)

    def places(self) -> dict[int, list[Place]]:
        """Return the host and the data directory of both processes of each duplicated member, by its id."""
        begin = self._clock() - DUPLICATE_EXPIRY_SECONDS
        return {peer: sorted([*self._runs[peer].values()][-2:]) for peer, seen in self._seen.items() if seen >= begin}

    def hosts(self) -> dict[int, list[str]]:
        """Return the same without the data directories, which not every client may know."""
        return {peer: [place.host for place in places] for peer, places in self.places().items()}
