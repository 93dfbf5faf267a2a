"""raftctl kv export."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Annotated, Final

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cluster import Cluster
from raftctl.commands.kv.export_file import ExportWriter, Item
from raftctl.commands.kv.input_file import Copy
from raftctl.commands.kv.paging import read_with_ttls
from raftctl.commands.kv.store import resolve_prefix
from raftctl.commands.kv.values import decode_key
from raftctl.commands.snapshot.files import opened, read_snapshot, read_standard_input
from raftctl.offline.snapshot_contents import keys_needed, read_ttls, store_parts
from raftctl.output.text import escape_key
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConditionFalse, UsageError
from raftnode.client.deadline import Deadline
from raftnode.wire import kv
from raftnode.wire.counted import counted
from raftnode.wire.leases import lease_named
from raftnode.wire.replay import Record
from raftnode.wire.snapshot import KvBatch

PART_KEYS: Final = 2000
"""How many keys are read at once. The leader does nothing else in that time."""

SNAPSHOT = Opt("--snapshot", "Read this snapshot instead of asking nodes; - is standard input.", "SNAPSHOT")


@command("kv export", connects=True, timeout=30.0)
def export(
    ctx: CommandContext,
    prefix: Annotated[str, Arg("PREFIX", "The key prefix; omit it for all keys.")] = "",
    *,
    snapshot: Annotated[str | None, SNAPSHOT] = None,
    hex_: Annotated[bool, Opt("--hex", "The prefix is given in hexadecimal.")] = False,
) -> None:
    """Export the keys and values of one revision to standard output. `kv import` reads them.

    Each line is a JSON object. The first has the cluster's id and the prefix. The last has the revision, and the
    SHA-256 of the lines before it. The lines between them have these fields:

    - key, value: Text. For other bytes, the fields are key_b64 and value_b64.
    - ttl_ms: The key's full TTL in milliseconds, if it has one.
    - op, revision: Only if the key was changed during the export: put or delete. A key's last line counts.
    - crc: The CRC-32 of the line up to this field.

    Clients may write during the export, and the leader may change. If the nodes discard changes that the export still
    needs, it exits with 3 and omits the last line, so that the file cannot be imported. --timeout is for each request.

    To follow the keys from there, pass the last line's revision to `kv watch --after`.

    Example: raftctl kv export users/ >users.jsonl
    """
    if ctx.common["output"] not in (None, "json", "jsonl"):
        raise UsageError(
            f"an export cannot have the format {ctx.output.format}",
            "it consists of JSON lines",
            advise("omit -o; for other formats, use", "kv list"),
        )
    wanted = decode_key(prefix, hex_=hex_) if prefix else b""
    writer = ExportWriter(ctx.output.emit_bytes)
    if snapshot is not None:
        with _as_file(snapshot) as file:
            _from_snapshot(ctx, file, "standard input" if snapshot == "-" else file, wanted, writer)
    else:
        with ctx.cluster() as cluster:
            _from_cluster(ctx, cluster, resolve_prefix(cluster, wanted, "linearizable", hex_=hex_), writer)
    if wanted and not writer.keys:
        ctx.note(f"no key begins with '{escape_key(wanted)}'")


def _from_cluster(ctx: CommandContext, cluster: Cluster, prefix: bytes, writer: ExportWriter) -> None:
    """Write the keys part by part. After each part, write the changes of all keys that were read so far.

    So the lines always give one state of those keys, and the nodes need only remember the changes during one part.
    """
    progress = ctx.progress()
    start, through, more = b"", 0, True
    while more:
        cluster.deadline = Deadline(ctx.timeout)
        part, ttls_ms, listed = read_with_ttls(cluster, kv.List(prefix, start, PART_KEYS), kv.ListResult)
        if not start:
            writer.begin(cluster.cluster_id, prefix)
            through = listed
        writer.add(Item(item.key, item.value, ttl_ms) for item, ttl_ms in zip(part.items, ttls_ms, strict=True))
        more, newest = part.more, listed
        following = part.items[-1].key + b"\0" if more else b""
        del part
        # A time to live may belong to a later change than the one that it came with. So read up to the newest.
        while through < newest:
            query = kv.Changes(prefix, through, kv.LIST_ITEMS_MAX)
            cluster.deadline = Deadline(ctx.timeout)
            found, ttls_ms, revision = read_with_ttls(cluster, query, kv.ChangesResult)
            if found.lost_before > through:
                raise _forgotten(through, found.lost_before)
            writer.add(
                Item(change.key, change.value, 0 if change.value is None else ttl_ms, change.revision)
                for change, ttl_ms in zip(found.changes, ttls_ms, strict=True)
                if change.key < start or (change.revision > listed and (not more or change.key < following))
            )
            through, newest = found.through, max(newest, revision)
        start = following
        progress(f"exporting: {counted(writer.keys, 'key')}")
    writer.end(through)


def _forgotten(after: int, through: int) -> ConditionFalse:
    return ConditionFalse(
        "the export is incomplete: the nodes have discarded changes that were made while it ran",
        f"revisions {after + 1} to {through}; too much was written, the output was read too slowly, or nodes restarted",
        advise("export again, into a file; or save a snapshot, and run", "kv export --snapshot SNAPSHOT"),
        code="E_INCOMPLETE",
    )


@contextmanager
def _as_file(snapshot: str) -> Iterator[str]:
    """Give the path of a snapshot, which is read several times."""
    if snapshot != "-":
        yield snapshot
        return
    with closing(Copy()) as copy:
        # The copy stops at the first wrong block.
        read_standard_input(copy=copy.append)
        yield f"/proc/self/fd/{copy.descriptor}"


def _from_snapshot(ctx: CommandContext, file: str, name: str, prefix: bytes, writer: ExportWriter) -> None:
    checked = read_snapshot(ctx, file)
    if machine := checked.contents.machine:
        raise keys_needed(name, machine, "use a snapshot of the key-value store")
    progress = ctx.progress()
    writer.begin(checked.stored.cluster_id, prefix)
    leases: dict[int, int] = {}
    if checked.contents.leases:
        with opened(file) as (_, chunks):
            leases = {lease: ttl_ms for name, ttl_ms in read_ttls(chunks) if (lease := lease_named(name))}
    # The times follow all keys, in the same order. A second reader has each at hand when its key comes.
    with opened(file) as (_, chunks), opened(file) as (_, ahead):
        times = read_ttls(ahead)
        expiring = next(times, None)
        for records in _batches(chunks):
            for record in records:
                ttl_ms = leases.get(record.lease, 0)
                while expiring is not None and expiring[0] < record.key:
                    expiring = next(times, None)
                if expiring is not None and expiring[0] == record.key:
                    ttl_ms, expiring = expiring[1], next(times, None)
                if record.key.startswith(prefix):
                    writer.add((Item(record.key, record.value, ttl_ms),))
            progress(f"exporting: {counted(writer.keys, 'key')}")
    writer.end(checked.contents.revision)


def _batches(chunks: Iterator[bytes]) -> Iterator[list[Record]]:
    """Give the keys of a snapshot that was checked."""
    return (part.records for part in store_parts(chunks) if isinstance(part, KvBatch))
