"""The gateways' own keys in a file for `raftctl kv import`. They describe the exported cluster, so none is imported.

Below feature level 4, only these keys show that a key has a lease: see `raftnode.machine.kv.upgrade`.
"""

from typing import Final

from raftctl.exports.export_file import Item
from raftnode.wire.gateway import COMPACTED, GATEWAY, MARK, MEMBER, TRANSIENT, marked_key
from raftnode.wire.leases import LEASE, lease_key

GATEWAY_KEYS: Final = (LEASE, MARK, MEMBER, GATEWAY, COMPACTED, TRANSIENT)
"""Their prefixes."""


class MarkedLeases:
    """Collects the leases and marks of a file."""

    def __init__(self) -> None:
        self._ttls_ms: dict[bytes, int] = {}

    def add(self, item: Item) -> None:
        """Take the next item."""
        if item.value is None:
            self._ttls_ms.pop(item.key, None)
        elif item.key.startswith((LEASE, MARK)):
            self._ttls_ms[item.key] = item.ttl_ms

    def ttls_ms(self) -> dict[bytes, int]:
        """Return each marked key with the longest TTL of its leases; 0 if they have ended."""
        found: dict[bytes, int] = {}
        for lease, key in map(marked_key, self._ttls_ms):
            if lease:
                found[key] = max(found.get(key, 0), self._ttls_ms.get(lease_key(lease), 0))
        return found
