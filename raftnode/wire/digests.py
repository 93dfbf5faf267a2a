"""Digests of log ranges and of keys, used by nodes and by raftctl to compare them.

A digest is the SHA-256 of the inputs below. Entries are in log order, and keys in byte order. The numbers of a line are
decimal, and separated by spaces.

`KeysDigest.times_sha256` is empty at feature level 1. Otherwise it covers a line with the cluster clock, then each key
with a TTL. The leases and the index of their keys follow, in the node's internal form.
"""

from collections.abc import Iterable

from raftnode.core.types import LogEntry

KeyFields = tuple[bytes, bytes, int, int, int]
"""The fields of a KeyValue, in their order."""


def log_digest_input(entries: Iterable[LogEntry]) -> bytes:
    """Return the bytes to hash: for each entry a line with its index, term, kind and length, then its data."""
    return b"".join([b"%d %d %d %d\n%b" % (e.index, e.term, e.kind, len(e.data), e.data) for e in entries])


def times_digest_input(times: Iterable[tuple[bytes, int, int]]) -> bytes:
    """Return the bytes to hash: for each key a line with its length, its TTL and its deadline, then the key."""
    return b"".join([b"%d %d %d\n%b" % (len(key), ttl_ms, deadline, key) for key, ttl_ms, deadline in times])


def keys_digest_input(records: Iterable[KeyFields]) -> bytes:
    """Return the bytes to hash: for each key a line with its length, that of its value, its create_revision,
    mod_revision and version, then the key and the value.
    """
    return b"".join(
        [
            b"%d %d %d %d %d\n%b%b" % (len(key), len(value), created, modified, version, key, value)
            for key, value, created, modified, version in records
        ]
    )
