"""Identifies the other side of a connection, and decides whether this node admits it.

It gets the contents of the node's TLS files: `files.py` reads them, and `watch.py` reloads them.
"""

import math
import time
from collections.abc import Callable
from functools import lru_cache
from typing import Final, NamedTuple

from raftnode.config.access_file import AccessList
from raftnode.config.values import rfc3339
from raftnode.wire.gateway import node_of_gateway
from raftnode.wire.hello import (
    DENIED_CERTIFICATE,
    DENIED_NAME,
    DENIED_NOT_MEMBER,
    DENIED_TOKEN_ENDED,
    DENIED_TOKEN_UNKNOWN,
    REJECT_BUSY,
    REJECT_DENIED,
    REJECT_TLS_EXPIRED,
    REJECT_TLS_NAME,
    REJECT_TLS_REQUIRED,
)
from raftnode.wire.identity import NODE, Caller
from raftnode.wire.revocations import RevocationStatus, by_name, digest_of
from raftnode.wire.tls import SOON_S, Certificate, Credentials, TlsError

REQUIRED: Final = "required"
OPTIONAL: Final = "optional"
OFF: Final = "off"

EXPIRY_REPORT_S: Final = 8 * 86400.0
"""How long to report an ending certificate or token after the client's last connection."""

ENDING_MAX: Final = 100
"""How many clients with ending certificates or tokens to remember."""

_date = lru_cache(maxsize=2 * ENDING_MAX)(rfc3339)
"""Every status has the same few dates."""


def ends_soon(caller: Caller, certificate: Certificate | None, now: float) -> bool:
    """Return whether a caller's certificate, or without one its token, is due for renewal."""
    if certificate is not None:
        return certificate.ends_soon(now)
    return caller.until is not None and now > caller.until - SOON_S


def is_revoked(certificate: Certificate, access: AccessList, shared: frozenset[str]) -> bool:
    """Return whether access.toml or the members' list revokes a certificate."""
    return access.is_revoked(Caller(certificate.identity, serial=certificate.serial), shared)


class _Ending(NamedTuple):
    caller: Caller
    ends_at: float
    seen_at: float


