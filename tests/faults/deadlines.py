"""How long after its timeout does a call end, whatever happens to the cluster?

    python -m tests.faults.deadlines                                  the whole table, in about half an hour
    python -m tests.faults.deadlines --fault frozen --calls 100       the rows of some faults

Every call ends within its timeout plus ALLOWED_S, or plus ALLOWED_MANY_S with MANY calls at once. A call that
has time enough to find the new leader succeeds. After the fault the same client works at once.
"""

import argparse
import contextlib
import itertools
import signal
import socket
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple, get_args

from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.wire.client import GetStatus
from tests.faults.clusters import proxied_cluster, running_cluster
from tests.support.callers import ENDLESS, Again, Burst, Callers, ClientKind, ClockWatcher, Ended, callers
from tests.support.processes import ProcessCluster
from tests.support.proxy import ProxyNetwork

ALLOWED_S = 0.1
ALLOWED_MANY_S = 1.0
MANY: dict[ClientKind, int] = {"AsyncClient": 10_000, "Client": 300}
"""From so many calls at once on, ALLOWED_MANY_S holds, and some may fail for lack of time.

Each number exceeds its client's CALLS_MAX, so that most calls wait for a permit.
"""

FINDS_LEADER_S = 1.0
"""A call succeeds if the cluster has a new leader so long before the call's deadline."""

LOOK_S = 0.2
"""How long to wait for the status of a node, while looking for the leader."""

SETTINGS: dict[str, dict[str, object]] = {
    "raft": {"heartbeat_interval": "50ms", "election_timeout_min": "300ms", "election_timeout_max": "600ms"}
}
"""A new leader is there well before a timeout of 2 s is over."""


class Stage(NamedTuple):
    """The clusters that the faults happen to. The nodes of the second are reached only through its proxies."""

    direct: ProcessCluster
    proxied: ProcessCluster
    network: ProxyNetwork


@contextlib.contextmanager
def running_stage(path: Path) -> Iterator[Stage]:
    """Give both clusters, each with a leader."""
    for name in ("direct", "proxied"):
        (path / name).mkdir()
    with (
        running_cluster(path / "direct", settings=SETTINGS) as direct,
        proxied_cluster(path / "proxied", settings=SETTINGS) as (proxied, network),
    ):
        yield Stage(direct, proxied, network)


# The faults. Each holds while its context is open.


@contextlib.contextmanager
def nothing(cluster: ProcessCluster, leader: str) -> Iterator[None]:
    yield


def killed(choose: Callable[[ProcessCluster, str], Sequence[str]]) -> Happening:
    @contextlib.contextmanager
    def fault(cluster: ProcessCluster, leader: str) -> Iterator[None]:
        names = choose(cluster, leader)
        cluster.kill(*names)
        yield
        cluster.start(*names)

    return fault


def frozen(choose: Callable[[ProcessCluster, str], Sequence[str]]) -> Happening:
    @contextlib.contextmanager
    def fault(cluster: ProcessCluster, leader: str) -> Iterator[None]:
        names = choose(cluster, leader)
        for name in names:
            cluster.signal(name, signal.SIGSTOP)
        try:
            yield
        finally:
            for name in names:
                cluster.signal(name, signal.SIGCONT)

    return fault


@contextlib.contextmanager
def silent(cluster: ProcessCluster, leader: str) -> Iterator[None]:
    """At the leader's address something accepts connections, and never says Welcome."""
    cluster.kill(leader)
    host, _, port = cluster.addresses[leader].rpartition(":")
    accepted = []

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                accepted.append(listener.accept()[0])

    with socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((host, int(port)))
        listener.listen(4096)
        thread = threading.Thread(target=accept)
        thread.start()
        try:
            yield
        finally:
            # close() alone does not end accept().
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()
            for connection in accepted:
                connection.close()
    cluster.start(leader)


def the_leader(cluster: ProcessCluster, leader: str) -> Sequence[str]:
    return [leader]


def the_followers(cluster: ProcessCluster, leader: str) -> Sequence[str]:
    return [name for name in cluster.names if name != leader]


