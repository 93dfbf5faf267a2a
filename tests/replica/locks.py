"""Takes and renews locks in a simulated cluster, and reads what its nodes applied."""

from dataclasses import replace

from raftnode.machine.kv.machine import KvMachine
from raftnode.wire import client as wire
from raftnode.wire.client import KeepAlive, Written
from raftnode.wire.entries import WriteEntry, decode_entry
from raftnode.wire.kv import (
    KvCommand,
    PutExpiring,
    PutResult,
    decode_command,
    decode_result,
    encode,
)
from raftnode.wire.txn import Decided
from tests.support.replicas import SETTINGS, Client, Cluster

TTL = 6.0
"""The least: three of the longest election timeouts."""


SLOW = replace(SETTINGS, heartbeat_interval=0.5)
"""For long times: fewer things happen."""


def ask(cluster: Cluster, client: Client, command: KvCommand) -> int:
    """Make a write at the leader, and return its revision."""
    answer = client.ask(cluster.leader(), wire.Write(client.next_id(), 0, 1, 0, encode(command)))
    assert isinstance(answer, Written), answer
    result = decode_result(answer.result)
    assert isinstance(result, PutResult | Decided)
    return result.revision


def lock(cluster: Cluster, client: Client, key: bytes = b"lock", ttl: float = TTL) -> int:
    """Take a lock and return its token."""
    return ask(cluster, client, PutExpiring(key, client.name.encode(), round(ttl * 1000), 0))


def renewal(client: Client, *keys: tuple[bytes, int]) -> KeepAlive:
    return KeepAlive(client.next_id(), list(keys))


def machine_of(cluster: Cluster, node: int) -> KvMachine:
    inner = cluster.replica(node).machine.inner
    assert isinstance(inner, KvMachine)
    return inner


def commands(cluster: Cluster) -> list[KvCommand]:
    """Return every command that was applied."""
    entries = [decode_entry(data) for _, data in sorted(cluster.applied.items())]
    return [decode_command(entry.command) for entry in entries if isinstance(entry, WriteEntry)]
