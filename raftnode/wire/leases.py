"""Leases, as on the wire and in the log. They need feature level 4.

A lease has a time to live (TTL) and an owner, and its end deletes the keys that are attached to it. `Assign` attaches a
key, and every other write detaches it. A request that names an owner works only on the leases of that owner.
"""

from typing import Annotated, Final, final

import msgspec

LEASE_LEVEL: Final = 4

LEASE: Final = b"\0etcd/lease/"
"""The prefix of the names of leases. Below LEASE_LEVEL, gateways stored each lease as a key with that name."""

OWNER_LENGTH_MAX: Final = 1024
DESCRIBED_LEASES_MAX: Final = 500
"""The most leases in one answer to GetLeases."""
FOREIGN: Final = -1
"""The TTL in the answer to a renewal of a lease that has another owner."""
NEEDS_LOG: Final = -2
"""The TTL in the answer to a renewal `without_log`, if the TTL is long or its end is under way."""

LeaseId = Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]


def lease_key(lease: int) -> bytes:
    """Return the name of a lease in the TTL table, and so in Expire, Renew and GetTtl."""
    return LEASE + b"%d" % lease


def lease_named(name: bytes) -> int:
    """Return the lease for which `lease_key()` gives this name; 0 if there is none."""
    number = name.removeprefix(LEASE)
    lease = int(number) if len(number) <= len(str(-(2**63))) and number.removeprefix(b"-").isdigit() else 0
    return lease if -(2**63) <= lease < 2**63 and lease_key(lease) == name else 0


@final
class Grant(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=13):
    """Create a lease with an id other than 0. The result is a PutResult with the store's unchanged revision."""

    lease: LeaseId
    ttl_ms: int
    owner: Annotated[str, msgspec.Meta(max_length=OWNER_LENGTH_MAX)] = ""


@final
class Revoke(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=14):
    """End a lease, and delete its keys. If the `Deleted` says `more`, the leader soon deletes the rest."""

    lease: LeaseId
    owner: str | None = None


class ListLeases(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7):
    """Read the ids of the leases, in the order of their names, from the lease `start` on (0: from the first)."""

    start: LeaseId = 0


class LeaseList(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=16):
    """Some leases, and the `start` of the following ones (0: there are none). `revision` is the store's latest."""

    leases: list[int]
    following: int
    revision: int


class ListAttached(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=9):
    """Read the keys of a lease, from `start` on. The result is a ListResult without values."""

    lease: LeaseId
    start: bytes = b""


class LeaseInfo(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A lease as an operator sees it."""

    lease: int
    owner: str
    ttl_ms: int
    """0: it has ended, and the leader is still deleting its keys."""
    remaining_ms: int
    key_count: int
    size_bytes: int
    """What it counts toward the quota, without its keys."""
