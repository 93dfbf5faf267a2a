"""Rebuilds an earlier state in this process's memory, and reads its keys."""

from collections.abc import Iterator
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.log.reach import Past
from raftctl.log.source import PART_ENTRIES
from raftctl.store.paging import Lister, Timed, timed
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.storage.replay import Replayer
from raftnode.wire import kv
from raftnode.wire.client import LogEntryView
lazy from raftctl.offline.data_dir import of_later_version
lazy from raftnode.storage.inspect import SerializationError, StorageError

CHANGES_MAX: Final = 16_384
"""A replay does not need the store's history. This much of it is cheap to keep, and to discard."""


class Replay:
    """Loads a snapshot, and applies the log to it. Any call may raise CommandError."""

    def __init__(self, ctx: CommandContext, past: Past, base: int) -> None:
        self.source = past.source
        self.store = KvMachine(CHANGES_MAX)
        self.machine = SessionMachine(self.store)
        self._progress = ctx.progress()
        stored = None

        def chunks() -> Iterator[bytes]:
            nonlocal stored
            stored = yield from self.source.snapshot_chunks(base)

        if base:
            try:
                self.machine.restore(chunks())
            except SerializationError as error:
                raise of_later_version(f"the snapshot of {self.source.node}", str(error)) from error
        self.position = Replayer(self.machine, stored, past.members)

    def entries(self, to: int) -> Iterator[LogEntryView]:
        """Give the next entries, and show the progress. The caller must `apply()` each of them."""
        first = self.position.index + 1
        for begin in range(first, to + 1, PART_ENTRIES):
            self._progress(f"replaying: entry {begin} of {to}", (begin - first) / (to + 1 - first))
            yield from self.source.read(begin, min(begin + PART_ENTRIES - 1, to))

    def apply(self, view: LogEntryView) -> object:
        """Apply the next entry, and return its outcome."""
        try:
            return self.position.apply(view.entry)
        except StorageError as error:
            raise of_later_version(f"the log of {self.source.node}", str(error)) from error


def replay_to(ctx: CommandContext, past: Past, revision: int) -> Replay:
    """Return the state at a revision. Raises CommandError."""
    replay = Replay(ctx, past, past.base_of(revision))
    for view in replay.entries(revision):
        replay.apply(view)
    return replay


def lister(store: KvMachine) -> Lister:
    """Return the function that lists the keys of a store in this process."""

    def list_keys(query: kv.List) -> Timed[kv.ListResult]:
        found = kv.decode_result(store.query(kv.encode(kv.WithTtls(query))))
        assert isinstance(found, kv.TtlsResult), "that is the result of WithTtls"
        return timed(found)

    return list_keys
