"""A fleet of services on three nodes with TLS: its cost while idle, and its return after a fault.

Each client mirrors a prefix and keeps a key. In a fault it also reads a key, and retries a second after each failure.
The servers share one core, and the clients another. A real fleet has more cores, so the counts matter as much as the
times. The result is a Markdown table, and the exit code is 1 if a client was not served or a key has expired.

Rows:
  admission     before the clients start, cheap dialers open as many connections to the leader; not with --etcd
  idle          long enough for each client to compare the nodes, which it does every 30 to 60 s
  failover      from kill -9 of the leader until all clients are served
  outage        10 s without the leader and a follower
  return        from their start until all clients are served
  afterward     more than a TTL after the last fault, because a new leader restarts each TTL

Columns:
  Served            the clients that have read, and have seen a new value in their mirror, within 60 s
  Kept              the keys that have never expired
  Put               the seconds until raftctl or etcdctl has put that value
  Handshakes        TLS handshakes per client, including unfinished ones
  Requests, Dials   per client and second
  Servers, Clients  their share of a core. The admission rate is the leader's limit only if Servers is near 100%.
  Note              the admission rate, or whether the survivor or a restarted node leads after the outage

--etcd also needs etcdctl and etcd's Go client. On Debian 12: apt install etcd-client golang-go golang-etcd-server-dev.
"""

import argparse
import json
import os
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from ipaddress import ip_address
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from cryptography import x509

from raftnode.testing.nodes import watched_group
from tests.benchmarks.costs import processor_time
from tests.benchmarks.etcd import EtcdCluster, build_load
from tests.benchmarks.fleet_dialers import open_connections
from tests.benchmarks.fleet_worker import FLAG, Counts
from tests.support.certificates import authority
from tests.support.processes import python_module
from tests.support.target import running_target

PHASES: Final = ("admission", "idle", "failover", "outage")
FIGURES: Final = ("Seconds", "Served", "Kept", "Put", "Handshakes", "Requests", "Dials", "Servers", "Clients")
COLUMNS: Final = ("Phase", *FIGURES, "Most sent", "Note")
TTL_S: Final = 30
OUTAGE_S: Final = 10
AFTERWARD_S: Final = TTL_S + 5
LIMIT_S: Final = 60
SETTLE_S: Final = 5
"""The pause before a phase, in which the clients finish connecting."""
SERVER_CORE: Final = min(os.sched_getaffinity(0))
CLIENT_CORE: Final = max(os.sched_getaffinity(0))


@contextmanager
def on_core(core: int) -> Iterator[None]:
    """Pin the processes and threads that start in this block."""
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {core})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)


class Raftnode:
    """Three nodes, which run until the stack is closed, and the command for their clients."""

    def __init__(self, stack: ExitStack, path: Path, *, is_blocking: bool) -> None:
        self.worker = python_module("tests.benchmarks.fleet_worker", "blocking" if is_blocking else "asyncio")
        self.clients_per_worker = 25 if is_blocking else 250
        with on_core(SERVER_CORE):
            self._target = stack.enter_context(running_target(path))
        self.cluster, self.credentials = self._target.cluster, self._target.admin

    def put(self, value: str) -> subprocess.CompletedProcess[str]:
        return self.cluster.raftctl("kv", "put", FLAG, value, f"--credentials={self.credentials}", check=False)

    def create_revisions(self) -> set[int]:
        """Identify the clients' keys. A key that has expired and was put again has a new revision."""
        with self._target.client(LIMIT_S) as client:
            return {item.create_revision for item in client.list("services/")}


class Etcd:
    """The same for etcd."""

    def __init__(self, stack: ExitStack, path: Path, program: str) -> None:
        self.worker = [str(build_load("fleet_worker.go", path))]
        self.clients_per_worker = sys.maxsize
        loopback = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
        self.credentials = authority().issue(path / "tls", common_name="fleet", extensions=[loopback])
        self.cluster = EtcdCluster(program, path, credentials=self.credentials)
        stack.callback(self.cluster.kill)
        with on_core(SERVER_CORE):
            self.cluster.start()
        self.cluster.wait_leader()

    def put(self, value: str) -> subprocess.CompletedProcess[str]:
        # etcd loses a put that it has forwarded to a dead leader. By default, etcdctl would wait 5 s for the answer.
        return self._etcdctl("put", FLAG, value, "--command-timeout=1s")

    def create_revisions(self) -> set[int]:
        done = self._etcdctl("get", "--prefix", "services/", "--write-out=json", f"--command-timeout={LIMIT_S}s")
        assert done.returncode == 0, done.stderr
        return {item["create_revision"] for item in json.loads(done.stdout).get("kvs", [])}

    def _etcdctl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        files = ["--cacert=ca.crt", "--cert=client.crt", "--key=client.key"]
        command = ["etcdctl", "--endpoints", ",".join(self.cluster.endpoints), *files, *arguments]
        return subprocess.run(command, cwd=self.credentials, capture_output=True, text=True)


