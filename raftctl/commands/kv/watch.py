"""raftctl kv watch: prints changes, or runs a program for them."""

import math
from collections.abc import Callable
from functools import partial
from itertools import zip_longest
from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.reconnect import Reconnector
from raftctl.cluster.connection import Cluster, command_error
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.output.output import note
from raftctl.output.text import escape_key
from raftctl.store.requests import read, resolve_prefix
from raftctl.store.values import HEX, ValueCells, change_record, decode_key, kv_result
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import UsageError
from raftnode.client.deadline import Deadline
from raftnode.client.keys.reading import SILENCE_S, Gap
from raftnode.client.watches.lag import LagMonitor
from raftnode.client.watches.reader import WatchReader
from raftnode.command_line.command import Arg, Opt
from raftnode.wire import kv
from raftnode.wire.client import Read
lazy from raftctl.commands.kv.watch_program import Program
lazy from raftctl.local.programs import tell_systemd
lazy from raftctl.store.watch_state import StateFile

Event = kv.Change | Gap

PROGRAM = Arg("COMMAND", "After --: a program to run for each change.", is_program=True)
STATE = Opt("--state", "Save the revision in FILE, and resume there. If FILE exists, --after is ignored.", "FILE")


@command("kv watch", connects=True)
def watch(
    ctx: CommandContext,
    prefix: Annotated[str, Arg("PREFIX", "The key prefix; omit it for all keys.")] = "",
    words: Annotated[tuple[str, ...], PROGRAM] = (),
    *,
    after: Annotated[int | None, Opt("--after", "Begin after this revision.", "REVISION", default_text="now")] = None,
    state: Annotated[str | None, STATE] = None,
    once: Annotated[bool, Opt("--once", "Exit after the changes so far.")] = False,
    latest: Annotated[bool, Opt("--latest", "Run COMMAND once for all changes since its last run.")] = False,
    keep_going: Annotated[bool, Opt("--keep-going", "If COMMAND fails, continue with the next change.")] = False,
    hex_: Annotated[bool, HEX] = False,
) -> None:
    """Show changes of keys as they happen, or run COMMAND for each, until interrupted.

    If the nodes no longer have some changes, a record with the schema raftctl.gap/1 says so; then read the keys again.
    The first answer must come within --timeout. Later, the watch moves away from a lagging node; during an outage it
    warns and keeps trying. It exits when its pipe is closed.
    A revision that the leader has not reached is refused.

    COMMAND runs for one change at a time, in order; to watch all keys, pass '' as PREFIX. Processes that it leaves
    behind are terminated. It gets the new value on standard input, which it need not read, and these variables:

    - RAFT_OP: put, delete, or gap. After a gap, COMMAND should read all keys again. The later changes follow.
    - RAFT_KEY: The key; for a gap, PREFIX. With --hex, it is in hexadecimal. If it has a NUL byte, it has the escapes
      of `kv list`, which `kv get` accepts.
    - RAFT_REVISION: The revision of the change. The changes of one transaction share a revision.

    With --latest, these describe the last change, or a gap if there was one.

    --state saves a revision when all its changes were handled. So after a restart none is missed, but COMMAND may run
    again for the changes of one revision. The file is refused for another prefix or cluster, unless that cluster was
    restored above its revision.

    If COMMAND fails, the watch exits with COMMAND's exit code. The watch's own errors then have exit code 125, or 126
    and 127 as in `raftctl lock`. A signal such as SIGTERM is passed to COMMAND, and the watch exits after COMMAND does;
    that change does not count as handled. As a systemd service with Type=notify, the watch is ready when it has begun.

    Example: raftctl kv watch users/ --after 1042 -o jsonl
      raftctl kv watch users/ --after 1042 -- printenv RAFT_KEY
    """
    wanted = decode_key(prefix, hex_=hex_) if prefix else b""
    program = _program(ctx, words, latest=latest, keep_going=keep_going, hex_=hex_)
    with ctx.cluster() as cluster:
        wanted = resolve_prefix(cluster, wanted, "local", hex_=hex_)
        if program is None:
            cluster.end_with(ctx.output.pipe)
            handle = partial(_show, ctx, ValueCells(ctx, hex_=hex_), bytes.hex if hex_ else escape_key)
        else:
            handle = partial(_run, program, wanted)
        changes, reconnector = _Changes(ctx, cluster, wanted, latest=latest), Reconnector(ctx, cluster)
        after, save = _begin(cluster, changes, wanted, after, state)
        save(after)
        tell_systemd("READY=1", f"STATUS=watches '{escape_key(wanted)[:200]}'")
        end = changes.newest() if once else math.inf
        while after < end:
            page = changes.read(after) if once else reconnector.ask(partial(changes.wait, after), after=after)
            if page.lost_before > after:
                handle(Gap(after, page.lost_before))
                save(page.lost_before)
            for change, following in zip_longest(page.changes, page.changes[1:]):
                handle(change)
                if following is not None and following.revision > change.revision:
                    save(change.revision)
            # Also if only other keys have changed. Otherwise a restart would report a gap where nothing was missed.
            after = max(after, page.through)
            save(after)


