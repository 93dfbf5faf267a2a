"""raftctl kv import."""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Annotated, Any

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.exports.export_file import ExportReader, NotAsWritten
from raftctl.exports.import_formats import READERS, EtcdReader, FormatReader, recognize
from raftctl.exports.import_selection import Selection
from raftctl.exports.import_writes import Importer
from raftctl.exports.input_file import InputFile, open_input
from raftctl.output.report import Report
from raftctl.output.text import escape_key
from raftctl.store.pipeline import Pipeline
from raftctl.store.requests import DRY_RUN
from raftctl.store.values import decode_text
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConflictError, UsageError
from raftnode.command_line.command import Arg, Opt
from raftnode.wire.counted import counted
lazy from raftctl.exports.json_stream import WrongFormat
lazy from raftctl.recovery.dated_id import SHORT

FORMAT = Opt("--format", "The file's format. For an edited export, use jsonl.", "WORD", ("export", *READERS))
FROM = Opt("--from", "Import only keys with this prefix.", "PREFIX", default_text="the export's prefix")
TO = Opt("--to", "Replace that prefix with this one.", "PREFIX")
EXPIRING = Opt(
    "--expiring",
    "What to do with keys that have a TTL. For such keys in the file, keep restarts the TTL, skip leaves them "
    "out, and permanent imports them without a TTL.",
    "WORD",
    ("keep", "skip", "permanent"),
)
OVERWRITE_EXPIRING = Opt(
    "--overwrite-expiring",
    "Also write held locks and leased keys.",
)


