"""raftctl kv delete --prefix."""

from raftctl.cli.context import CommandContext
from raftctl.cli.options import confirm, require_yes
from raftctl.cluster import Cluster
from raftctl.commands.kv.paging import count_keys
from raftctl.commands.kv.store import resolve_prefix, stopped_halfway
from raftctl.commands.kv.values import decode_key, kv_result
from raftctl.output.report import Report
from raftctl.output.text import bytes_field, escape_key
from raftnode.cli_common.errors import CommandError, UsageError
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.client.deadline import Deadline
from raftnode.wire import kv
from raftnode.wire.counted import counted


def delete_prefix(ctx: CommandContext, word: str, *, all_: bool, yes: bool, hex_: bool, dry_run: bool) -> None:
    """Remove the keys that begin with this word, and print how many there were. Raises CommandError."""
    if not word and not all_:
        raise UsageError(
            "the prefix is empty, so every key would be deleted",
            "a shell variable may be unset; nothing was done",
            "if you mean every key, add --all",
        )
    prefix = decode_key(word, hex_=hex_) if word else b""
    require_yes(
        yes or dry_run, "deleting by prefix needs --yes", "see how many keys: " + ctx.command_line(dry_run=True)
    )
    with ctx.cluster() as cluster:
        prefix = resolve_prefix(cluster, prefix, "linearizable", hex_=hex_)
        # Without a question, it is enough to know that there is a key.
        count, revision = count_keys(
            ctx, cluster, prefix, b"", "linearizable", limit=1 if yes and not dry_run else None
        )
        if count and not dry_run:
            if not yes:
                which = f"with the prefix '{escape_key(prefix)}'" if prefix else "(all keys)"
                name = cluster.leader_status(ctx.timeout).cluster_name
                confirm(f"Delete {counted(count, 'key')} {which} from cluster {name}? This cannot be undone.")
            count, revision = _delete(ctx, cluster, prefix)
    text = f"{counted(count, 'key')} {'to delete' if dry_run else 'deleted'}  revision {revision}"
    record, title = ctx.changed(count > 0, text, count=count, revision=revision)
    names = [escape_key(prefix)]
    ctx.output.emit(Report("kv.delete.prefix", {**bytes_field("prefix", prefix), **record}, title, names=names))


def _delete(ctx: CommandContext, cluster: Cluster, prefix: bytes) -> tuple[int, int]:
    """Return how many keys were deleted, and the last revision. Raises CommandError."""
    progress, again = ctx.progress(), "run it again for the rest: " + ctx.command_line()
    count = 0

    def done() -> str:
        return f"after at least {counted(count, 'key')}"

    with tell_if_interrupted(lambda: (f"the deletion was interrupted {done()}", "some keys may remain", again)):
        while True:
            cluster.deadline = Deadline(ctx.timeout)
            try:
                deleted = kv_result(cluster.write(kv.encode(kv.DeletePrefix(prefix))).result, kv.Deleted)
            except CommandError as error:
                if count:
                    raise stopped_halfway(f"the deletion stopped {done()}", error, again) from error
                raise
            count += deleted.count
            if not deleted.more:
                return count, deleted.revision
            progress(f"deleting: {counted(count, 'key')}")
