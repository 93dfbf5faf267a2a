"""Load for a cluster: connections that keep a number of requests in flight each.

Each connection writes in its own session, as every client does, so the figures are realistic. If its node dies or no
longer leads, the connection moves to another node.
"""

import contextlib
import selectors
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from multiprocessing import get_context
from multiprocessing.connection import Connection as Pipe
from typing import Any, Final, NamedTuple

from raftctl.cluster.connection import command_error
from raftctl.output.progress import ProgressReporter
from raftctl.store.bench_figures import Figures, merge
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, Unreachable
from raftnode.client.backoff import Backoff
from raftnode.client.connections.connection import Connection
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.member_address import MemberAddress
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.redial import is_miss
from raftnode.client.errors import ClientError, ConnectionFailed, NotAllowed, failed_error
from raftnode.wire.client import Answer, Consistency, ErrorCode, Failed, OpenSession, Read, Request, Write
from raftnode.wire.counted import counted
from raftnode.wire.kv import Delete, Get, Put, encode

PREFIX: Final = b"raftctl-bench/"
DEPTH: Final = 256
"""How many requests are in flight while all keys are written or removed."""
EACH_KEY_S: Final = 600.0
IDLE_S: Final = 10.0
"""How long to wait for the first connections, and for the last answers."""
SILENCE_S: Final = 5.0
"""How long a connection waits for an answer before it moves to another node. Clients have the same default."""
CONNECT_S: Final = 1.0
RETRY_S: Final = 0.05
"""How long a lost connection waits before it tries the next node."""
TICK_S: Final = 0.05

MOVED: Final = (ErrorCode.NOT_LEADER, ErrorCode.NO_LEADER, ErrorCode.SHUTTING_DOWN)
"""The answers after which a client must go to another node."""

Maker = Callable[[int, int, int, int], Request[Any]]
"""Builds a request from its id, its session, its sequence number, and the number up to which all are answered."""


class Load(NamedTuple):
    """What to send: puts, or gets with a consistency. `connections` is the total of all processes."""

    op: str = "put"
    consistency: str = "linearizable"
    connections: int = 1
    depth: int = 1
    seconds: float = 5.0
    keys: int = 1000
    value: bytes = b""
    processes: int = 1

    @property
    def needs_sessions(self) -> bool:
        """Whether each connection opens a session first."""
        return self.op == "put"

    def maker(self, connection: int) -> Maker:
        """Return the function that builds a connection's requests. Together, the connections use all keys in turn."""

        def make(number: int, session: int, sequence: int, done: int) -> Request[Any]:
            name = key((number * self.connections + connection) % self.keys)
            if self.op == "put":
                return Write(number, session, sequence, done, encode(Put(name, self.value)))
            return Read(number, encode(Get(name)), consistency)

        consistency = Consistency(self.consistency)
        return make


def key(number: int) -> bytes:
    """Return one of the keys that a benchmark uses."""
    return PREFIX + b"%03d" % number


class Nodes:
    """Chooses nodes for connections: the leader, whose address comes first, or with `everywhere` all nodes in turn."""

    def __init__(self, addresses: Sequence[str], guard: ClusterGuard, *, everywhere: bool = False) -> None:
        self.guard = guard
        self._addresses = list(addresses)
        self._everywhere = everywhere
        self._leader = self._addresses[0]
        self._routes: dict[str, str] = {each.listed: each for each in addresses if isinstance(each, MemberAddress)}
        """Where to ask each member, by the address that a redirect names."""
        self.indirect = {str(route) for listed, route in self._routes.items() if route != listed}
        """The addresses of forwarded ports and balancers."""

    def choose(self, turn: int) -> Connection:
        """Return a new connection, not started yet. `turn` is its number, plus the number of nodes that it has left."""
        return Connection(
            self._addresses[turn % len(self._addresses)] if self._everywhere else self._leader, self.guard
        )

    def leave(self, address: str, leader: str = "") -> None:
        """Remember that a node does not lead, and which leader it named."""
        if len(self._addresses) == 1 and address in self.indirect:
            # Only this address is known to work. A balancer there also leads to the next leader.
            self._leader = address
        elif leader:
            self._leader = self._routes.get(leader, leader)
        elif address == self._leader:
            at = self._addresses.index(address) if address in self._addresses else -1
            self._leader = self._addresses[(at + 1) % len(self._addresses)]


