"""A query of the history that waits for the next change."""

from collections.abc import Callable

from msgspec.structs import replace

from raftnode.machine.kv.history import ChangeHistory
from raftnode.wire.kv import Changes
from raftnode.wire.replay import Replay

Watched = Changes | Replay


class KvWatch:
    """A query that waits for a change. See `raftnode.machine.protocol.MachineWatch`."""

    __slots__ = ("_after", "_ask", "_history", "_query", "_sleeps", "_wake", "prefix")

    def __init__(
        self, history: ChangeHistory, query: Watched, wake: Callable[[], None], ask: Callable[[Watched], bytes]
    ) -> None:
        self.prefix = query.prefix if isinstance(query, Changes) else b""
        self._query, self._after, self._ask = query, query.after_revision, ask
        self._history = history
        self._wake = wake
        self._sleeps = False

    def look(self) -> bytes | None:
        """Return the answer, or None if no change that it asks for has come yet. Only new changes are scanned."""
        self.end()
        history = self._history
        if self._after < history.revision:
            if history.may_concern(self.prefix, self._after):
                # If a part of the changes was scanned without a match, this says where the next watch starts.
                return self._answer()
            self._after = history.revision
        history.waiting.add(self)
        self._sleeps = True
        return None

    def give_up(self) -> bytes:
        """Return the answer as it is now."""
        self.end()
        return self._answer()

    def end(self) -> None:
        """Wait no longer."""
        if self._sleeps:
            self._sleeps = False
            self._history.waiting.remove(self)
            self._after = max(self._after, self._history.revision)

    def wake(self, revision: int) -> None:
        """See `IndexedWatch`. No earlier change concerned it, so the next look need not scan them."""
        self._sleeps = False
        self._after = max(self._after, revision - 1)
        self._wake()

    def _answer(self) -> bytes:
        return self._ask(replace(self._query, after_revision=self._after))
