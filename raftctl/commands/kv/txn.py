"""raftctl kv txn."""

from typing import Annotated, Any, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.commands.kv.txn_lines import Word, words_of
from raftctl.commands.kv.txn_words import transaction
from raftctl.output.report import Column, Report
from raftctl.output.text import escape_key
from raftctl.store.requests import DRY_RUN, write
from raftctl.store.values import HEX, ValueCells, get_command, key_record, pair_record, standard_input
from raftnode.cli_common.errors import ConflictError
from raftnode.command_line.command import Arg
from raftnode.wire import kv
from raftnode.wire.counted import counted

Result = kv.PutResult | kv.DeleteResult | kv.IncrementResult | kv.GetResult

HINTS_MAX: Final = 3
"""For how many keys of conditions an error shows a command."""


@command("kv txn", connects=True)
def txn(
    ctx: CommandContext,
    words: Annotated[
        tuple[str, ...],
        Arg(
            "WORD",
            "[if CONDITION {and CONDITION} then] {OPERATION} [else {OPERATION}], or - for standard input. "
            "Put -- before the first word if a later one begins with a dash.",
        ),
    ],
    *,
    hex_: Annotated[bool, HEX] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Change several keys atomically, if conditions are true. Conditions: KEY = VALUE, KEY absent, KEY revision N, KEY
    created N. Operations: put KEY VALUE, put-ttl KEY VALUE DURATION, delete KEY, incr KEY, add KEY N, get KEY.

    If all conditions are true, the operations after `then` run, and the exit code is 0. Otherwise, those after `else`
    run, and the exit code is 8. All changes have one revision. If one operation fails, nothing changes.

    - KEY revision N: The key's last write has this revision.
    - KEY created N: The key was created at this revision. For a lock, that is the holder's token.
    - put-ttl KEY VALUE DURATION: The same as `kv put --ttl`.
    - delete KEY: Remove the key, if it exists.
    - add KEY N: Add N, which may be negative. `incr` adds 1.
    - get KEY: Show the key as it was before the transaction.

    Each branch has at most 128 operations, writes a key at most once, and reads at most 64 KiB.

    On standard input, write one condition or operation per line, with `if` or `and` before a condition. A second
    one in a line is refused, because it may be a part of a value. Lines that begin with # are ignored.

    Quotes work as in bash, including $'...', but they cannot span lines, and nothing is expanded. In a script, quote
    keys and values with printf %q. Put JSON in single quotes: a word that begins with an unquoted { or [ and has quotes
    is refused.

    Example: raftctl kv txn if owner/17 absent then put owner/17 anna incr taken else get owner/17
    """
    change = transaction(words_of(standard_input()) if words == ("-",) else map(Word, words), hex_=hex_)
    first = (*change.when, *change.then)[0].key
    done = write(ctx, first, change, kv.Transacted, dry_run=dry_run or change.only_reads)
    ctx.output.emit(_report(ctx, change, done, hex_=hex_, dry_run=dry_run))
    if not done.held:
        effect = f"the operations after else {'would be' if dry_run else 'were'} done"
        raise ConflictError(
            "the condition is false" if len(change.when) == 1 else "at least one condition is false",
            effect if change.otherwise else "nothing was changed",
            _hint(change),
        )


def _hint(change: kv.Transact) -> str:
    """Return how to see the keys of the conditions. The answer does not say which condition failed."""
    keys = list(dict.fromkeys(condition.key for condition in change.when))
    hint = "check the current value: " + "; and: ".join(map(get_command, keys[:HINTS_MAX]))
    others = len(keys) - HINTS_MAX
    return f"{hint}; the conditions have {counted(others, 'other key')}" if others > 0 else hint


def _report(ctx: CommandContext, change: kv.Transact, done: kv.Transacted, *, hex_: bool, dry_run: bool) -> Report:
    show = bytes.hex if hex_ else escape_key
    values = ValueCells(ctx, hex_=hex_)
    pairs = list(zip(change.then if done.held else change.otherwise, done.results, strict=True))
    results = [_record(operation.key, result) for operation, result in pairs]
    changes = any(record["op"] in ("put", "incr") or record.get("deleted") for record in results)
    text = f"held: {'true' if done.held else 'false'}  revision {done.revision}"
    record, title = ctx.changed(changes, text, held=done.held, revision=done.revision, results=results)
    if dry_run:
        title += "\n  by a linearizable read; another write may still come first"
    rows = [
        [each["op"], show(operation.key), _cell(result, values)]
        for each, (operation, result) in zip(results, pairs, strict=True)
    ]
    columns = [Column("OP"), Column("KEY"), Column("RESULT")] if rows else []
    return Report("kv.txn", record, title, columns, rows, names=[show(operation.key) for operation, _ in pairs])


def _record(key: bytes, result: Result) -> dict[str, Any]:
    match result:
        case kv.PutResult():
            return {"op": "put", **key_record(key), "previous_revision": result.previous_revision}
        case kv.DeleteResult():
            return {"op": "delete", **key_record(key), "deleted": result.deleted}
        case kv.IncrementResult():
            return {"op": "incr", **key_record(key), "value": result.value}
    found = key_record(key) if result.item is None else pair_record(result.item)
    return {"op": "get", **found, "exists": result.item is not None}


def _cell(result: Result, values: ValueCells) -> str | None:
    match result:
        case kv.PutResult():
            return "replaced" if result.previous_revision else "created"
        case kv.DeleteResult():
            return "deleted" if result.deleted else "absent"
        case kv.IncrementResult():
            return str(result.value)
    return None if result.item is None else values.show(result.item.value)
