"""`raftnode gateway`: checks the options, waits for the cluster, and serves until a signal stops the process."""

import asyncio
import gc
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final, TextIO, cast

import raftnode.daemon.preload  # noqa: F401
from raftnode.cli_common.errors import CommandError, NotAllowedError, UsageError
from raftnode.cli_common.journal import is_journal
from raftnode.cli_common.streams import occupy_standard_descriptors
from raftnode.client import AsyncClient, ClientError, NotAllowed
from raftnode.config.gateway_options import GatewayOptions
from raftnode.daemon import signals
from raftnode.daemon.log import LogWriter, RepeatedLog, background_stderr, traceback_of
from raftnode.daemon.loop import new_event_loop
from raftnode.daemon.network.connection_limit import prepare_open_files
from raftnode.daemon.network.listener import Listener, listen_addresses, listen_problem
from raftnode.daemon.notify import Supervisor
from raftnode.daemon.tls.files import reachable_of
from raftnode.gateway.revocations import RevocationFollower
from raftnode.gateway.server import HAS_GRPC, Server
from raftnode.gateway.service import Service
from raftnode.gateway.tls import GatewayTls
from raftnode.wire.address import parse_address
from raftnode.wire.gateway import URL_BYTES_MAX
from raftnode.wire.tls import CredentialsError

PORT: Final = 2379
RETRY_S: Final = 0.5
COPY_WAIT_S: Final = 0.5
"""If copying the store takes longer, the port opens anyway, because leases need their renewals."""
GC_THRESHOLDS: Final = (10_000, 1, 1)
"""With Python's defaults, 100 calls in flight cause constant collections, which take an eighth of the CPU time.

The older generations follow sooner, so the cycles of closed connections do not stay longer.
"""


def run_gateway(
    node: str,
    listen: str | None,
    advertise: str | None,
    credentials: Path | None,
    options: GatewayOptions,
    *,
    no_tls: bool,
) -> None:
    """Serve until a signal stops the process. Raises CommandError if the gateway cannot start."""
    occupy_standard_descriptors()
    prepare_open_files()
    gc.set_threshold(*GC_THRESHOLDS)
    listener = Listener(listen or f"{node.rpartition(':')[0]}:{PORT}")
    with background_stderr() as stderr, closing(listener), asyncio.Runner(loop_factory=new_event_loop) as runner:
        log = LogWriter("gateway", wall_clock=time.time, stream=cast(TextIO, stderr), is_journal=is_journal())
        tls = None if no_tls or credentials is None else GatewayTls(credentials, log)
        hosts = runner.run(_hosts(listener.address, may_be_reached=no_tls or tls is not None))
        url = _advertised(advertise, listener.address, hosts, "https" if tls else "http")
        revocations = None if tls is None else RevocationFollower(tls, log.line)
        service = Service(lambda: AsyncClient(node, credentials=credentials), node, url, log.line, options, revocations)
        with suppress(asyncio.CancelledError):
            runner.run(_serve(service, Server(service, tls, log), listener, url, log))
        log.line("info", "gateway.stopped")


async def _hosts(listen: str, *, may_be_reached: bool) -> list[str]:
    """Return the IP addresses to listen on. Raises CommandError."""
    try:
        hosts = await listen_addresses(listen)
    except OSError as error:
        raise _cannot_listen(listen, error) from None
    if not may_be_reached and reachable_of(hosts):
        raise UsageError(
            f"refusing to listen on {listen} without TLS",
            "anyone who can connect could read and change all data",
            "give the gateway's certificate with --credentials DIR; or, on a network that you trust, add --no-tls",
            code="E_TLS_MISSING",
        )
    return hosts


def _cannot_listen(listen: str, error: OSError) -> CommandError:
    problem = listen_problem(listen, error)
    problem.next_step = "give --listen a free address of this machine; see which are in use with: ss -ltnp"
    return problem


def _advertised(given: str | None, listen: str, hosts: list[str], scheme: str) -> str:
    """Return the URL that clients get in the list of members."""
    if given is None and {"0.0.0.0", "::"}.isdisjoint(hosts):
        return f"{scheme}://{listen}"
    if given is not None and given.startswith(("http://", "https://")) and len(given.encode()) <= URL_BYTES_MAX:
        with suppress(ValueError):
            parse_address(given.partition("://")[2].removesuffix("/"))
            return given.removesuffix("/")
    raise UsageError(
        f"clients cannot connect to {given or listen!r}",
        "they learn each gateway's URL from the list of members",
        f"give the URL at which they reach this gateway: --advertise {scheme}://HOST:PORT",
    )


async def _serve(service: Service, server: Server, listener: Listener, url: str, log: LogWriter) -> None:
    supervisor, main = Supervisor(log), asyncio.current_task()
    assert main is not None

    def on_signal(number: int) -> None:
        if number not in signals.STOP:
            log.line("info", "signal.ignored", signal=signals.name_of(number))
        elif not main.cancelling():
            log.line("info", "gateway.stopping", signal=signals.name_of(number))
            supervisor.tell("STOPPING=1")
            main.cancel()

    def on_loop_error(_: object, context: dict[str, Any]) -> None:
        error = context.get("exception") or RuntimeError(context["message"])
        log.line("error", "gateway.failed", cause="internal", traceback=traceback_of(error))

    async def report_ready(copied: asyncio.Task[None]) -> None:
        await copied
        log.line("info", "gateway.serving", url=url, grpc=HAS_GRPC)
        await supervisor.keep_informed(lambda: service.store.problem() or f"serving at {url}")

    asyncio.get_running_loop().set_exception_handler(on_loop_error)
    signals.hand_over(asyncio.get_running_loop(), on_signal)
    try:
        # The port opens only after the service has started. Until then, clients go to other gateways.
        await listener.bind(server.protocol)
    except OSError as error:
        raise _cannot_listen(listener.address, error) from None
    await _open(service, log)
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(service.run())
        copied = tasks.create_task(service.wait_for_copy())
        await asyncio.wait([copied], timeout=COPY_WAIT_S)
        try:
            await listener.serve()
        except OSError as error:
            # The task group would wrap the error in an ExceptionGroup.
            problem = _cannot_listen(listener.address, error)
            running.cancel()
            copied.cancel()
        else:
            tasks.create_task(report_ready(copied))
            await server.serve(listener)
            return
    raise problem


async def _open(service: Service, log: LogWriter) -> None:
    """Register as soon as the cluster answers. Raises CommandError if the cluster refuses the gateway."""
    repeated = RepeatedLog(log, time.monotonic)
    while True:
        try:
            await service.open(is_start=True)
            return
        except NotAllowed as error:
            # The text of the error has advice for programs, and that of its denial has none.
            reason = str(error.denial or error.reason)
            advice = "check --node; with TLS, give --credentials the directory from `raftctl tls gateway NODE`"
            raise NotAllowedError("the cluster refuses the gateway", reason, advice) from None
        except (ClientError, CredentialsError) as error:
            repeated.line("warn", "gateway.waiting", "", ("cause", type(error).__name__), reason=str(error))
        await asyncio.sleep(RETRY_S)
