"""What `raftnode gateway` shares with raftctl. raftnode/gateway/keys.py describes the keys."""

from collections.abc import Callable
from typing import Final

from raftnode.wire import kv
from raftnode.wire.identity import CLIENT, Identity

OWN: Final = b"\0etcd/"
LEASE: Final = OWN + b"lease/"
MARK: Final = OWN + b"of/"
MEMBER: Final = OWN + b"member/"

GATEWAY_SUFFIX: Final = "-gateway"
"""A gateway's name is that of its node with this suffix."""

TLS_METRIC: Final = "raftnode_gateway_tls_info"
"""Its labels `serial`, `trusted` and `access` identify the TLS files that a gateway uses."""

HEALTHY_METRIC: Final = "raftnode_gateway_healthy"

CLIENT_END_METRIC: Final = "raftnode_gateway_client_end_time_seconds"
"""When the certificate or token (`kind`) of a `client` expires. It has only those that are due for renewal."""

GATEWAYS_MAX: Final = 256
URL_BYTES_MAX: Final = 300


def gateway_identity(cluster: str, node: str) -> Identity:
    """Return the identity of the gateway beside a node."""
    return Identity(cluster, CLIENT, node + GATEWAY_SUFFIX, ("writer",))


def member_key(member: int) -> bytes:
    """Return the key with the URL of a member's gateway."""
    return MEMBER + b"%d" % member


def registered_gateways(query: Callable[[bytes], bytes]) -> dict[int, str]:
    """Return each gateway's URL by the id of its node. `query` reads the store, where a client can write anything."""
    found = kv.decode_result(query(kv.encode(kv.List(MEMBER, limit=GATEWAYS_MAX))))
    assert isinstance(found, kv.ListResult)
    return {
        int(node): item.value.decode(errors="replace")
        for item in found.items
        if (node := item.key.removeprefix(MEMBER)).isdigit()
        and len(node) < 19
        and item.value.startswith((b"http://", b"https://"))
        and len(item.value) <= URL_BYTES_MAX
    }
