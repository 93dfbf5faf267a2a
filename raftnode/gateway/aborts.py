"""etcd's errors for the commands that the store aborts."""

from typing import Final

from raftnode.gateway.errors import Code, EtcdError
from raftnode.wire.txn import COMPARED_KEYS_MAX, DELETED_KEYS_MAX, Cause

_ERRORS: Final = {
    Cause.KEY_NOT_FOUND: (Code.INVALID_ARGUMENT, "key not found"),
    Cause.LEASE_NOT_FOUND: (Code.NOT_FOUND, "requested lease not found"),
    Cause.LEASE_EXISTS: (Code.FAILED_PRECONDITION, "lease already exists"),
    Cause.FOREIGN_LEASE: (Code.PERMISSION_DENIED, "permission denied"),
    Cause.FUTURE_REVISION: (Code.OUT_OF_RANGE, "mvcc: required revision is a future revision"),
    Cause.COMPACTED: (Code.OUT_OF_RANGE, "mvcc: required revision has been compacted"),
    Cause.TOO_MANY_KEYS: (
        Code.INVALID_ARGUMENT,
        f"too many operations in txn request: it can compare {COMPARED_KEYS_MAX} keys, delete {DELETED_KEYS_MAX}, "
        "and write 8 MiB",
    ),
}


def abort_error(cause: Cause) -> EtcdError:
    """Return the error of a request that changed nothing."""
    return EtcdError(*_ERRORS[cause])
