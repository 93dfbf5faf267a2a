"""TLS on a client's connections: how the client proves itself, and which nodes it accepts.

Loaded only by clients with credentials, because loading `ssl` takes longer than a typical command.
"""

import contextlib
import os
import time
from collections.abc import Callable, Iterable
from typing import Final

from raftnode.client.connections.member_address import MemberAddress
from raftnode.client.connections.token_file import read_token
from raftnode.client.errors import ConnectionDenied, ConnectionFailed
from raftnode.client.stats import log_warning
from raftnode.wire.address import is_loopback, same_address
from raftnode.wire.client import MemberStatus
from raftnode.wire.counted import counted
from raftnode.wire.files import expand_home
from raftnode.wire.hello import REJECT_TLS_CA, REJECT_TLS_NAME
from raftnode.wire.identity import NODE
from raftnode.wire.tls import Certificate, Credentials, CredentialsError, TlsError, TlsStream

EXPIRY_GRACE_S: Final = 14 * 86400.0
"""How long a node's expired certificate is still accepted: a cluster must not stop working on a certain date."""


class TlsConfig:
    """A client's credentials, and the nodes that it accepts. All of its connections share one `TlsConfig`.

    The client accepts any node of the cluster that its own certificate names. A client with a token has no certificate:
    the first node that proves itself decides. At the address of a known member, only that member is accepted,
    unless it is a loopback address, and the first node has shown that such ports are forwarded.
    """

    def __init__(self, directory: str | os.PathLike[str], token: str = "") -> None:
        """Load the credentials in a directory. Raises CredentialsError."""
        self.credentials, self._stamp = _load(expand_home(os.fspath(directory)))
        self.token = token if self.credentials.is_anonymous else ""
        """Sent to nodes that were accepted. Not needed by a client with a certificate."""
        self.on_expired: Callable[[str], object] = log_warning
        """Called with a warning: once for each node with an expired certificate, and before the client's own ends."""
        self.renew_command: Callable[[str], str] = "raftctl tls renew {}".format
        """Returns the command in that warning, given the certificate's name."""
        owner = self.credentials.owner
        self.owner = "" if owner is None else owner.name
        """The name in the client's own certificate."""
        self._cluster = "" if owner is None else owner.cluster
        self.names_cluster = self._cluster != ""
        """Whether the client's own certificate names a cluster."""
        self._dates = self.credentials.dates
        self._is_pinned = False
        self._members: dict[str, str] = {}
        self._members_index = 0
        self._first: tuple[str, str] | None = None
        """The address and the name of the first node that was accepted."""
        self._has_tunnel: bool | None = None
        """Whether that is a loopback address, and not the node's own; None: the members are not known yet."""
        self._warned: set[str] = set()

    def load_token(self, path: str = "") -> None:
        """Read the token, unless the client has a certificate or a token already. Raises CredentialsError.

        `path` replaces the token's file in the directory.
        """
        if self.credentials.is_anonymous and not self.token:
            self.token = read_token(self.credentials.directory, path)

    def pin(self, credentials: Credentials) -> None:
        """Use these credentials for new connections, and ignore later changes of the files."""
        self.credentials, self._dates, self._is_pinned = credentials, credentials.dates, True

    def refresh(self) -> None:
        """Load the files again if they were replaced, because a client may outlive its first certificate.

        Warn if the client's certificate ends soon.
        """
        directory = self.credentials.directory
        stamp = _stamp(directory)
        if stamp != self._stamp and not self._is_pinned:
            # While the files are being copied, they may not match. The next connection then tries again.
            with contextlib.suppress(CredentialsError):
                found = Credentials(directory)
                self._dates = found.dates
                self.credentials, self._stamp = found, stamp
        # The nodes report their own certificates.
        if self._dates is not None and self.credentials.kind != NODE:
            self._warn_of_end(self._dates, time.time())

    def _warn_of_end(self, own: Certificate, now: float) -> None:
        """Warn once if the client's certificate ends soon. If it has ended, the nodes' refusal says so."""
        until = time.strftime("%Y-%m-%d", time.gmtime(own.not_after))
        if not own.ends_soon(now) or own.not_after < now or until in self._warned:
            return
        self._warned.add(until)
        days = round((own.not_after - now) / 86400)
        self.on_expired(
            f"the certificate of {self.owner} in {self.credentials.directory} expires on {until}, in {days} "
            f"day{'s' * (days != 1)}; renew it: " + self.renew_command(self.owner)
        )

    def learn(self, members: Iterable[MemberStatus], configuration_index: int) -> None:
        """Remember the members' addresses. A list that is older than the last one is ignored."""
        if configuration_index < self._members_index:
            return
        names = {m.address: m.name for m in members if m.address and m.name}
        if self._has_tunnel is None and self._first is not None and names:
            first, name = self._first
            is_own = any(same_address(first, address) for address in names if names[address] == name)
            self._has_tunnel = not is_own and name in names.values() and _is_local(first)
        if self._has_tunnel:
            names = {address: name for address, name in names.items() if not _is_local(address)}
        self._members_index, self._members = configuration_index, names

    def check(self, address: str, certificate: Certificate) -> None:
        """Raise ConnectionFailed or TlsError unless this is the certificate of a node that may be at `address`."""
        owner = certificate.identity
        expected = self._members.get(address, owner.name)
        reason, is_foreign = "", False
        if self._cluster and owner.cluster != self._cluster:
            reason, is_foreign = f"its certificate is for cluster {owner.cluster}, not {self._cluster}", True
        elif owner.kind != NODE:
            reason = f"its certificate is client {owner.name}'s, not a node's; if that is a gateway, use a node's port"
        elif owner.name != expected:
            reason = f"its certificate is for {owner.name}, but member {expected} has the address"
        if reason:
            raise ConnectionDenied(address, reason, REJECT_TLS_NAME, owner=owner.name, foreign=is_foreign)
        if isinstance(address, MemberAddress) and owner.name != address.name:
            raise address.other_node(f"a node with the certificate of {owner.name}")
        now = time.time()
        try:
            certificate.check_dates(now, EXPIRY_GRACE_S)
        except TlsError as error:
            raise ConnectionDenied(address, error.reason, error.code, owner=owner.name) from error
        self._cluster = owner.cluster
        self._first = self._first or (address, owner.name)
        if now > certificate.ends and owner.name not in self._warned:
            self._warned.add(owner.name)
            days = (certificate.ends + EXPIRY_GRACE_S - now) / 86400
            self.on_expired(
                f"the certificate of {owner.name} at {address} has expired; "
                f"it is accepted for another {counted(round(days), 'day')}"
            )


