"""raftctl cluster bench: the cluster's speed, as clients on this machine see it.

Each connection has a session, and sends its next request when a response arrives. Local gets go to all nodes, and other
requests to the leader. If a node fails, its connections move to another node.
"""

import os
import sys
from typing import Annotated, Any, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.fetch import view_with_leader
from raftctl.output.report import Column, Report
from raftctl.output.text import escape_text, positive_duration
from raftctl.store.bench_figures import SCHEMA, Earlier, Figures, histogram_lines, ratios, read_earlier
from raftctl.store.bench_load import (
    PREFIX,
    Load,
    Nodes,
    benchmark_failed,
    delete_each,
    each_key,
    put_each,
    run_load,
)
from raftctl.store.requests import CONSISTENCY, read
from raftnode.cli_common.errors import CommandError, NotAllowedError
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.member_address import MemberAddress
from raftnode.command_line.command import Opt
from raftnode.wire.counted import counted
from raftnode.wire.kv import VALUE_BYTES_MAX, List, ListResult

CONNECTIONS_MAX: Final = 1000
KEYS_MAX: Final = 10_000_000
PROCESSES_MAX: Final = 64

COLUMNS: Final = {
    "ops_per_second": Column("OPS PER SECOND"),
    "p50_ms": Column("P50 MS"),
    "p90_ms": Column("P90 MS", wide=True),
    "p99_ms": Column("P99 MS"),
    "p999_ms": Column("P99.9 MS", wide=True),
    "max_ms": Column("MAX MS"),
    "longest_pause_ms": Column("PAUSE MS"),
    "errors": Column("ERRORS"),
}


@command("cluster bench", connects=True)
def bench(
    ctx: CommandContext,
    *,
    op: Annotated[str, Opt("--op", "Whether to write or to read.", "WHICH", ("put", "get"))] = "put",
    consistency: Annotated[str, CONSISTENCY] = "linearizable",
    connections: Annotated[
        int, Opt("--connections", "The number of connections.", "N", bounds=(1, CONNECTIONS_MAX))
    ] = 100,
    depth: Annotated[
        int, Opt("--depth", "The requests in flight per connection.", "N", bounds=(1, CONNECTIONS_MAX))
    ] = 1,
    seconds: Annotated[
        float, Opt("--seconds", "How long to run, such as 5 or 1m.", "DURATION", convert=positive_duration)
    ] = 5.0,
    keys: Annotated[int, Opt("--keys", "How many keys are written or read.", "N", bounds=(1, KEYS_MAX))] = 1000,
    value_bytes: Annotated[
        int, Opt("--value-bytes", "The size of each value.", "N", bounds=(0, VALUE_BYTES_MAX))
    ] = 256,
    processes: Annotated[
        int, Opt("--processes", "How many processes share the connections.", "N", bounds=(1, PROCESSES_MAX))
    ] = 1,
    compare: Annotated[
        str | None, Opt("--compare", "Compare with an earlier run, whose -o json is in this file.", "FILE")
    ] = None,
    dry_run: Annotated[bool, Opt("--dry-run", "Show which leader would be measured, and send it nothing.")] = False,
) -> None:
    """Measure throughput and latency.

    It overwrites keys under raftctl-bench/ and removes them at the end, so keep no data and no locks there.

    --timeout limits only the search for the leader.

    One Python process may be too slow to saturate a fast cluster: try --processes 2. If the load runs on a node's
    machine, it slows that node down.

    Lost requests count as errors, by kind, and longest_pause_ms is the longest time without any answer. The exit code
    is 0 if at least one request was answered.

    Example: raftctl cluster bench --op put --connections 100 --seconds 5 -o json
    """
    earlier = None if compare is None else read_earlier(compare)
    with ctx.cluster() as cluster:
        view = view_with_leader(cluster)
    assert view.leader is not None, "view_with_leader gives a view with a leader"
    if dry_run:
        leader, in_flight = view.leader.node_name, connections * depth
        would = (
            f"would keep {counted(in_flight, 'request')} in flight to the leader {escape_text(leader)}; "
            f"it writes {counted(keys, 'key')} under {PREFIX.decode()} and removes them"
        )
        record = ctx.changed(True, would=would, leader=leader, in_flight=in_flight, keys=keys)
        ctx.output.emit(Report(SCHEMA, *record, names=[leader]))
        return
    load = Load(
        op, consistency, connections, depth, seconds, keys, b"x" * value_bytes, processes=min(processes, connections)
    )
    leader_id = view.leader.node_id
    reached = sorted((member for member in view.members if member.status), key=lambda member: member.id != leader_id)
    guard = ClusterGuard(view.cluster_id, trust=ctx.trust)
    nodes = Nodes([member.route for member in reached], guard, everywhere=op == "get" and consistency == "local")
    settled = removed = False

    def left() -> tuple[str, str, str]:
        state = "its keys were removed" if removed else f"some of its keys may be left under {PREFIX.decode()}"
        return "the benchmark was interrupted", state, "run it again: it removes its keys when it finishes"

    with tell_if_interrupted(left):
        try:
            if op == "get":
                each_key(put_each(load.value), keys, nodes)
            figures = run_load(load, nodes, ctx.progress())
            settled = not figures.errors
        finally:
            _remove_keys(ctx, guard, keys, settled=settled)
            removed = True
    if not figures.latencies:
        raise benchmark_failed(figures)
    _emit(ctx, load, figures, earlier)


