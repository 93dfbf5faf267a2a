"""The calls of etcd that the gateway refuses, each with what does the job instead."""

from typing import Final

from raftnode.gateway.errors import Code, EtcdError

_INSTEAD: Final = {
    "MemberAdd": "use raftctl member add",
    "MemberRemove": "use raftctl member remove",
    "MemberUpdate": "use raftctl member update",
    "MemberPromote": "use raftctl member promote",
    "MoveLeader": "use raftctl member transfer",
    "Snapshot": "use raftctl snapshot save",
    "Hash": "use raftctl cluster verify",
    "Alarm": "raftctl doctor shows a full disk, and the node recovers when it has free space",
    "Downgrade": "raftctl status -o wide shows the feature level, which never decreases",
    **dict.fromkeys(("Auth", "User", "Role"), "use raftctl tls client or raftctl tls token"),
    **dict.fromkeys(("Lock", "Unlock"), "use raftctl lock, or the lock of your etcd client"),
    **dict.fromkeys(
        ("Campaign", "Proclaim", "Leader", "Observe", "Resign"),
        "use raftctl elect, or the election of your etcd client",
    ),
    "v2": "use API v3",
}
"""By the beginning of a method's name."""


def refusal(method: str) -> EtcdError:
    """Return the error for a method that is not supported, by its name in gRPC, or for "v2"."""
    instead = next((f": {text}" for name, text in _INSTEAD.items() if method.startswith(name)), "")
    return EtcdError(Code.UNIMPLEMENTED, f"raftnode gateway does not support {method}{instead}")
