"""Keeps a test's process from asking a name server, and from reaching another machine.

It replaces functions of `socket`, so it does not see subprocesses, or what uvloop does in C.
"""

import errno
import ipaddress
import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

_getaddrinfo = socket.getaddrinfo


class LoopbackGuard:
    """Refuses lookups and dials beyond loopback. It also records them, because the product catches their errors."""

    def __init__(self) -> None:
        self._refused: list[str] = []

    def check(self) -> None:
        """Fail the test if anything was refused since the last check."""
        refused, self._refused = self._refused, []
        if refused:
            pytest.fail(f"a test must stay on loopback, but tried to {', '.join(dict.fromkeys(refused))}", False)

    @contextmanager
    def installed(self) -> Iterator[None]:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(socket, "getaddrinfo", self._look_up)
            for name in ("gethostbyname", "gethostbyname_ex", "gethostbyaddr"):
                patch.setattr(socket, name, self._guard_lookup(getattr(socket, name)))
            for name in ("connect", "connect_ex", "sendto"):
                patch.setattr(socket.socket, name, self._guard_dial(getattr(socket.socket, name)))
            yield

    def _look_up(self, host, port, family=0, type=0, proto=0, flags=0):
        if host == "localhost" or flags & socket.AI_NUMERICHOST:
            return _getaddrinfo(host, port, family, type, proto, flags)
        try:
            return _getaddrinfo(host, port, family, type, proto, flags | socket.AI_NUMERICHOST)
        except socket.gaierror:
            self._refused.append(f"look up {host}")
            raise

    def _guard_lookup(self, function):
        def look_up(host):
            self._require_loopback("look up", host)
            return function(host)

        return look_up

    def _guard_dial(self, method):
        def dial(own, *arguments):
            if own.family in (socket.AF_INET, socket.AF_INET6):
                host, *_ = arguments[-1]
                self._require_loopback("dial", host)
            return method(own, *arguments)

        return dial

    def _require_loopback(self, action: str, host: str) -> None:
        *_, (address, *_) = self._look_up(host, None)[0]
        if not ipaddress.ip_address(address).is_loopback:
            self._refused.append(f"{action} {host}")
            raise OSError(errno.ENETUNREACH, f"{host} is beyond loopback")
