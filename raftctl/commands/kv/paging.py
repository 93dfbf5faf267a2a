"""Reads the keys of a prefix part by part, all at one revision if the nodes still know it."""

from collections.abc import Iterator
from typing import Final, TypeVar, cast

from raftctl.cli.context import CommandContext
from raftctl.cluster import Cluster
from raftctl.commands.kv.store import check_complete, read
from raftctl.output.output import note
from raftnode.cli_common.errors import UsageError
from raftnode.client.deadline import Deadline
from raftnode.client.errors import Refused
from raftnode.wire import kv
from raftnode.wire.client import ErrorCode
from raftnode.wire.counted import counted

L = TypeVar("L", kv.ListResult, kv.ChangesResult)

PAGE: Final = 1000
"""How many keys are read at once."""


def count_keys(
    ctx: CommandContext, cluster: Cluster, prefix: bytes, start: bytes, consistency: str, *, limit: int | None
) -> tuple[int, int]:
    """Return the number of keys with a prefix, at most `limit`, and the revision. Raises CommandError."""
    progress = ctx.progress()
    count = revision = 0
    for part in read_parts(ctx, cluster, kv.List(prefix, start, keys_only=True), limit, consistency):
        count, revision = count + len(part.items), part.revision
        progress(f"counting: {counted(count, 'key')}")
    return count, revision


def read_parts(
    ctx: CommandContext, cluster: Cluster, query: kv.List, limit: int | None, consistency: str
) -> Iterator[kv.ListResult]:
    """Give the keys of a query part by part, each under its own deadline. Raises CommandError."""
    start, count, unapplied, more = query.start, 0, 0, True
    states = _States(cluster, query.prefix, consistency)
    while more and count != limit:
        cluster.deadline = Deadline(ctx.timeout)
        size = PAGE if limit is None else min(PAGE, limit - count)
        is_alone = not count and size == limit
        asked = kv.List(query.prefix, start, size, query.keys_only, None if is_alone else states.latest)
        part, lacks = read(cluster, asked, kv.ListResult, consistency)
        states.add(part.revision)
        unapplied, more = max(unapplied, lacks), part.more
        if part.items:
            count += len(part.items)
            start = part.items[-1].key + b"\0"
        yield part
        # Free this part's memory before the next one arrives.
        del part
    check_complete(ctx, unapplied, found=count > 0)
    if states.first != states.last:
        # Also for programs.
        note(f"keys changed while they were read: the list begins at revision {states.first} and ends at {states.last}")


class _States:
    """The revisions at which the parts of a list were read."""

    def __init__(self, cluster: Cluster, prefix: bytes, consistency: str) -> None:
        self._cluster = cluster
        self._prefix = prefix
        self._consistency = consistency
        self.first = 0
        self.last = 0
        """The revisions of the first state and of the last one that is different."""
        self.latest = 0
        """The revision of the last part; 0 before the first one."""

    def add(self, revision: int) -> None:
        """Take in the revision of the next part. Raises CommandError."""
        if not self.latest:
            self.first = self.last = revision
        elif revision != self.latest and self._may_differ(revision):
            self.last = revision
        self.latest = revision

    def _may_differ(self, revision: int) -> bool:
        """Return whether the keys may have changed between the last part and this one."""
        changes, _ = read(
            self._cluster, kv.Changes(self._prefix, self.latest, limit=1), kv.ChangesResult, self._consistency
        )
        return revision < self.latest or bool(changes.changes or changes.lost_before) or changes.through < revision


def read_with_ttls(cluster: Cluster, query: kv.List | kv.Changes, expected: type[L]) -> tuple[L, list[int], int]:
    """Return a result, each key's time to live in ms or 0, and a revision for these times. Raises CommandError."""
    try:
        found, _ = read(cluster, kv.WithTtls(query), kv.TtlsResult, "linearizable")
    except UsageError as error:
        if not isinstance(error.__cause__, Refused) or error.__cause__.code is not ErrorCode.BAD_REQUEST:
            raise
        # The leader runs an earlier version, so no key has a time to live.
        plain, _ = read(cluster, query, expected, "linearizable")
        if isinstance(plain, kv.ListResult):
            return plain, [0] * len(plain.items), plain.revision
        return plain, [0] * len(plain.changes), plain.through
    return cast(L, found.result), found.ttls_ms, found.revision