@command("kv import", connects=True, timeout=30.0)
def import_(
    ctx: CommandContext,
    file: Annotated[str, Arg("FILE", "An export, or a file in another --format; - is standard input.")],
    *,
    format_: Annotated[str, FORMAT] = "export",
    from_: Annotated[str | None, FROM] = None,
    to: Annotated[str | None, TO] = None,
    if_absent: Annotated[bool, Opt("--if-absent", "Leave existing keys as they are.")] = False,
    expiring: Annotated[str, EXPIRING] = "keep",
    overwrite_expiring: Annotated[bool, OVERWRITE_EXPIRING] = False,
    hex_: Annotated[bool, Opt("--hex", "The prefixes are given in hexadecimal.")] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Import keys from an export, or from a file of Consul, etcd or another program. Other keys are not changed.

    The whole file is validated first; a pipe is buffered in TMPDIR. Nothing is written if your credentials do not allow
    one of the keys, or if the file is invalid (exit code 3). That includes an export that was truncated, modified or
    written by a later version. Files must be UTF-8, and may have CRLF line endings. Nothing is written either if the
    keys do not fit into the quota (exit code 6).

    Consul's locks and etcd's leases need --expiring skip or permanent. Unlike an export, these formats have no
    checksums, and allow no duplicate key:

    - consul: The output of `consul kv export`. A folder is a key with an empty value. Flags are dropped with a warning.
    - etcd: The output of `etcdctl get --prefix PREFIX -w json`, or a response of /v3/kv/range. It is refused if it has
      only keys, or if a limit has truncated it. If etcd's revision is above the cluster's, a warning says what to do,
      and JSON has revision_falls_from.
    - json: One object, such as {"a/1": "x", "a/2": 5}. Numbers, true and false are stored as they are written. Null,
      arrays and objects are refused. The output of `kv list -o json` is also read.
    - jsonl: An object for each key, with the fields of an export: key or key_b64, value or value_b64, and optionally
      ttl_ms. This reads an export that you have edited, and `kv list -o jsonl`. A list has no TTLs, so its new keys are
      permanent, even locks.

    A key gets the TTL that the file records. An export records it for each key, so a permanent key comes back
    permanent. In other files, only a line with ttl_ms does. Without that, an existing key keeps its TTL.

    The keys are written in batches, so other clients can see a partial import. Keys that are already equal are not
    written, unless the file has a TTL for them. So if an import stops, run it again.

    Held locks and slots are skipped, and a key that has a lease in the cluster is not written. If such a leased key
    needs another value, or should be permanent, the exit code is 8. --overwrite-expiring writes them all, and detaches
    the leased keys. A lock can then get a second holder.

    In JSON, held_locks counts the skipped locks, unchanged_expiring the unchanged keys with a TTL, and still_expiring
    the keys that keep their TTL because the file records none.

    An import creates no leases: a key that was exported with a lease gets that lease's TTL. The gateways' own keys are
    skipped.

    Only keys with a TTL raise the cluster's feature level.

    Example: raftctl kv import users.jsonl --from users/ --to old/users/
    """
    if if_absent and overwrite_expiring:
        raise UsageError(
            "--if-absent and --overwrite-expiring cannot be used together",
            "--if-absent never overwrites a key",
            "use only one of them",
        )
    old, new = (None if text is None else decode_text(text, hex_=hex_, what="prefix") for text in (from_, to))
    with open_input(file) as source:
        with _name_format(ctx, source, format_):
            reader = ExportReader(source) if format_ == "export" else READERS[format_](source)
            chosen = Selection(reader, old, new, expiring)
            chosen.check(ctx)
        if isinstance(reader, FormatReader) and reader.warning:
            ctx.output.warn(f"warning: {reader.warning}")
        if chosen.marked and expiring == "keep":
            first = escape_key(min(chosen.marked))
            ctx.output.warn(
                f"warning: the file marks {counted(len(chosen.marked), 'key')} as leased; first: '{first}'",
                "such a key gets the TTL of its lease, or is skipped if the lease had ended",
            )
        with ctx.cluster() as cluster, closing(Pipeline(ctx, cluster)) as pipeline:
            run = Importer(
                ctx,
                cluster,
                pipeline,
                if_absent=if_absent,
                overwrite_expiring=overwrite_expiring,
                permanent=expiring == "permanent",
                dry_run=dry_run,
            )
            former = reader.source_revision if isinstance(reader, EtcdReader) else 0
            present = cluster.leader_status(ctx.timeout).commit_index if former else 0
            run.write_all(chosen)
    locks, left_alone = run.held_locks.count, run.unchanged_expiring
    unchanged, skipped = run.seen - run.written - locks, chosen.skipped + locks
    counts: dict[str, Any] = {
        "written": run.written,
        "unchanged": unchanged,
        "unchanged_expiring": left_alone,
        "skipped": skipped,
    }
    if former > present:
        counts["revision_falls_from"] = former
        _warn_of_lower_revisions(ctx, former, present)
    if locks:
        counts["held_locks"] = locks
        first = escape_key(run.held_locks.first)
        ctx.output.warn(f"warning: the import skips {counted(locks, 'held lock')}; first: '{first}'")
    text = f"{counted(run.written, 'key')} {'to write' if dry_run else 'written'}, {unchanged} unchanged"
    text += f" ({left_alone} with a TTL)" if left_alone else ""
    text += f", {skipped} skipped" if skipped else ""
    if run.still_expiring:
        counts["still_expiring"] = run.still_expiring
        text += f"; kept the TTL of {counted(run.still_expiring, 'key')}"
    ctx.output.emit(Report("kv.import", *ctx.changed(run.written > 0, text, **counts, export_revision=reader.revision)))
    if (keys := run.stale).count:
        raise ConflictError(
            f"the import leaves {counted(keys.count, 'key')} with an old TTL or value",
            f"such a key has a lease, or may be a lock; first: '{escape_key(keys.first)}'",
            "if none of them is a lock, overwrite them: " + ctx.command_line(overwrite_expiring=True),
        )


def _warn_of_lower_revisions(ctx: CommandContext, former: int, present: int) -> None:
    step = advise("once the keys are imported, raise them with a backup and a restore", "snapshot save moved.snap")
    if former < SHORT.index_at(time.time()):
        tls = ["--tls"] if ctx.target.credentials else []
        step += advise("; then, for a deployed cluster", "deploy cluster.toml --restore moved.snap")
        step += advise(
            "; or for a local one, create its successor", "cluster init from-etcd --restore moved.snap", *tls
        )
    else:
        step += f", then restore it by hand with --skip-indexes {former}"
    ctx.output.warn(
        f"warning: revisions fall from {former} in etcd to {present} here, so a watch that resumes misses changes",
        ctx.render(step),
        "see MOVE FROM ETCD in raftnode-gateway(7)",
    )


@contextmanager
def _name_format(ctx: CommandContext, source: InputFile, given: str) -> Iterator[None]:
    """If the block refuses a file that another --format would read, put that command into the error."""
    try:
        yield
    except (NotAsWritten, WrongFormat) as error:
        found, description = recognize(source) or ("", "")
        if given != "export":
            if found not in ("", given) and (found, given) != ("export", "jsonl"):
                error.next_step += f"; if it is {description}, run: " + ctx.command_line(format_=found)
        elif found == "export":
            error.next_step += "; if you edited it on purpose: " + ctx.command_line(format_="jsonl")
        elif found:
            again = "specify its format: " + ctx.command_line(format_=found)
            raise WrongFormat(f"{source.name} is not an export", f"it looks like {description}", again) from error
        else:
            error.next_step = f"for other data, pass --format {'|'.join(READERS)}; or " + error.next_step
        raise
