"""A node's warning about its own address, and names whose server does not answer."""

import asyncio
import io
import socket
import threading
from collections.abc import Iterable

import pytest

from raftnode.daemon.log import LogWriter
from raftnode.daemon.network.listener import check_own_address

NAMES = {"n1": "127.0.1.1", "n2": "10.0.0.2", "zero": "0.0.0.0", "local": "127.0.0.1"}


def look_up(host: str, *_: object, **__: object) -> list[tuple[object, ...]]:
    """Stand in for the system's resolver."""
    if host not in NAMES:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (NAMES[host], 0))]


async def warning(address: str, others: Iterable[str]) -> str:
    text = io.StringIO()
    await check_own_address(address, others, LogWriter("n1", wall_clock=lambda: 0.0, stream=text))
    return text.getvalue()


@pytest.mark.parametrize(
    ("address", "others", "expected"),
    [
        ("n1:7001", ["n2:7001"], "resolves to 127.0.1.1, which only this machine can reach"),
        ("127.0.0.1:7001", ["nowhere:7001", "n2:7001"], "resolves to 127.0.0.1, which only this machine can reach"),
        ("zero:7001", [], "resolves to 0.0.0.0, which stands for all interfaces"),
        ("nowhere:7001", [], "cannot resolve the name nowhere: Name or service not known"),
        ("n1:1", ["local:7001"], "cannot connect to it itself: connection refused"),
    ],
)
def test_a_node_warns_where_the_others_cannot_reach_it(
    address: str, others: list[str], expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The reason names what the address resolves to."""
    monkeypatch.setattr("raftnode.client.connections.dialer.socket.getaddrinfo", look_up)
    line = asyncio.run(warning(address, others))
    assert "event=node.address_unreachable" in line
    assert expected in line


def test_a_node_that_a_member_reaches_need_not_reach_itself() -> None:
    """Behind NAT, its machine may have no route to the outer address."""
    text = io.StringIO()
    log = LogWriter("n1", wall_clock=lambda: 0.0, stream=text)
    asyncio.run(check_own_address("127.0.0.1:1", [], log, is_dialed=lambda: True))
    assert text.getvalue() == ""


def test_a_node_that_can_be_reached_warns_of_nothing() -> None:
    """A cluster on one machine may use its loopback addresses."""

    async def serve_and_check() -> str:
        server = await asyncio.start_server(lambda reader, writer: writer.close(), "127.0.0.1", 0)
        async with server:
            port = server.sockets[0].getsockname()[1]
            return await warning(f"127.0.0.1:{port}", ["127.0.0.2:7002"])

    assert asyncio.run(serve_and_check()) == ""


def test_a_dead_name_server_neither_delays_nor_stops_a_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """The lookup is given up, and the event loop ends without it."""
    over = threading.Event()

    def never(*_: object, **__: object) -> list[object]:
        over.wait(30)
        return []

    monkeypatch.setattr("raftnode.client.connections.dialer.socket.getaddrinfo", never)
    monkeypatch.setattr("raftnode.daemon.network.listener.LOOKUP_TIMEOUT", 0.01)
    try:
        assert "the name unanswered was not resolved within 0.01 s" in asyncio.run(warning("unanswered:7001", []))
    finally:
        over.set()


@pytest.mark.parametrize(("bound", "warns"), [("127.0.1.1", True), ("0.0.0.0", False)])
def test_a_loopback_name_needs_a_restart_unless_the_node_listens_elsewhere_too(
    bound: str, warns: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """node.listen is one of the two corrections, so the warning must end with it."""
    text = io.StringIO()
    with socket.create_server(("127.0.1.1", 0)) as server:
        monkeypatch.setattr("raftnode.client.connections.dialer.socket.getaddrinfo", look_up)
        port, log = server.getsockname()[1], LogWriter("n1", wall_clock=lambda: 0.0, stream=text)
        asyncio.run(check_own_address(f"n1:{port}", ["n2:7001"], log, [f"{bound}:{port}"]))
    assert (bool(text.getvalue()), "restart the node" in text.getvalue()) == (warns, warns)
