"""Writes that only the holder of a lock can make: `raftctl kv put --locked`, run by `raftctl lock`."""

from raftctl.cli.context import CommandContext
from raftctl.commands.kv.store import write_key
from raftctl.commands.kv.values import current_text, get_command
from raftctl.commands.lock.advice import about_key
from raftctl.commands.lock.environment import outer_lock
from raftctl.output.text import escape_bytes, escape_key
from raftnode.client.errors import Conflict, LockLost
from raftnode.client.locking import put_as_holder, result_as_holder
from raftnode.config.errors import ConflictError, UsageError
from raftnode.wire import kv


def write_locked(ctx: CommandContext, change: kv.Put | kv.PutExpiring, *, dry_run: bool) -> kv.PutResult:
    """Write only if the lock of this command still has the same holder. Raises ConflictError if not."""
    lock, token = _lock()
    done = write_key(ctx, change.key, put_as_holder(lock, token, change), kv.Transacted, dry_run=dry_run)
    try:
        return result_as_holder(token, change, done)
    except LockLost as error:
        key = escape_key(lock)
        raise ConflictError(
            f"nothing was written: {key} was lost",
            "it is free" if error.holder is None else f"held by {escape_bytes(error.holder.value)}",
            f"see who has it: {about_key('lock', lock)}",
            code="E_LOCK_LOST",
        ) from None
    except Conflict as error:
        again = f"read it again: {get_command(change.key)}"
        raise ConflictError(error.reason, current_text(error.current), again) from None


def _lock() -> tuple[bytes, int]:
    """Return the key and the token of the lock under which this program runs. Raises UsageError."""
    if (found := outer_lock()) is None:
        raise UsageError(
            "--locked needs a lock",
            "RAFT_LOCK_KEY and RAFT_LOCK_TOKEN are set only for a program that raftctl lock runs",
            "run this command there: raftctl lock KEY -- COMMAND",
        )
    return found
