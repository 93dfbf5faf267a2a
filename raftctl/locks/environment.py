"""The variables of a program that runs under a lock, and the writes that depend on them: those with `--locked`."""

import os
from collections.abc import Sequence
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.locks.advice import about_key, holder_text, read_holders
from raftctl.output.text import escape_key
from raftctl.store.requests import read, write
from raftctl.store.values import current_text, get_command
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, ConflictError, UsageError
from raftnode.client.locks.fencing import KeyWrite, as_transaction, conflict_reason, fenced, only_result
from raftnode.client.variables import (
    CONFIG,
    CONTEXT,
    CREDENTIALS,
    ENDPOINTS,
    MEMBERS,
    PINNED,
    RESOLVED,
    TOKEN_FILE,
    absolute_path,
    format_cluster,
    format_resolved,
)
from raftnode.wire import kv

KEY: Final = "RAFT_LOCK_KEY"
TOKEN: Final = "RAFT_LOCK_TOKEN"


def environment_for(ctx: CommandContext, key: bytes, token: int) -> dict[str, str]:
    """Return the environment for the holder of a lock. In it, raftctl and the client reach the lock's cluster."""
    found = {**os.environ, KEY: os.fsdecode(key), TOKEN: str(token)}
    with open("/proc/self/environ", "rb") as file:
        given = dict(os.fsdecode(entry).partition("=")[::2] for entry in file.read().split(b"\0"))
    # In the C locale, as under cron, Python sets this variable for itself.
    found.pop("LC_CTYPE", None)
    if "LC_CTYPE" in given:
        found["LC_CTYPE"] = given["LC_CTYPE"]
    if ctx.flags.endpoint:
        found[ENDPOINTS] = ",".join(ctx.target.endpoints)
    elif ctx.flags.context:
        found.pop(ENDPOINTS, None)
        found[CONTEXT] = ctx.flags.context
    elif current := ctx.target.origin.context:
        # Somebody may run `context use` while the program runs.
        found[CONTEXT] = current
    found |= _path_variables(ctx)
    return found | _id_variable(ctx, ctx.target.origin.read().endpoints) | member_variables(ctx)


def member_variables(ctx: CommandContext) -> dict[str, str]:
    """Return the variables that change with the members, because all of this command's endpoints may be gone."""
    target, endpoints = ctx.target, tuple(ctx.current_endpoints)
    has_new = not set(endpoints) <= set(target.endpoints)
    if target.origin.is_list:
        return {ENDPOINTS: ",".join(endpoints), **_id_variable(ctx, endpoints)} if has_new else {}
    # RAFTCTL_ENDPOINTS would beat a context that the program chooses.
    known = endpoints if has_new else target.endpoints
    source = target.origin.read()._replace(endpoints=known, cluster_id=target.cluster_id)
    found = {RESOLVED: format_resolved(target.origin.context, source)}
    if has_new:
        found[MEMBERS] = format_cluster(ctx.cluster_id, endpoints)
    return found


def _id_variable(ctx: CommandContext, endpoints: Sequence[str]) -> dict[str, str]:
    """Return the variable that keeps a program with its cluster, even if a tunnel later leads to another."""
    cluster_id = ctx.target.cluster_id
    return {PINNED: format_cluster(cluster_id, endpoints)} if cluster_id else {}


def _path_variables(ctx: CommandContext) -> dict[str, str]:
    """Return the paths in options and variables as absolute paths, because the program may change its directory."""
    paths = {name: os.environ.get(name, "") for name in (CONFIG, CREDENTIALS, TOKEN_FILE)}
    if ctx.flags.endpoint or ctx.flags.context or ctx.flags.credentials:
        paths |= {CREDENTIALS: ctx.target.credentials, TOKEN_FILE: ctx.target.token_file}
    return {name: absolute_path(path) for name, path in paths.items() if path}


def outer_lock() -> tuple[bytes, int] | None:
    """Return the key and the token of the innermost lock under which this process runs; None: there is no lock."""
    key, token = os.environ.get(KEY, ""), os.environ.get(TOKEN, "")
    # A transaction takes the token 0 for "the key does not exist".
    if not key or not token.isdecimal() or len(token) > 20 or not 0 < int(token) < 2**63:
        return None
    return os.fsencode(key), int(token)


def write_locked[R](ctx: CommandContext, change: KeyWrite, expected: type[R], *, dry_run: bool) -> R:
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
