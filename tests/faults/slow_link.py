"""A cluster with slow links: proxies that limit the rate and add a delay. They need no root."""

import asyncio
import contextlib
import time
from collections.abc import Iterator
from pathlib import Path

from raftnode.client import Client
from raftnode.client.connections.tls import TlsConfig
from raftnode.config import data_files
from tests.faults.clusters import Settings, assert_members_equal
from tests.support.certificates import authority
from tests.support.processes import ProcessCluster, free_ports
from tests.support.proxy import FaultyProxy, ProxyNetwork

BYTES_PER_SECOND = 2_000_000 // 8
DELAY_S = 0.1
"""In each direction."""

PACKET_BYTES = 4096
CLIENT = "client"
"""One end of a link, in place of a node's name. With TLS, a proxy takes every caller for a client."""


class Link:
    """One direction of a slow link. All its connections share the rate."""

    def __init__(self) -> None:
        self.carried_bytes = 0
        self._free_at = 0.0

    async def transmit(self, size: int) -> float:
        """Wait until there is room for `size` bytes. Return when they arrive."""
        now = time.monotonic()
        self._free_at = sent_at = max(self._free_at, now) + size / BYTES_PER_SECOND
        self.carried_bytes += size
        # A short queue keeps the link busy even if this task wakes late.
        await asyncio.sleep(sent_at - now - DELAY_S / 2)
        return sent_at + DELAY_S


class SlowProxy(FaultyProxy):
    """Carries the directions in `links` slowly. Its buffers still deliver megabytes when the sender has stopped."""

    def __init__(self, network: ProxyNetwork, node: int, target_port: int) -> None:
        super().__init__(network, node, target_port)
        self.links: dict[tuple[int, int], Link] = {}

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: int, target: int) -> None:
        packets: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def send() -> None:
            try:
                while data := await reader.read(PACKET_BYTES):
                    await self.wait_open(source, target)
                    link = self.links.get((source, target))
                    packets.put_nowait((0.0 if link is None else await link.transmit(len(data)), data))
            finally:
                packets.put_nowait((0.0, b""))

        sending = asyncio.create_task(send())
        try:
            while (packet := await packets.get())[1]:
                await asyncio.sleep(packet[0] - time.monotonic())
                writer.write(packet[1])
                await writer.drain()
            await sending
        finally:
            sending.cancel()


class SlowCluster(ProcessCluster):
    """Three nodes behind proxies, and a proxy for n4. All links are fast at first."""

    def __init__(self, path: Path, network: ProxyNetwork, ports: list[int], settings: Settings, *, tls: bool) -> None:
        *addresses, self.spare_address = [f"127.0.0.1:{proxy.port}" for proxy in network.proxies.values()]
        *listen, self._spare_listen = [f"127.0.0.1:{port}" for port in ports]
        mode: Settings = {"tls": {"mode": "required"}} if tls else {}
        super().__init__(path, len(listen), settings | mode, addresses=addresses, listen=listen)
        self.network = network
        self._listen = dict(zip(self.names, listen, strict=True))
        self._links: dict[tuple[int, int], Link] = {}
        for proxy in network.proxies.values():
            assert isinstance(proxy, SlowProxy)
            proxy.links = self._links
        self.credentials: Path | None = None
        if tls:
            for name in self.names:
                authority().issue(self.data_dir(name) / "tls", f"raft://test/node/{name}")
            self.credentials = authority().issue(path / "admin", "raft://test/client/admin?role=admin")
            self.trust = TlsConfig(self.credentials)

    @property
    def options(self) -> list[str]:
        """What raftctl needs to connect."""
        return [] if self.credentials is None else ["--credentials", str(self.credentials)]

    def slow_down(self, source: str, target: str) -> Link:
        """Make the link between two ends slow. Return its direction from `source` to `target`."""
        way = (number(source), number(target))
        self._links.update({way: Link(), way[::-1]: Link()})
        return self._links[way]

    def join_spare(self) -> None:
        """Make n4 a learner, and format its data directory."""
        where = ("--address", self.spare_address, "--data-dir", str(self.data_dir("n4")))
        self._raftnode("join", "--cluster", ",".join(self.endpoints), "--name", "n4", *where)
        (self.data_dir("n4") / data_files.SETTINGS).write_text(f'[node]\nlisten = "{self._spare_listen}"\n')
        self.names.append("n4")
        self.addresses["n4"] = self.spare_address

    def heal(self) -> None:
        """Make all links fast."""
        self._links.clear()
        self.network.faults.heal()

    def fast_client(self, name: str, timeout: float) -> Client:
        """Return a client that connects to a node without its proxy."""
        return Client([self._listen[name]], credentials=self.credentials, timeout=timeout)


def number(end: str) -> int:
    """Return the number by which the proxies know a node or a client."""
    return 0 if end == CLIENT else int(end[1:])


@contextlib.contextmanager
def slow_cluster(path: Path, settings: Settings | None = None, *, tls: bool = False) -> Iterator[SlowCluster]:
    """Give a cluster with a leader."""
    ports = free_ports(4)
    with contextlib.closing(ProxyNetwork(dict(enumerate(ports, 1)), kind=SlowProxy)) as network:
        cluster = SlowCluster(path, network, ports, settings or {}, tls=tls)
        try:
            cluster.start()
            cluster.wait_leader()
            yield cluster
            cluster.heal()
            assert_members_equal(cluster)
        finally:
            cluster.kill()
