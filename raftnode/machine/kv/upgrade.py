"""Converts the keys that the gateways of 0.3.0 keep under OWN, in the log entry that raises the feature level to 4.

    lease/ID     "TTL OWNER", with that TTL             becomes a lease, which keeps the key's row in the TTL table
    of/ID/KEY    attaches KEY if both have the same     moves into the record of KEY, whose revisions stay. If the
                 mod_revision                           lease has ended, KEY is deleted, as a gateway would have done
    member/ID    the URL of a gateway                   moves to gateway/ID
    transient    undone puts, for watches               is deleted

Moving the URL fences an old gateway. The node closes its connection (see `raftnode.replica.levels`). After each new
connection, the gateway checks its member key before it uses an answer. Without that key it answers `no leader`, and it
cannot write the key again.

Keys that no gateway would have written stay as they are.
"""

from typing import Final

from raftnode.machine.kv.record import lease_of, mod_revision, pack, unpack, with_lease
from raftnode.machine.kv.state import KeyChange, State
from raftnode.wire.gateway import GATEWAY, MARK, MEMBER, OWN, TRANSIENT, marked_key
from raftnode.wire.kv import SHORT_TTL_MS_MAX, TTL_MS_MAX, KeyValue, prefix_end
from raftnode.wire.leases import LEASE, lease_key, lease_named

RETIRED: Final = (LEASE, MARK, MEMBER)
"""From level 4 on, no key with one of these prefixes can be written."""
RETIRED_REASON: Final = (
    "this key is reserved since feature level 4; if a gateway of 0.3.0 writes it, upgrade that gateway"
)


def convert_gateway_keys(state: State) -> list[KeyChange]:
    """Create the leases and attach their keys. Return the changes of keys that complete the conversion."""
    changes = [KeyChange(item.key, None) for item in _under(LEASE, state) if _convert_lease(item, state)]
    orphans: dict[bytes, None] = {}
    for mark in _under(MARK, state):
        lease, key = marked_key(mark.key)
        if not lease:
            continue
        changes.append(KeyChange(mark.key, None))
        packed, granted = state.records.get(key), state.leases.pages.get(lease_key(lease))
        if packed is None or mod_revision(packed) != mark.mod_revision or key.startswith(OWN) or lease_of(packed):
            continue
        if granted is None or mod_revision(granted) > mark.mod_revision:
            orphans[key] = None
        else:
            state.records.put(key, with_lease(packed, lease))
            state.leases.attach(lease, key)
            state.times.forget(key)
    for item in _under(MEMBER, state):
        if (number := item.key.removeprefix(MEMBER)).isdigit() and len(number) < 20:
            changes += KeyChange(item.key, None), KeyChange(GATEWAY + number, item.value)
    if state.records.get(TRANSIENT):
        changes.append(KeyChange(TRANSIENT, None))
    return changes + [KeyChange(key, None) for key in orphans]


def _convert_lease(item: KeyValue, state: State) -> bool:
    """Create the lease that a key stands for. Return False if it stands for none."""
    seconds, _, owner = item.value.partition(b" ")
    if not lease_named(item.key) or not seconds.isdigit() or len(seconds) > 18:
        return False
    state.leases.pages.put(item.key, pack(KeyValue(item.key, owner, item.create_revision, item.mod_revision, 1)))
    if state.times.find(item.key)[0] <= SHORT_TTL_MS_MAX:
        # The TTL begins again, which gives its holder time to find an upgraded gateway.
        state.times.set(item.key, min(max(int(seconds), 1) * 1000, TTL_MS_MAX))
    return True


def _under(prefix: bytes, state: State) -> list[KeyValue]:
    return list(map(unpack, state.records.between(prefix, prefix_end(prefix))))