def all_nodes(cluster: ProcessCluster, leader: str) -> Sequence[str]:
    return cluster.names


Happening = Callable[[ProcessCluster, str], contextlib.AbstractContextManager[None]]


@dataclass(frozen=True)
class Fault:
    """`happen` is None for a leader that is cut off from everybody, which only the proxied cluster can do."""

    name: str
    happen: Happening | None
    leaves_quorum: bool = True


FAULTS = [
    Fault("none", nothing),
    Fault("leader killed", killed(the_leader)),
    Fault("leader frozen", frozen(the_leader)),
    Fault("leader silent", silent),
    Fault("leader cut off", None),
    Fault("quorum lost", killed(the_followers), leaves_quorum=False),
    Fault("all frozen", frozen(all_nodes), leaves_quorum=False),
    Fault("all killed", killed(all_nodes), leaves_quorum=False),
]


@dataclass(frozen=True)
class Row:
    """What became of one burst."""

    fault: Fault
    burst: Burst
    ended: Ended
    again: Again
    machine_s: float
    """How late this machine is without a client: an idle process, or plain waits (`sleeps_late`)."""
    outage_s: float | None
    """How long after the calls were made a node led that the fault left alone; None: not before the timeout."""

    def problems(self) -> list[str]:
        """Return what is not as it is promised."""
        burst, outcomes = self.burst, self.ended.outcomes
        allowed = ALLOWED_MANY_S if burst.calls >= MANY[burst.client] else ALLOWED_S
        found = []
        if self.ended.late_s - self.machine_s > allowed:
            found.append(f"{self.ended.late_s * 1000:.0f} ms late")
        if wrong := set(outcomes) - {"ok", "NotDone", "OutcomeUnknown"}:
            found.append(f"{', '.join(sorted(wrong))} {self.ended.example}".strip())
        if failed := outcomes.total() - outcomes["ok"]:
            has_time = self.outage_s is not None and self.outage_s + FINDS_LEADER_S < burst.timeout
            if burst.calls < MANY[burst.client] and (self.fault.name == "none" or has_time):
                found.append(f"{failed} failed with time left")
        if self.again.failures:
            found.append(f"unusable afterwards: {self.again.error}")
        return found

    def cells(self) -> list[str]:
        """Return the row with a cell for each of COLUMNS."""
        outcomes, again = self.ended.outcomes, self.again
        return [
            self.fault.name,
            self.burst.client + (", new" if self.burst.is_new else ""),
            "+".join(self.burst.operations),
            f"{self.burst.calls}",
            f"{self.burst.timeout:g}",
            ("> " if ENDLESS in outcomes else "") + f"{self.ended.late_s * 1000:.0f}",
            f"{self.machine_s * 1000:.0f}",
            *(str(outcomes[name]) for name in ("ok", "NotDone", "OutcomeUnknown")),
            f"{outcomes.total() - sum(outcomes[name] for name in ('ok', 'NotDone', 'OutcomeUnknown'))}",
            "-" if self.outage_s is None else f"{self.outage_s:.1f}",
            f"{again.took_s * 1000:.0f}" if again.works else "never",
            "; ".join(self.problems())[:120],
        ]


COLUMNS = {
    "fault": 14,
    "client": 16,
    "operation": 9,
    "calls": 6,
    "timeout": 7,
    "late_ms": 8,
    "machine_ms": 10,
    "ok": 6,
    "not_done": 8,
    "unknown": 7,
    "other": 6,
    "outage_s": 8,
    "again_ms": 8,
    "wrong": 0,
}
"""The table's headings and the widths of its columns."""


def line(cells: Sequence[str]) -> str:
    """Return cells as a line of the table."""
    return "  ".join(cell.ljust(width) for cell, width in zip(cells, COLUMNS.values(), strict=True)).rstrip()


def sleeps_late(burst: Burst, process: Callers, endpoints: Sequence[str]) -> float:
    """Return how late plain sleeps end if there are as many at once as the burst has calls."""
    process.prepare(endpoints, replace(burst, operations=("sleep",), timeout=1.0))
    process.call()
    late = process.ended().late_s
    process.again()
    return late