class Lane:
    """A series of connections, one at a time, with `depth` requests in flight. Sends `total` requests; 0: no limit."""

    def __init__(
        self, turn: int, nodes: Nodes, figures: Figures, make: Maker, *, depth: int, sessions: bool, total: int = 0
    ) -> None:
        self.connection: Connection | None = None
        self.in_flight: dict[int, float] = {}
        """The time at which each unanswered request was sent."""
        self.is_open = False
        """The node accepts requests: it has identified itself, and opened a session if one is needed."""
        self.changed_at = 0.0
        """When the last answer came, or the connection began or ended."""
        self._turn, self._nodes, self._figures, self._make = turn, nodes, figures, make
        self._depth, self._sessions, self._total = depth, sessions, total
        self._count = self._session = self._session_begins = 0

    def connect(self) -> None:
        """Begin to connect to a node. Raises ConnectionFailed."""
        self.changed_at = time.perf_counter()
        self.connection = self._nodes.choose(self._turn)
        if self._sessions:
            self._count += 1
            self._session_begins = self.connection.send(OpenSession(self._count))
        self.connection.start()

    def lose(self, kind: str, leader: str = "") -> None:
        """Leave the node. Count the requests in flight as failures of this kind."""
        self.changed_at = time.perf_counter()
        if self.in_flight:
            self._figures.failures[kind] += len(self.in_flight)
            self.in_flight.clear()
        self.is_open = False
        self._turn += 1
        if self.connection is not None:
            self._nodes.leave(self.connection.address, leader)
        self.close()

    def close(self) -> None:
        """Close the connection, if there is one."""
        if self.connection is not None:
            self.connection.close()
            self.connection = None

    @property
    def may_be_balanced(self) -> bool:
        """Whether the connection's address may be a balancer's."""
        return self.connection is not None and self.connection.address in self._nodes.indirect

    @property
    def has_more(self) -> bool:
        """Whether there are requests left to send."""
        return not self._total or self._count < self._total

    @property
    def is_due(self) -> bool:
        """Whether the connection has work to do even if nothing has arrived."""
        return self.connection is not None and self.connection.wait_s == 0

    def mend(self, now: float, go_on: bool) -> None:
        """Leave a silent node; with `go_on`, connect to the next one. Raises ClientError."""
        if self.connection is None:
            if go_on and self.has_more and now - self.changed_at >= RETRY_S:
                self.connect()
        elif now - self.changed_at > (SILENCE_S if self.is_open else CONNECT_S):
            if self.in_flight or not self.is_open:
                self.lose("no_answer")
        elif self.is_due:
            self.advance(go_on)

    def advance(self, go_on: bool) -> None:
        """Process the answers that have arrived; with `go_on`, send a new request for each. Raises ClientError."""
        assert self.connection is not None, "only a connection can be ready"
        answers = self.connection.advance()
        if not self.is_open:
            self._open(answers)
            if self.is_open and go_on:
                self.begin()
            return
        if not answers:
            return
        self.changed_at = now = time.perf_counter()
        moved: Failed | None = None
        for answer in answers:
            began = self.in_flight.pop(answer.id)
            if isinstance(answer, Failed):
                if answer.code is ErrorCode.DENIED:
                    raise failed_error(answer)
                self._figures.failures[answer.code.value] += 1
                moved = answer if answer.code in MOVED else moved
            else:
                self._figures.take(now - began, now)
            if go_on and moved is None:
                self._send_next()
        if moved is not None:
            self.lose(moved.code.value, moved.leader_address)
        else:
            self.connection.flush()

    def _open(self, answers: list[Answer]) -> None:
        assert self.connection is not None, "a connection is opened"
        for answer in answers:
            if isinstance(answer, Failed):
                self._nodes.leave(self.connection.address, answer.leader_address)
                raise failed_error(answer)
            self._session = getattr(answer, "session", 0)
        self.is_open = bool(answers) if self._sessions else self.connection.is_welcomed

    def begin(self) -> None:
        """Send the first requests. Raises ConnectionFailed."""
        assert self.connection is not None, "an open connection begins"
        self.changed_at = time.perf_counter()
        for _ in range(self._depth):
            self._send_next()
        self.connection.flush()

    def _send_next(self) -> None:
        if not self.has_more:
            return
        assert self.connection is not None, "requests are sent on a connection"
        self._count += 1
        number, before = self._count, self._session_begins
        done = min(self.in_flight, default=number) - 1 - before
        self.connection.send(self._make(number, self._session, number - before, done))
        self.in_flight[number] = time.perf_counter()


