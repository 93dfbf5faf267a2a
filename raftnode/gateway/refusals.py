"""The calls of etcd that the gateway refuses, each with what does the job instead."""

from typing import Final

from raftnode.gateway.errors import Code, EtcdError

_INSTEAD: Final = {
    "MemberAdd": "use raftctl member add NAME --address HOST:PORT",
    "MemberRemove": "use raftctl member remove NAME",
    "MemberUpdate": "use raftctl member update NAME --address HOST:PORT",
    "MemberPromote": "use raftctl member promote NAME",
    "MoveLeader": "use raftctl member transfer",
    "Snapshot": "use raftctl snapshot save",
    "Hash": "use raftctl cluster verify",
    "Alarm": "a node recovers when it has free space; to find a full disk, use raftctl doctor",
    "Downgrade": "the feature level never decreases; to see it, use raftctl status -o wide",
    **dict.fromkeys(("Auth", "User", "Role"), "use raftctl tls client NAME, or raftctl tls token NAME"),
    **dict.fromkeys(("Lock", "Unlock"), "use the lock of your etcd client, or use raftctl lock KEY -- COMMAND"),
    **dict.fromkeys(
        ("Campaign", "Proclaim", "Leader", "Observe", "Resign"),
        "use the election of your etcd client, or see raftctl elect --help",
    ),
    "v2": "use API v3",
}
"""By the beginning of a method's name."""


def refusal(method: str) -> EtcdError:
    """Return the error for a method that is not supported, by its name in gRPC, or for "v2"."""
    instead = next((f": {text}" for name, text in _INSTEAD.items() if method.startswith(name)), "")
    return EtcdError(Code.UNIMPLEMENTED, f"this gateway does not support {method}{instead}")
