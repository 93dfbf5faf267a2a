"""Shows an operator what fills the store. The sizes of all keys and leases add up to `KvMachine.size_bytes`."""

from collections.abc import Callable
from itertools import islice
from typing import Final

from raftnode.machine.kv.growth import lease_size, stored_size
from raftnode.machine.kv.lease_table import LeaseTable
from raftnode.machine.kv.record import fields_of, key_of
from raftnode.machine.kv.state import State
from raftnode.wire.client import GetLeases, LeasesResult
from raftnode.wire.kv import INTEGER_MAX, prefix_end
from raftnode.wire.leases import DESCRIBED_LEASES_MAX, LeaseInfo, lease_key, lease_named
from raftnode.wire.usage import Measured, MeasureKeys

KEYS_AT_ONCE: Final = 2000
KEY_BYTES_AT_ONCE: Final = 256 * 1024


def measure_keys(query: MeasureKeys, state: State) -> Measured:
    """Return the groups of as many keys as one step may read."""
    groups: dict[bytes, tuple[int, int]] = {}
    following, key_bytes = b"", 0
    for number, packed in enumerate(state.records.between(max(query.prefix, query.start), prefix_end(query.prefix))):
        key = key_of(packed)
        if number == KEYS_AT_ONCE or key_bytes >= KEY_BYTES_AT_ONCE:
            following = key
            break
        key_bytes += len(key)
        group = key.removesuffix(key.removeprefix(query.prefix).split(query.separator, query.depth)[-1])
        count, size = groups.get(group, (0, 0))
        groups[group] = count + 1, size + stored_size(key, packed, state)
    return Measured([(group, *sums) for group, sums in groups.items()], following)


def describe_leases(request: GetLeases, leases: LeaseTable, remaining_ms: Callable[[bytes], int]) -> LeasesResult:
    """Answer a GetLeases. `remaining_ms` takes the name of a lease."""
    records = map(fields_of, leases.pages.between(lease_key(request.start) if request.start else b"", b""))
    found = []
    for name, owner, *_ in islice(records, min(request.limit, DESCRIBED_LEASES_MAX)):
        lease = lease_named(name)
        times = leases.ttl_for(lease, None), remaining_ms(name)
        keys = leases.count_keys(lease, INTEGER_MAX)
        found.append(LeaseInfo(lease, owner.decode(errors="replace"), *times, keys, lease_size(lease, owner)))
    return LeasesResult(request.id, found, next((lease_named(name) for name, *_ in records), 0))
