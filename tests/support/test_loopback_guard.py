"""The guard refuses what would leave this machine. Stand-ins are behind it, so a broken guard sends nothing either."""

import _socket
import socket

import pytest

from tests.support.loopback_guard import LoopbackGuard

CALLS = {
    "connect": lambda own, host: own.connect((host, 9)),
    "connect_ex": lambda own, host: own.connect_ex((host, 9)),
    "sendto": lambda own, host: own.sendto(b"", (host, 9)),
    "create_connection": lambda _, host: socket.create_connection((host, 9)).close(),
    "gethostbyname": lambda _, host: socket.gethostbyname(host),
    "gethostbyname_ex": lambda _, host: socket.gethostbyname_ex(host),
    "gethostbyaddr": lambda _, host: socket.gethostbyaddr(host),
}


@pytest.fixture
def passed(monkeypatch):
    """The calls that got past the guard."""
    calls = []
    for name in CALLS.keys() - {"create_connection"}:
        owner = socket if hasattr(socket, name) else socket.socket
        monkeypatch.setattr(owner, name, lambda *arguments: calls.append(arguments))

    def look_up(host, port, family, type, proto, flags):
        if host != "localhost" and not flags & socket.AI_NUMERICHOST:
            calls.append(host)
        return _socket.getaddrinfo(host.replace("localhost", "127.0.0.1"), port, 0, type, 0, socket.AI_NUMERICHOST)

    monkeypatch.setattr("tests.support.loopback_guard._getaddrinfo", look_up)
    return calls


@pytest.mark.parametrize("host", ["h.invalid", "192.0.2.1"])
@pytest.mark.parametrize("call", CALLS)
def test_a_call_beyond_loopback_is_refused_and_fails_one_check(passed, call, host):
    guard = LoopbackGuard()
    with guard.installed(), socket.socket() as own, pytest.raises(OSError):
        CALLS[call](own, host)
    assert passed == []
    with pytest.raises(pytest.fail.Exception, match=host):
        guard.check()
    guard.check()


@pytest.mark.parametrize("host", ["localhost", "127.0.0.2"])
@pytest.mark.parametrize("call", CALLS)
def test_a_call_on_loopback_passes(passed, call, host):
    guard = LoopbackGuard()
    with guard.installed(), socket.socket() as own:
        CALLS[call](own, host)
    assert len(passed) == 1
    guard.check()


def test_a_default_test_is_guarded(passed, loopback_guard):
    assert socket.getaddrinfo.__self__ is loopback_guard
    with pytest.raises(socket.gaierror):
        socket.getaddrinfo("h.invalid", 9)
    with pytest.raises(pytest.fail.Exception, match=r"look up h\.invalid"):
        loopback_guard.check()