class Driver:
    """Waits for the connections of all lanes at once."""

    def __init__(self, lanes: Sequence[Lane]) -> None:
        self._lanes = lanes
        self._selector = selectors.DefaultSelector()
        self._watched: dict[int, tuple[Lane, int]] = {}
        """The lane that waits for a descriptor, and for which events."""
        self._descriptors: dict[Lane, int] = {}

    def close(self) -> None:
        """Close every connection."""
        for lane in self._lanes:
            lane.close()
        self._selector.close()

    def open(self) -> None:
        """Open every connection. Raises ClientError if one cannot be opened."""
        for lane in self._lanes:
            lane.connect()
            self._watch(lane)
        deadline, backoff = Deadline(IDLE_S), Backoff()
        while waiting := [lane for lane in self._lanes if not lane.is_open]:
            if deadline.passed and waiting[0].connection is not None:
                raise waiting[0].connection.silence(deadline)
            for lane in self._ready() | {lane for lane in waiting if lane.is_due}:
                try:
                    lane.advance(False)
                except ConnectionFailed as failure:
                    if not is_miss(failure) or not lane.may_be_balanced or deadline.passed:
                        raise
                    lane.close()
                self._watch(lane)
            missed = [lane for lane in waiting if lane.connection is None]
            if missed:
                deadline.pause(backoff.next_delay())
            for lane in missed:
                lane.connect()
                self._watch(lane)

    def run(self, seconds: float, report: Callable[[float], None]) -> float:
        """Run all lanes for `seconds`, and wait for the last answers. Return how long it took."""
        started = time.perf_counter()
        until, tick = started + seconds, started
        for lane in self._lanes:
            self._survive(lane, lane.begin)
        while any(lane.in_flight or (tick < until and lane.has_more) for lane in self._lanes):
            now = time.perf_counter()
            if now >= tick + TICK_S:
                tick = now
                report(now - started)
                for lane in self._lanes:
                    self._survive(lane, lane.mend, now, now < until)
            if now >= until + IDLE_S:
                for lane in self._lanes:
                    lane.lose("no_answer")
            for lane in self._ready():
                self._survive(lane, lane.advance, now < until)
        return time.perf_counter() - started

    def _survive(self, lane: Lane, act: Callable[..., None], *arguments: float) -> None:
        """Let a lane work. If its connection fails, it goes to another node. Raises NotAllowed."""
        try:
            act(*arguments)
        except NotAllowed:
            raise
        except ClientError:
            lane.lose("connection_lost")
        self._watch(lane)

    def _ready(self) -> set[Lane]:
        """Wait up to TICK_S, and return the lanes whose connections are ready."""
        return {self._watched[key.fd][0] for key, _ in self._selector.select(TICK_S)}

    def _watch(self, lane: Lane) -> None:
        """Watch the descriptor of the lane's connection, which may change each time."""
        descriptor, events = -1, 0
        if lane.connection is not None:
            descriptor = lane.connection.fileno()
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if lane.connection.wants_to_write else 0)
            # While it connects, a new socket may have the number of the last one.
            if lane.is_open and self._watched.get(descriptor) == (lane, events):
                return
        before = self._descriptors.pop(lane, -1)
        if self._watched.pop(before, None) is not None:
            self._selector.unregister(before)
        if descriptor >= 0:
            self._selector.register(descriptor, events)
            self._watched[descriptor] = lane, events
            self._descriptors[lane] = descriptor


