"""Forwards the ports that this computer cannot reach over ssh, for the length of a command.

Callers keep using the members' own addresses: only the dialer knows the loopback ports. So certificates are checked as
on a direct route, and no loopback port gets into a message or a file.

A failed connection does not show whether a server is stopped or a firewall is in the way, and neither does a failed
forward. So the login of a forward also tries the port from its machine:

    from here       from the machine    route
    open            not asked           direct
    not open        open                forwarded; if sshd forbids that, the port is *blocked*
    silent          refused             forwarded, because the server may be starting
    refused         refused             direct, unless other ports are forwarded; it is tried again at the next use
    not open        silent, or no ssh   forwarded by another machine that finds it open; otherwise direct

The last row lets a restore see an old node whose machine refuses ssh. No row is an error, because the command may not
need that port, or may reach it a moment later.
"""

import enum
import select
import shlex
import socket
import subprocess
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from typing import Final

from raftctl.cluster.connection import Cluster
from raftctl.cluster.view import View
from raftctl.deploy.ssh import MachineError, Ssh
from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.interrupts import Interrupted
from raftnode.client.connections.dialer import FORWARDED_PORTS, LOOPBACK, Dialer
from raftnode.client.deadline import Deadline
from raftnode.wire.address import is_loopback, parse_address

PROBE_S: Final = 2
LOGIN_S: Final = 30.0
REFUSAL_S: Final = 0.2
"""How long ssh may take to close a connection after sshd has refused to forward it."""
PROBED: Final = "raftctl-probe: done"


class Port(enum.Enum):
    """The outcome of a connection attempt."""

    OPEN = enum.auto()
    REFUSED = enum.auto()
    SILENT = enum.auto()


def probe_from_here(address: str) -> Port:
    """Try to connect to an address without a forward."""
    deadline = Deadline(PROBE_S)
    try:
        with closing(Dialer(*parse_address(address), is_direct=True)) as dialer:
            while (connected := dialer.advance()) is None:
                if deadline.passed:
                    return Port.SILENT
                poll = select.poll()
                poll.register(dialer, select.POLLOUT if dialer.wants_to_write else select.POLLIN)
                poll.poll(1000 * (deadline.remaining() if dialer.wait_s is None else dialer.wait_s))
    except ConnectionRefusedError:
        return Port.REFUSED
    except OSError:
        return Port.SILENT
    connected.close()
    return Port.OPEN


class Forward:
    """One login that forwards a loopback port to an address. All but `close()` raise MachineError.

    Its script ends with its input, so ssh exits even if this process is killed.
    """

    def __init__(self, ssh: Ssh, host: str, address: str) -> None:
        self.host = host
        try:
            with socket.create_server((LOOPBACK, 0)) as free:
                self.port: int = free.getsockname()[1]
        except OSError as error:
            raise MachineError(f"there is no loopback port: {error.strerror}") from error
        options = [
            # A shared connection would keep the port after the command.
            "-oControlPath=none",
            "-oClearAllForwardings=no",
            # Another login may hold the ports of a LocalForward in ~/.ssh/config.
            "-oExitOnForwardFailure=no",
            "-oLogLevel=INFO",
            *("-L", f"{LOOPBACK}:{self.port}:{address}"),
        ]
        target = shlex.quote("/dev/tcp/{}/{}".format(*parse_address(address)))
        attempt = f"""LC_ALL=C timeout {PROBE_S} bash -c ': <"$0"' {target} 2>&1 </dev/null && echo open"""
        script = f"while read -r line; do {attempt}; printf '{PROBED}'; done"
        self._login = ExitStack()
        self._call = self._login.enter_context(ssh.started(host, script, subprocess.PIPE, options))

    @property
    def has_ended(self) -> bool:
        return self._call.process.poll() is not None

    def probe(self) -> Port:
        """Try to connect to the address from the machine."""
        output = self._call.exchange(b"\n", PROBED.encode(), LOGIN_S)
        if output.endswith(b"open\n"):
            return Port.OPEN
        return Port.REFUSED if b"Connection refused" in output else Port.SILENT

    def check(self) -> None:
        """Raise MachineError if ssh does not pass connections on."""
        try:
            with socket.create_connection((LOOPBACK, self.port), PROBE_S) as connection:
                # sshd answers in order, so its refusal arrives before the end of this round trip.
                self.probe()
                select.select([connection], [], [], REFUSAL_S)
        except OSError as error:
            raise MachineError(f"ssh does not listen on port {self.port}: {error}") from error
        messages = self._call.messages()
        if "administratively prohibited" in messages:
            raise MachineError("its sshd forbids forwarding (see AllowTcpForwarding, PermitOpen and authorized_keys)")
        if f"cannot listen to port: {self.port}" in messages:
            raise MachineError(f"another program has taken port {self.port}")

    def close(self) -> None:
        self._login.close()


