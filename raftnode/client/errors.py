"""The errors of requests to a cluster. The class tells the caller what to do next.

ClientError
  NotDone             nothing happened: safe to repeat
    NoNodeAnswers     no node answered, or not the node that was asked
    NoLeader          nodes answered, but no leader accepted the request in time
    Compacted         the revision of a list is no longer available: list again
  OutcomeUnknown      it may have happened, or may still happen
    SessionLost       the cluster no longer knows the session of the write
  Refused             nothing happened, and repeating it does not help
    Conflict          a condition of the write does not hold
      LockTaken       another client has the lock
    CommandAborted    the store aborted a command; the clients raise LeaseLost or NotAllowed instead, if one fits
    LeaseLost         the lease has ended, or was not renewed in time
    LockLost          this client no longer has the lock
    VersionMismatch   the node runs another version, which does not know the request
    NotAllowed        this client does not have the right to do that
      NotTrusted      a node and this client do not trust each other: certificates, or TLS on one side only
    WrongCluster      the endpoints are of several clusters, or of another cluster than expected
  ClientClosed        the client was closed: nothing happened, and later calls fail too
  ConnectionFailed    one connection failed; a client handles it, or wraps it in one of the above
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, Self

from raftnode.client.variables import CREDENTIALS
from raftnode.wire.client import UNKNOWN, ErrorCode, Failed, MemberStatus, NodeStatus
from raftnode.wire.hello import REJECT_DENIED, REJECT_TLS_CA, REJECT_TLS_PLAIN, REJECT_TLS_REQUIRED, Waiting
from raftnode.wire.kv import KeyValue
from raftnode.wire.txn import Cause
from raftnode.wire.versions import FIRST_VERSION, too_old_reason


class ClientError(Exception):
    """A request to a cluster failed. It can be pickled, so that a worker process can raise it to its parent."""

    def __reduce__(self) -> tuple[Callable[..., ClientError], tuple[Any, ...]]:
        return _restore, (type(self), self.args, self.__dict__)

    def copy(self) -> Self:
        """Return an equal error, to be raised in another thread or task, or to be stored.

        It has no traceback, whose frames would form a reference cycle with the object that stores it.
        """
        return _restore(type(self), self.args, self.__dict__)


def _restore[E: ClientError](kind: type[E], arguments: tuple[Any, ...], fields: Mapping[str, Any]) -> E:
    """Return an error without calling its `__init__`, which takes other arguments than `args`."""
    error = kind.__new__(kind, *arguments)
    error.__dict__.update(fields)
    return error


class ConnectionFailed(ClientError):
    """A connection to one node failed.

    `refused`: nothing listens there. `sent`: a request may have arrived. `foreign`: another cluster answers there.
    `unreached`: the machine does not answer.
    """

    # These defaults also serve the pickles of earlier releases.
    is_rejected = False
    """Whether a node rejected the Hello for a reason that has no subclass, such as being busy or waiting."""
    waiting: Waiting | None = None
    """What the node said if it has no data, and waits to join or form a cluster."""
    noted_at: float = -1.0
    """When `Outage` first noted this refusal, on the monotonic clock; negative if it has not."""

    def __init__(
        self,
        address: str,
        reason: str,
        *,
        refused: bool = False,
        sent: bool = False,
        foreign: bool = False,
        unreached: bool = False,
    ) -> None:
        self.address = address
        self.reason = reason
        self.refused = refused
        self.sent = sent
        self.foreign = foreign
        self.foreign_id = ""
        """The id of that other cluster; "": not known."""
        self.unreached = unreached
        super().__init__(f"{address}: {reason}")

    @property
    def is_final(self) -> bool:
        """Whether to stop trying other addresses of the same name, because a wrong node answered."""
        return self.foreign


class UnknownProtocol(ConnectionFailed):
    """The node speaks another version of the protocol than this program. Trying again does not help."""

    @property
    def is_final(self) -> bool:
        return True


class NodeTooOld(UnknownProtocol):
    """The node with the name `node` runs `version`, which is too old for this client."""

    def __init__(self, address: str, node: str, version: str) -> None:
        self.node = node
        self.version = version or FIRST_VERSION
        super().__init__(address, too_old_reason(node, version))


class HttpEndpoint(ConnectionFailed):
    """An HTTP server answers at the address, such as a gateway, or a node's endpoint for metrics."""

    def __init__(self, address: str) -> None:
        super().__init__(address, "does not speak this protocol: it speaks HTTP, as a gateway does")