def run_load(load: Load, nodes: Nodes, report: ProgressReporter) -> Figures:
    """Put the load on the nodes and return what was measured. Raises CommandError if they cannot be reached."""
    shares = [range(first, load.connections, load.processes) for first in range(load.processes)]
    with _explained(), _other_processes(load, shares[1:], nodes) as pipes:
        own = _run_share(load, shares[0], nodes, report)
        return merge([own, *(pipe.recv() for pipe in pipes)])


def _run_share(load: Load, connections: range, nodes: Nodes, report: ProgressReporter) -> Figures:
    """Do the work of one process. Raises ClientError."""
    figures = Figures()
    lanes = [
        Lane(number, nodes, figures, load.maker(number), depth=load.depth, sessions=load.needs_sessions)
        for number in connections
    ]
    where = f" in one of {load.processes} processes" if load.processes > 1 else ""

    def tell(elapsed: float) -> None:
        text = f"{elapsed:.0f} s: {counted(len(figures.latencies), 'request')} answered, {figures.errors} failed{where}"
        report(text, elapsed / load.seconds if load.seconds else 1.0)

    with contextlib.closing(Driver(lanes)) as driver:
        driver.open()
        figures.answered_at = time.perf_counter()
        figures.elapsed = driver.run(load.seconds, tell)
    return figures


@contextlib.contextmanager
def _other_processes(load: Load, shares: Sequence[range], nodes: Nodes) -> Iterator[list[Pipe]]:
    """Run each share in a separate process, which sends its figures through a pipe."""
    context = get_context("fork")
    pairs = [context.Pipe(duplex=False) for _ in shares]
    processes = [
        context.Process(target=_work, args=(load, share, nodes, sender), daemon=True)
        for share, (_, sender) in zip(shares, pairs, strict=True)
    ]
    try:
        for process in processes:
            process.start()
        yield [receiver for receiver, _ in pairs]
    finally:
        for process in processes:
            if process.pid is not None:
                # Not SIGTERM: until `_work()` begins, it has this process's handler, which ignores a repeated signal.
                process.kill()
                process.join()


def _work(load: Load, share: range, nodes: Nodes, pipe: Pipe) -> None:
    # The first process ends the others.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        pipe.send(_run_share(load, share, nodes, lambda text, share=None: None))
    except ClientError:
        figures = Figures()
        figures.failures["connection_lost"] = len(share)
        pipe.send(figures)


@contextlib.contextmanager
def _explained() -> Iterator[None]:
    """Turn the client library's errors into CommandErrors."""
    try:
        yield
    except ClientError as error:
        raise command_error(error) from error


def each_key(make: Callable[[bytes], bytes], keys: int, nodes: Nodes) -> None:
    """Apply one write to every key of a benchmark, with many in flight. Raises CommandError."""
    figures = Figures()

    def write(number: int, _session: int, _sequence: int, _done: int) -> Write:
        return Write(number, 0, 0, 0, make(key(number - 1)))

    lane = Lane(0, nodes, figures, write, depth=min(DEPTH, keys), sessions=False, total=keys)
    with _explained(), contextlib.closing(Driver([lane])) as driver:
        driver.open()
        driver.run(EACH_KEY_S, lambda elapsed: None)
    if figures.errors or len(figures.latencies) != keys:
        raise benchmark_failed(figures)


def put_each(value: bytes) -> Callable[[bytes], bytes]:
    """Return the function that makes a put for a key, for `each_key`."""
    return lambda name: encode(Put(name, value))


def delete_each(name: bytes) -> bytes:
    """Return the delete for a key, for `each_key`."""
    return encode(Delete(name))


def benchmark_failed(figures: Figures) -> CommandError:
    """Return the error for a benchmark whose requests failed."""
    kinds = ", ".join(f"{count} {kind}" for kind, count in figures.failures.most_common())
    return Unreachable(
        "the requests of the benchmark failed",
        f"{figures.errors} failed ({kinds}), {len(figures.latencies)} were answered",
        advise("check the cluster", "status"),
    )
