"""Decides what the argument of `tls revoke` means: a client, the certificates of a server, or one serial number."""

import re
import time
from collections.abc import Callable, Collection, Iterable
from difflib import get_close_matches
from typing import Final, NamedTuple

from raftctl.cluster.revocations import Survey
from raftctl.pki.rules import SERIAL_DIGITS_MIN
from raftnode.cli_common.errors import NotFound, UsageError
from raftnode.client.connections.tls import EXPIRY_GRACE_S
from raftnode.wire.address import parse_node_name
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.identity import NODE, Caller, parse_serial
from raftnode.wire.revocations import SERIAL_DIGITS_MAX, by_name, by_serial, key_and_value
lazy from raftctl.pki.directory import Pki

SIMILAR: Final = 0.8
"""Random serial numbers are never as similar as this."""


class Subject(NamedTuple):
    """What to revoke."""

    revocations: frozenset[str]
    server: str = ""
    """The node or gateway that has these certificates; empty for others."""
    is_by_name: bool = False
    """Whether that server was named, and not one of its certificates."""
    is_known: bool = True


class Evidence:
    """The names and serial numbers in the CA's directory, on the nodes and of the caller. Any may be missing."""

    def __init__(self, pki: Pki | None, found: Survey | None = None, own: Caller | None = None) -> None:
        self.listed: set[str] = set()
        """The revocations in the shared list and in any access.toml."""
        self.clients: set[str] = set()
        self.serials: set[str] = set()
        self.tokens: set[str] = set()
        """The serial numbers of the tokens."""
        self.servers: dict[str, set[str]] = {}
        """The serial numbers of each node and gateway, also of former members."""
        self.present: dict[str, set[str]] = {}
        """The serial numbers that each member and its gateway may be using."""
        self.members: set[str] = set()
        self._newest: dict[str, str] = {}
        self._issued: dict[str, set[str]] = {}
        self.shared = found.shared if found else frozenset()
        self._ended: set[str] = set()
        if pki is not None:
            self._read_pki(pki)
        if found is not None:
            self._read_nodes(found)
        if own is not None and own.identity.kind != NODE:
            self.clients.add(own.identity.name)
            self.serials.add(own.serial)
        self.serials.update(*self.servers.values(), self.tokens)
        self.serials.update(value for key, value in map(key_and_value, self.listed) if key == "serial")

    def _read_pki(self, pki: Pki) -> None:
        self.listed |= pki.access.revocations
        self.clients |= {token.identity.name for token in pki.access.tokens}
        self.tokens |= {token.serial for token in pki.access.tokens}
        current, gateways = pki.current, pki.gateways
        for found in (*pki.issued, *current.values()):
            name = found.identity.name
            self.serials.add(found.serial)
            self._issued.setdefault(name, set()).add(found.serial)
            if found.identity.kind == NODE or name in gateways:
                self.servers.setdefault(name, set()).add(found.serial)
            else:
                self.clients.add(name)
            if found.not_after + EXPIRY_GRACE_S < time.time():
                self._ended.add(found.serial)
        self._newest = {name: found.serial for name, found in current.items() if name in self.servers}

    def _read_nodes(self, found: Survey) -> None:
        self.listed |= found.shared | found.unshared
        for record in found.records:
            if record.node:
                self.servers.setdefault(record.name, set()).update(record.node)
            if record.gateway:
                self.servers.setdefault(record.name + GATEWAY_SUFFIX, set()).update(record.gateway)
        self.present = found.present
        for member in found.view.members:
            self.members.add(member.name)
            # A silent node or gateway may start with the newest certificate.
            silent = [member.name] if member.status is None or not self.present[member.name] else []
            if not self.present[member.name + GATEWAY_SUFFIX]:
                silent.append(member.name + GATEWAY_SUFFIX)
            for name in self._newest.keys() & silent:
                self.present[name].add(self._newest[name])
        for name, serials in self.present.items():
            if serials or name in self.members:
                self.servers.setdefault(name, set()).update(serials)

    def subject(self, which: str, *, unknown: bool, recent_clients: Callable[[], Collection[str]]) -> Subject:
        """Return what a name or a serial number means. Raises NotFound or UsageError.

        With `unknown`, it needs no evidence. `recent_clients` is called only if nothing else knows it.
        """
        # If a colleague has issued a gateway's certificate, only the nodes know that it is no ordinary client's.
        is_gateway = which.endswith(GATEWAY_SUFFIX) and which in self.servers
        if which in self.clients and not is_gateway:
            return Subject(frozenset({by_name(which)}))
        if which in self.servers:
            return self._server(which)
        serial = _as_serial(which)
        if serial and serial in self.serials:
            owner = next((name for name, serials in self.servers.items() if serial in serials), "")
            return Subject(frozenset({by_serial(serial)}), owner)
        if which.lower() in {name.lower() for name in (*self.servers, *self.present)}:
            raise NotFound(
                f"no certificate of {which} is known",
                "a node or a gateway is revoked by its certificates, so that it can get a new one",
                "check the spelling, or give the serial number",
            )
        if by_name(which) in self.listed or which in recent_clients():
            return Subject(frozenset({by_name(_checked_name(which))}))
        if serial and (":" in which or len(which) >= SERIAL_DIGITS_MIN):
            if not unknown:
                self._check_not_mistyped(which, serial)
            return Subject(frozenset({by_serial(serial)}), is_known=False)
        return Subject(frozenset({by_name(_checked_name(which))}), is_known=False)

    def _server(self, name: str) -> Subject:
        known = self.servers[name] | self._issued.get(name, set())
        return Subject(_by_serials(known - self._ended or known), name, is_by_name=True)

    def earlier(self, member: str) -> list[str]:
        """Return the serial numbers of a member's replaced certificates that the nodes still accept."""
        replaced = self.servers[member] - self.present[member] - self._ended - {self._newest.get(member, "")}
        return sorted(serial for serial in replaced if by_serial(serial) not in self.shared)

    def _check_not_mistyped(self, which: str, serial: str) -> None:
        """Raise NotFound for a part or a typo of a known serial number. The nodes know no client's serial number."""
        digits = which.replace(":", "").upper()
        parts = [known for known in self.serials if digits in known]
        if similar := parts or get_close_matches(serial, self.serials, cutoff=SIMILAR):
            raise NotFound(
                f"there is no certificate or token with the serial number {which}",
                f"it resembles {similar[0]}; nothing was revoked",
                "copy the whole serial number again; only if it is right, add --unknown",
            )

    def locked_out(self, subject: Subject) -> str:
        """Return the member whose present certificate this would revoke; empty if there is none."""
        if subject.server in self.members and subject.is_by_name:
            return subject.server
        new = subject.revocations - self.shared
        return next((name for name in sorted(self.members) if new & _by_serials(self.present[name])), "")


def _by_serials(serials: Iterable[str]) -> frozenset[str]:
    return frozenset(map(by_serial, serials))


def _as_serial(which: str) -> str:
    """Return the serial number in its usual form; empty if the text cannot be one."""
    if not re.fullmatch(r"[0-9A-Fa-f]+(:[0-9A-Fa-f]+)*", which) or len(which.replace(":", "")) > SERIAL_DIGITS_MAX:
        return ""
    return parse_serial(which)


def _checked_name(which: str) -> str:
    try:
        return parse_node_name(which)
    except ValueError as error:
        raise UsageError(
            f"{which!r} is neither a name nor a serial number",
            f"a name {error}",
            "give a name such as billing, or the whole serial number in hexadecimal digits",
        ) from error
