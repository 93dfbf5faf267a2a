"""raftctl clients: who is connected, and who causes the load."""

import time
from contextlib import AbstractContextManager
from typing import Annotated, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import WATCH, refuse_duration_as_member
from raftctl.cli.reconnect import repeat
from raftctl.cluster.client_rates import without_rates
from raftctl.cluster.clients_report import clients_report, fitted, gaps, importance, last_start
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import fetch_view
from raftctl.cluster.traffic import OWN_PROGRAM, Listing, none_read, read_gateways, read_nodes
from raftctl.cluster.view import find_one_member
from raftctl.output.report import Report
from raftctl.output.table import terminal_columns
from raftnode.cli_common.errors import Unreachable
from raftnode.client.deadline import Deadline
from raftnode.command_line.command import Arg
lazy from raftctl.output.screen import Page, Screen

SAMPLE_S: Final = 2.0
"""The time between the two samples, in which a client that works once a second must show."""


@command("clients", connects=True)
def clients(
    ctx: CommandContext,
    member: Annotated[str | None, Arg("MEMBER", "Show only the clients of this member and of its gateway.")] = None,
    *,
    watch: Annotated[float | None, WATCH] = None,
) -> None:
    """Show who is connected, and who causes the load.

    A row is a name, a program and a host at one node or etcd gateway. The rates come from two samples, 2 seconds apart.
    The heaviest load is first, by an estimate from requests, bytes, work and new connections. If a gateway's clients
    are listed, its own connections to the nodes follow the other busy clients. Calls without valid credentials are left
    out, and so is this command. While it runs, others see it as the program `raftctl clients`.

    - CLIENT: The name in its certificate or token, or `-` without TLS. Only this is verified.
    - PROGRAM: What the client calls itself, or `-` if it does not say. At a gateway, this is the user agent.
    - HOST: The address from which it connects. Behind a proxy, that is the proxy's.
    - VIA: The node or the gateway.
    - CONNS: Its open connections.
    - REQ/S, IN/S, OUT/S: Its requests, and the bytes that the server receives and sends.
    - SEEN: When it last connected, sent a request or disconnected.
    - WATCHES: Its open watches, if a client has 100 or more. A pipe keeps its columns, and has them after SEEN.
    - WORK/S: The server's time for its slow requests, such as scans and large deletions. Only -o wide shows it.
    - MAY: Its roles and prefixes. Only -o wide shows it. Each certificate or token of a name has its own rows, and JSON
      has its `serial`.

    A terminal may cut a long PROGRAM. -o wide shows all of it, and adds WATCHES, the VERSION that its newest connection
    has named, and the totals since the server started. OPENED counts connections. -o name prints each CLIENT once, or
    the HOST if there is no name. The commands of an embedded node's program do not count as work.

    Each server keeps 1,000 rows of clients that have made a request and left, drops the oldest of them, and forgets all
    when it restarts. In JSON, each of `servers` has `complete_since`: a client that left before that time may be
    missing. If a server is silent, the command warns, shows the others, and gives the reason in `missing`.
    It fails only if no server lists its clients. --timeout applies to each answer.

    It needs the right `status`, as the events do. With TLS, the gateways' rows also need a certificate. A gateway gets
    no token, because raftctl cannot see whether the gateway's key was revoked. To stop a client, use
    `raftctl tls revoke`.

    Example: raftctl clients
      raftctl clients n1 -o wide
      raftctl clients --watch=5s
    """
    refuse_duration_as_member("clients", member, watch)
    with ctx.cluster() as cluster:
        cluster.introduce_as(OWN_PROGRAM)
        cluster.end_with(ctx.output.pipe)
        is_piped = ctx.output.format == "table" and not ctx.output.is_terminal_table
        sampler = _Sampler(cluster, member, ctx.timeout, is_piped=is_piped)
        if watch is None:
            _print_once(ctx, cluster, sampler)
        elif (screen := ctx.output.screen()) is not None:
            _draw(screen, sampler, watch)
        else:
            repeat(ctx, watch, lambda: _print_again(ctx, sampler))


class _Sampler:
    """Asks all servers repeatedly, and keeps their last two answers."""

    def __init__(self, cluster: Cluster, member: str | None, timeout: float, *, is_piped: bool) -> None:
        self._cluster, self._member, self._timeout, self._is_piped = cluster, member, timeout, is_piped
        self.before: list[Listing] = []
        self.now: list[Listing] = []
        self.warnings: list[str] = []

    def take(self) -> None:
        """Take a sample. Raises CommandError if no server lists its clients."""
        cluster = self._cluster
        cluster.deadline = Deadline(self._timeout)
        view = fetch_view(cluster)
        members = view.members if self._member is None else (find_one_member(view, self._member),)
        found = [*read_nodes(cluster, members, self._timeout), *read_gateways(cluster, view, members, self._timeout)]
        if all(listing.missing for listing in found):
            raise none_read(found)
        self.before, self.now, self.warnings = self.now, found, list(gaps(self.now, found))
        view.warn_if_stale(self.warnings.append)

    def report(self) -> Report:
        return clients_report(self.before, self.now, keeps_columns=self._is_piped)


def _print_once(ctx: CommandContext, cluster: Cluster, sampler: _Sampler) -> None:
    sampler.take()
    # An overloaded server is the likeliest to miss a sample, so it gets a third one.
    for _ in range(2):
        cluster.pause(SAMPLE_S)
        sampler.take()
        if not without_rates(sampler.before, sampler.now):
            break
    for warning in sampler.warnings:
        ctx.output.warn(warning)
    report = sampler.report()
    is_narrow = ctx.output.is_terminal_table and ctx.output.format == "table"
    ctx.output.emit(fitted(report, terminal_columns()) if is_narrow else report)
    ctx.note(last_start(sampler.now))


def _print_again(ctx: CommandContext, sampler: _Sampler) -> None:
    said = sampler.warnings
    sampler.take()
    if not sampler.before:
        ctx.note(last_start(sampler.now))
    for warning in sampler.warnings:
        if warning not in said:
            ctx.note(warning)
    if sampler.before:
        # A sample is one line of JSON.
        ctx.output.emit_again(sampler.report()._replace(items="", item_schema=""))


def _draw(on: AbstractContextManager[Screen], sampler: _Sampler, every: float) -> None:
    """Show each sample on the whole terminal, until the user quits."""
    with on as screen:
        while True:
            try:
                sampler.take()
                # Above the table, because a long one leaves no room below.
                report = sampler.report()._replace(title="\n".join([*sampler.warnings, last_start(sampler.now)]))
            except Unreachable as error:
                report = Report("clients", {}, f"{error.what}; still trying")
            page = Page(report, importance(report), f"{time.strftime('%H:%M:%S')}  q quit", (), ())
            shown = Deadline(every)
            while not shown.passed:
                screen.draw(page)
                if "q" in screen.keys(shown.remaining()):
                    return
