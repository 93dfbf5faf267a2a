"""raftctl lease list, show and revoke: the leases of etcd's clients. Ids are hexadecimal, as in etcdctl."""

import re
from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import chain
from typing import Annotated, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import YES, confirm, require_yes
from raftctl.cluster.connection import Cluster
from raftctl.output.report import Column, Json, Report, StreamedList
from raftctl.output.text import escape_key, human_duration
from raftctl.store.paging import ask_leases, read_leases
from raftctl.store.pipeline import Pipeline
from raftctl.store.requests import DRY_RUN, read, stopped_halfway
from raftctl.store.values import key_record
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, NotFound, UsageError
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.client.deadline import Deadline
from raftnode.command_line.command import Arg, Opt
from raftnode.wire import kv
from raftnode.wire.client import GetLeases
from raftnode.wire.counted import counted
from raftnode.wire.leases import LeaseInfo, ListAttached, Revoke

OWNER: Final = Opt("--owner", "Only the leases of this owner.", "NAME")
EMPTY: Final = Opt("--empty", "Only the leases without keys.")
SEE_LEASES: Final = advise("see the leases", "lease list")

REVOKED_AT_ONCE: Final = 100

COLUMNS: Final = (
    Column("ID"),
    Column("OWNER"),
    Column("TTL", of=lambda record: human_duration(record["ttl_ms"] / 1000)),
    Column("REMAINING", of=lambda record: human_duration(record["ttl_remaining_ms"] / 1000)),
    Column("KEYS", of="key_count"),
)


@command("lease list", connects=True)
def list_leases(
    ctx: CommandContext, *, owner: Annotated[str | None, OWNER] = None, empty: Annotated[bool, EMPTY] = False
) -> None:
    """List the leases, with their owner, time left and number of keys.

    The owner is the client that got the lease from a gateway. Without TLS, a lease has none.

    Example: raftctl lease list --empty
    """
    listing = StreamedList[Json](
        Report("lease.list", {"leases": []}, columns=COLUMNS, items="leases", item_schema="lease"),
        record=lambda record: record,
        row=lambda record: [column.cell(record) for column in COLUMNS],
        name=lambda record: record["id"],
    )
    with ctx.cluster() as cluster:
        parts = _matching(ctx, cluster, owner, empty=empty)
        ctx.output.emit_list(listing, (list(map(_record, part)) for part in parts if part))


@command("lease show", connects=True)
def show(ctx: CommandContext, lease: Annotated[str, Arg("ID", "The lease's id, in hexadecimal.")]) -> None:
    """Show a lease and its keys. If it does not exist, the exit code is 3.

    Example: raftctl lease show 694d77aa9e38260f
    """
    wanted = _parse_id(lease)
    with ctx.cluster() as cluster:
        (found,) = _named(ctx, cluster, [wanted], if_exists=False)
        keys = list(_keys(ctx, cluster, wanted))
    record = {**_record(found), "key_count": len(keys), "keys": list(map(key_record, keys))}
    title = "  ".join(f"{column.name.lower()} {column.cell(record) or '-'}" for column in COLUMNS)
    names = list(map(escape_key, keys))
    ctx.output.emit(Report("lease.show", record, title, [Column("KEY")], [[name] for name in names], names=names))


