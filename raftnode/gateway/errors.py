"""The errors that a client of the gateway gets. Clients compare the texts, so these are etcd's."""

import enum
from functools import partial
from typing import Final

from raftnode.client import ClientError, ErrorCode, NotAllowed, OutcomeUnknown, Refused, WrongCluster


class Code(enum.IntEnum):
    """gRPC's status codes."""

    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


class EtcdError(Exception):
    """A call failed. `text` is the reason with etcd's prefix."""

    def __init__(self, code: Code, reason: str, prefix: str = "etcdserver: ") -> None:
        self.code = code
        self.text = prefix + reason
        super().__init__(self.text)


invalid: Final = partial(EtcdError, Code.INVALID_ARGUMENT)
too_large: Final = partial(invalid, "request is too large")
too_many_operations: Final = partial(invalid, "too many operations in txn request")
duplicate_key: Final = partial(invalid, "duplicate key given in txn request")
unidentified: Final = partial(invalid, "user name is empty")
too_many_requests: Final = partial(EtcdError, Code.RESOURCE_EXHAUSTED, "too many requests")
denied: Final = partial(EtcdError, Code.PERMISSION_DENIED, "permission denied")
no_leader: Final = partial(EtcdError, Code.UNAVAILABLE, "no leader")
"""Clients take it as the final end of a stream, so only a stream that has sent `hasleader` may get it."""
unavailable: Final = partial(EtcdError, Code.UNAVAILABLE, "the cluster is unavailable through this gateway")
"""After any other text with this code, clients resume a stream, at the next endpoint."""
gateway_refused: Final = partial(EtcdError, Code.UNAVAILABLE, "the cluster refuses this gateway")
COPYING: Final = "the gateway is still copying the store"
still_copying: Final = partial(EtcdError, Code.UNAVAILABLE, COPYING)
election_error: Final = partial(EtcdError, Code.UNKNOWN, prefix="")


def etcd_error(error: ClientError) -> EtcdError:
    """Return the error that etcd has for a failed request to the cluster."""
    if isinstance(error, OutcomeUnknown):
        return EtcdError(Code.UNAVAILABLE, "request timed out")
    if isinstance(error, NotAllowed):
        # The nodes see only the gateway's certificate, so the client is not at fault.
        return gateway_refused()
    # After a restore, the gateway soon connects to the new cluster.
    if not isinstance(error, Refused) or isinstance(error, WrongCluster):
        return no_leader()
    if error.code is ErrorCode.NO_SPACE:
        return EtcdError(Code.RESOURCE_EXHAUSTED, "mvcc: database space exceeded")
    if error.code is ErrorCode.TOO_LARGE:
        return too_large()
    return EtcdError(Code.FAILED_PRECONDITION, error.reason)