def _emit(ctx: CommandContext, load: Load, figures: Figures, earlier: Earlier | None) -> None:
    asked = {**load._asdict(), "value_bytes": len(load.value), "tls": ctx.trust is not None}
    del asked["value"]
    record: dict[str, Any] = {**asked, **figures.record()}
    rows = [[str(record[name]) for name in COLUMNS]]
    columns = list(COLUMNS.values())
    if earlier is not None:
        record["ratios"] = ratios(record, earlier)
        columns.insert(0, Column("RUN"))
        before = [str(getattr(earlier, name, "-")) for name in COLUMNS]
        ratio = [str(record["ratios"].get(name) or "-") for name in COLUMNS]
        rows = [["this", *rows[0]], ["earlier", *before], ["ratio", *ratio]]
        if (load.op, load.connections, load.depth) != (earlier.op, earlier.connections, earlier.depth):
            ctx.note(
                f"the earlier run used different options: {earlier.op}, {counted(earlier.connections, 'connection')} "
                f"of {earlier.depth}"
            )
    ctx.output.emit(Report(SCHEMA, record, columns=columns, rows=rows, names=[str(figures.per_second)]))
    if ctx.output.format in ("table", "wide"):
        for kind, count in figures.failures.most_common():
            ctx.note(f"{count} failed: {kind}")
        if sys.stdout.isatty():
            lines = histogram_lines(figures.histogram(), os.get_terminal_size(sys.stdout.fileno()).columns or 80)
            ctx.output.emit_text("\n".join(lines))


def _remove_keys(ctx: CommandContext, guard: ClusterGuard, keys: int, *, settled: bool) -> None:
    """Remove the benchmark's keys. Unless `settled`, repeat until none is left: unanswered requests may still write."""
    try:
        with ctx.cluster() as cluster:
            while True:
                # Another node may lead now.
                leader = cluster.leader_status(ctx.timeout)
                route = MemberAddress(cluster.dispatcher().leader, leader.node_id, leader.node_name, leader.address)
                each_key(delete_each, keys, Nodes([route], guard))
                if settled or not read(cluster, List(PREFIX, limit=1), ListResult, "linearizable")[0].items:
                    return
    except NotAllowedError:
        # A client that may not remove the keys could not write any.
        raise
    except CommandError as error:
        error.why += f"; some keys of the benchmark may be left under {PREFIX.decode()}"
        raise
