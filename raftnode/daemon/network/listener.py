"""Listens at a node's port, which serves peers and clients, and checks whether other machines can reach it."""

import asyncio
import contextlib
import errno
import ipaddress
import itertools
import os
import socket
from collections.abc import Callable, Iterable
from typing import Final

from raftnode.cli_common.errors import CommandError, ConflictError
from raftnode.client.connections.async_dialer import dial, look_up
from raftnode.client.connections.dialer import LOOKUP_TIMEOUT, Dialer
from raftnode.client.connections.sockets import os_reason
from raftnode.config import data_files
from raftnode.daemon.log import LogWriter
from raftnode.daemon.network.connections import address_text
from raftnode.storage.data_dir import IF_REPLACED
from raftnode.storage.forks import keep_from_children
from raftnode.wire.address import is_loopback, parse_address

ACCEPT_QUEUE: Final = 1024
"""How many connections may wait to be accepted."""

ACCEPTED_AT_ONCE: Final = 32
"""How many of them asyncio accepts at once. The number is small, so that a flood does not delay heartbeats."""

UVLOOP_SERVERS: Final = 16
"""How many servers share each socket under uvloop, which accepts only one connection at a time for each server.

With a single server, no client could connect during a flood of TLS handshakes, which take milliseconds each.
"""


class Listener:
    """Accepts connections at the address that the settings name. `bind()` comes first."""

    _accept: Callable[[], asyncio.Protocol]

    def __init__(self, address: str) -> None:
        """`address` may have the port 0, for the system to choose."""
        self.address = address
        self.hosts: list[str] = []
        """The IP addresses to which `address` resolves. `bind()` may have skipped some of them."""
        self._sockets: list[socket.socket] = []
        self._servers: list[asyncio.Server] = []
        """Each has a copy of one of the sockets."""

    async def bind(self, accept: Callable[[], asyncio.Protocol]) -> None:
        """Bind the port. Raises OSError if it is in use, or if the address is unknown or not of this machine."""
        self._accept = accept
        hosts, port = await listen_addresses(self.address), _split(self.address)[1]
        self.hosts = hosts
        # Not create_server() with a host: under uvloop it starts threads, and a forked child then crashes at its exit.
        for host in hosts:
            try:
                self._sockets.append(_bound_socket(host, port))
            except OSError as error:
                is_last_chance = not self._sockets and host == hosts[-1]
                if is_last_chance or not _is_turned_off(host, error):
                    self.close()
                    raise _at((host, port), error) from error

    @property
    def port(self) -> int:
        """The port. If the settings say 0, the system chose it."""
        return int(self._sockets[0].getsockname()[1])

    @property
    def bound(self) -> list[str]:
        """Every address that this node listens at."""
        return [address_text(socket.getsockname()) for socket in self._sockets]

    async def serve(self) -> None:
        """Accept connections from now on. Raises OSError if another socket has begun to listen since `bind()`."""
        for listening in self._sockets:
            try:
                listening.listen(ACCEPT_QUEUE)
            except OSError as error:
                failed = _at(listening.getsockname(), error)
                self.close()
                raise failed from error
        loop = asyncio.get_running_loop()
        servers = 1 if isinstance(loop, asyncio.BaseEventLoop) else UVLOOP_SERVERS
        for listening in self._sockets:
            for _ in range(servers):
                same = listening.dup()
                keep_from_children(same.fileno())
                server = await loop.create_server(
                    self._accept, sock=same, backlog=ACCEPTED_AT_ONCE, start_serving=False
                )
                self._servers.append(server)
        for server in self._servers:
            await server.start_serving()
        # Each server has shortened the queue to its backlog.
        for listening in self._sockets:
            listening.listen(ACCEPT_QUEUE)

    async def drain(self) -> None:
        """Accept no more, and wait until each accepted connection has its protocol. Call `close()` afterwards.

        asyncio's loop leaves a connection open if its server closes in between, which matters if the process goes on.
        """
        loop = asyncio.get_running_loop()
        if isinstance(loop, asyncio.BaseEventLoop):
            for server in self._servers:
                for listening in server.sockets:
                    loop.remove_reader(listening.fileno())
            # One turn of the loop makes the transport, and the next one gives it to the protocol.
            for _ in range(3):
                await asyncio.sleep(0)

    def close(self) -> None:
        """Accept no more. A second call does nothing."""
        while self._servers:
            self._servers.pop().close()
        while self._sockets:
            self._sockets.pop().close()


