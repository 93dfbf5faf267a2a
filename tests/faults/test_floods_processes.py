"""Thousands of connections at once to the leader of a real cluster with TLS.

They come from strangers, from strangers who have watched a client connect and greet as it did, and from clients. The
leader stays in office and serves others meanwhile, and afterwards it holds nothing more than before.
"""

import asyncio
import contextlib
import random
import ssl
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import NamedTuple

import pytest

from raftnode.daemon.network.connection_limit import connections_possible
from raftnode.wire.frame import FrameDecoder, encode_frame
from raftnode.wire.hello import PROTOCOL_VERSION, Hello, Rejected, Welcome, decode_hello_answer
from raftnode.wire.tls import RECORDS_EMPTY_MAX, Context, Credentials, TlsError, TlsStream
from tests.faults.clusters import running_target
from tests.support.certificates import Authority, authority
from tests.support.key_updates import key_updates
from tests.support.processes import MEMORY_MAX, PATIENT
from tests.support.scale import FLOOD_CALLERS, SECONDS_MAX, scaled
from tests.support.target import Target

pytestmark = [pytest.mark.alone, pytest.mark.timeout(SECONDS_MAX)]

SERVED_SECONDS = 10.0
"""How long a client may wait for a write or a read during a flood, on a busy machine."""

FLOODER, ELSEWHERE = "127.0.0.2", "127.0.0.3"
"""Where a flood comes from, and another client. The members are at 127.0.0.1, and handshakes from there go first."""

OPENING_MAX = 16
"""How many connections may be open that have not said their first bytes yet."""

FILES_SPARE = 10
"""How many more files a node may have open after a flood: the log goes on meanwhile."""

BYTE_SECONDS = scaled(0.02, 0.5)
"""How long slow callers pause after each byte. Thousands of them have to get their turn in this process, too."""

KEY_UPDATES = 3 * RECORDS_EMPTY_MAX

CHAINS = (20, 50)
"""How many authorities stand between a caller and the root: about as many as a node checks, and too many."""

ALICE = "raft://test/client/alice?role=reader"
ALICES = [f"raft://test/client/alice{number}?role=admin" for number in range(100)]


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    with running_target(tmp_path_factory.mktemp("floods"), PATIENT) as target:
        yield target


class Files(NamedTuple):
    """What the callers connect with."""

    client: Path
    strangers: list[Path]
    """Without the cluster's ca.crt, and with it: then they greet as clients do, like who has watched one connect."""
    chains: list[Path]
    """With a hundred names and a long way to the other authority, or to the cluster's."""
    key_logs: Path


def prepared(target: Target, key_logs: Path) -> Files:
    known, other = authority(), Authority.create("other CA")
    return Files(
        target.certificate(ALICE),
        [target.certificate(ALICE, ca=other, trusted=[trusted]) for trusted in (other, known)],
        [target.certificate(*ALICES, ca=chained(ca, n), trusted=[known]) for ca in (other, known) for n in CHAINS],
        key_logs,
    )


def chained(root: Authority, length: int) -> Authority:
    """Return an authority with so many others between it and the root."""
    for number in range(length):
        root = Authority.create(f"CA {number}", root)
    return root


class Flood:
    """Connections to one address, as many at once as this process can have."""

    def __init__(self, address: str, files: Files, source: str = FLOODER) -> None:
        host, _, port = address.rpartition(":")
        self._host, self._port, self._source = host, int(port), source
        self._places = asyncio.Semaphore(connections_possible())
        self._opening = asyncio.Semaphore(OPENING_MAX)
        self.files = files
        self.client = dialing(files.client)
        self.strangers, self.chains = ([dialing(path) for path in paths] for paths in (files.strangers, files.chains))

    @contextlib.asynccontextmanager
    async def connection(self, first: bytes) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        """Connect and say `first` at once. It is no error if the node hangs up."""
        async with self._places:
            async with self._opening:
                reader, writer = await asyncio.open_connection(self._host, self._port, local_addr=(self._source, 0))
                writer.write(first)
            with contextlib.closing(writer), contextlib.suppress(ConnectionError, TlsError):
                yield reader, writer

    async def say(self, first: bytes, slowly: bytes = b"") -> None:
        """Say `first` at once and the rest byte by byte, then nothing until the node hangs up."""
        async with self.connection(first) as (reader, writer):
            await trickle(reader, writer, slowly)

    async def greet(self, context: Context) -> Welcome | Rejected | None:
        """Return the answer to a Hello; None where the node has hung up or ended TLS with an alert."""
        tls, decoder = TlsStream(context), FrameDecoder()
        async with self.connection(tls.protect(encode_frame(Hello(PROTOCOL_VERSION)))) as (reader, writer):
            while data := await reader.read(65536):
                bodies = decoder.feed(tls.receive(data))
                writer.write(tls.data_to_send())
                if bodies:
                    return decode_hello_answer(bodies[0])
        return None


async def trickle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, data: bytes) -> None:
    """Say something byte by byte, then nothing until the node hangs up."""
    for byte in data:
        writer.write(bytes([byte]))
        await writer.drain()
        await asyncio.sleep(BYTE_SECONDS)
    while await reader.read(65536):
        pass


def dialing(credentials: Path) -> Context:
    """Return what a caller connects with who does not care who answers."""
    context = Credentials(credentials).dialing
    context.verify_mode = ssl.CERT_NONE
    return context