@command("lease revoke", connects=True)
def revoke(
    ctx: CommandContext,
    leases: Annotated[tuple[str, ...], Arg("ID", "The ids of the leases, in hexadecimal.")] = (),
    *,
    owner: Annotated[str | None, OWNER] = None,
    empty: Annotated[bool, EMPTY] = False,
    all_: Annotated[bool, Opt("--all", "Allow an empty --owner, which selects all leases without an owner.")] = False,
    if_exists: Annotated[bool, Opt("--if-exists", "Succeed even if a lease does not exist.")] = False,
    yes: Annotated[bool, YES] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """End leases, and delete their keys.

    --owner and --empty select leases instead of ids, and need confirmation. Stop their program first: it loses its
    locks at once, and any key that it attaches during this command.

    Example: raftctl lease revoke --empty --dry-run
    """
    ids = list(dict.fromkeys(map(_parse_id, leases)))
    if bool(ids) == (owner is not None or empty):
        given = "both were given" if ids else "neither was given"
        raise UsageError("name the leases by id, or select them with --owner or --empty", given, SEE_LEASES)
    if owner == "" and not all_:
        raise UsageError(
            "--owner is empty, so every lease without an owner would be selected",
            "a shell variable may be unset, and without TLS no lease has an owner; nothing was changed",
            "if you mean all these leases, add --all",
        )
    if all_ and owner is None:
        raise UsageError("--all needs --owner", "it allows an empty owner", "add --owner, or omit --all")
    asks = not (ids or yes or dry_run)
    require_yes(not asks, "revoking selected leases needs --yes", "see how many: " + ctx.command_line(dry_run=True))
    with ctx.cluster() as cluster:
        if ids:
            found = list(_named(ctx, cluster, ids, if_exists=if_exists))
        else:
            found = list(chain.from_iterable(_matching(ctx, cluster, owner, empty=empty)))
        if found and asks:
            confirm(f"Revoke {_summary(found)} in cluster {cluster.leader_status(ctx.timeout).cluster_name}?")
            # A lease may have got a key while the question was open.
            shown = {each.lease for each in found}
            now = chain.from_iterable(_matching(ctx, cluster, owner, empty=empty))
            found = [each for each in now if each.lease in shown]
        if not dry_run:
            found = _revoke(ctx, cluster, found)
    text = f"{_summary(found)} {'to revoke' if dry_run else 'revoked'}"
    record, title = ctx.changed(bool(found), text, count=len(found), key_count=sum(each.key_count for each in found))
    ctx.output.emit(Report("lease.revoke", record, title, names=[f"{each.lease:x}" for each in found]))


def _revoke(ctx: CommandContext, cluster: Cluster, leases: Sequence[LeaseInfo]) -> list[LeaseInfo]:
    """Return the leases that this has ended. The others have expired first. Raises CommandError."""
    ended: list[LeaseInfo] = []
    progress, again = ctx.progress(), "run it again for the rest: " + ctx.command_line(if_exists=True)

    def stopped() -> str:
        return f"the command stopped after at least {counted(len(ended), 'lease')}"

    with (
        closing(Pipeline(ctx, cluster)) as pipeline,
        tell_if_interrupted(lambda: (stopped(), "it was interrupted", ctx.render(again))),
    ):
        for start in range(0, len(leases), REVOKED_AT_ONCE):
            batch = leases[start : start + REVOKED_AT_ONCE]
            try:
                results = map(kv.decode_result, pipeline.write([Revoke(each.lease) for each in batch]))
            except CommandError as error:
                if pipeline.has_written:
                    raise stopped_halfway(stopped(), error, again) from error
                raise
            for lease, result in zip(batch, results, strict=True):
                if isinstance(result, kv.Deleted):
                    ended.append(lease)
                    if result.more:
                        ctx.note(f"lease {lease.lease:x} has ended, and the leader is deleting the rest of its keys")
            progress(f"revoking: {counted(len(ended), 'lease')}")
    return ended


def _matching(ctx: CommandContext, cluster: Cluster, owner: str | None, *, empty: bool) -> Iterator[list[LeaseInfo]]:
    for part in read_leases(ctx, cluster):
        yield [each for each in part if each.ttl_ms and owner in (None, each.owner) and not (empty and each.key_count)]


def _named(ctx: CommandContext, cluster: Cluster, ids: Sequence[int], *, if_exists: bool) -> Iterator[LeaseInfo]:
    for lease in ids:
        first = ask_leases(ctx, cluster, GetLeases(0, lease, 1)).leases
        found = [each for each in first if each.lease == lease and each.ttl_ms]
        if not found and not if_exists:
            ignore = "pass --if-exists to ignore a missing lease; " if ctx.command is revoke else ""
            raise NotFound(
                f"there is no lease {lease:x}", "it may have expired; nothing was changed", ignore + SEE_LEASES
            )
        yield from found


def _keys(ctx: CommandContext, cluster: Cluster, lease: int) -> Iterator[bytes]:
    start = b""
    while True:
        cluster.deadline = Deadline(ctx.timeout)
        part, _ = read(cluster, ListAttached(lease, start), kv.ListResult, "linearizable")
        yield from (item.key for item in part.items)
        if not part.more:
            return
        start = part.items[-1].key + b"\0"


def _parse_id(word: str) -> int:
    if re.fullmatch(r"-?(0x)?[0-9a-fA-F]{1,16}", word) and -(2**63) <= (lease := int(word, 16)) < 2**63:
        return lease
    why = "an id is a signed 64-bit number in hexadecimal, as etcdctl prints it"
    raise UsageError(f"{word[:80]!r} is not the id of a lease", why, SEE_LEASES)


def _record(lease: LeaseInfo) -> Json:
    return {
        "id": f"{lease.lease:x}",
        "owner": lease.owner or None,
        "ttl_ms": lease.ttl_ms,
        "ttl_remaining_ms": lease.remaining_ms,
        "key_count": lease.key_count,
    }


def _summary(leases: Sequence[LeaseInfo]) -> str:
    return f"{counted(len(leases), 'lease')} with {counted(sum(each.key_count for each in leases), 'key')}"
