"""The variables of a program that runs under a lock, and the writes that depend on them: those with `--locked`."""

import os
from collections.abc import Sequence
from typing import Final, TypeVar

from raftctl.cli.context import CommandContext
from raftctl.local.target import MEMBERS, PINNED
from raftctl.locks.advice import about_key, holder_text, read_holders
from raftctl.output.text import escape_key
from raftctl.store.requests import read, write
from raftctl.store.values import current_text, get_command
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, ConflictError, UsageError
from raftnode.client.locks.fencing import KeyWrite, as_transaction, conflict_reason, fenced, only_result
from raftnode.wire import kv

KEY: Final = "RAFT_LOCK_KEY"
TOKEN: Final = "RAFT_LOCK_TOKEN"

R = TypeVar("R")


def environment_for(ctx: CommandContext, key: bytes, token: int) -> dict[str, str]:
    """Return the environment for the holder of a lock. In it, raftctl talks to the cluster that has the lock."""
    found = {**os.environ, KEY: os.fsdecode(key), TOKEN: str(token)}
    with open("/proc/self/environ", "rb") as file:
        given = dict(os.fsdecode(entry).partition("=")[::2] for entry in file.read().split(b"\0"))
    # In the C locale, as under cron, Python sets this variable for itself.
    found.pop("LC_CTYPE", None)
    if "LC_CTYPE" in given:
        found["LC_CTYPE"] = given["LC_CTYPE"]
    if ctx.flags.endpoint:
        found["RAFTCTL_ENDPOINTS"] = ",".join(ctx.target.endpoints)
    elif ctx.flags.context:
        found.pop("RAFTCTL_ENDPOINTS", None)
        found["RAFTCTL_CONTEXT"] = ctx.flags.context
    elif current := ctx.target.origin.context:
        # Somebody may run `context use` while the program runs.
        found["RAFTCTL_CONTEXT"] = current
    if ctx.flags.endpoint or ctx.flags.context or ctx.flags.credentials:
        found |= _credential_variables(ctx)
    return found | _id_variable(ctx, ctx.target.origin.read().endpoints) | member_variables(ctx)


def member_variables(ctx: CommandContext) -> dict[str, str]:
    """Return the variables that name new members to a program, because all of this command's endpoints may be gone."""
    endpoints = ctx.current_endpoints
    if set(endpoints) <= set(ctx.target.endpoints):
        return {}
    if ctx.target.origin.is_list:
        return {"RAFTCTL_ENDPOINTS": ",".join(endpoints), **_id_variable(ctx, endpoints)}
    # RAFTCTL_ENDPOINTS would beat a context that the program chooses.
    return {MEMBERS: f"{ctx.cluster_id} {','.join(endpoints)}"}


def _id_variable(ctx: CommandContext, endpoints: Sequence[str]) -> dict[str, str]:
    """Return the variable that keeps a program with its cluster, even if a tunnel later leads to another."""
    cluster_id = ctx.target.cluster_id
    return {PINNED: f"{cluster_id} {','.join(endpoints)}"} if cluster_id else {}


def _credential_variables(ctx: CommandContext) -> dict[str, str]:
    paths = {"RAFTCTL_CREDENTIALS": ctx.target.credentials, "RAFTCTL_TOKEN_FILE": ctx.target.token_file}
    # The program may change its directory.
    return {name: os.path.abspath(path) for name, path in paths.items() if path}


def outer_lock() -> tuple[bytes, int] | None:
    """Return the key and the token of the innermost lock under which this process runs; None: there is no lock."""
    key, token = os.environ.get(KEY, ""), os.environ.get(TOKEN, "")
    # A transaction takes the token 0 for "the key does not exist".
    if not key or not token.isdecimal() or len(token) > 20 or not 0 < int(token) < 2**63:
        return None
    return os.fsencode(key), int(token)


def write_locked(ctx: CommandContext, change: KeyWrite, expected: type[R], *, dry_run: bool) -> R:
    """Write only if the lock of this command still has the same holder. Raises CommandError."""
    if (found := outer_lock()) is None:
        raise UsageError(
            "--locked needs a lock",
            f"{KEY} and {TOKEN} are set only for a program that raftctl lock runs",
            advise("run this command under a lock", "lock KEY -- COMMAND"),
        )
    lock, token = found
    command = as_transaction(change)
    done = write(ctx, change.key, fenced(command, lock, token), kv.Transacted, dry_run=dry_run)
    if done.held:
        return only_result(done, expected)
    try:
        with ctx.cluster() as cluster:
            held, _ = read_holders(cluster, lock, 1)
    except CommandError as error:
        if command.when:
            raise
        raise _lock_lost(lock, f"its holder could not be read: {error.what}") from None
    if not held:
        raise _lock_lost(lock, "it is free")
    holder, is_lock = held[0]
    if holder.create_revision != token:
        raise _lock_lost(lock, f"held by {holder_text(holder, is_lock=is_lock)}")
    with ctx.cluster() as cluster:
        current = read(cluster, kv.Get(change.key), kv.GetResult, "linearizable")[0].item
    again = "read it again: " + get_command(change.key)
    raise ConflictError(conflict_reason(change, current), current_text(current), again)


def _lock_lost(lock: bytes, why: str) -> ConflictError:
    what = f"nothing was written: {escape_key(lock)} was lost"
    return ConflictError(what, why, "see who holds it: " + about_key("lock", lock), code="E_LOCK_LOST")
