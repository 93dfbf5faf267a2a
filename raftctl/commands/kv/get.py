"""raftctl kv get."""

import sys
from typing import Annotated

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.commands.kv.store import CONSISTENCY, check_complete, no_such_key, read, resolve_key
from raftctl.commands.kv.values import HEX, decode_key, get_command, pair_record
from raftctl.output.text import escape_bytes, escape_key
from raftnode.config.errors import NotFound, UsageError
from raftnode.wire import one_key


@command("kv get", connects=True)
def get(
    ctx: CommandContext,
    key: Annotated[str, Arg("KEY", "The key.")],
    *,
    revision: Annotated[int | None, Opt("--revision", "The value that the key had at this revision.", "N")] = None,
    raw: Annotated[bool, Opt("--raw", "Write the value's bytes as they are, without a line end.")] = False,
    hex_: Annotated[bool, HEX] = False,
    consistency: Annotated[str, CONSISTENCY] = "linearizable",
) -> None:
    """Print a key's value. If the key does not exist, the exit code is 3.

    The value is printed on one line, with escapes; --raw writes exactly its bytes. KEY may also be written as `raftctl
    kv list` prints it.

    With --revision, the exit code is also 3 if that value is no longer known: see `raftctl kv history`.

    Example: raftctl kv get greeting --raw >file
    """
    if raw and hex_:
        raise UsageError("--raw and --hex exclude each other", "both say how it is printed", "leave one of them out")
    if revision is None:
        item = _present(ctx, key, consistency, hex_=hex_)
    else:
        from raftctl.commands.kv.earlier import earlier_write

        item = earlier_write(ctx, key, revision, consistency, hex_=hex_)
    if raw:
        ctx.output.emit_bytes(item.value)
        return
    shown = item.value.hex() if hex_ else escape_bytes(item.value)
    if ctx.output.format == "table":
        ctx.output.emit_text(shown)
    else:
        _emit_report(ctx, item, shown)
    is_shown = ctx.output.format in ("table", "wide")
    if is_shown and not hex_ and not sys.stdout.isatty() and shown.encode() != item.value:
        ctx.note("the value is printed with escapes, on one line; to write its own bytes, add --raw")


def _present(ctx: CommandContext, key: str, consistency: str, *, hex_: bool) -> one_key.KeyValue:
    """Return the key as it is now. Raises CommandError."""
    wanted = decode_key(key, hex_=hex_)
    with ctx.cluster() as cluster:
        wanted = resolve_key(cluster, wanted, consistency, hex_=hex_)
        result, unapplied = read(cluster, one_key.Get(wanted), one_key.GetResult, consistency)
    item = result.item
    check_complete(ctx, unapplied, found=item is not None)
    if item is None and consistency == "local":
        raise NotFound(
            f"the node that answered has no key '{escape_key(wanted)}'",
            f"at revision {result.revision}; a local read may lack newer writes",
            f"ask the leader: {get_command(wanted)}",
        )
    if item is None:
        raise no_such_key(ctx, wanted, result.revision, "see which there are: raftctl kv list --keys-only")
    return item


def _emit_report(ctx: CommandContext, item: one_key.KeyValue, shown: str) -> None:
    # Loaded here because it takes time, and most calls print only the value.
    from raftctl.output.report import Column, Report

    key = escape_key(item.key)
    columns = [Column(name) for name in ("KEY", "VALUE", "REVISION", "CREATED", "VERSION")]
    since = (str(item.create_revision), str(item.version)) if item.version else (None, None)
    row = [key, shown, str(item.mod_revision), *since]
    ctx.output.emit(Report("kv.get", pair_record(item), columns=columns, rows=[row], names=[key]))
