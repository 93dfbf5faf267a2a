"""raftctl kv list."""

from collections.abc import Iterator
from typing import Annotated, Any, Final

from msgspec.structs import replace

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.output.report import Column, Report, StreamedList
from raftctl.output.text import bytes_field, escape_key, human_duration
from raftctl.store.paging import count_keys, read_parts, read_with_ttls
from raftctl.store.requests import CONSISTENCY, resolve_prefix, same_looking_key, similar_key
from raftctl.store.revisions import REVISION, require_leader
from raftctl.store.values import HEX, ValueCells, decode_key, pair_record
from raftnode.client.deadline import Deadline
from raftnode.command_line.command import Arg, Opt
from raftnode.wire import kv

_Cells = tuple[str | None, str | None]
"""A key's TTL and lease in a table."""
_Row = tuple[kv.KeyValue, _Cells]
_UNKNOWN: Final[_Cells] = None, None


@command("kv list", connects=True)
def list_keys(
    ctx: CommandContext,
    prefix: Annotated[str, Arg("PREFIX", "The key prefix; omit it for all keys.")] = "",
    *,
    start: Annotated[str, Opt("--start", "Begin at this key, or at the next one if it does not exist.", "KEY")] = "",
    limit: Annotated[int | None, Opt("--limit", "List at most N keys.", "N")] = None,
    keys_only: Annotated[bool, Opt("--keys-only", "List only the keys.")] = False,
    count: Annotated[bool, Opt("--count", "Print only the number of keys.")] = False,
    revision: Annotated[int | None, REVISION] = None,
    hex_: Annotated[bool, HEX] = False,
    consistency: Annotated[str, CONSISTENCY] = "linearizable",
) -> None:
    """List keys in byte order, with their values.

    A table shows at most the first 256 bytes of a value, then its length; JSON has all of it. -o wide adds each
    key's full TTL and its lease, except with --consistency local.

    All pages of 1,000 keys show one revision, or the command exits with 3: see READS in raft-operations(7).

    It also exits with 3 if --revision is in the future, or no longer in the history.

    Example: raftctl kv list users/ --limit 20
    """
    wanted, first = (decode_key(text, hex_=hex_) if text else b"" for text in (prefix, start))
    if revision is not None:
        require_leader(consistency)
    # If only the names are printed, the values are not fetched.
    query = kv.List(wanted, first, keys_only=keys_only or ctx.output.format == "name", revision=revision)
    if count:
        _print_count(ctx, query, limit, consistency, hex_=hex_)
        return
    show = bytes.hex if hex_ else escape_key
    columns = [
        Column("KEY"),
        *([] if keys_only else [Column("VALUE")]),
        Column("REVISION"),
        Column("VERSION", True),
        Column("TTL", True),
        Column("LEASE", True),
    ]
    values = ValueCells(ctx, hex_=hex_)

    def cells(item: kv.KeyValue, expiry: _Cells) -> list[str | None]:
        value = [] if keys_only else [values.show(item.value)]
        return [show(item.key), *value, str(item.mod_revision), str(item.version), *expiry]

    listing = StreamedList[_Row](
        Report("kv.list", {"items": []}, columns=columns, items="items", item_schema="kv.item"),
        record=lambda row: _record(row[0], keys_only=keys_only),
        row=lambda row: cells(*row),
        name=lambda row: show(row[0].key),
    )
    parts = _listed(ctx, query, limit, consistency, hex_=hex_)
    if ctx.output.emit_list(listing, parts):
        values.note()


def _record(item: kv.KeyValue, *, keys_only: bool) -> dict[str, Any]:
    record = pair_record(item)
    return {name: field for name, field in record.items() if not (keys_only and name.startswith("value"))}


def _listed(
    ctx: CommandContext, query: kv.List, limit: int | None, consistency: str, *, hex_: bool
) -> Iterator[list[_Row]]:
    """Give the keys part by part, and say if there are none. Raises CommandError."""
    if limit == 0:
        return
    is_empty, shows_ttls = True, ctx.output.format == "wide" and consistency != "local"
    with ctx.cluster() as cluster:
        query = _resolved(cluster, query, consistency, hex_=hex_)
        for part in read_parts(ctx, cluster, query, limit, consistency, ctx.output.pipe):
            if part.items:
                is_empty = False
                ttls = _ttl_cells(ctx, cluster, query.prefix, part) if shows_ttls else {}
                yield [(item, ttls.get((item.key, item.mod_revision), _UNKNOWN)) for item in part.items]
            del part
    if query.prefix and is_empty and not query.start:
        if query.revision:
            ctx.note(f"no key began with '{escape_key(query.prefix)}' at revision {query.revision}")
        else:
            _note_nothing_found(ctx, query.prefix)


def _ttl_cells(
    ctx: CommandContext, cluster: Cluster, prefix: bytes, part: kv.ListResult
) -> dict[tuple[bytes, int], _Cells]:
    """Return the cells for a part of the list, by key and revision. Raises CommandError."""
    cluster.deadline = Deadline(ctx.timeout)
    query = kv.List(prefix, part.items[0].key, len(part.items), True, part.revision)
    found = read_with_ttls(cluster, query, kv.ListResult)
    return {
        (item.key, item.mod_revision): (human_duration(ms / 1000) if ms else "none", f"{lease:x}" if lease else None)
        for item, ms, lease in zip(found.result.items, found.ttls_ms, found.leases, strict=True)
    }


def _resolved(cluster: Cluster, query: kv.List, consistency: str, *, hex_: bool) -> kv.List:
    words = query.prefix, query.start
    prefix, start = (resolve_prefix(cluster, word, consistency, hex_=hex_, revision=query.revision) for word in words)
    return replace(query, prefix=prefix, start=start)


def _print_count(ctx: CommandContext, query: kv.List, limit: int | None, consistency: str, *, hex_: bool) -> None:
    with ctx.cluster() as cluster:
        query = _resolved(cluster, query, consistency, hex_=hex_)
        count, revision = count_keys(ctx, cluster, query, consistency, limit=limit)
    record = {**bytes_field("prefix", query.prefix), "count": count, "revision": revision}
    ctx.output.emit(Report("kv.count", record, str(count), names=[str(count)]))


def _note_nothing_found(ctx: CommandContext, prefix: bytes) -> None:
    hint = ""
    if (other := same_looking_key(ctx, prefix, prefix=True)) is not None:
        hint = f"; '{escape_key(other)}' differs only in how its accents are composed"
    elif (near := similar_key(ctx, prefix, prefix=True)) is not None:
        hint = f"; did you mean '{near}'?"
    ctx.note(f"no key begins with '{escape_key(prefix)}'{hint}")
