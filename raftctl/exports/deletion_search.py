"""Chooses the parts of the past in which `kv restore` looks for deletions.

The past may have millions of entries. The bases divide it into *intervals*, each of which can be replayed alone:

    oldest base        base           base           newest base
         |--------------|------x-------|------x--x--------|----------|  committed
                            <- GAP_MAX |                  | GAP_MAX ->

The search reads backward, without a replay, until a command (x) asks to delete a key under the prefix. It then replays
that interval up to the command. So an interval without such a command costs no snapshot.

A snapshot may lie between two batches of a deletion, or between two deletions of one script. So the search also reads
GAP_MAX entries on both sides of the interval, and replays the neighbor if they have such a command. For an earlier
batch it reads the whole interval before, unless the deletion's session is younger.

If a later entry names a key of the latest deletion, the search also replays the log to its end. That shows whether the
key has since had a newer value that is gone too, for example by expiry.
"""

from collections.abc import Callable
from typing import NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.exports.deletions import (
    Batch,
    BatchFinder,
    Deletion,
    Mentions,
    asks_to_delete,
    group_batches,
    range_call,
    removed_again,
)
from raftctl.log.batches import GAP_MAX, oldest_creation
from raftctl.log.key_ranges import KeyRange, deleted_ranges
from raftctl.log.reach import Past
from raftctl.log.replay import Replay, lister
from raftctl.log.source import PART_ENTRIES
from raftctl.offline.log_entries import command_of
from raftctl.output.output import note
from raftnode.cli_common.errors import CommandError
from raftnode.wire import kv
from raftnode.wire.client import LogEntryView


class Found(NamedTuple):
    """The result of a search. Each of its deletions has removed a key that may come back."""

    chosen: list[Deletion]
    others: list[Deletion]
    first_read: int
    last_read: int
    """Deletions outside `first_read`..`last_read` are not known."""
    is_complete: bool
    """False if some of the wanted entries lie before the oldest base."""
    outdated: frozenset[bytes] = frozenset()
    """The keys of the latest deletion that were written and removed again after it."""
    of_leased_keys: Deletion | None = None
    """The latest deletion if it has only leased keys. Nothing is chosen then."""


