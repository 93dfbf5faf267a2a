"""What the messages about a lock add to the name of its holder."""

from contextlib import suppress
from typing import Final

from raftctl.cluster.connection import Cluster
from raftctl.output.text import escape_key
from raftctl.store.paging import read_with_ttls
from raftctl.store.requests import read
from raftnode.cli_common.advice import Advice, raftctl
from raftnode.cli_common.errors import CommandError, NoLeaderError, Unreachable
from raftnode.client.deadline import Deadline
from raftnode.wire import kv
from raftnode.wire.slots import slot_keys

EXPLANATION_S: Final = 1.0
"""How long to look for an explanation. If that fails, the message does without it."""


def about_key(command: str, key: bytes, *options: str) -> Advice:
    """Return a command about a key. It has the key itself, because `lock` does not read escapes."""
    word = key.decode("utf-8", "surrogateescape")
    return raftctl(command, *options, "--", word) if key.startswith(b"-") else raftctl(command, word, *options)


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


def highest_slot(cluster: Cluster, key: bytes, slots_max: int) -> int:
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
