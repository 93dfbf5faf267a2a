"""raftctl recover: what data is left after a cluster lost its majority, and how to form a new cluster from it."""

import os
import time
from collections.abc import Iterator, Sequence
from itertools import chain, count
from typing import Annotated, Any, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.diagnosis.local_node import ask_address
from raftctl.diagnosis.node_directory import find_process, read_settings
from raftctl.diagnosis.remedies import Deployed
from raftctl.launcher.processes import locked_by
from raftctl.local.cluster_files import is_surely_here, is_taken
from raftctl.offline.data_dir import of_later_version, storage_errors
from raftctl.output.report import Column, Report, table_rows
from raftctl.output.text import escape_text
from raftctl.recovery.rescue import HOST, OldNodes, RescueStep, rescue_steps
from raftctl.recovery.survivors import (
    Survivor,
    Voters,
    count_voters,
    mark_reformatted,
    rank,
    read_survivor,
    remarks,
    voters_of,
)
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import NotFound, RefusedError
from raftnode.cli_common.old_nodes import old_nodes_error, too_old_error
from raftnode.client.errors import NodeTooOld
from raftnode.command_line.command import Arg
from raftnode.config.deployed import deployed_from
from raftnode.config.settings import SettingsError
from raftnode.wire.address import normal_address, parse_address, same_address
from raftnode.wire.versions import is_too_old

COLUMNS: Final = (
    Column("RANK"),
    Column("DIRECTORY", of="data_dir"),
    *map(Column, ("NODE", "STATE", "LAST TERM")),
    Column("LAST ENTRY", of="last_index"),
    Column("COMMITTED", of="committed_index"),
    Column("PROCESS"),
)


@command("recover")
def recover(
    ctx: CommandContext,
    directories: Annotated[tuple[str, ...], Arg("DIR", "A surviving data directory; its node may be running.")],
) -> None:
    """Print the commands that save the data if a majority is lost.

    Use it only if a majority of the voters cannot come back, and do not restart the survivors first. It changes nothing
    in any DIR.

    The best directory has the highest last term, then index. COMMITTED is the last entry that a directory proves to be
    committed.

    The commands form a new cluster with the same names, addresses and use of TLS: see RECOVER A LOST MAJORITY BY HAND
    in raft-operations(7). If the cluster had locks, first stop any lost node that still runs.

    Standard output has only the commands, as comments if the directories form a quorum. The states of a directory are:

    - whole: The directory is intact.
    - damaged: Everything before the damage can be saved.
    - empty: The log has no entry: the node was never used, or it was wiped.
    - reformatted: Its node lost its data and was formatted again, so it has nothing of the old cluster.
    - unusable: It is missing, cannot be read, or is not a data directory.

    The exit codes are:

    - 2: The directories belong to different clusters, or nodes that are too old may still accept writes.
    - 3: No directory has anything to save, or a later version wrote one of them.
    - 6: A directory is that of an embedded node: see A LOST DIRECTORY in raftnode-embedded(7).
    - 9: You lack permission to read one of them, and it may be the best one.

    Example: raftctl recover demo/data/n1 demo/data/n2
    """
    survivors = _read_survivors(directories)
    _check_old_nodes(survivors)
    ranked = rank(survivors)
    ordered = [*ranked, *(s for s in survivors if s not in ranked)]
    records = [_record(s, ranked) for s in ordered]
    voters = count_voters(ranked) if ranked else None
    steps = _steps(ordered, voters, records) if voters else []
    is_by_hand = voters is not None and not voters.quorum and not deployed_from(*(each.data_dir for each in survivors))
    moves = list(_moves(ranked)) if is_by_hand else []
    for warning in moves:
        ctx.output.warn(warning)
    steps[:0] = (RescueStep(warning, ()) for warning in moves)
    for_people = ctx.output.format in ("table", "wide")
    # The commands can be given to a shell: raftctl recover DIR... | sh -e
    (ctx.output.emit_beside if for_people else ctx.output.emit)(_report(survivors, ranked, voters, records, steps))
    for record in records:
        for remark in record["remarks"]:
            ctx.note(escape_text(f"{record['data_dir']}: {remark}"))
    if voters is None:
        raise NotFound(
            "no directory has recoverable data",
            "; ".join(f"{s.data_dir}: {', '.join(s.reasons)}" for s in survivors),
            "look for other data directories of the cluster, or restore a backup: "
            + raftctl("snapshot restore BACKUP -f cluster.toml --name NODE"),
            code="E_EMPTY",
        )
    if is_by_hand:
        ctx.note(advise("the new cluster gets a new id; then, for each context", "context set NAME --cluster-id", ""))
    if for_people:
        ctx.output.emit_text("\n".join(_script(steps, runs=not voters.quorum)))


def _read_survivors(directories: Sequence[str]) -> list[Survivor]:
    """Read the directories. Raises CommandError if this program cannot recover from one of them."""
    with storage_errors():
        survivors = mark_reformatted([read_survivor(path) for path in dict.fromkeys(directories)])
    for survivor in survivors:
        # It may be the best directory, but only its own version can read it.
        if survivor.is_newer_format:
            raise of_later_version(survivor.data_dir, "; ".join(survivor.reasons))
        if survivor.is_embedded:
            raise RefusedError(
                f"cannot recover from {survivor.data_dir}",
                "it belongs to an embedded machine, and only its own program can run the commands in the log",
                "keep a copy of the directory, and see A LOST DIRECTORY in raftnode-embedded(7)",
                code="E_MACHINE",
            )
    return survivors