class DeletionSearch:
    """One search under a prefix. Any call may raise CommandError."""

    def __init__(self, ctx: CommandContext, past: Past, prefix: bytes) -> None:
        self._ctx, self._past, self._prefix = ctx, past, prefix
        self._wanted = KeyRange.of_prefix(prefix)
        self._progress = ctx.progress()
        self._mentions = Mentions(prefix)
        self._batches: list[Batch] = []
        """All batches after entry `_begin`, up to entry `_end`, oldest first."""
        self._begin = self._end = past.source.committed_to

    def latest(self) -> Found:
        """Choose the deletion that last removed keys, other than the end of a `keep()` or the release of a lock."""
        while self._begin > self._past.oldest:
            for batch in reversed(self._read_back(self._past.oldest)):
                if batch.is_routine:
                    continue
                found = self._complete(batch.revision, batch.revision)
                (deletion,) = self._named(batch.revision, batch.revision)
                if not found.chosen:
                    return found._replace(of_leased_keys=deletion)
                return found._replace(outdated=self._outdated(deletion))
        return self._found(0, 0)

    def _outdated(self, deletion: Deletion) -> frozenset[bytes]:
        deleted_at = {item.key: batch.revision for batch in deletion.batches for item in batch.items}
        in_doubt = {key: revision for key, revision in deleted_at.items() if self._mentions.has_after(key, revision)}
        return frozenset(removed_again(self._ctx, self._past, in_doubt))

    def between(self, first: int, last: int) -> Found:
        """Choose the deletions that have one of the revisions `first`..`last`."""
        past, committed = self._past, self._end
        if last <= past.oldest or first > committed:
            return self._found(0, 0)
        self._begin = self._end = past.base_of(max(first - 1, past.oldest))
        self._read_on(first, last)
        if not self._named(first, last):
            return self._found(0, 0)
        return self._complete(first, last)

    def _read_on(self, first: int, last: int) -> None:
        """Read to the end of the interval of `last`, and further while a chosen deletion is unfinished."""
        past, committed = self._past, self._past.source.committed_to
        finder = BatchFinder(self._ctx, past, self._prefix, self._begin, self._mentions)
        end = past.interval_end(last)
        if following := self._last_request(end, min(end + GAP_MAX, committed)):
            end = past.interval_end(following)
        while True:
            self._batches += finder.batches(self._last_request(self._end, end))
            self._end = end
            if end == committed or all(each.is_finished for each in self._named(first, last)):
                return
            end = past.interval_end(end + 1)

    def _complete(self, first: int, last: int) -> Found:
        """Read back to the first batch of each chosen deletion, and GAP_MAX entries before the interval."""
        oldest = self._past.oldest
        margin = max(self._begin - GAP_MAX, oldest)
        while True:
            limit = max(min(map(self._earliest_begin, self._named(first, last))), oldest)
            if limit >= self._begin:
                break
            self._read_back(limit)
        try:
            while margin < self._begin:
                self._read_back(margin)
        except CommandError as error:
            # The chosen deletions are whole, so damage in an older part of the past must not stop their undo.
            note(f"warning: cannot look for other deletions before revision {self._begin + 1}: {error.what}")
        found = self._found(first, last)
        is_cut = first <= oldest or any(map(self._began_before_oldest, found.chosen))
        return found._replace(is_complete=not is_cut)

    def _earliest_begin(self, deletion: Deletion) -> int:
        """Return the entry after which to look for an earlier batch of a deletion."""
        past, call = self._past, deletion.batches[0].call
        if call is None or not deletion.may_begin_earlier:
            return deletion.first_revision - 1
        base = past.base_of(deletion.first_revision - 1)
        earlier_base = max((index for index in past.bases if index < base), default=0)
        # The id of a session is the index of the entry that opened it.
        return max(call.session, min(earlier_base, base - GAP_MAX))

    def _began_before_oldest(self, deletion: Deletion) -> bool:
        """Return whether the log has an earlier batch of a deletion that can no longer be replayed."""
        past, call = self._past, deletion.batches[0].call
        if call is None:
            return False
        after = max(self._earliest_begin(deletion), past.source.first_index - 1)
        earlier = self._last_entry(after, past.oldest, lambda view, command: range_call(view, command) == call)
        if not earlier:
            return False
        list_keys = lister(Replay(self._ctx, past, past.oldest).store)
        return 0 < oldest_creation(list_keys, self._prefix, deleted_ranges(call.command)[0]) < earlier

    def _read_back(self, limit: int) -> list[Batch]:
        """Replay the next earlier interval that asks for a deletion after entry `limit`, and return its batches."""
        last = self._last_request(limit, self._begin)
        if not last:
            self._begin = limit
            return []
        base = self._past.base_of(last - 1)
        batches = list(BatchFinder(self._ctx, self._past, self._prefix, base, self._mentions).batches(last))
        self._batches[:0] = batches
        self._begin = base
        return batches

    def _last_request(self, after: int, to: int) -> int:
        """Return the last of these entries that asks for a deletion under the prefix; 0: there is none."""
        return self._last_entry(after, to, lambda _, command: asks_to_delete(command, self._wanted))

    def _last_entry(self, after: int, to: int, matches: Callable[[LogEntryView, kv.KvCommand], bool]) -> int:
        # Unlike pages_backward(), this fails if entries were discarded: they may have had a batch.
        for end in range(to, after, -PART_ENTRIES):
            self._progress(f"looking for a deletion: entry {end}")
            found = 0
            for view in self._past.source.read(max(end - PART_ENTRIES, after) + 1, end):
                command = command_of(view)
                if command is None or type(command) is kv.Put:
                    continue
                self._mentions.add(kv.written_keys(command), view.entry.index)
                if matches(view, command):
                    found = view.entry.index
            if found:
                return found
        return 0

    def _named(self, first: int, last: int) -> list[Deletion]:
        """Return the deletions with one of these revisions, even without keys: their unread batches may have some."""
        candidates = (batch for batch in self._batches if batch.call or first <= batch.revision <= last)
        return [deletion for deletion in group_batches(candidates) if deletion.has_revision_in(first, last)]

    def _found(self, first: int, last: int) -> Found:
        """Return the deletions that were read so far, and choose those with one of the revisions `first`..`last`."""
        found = Found([], [], self._begin + 1, self._end, is_complete=True)
        for deletion in group_batches(self._batches):
            if not deletion.has_keys:
                continue
            if deletion.has_revision_in(first, last):
                found.chosen.append(deletion)
            else:
                found.others.append(deletion)
        return found