class Security:
    """How one running node protects its connections. Its attributes change while the node runs: do not copy them."""

    def __init__(self, cluster: str, *, clock: Callable[[], float] = time.time) -> None:
        """Begin without TLS. `cluster` is the cluster's name."""
        self.mode = OFF
        """REQUIRED, OPTIONAL (callers without TLS are admitted too) or OFF (this node has no TLS)."""
        self.inherited = False
        """Whether the mode is OFF although other machines reach the node, because it was upgraded from 0.1.0."""
        self.peer_grace = 0.0
        """How many seconds another node's certificate is still accepted after its end."""
        self.credentials: Credentials | None = None
        """This node's own credentials; None in mode "off"."""
        self._access = AccessList()
        self._shared: frozenset[str] = frozenset()
        self.revocation_status = self._compute_status()
        """The digests of the revocations and tokens in use."""
        self.members: frozenset[str] | None = None
        """The nodes whose gateways are admitted; None while the members are not known, and no data is served.

        Only the present members count, so a node that never knew a removed member refuses its gateway too.
        """
        self.trust = 0
        """Grows when an authority is no longer trusted. Callers that were identified before must connect again."""
        self.expired_peers: dict[str, float] = {}
        """The nodes that were admitted with expired certificates, and the ends of these."""
        self.spared_nodes: set[str] = set()
        """The nodes that connected although their names are revoked. Revoking a name affects only clients."""
        self._ending: dict[tuple[str, str], _Ending] = {}
        """Clients whose certificates or tokens end soon, by kind and name."""
        self.last_plain = ""
        """The time and address of the last client without TLS; empty: there was none."""
        self.plain_hosts: set[str] = set()
        """The hosts of clients that connected without TLS, although they could have used it."""
        self._cluster, self._clock = cluster, clock

    @property
    def access(self) -> AccessList:
        """The tokens and revocations in use."""
        return self._access

    @access.setter
    def access(self, access: AccessList) -> None:
        self._access = access
        self._revocations_changed()

    @property
    def shared(self) -> frozenset[str]:
        """The revocations that the members share. They apply in addition to those of `access`."""
        return self._shared

    @shared.setter
    def shared(self, shared: frozenset[str]) -> None:
        self._shared = shared
        self._revocations_changed()

    def _revocations_changed(self) -> None:
        self.revocation_status = self._compute_status()
        self._ending = {key: found for key, found in self._ending.items() if self._is_wanted(found.caller)}

    def _compute_status(self) -> RevocationStatus:
        shared, unshared = self._shared, self._access.revocations - self._shared
        digest = digest_of(shared)
        enforced = digest_of(shared | unshared) if unshared else digest
        return RevocationStatus(digest, enforced, self._access.tokens_digest, len(shared), len(unshared))

    def _revocation_cause(self, caller: Caller) -> str:
        """Return DENIED_NAME or DENIED_CERTIFICATE if either source revokes the caller; else an empty string."""
        if not self._access.is_revoked(caller, self._shared):
            return ""
        identity = caller.identity
        is_name_shared = identity.kind != NODE and by_name(identity.name) in self._shared
        return DENIED_NAME if is_name_shared or self._access.revokes_name_of(identity) else DENIED_CERTIFICATE

    @property
    def until(self) -> str:
        """When this node's certificate or its authority ends, whichever is earlier (RFC 3339); empty: it has none."""
        return "" if self.credentials is None else _date(self.credentials.certificate.ends)

    @property
    def renew_at(self) -> str:
        """When to renew this node's certificate (RFC 3339); empty: it has none."""
        return "" if self.credentials is None else _date(self.credentials.certificate.renew_at)

    def turn_off(self) -> None:
        """Use no TLS from now on."""
        self.mode, self.credentials, self.access = OFF, None, AccessList()

    @property
    def authority_until(self) -> str:
        """When the authority of this node's certificate ends (RFC 3339); empty: unknown."""
        ends = math.inf if self.credentials is None else self.credentials.certificate.authority_ends
        return "" if ends == math.inf else _date(ends)

    def identify(self, certificate: Certificate | None, token: str, trust: int | None = None) -> Caller:
        """Return the caller with this certificate or token. Raises TlsError if it is refused.

        `trust` is `self.trust` from the handshake that proved the certificate; None: it has not changed.
        """
        if certificate is not None:
            identity = certificate.identity
            caller = Caller(
                identity,
                serial=certificate.serial,
                until=certificate.ends,
                trust=self.trust if trust is None else trust,
                gateway_of=node_of_gateway(identity) if certificate.has_hosts else "",
            )
        elif token:
            found = self.access.find(token, self._cluster)
            if found is None:
                reason = "this node does not know the token; its access.toml has the valid ones"
                raise TlsError(REJECT_DENIED, reason, cause=DENIED_TOKEN_UNKNOWN)
            caller = found
        else:
            raise TlsError(REJECT_TLS_REQUIRED, "this node requires a certificate or a token, and got neither")
        if self._is_wanted(caller):
            # The client may have a new certificate or token.
            self._ending.pop((caller.by, caller.identity.name), None)
            self.note_ending(caller, certificate)
        self.check(caller)
        if certificate is not None:
            certificate.check_dates(self._clock(), self._grace(caller), self._whose_clock)
        return caller

    def identify_peer(self, certificate: Certificate | None, name: str) -> None:
        """Check that the certificate is that of node `name`, which was dialed. Raises TlsError."""
        identity = self.identify(certificate, "").identity
        if identity.kind != NODE or identity.name != name:
            raise TlsError(REJECT_TLS_NAME, f"the certificate there is for {identity}, not for node {name}")

    def check(self, caller: Caller) -> None:
        """Check that an identified caller may still be connected. Raises TlsError."""
        identity, now = caller.identity, self._clock()
        if identity.cluster != self._cluster:
            reason = f"the certificate is for cluster {identity.cluster}; this node belongs to {self._cluster}"
            raise TlsError(REJECT_TLS_NAME, reason)
        if caller.by == "certificate" and caller.trust != self.trust:
            # Not REJECT_DENIED: a caller with a certificate of a trusted authority is admitted when it connects again.
            raise TlsError(REJECT_BUSY, "this node trusts other CAs now: connect again")
        if cause := self._revocation_cause(caller):
            raise TlsError(REJECT_DENIED, f"the {caller.by} of {identity} was revoked", cause=cause)
        if caller.gateway_of and self.members is not None and caller.gateway_of not in self.members:
            reason = f"the certificate of {identity} is a gateway's, and {caller.gateway_of} is not a member"
            raise TlsError(REJECT_DENIED, reason, cause=DENIED_NOT_MEMBER)
        if identity.kind == NODE and self.access.names(identity.name):
            self.spared_nodes.add(identity.name)
        if caller.by == "token" and not self.access.has_token(caller):
            reason = f"the token of {identity} was changed or removed"
            raise TlsError(REJECT_DENIED, reason, cause=DENIED_TOKEN_UNKNOWN)
        if caller.until is None or now <= caller.until:
            return
        if now > caller.until + self._grace(caller):
            is_token = caller.by == "token"
            raise TlsError(
                REJECT_DENIED if is_token else REJECT_TLS_EXPIRED,
                f"the {caller.by} of {identity} was valid until {rfc3339(caller.until)}; "
                f"{self._whose_clock} says {rfc3339(now)}",
                cause=DENIED_TOKEN_ENDED if is_token else "",
            )
        self.expired_peers[identity.name] = caller.until

    def ending(self, by: str) -> dict[str, str]:
        """Return the recent clients whose certificates or tokens (`by`) end soon, with the end (RFC 3339).

        This always includes a client that connects once a week, but not a retired client.
        """
        since = self._clock() - EXPIRY_REPORT_S
        self._ending = {key: found for key, found in self._ending.items() if found.seen_at > since}
        found = sorted((each.ends_at, name) for (kind, name), each in self._ending.items() if kind == by)
        return {name: _date(ends) for ends, name in found}

    def note_ending(self, caller: Caller, certificate: Certificate | None) -> None:
        """Remember a connected client if it needs a new certificate or token."""
        key, now = (caller.by, caller.identity.name), self._clock()
        if caller.until is None or not ends_soon(caller, certificate, now) or not self._is_wanted(caller):
            return
        if key in self._ending or len(self._ending) < ENDING_MAX:
            self._ending[key] = _Ending(caller, caller.until, now)

    def _is_wanted(self, caller: Caller) -> bool:
        """Return whether the caller is a client of this cluster whose access was not withdrawn."""
        if caller.identity.kind == NODE or caller.identity.cluster != self._cluster or self._revocation_cause(caller):
            return False
        return caller.by != "token" or self.access.has_token(caller)

    def note_plain_client(self, address: str) -> None:
        """Remember that a client has connected without TLS."""
        self.last_plain = f"{rfc3339(self._clock())} {address}"
        if self.mode == OPTIONAL:
            self.plain_hosts.add(address.rpartition(":")[0])

    @property
    def _whose_clock(self) -> str:
        """Text that names this node's clock, also for the other side."""
        own = self.credentials
        return "the clock here" if own is None else f"the clock of {own.certificate.identity.name}"

    def _grace(self, caller: Caller) -> float:
        return self.peer_grace if caller.identity.kind == NODE else 0.0