class Sample(NamedTuple):
    """The totals at one moment. CPU times are by process id."""

    at: float
    counts: Counts
    servers_s: dict[int, float]
    clients_s: dict[int, float]


class FleetFailedError(Exception):
    """The run cannot continue, because later phases would measure a damaged fleet."""


class Fleet:
    """The clients' processes, which run until the stack is closed. Each phase prints its rows."""

    def __init__(self, stack: ExitStack, store: Raftnode | Etcd, clients: int) -> None:
        self._store, self._cluster, self._clients = store, store.cluster, clients
        self._workers: list[subprocess.Popen[bytes]] = []
        self._stack = stack
        self._first_revisions: set[int] = set()
        self._put("first", time.monotonic() + LIMIT_S)

    def start(self) -> None:
        store, clients = self._store, self._clients
        for first in range(0, clients, store.clients_per_worker):
            self._start_worker(first, min(store.clients_per_worker, clients - first))
        self._first_revisions = store.create_revisions()

    def idle(self, phase: str, seconds: float) -> None:
        before = self._sample()
        time.sleep(seconds)
        self._finish(phase, before, self._sample())

    def admission(self) -> None:
        leader = self._cluster.addresses[self._cluster.wait_leader()]
        with ExitStack() as connections, on_core(CLIENT_CORE):
            before, own_s = self._sample(), time.process_time()
            open_connections(connections, leader, self._store.credentials, self._clients, LIMIT_S)
            after = self._sample()
            after.counts.dials = after.counts.handshakes = self._clients
            after.clients_s[os.getpid()] = time.process_time() - own_s
        rate = self._clients / (after.at - before.at)
        self._print_row("admission", before, after, note=f"{rate:.0f} connections/s")

    def failover(self) -> None:
        leader, before = self._cluster.wait_leader(), self._sample()
        self._cluster.kill(leader)
        self._send("expect failover")
        self._serve("failover", before, gone=[leader])
        with on_core(SERVER_CORE):
            self._cluster.start(leader)
        self._cluster.wait_follows(leader)

    def outage(self) -> None:
        leader, before = self._cluster.wait_leader(), self._sample()
        names = self._cluster.names
        gone = [leader, names[(names.index(leader) + 1) % len(names)]]
        self._cluster.kill(*gone)
        self._send("expect return")
        time.sleep(OUTAGE_S)
        after = self._sample(gone)
        self._print_row("outage", before, after)
        with on_core(SERVER_CORE):
            self._cluster.start(*gone)
        self._serve("return", after, restarted=gone)

    def _start_worker(self, first: int, count: int) -> None:
        arguments = (",".join(self._cluster.endpoints), self._store.credentials, TTL_S, first, count)
        command, group = [*self._store.worker, *map(str, arguments)], watched_group(os.getpid())
        with on_core(CLIENT_CORE):
            worker = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=group)
        self._workers.append(self._stack.enter_context(worker))
        self._stack.callback(worker.kill)
        # The first answer comes when all its clients have started.
        self._counts()

    def _send(self, command: str) -> None:
        for worker in self._workers:
            os.write(worker.stdin.fileno(), f"{command}\n".encode())

    def _counts(self) -> Counts:
        self._send("count")
        total = Counts()
        for worker in self._workers:
            line = worker.stdout.readline()
            if not line:
                raise FleetFailedError(f"a process of clients has exited with {worker.wait()}")
            counts = msgspec.json.decode(line, type=Counts)
            total.requests += Counter(counts.requests)
            total.dials += counts.dials
            total.handshakes += counts.handshakes
            total.served += counts.served
        return total

    def _sample(self, gone: Sequence[str] = ()) -> Sample:
        counts, servers_s = self._counts(), {}
        for name in self._cluster.names:
            if name in self._cluster.running:
                pid = self._cluster.pid(name)
                servers_s[pid] = processor_time(pid)
            elif name not in gone:
                raise FleetFailedError(f"{name} has exited:\n{self._cluster.log_file(name).read_text()[-2000:]}")
        clients_s = {worker.pid: processor_time(worker.pid) for worker in self._workers}
        return Sample(time.monotonic(), counts, servers_s, clients_s)

    def _put(self, value: str, until: float) -> None:
        while (done := self._store.put(value)).returncode:
            if time.monotonic() > until:
                raise FleetFailedError(f"no put has succeeded in {LIMIT_S} s:\n{done.stderr}")
            time.sleep(0.2)

    def _serve(self, phase: str, before: Sample, gone: Sequence[str] = (), restarted: Sequence[str] = ()) -> None:
        """Put the phase's name, which the clients expect, and wait until all are served."""
        until = before.at + LIMIT_S
        self._put(phase, until)
        put = f"{time.monotonic() - before.at:.1f}"
        while True:
            after = self._sample(gone)
            served = after.counts.served - before.counts.served
            if served == self._clients:
                note = self._describe_leader(restarted) if restarted else "-"
                self._finish(phase, before, after, served=served, put=put, note=note)
                return
            if after.at > until:
                self._print_row(phase, before, after, served=served, put=put)
                raise FleetFailedError(f"{self._clients - served} of {self._clients} clients were not served")
            time.sleep(0.1)

    def _describe_leader(self, restarted: Sequence[str]) -> str:
        return "a restarted node leads" if self._cluster.wait_leader() in restarted else "the survivor leads"

    def _finish(self, phase: str, before: Sample, after: Sample, **cells: object) -> None:
        """Print a row with the number of kept keys, and fail if a key has expired."""
        kept = len(self._store.create_revisions() & self._first_revisions)
        self._print_row(phase, before, after, kept=kept, **cells)
        if kept < self._clients:
            raise FleetFailedError(f"{self._clients - kept} of {self._clients} keys have expired")

    def _print_row(self, phase: str, before: Sample, after: Sample, **cells: object) -> None:
        seconds = after.at - before.at
        client_seconds = seconds * self._clients
        cells["phase"] = phase
        cells["seconds"] = f"{seconds:.1f}"
        cells["handshakes"] = f"{(after.counts.handshakes - before.counts.handshakes) / self._clients:.2f}"
        cells["dials"] = f"{(after.counts.dials - before.counts.dials) / client_seconds:.2f}"
        cells["servers"] = f"{spent(before.servers_s, after.servers_s) / seconds:.1%}"
        cells["clients"] = f"{spent(before.clients_s, after.clients_s) / seconds:.1%}"
        if after.counts.requests:
            sent = Counter(after.counts.requests) - Counter(before.counts.requests)
            cells["requests"] = f"{sent.total() / client_seconds:.2f}"
            cells["most sent"] = ", ".join(f"{kind} {n / client_seconds:.2f}" for kind, n in sent.most_common(3))
        print(f"| {' | '.join(str(cells.get(column.lower(), '-')) for column in COLUMNS)} |", flush=True)


