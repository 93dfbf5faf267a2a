"""What the messages about a lock say: who holds it, and why it may never become free."""

from bisect import insort
from contextlib import suppress
from functools import partial
from typing import Final

from raftctl.cluster.connection import Cluster
from raftctl.output.text import escape_key
from raftctl.store.paging import TimedKey, all_keys, read_with_ttls
from raftctl.store.requests import read
from raftctl.store.values import show_value
from raftnode.cli_common.advice import Advice, ShellCommand, raftctl
from raftnode.cli_common.errors import CommandError, NoLeaderError, NotFound, Unreachable
from raftnode.cli_common.text import name_list
from raftnode.client.deadline import Deadline
from raftnode.wire import kv
from raftnode.wire.slots import HOLDERS, slot_keys

EXPLANATION_S: Final = 1.0
"""How long to look for an explanation. If that fails, the message does without it."""

NAMED_MAX: Final = 3
"""How many keys a message names."""


def about_key(command: str, key: bytes, *options: str) -> Advice:
    """Return a command about a key. It has the key itself, because `lock` does not read escapes."""
    word = key.decode("utf-8", "surrogateescape")
    return raftctl(command, *options, "--", word) if key.startswith(b"-") else raftctl(command, word, *options)


def read_holders(cluster: Cluster, key: bytes, slots: int) -> tuple[list[tuple[kv.KeyValue, bool]], int]:
    """Return the taken keys of a lock, each with whether it is a lock, and the revision. Raises CommandError."""
    found: list[tuple[kv.KeyValue, bool]] = []
    for slot in slot_keys(key, slots):
        part = read_with_ttls(cluster, kv.List(slot, limit=1), kv.ListResult, [slot])
        found += zip(part.result.items, (origin in HOLDERS for origin in part.origins), strict=True)
    return found, part.result.revision


def holder_text(item: kv.KeyValue, *, is_lock: bool) -> str:
    """Return who holds a lock's key. If it is not known to be a lock, its value may be a secret."""
    return show_value(item.value, hex_=False) if is_lock else f"the key written at revision {item.mod_revision}"


def permanence(cluster: Cluster, key: bytes) -> tuple[str, str] | None:
    """Return a reason and a next step if this key has no time to live, so that the lock never becomes free."""
    if not _keys(cluster, kv.List(key, limit=1, keys_only=True)).get(key, True):
        why = f"{escape_key(key)} has no TTL, so it never expires"
        return why, "use another KEY; or, if nothing needs this one: " + about_key("kv delete", key)
    return None


def outage(cluster: Cluster, key: bytes) -> CommandError | None:
    """Return why this key cannot be read now, if there is no leader. The last known holder may then be out of date."""
    cluster.deadline = Deadline(EXPLANATION_S)
    try:
        read(cluster, kv.Get(key), kv.GetResult, "linearizable")
    except (NoLeaderError, Unreachable) as error:
        return error
    return None


def free_lock(cluster: Cluster, key: bytes, revision: int, slots: int, slots_max: int) -> NotFound:
    """Return the error for a lock without a holder. It advises running a command only if no other lock is in sight."""
    name, why = escape_key(key), f"at revision {revision}"
    oldest, failure = _oldest_keys(cluster, key + b"/")
    highest = _highest_slot(cluster, key, slots_max) if slots == 1 else 0
    if oldest and (not highest or any(each.lease for each in oldest)):
        names = [escape_key(each.record.key) for each in oldest[:NAMED_MAX]] + ["more"] * (len(oldest) > NAMED_MAX)
        why = "the two locks do not exclude each other; etcd's waits for these keys, the oldest first: "
        why += name_list(names) + (f"; others may be older: {failure}" if failure else "")
        see = "to see all these keys: " + about_key("kv list", key + b"/", "--keys-only")
        if oldest[0].lease:
            what = f"{name} has no holder, but etcd's lock of that name may have one"
            return NotFound(what, why, "to wait for etcd's lock, use etcdctl; " + see)
        what = f"{name} has no holder, but a key without a lease blocks etcd's lock of that name"
        return NotFound(what, why, "for etcd's lock, use a name that begins no other key; " + see)
    options = ("--slots", str(slots)) if slots > 1 else ()
    next_step = "run a command under it: " + about_key("lock", key, *options) + ShellCommand(" -- COMMAND")
    if failure:
        why += f"; it cannot check whether etcd's lock of that name is held: {failure}"
        next_step = "unless etcd's clients use this name, " + next_step
    if highest:
        why += "; but at least one of its slots is held"
        next_step = "see who holds them: " + about_key("lock", key, "--slots", str(max(highest, 2)))
    return NotFound(f"{name} has no holder" if highest else f"{name} is free", why, next_step)


def _oldest_keys(cluster: Cluster, prefix: bytes) -> tuple[list[TimedKey], str]:
    """Return the oldest keys of a prefix, and why not all keys were read.

    Each candidate for one of etcd's locks writes the key NAME/LEASE, and waits for all older keys under NAME/.
    """
    cluster.deadline = Deadline(EXPLANATION_S)
    keys = all_keys(partial(read_with_ttls, cluster, expected=kv.ListResult), kv.List(prefix, keys_only=True))
    oldest: list[TimedKey] = []
    try:
        for each in keys:
            insort(oldest, each, key=lambda found: found.record.create_revision)
            del oldest[NAMED_MAX + 1 :]
    except CommandError as error:
        is_late = cluster.deadline.passed
        return oldest, f"the keys under {escape_key(prefix)} were not all read in time" if is_late else error.what
    return oldest, ""


def _highest_slot(cluster: Cluster, key: bytes, slots_max: int) -> int:
    """Return the number of the highest slot of this lock that is held; 0: none was found."""
    found = _keys(cluster, kv.List(key + b"/", key + b"/1", slots_max, keys_only=True))
    return max((n for n, slot in enumerate(slot_keys(key, slots_max), 1) if found.get(slot)), default=0)


def _keys(cluster: Cluster, query: kv.List) -> dict[bytes, bool]:
    """Return the keys that a query finds, each with whether it expires."""
    cluster.deadline = Deadline(EXPLANATION_S)
    with suppress(CommandError):
        part, ttls_ms, *_ = read_with_ttls(cluster, query, kv.ListResult)
        return {item.key: ttl_ms > 0 for item, ttl_ms in zip(part.items, ttls_ms, strict=True)}
    return {}