def _check_old_nodes(survivors: Sequence[Survivor]) -> None:
    """Raise UsageError if a running survivor shows that nodes which are too old may still accept writes."""
    processes = (find_process(survivor.data_dir, checks_data=False) for survivor in survivors)
    asked = (ask_address(process) for process in processes if process and process.process)
    statuses = [node.status for node in asked if node and node.status]
    if led := [s for s in statuses if is_too_old(s.version) and s.leader_id is not None]:
        raise too_old_error((NodeTooOld("", s.node_name, s.version) for s in led), "the cluster still has a leader")
    if error := old_nodes_error(statuses, ()):
        raise error


def _report(
    survivors: list[Survivor],
    ranked: list[Survivor],
    voters: Voters | None,
    records: list[dict[str, Any]],
    steps: list[RescueStep],
) -> Report:
    return Report(
        "recover",
        {
            "cluster": {"id": ranked[0].cluster_id or None, "name": ranked[0].cluster_name or None} if ranked else None,
            "best": ranked[0].data_dir if ranked else None,
            "voters_here": voters.here if voters else [],
            "voters_missing": voters.missing if voters else [],
            "quorum_here": voters is not None and voters.quorum,
            "longest_ttl_ms": max(survivor.longest_ttl_ms for survivor in survivors) or None,
            "directories": records,
            "commands": [c for step in steps for c in step.commands],
        },
        columns=COLUMNS,
        rows=table_rows(COLUMNS, records),
        items="directories",
        item_schema="recover.directory",
        names=[s.data_dir for s in ranked],
    )


def _moves(ranked: list[Survivor]) -> Iterator[str]:
    """Give a warning for each survivor that is set to listen at another address than the commands use."""
    addresses = {voter.id: voter.address for voter in voters_of(ranked[0].members)}
    for survivor in ranked:
        address = "" if survivor.id is None else addresses.get(survivor.id)
        try:
            listen = read_settings(survivor.data_dir).listen
        except SettingsError:
            # The node names refused settings when it starts.
            continue
        if not address or not listen or normal_address(listen)[0] in ("0.0.0.0", "::"):
            continue
        if not same_address(listen, address):
            yield escape_text(
                f"{survivor.node} listens at {listen}, but the commands use {address}: if it has moved, correct the "
                "address and the machine in all of them first"
            )


def _script(steps: list[RescueStep], *, runs: bool) -> Iterator[str]:
    """Give the lines of a shell script with these steps. Unless it `runs`, all lines are comments."""
    for number, step in enumerate(steps):
        if number:
            yield ""
        yield f"# {step.purpose}"
        for line in "\n".join(step.commands).splitlines():
            yield line if runs else f"# {line}"


def _steps(ordered: list[Survivor], voters: Voters, records: list[dict[str, Any]]) -> list[RescueStep]:
    if file := deployed_from(*(each.data_dir for each in ordered)):
        if voters.quorum:
            return [
                RescueStep("These directories form a quorum. Start their nodes:", (Deployed(file).deploy().command,))
            ]
        purpose = "Run this on the machine that has the cluster file. Replace the lost machines in that file first."
        return [RescueStep(purpose, (Deployed(file).recover(()).command,))]
    best = ordered[0]
    name = f"{best.cluster_name or 'cluster'}-recovered"
    folder = next(f for f in chain([name], (f"{name}-{n}" for n in count(2))) if not os.path.lexists(f))
    places = _places(best, records, stop=not voters.quorum)
    steps = rescue_steps(best, folder, time.time(), places, ordered)
    if voters.quorum:
        # This may be a healthy cluster, so the script must not stop any node.
        here = ", ".join(voters.here)
        start = (
            f"These directories form a quorum: {here}. Start them. Only if they cannot start, uncomment and run the "
            "commands below."
        )
        moved = (
            "If they find no leader because their addresses have changed, stop them, record every new address in each "
            "directory, and start them again: " + raftctl("member update NAME --address HOST:PORT --data-dir DIR")
        )
        return [RescueStep(start, ()), RescueStep(moved, ()), *steps]
    return steps


def _places(best: Survivor, records: list[dict[str, Any]], *, stop: bool) -> OldNodes:
    """Return each voter's machine, and the processes that must stop before new nodes can use their addresses."""
    running = {r["id"]: r["process"] for r in records if r["process"]}
    left = {r["id"] for r in records if r["id"] is not None}
    voters = voters_of(best.members)
    hosts = {v.name: "" if v.id in running or not v.address else _host(v.address) for v in voters}
    if any(hosts.values()):
        hosts |= {v.name: HOST for v in voters if not v.address and v.id not in running}
    ports: dict[str, list[int]] = {}
    for voter in voters:
        host = hosts[voter.name]
        if (
            stop
            and voter.address
            and voter.id in left
            and voter.id not in running
            and (host or is_taken(voter.address))
        ):
            ports.setdefault(host, []).append(parse_address(voter.address)[1])
    return OldNodes(hosts, sorted(set(running.values())) if stop else (), ports)


def _host(address: str) -> str:
    """Return the machine of an address; "" for this one."""
    return "" if is_surely_here(address) else parse_address(address)[0]


def _record(survivor: Survivor, ranked: list[Survivor]) -> dict[str, Any]:
    usable = survivor.usable
    return {
        "data_dir": survivor.data_dir,
        "rank": ranked.index(survivor) + 1 if survivor in ranked else None,
        "node": survivor.node,
        "id": survivor.id,
        "state": survivor.state,
        "last_term": survivor.last_term if usable else None,
        "last_index": survivor.last_index if usable else None,
        "committed_index": survivor.committed_index if usable else None,
        "process": locked_by(survivor.data_dir),
        "remarks": remarks(survivor, ranked),
    }