def _bound_socket(host: str, port: int) -> socket.socket:
    """Return a socket that is bound to an IP address. Raises OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listening = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        # Only a lookup turns the zone of an address such as fe80::1%eth0 into its number.
        listening.bind(socket.getaddrinfo(host, port)[0][4] if "%" in host else (host, port))
    except OSError:
        listening.close()
        raise
    keep_from_children(listening.fileno())
    return listening


def _is_turned_off(host: str, error: OSError) -> bool:
    """Return whether a bind failed because the machine lacks the family, such as ::1 in a container without IPv6.

    No other address may be skipped, because the members may dial it.
    """
    return error.errno == errno.EAFNOSUPPORT or (error.errno == errno.EADDRNOTAVAIL and is_loopback(host))


def _at(address: tuple[object, ...], error: OSError) -> OSError:
    """Return the error with the socket's address as its `filename`, because a name may have several addresses."""
    return OSError(error.errno, error.strerror, address_text(address))


async def listen_addresses(listen: str) -> list[str]:
    """Return the IP addresses of an address to listen at. Raises OSError if it is unknown.

    [::] means all addresses of the machine. Event loops bind it only for IPv6, so IPv4 gets its own socket. With port 0
    it does not, because the system would choose two different ports.
    """
    host, port = _split(listen)
    # /etc/hosts may list an address twice.
    found = list(dict.fromkeys(await look_up(host, LOOKUP_TIMEOUT)))
    return [*found, "0.0.0.0"] if found == ["::"] and port else found


def listen_problem(listen: str, error: OSError, section: str = "node") -> CommandError:
    """Return the error if the node cannot listen at `listen`, a setting in this section of node.toml."""
    what = f"cannot listen on {listen}"
    if error.filename not in (None, listen):
        what += f" ({error.filename})"
    if error.errno == errno.EADDRINUSE:
        return ConflictError(
            what,
            "the address is already in use by another process",
            f"{IF_REPLACED}; otherwise stop it, or set {section}.listen in {data_files.SETTINGS}; "
            "find it with: ss -ltnp",
            code="E_ADDRESS_IN_USE",
        )
    return ConflictError(
        what,
        # The text of asyncio repeats the address. The numbers of failed lookups are negative.
        os.strerror(error.errno).lower() if error.errno and error.errno > 0 else os_reason(error)[0],
        f"set {section}.listen in {data_files.SETTINGS} to an address of this machine",
        code="E_LISTEN",
    )


async def check_free(listen: str, http_listen: str | None) -> None:
    """Raise the error of `listen_problem()` if a node could not listen at these addresses. Nothing is accepted."""
    bound: dict[str, list[str]] = {"node": [], "http": []}
    for section, address in (("node", listen), ("http", http_listen)):
        if address is not None:
            listener = Listener(address)
            try:
                await listener.bind(asyncio.Protocol)
            except OSError as error:
                raise listen_problem(address, error, section) from error
            if _split(address)[1]:
                bound[section] = listener.bound
            listener.close()
    # Two names may lead to the same address.
    for own, http in itertools.product(bound["node"], bound["http"]):
        check_ports(own, http)


def check_ports(listen: str, http_listen: str | None) -> None:
    """Raise ConflictError if the settings have the same port for members and for HTTP.

    The system refuses this only when both accept connections, which is after the start of the node.
    """
    if http_listen is None:
        return
    (host, port), (http_host, http_port) = _split(listen), _split(http_listen)
    if port and port == http_port and (host == http_host or {host, http_host} & {"0.0.0.0", "::"}):
        raise ConflictError(
            f"cannot listen on {http_listen} for HTTP",
            f"members and clients connect to this node at {listen}",
            f"set http.listen in {data_files.SETTINGS} to another port",
            code="E_ADDRESS_IN_USE",
        )


