"""raftctl member update: change an address, even if so many members have moved that there is no leader."""

from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Annotated, Any, Final, NamedTuple

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.fetch import as_leader_sees
from raftctl.cluster.view import find_one_member, no_member, only_member
from raftctl.local.contexts import check_member_address
from raftctl.members.change import DRY_RUN, WAIT
from raftctl.members.operations import (
    MEMBER,
    Reach,
    listen_lines,
    listen_step,
    make_move,
    moving,
    reach_at,
    unknown_reach,
    wait_for_move,
)
from raftctl.output.report import Report
from raftctl.output.text import escape_text
from raftnode.cli_common.errors import RefusedError
from raftnode.command_line.command import Opt
from raftnode.wire.address import same_address
lazy from raftctl.offline.data_dir import members_record, storage_errors
lazy from raftnode.storage.address_overrides import AddressOverride, current_address, read_overrides, save_overrides
lazy from raftnode.storage.data_dir import DataDir
lazy from raftnode.storage.inspect import DataDirReader


class _StoredMember(NamedTuple):
    """A member according to a data directory."""

    id: int
    name: str
    address: str
    """The address that the node will use, after earlier offline updates."""
    configured_address: str


def _update_offline(ctx: CommandContext, data_dirs: Sequence[str], which: str, address: str, *, dry_run: bool) -> None:
    """Write a member's new address into each data directory. Raises CommandError."""
    records, lines = [], []
    for data_dir in dict.fromkeys(data_dirs):
        record, line = _write_address(ctx, data_dir, which, address, dry_run=dry_run)
        records.append(record)
        lines.append(line)
        if which != record["member"]:
            # In the next directory, another member may have that address.
            which = str(record["id"])
    changes = any(record["would_change" if dry_run else "changed"] for record in records)
    names = [record["data_dir"] for record in records]
    record, _ = ctx.changed(changes, directories=records)
    ctx.output.emit(Report("member.update.offline", record, "\n".join(lines), items="directories", names=names))


def _write_address(
    ctx: CommandContext, data_dir: str, which: str, address: str, *, dry_run: bool
) -> tuple[dict[str, Any], str]:
    """Write the address into one data directory. Return the result, as JSON and as a line."""
    # Opening takes the lock: a running node has already read the addresses.
    with storage_errors(), closing(DataDir.open(data_dir)) as opened:
        moves = read_overrides(data_dir)
        members = _members(opened, moves)
        member = only_member(members, which)
        if member is None:
            raise no_member(members, which, "use one of these names", f"this list is from {data_dir}")
        for other in members:
            if other is not member and same_address(other.address, address):
                raise RefusedError(
                    f"the address {address} is taken",
                    f"{other.name} (id {other.id}) has it according to {data_dir}",
                    f"choose another address, or move {other.name} first",
                )
        changed = member.address != address
        if changed and not dry_run:
            save_overrides(opened, {**moves, member.id: AddressOverride(member.configured_address, address)})
    text = escape_text(f"{data_dir}: the address of {member.name} is {address}")
    record, line = ctx.changed(changed, text, text)
    known = {"data_dir": data_dir, "member": member.name, "id": member.id}
    return {**known, **record, "address": address, "previous_address": member.address}, line


def _members(opened: DataDir, moves: Mapping[int, AddressOverride]) -> list[_StoredMember]:
    """Return the members that a node will know when it starts."""
    with DataDirReader(opened.path) as reader:
        known = reader.members_before(reader.wal.last_index + 1) or opened.identity.configuration
    members = {}
    for group in members_record(known).values():
        for member in group:
            node, address = member["id"], member["address"]
            members[node] = _StoredMember(node, member["name"], current_address(moves, node, address), address)
    return list(members.values())


DATA_DIRS: Final = Opt(
    "--data-dir",
    "Change the address in this data directory of a stopped node, not in the cluster. May be repeated.",
    "DIR",
)


@command("member update", connects=True, timeout=30.0)
def update(
    ctx: CommandContext,
    member: Annotated[str, MEMBER],
    *,
    address: Annotated[str, Opt("--address", "The member's new address.", "HOST:PORT")],
    check: Annotated[
        bool,
        Opt(
            "--check",
            "Refuse the new address if another node answers there (the default).",
            negative="--no-check",
        ),
    ] = True,
    dry_run: Annotated[bool, DRY_RUN] = False,
    wait: Annotated[bool, WAIT] = True,
    data_dir: Annotated[tuple[str, ...], DATA_DIRS] = (),
) -> None:
    """Change a member's address.

    See MOVE A NODE TO ANOTHER ADDRESS in raft-operations(7), which also explains --data-dir. If the node does not
    answer at its new address, `answers` is false in JSON, and `next` has advice. To correct a wrong address, repeat the
    command.

    The command refuses the address of another member. It also refuses a change that would cost the quorum if the new
    address were wrong.

    Example: raftctl member update n3 --address 10.0.0.7:7001 --dry-run
    """
    check_member_address(address)
    if data_dir:
        _update_offline(ctx, data_dir, member, address, dry_run=dry_run)
        return
    with ctx.cluster() as cluster:
        view = as_leader_sees(cluster)
        found = find_one_member(view, member, suggest=False)
        change = moving(ctx, cluster, view, found, address, check=check)
        if not change.is_wanted("", yes=True, dry_run=dry_run):
            if found.address != address:
                ctx.note(f"the address of {found.name} would change from {found.address} to {address}")
            return
        changed = make_move(change, view, found)
        reach = wait_for_move(change, found, address) if wait else reach_at(cluster, found, address)
        moved = found._replace(address=address)
        next_step = ""
        if reach is Reach.UNKNOWN:
            what, why, next_step = unknown_reach(moved)
            ctx.note(what, why, next_step)
        elif reach is Reach.NO:
            next_step = listen_step(moved)
            ctx.note(*listen_lines(moved))
        if changed and reach is not Reach.YES:
            back = ctx.command_line(address=found.address)
            ctx.note("but first check the address; if it is mistyped, use the correct one, or revert it: " + back)
    change.emit(
        changed,
        f"the address of {found.name} is {address}",
        id=found.id,
        address=address,
        previous_address=found.address,
        answers=reach is Reach.YES,
        next=next_step,
    )
