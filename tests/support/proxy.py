"""Proxies that also delay, refuse, and break connections, where those of `raftnode.testing` only stall them.

`Faults` is asked for each piece of data on its way, so that a change takes effect at once. One thread serves all
connections of all proxies.
"""

import asyncio
import contextlib
import random
import threading
from collections.abc import Coroutine, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftnode.testing.proxy import PIECE_BYTES, Proxy, Streams
from raftnode.wire.frame import HEADER_BYTES, FrameDecoder
from tests.support.processes import ProcessCluster, free_ports

IDLE_LOOK_SECONDS = 0.2
"""How often an idle connection looks whether it is to break."""


@dataclass
class Faults:
    """What is wrong with the network. Nodes are numbers; (from, to) is a direction in which bytes travel.

    Clients are node 0, and nothing happens to them unless it is asked for.
    """

    delay: dict[tuple[int, int], float] = field(default_factory=dict)
    """Seconds that each piece of data waits."""
    stalled: set[tuple[int, int]] = field(default_factory=set)
    """Nothing is read: the sender's buffers fill up, and no connection breaks."""
    happened: dict[str, int] = field(default_factory=lambda: {"delayed": 0, "stalled": 0, "cut": 0, "refused": 0})
    refused: set[tuple[int, int]] = field(default_factory=set)
    """(who dials, whom): what is open breaks, and a new connection is closed at once."""

    def heal(self) -> None:
        """Make the network perfect again."""
        self.delay.clear()
        self.stalled.clear()
        self.refused.clear()

    def isolate(self, node: int, others: tuple[int, ...]) -> None:
        """Let nothing through between a node and the others, in both directions, without breaking a connection."""
        for other in others:
            self.stalled |= {(node, other), (other, node)}


class FaultyProxy(Proxy):
    """The proxy of one node, with all of `Faults`."""

    def __init__(self, network: ProxyNetwork, node: int, target_port: int) -> None:
        super().__init__(node, target_port, lambda source, target: (source, target) in network.faults.stalled)
        self._network = network
        self._faults = network.faults
        self.cut_in_frame: set[int] = set()
        """Dialing nodes whose connection is to break in the middle of the next frame."""

    async def admit(self, dialer: int) -> None:
        """Refuse a connection that is to be refused. The Hello of every other passes, whatever stalls."""
        if (dialer, self.node) in self._faults.refused:
            self._faults.happened["refused"] += 1
            raise ConnectionRefusedError

    def flows(self, dialer: int, near: Streams, far: Streams) -> list[Coroutine[Any, Any, None]]:
        """Break the connection also when it is refused although nothing travels on it."""
        return [*super().flows(dialer, near, far), self._wait_refused(dialer)]

    async def _wait_refused(self, dialer: int) -> None:
        while (dialer, self.node) not in self._faults.refused:
            await asyncio.sleep(IDLE_LOOK_SECONDS)

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: int, target: int) -> None:
        """Carry one direction until an end is closed, or the connection is cut."""
        faults, way = self._faults, (source, target)
        dialer = target if source == self.node else source
        frames = FrameDecoder()
        while data := await reader.read(PIECE_BYTES):
            if delay := faults.delay.get(way):
                faults.happened["delayed"] += 1
                await asyncio.sleep(delay)
            if way in faults.stalled:
                faults.happened["stalled"] += 1
            await self.wait_open(source, target)
            if (dialer, self.node) in faults.refused:
                return
            if source == dialer and dialer in self.cut_in_frame:
                self.cut_in_frame.discard(dialer)
                await self._cut(writer, frames, data)
                return
            frames.feed(data)
            writer.write(data)
            await writer.drain()

    async def _cut(self, writer: asyncio.StreamWriter, frames: FrameDecoder, data: bytes) -> None:
        """Let a part of the last frame through, and not its end."""
        pending = frames.pending_bytes
        first_frame = HEADER_BYTES + 1 if pending == 0 else 1
        size = self._network.rng.randrange(first_frame, len(data)) if len(data) > first_frame else 0
        while size and not _ends_inside(frames, data[:size]):
            size -= 1
        writer.write(data[:size])
        await writer.drain()
        self._faults.happened["cut"] += 1
        # What was written must leave before the connection goes.
        writer.close()
        await writer.wait_closed()


def _ends_inside(frames: FrameDecoder, data: bytes) -> bool:
    """Whether a frame is incomplete where `data` ends."""
    trial = FrameDecoder()
    trial._buffer, trial._needed = bytearray(frames._buffer), frames._needed
    trial.feed(data)
    return trial.pending_bytes > 0


class ProxyNetwork:
    """A proxy before each node, run by one thread."""

    def __init__(self, target_ports: Mapping[int, int], seed: int = 0, kind: type[FaultyProxy] = FaultyProxy) -> None:
        self.faults = Faults()
        self.rng = random.Random(seed)
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="proxies", daemon=True)
        self._thread.start()
        self.proxies = {node: kind(self, node, port) for node, port in target_ports.items()}
        for proxy in self.proxies.values():
            self._do(proxy.start())

    def cut_in_frame(self, dialer: int, target: int) -> None:
        """Break the connection that `dialer` keeps to `target` in the middle of the next frame that it sends."""
        self.proxies[target].cut_in_frame.add(dialer)

    def stop_listening(self, node: int) -> None:
        """Leave a node's address to others, for good."""
        self._do(self.proxies.pop(node).stop())

    def close(self) -> None:
        """Close every connection, and end the thread."""
        for proxy in self.proxies.values():
            self._do(proxy.stop())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _do[T](self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(10.0)


@contextlib.contextmanager
def proxied_cluster(
    path: Path,
    size: int = 3,
    seed: int = 0,
    settings: dict[str, dict[str, object]] | None = None,
    kind: type[FaultyProxy] = FaultyProxy,
) -> Iterator[tuple[ProcessCluster, ProxyNetwork]]:
    """Give a cluster with a leader whose nodes and clients meet only through proxies."""
    ports = free_ports(size)
    network = ProxyNetwork(dict(enumerate(ports, 1)), seed, kind)
    try:
        addresses = [f"127.0.0.1:{network.proxies[node].port}" for node in range(1, size + 1)]
        listen = [f"127.0.0.1:{port}" for port in ports]
        cluster = ProcessCluster(path, size, settings, addresses=addresses, listen=listen)
        try:
            cluster.start()
            cluster.wait_leader()
            yield cluster, network
        finally:
            cluster.kill()
    finally:
        network.close()
