"""raftctl kv put, delete, cas and incr."""

from functools import partial
from typing import Annotated, Any

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import YES
from raftctl.output.report import Report
from raftctl.output.text import duration, escape_key
from raftctl.store.requests import DRY_RUN, key_to_write, no_such_key, resolve_key, write
from raftctl.store.values import decode_key, decode_text, file_meant, key_record, take_value
from raftnode.cli_common.advice import ShellCommand, advise
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import quote
from raftnode.command_line.command import Arg, Opt
from raftnode.config.values import WHOLE_MAX
from raftnode.wire import kv
lazy from raftctl.commands.kv.delete_prefix import delete_prefix
lazy from raftctl.locks.environment import write_locked
lazy from raftnode.client.locks.fencing import KeyWrite

HEX_IN = Opt("--hex", "The key and the value are given in hexadecimal.")
HEX_KEY = Opt("--hex", "The key is given in hexadecimal.")
FILE = Opt("--file", "Read the value from a file; - is standard input.", "FILE")
EXPECTED = Opt("--expected-revision", "Require the key to be at this revision (0: it does not exist).", "N")
TTL = Opt(
    "--ttl", "Expire the key after this time, unless it is written again; 0 means never.", "DURATION", convert=duration
)
LOCKED = Opt("--locked", "Write only if the enclosing lock is still held.")