class NodeStream:
    """One connection's TLS. Data to send is held back until the node has been accepted.

    Most clients connect to a node only once, and a ticket would slow their handshake down. So the second connection to
    an address asks for a ticket, and later connections resume with it.
    """

    def __init__(self, trust: TlsConfig, address: str) -> None:
        trust.refresh()
        self._trust = trust
        self._address = address
        credentials = trust.credentials
        self._tickets = credentials.tickets
        ticket = self._tickets.get(address)
        self._stream = TlsStream(credentials.dialing, ticket, wants_ticket=ticket is None and address in self._tickets)
        self._has_data = False
        self._is_accepted = False
        self._held = b""

    def receive(self, data: bytes) -> bytes:
        """Return the decrypted data. Raises ConnectionFailed."""
        try:
            plain = self._stream.receive(data)
            if self._stream.is_open and not self._is_accepted:
                assert self._stream.certificate is not None, "TLS does not open to a node without one"
                self._trust.check(self._address, self._stream.certificate)
                self._is_accepted = True
        except TlsError as error:
            if not error.code:
                raise ConnectionFailed(self._address, error.reason, sent=self._is_accepted) from error
            reason = error.reason
            if error.code == REJECT_TLS_CA:
                reason = "; ".join(filter(None, (reason, self._issuers(by_node=error.by_other))))
            owner = self._trust.owner if error.by_other else ""
            raise ConnectionDenied(self._address, reason, error.code, by_node=error.by_other, owner=owner) from error
        if plain and not self._has_data:
            self._has_data = True
            if not self._stream.is_resumed:
                self._tickets[self._address] = self._stream.ticket
        return plain

    def protect(self, data: bytes) -> bytes:
        """Return the bytes to write now: `data`, encrypted, or the handshake."""
        if not self._is_accepted:
            self._held += data
            return self._stream.data_to_send()
        data, self._held = self._held + data, b""
        return self._stream.protect(data) if data else self._stream.data_to_send()

    def end(self) -> bytes:
        """Return the bytes that say goodbye, or why the handshake failed."""
        return self._stream.end()

    def _issuers(self, *, by_node: bool) -> str:
        """Return which authority issued the client's certificate, or which ones the client trusts; "": unknown."""
        credentials = self._trust.credentials
        if by_node:
            return f"that is of {credentials.issuer}{credentials.missing_link}" if credentials.issuer else ""
        trusted = ", ".join(authority.issuer for authority in credentials.trusted)
        return credentials.missing_root or f"{credentials.directory} trusts {trusted}"


def _is_local(address: str) -> bool:
    return is_loopback(address.rpartition(":")[0].strip("[]"))


def _load(directory: str | os.PathLike[str]) -> tuple[Credentials, list[tuple[str, int, int]]]:
    """Return the credentials in a directory, and its stamp. Raises CredentialsError.

    During a renewal, the certificate and the key may not match. So it tries again if the files have changed.
    """
    stamp = _stamp(directory)
    while True:
        try:
            return Credentials(directory), stamp
        except CredentialsError:
            before, stamp = stamp, _stamp(directory)
            if stamp == before:
                raise


def _stamp(directory: str | os.PathLike[str]) -> list[tuple[str, int, int]]:
    """Return a list that changes when a file in the directory is replaced or written; empty if it is unreadable."""
    try:
        with os.scandir(directory) as entries:
            found = [(entry.name, entry.stat()) for entry in entries if entry.name.endswith((".crt", ".key"))]
    except OSError:
        return []
    return sorted((name, stat.st_ino, stat.st_mtime_ns) for name, stat in found)
