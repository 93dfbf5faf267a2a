"""Names whose server is silent, and names with several addresses."""

import asyncio
import os
import select
import socket
import threading
import time
from collections.abc import Iterator

import pytest

from raftnode.client import AsyncClient, Client, NotDone
from raftnode.client.connections.dialer import Dialer, Lookup
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.wire.client import GetStatus
from tests.support.fake_node import FakeCluster

Answer = list[tuple[int, int, int, str, tuple[str, int]]]


def addresses(*ips: str) -> Answer:
    """Return what the system's resolver says of a name that stands for these."""
    return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (ip, 0)) for ip in ips]


class Resolver:
    """Stands in for the system's resolver. It answers for the names that it knows, and for others when it is let go."""

    def __init__(self) -> None:
        self.names: dict[str, Answer] = {}
        self.asked: list[str] = []
        self.go = threading.Event()

    def look_up(self, host: str, *_: object, **__: object) -> Answer:
        self.asked.append(host)
        if host not in self.names:
            self.go.wait(30)
        return self.names.get(host, [])


@pytest.fixture
def resolver(monkeypatch: pytest.MonkeyPatch) -> Iterator[Resolver]:
    resolver = Resolver()
    monkeypatch.setattr("raftnode.client.connections.dialer.socket.getaddrinfo", resolver.look_up)
    yield resolver
    resolver.go.set()


def test_silent_names_cost_one_deadline_together(resolver: Resolver) -> None:
    """They are looked up at the same time, each by one thread; who answers is heard at once."""
    with FakeCluster(1) as cluster:
        silent = ["silent1:7001", "silent1:7002", "silent2:7001"]
        found = ask_all([*silent, cluster.endpoints], GetStatus(0), Deadline(0.2))
    assert list(found.answers) == [cluster.endpoints]
    assert {a: f.reason for a, f in found.failures.items()} == dict.fromkeys(silent, "no address for its name in 0.2 s")
    assert sorted(resolver.asked) == ["silent1", "silent2"]


def test_a_clients_timeout_holds_for_a_silent_name(resolver: Resolver) -> None:
    """In an event loop too, whose end does not wait for the lookup."""

    async def get() -> None:
        async with AsyncClient("silent3:7001", timeout=0.1) as client:
            await client.get("key")

    began = time.monotonic()
    with pytest.raises(NotDone, match="no address for its name"), Client("silent3:7001", timeout=0.2) as client:
        client.get("key")
    with pytest.raises(NotDone):
        asyncio.run(get())
    assert time.monotonic() - began < 10, "it waited for the resolver"
    assert resolver.asked == ["silent3"]


def test_an_answer_for_which_nobody_waited_is_there_for_the_next(resolver: Resolver) -> None:
    """A name server that is slower than every deadline does not make a name unusable."""
    given_up = Lookup("slow")
    ended = os.dup(given_up.descriptor)
    given_up.close()
    resolver.names["slow"] = addresses("127.0.0.1")
    resolver.go.set()
    select.select([ended], [], [], 10)
    os.close(ended)
    assert Lookup("slow").result() == [(socket.AF_INET, ("127.0.0.1", 0))]
    assert resolver.asked == ["slow"]


def test_an_address_that_leads_nowhere_does_not_hold_up_the_next(
    resolver: Resolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its packets are lost, as behind a firewall: the next address is dialed beside it."""
    monkeypatch.setattr("raftnode.client.connections.dialer.NEXT_ADDRESS_DELAY_S", 0.01)
    with FakeCluster(1) as cluster:
        port = int(cluster.endpoints.rpartition(":")[2])
        resolver.names["two"] = addresses("127.0.0.7", "127.0.0.1")
        with socket.create_server(("127.0.0.7", port), backlog=0):
            waiting = [socket.socket() for _ in range(4)]
            for each in waiting:
                each.setblocking(False)
                each.connect_ex(("127.0.0.7", port))
            found = ask_all([f"two:{port}"], GetStatus(0), Deadline(10))
            for each in waiting:
                each.close()
    assert list(found.answers) == [f"two:{port}"]


def test_an_address_where_no_node_answers_does_not_hide_the_others(
    resolver: Resolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A proxy accepts the first and hangs up; a node that is stopped accepts the second and is silent."""
    monkeypatch.setattr("raftnode.client.connections.connection.WELCOME_S", 0.05)
    monkeypatch.setattr("raftnode.client.connections.async_connection.WELCOME_S", 0.05)

    async def get(address: str) -> object:
        async with AsyncClient(address, timeout=10) as client:
            return await client.get("key")

    with FakeCluster(1) as cluster:
        port = int(cluster.endpoints.rpartition(":")[2])
        resolver.names["three"] = addresses("127.0.0.7", "127.0.0.8", "127.0.0.1")
        with socket.create_server(("127.0.0.7", port)) as proxy, socket.create_server(("127.0.0.8", port)):
            threading.Thread(target=hang_up, args=(proxy, 2), daemon=True).start()
            found = ask_all([f"three:{port}"], GetStatus(0), Deadline(10))
            assert list(found.answers) == [f"three:{port}"]
            assert asyncio.run(get(f"three:{port}")) is None


def hang_up(server: socket.socket, times: int) -> None:
    """Accept connections and close them."""
    for _ in range(times):
        server.accept()[0].close()


def test_two_families_take_turns(resolver: Resolver, monkeypatch: pytest.MonkeyPatch) -> None:
    """All addresses of one family may lead nowhere."""
    dialed: list[object] = []
    monkeypatch.setattr(Dialer, "_dial", lambda self, family, target: dialed.append(target[0]))
    resolver.names["many"] = [*addresses("a", "b", "c"), (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("::1", 0))]
    dialer = Dialer("many", 1)
    select.select([dialer], [], [], 10)
    with pytest.raises(OSError):
        dialer.advance()
    dialer.close()
    assert dialed == ["a", "::1", "b", "c"]
