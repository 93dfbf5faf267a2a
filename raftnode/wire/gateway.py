"""What `raftnode gateway` shares with raftctl. raftnode/gateway/keys.py describes the keys."""

from typing import Final

from raftnode.wire.identity import CLIENT, Identity

OWN: Final = b"\0etcd/"
LEASE: Final = OWN + b"lease/"
MARK: Final = OWN + b"of/"
MEMBER: Final = OWN + b"member/"

GATEWAY_SUFFIX: Final = "-gateway"
"""A gateway's name is that of its node with this suffix."""

TLS_METRIC: Final = "raftnode_gateway_tls_info"
"""Its labels `serial`, `trusted` and `access` identify the TLS files that a gateway uses."""


def gateway_identity(cluster: str, node: str) -> Identity:
    """Return the identity of the gateway beside a node."""
    return Identity(cluster, CLIENT, node + GATEWAY_SUFFIX, ("writer",))


def member_key(member: int) -> bytes:
    """Return the key with the URL of a member's gateway."""
    return MEMBER + b"%d" % member
