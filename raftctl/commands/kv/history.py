"""raftctl kv history."""

from typing import Annotated

from raftctl.cli.command import Arg, command
from raftctl.cli.context import CommandContext
from raftctl.commands.kv.revisions import forgotten, in_the_log, key_history
from raftctl.commands.kv.store import no_such_key
from raftctl.commands.kv.values import HEX, ValueCells, change_record, key_record
from raftctl.output.report import Column, Report
from raftctl.output.text import escape_key
from raftnode.cli_common.advice import advise


@command("kv history", connects=True)
def history(
    ctx: CommandContext, key: Annotated[str, Arg("KEY", "The key.")], *, hex_: Annotated[bool, HEX] = False
) -> None:
    """Show the recent changes of a key, oldest first. If none is known, the exit code is 3.

    Nodes keep only recent changes: see WATCHES AND HISTORY in raftnode-protocol(7). The write of the current value is
    always available. In JSON, `lost_before` is the revision up to which changes may be missing, or 0. The log may still
    have them: see `raftctl log tail --key KEY`.

    Example: raftctl kv history greeting
    """
    name, found = key_history(ctx, key, hex_=hex_)
    if not found.changes and not found.lost_before:
        raise no_such_key(ctx, name, found.revision, advise("list the keys", "kv list --keys-only"))
    if not found.changes:
        raise forgotten(f"there is no key '{escape_key(name)}', and it has no recorded changes", name, found)
    values = ValueCells(ctx, hex_=hex_)
    records = [change_record(change) for change in found.changes]
    rows = [
        [str(change.revision), record["op"], None if change.value is None else values.show(change.value)]
        for change, record in zip(found.changes, records, strict=True)
    ]
    data = {**key_record(name), "revision": found.revision, "lost_before": found.lost_before, "changes": records}
    columns = [Column("REVISION"), Column("OP"), Column("VALUE")]
    names = [str(change.revision) for change in found.changes]
    ctx.output.emit(Report("kv.history", data, "", columns, rows, "changes", "kv.change", names))
    values.note()
    if found.lost_before:
        ctx.note(f"changes up to revision {found.lost_before} are no longer available; " + in_the_log(name))