def _split(listen: str) -> tuple[str, int]:
    """Return host and port. Here the port may be 0."""
    if listen.endswith(":0"):
        return parse_address(listen[:-1] + "1")[0], 0
    return parse_address(listen)


type IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address

CONNECT_TIMEOUT: Final = 3.0

ADVICE: Final = "clients cannot reach this node when it is the leader: check the name, the firewall and node.listen"

UNCONFIRMED_ADVICE: Final = (
    "this is normal behind NAT; only if the members cannot connect to this node either, check the name, the firewall "
    "and node.listen; see: raftctl doctor"
)


async def check_own_address(
    address: str,
    others: Iterable[str],
    log: LogWriter,
    bound: Iterable[str] = (),
    is_dialed: Callable[[], bool] = lambda: False,
) -> None:
    """Log a warning if `address` cannot be reached, or only from this machine although `others` are elsewhere.

    `bound` has the socket addresses at which the node listens. `is_dialed` returns whether a member is connected to
    it. This runs in the background. No lookup takes longer than LOOKUP_TIMEOUT, and no connection than CONNECT_TIMEOUT.
    """
    reason, advice = "", ADVICE
    try:
        found = await _look_up(address)
        hosts = [str(ip) for ip in found]
        is_name = not is_loopback(parse_address(address)[0])
        if is_name:
            # The name may have another address on the other machines, at which the node also listens.
            hosts += [_split(each)[0] for each in bound]
        if any(ip.is_unspecified for ip in found):
            reason = f"it resolves to {_text(found)}, which stands for all interfaces of the machine itself"
        elif await is_only_local(hosts, others):
            reason = f"it resolves to {_text(found)}, which only this machine can reach"
            if is_name:
                advice = f"{loopback_name_advice(address)}; then restart the node"
        else:
            await _connect(address)
    except OSError as error:
        if not is_dialed():
            reason, advice = str(error), UNCONFIRMED_ADVICE
    if reason:
        log.line("warn", "node.address_unreachable", address=address, reason=reason, advice=advice)


async def is_only_local(hosts: Iterable[str], others: Iterable[str]) -> bool:
    """Return whether these IP addresses are all loopback, although a node of `others` is on another machine."""
    return all(map(is_loopback, hosts)) and await _any_is_elsewhere(others)


def loopback_name_advice(address: str) -> str:
    """Return the advice for a node whose address has a name that its machine resolves to loopback.

    An edit of /etc/hosts would not last, because cloud-init rewrites that file at each boot.
    """
    host, port = _split(address)
    return (
        f'set node.listen: write listen = "0.0.0.0:{port}" under [node] in {data_files.SETTINGS}, '
        f"or give the node an IP address instead of {host}"
    )


async def _look_up(address: str) -> list[IPAddress]:
    return [ipaddress.ip_address(ip) for ip in await look_up(parse_address(address)[0], LOOKUP_TIMEOUT)]


async def _any_is_elsewhere(others: Iterable[str]) -> bool:
    """Return whether any of these addresses is known to be on another machine."""
    looked_up = await asyncio.gather(*map(_look_up, others), return_exceptions=True)
    return any(not ip.is_loopback for found in looked_up if isinstance(found, list) for ip in found)


async def _connect(address: str) -> None:
    """Connect to this node as another node would. Raises OSError with the reason."""
    try:
        with contextlib.closing(Dialer(*parse_address(address))) as dialer:
            (await dial(dialer, CONNECT_TIMEOUT)).close()
    except OSError as error:
        raise OSError(f"this node cannot connect to it itself: {os_reason(error)[0]}") from error


def _text(found: list[IPAddress]) -> str:
    return ", ".join(map(str, found))