def measure(
    stage: Stage, fault: Fault, bursts: Sequence[Burst], processes: Sequence[Callers], clock: ClockWatcher
) -> list[Row]:
    """Make the calls of all bursts while the fault lasts, each burst in its own process."""
    cluster = stage.direct if fault.happen else stage.proxied
    leader = settled(cluster)
    used = processes[: len(bursts)]
    for process, burst in zip(used, bursts, strict=True):
        process.prepare(cluster.endpoints, burst)
    happen = fault.happen or cut_off(stage.network)
    with happen(cluster, leader):
        clock.worst_s()
        for process in used:
            process.call()
        able = [cluster.addresses[name] for name in cluster.names if name != leader or fault.happen is nothing]
        outage = outage_of(able, max(burst.timeout for burst in bursts)) if fault.leaves_quorum else None
        ended = [process.ended() for process in used]
        machine = clock.worst_s()
    settled(cluster)
    again = [process.again() for process in used]
    return [Row(fault, b, e, a, machine, outage) for b, e, a in zip(bursts, ended, again, strict=True)]


def cut_off(network: ProxyNetwork) -> Happening:
    """Let nothing through between the leader and everybody else, clients too."""

    @contextlib.contextmanager
    def fault(cluster: ProcessCluster, leader: str) -> Iterator[None]:
        number = int(leader[1:])
        network.faults.isolate(number, tuple(other for other in range(4) if other != number))
        try:
            yield
        finally:
            network.faults.heal()

    return fault


def outage_of(addresses: Sequence[str], seconds: float) -> float | None:
    """Return how long it takes until one of these nodes leads, if that happens within `seconds`."""
    deadline = Deadline(seconds)
    while not deadline.passed:
        found = ask_all(addresses, GetStatus(0), deadline.capped(LOOK_S))
        if any(answer.status.role == "leader" for answer in found.answers.values()):
            return deadline.elapsed
        deadline.pause()
    return None


def settled(cluster: ProcessCluster) -> str:
    """Wait until all nodes follow one leader; return its name."""
    found = cluster.wait_for(
        "all nodes follow one leader",
        lambda statuses: (
            len(statuses) == len(cluster.names)
            and len({(status.term, status.leader_id) for status in statuses.values()}) == 1
            and any(status.role == "leader" for status in statuses.values())
        ),
    )
    return next(name for name, status in found.items() if status.role == "leader")


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--fault", default="", help="faults whose names contain this")
    parser.add_argument("--client", choices=get_args(ClientKind), action="append")
    parser.add_argument("--operation", choices=("put", "get", "sleep"), action="append")
    parser.add_argument("--calls", type=int, action="append")
    parser.add_argument("--timeout", type=float, action="append")
    parser.add_argument("--new", action="store_true", help="clients that have made no call before")
    options = parser.parse_args()
    print(line(list(COLUMNS)), flush=True)
    wrong = 0
    floor: dict[tuple[ClientKind, int], float] = {}
    with tempfile.TemporaryDirectory() as path, running_stage(Path(path)) as stage, callers(1) as (processes, clock):
        for fault, (client, calls), operation, timeout in itertools.product(
            [fault for fault in FAULTS if options.fault in fault.name],
            [(kind, count) for kind in options.client or MANY for count in options.calls or (1, 100, MANY[kind])],
            options.operation or ("put", "get"),
            options.timeout or (0.3, 1.0, 2.0),
        ):
            burst = Burst(client, (operation,), calls, timeout, options.new)
            if (client, calls) not in floor:
                floor[client, calls] = sleeps_late(burst, processes[0], stage.direct.endpoints)
            (row,) = measure(stage, fault, [burst], processes, clock)
            row = replace(row, machine_s=max(row.machine_s, floor[client, calls]))
            print(line(row.cells()), flush=True)
            wrong += bool(row.problems())
    print(f"{wrong} rows are not as promised")
    sys.exit(wrong > 0)


if __name__ == "__main__":
    main()