@command("kv put", connects=True)
def put(
    ctx: CommandContext,
    key: Annotated[str, Arg("KEY", "The key.")],
    value: Annotated[str | None, Arg("VALUE", "The value; or use --file.")] = None,
    *,
    file: Annotated[str | None, FILE] = None,
    hex_: Annotated[bool, HEX_IN] = False,
    expected_revision: Annotated[int | None, EXPECTED] = None,
    ttl: Annotated[float | None, TTL] = None,
    locked: Annotated[bool, LOCKED] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Set a key to a value, and print the new revision.

    If the condition is false, the exit code is 8.

    VALUE is stored as it is. Other tools read a file for - or @FILE, so these are refused if standard input is a
    pipe or a file, or if FILE exists. Use --file, also for such a text.

    A key keeps its time to live (TTL), and each write restarts it. But a write detaches a key from its lease.

    Example: raftctl kv put greeting hello
    """
    name = decode_key(key, hex_=hex_)
    content = take_value(value, file, hex_=hex_)
    _refuse_file_name(ctx, value)
    name = key_to_write(ctx, name, hex_=hex_, must_exist=bool(expected_revision))
    change: kv.Put | kv.PutExpiring = kv.Put(name, content, expected_revision)
    if ttl is not None:
        change = kv.PutExpiring(name, content, kv.whole_ms(ttl), expected_revision)
    result = _write(ctx, change, kv.PutResult, locked=locked, dry_run=dry_run)
    _emit(ctx, "kv.put", name, result.revision, dry_run=dry_run, previous_revision=result.previous_revision)


@command("kv delete", connects=True)
def delete(
    ctx: CommandContext,
    key: Annotated[str, Arg("KEY", "The key.")],
    *,
    prefix: Annotated[bool, Opt("--prefix", "Remove all keys that begin with KEY.")] = False,
    all_: Annotated[bool, Opt("--all", "Allow an empty prefix, which spares only the gateways' keys.")] = False,
    yes: Annotated[bool, YES] = False,
    if_exists: Annotated[bool, Opt("--if-exists", "Do not fail if the key does not exist.")] = False,
    expected_revision: Annotated[int | None, EXPECTED] = None,
    hex_: Annotated[bool, HEX_KEY] = False,
    locked: Annotated[bool, LOCKED] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Remove a key. If it does not exist, the exit code is 3.

    With --prefix, it shows the number of keys, and needs confirmation. If no key has the prefix, the exit code is 0.
    Keys are removed in byte order, in batches of usually 1,000 with one revision each. If the command stops, run it
    again. --locked works only without --prefix.

    It prints the command that brings a prefix back, and warns beforehand if that may not be possible, or may not
    survive the next snapshot. In JSON, `undo` is such a line that does not ask, or null, and `warnings` lists these
    warnings. See UNDO A DELETION in raft-operations(7).

    Example: raftctl kv delete greeting --if-exists
      raftctl kv delete --prefix tmp/ --yes
    """
    if prefix and expected_revision is not None:
        raise UsageError(
            "--prefix and --expected-revision cannot be used together",
            "each key has its own revision",
            "use only one of them",
        )
    if prefix and locked:
        raise UsageError(
            "--prefix and --locked cannot be used together",
            "a deletion by prefix cannot depend on a lock",
            "delete each key with --locked, or omit --locked",
        )
    if prefix:
        delete_prefix(ctx, key, all_=all_, yes=yes, hex_=hex_, dry_run=dry_run)
        return
    if all_:
        raise UsageError("--all needs --prefix", "it allows an empty prefix", "add --prefix, or omit --all")
    with ctx.cluster() as cluster:
        name = resolve_key(cluster, decode_key(key, hex_=hex_), hex_=hex_)
    result = _write(ctx, kv.Delete(name, expected_revision), kv.DeleteResult, locked=locked, dry_run=dry_run)
    if not result.deleted and not if_exists:
        raise no_such_key(ctx, name, result.revision, "pass --if-exists to ignore a missing key")
    _emit(ctx, "kv.delete", name, result.revision, changes=result.deleted, dry_run=dry_run)


@command("kv cas", connects=True)
def cas(
    ctx: CommandContext,
    key: Annotated[str, Arg("KEY", "The key.")],
    expected: Annotated[str | None, Arg("EXPECTED", "The value that the key must have.")] = None,
    value: Annotated[str | None, Arg("VALUE", "The value to set; or use --file.")] = None,
    *,
    absent: Annotated[bool, Opt("--absent", "The key must not exist; leave EXPECTED out.")] = False,
    file: Annotated[str | None, FILE] = None,
    hex_: Annotated[bool, HEX_IN] = False,
    locked: Annotated[bool, LOCKED] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Set a key only if its value is EXPECTED, or with --absent, if it does not exist. Otherwise the exit code is 8.

    Example: raftctl kv cas lock --absent held
      raftctl kv cas lock held free
    """
    name = decode_key(key, hex_=hex_)
    if absent:
        if expected is not None and value is not None:
            raise UsageError(
                "--absent takes no EXPECTED", "two words follow KEY", advise("write", "kv cas KEY --absent VALUE")
            )
        value, expected = expected, None
    elif expected is None:
        raise UsageError(
            "pass the EXPECTED value, or --absent",
            "neither was given",
            advise("write", "kv cas KEY EXPECTED VALUE") + advise(", or", "kv cas KEY --absent VALUE"),
        )
    content = take_value(value, file, hex_=hex_)
    _refuse_file_name(ctx, value)
    wanted = None if expected is None else decode_text(expected, hex_=hex_, what="expected value")
    name = key_to_write(ctx, name, hex_=hex_, must_exist=not absent)
    result = _write(ctx, kv.CompareAndSet(name, wanted, content), kv.PutResult, locked=locked, dry_run=dry_run)
    _emit(ctx, "kv.cas", name, result.revision, dry_run=dry_run, previous_revision=result.previous_revision)


@command("kv incr", connects=True)
def incr(
    ctx: CommandContext,
    key: Annotated[str, Arg("KEY", "The key; a missing key counts as 0.")],
    *,
    by: Annotated[int, Opt("--by", "How much to add; may be negative.", "N", bounds=(-WHOLE_MAX - 1, WHOLE_MAX))] = 1,
    hex_: Annotated[bool, HEX_KEY] = False,
    locked: Annotated[bool, LOCKED] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Add to the decimal number at a key and print the new number.

    Example: raftctl kv incr visits --by 5
    """
    name = key_to_write(ctx, decode_key(key, hex_=hex_), hex_=hex_)
    result = _write(ctx, kv.Increment(name, by), kv.IncrementResult, locked=locked, dry_run=dry_run)
    _emit(ctx, "kv.incr", name, result.revision, dry_run=dry_run, value=result.value)


def _refuse_file_name(ctx: CommandContext, value: str | None) -> None:
    """Raise UsageError if a value may mean the content of a file, as it does in other tools."""
    if value is None or (file := file_meant(value)) is None:
        return
    # With --absent, the value is in the place of EXPECTED.
    reading = partial(ctx.command_line, value=None, **({"expected": None} if ctx.option("absent") else {}))
    source = "standard input" if file == "-" else f"the file {file}"
    as_text = ShellCommand(f"printf %s {quote(value)} | ") + reading(file="-")
    raise UsageError(
        f"the value {value!r} is ambiguous",
        f"it may mean the content of {source}, or this text; nothing was written",
        "to store the content: " + reading(file=file) + "; to store the text: " + as_text,
        code="E_AMBIGUOUS",
    )


def _write[R](ctx: CommandContext, change: KeyWrite, expected: type[R], *, locked: bool, dry_run: bool) -> R:
    if not locked:
        return write(ctx, change.key, change, expected, dry_run=dry_run)
    return write_locked(ctx, change, expected, dry_run=dry_run)


def _emit(
    ctx: CommandContext, schema: str, key: bytes, revision: int, *, changes: bool = True, dry_run: bool, **numbers: Any
) -> None:
    """Print what a write did, or would do. The line of an increment is its new `value`."""
    record, line = ctx.changed(changes, "" if dry_run else f"revision {revision}", revision=revision, **numbers)
    value = numbers.get("value")
    if dry_run:
        line += "" if value is None else f"; the number would be {value}"
        line += f"\n  by a linearizable read at revision {revision}; another write may still come first"
    elif value is not None:
        line = str(value)
    ctx.output.emit(Report(schema, {**key_record(key), **record}, line, names=[escape_key(key)]))