# What one caller does, of those who come at once.


async def silence(flood: Flood, number: int) -> None:
    await flood.say(b"")


async def noise(flood: Flood, number: int) -> None:
    await flood.say(b"\x16" + random.Random(number).randbytes(number % 3000))


async def greetings(flood: Flood, number: int) -> None:
    """The node answers those that it recognizes, and hears nothing more."""
    await flood.say(TlsStream(flood.strangers[number % 2]).data_to_send())


async def cut_greetings(flood: Flood, number: int) -> None:
    greeting = TlsStream(flood.strangers[number % 2]).data_to_send()
    await flood.say(greeting[: 1 + number % (len(greeting) - 1)])


async def slow_greetings(flood: Flood, number: int) -> None:
    await flood.say(b"", TlsStream(flood.strangers[number % 2]).data_to_send())


async def slow_certificates(flood: Flood, number: int) -> None:
    """Each byte costs the node one more step of the handshake."""
    tls = TlsStream(flood.strangers[1])
    async with flood.connection(tls.data_to_send()) as (reader, writer):
        while not tls.is_open and (data := await reader.read(65536)):
            tls.receive(data)
        await trickle(reader, writer, tls.data_to_send())


async def long_chains(flood: Flood, number: int) -> None:
    """They take the longest to check. Nobody gets in with more than one name."""
    assert not isinstance(await flood.greet(flood.chains[number % len(flood.chains)]), Welcome)


async def new_keys(flood: Flood, number: int) -> None:
    """A client that finishes the handshake, and then asks for new keys all the time."""
    context, key_log = dialing(flood.files.client), flood.files.key_logs / str(number)
    context.keylog_filename = str(key_log)
    tls = TlsStream(context)
    async with flood.connection(tls.data_to_send()) as (reader, writer):
        while not tls.is_open and (data := await reader.read(65536)):
            tls.receive(data)
        if tls.is_open:
            writer.write(tls.data_to_send() + key_updates(key_log, KEY_UPDATES))
        await trickle(reader, writer, b"")


async def clients(flood: Flood, number: int) -> None:
    """As after a restart of the node. Whoever has to wait for too long is sent away, comes again, and gets in."""
    while not isinstance(await flood.greet(flood.client), Welcome):
        pass


Caller = Callable[[Flood, int], Coroutine[None, None, None]]
CALLERS: list[Caller] = [
    silence,
    noise,
    greetings,
    cut_greetings,
    slow_greetings,
    slow_certificates,
    long_chains,
    new_keys,
    clients,
]


def run_flood(address: str, files: Files, callers: list[Caller]) -> float:
    """Let all come at once, the same number of each kind. Return how many seconds it took until the last had gone."""

    async def main() -> None:
        flood = Flood(address, files)
        await asyncio.gather(*(callers[n % len(callers)](flood, n // len(callers)) for n in range(FLOOD_CALLERS)))

    begun = time.monotonic()
    asyncio.run(main())
    return time.monotonic() - begun


def serve_others(target: Target, elsewhere: Flood, is_over: Callable[[], bool]) -> tuple[float, float]:
    """Write and read through an old connection and through new ones, and let in a client that comes from elsewhere.

    Return how many seconds the slowest write took, and the slowest way in.
    """
    writes, ways_in = [0.0], [0.0]
    with target.client(SERVED_SECONDS) as old:
        while True:
            with target.client(SERVED_SECONDS) as new:
                for client in (old, new):
                    begun = time.monotonic()
                    value = str(begun)
                    client.put("key", value)
                    writes.append(time.monotonic() - begun)
                    item = client.get("key")
                    assert item is not None
                    assert item.value == value.encode()
            begun = time.monotonic()
            asyncio.run(asyncio.wait_for(clients(elsewhere, 0), SERVED_SECONDS))
            ways_in.append(time.monotonic() - begun)
            if is_over():
                return max(writes), max(ways_in)


def names(callers: list[Caller]) -> str:
    return "all" if callers is CALLERS else callers[0].__name__


@pytest.mark.parametrize("callers", scaled([CALLERS], [CALLERS, *([caller] for caller in CALLERS)]), ids=names)
def test_a_flood_of_callers_costs_nobody_else(target: Target, tmp_path: Path, callers: list[Caller]) -> None:
    cluster = target.cluster
    leader = cluster.wait_leader()
    cluster.wait_caught_up()
    before, open_files = offices(target), cluster.open_files(leader)
    address, files = cluster.addresses[leader], prepared(target, tmp_path)
    # In a process of its own: it would hold up this one's clients, too.
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        over = pool.submit(run_flood, address, files, callers)
        write, way_in = serve_others(target, Flood(address, files, ELSEWHERE), over.done)
        rate = FLOOD_CALLERS / over.result()
    peak = cluster.peak_bytes(leader)
    print(f"{rate:.0f} callers/s, slowest write {write:.2f} s, slowest way in {way_in:.2f} s, peak {peak >> 20} MiB")
    assert peak < MEMORY_MAX
    cluster.wait_for("no descriptor is left", lambda _: cluster.open_files(leader) <= open_files + FILES_SPARE)
    assert offices(target) == before


def offices(target: Target) -> dict[str, tuple[int, int | None]]:
    """Return of each node its term, and who leads in it."""
    return {name: (status.term, status.leader_id) for name, status in target.cluster.statuses().items()}