@dataclass
class Route:
    """The way to one address, whose server runs on the machine `host`."""

    address: str
    host: str
    from_here: Port | None = None
    from_machine: Port | None = None
    """None: no machine could be asked, or none was needed."""
    forward: Forward | None = None
    failure: str = ""
    """Why the port could not be forwarded."""

    @property
    def is_forwarded(self) -> bool:
        return parse_address(self.address) in FORWARDED_PORTS

    @property
    def is_blocked(self) -> bool:
        """Whether a server listens there, and this computer has no way to it."""
        if self.forward is None or self.from_machine is not Port.OPEN:
            return False
        return self.forward.has_ended or not self.is_forwarded

    @property
    def is_decided(self) -> bool:
        """Whether another attempt is needless. A machine that is off would delay every step."""
        if self.forward is None:
            return self.from_here is not None
        if self.forward.has_ended:
            return False
        return self.is_forwarded or self.from_machine is not Port.REFUSED

    def close(self) -> None:
        FORWARDED_PORTS.pop(parse_address(self.address), None)
        if self.forward:
            self.forward.close()
        self.forward, self.from_machine, self.failure = None, None, ""


class Forwards:
    """The routes of one command. As a context manager, it ends its logins, and adds blocked ports to an error."""

    def __init__(self, user: str) -> None:
        self.warn: Callable[[str], None] = lambda text: None
        self._ssh = Ssh(user, LOGIN_S)
        self._routes: dict[str, Route] = {}
        self._silent_hosts: set[str] = set()

    def __enter__(self) -> "Forwards":
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        failures = [route.failure for route in self._routes.values() if route.failure]
        if isinstance(error, CommandError) and not isinstance(error, Interrupted):
            error.details = (*error.details, *failures)
            if failures and self.blocked:
                advice = f"allow forwarding over ssh, or let this computer reach {', '.join(self.blocked)}; "
                error.next_step = advice + error.next_step
        self._ssh.interrupt()
        self.reset()

    @property
    def forwarded(self) -> list[str]:
        return [address for address, route in self._routes.items() if route.is_forwarded]

    @property
    def blocked(self) -> list[str]:
        return [address for address, route in self._routes.items() if route.is_blocked]

    def note_logins(self, working: Collection[str], failed: Collection[str]) -> None:
        """Record which hosts have just accepted a login. The others are not tried until they do."""
        self._silent_hosts = self._silent_hosts.union(failed).difference(working)
        for route in self._routes.values():
            if route.host in working and route.from_here is not Port.OPEN and not route.is_forwarded:
                route.close()
                route.from_here = None

    def reset(self) -> None:
        """Drop all routes, so that each address is tried again."""
        while self._routes:
            self._routes.popitem()[1].close()

    def reach(self, addresses: Iterable[str], host: str = "") -> bool:
        """Find routes to addresses, on their own machines or on `host`. Return whether it has forwarded another one."""
        undecided = []
        for address in dict.fromkeys(addresses):
            machine = host or parse_address(address)[0]
            if not is_loopback(machine):
                route = self._routes.setdefault(address, Route(address, machine))
                if not route.is_decided:
                    undecided.append(route)
        self._ssh.map(self._try_own_machine, undecided)
        lost = [r for r in undecided if r.from_here is not Port.OPEN and r.from_machine in (None, Port.SILENT)]
        # A machine that this computer reaches directly was not asked, and has no better view.
        hosts = {route.host for route in self._routes.values() if route.from_machine is not None}
        self._ssh.map(lambda route: self._try_other_machines(route, hosts), lost)
        for route in undecided:
            if route.is_blocked and route.failure:
                self.warn(f"warning: {route.failure}")
        return any(route.is_forwarded for route in undecided)

    def whole_view(self, cluster: Cluster, fetch: Callable[[Cluster], View]) -> View:
        """Fetch a view, and again if it shows further members that need a forward."""
        view = fetch(cluster)
        remaining_s = cluster.deadline.remaining()
        has_more = self.reach(member.address for member in view.members if member.address and member.status is None)
        # The logins must not use up the nodes' time.
        cluster.deadline = Deadline(remaining_s)
        return fetch(cluster) if has_more else view

    def is_stopped(self, address: str, *, is_refused: bool) -> bool:
        """Return whether nothing listens at an address, after a connection to it has failed."""
        route = self._routes.get(address)
        if route is None or route.from_here is Port.OPEN:
            return is_refused
        if route.forward is None:
            # Where other ports need ssh, the refusal may be a firewall's.
            return is_refused and not (self.forwarded or self.blocked)
        try:
            return not route.forward.has_ended and route.forward.probe() is Port.REFUSED
        except MachineError:
            return False

    def out_of_reach(self, addresses: Collection[str]) -> list[str]:
        """Return the forwarded addresses that still need that. A node that was starting may answer by now."""
        forwarded = [address for address in self.forwarded if address in addresses]
        with ThreadPoolExecutor() as pool:
            found = list(pool.map(probe_from_here, forwarded))
        return [address for address, port in zip(forwarded, found, strict=True) if port is not Port.OPEN]

    def login_host(self, address: str) -> str:
        """Return the machine through which an address is forwarded."""
        forward = self._routes[address].forward
        assert forward is not None, "it is forwarded"
        return forward.host

    def _try_own_machine(self, route: Route) -> None:
        route.from_here = probe_from_here(route.address)
        if route.from_here is Port.OPEN or (route.forward and route.forward.has_ended):
            route.close()
        if route.from_here is not Port.OPEN and route.host not in self._silent_hosts:
            self._try_machine(route, route.host)

    def _try_other_machines(self, route: Route, hosts: set[str]) -> None:
        own_failure = route.failure
        for host in sorted(hosts - self._silent_hosts - {route.host}):
            route.close()
            self._try_machine(route, host)
            if route.from_machine is Port.OPEN or route.from_here is Port.OPEN:
                return
        route.close()
        route.failure = own_failure

    def _try_machine(self, route: Route, host: str) -> None:
        """Ask a machine about the port, and forward the port through it if the table above says so."""
        route.from_machine, route.failure = None, ""
        try:
            route.forward = route.forward or Forward(self._ssh, host, route.address)
            route.from_machine = route.forward.probe()
            if route.from_machine is Port.SILENT:
                raise MachineError("that machine does not reach the port either; check its firewall")
            if route.from_here is Port.REFUSED and route.from_machine is Port.REFUSED and not self.forwarded:
                return
            if route.from_here is Port.REFUSED and probe_from_here(route.address) is Port.OPEN:
                # The server has started between the two attempts.
                route.from_here = Port.OPEN
                route.close()
                return
            route.forward.check()
        except MachineError as error:
            route.failure = f"cannot reach {route.address} from here, or over ssh to {host}: {error}"
        else:
            FORWARDED_PORTS[parse_address(route.address)] = route.forward.port
