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
need that port, or may reach it a moment later. Only a restore concludes from silence that a node is stopped, so it
calls `require_routes()`.
"""

from collections.abc import Callable, Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from raftctl.cluster.connection import Cluster
from raftctl.cluster.view import View
from raftctl.deploy.ports import LOGIN_S, Forward, Port, probe_from_here, probe_from_machine
from raftctl.deploy.ssh import MachineError, Ssh
from raftnode.cli_common.errors import CommandError, Unreachable
from raftnode.cli_common.interrupts import Interrupted
from raftnode.client.connections.dialer import FORWARDED_PORTS
from raftnode.client.deadline import Deadline
from raftnode.wire.address import is_loopback, parse_address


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
    failed_forwards: dict[str, str] = field(default_factory=dict)
    """By host: the failures of ssh itself in the last attempt. They say nothing about the port."""

    def fail(self, host: str, reason: object) -> None:
        self.failure = f"cannot reach {self.address} from here, or over ssh to {host}: {reason}"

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
        self._missing: list[str] = []
        """The addresses for which `require_routes()` has failed."""

    def __enter__(self) -> Forwards:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        failures = [route.failure for route in self._routes.values() if route.failure]
        if isinstance(error, CommandError) and not isinstance(error, Interrupted):
            error.details = (*error.details, *failures)
            if failures and (needed := self._missing or self.blocked):
                advice = (
                    "allow forwarding over ssh, for a login that works without a ControlMaster; or work from a "
                    f"computer that reaches {', '.join(needed)}, such as the jump host, with a copy of the directory; "
                )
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

    def require_routes(self, addresses: Collection[str]) -> None:
        """Raise Unreachable if a failed forward may hide a node at one of the addresses, now or once it starts.

        Call it after the nodes were asked, and `note_logins()` has all their machines.
        """
        # A new login would conceal that a forward was broken when its node was asked.
        used = (*self.forwarded, *self.blocked)
        self.reach(address for address in addresses if address not in used)
        routes = [route for route in self._routes.values() if route.address in addresses]
        verdicts = self._ssh.map(self._may_hide_node, routes)
        self._missing = [route.address for route, may_hide in zip(routes, verdicts, strict=True) if may_hide]
        if self._missing:
            raise Unreachable(
                f"cannot see whether a node runs at {', '.join(self._missing)}",
                "a restore or a recovery must find the old nodes, and reach the new ones",
                "then repeat the command",
            )

    def _may_hide_node(self, route: Route) -> bool:
        """Return whether ssh has failed on a route that needs it. If so, `route.failure` says how."""
        if route.from_here is Port.OPEN:
            return False
        has_login = route.host not in self._silent_hosts
        if has_login and route.host in route.failed_forwards and self._is_filtered(route):
            # Another machine forwards the port only while the old node runs.
            route.fail(route.host, route.failed_forwards[route.host])
            return True
        if route.forward and route.is_forwarded:
            try:
                route.forward.probe()
            except MachineError as error:
                route.fail(route.forward.host, error)
                return True
            return False
        return route.is_blocked or self._may_listen(route)

    def _is_filtered(self, route: Route) -> bool:
        """Return whether a closed port would also be out of reach if its server ran."""
        if route.from_here is Port.SILENT:
            return True
        # A refusal may come from a stopped server. Only the refusal of a running server's port proves a firewall.
        return any(r.from_here is Port.REFUSED and r.from_machine is Port.OPEN for r in self._routes.values())

    def _may_listen(self, route: Route) -> bool:
        """Ask the machines whose forwards have failed about a port, with ordinary logins.

        On a direct route they find it closed too, so a restore needs no forward there.
        """
        failed = dict(route.failed_forwards)
        if route.host in self._silent_hosts:
            for other in self._routes.values():
                failed |= other.failed_forwards
        for host in sorted(failed.keys() - self._silent_hosts):
            try:
                found = probe_from_machine(self._ssh, host, route.address)
            except MachineError as error:
                route.fail(host, error)
                return True
            if found is Port.OPEN:
                route.fail(host, failed[host])
                return True
        return False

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

    def _try_own_machine(self, route: Route) -> None:
        route.failed_forwards.clear()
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
                route.fail(host, "that machine does not reach the port either; check its firewall")
                return
            if route.from_here is Port.REFUSED and route.from_machine is Port.REFUSED and not self.forwarded:
                return
            if route.from_here is Port.REFUSED and probe_from_here(route.address) is Port.OPEN:
                # The server has started between the two attempts.
                route.from_here = Port.OPEN
                route.close()
                return
            route.forward.check()
        except MachineError as error:
            route.fail(host, error)
            route.failed_forwards[host] = str(error)
        else:
            FORWARDED_PORTS[parse_address(route.address)] = route.forward.port
