"""Builds a mirror with the store's whole history, while the store keeps changing.

    oldest      first page ... last page
      |              |            |
    --+--------------+------------+----->    revisions

The keys at the oldest readable revision are the records that were written by then. Each is either still in a page, or
among the former records of the history. The mirror begins there, and applies the later changes.
"""

import asyncio

from msgspec.structs import replace

from raftnode.client.keys.paging import Reader
from raftnode.gateway.mirror import Mirror
from raftnode.wire.replay import Record, Replay, Replayed, Scan, Scanned


async def load_mirror(read: Reader) -> Mirror:
    """Return a mirror that has every write that ended before this call. Raises the errors of `read`."""
    while True:
        if (mirror := await _try_loading(read)) is not None:
            return mirror


async def _try_loading(read: Reader) -> Mirror | None:
    """Return None, and so free everything, if the history no longer reaches back to the first page."""
    page = await read(Scan(), Scanned)
    mirror, first_revision = Mirror(page.records, 0), page.revision
    while page.more:
        page = await read(Scan(page.records[-1].key + b"\0"), Scanned)
        mirror.fill(page.records)
    new = await replay_through(read, Replay(0), page.revision)
    former = await replay_through(read, Replay(new.lost_before, former=True), new.through)
    if (oldest := max(new.lost_before, former.lost_before)) > first_revision:
        return None
    # With a full history, each of these steps would delay the renewals by up to a second.
    await asyncio.to_thread(mirror.rewind, oldest, new.records, former.records)
    await asyncio.to_thread(mirror.apply, new.records, new.through, new.history_bytes)
    return mirror


async def replay_through(read: Reader, query: Replay, revision: int) -> Replayed:
    """Return the changes up to at least `revision` as one answer, which has only whole revisions."""
    records: list[Record] = []
    lost_before = 0
    while True:
        found = await read(query, Replayed)
        if found.lost_before:
            records, lost_before = [], found.lost_before
        records += found.records
        if found.through >= revision and not found.skip:
            return replace(found, records=records, lost_before=lost_before)
        query = Replay(found.through, found.skip, query.former)