def spent(before: dict[int, float], after: dict[int, float]) -> float:
    """Return the CPU seconds between two samples, including those of processes that started between them."""
    return sum(seconds - before.get(pid, 0.0) for pid, seconds in after.items())


def measure(fleet: Fleet, phases: Sequence[str], idle_s: float) -> None:
    print(f"| {' | '.join(COLUMNS)} |\n| --- |{' ---: |' * len(FIGURES)} --- | --- |", flush=True)
    if "admission" in phases:
        fleet.admission()
    with_clients = [phase for phase in phases if phase != "admission"]
    if with_clients:
        fleet.start()
    for phase in with_clients:
        time.sleep(SETTLE_S)
        if phase == "idle":
            fleet.idle("idle", idle_s)
        elif phase == "failover":
            fleet.failover()
        else:
            fleet.outage()
    if "failover" in phases or "outage" in phases:
        fleet.idle("afterward", AFTERWARD_S)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=1000, metavar="N", help="default: %(default)s")
    parser.add_argument("--idle-seconds", type=float, default=60, metavar="N", help="default: %(default)s")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--blocking", action="store_true", help="use Client instead of AsyncClient")
    kind.add_argument("--etcd", nargs="?", const="etcd", metavar="PROGRAM", help="measure etcd instead")
    parser.add_argument("phases", nargs="*", default=PHASES, metavar="PHASE", help=f"default: {' '.join(PHASES)}")
    options = parser.parse_args(arguments)
    if not set(options.phases) <= set(PHASES):
        parser.error(f"the phases are: {' '.join(PHASES)}")
    if options.clients < 1:
        parser.error("--clients must be at least 1")
    if options.etcd and shutil.which(options.etcd) is None:
        parser.error(f"there is no program {options.etcd}: install etcd, and put the phases before --etcd")
    if options.etcd:
        options.phases = [phase for phase in options.phases if phase != "admission"]
        if not options.phases:
            parser.error("admission is not measured for etcd")
    if SERVER_CORE == CLIENT_CORE:
        print("warning: the servers and the clients share the only core", file=sys.stderr)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        if options.etcd:
            store = Etcd(stack, Path(folder), options.etcd)
        else:
            store = Raftnode(stack, Path(folder), is_blocking=options.blocking)
        try:
            measure(Fleet(stack, store, options.clients), options.phases, options.idle_seconds)
        except FleetFailedError as error:
            print(f"error: {error}", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    # etcd would outlive this process, so SIGTERM must reach the cleanup.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    sys.exit(main(sys.argv[1:]))
