"""Who makes a request, and what that caller may do."""

import math
import time
from collections.abc import Callable
from typing import Final, NamedTuple, NoReturn

from raftnode.gateway.errors import denied
from raftnode.gateway.keys import Span
from raftnode.wire.gateway import OWN
from raftnode.wire.identity import ROLES, Identity, Right, format_prefix
from raftnode.wire.limits import Limit
from raftnode.wire.traffic import REQUEST_S, Traffic

KEY_S: Final = 0.000005
"""The most time that a node takes to compare, delete or list a key."""


class Caller(NamedTuple):
    """A client's name, the rights of its roles, and the identity that limits its keys."""

    name: str
    rights: Right
    identity: Identity | None = None
    """None without TLS."""
    on_denied: Callable[[str, str], None] = lambda name, reason: None
    """Logs the reason for a denial, which etcd's error has no room for."""
    remote: str = ""
    count_refusal: Callable[[Limit], None] = lambda limit: None
    traffic: Traffic = Traffic()
    """Its row in `raftctl clients`. The default is in no table."""
    is_gateway: bool = False
    """Whether it has a gateway's certificate, which counts only while that gateway's node is a member."""

    def count_work(self, began: float, keys: float = math.inf) -> None:
        """Count the time since `began`, a `perf_counter()`, as this caller's work.

        If a node has done the work, give the number of `keys`. That bounds the time, which includes waiting.
        """
        if (seconds := min(time.perf_counter() - began, keys * KEY_S)) > REQUEST_S:
            self.traffic.work_s += seconds

    def require(self, right: Right, span: Span | None = None) -> None:
        """Raise EtcdError unless the caller has this right, and may use it on all keys of `span`."""
        if right not in self.rights:
            self.deny(f"its roles lack the right {str(right.name).lower()}")
        if span is None:
            return
        identity, writes = self.identity, right is Right.WRITE
        if identity is not None and identity.prefixes and not identity.may_use(span.prefix, writes=writes):
            verb, prefixes = ("write", identity.writable) if writes else ("read", identity.readable)
            allowed = ", ".join(map(format_prefix, prefixes))
            self.deny(f"a key or range is outside the prefixes that it may {verb}: {allowed}")
        if writes and span.start.startswith(OWN):
            self.deny("the key belongs to the gateways")

    @property
    def lease_owner(self) -> str | None:
        """The owner of the leases that it may use; None: all."""
        return None if self.rights == ROLES["admin"] else self.name

    def deny_lease(self) -> NoReturn:
        """Refuse the use of a lease that has another owner."""
        self.deny("the lease belongs to another client")

    def deny(self, reason: str) -> NoReturn:
        """Refuse the caller's request."""
        self.on_denied(self.name, reason)
        raise denied()


ANONYMOUS: Final = Caller("", ~Right(0))
"""A client of a gateway without TLS. As on a node, it has no name and may do everything."""