def _program(
    ctx: CommandContext, words: tuple[str, ...], *, latest: bool, keep_going: bool, hex_: bool
) -> Program | None:
    """Return what runs COMMAND, if there is one. Raises CommandError."""
    if words:
        return Program(ctx, words, keep_going=keep_going, hex_=hex_)
    if latest or keep_going:
        raise UsageError(
            f"{'--latest' if latest else '--keep-going'} needs a COMMAND",
            "it only controls how a program is run",
            advise("write", "kv watch PREFIX -- COMMAND"),
        )
    return None


def _begin(
    cluster: Cluster, changes: _Changes, prefix: bytes, after: int | None, state: str | None
) -> tuple[int, Callable[[int], None]]:
    """Return the revision after which to begin, and the function that saves a revision. Raises CommandError.

    This fails if the endpoints are wrong. Only a cluster that has answered before is waited for.
    """
    if after is not None and state is None:
        fetch_view(cluster, ROUND_S)
        return changes.checked(after), lambda _: None
    answer = cluster.call(Read(0, kv.encode(kv.List(prefix, limit=1, keys_only=True))))
    now = kv_result(answer.result, kv.ListResult).revision
    if state is None:
        return now, lambda _: None
    file = StateFile(state, cluster.cluster_id, prefix, cluster.leader_status(None).restored_index)
    oldest, _ = read(cluster, kv.Changes(prefix, 0, limit=1), kv.ChangesResult, "linearizable")
    if (saved := file.load(answer.applied_index, oldest.lost_before)) is not None:
        return saved, file.save
    return now if after is None else changes.checked(after), file.save


class _Changes:
    """Reads the changes of a prefix. With `latest`, only the last of all that there are. Raises CommandError."""

    def __init__(self, ctx: CommandContext, cluster: Cluster, prefix: bytes, *, latest: bool) -> None:
        self._timeout = ctx.timeout
        self._cluster = cluster
        self._prefix = prefix
        self._latest = latest
        cluster.slow_down_in_outages()
        self._monitor = LagMonitor(cluster.dispatcher())
        self._reader = WatchReader(cluster.dispatcher(), self._monitor, prefix, ctx.timeout, SILENCE_S)

    def checked(self, after: int) -> int:
        """Return the revision of --after, if the cluster has reached it."""
        if (newest := self._cluster.run(self._reader.shortfall(after, Deadline(self._timeout)))) is not None:
            why = f"the newest is {newest}, so it may be a revision of another cluster"
            raise UsageError(
                f"there is no revision {after} yet", why, "correct --after, or omit it and read the keys again"
            )
        return after

    def newest(self) -> int:
        """Return the store's revision."""
        return self._ask(kv.List(self._prefix, limit=1, keys_only=True), kv.ListResult).revision

    def read(self, after: int) -> kv.ChangesResult:
        """Return the next changes, if there are any."""
        return self._chosen(self._page(after))

    def wait(self, after: int) -> kv.ChangesResult:
        """Wait for changes; after a while, return none. It is an error if only stale nodes answer."""
        page = self._cluster.run(self._reader.next(after))
        assert page is not None, "there is no deadline"
        if not page.changes and not page.lost_before and self._monitor.failure is not None:
            raise command_error(self._monitor.failure)
        return self._chosen(page)

    def _page(self, after: int) -> kv.ChangesResult:
        page = self._ask(kv.Changes(self._prefix, after), kv.ChangesResult)
        return self._cluster.run(self._reader.close_gap(after, page)) if page.lost_before else page

    def _chosen(self, page: kv.ChangesResult) -> kv.ChangesResult:
        if not self._latest or not (page.changes or page.lost_before):
            return page
        last, is_gap, newest = page.changes[-1:], bool(page.lost_before), self.newest()
        while page.through < newest:
            page = self._page(page.through)
            last, is_gap = page.changes[-1:] or last, is_gap or bool(page.lost_before)
        return kv.ChangesResult([], page.through, page.through) if is_gap else kv.ChangesResult(last, page.through)

    def _ask[R](self, query: kv.KvQuery, expected: type[R]) -> R:
        self._cluster.deadline = Deadline(self._timeout)
        return read(self._cluster, query, expected, "linearizable")[0]


def _show(ctx: CommandContext, values: ValueCells, show: Callable[[bytes], str], event: Event) -> None:
    if isinstance(event, Gap):
        ctx.output.emit_record("gap", {"from": event.after + 1, "to": event.through}, f"-- {_missing(event)} --")
        return
    record = change_record(event)
    words = [str(event.revision), record["op"], show(event.key)]
    words += [] if event.value is None else [values.show(event.value)]
    ctx.output.emit_record("kv.change", record, "  ".join(words), show(event.key))
    if ctx.common["output"] in ("table", "wide"):
        values.note()


def _run(program: Program, prefix: bytes, event: Event) -> None:
    if isinstance(event, Gap):
        note(f"{_missing(event)}: running the command with RAFT_OP=gap")
        program.run("gap", prefix, event.through, b"")
    else:
        program.run("delete" if event.value is None else "put", event.key, event.revision, event.value or b"")


def _missing(gap: Gap) -> str:
    return f"changes up to revision {gap.through} are no longer available"