class ConnectionDenied(ConnectionFailed):
    """The node is up, but it refuses this client, or the client refuses the node. Trying again does not help.

    `code` is one of the REJECT_TLS constants, or REJECT_DENIED. `by_node`: the node refuses this client, not the
    reverse. `owner` is the name in the refused certificate ("": unknown). `cause` is the reason for a REJECT_DENIED:
    one of the DENIED constants.
    """

    def __init__(
        self,
        address: str,
        reason: str,
        code: str,
        *,
        by_node: bool = False,
        owner: str = "",
        foreign: bool = False,
        cause: str = "",
    ) -> None:
        self.code = code
        self.cause = cause
        self.by_node = by_node
        self.owner = owner
        super().__init__(address, reason, foreign=foreign)

    @property
    def is_final(self) -> bool:
        return True


class NotDone(ClientError):
    """Nothing happened: it is safe to repeat the request."""

    def __init__(self, reason: str) -> None:
        self.reason = reason
        super().__init__(reason)


class NoNodeAnswers(NotDone):
    """No node answered. `failures` has the reason for each address that was tried."""

    def __init__(self, failures: Mapping[str, ConnectionFailed]) -> None:
        self.failures = dict(failures)
        super().__init__(
            "; ".join(map(str, self.failures.values()))
            or "no node was asked: there was no address, or the timeout had passed"
        )


class NoLeader(NotDone):
    """Nodes answered, but no leader accepted the request within `seconds`.

    `said` is the last error message of a node ("": none). `statuses` and `failures` show the last known state of
    the nodes. `statuses` is empty if all nodes have stopped since they answered. `unforwarded_leader` is the leader
    if it runs, but this client reaches the cluster through forwarded ports, of which none leads to it.
    """

    # The pickles of earlier releases lack it.
    unforwarded_leader: MemberStatus | None = None

    def __init__(
        self,
        seconds: float,
        said: str,
        statuses: Sequence[NodeStatus],
        failures: Mapping[str, ConnectionFailed],
        unforwarded_leader: MemberStatus | None = None,
    ) -> None:
        self.unforwarded_leader = unforwarded_leader
        self.seconds = seconds
        self.said = said
        self.statuses = list(statuses)
        self.failures = dict(failures)
        reason = f"no leader accepted the request within {round(seconds, 3):g} s" + (f": {said}" if said else "")
        if old := next((failure for failure in failures.values() if isinstance(failure, NodeTooOld)), None):
            reason += f"; {old.reason}"
        if foreign := [failure for failure in failures.values() if failure.foreign]:
            reason += f"; {describe_foreign(foreign)}"
        super().__init__(reason)


def describe_foreign(failures: Iterable[ConnectionFailed]) -> str:
    """Return the addresses at which other clusters answer, with what each cluster said."""
    by_reason: dict[str, list[str]] = {}
    for failure in sorted(failures, key=lambda failure: failure.address):
        by_reason.setdefault(failure.reason, []).append(failure.address)
    return "; ".join(f"{', '.join(addresses)}: {reason}" for reason, addresses in by_reason.items())


class Compacted(NotDone):
    """The node no longer has the keys of a list at its `revision`. List again, at a later revision."""

    def __init__(self, revision: int, reason: str = "") -> None:
        self.revision = revision
        super().__init__(
            reason
            or f"the list is incomplete: its revision {revision} is no longer available, because too much was written "
            "or the leader changed; list the keys again"
        )


class OutcomeUnknown(ClientError):
    """The request may have taken effect, or may still do so. `code` is the node's error code, if a node answered."""

    def __init__(self, reason: str, code: ErrorCode | None = None) -> None:
        self.reason = reason
        self.code = code
        super().__init__(reason)


class SessionLost(OutcomeUnknown):
    """The cluster forgot the session before it answered any attempt of the write."""


class Refused(ClientError):
    """The cluster refuses the request: nothing happened, and repeating it does not help.

    `code` says why. With ErrorCode.REFUSED, `reason_code` says which check of the node refused it: a `Refusal` of
    `raftnode.wire.codes`. `detail` is the first available index if entries were compacted, and the
    shortest TTL in milliseconds if a TTL was too short.
    """

    def __init__(self, reason: str, code: ErrorCode, detail: int = 0, reason_code: str = "") -> None:
        self.reason = reason
        self.code = code
        self.detail = detail
        self.reason_code = reason_code
        super().__init__(reason)


class CommandAborted(Refused):
    """The store aborted a command of feature level 4, for this `cause`."""

    def __init__(self, cause: Cause) -> None:
        self.cause = cause
        super().__init__(f"nothing was written: {cause.name.lower().replace('_', ' ')}", ErrorCode.BAD_REQUEST)


