"""raftctl top: the cluster and its speed on one screen."""

from typing import Annotated

from raftctl.cli.command import Opt, command
from raftctl.cli.context import CommandContext
from raftctl.commands.live import draw_live
from raftctl.commands.reconnect import repeat
from raftctl.output.text import positive_duration
from raftctl.view.top import Sampler, top_report


@command("top", connects=True, timeout=2.0)
def top(
    ctx: CommandContext,
    *,
    every: Annotated[float, Opt("--every", "The refresh interval.", "DURATION", convert=positive_duration)] = 2.0,
    count: Annotated[
        int,
        Opt(
            "-n/--count",
            "Print N tables or lines and exit, even on a terminal. With 0, it runs until interrupted.",
            "N",
        ),
    ] = 0,
) -> None:
    """Show members, throughput and recent events live.

    The keys on a terminal are:

    - q: Quit.
    - p: Pause or resume.
    - s: Sort the members by another column: id, state (unhealthy members first), lag, fsync, reads or round trip.

    The last events are below the table, newest first, as in `events tail`. Only -o wide shows the routine ones.

    A narrow terminal omits some columns. Besides those of `raftctl status`, there are:

    - COMMITS/S: Log entries that the member commits per second.
    - READS/S: Reads that it answers per second.
    - FSYNC: The average time to write to the log and wait for the disk.
    - FSYNC P99: The 99th percentile of that time, rounded up.
    - RTT: The round-trip time between the leader and the member.
    - CLIENTS: How many clients are connected, including this command.
    - WAITING: How many requests are waiting.
    - CPU: How much of one processor the node uses.
    - MEMORY: How much memory the node uses.
    - AGE: How long ago the member reported these figures.

    While no node answers, the last figures stay on the screen. In a pipe, it prints the JSON of `raftctl status` with
    these figures and the time `ts`, after each interval. --timeout applies to each answer.

    Example: raftctl top --every 1s
      raftctl top --count 1 -o json
    """
    screen = None if count else ctx.output.screen()
    if screen is not None:
        draw_live(ctx, screen, every)
        return
    with ctx.cluster() as cluster:
        cluster.end_with(ctx.output.pipe)
        sampler = Sampler(cluster, ctx.timeout)

        def show() -> None:
            sample = sampler.take()
            if sampler.rounds > 1:
                ctx.output.emit_again(top_report(sample))

        # The first sample has nothing to be compared with.
        repeat(ctx, every, show, count + 1 if count else 0)
