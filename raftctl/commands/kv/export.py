"""raftctl kv export."""

from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.exports.export_sources import Exporter, snapshot_file
from raftctl.log.moment import AT, require_one
from raftctl.output.output import note
from raftctl.output.text import escape_key
from raftctl.store.requests import resolve_prefix
from raftctl.store.revisions import REVISION
from raftctl.store.values import decode_key
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import UsageError
from raftnode.command_line.command import Arg, Opt
from raftnode.wire.counted import counted
lazy from raftctl.cli.time_range import chosen_moment
lazy from raftctl.exports.export_past import PastExport
lazy from raftctl.snapshots.files import name_of

THROUGH = Opt("--through", "Also apply the puts up to this revision, but no deletions.", "N")
SNAPSHOT = Opt("--snapshot", "Read this snapshot instead of asking nodes; - is standard input.", "SNAPSHOT")


@command("kv export", connects=True, timeout=30.0)
def export(
    ctx: CommandContext,
    prefix: Annotated[str, Arg("PREFIX", "The key prefix; omit it for all keys.")] = "",
    *,
    snapshot: Annotated[str | None, SNAPSHOT] = None,
    at: Annotated[str | None, AT] = None,
    revision: Annotated[int | None, REVISION] = None,
    through: Annotated[int | None, THROUGH] = None,
    skip_leased: Annotated[bool, Opt("--skip-leased", "Leave out the keys that have a lease.")] = False,
    hex_: Annotated[bool, Opt("--hex", "The prefix is given in hexadecimal.")] = False,
) -> None:
    """Export the keys and values of one revision to standard output. `kv import` reads them.

    Each line is a JSON object. The first has the cluster's id and the prefix. The last has the revision, and the
    SHA-256 of the lines before it. The lines between them have these fields:

    - key, value: Text. For other bytes, the fields are key_b64 and value_b64.
    - ttl_ms: The key's full TTL in milliseconds, if it has one. A leased key has the TTL of its lease.
    - op, revision: Only if the key was changed during the export: put or delete. A key's last line counts.
    - crc: The CRC-32 of the line up to this field.

    Clients may write during the export, and the leader may change. If the nodes discard changes that the export still
    needs, it exits with 3 and omits the last line, so that the file cannot be imported.

    No client renews an imported key, which is unsafe for etcd's locks: leave them out with --skip-leased.

    To follow the keys from there, pass the last line's revision to `kv watch --after`.

    For --at and --revision, see READ AN EARLIER STATE in raft-operations(7).

    Example: raftctl kv export users/ >users.jsonl
    """
    if ctx.common["output"] not in (None, "json", "jsonl"):
        raise UsageError(
            f"an export cannot have the format {ctx.output.format}",
            "it consists of JSON lines",
            advise("omit -o; for other formats, use", "kv list"),
        )
    require_one(revision=revision, snapshot=snapshot, at=at)
    time = None if at is None else chosen_moment(ctx, at)
    if through is not None and (revision is None or through < revision):
        why = "the two are the ends of a range of revisions"
        raise UsageError(
            f"--through needs a --revision up to {through}", why, "pass such a revision, or omit --through"
        )
    wanted = decode_key(prefix, hex_=hex_) if prefix else b""
    exporter = Exporter(ctx, ctx.output.emit_bytes, skip_leased=skip_leased)
    if snapshot is not None:
        with snapshot_file(snapshot) as file:
            exporter.from_snapshot(file, name_of(snapshot), wanted)
    elif revision is None and time is None:
        with ctx.cluster() as cluster:
            exporter.from_present(cluster, resolve_prefix(cluster, wanted, "linearizable", hex_=hex_))
    else:
        with ctx.cluster() as cluster:
            past = PastExport(ctx, cluster, exporter, wanted, hex_=hex_)
            revision = revision or past.revision_at(time or 0.0)
            note(f"exported {past.write(revision, through or revision)}")
    if exporter.skipped:
        note(
            f"the export leaves out {counted(exporter.skipped, 'key')} with {'a' if skip_leased else 'an ended'} lease"
        )
    elif wanted and not exporter.writer.keys:
        ctx.note(f"no key begins with '{escape_key(wanted)}'" + (f" at revision {revision}" if revision else ""))