class Conflict(Refused):
    """A condition of the write is false. `current` is the key's state (None: the key does not exist)."""

    def __init__(self, reason: str, current: KeyValue | None) -> None:
        self.current = current
        super().__init__(reason, ErrorCode.REFUSED)


class LockTaken(Conflict):
    """Timed out waiting for the lock. `current` is its key; the value identifies the holder."""


class LockLost(Refused):
    """This client no longer holds the lock. `holder` is the lock's key if another client is known to hold it."""

    def __init__(self, reason: str, holder: KeyValue | None = None) -> None:
        self.holder = holder
        super().__init__(reason, ErrorCode.REFUSED)


class LeaseLost(Refused):
    """The lease has ended, or was not renewed in time. Its keys are deleted, or soon will be. Get a new lease."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason, ErrorCode.REFUSED)


UNREADABLE_ANSWER: Final = "unreadable-answer"
"""The client itself sets this `reason_code`; no node sends it."""


class VersionMismatch(Refused):
    """The node runs another version: it does not know the request, or this client cannot read its response.

    `version` is the node's version. `reason_code` is UNREADABLE_ANSWER if its response cannot be read.
    """

    def __init__(self, reason: str, version: str, reason_code: str = "") -> None:
        self.version = version
        super().__init__(reason, ErrorCode.BAD_REQUEST, reason_code=reason_code)


class NotAllowed(Refused):
    """This client may not do what it asked for, or may no longer connect."""

    # The pickles of 0.2.0 lack this attribute.
    advice: tuple[str, ...] = ()

    def __init__(self, reason: str, denial: ConnectionDenied | None = None, advice: tuple[str, ...] = ()) -> None:
        self.advice = advice
        """How to get the missing right, as in `Failed.advice`."""
        self.denial = denial
        """The refused connection; None if only a request was refused."""
        super().__init__(reason, ErrorCode.DENIED)


class NotTrusted(NotAllowed):
    """A node and this client do not trust each other; `denial` has the reason. Never raised for a node that is down."""

    denial: ConnectionDenied


class WrongCluster(Refused):
    """The endpoints are not all in one cluster, or not in cluster `expected`, for example after a restore.

    `found` has the addresses of each cluster that answered, by the cluster's name and id. `statuses` has the answers of
    the nodes of all these clusters.
    """

    # The pickles of earlier releases lack it.
    statuses: Sequence[NodeStatus] = ()

    def __init__(
        self,
        expected: str,
        found: Mapping[tuple[str, str], Sequence[str]],
        reason: str,
        statuses: Sequence[NodeStatus] = (),
    ) -> None:
        self.expected = expected
        self.statuses = tuple(statuses)
        self.found = {cluster: list(endpoints) for cluster, endpoints in found.items()}
        super().__init__(reason, ErrorCode.REFUSED)

    @property
    def is_mixed(self) -> bool:
        """Whether it is unclear which cluster the endpoints mean. If not, no endpoint is in cluster `expected`."""
        return len(self.found) > 1 and any(cluster_id == self.expected for _, cluster_id in self.found)


class ClientClosed(ClientError):
    """The client was closed before or during the call, and nothing happened. A `with` opens the client again."""

    def __init__(self, message: str = "this client was closed") -> None:
        super().__init__(message)


_ADVICE: Final = {
    REJECT_TLS_REQUIRED: 'name the directory that has them: Client(..., credentials="DIR"), '
    f"or {CREDENTIALS} for from_environment()",
    REJECT_TLS_PLAIN: f"leave out credentials= (and {CREDENTIALS} for from_environment()), or enable TLS on the nodes",
    REJECT_TLS_CA: f"use credentials= from this cluster's CA, or such a {CREDENTIALS} for from_environment()",
}


def denied_error(denial: ConnectionDenied) -> NotAllowed:
    """Return the error for a request whose connection was refused."""
    text = str(denial)
    if advice := _ADVICE.get(denial.code):
        text += f"; {advice}"
    return (NotAllowed if denial.code == REJECT_DENIED else NotTrusted)(text, denial)


def failed_error(failed: Failed) -> ClientError:
    """Return the error for a node's `Failed`. Only for a request of which no earlier try can have taken effect."""
    code = failed.code
    if code is ErrorCode.SESSION_EXPIRED:
        return SessionLost(failed.message, code)
    if code is ErrorCode.INTERNAL or failed.outcome == UNKNOWN:
        return OutcomeUnknown(failed.message, code)
    if code.is_temporary:
        return NotDone(failed.message)
    if failed.version:
        return VersionMismatch(failed.message, failed.version, failed.reason_code)
    if code is ErrorCode.DENIED:
        return NotAllowed(failed.message, advice=failed.advice)
    return Refused(failed.message, code, failed.detail, failed.reason_code)
