"""raftctl top: the cluster and its speed on one screen.

The members can be sorted by id, state (unhealthy members first), lag, fsync, reads or round trip. The newest event
comes first. A narrow terminal omits some columns.
"""

from typing import Annotated

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.reconnect import repeat
from raftctl.cluster.top_report import Sampler, top_report
from raftctl.output.text import positive_duration
from raftnode.command_line.command import Opt
lazy from raftctl.commands.monitor.live_screen import draw_live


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

    Press q to quit, p to pause, and s to sort by another column. The arrow keys select a member, Enter shows it as
    `raftctl status MEMBER` does, and Escape returns. No key changes the cluster.

    Only -o wide shows routine events.

    Besides the columns of `raftctl status`, the table has each member's commits and reads per second, its memory, and
    these:

    - FSYNC: The average time to write to the log and wait for the disk. FSYNC P99 is rounded up.
    - RTT: The round-trip time between the leader and the member.
    - CLIENTS: How many clients are connected, including this command.
    - WAITING: How many requests are waiting.
    - CPU: How much of one processor the node uses.
    - AGE: How long ago the member reported these figures.

    In a pipe, it prints the JSON of `raftctl status` with these figures and the time `ts`, after each interval.
    --timeout applies to each answer.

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
