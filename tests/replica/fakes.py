"""A scripted replica, and a runtime around it on a port that the system chose."""

import asyncio
import io
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
from functools import partial

from raftnode import __version__
from raftnode.config.settings import NodeSettings
from raftnode.core.clock import BOOT_CLOCK
from raftnode.daemon.log import LogWriter
from raftnode.daemon.loop import Runtime
from raftnode.daemon.tls.security import Security
from raftnode.wire.client import AnyRequest
from raftnode.wire.frame import FrameDecoder, encode_frame
from raftnode.wire.hello import PROTOCOL_VERSION, REJECT_CLUSTER, Hello, Rejected, Welcome
from raftnode.wire.identity import Caller
from raftnode.wire.peer import PeerFrame
from tests.support import waiting

CLUSTER = "c1"


class FakeReplica:
    """Keeps what it is given; `on_turn` says what a turn does. It welcomes everybody of its cluster."""

    def __init__(self, node_id: int) -> None:
        self.node_id = node_id
        self.requests: list[tuple[Hashable, AnyRequest]] = []
        self.messages: list[tuple[int, PeerFrame]] = []
        self.gone: list[Hashable] = []
        self.retired: list[Hashable] = []
        self.connected: list[int] = []
        self.disconnected: list[int] = []
        self.maybe_dead: list[int] = []
        self.unreachable: list[tuple[int, str]] = []
        self.refusals: list[Rejected] = []
        self.counters: Counter[str] = Counter()
        self.serials: list[str] = []
        self.turns = 0
        self.delay = 60.0
        self.on_turn: Callable[[], None] = lambda: None
        self.on_start: Callable[[], None] = lambda: None
        self.refuse_welcome = False
        self.shutting_down = False
        self.may_stop = True

    def start(self) -> None:
        self.on_start()

    def check_hello(self, hello: Hello, caller: Caller | None = None, host: str = "") -> Welcome | Rejected:
        if hello.node_id and hello.cluster_id != CLUSTER:
            return Rejected(REJECT_CLUSTER, f"this is cluster {CLUSTER}")
        return Welcome(
            PROTOCOL_VERSION, CLUSTER, self.node_id, f"i{self.node_id}", f"n{self.node_id}", version=__version__
        )

    def check_removed(self, hello):
        return None

    def check_welcome(self, peer: int, welcome: Welcome) -> Rejected | None:
        return Rejected(REJECT_CLUSTER, "refused by the dialing side") if self.refuse_welcome else None

    def name_of(self, peer: int) -> str:
        return f"n{peer}"

    def receive_peer(self, peer: int, message: PeerFrame) -> bool:
        self.messages.append((peer, message))
        return True

    def receive_client(self, client: Hashable, request: AnyRequest) -> None:
        self.requests.append((client, request))

    def client_retired(self, client: Hashable) -> None:
        self.retired.append(client)

    def client_gone(self, client: Hashable) -> None:
        self.gone.append(client)

    def peer_connected(self, peer: int, serial: str = "", revocations: str = "") -> None:
        self.connected.append(peer)
        self.serials.append(serial)

    def peer_receiving(self, peer: int) -> None:
        """This replica never leads, so it has no heartbeat."""

    def peer_disconnected(self, peer: int, *, is_alive: bool = False) -> None:
        self.disconnected.append(peer)
        if not is_alive:
            self.maybe_dead.append(peer)

    def peer_unreachable(self, peer: int, reason: str, code: str = "") -> None:
        self.unreachable.append((peer, reason))

    def dial_refused(self, refusal: Rejected) -> None:
        self.refusals.append(refusal)

    def send_due_heartbeats(self) -> None:
        pass

    def turn(self) -> float:
        self.turns += 1
        self.on_turn()
        return self.delay

    def count(self, name: str) -> None:
        self.counters[name] += 1

    def begin_shutdown(self) -> None:
        self.shutting_down = True

    @property
    def shutdown_ready(self) -> bool:
        return self.shutting_down and self.may_stop


class Node:
    """A runtime with its fake replica and its log."""

    def __init__(
        self,
        node_id: int,
        settings: NodeSettings,
        clock: Callable[[], float] = BOOT_CLOCK,
        security: Security | None = None,
    ) -> None:
        self.replica = FakeReplica(node_id)
        self.log_text = io.StringIO()
        self.runtime = Runtime(
            hello=Hello(PROTOCOL_VERSION, CLUSTER, node_id, f"i{node_id}", version=__version__),
            listen="127.0.0.1:0",
            settings=settings,
            security=security or Security("demo"),
            log=LogWriter(f"n{node_id}", level="debug", wall_clock=lambda: 0.0, stream=self.log_text),
            rng=random.Random(node_id),
            clock=clock,
        )

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.runtime.port}"


@asynccontextmanager
async def running(
    node_id: int = 1,
    settings: NodeSettings | None = None,
    clock: Callable[[], float] = BOOT_CLOCK,
    security: Security | None = None,
) -> AsyncIterator[Node]:
    """Run a node for the length of a `with`; at its end it stops in order, unless it has failed already."""
    node = Node(node_id, settings or NodeSettings(), clock, security)
    await node.runtime.listen()
    task = asyncio.create_task(node.runtime.run(node.replica))
    await until(lambda: node.replica.turns > 0 or task.done())
    try:
        yield node
    finally:
        if not task.done():
            node.replica.may_stop = True
            node.runtime.stop()
        async with asyncio.timeout(10):
            await asyncio.wait([task])
        if task.exception() is not None and node.log_text.getvalue().count("node.failed") != 1:
            raise AssertionError(f"failed without its line: {task.exception()!r}")


until = partial(waiting.until, seconds=10)


class Wire:
    """The other end of a connection, by hand."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self._decoder = FrameDecoder()
        self._bodies: list[bytes] = []

    @classmethod
    async def open(cls, address: str, hello: Hello | None = None) -> Wire:
        """Connect, and where `hello` is given say it."""
        host, _, port = address.rpartition(":")
        wire = cls(*await asyncio.open_connection(host, int(port)))
        if hello is not None:
            wire.writer.write(encode_frame(hello))
        return wire

    async def body(self) -> bytes | None:
        """Return the next frame's body, or None where the other side has closed."""
        async with asyncio.timeout(10):
            while not self._bodies:
                try:
                    data = await self.reader.read(65536)
                except ConnectionError:
                    return None
                if not data:
                    return None
                self._bodies += self._decoder.feed(self.unprotect(data))
        return self._bodies.pop(0)

    def unprotect(self, data: bytes) -> bytes:
        """Return the frames' bytes in what arrived."""
        return data

    async def close(self) -> None:
        self.writer.close()
        try:
            await self.writer.wait_closed()
        except ConnectionError:
            pass


CLIENT_HELLO = Hello(PROTOCOL_VERSION)
