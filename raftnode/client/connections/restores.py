"""Decides whether a restored cluster has replaced a client's cluster. Rules without I/O.

That is so if no member answers, and a cluster with the same name, another id and a `restored_index` answers instead. A
recovery from a lost majority is a restore too. Any other cluster may only have taken over an old address, and a
restored cluster beside a running member may be a drill.

A short call sees only a part of this, so the findings add up until a member answers.
"""

import time
from collections.abc import Collection, Iterable
from typing import Final

from raftnode.client.errors import ConnectionDenied, ConnectionFailed, UnknownProtocol, WrongCluster
from raftnode.wire.client import NodeStatus
from raftnode.wire.hello import REJECT_TLS_NAME

MEMBER_SILENCE_S: Final = 2.0
"""How long an address must be asked in vain before it counts as gone. A distant member is slower than a near drill."""


class RestoreDetector:
    """What a client has found at its addresses since a member last answered.

    Threads need no lock for it: each update is atomic, and the next round repeats a lost one.
    """

    def __init__(self) -> None:
        self.foreign: dict[str, ConnectionFailed] = {}
        """The refusal of each address at which another cluster answers."""
        self._own: NodeStatus | None = None
        """The last status of a member. A client that has had none does not know its cluster's name."""
        self._statuses: dict[str, NodeStatus] = {}
        """The statuses of the nodes in `foreign`, as far as they were asked."""
        self._vacant: set[str] = set()
        """The addresses whose last try has shown that no member is there."""
        self._silent_s: dict[str, float] = {}
        """How long each address was asked without any result."""
        self._noted_at = 0.0

    def note_member(self, status: NodeStatus) -> None:
        """Note the status of a node of the client's cluster."""
        self._own = status
        self.reset()

    def reset(self) -> None:
        """Forget all findings, because a member has answered."""
        self.foreign, self._statuses, self._vacant, self._silent_s = {}, {}, set(), {}

    def note_foreign(self, failure: ConnectionFailed) -> None:
        """Note that a node of another cluster has refused a connection, even after its round."""
        earlier = self.foreign.get(failure.address)
        if earlier is None or earlier.reason != failure.reason:
            # It may be a third cluster now.
            self._statuses.pop(failure.address, None)
        self.foreign[failure.address] = failure.copy()

    def note_foreign_status(self, address: str, status: NodeStatus) -> None:
        """Note the status of such a node, even after its round."""
        if self._own is not None and status.cluster_id != self._own.cluster_id:
            self._statuses[address] = status

    def note_round(self, failures: Iterable[ConnectionFailed], began_at: float, *, has_timed_out: bool) -> None:
        """Note the failures of the addresses that a round has asked, if no member has answered it."""
        now = time.monotonic()
        # The rounds of concurrent calls overlap.
        waited_s, self._noted_at = now - max(began_at, self._noted_at), now
        for failure in failures:
            address = failure.address
            may_be_member = _may_be_member(failure)
            if failure.refused or may_be_member:
                self.foreign.pop(address, None)
            self._vacant.discard(address)
            if may_be_member:
                self._silent_s.pop(address, None)
            elif failure.refused or failure.is_final or failure.waiting or not (has_timed_out or failure.sent):
                self._vacant.add(address)
            else:
                self._silent_s[address] = self._silent_s.get(address, 0.0) + waited_s

    def awaits_member(self, addresses: Iterable[str]) -> bool:
        """Return whether a cluster that has answered before may still answer at one of these addresses."""
        return self._own is not None and not all(map(self._is_gone, addresses))

    def unidentified(self, addresses: Collection[str]) -> list[str]:
        """Return the addresses whose status `error()` still needs."""
        return [address for address in self._candidates(addresses) if address not in self._statuses]

    def error(self, addresses: Collection[str]) -> WrongCluster | None:
        """Return the error for a client that knows these addresses, or None unless its cluster was restored."""
        own, known = self._own, self._statuses.copy()
        if own is None:
            return None
        statuses = []
        found: dict[tuple[str, str], list[str]] = {}
        for address in self._candidates(addresses):
            status = known.get(address)
            if status is not None and status.cluster_name == own.cluster_name and status.restored_index:
                statuses.append(status)
                found.setdefault((status.cluster_name, status.cluster_id), []).append(address)
        if not found:
            return None
        places = "; ".join(f"{cluster_id} at {', '.join(where)}" for (_, cluster_id), where in found.items())
        reason = f"no member of cluster {own.cluster_id} answers, and {own.cluster_name} was restored as {places}"
        return WrongCluster(own.cluster_id, found, reason, statuses)

    def _candidates(self, addresses: Collection[str]) -> list[str]:
        """Return the addresses of other clusters, or none while a member may still answer."""
        if self._own is None or self.awaits_member(addresses):
            return []
        return [address for address in addresses if address in self.foreign]

    def _is_gone(self, address: str) -> bool:
        is_silent = self._silent_s.get(address, 0.0) >= MEMBER_SILENCE_S
        return is_silent or address in self._vacant or address in self.foreign


def _may_be_member(failure: ConnectionFailed) -> bool:
    """Return whether a node with data runs at the address, and has not shown that it is a stranger."""
    if isinstance(failure, ConnectionDenied):
        return failure.code != REJECT_TLS_NAME
    return isinstance(failure, UnknownProtocol) or (failure.is_rejected and failure.waiting is None)
