"""Finds what clients have deleted under a prefix, with the values.

The log has commands but no results. So this replays it, and compares the keys before and after each command that asks
for a deletion. A deletion counts only if it removed a key that may come back: the release of a lock does not.
"""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from itertools import islice, takewhile
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.exports.export_file import Item
from raftctl.exports.export_sources import read_marks
from raftctl.log.batches import unfinished_deletion
from raftctl.log.key_ranges import KeyRange, deleted_ranges
from raftctl.log.reach import Past
from raftctl.log.replay import Replay, lister
from raftctl.offline.log_entries import command_of, session_of, stamp, timestamp
from raftctl.output.text import escape_text, shown_time
from raftctl.store.paging import TimedKey, all_keys
from raftnode.machine.sessions.machine import Result
from raftnode.wire import kv
from raftnode.wire.client import LogEntryView
from raftnode.wire.counted import counted
from raftnode.wire.entries import Stamp
from raftnode.wire.gateway import OWN
from raftnode.wire.leases import LEASE_LEVEL
from raftnode.wire.txn import DELETED_KEYS_MAX

RESUME_MS: Final = 3_600_000
"""A client that repeats an unfinished deletion within this time continues it."""

TRANSACT_BATCH_KEYS: Final = kv.OPERATIONS_MAX // 2
"""A transaction that only deletes, and at least this many keys, is a batch that another one may follow."""


@dataclass
class Deletion:
    """What one deletion has removed under the prefix."""

    stamp: Stamp
    """That of its last batch."""
    revisions: list[int] = field(default_factory=list)
    items: dict[bytes, Item] = field(default_factory=dict)
    skipped: int = 0
    """How many locks and leased keys it has also removed."""
    is_complete: bool = True
    """False if its first batches lie before the oldest base."""

    def __str__(self) -> str:
        first, last, ts = self.revisions[0], self.revisions[-1], timestamp(self.stamp.time_ms)
        when = f" at {shown_time(ts)}" if ts else ""
        where = f"revision {first}" if first == last else f"revisions {first} to {last}"
        who = escape_text(self.stamp.author) or "a client"
        return f"{who} deleted {counted(len(self.items) + self.skipped, 'key')}{when} ({where})"


class DeletionFinder:
    """Replays a member's whole past. Any call may raise CommandError."""

    def __init__(self, ctx: CommandContext, past: Past, prefix: bytes) -> None:
        self._prefix, self._wanted = prefix, KeyRange.of_prefix(prefix)
        self._replay = Replay(ctx, past, past.oldest)
        self._list = lister(self._replay.store)
        self._marks: dict[tuple[bytes, int], int] = {}
        self._unfinished: dict[Hashable, Deletion] = {}
        if first := unfinished_deletion(past.source, self._list, prefix, past.oldest):
            view = next(past.source.read(first, first))
            self._unfinished[_identity(view, command_of(view))] = Deletion(stamp(view), is_complete=False)

    def deletions(self) -> Iterator[Deletion]:
        """Give a deletion after each of its batches that removed a key. Later batches add to the same object."""
        replay = self._replay
        for view in replay.entries(replay.source.committed_to):
            command = command_of(view)
            if (
                command is None
                or type(command) is kv.Put
                or not any(map(self._wanted.overlaps, deleted_ranges(command)))
            ):
                replay.apply(view)
            elif deletion := self._apply(view, command):
                yield deletion

    def _apply(self, view: LogEntryView, command: kv.KvCommand) -> Deletion | None:
        store, written, identity = self._replay.store, stamp(view), _identity(view, command)
        if store.level < LEASE_LEVEL:
            self._marks |= read_marks(self._list)
        before = {key.record.key: key for key in self._keys_at_risk(command)}
        outcome = self._replay.apply(view)
        if store.revision != view.entry.index:
            # The entry changed nothing. It may be the retry of a batch.
            return None
        deletion = self._unfinished.pop(identity, None)
        if deletion is None or 0 < deletion.stamp.time_ms < written.time_ms - RESUME_MS:
            deletion = Deletion(written)
        if _has_more(command, outcome):
            self._unfinished[identity] = deletion
        deletion.stamp = written
        deletion.revisions.append(view.entry.index)
        gone = {name: key for name, key in before.items() if not store.revisions(name)[0]}
        for name, key in gone.items():
            if key.lease or key.may_be_lock or (name, key.record.mod_revision) in self._marks:
                deletion.skipped += 1
            else:
                deletion.items[name] = Item(name, key.record.value, key.ttl_ms)
        return deletion if gone and deletion.items else None

    def _keys_at_risk(self, command: kv.KvCommand) -> Iterator[TimedKey]:
        """Give the keys under the prefix that one entry with this command can delete."""
        most = kv.CHANGED_KEYS_MAX if type(command) is kv.DeletePrefix else DELETED_KEYS_MAX
        for keys in deleted_ranges(command):
            yield from islice(self._keys_in(keys), most)

    def _keys_in(self, keys: KeyRange) -> Iterator[TimedKey]:
        limit = 1 if keys == KeyRange.of_key(keys.start) else 100
        found = takewhile(
            lambda key: keys.has(key.record.key), all_keys(self._list, kv.List(self._prefix, keys.start, limit))
        )
        return (key for key in found if not key.record.key.startswith(OWN))


def _identity(view: LogEntryView, command: kv.KvCommand | None) -> Hashable:
    """Return what the batches of one deletion have in common."""
    return stamp(view).author, session_of(view) if isinstance(command, kv.Transact) else command and kv.encode(command)


def _has_more(command: kv.KvCommand, outcome: object) -> bool:
    if isinstance(command, kv.Transact):
        return len(command.then) >= TRANSACT_BATCH_KEYS and all(type(each) is kv.Delete for each in command.then)
    return (
        isinstance(outcome, Result) and isinstance(done := kv.decode_result(outcome.result), kv.Deleted) and done.more
    )
