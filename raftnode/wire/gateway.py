"""What `raftnode gateway` shares with the nodes and with raftctl."""

from collections.abc import Iterable
from typing import Final

from raftnode.wire.identity import CLIENT, Identity
from raftnode.wire.leases import LEASE, LEASE_LEVEL, lease_named

OWN: Final = b"\0etcd/"
"""The prefix of the gateways' own keys, which no client of etcd sees."""
GATEWAY: Final = OWN + b"gateway/"
COMPACTED: Final = OWN + b"compacted"
"""Has the revision of the last Compact."""

# Below feature level 4: see `raftnode.machine.kv.upgrade`.
MARK: Final = OWN + b"of/"
MEMBER: Final = OWN + b"member/"
TRANSIENT: Final = OWN + b"transient"

GATEWAY_SUFFIX: Final = "-gateway"
"""A gateway's name is that of its node with this suffix."""

TLS_METRIC: Final = "raftnode_gateway_tls_info"
"""Its labels `serial`, `trusted` and `access` identify the TLS files that a gateway uses.

`shared`, `revocations` and `tokens` are the digests of its `RevocationStatus`.
"""

HEALTHY_METRIC: Final = "raftnode_gateway_healthy"
DENIED_METRIC: Final = "raftnode_gateway_denied"
LEVEL_METRIC: Final = "raftnode_gateway_feature_level"
"""The feature level that a gateway uses. One of 0.3.0 lacks it."""

CLIENT_END_METRIC: Final = "raftnode_gateway_client_end_time_seconds"
"""When the certificate or token (`kind`) of a `client` expires. It has only those that are due for renewal."""

RECENT_REFUSALS_METRIC: Final = "raftnode_gateway_recent_refusals"
"""Has a sample for each `limit`."""

GATEWAYS_MAX: Final = 256
URL_BYTES_MAX: Final = 300


def gateway_identity(cluster: str, node: str) -> Identity:
    """Return the identity of the gateway beside a node."""
    return Identity(cluster, CLIENT, node + GATEWAY_SUFFIX, ("writer",))


def node_of_gateway(identity: Identity) -> str:
    """Return the name of the node whose gateway has this identity; empty: it is not a gateway's."""
    node = identity.name.removesuffix(GATEWAY_SUFFIX)
    return node if identity == gateway_identity(identity.cluster, node) else ""


def url_prefix(level: int) -> bytes:
    """Return the prefix of the keys with the gateways' URLs, at a feature level."""
    return GATEWAY if level >= LEASE_LEVEL else MEMBER


def member_key(member: int, level: int = LEASE_LEVEL) -> bytes:
    """Return the key with the URL of a member's gateway."""
    return url_prefix(level) + b"%d" % member


def marked_key(mark: bytes) -> tuple[int, bytes]:
    """Return the lease and the key in the name of a mark. The lease is 0 if this is not such a name."""
    number, _, key = mark.removeprefix(MARK).partition(b"/")
    return lease_named(LEASE + number) if mark.startswith(MARK) else 0, key


def is_inherited(mod_revision: int, restored_index: int) -> bool:
    """Return whether a URL was last written before the restore, and so may lead to the former cluster.

    A gateway writes its URL whenever it opens a cluster, even if the key already has that value.
    """
    return mod_revision <= restored_index


def registered_gateways(items: Iterable[tuple[bytes, bytes, int]], restored_index: int) -> dict[int, str]:
    """Return the URLs of this cluster's gateways by the ids of their nodes. `restored_index` is that of `NodeStatus`.

    Each item has a key, its value and its mod_revision. A client can write anything there.
    """
    return {
        int(node): url.decode(errors="replace")
        for key, url, mod_revision in items
        if not is_inherited(mod_revision, restored_index)
        and (node := key.removeprefix(OWN).partition(b"/")[2]).isdigit()
        and len(node) < 19
        and url.startswith((b"http://", b"https://"))
        and len(url) <= URL_BYTES_MAX
    }


def compacted_revision(value: bytes) -> int:
    """Return the revision in the key COMPACTED; 0 if it has none."""
    return int(value) if len(value) <= 19 and value.isdigit() else 0
