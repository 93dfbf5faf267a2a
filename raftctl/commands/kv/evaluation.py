"""Evaluates a write without making it: on the leader, or in this program if the leader runs 0.1.0."""

from raftctl.cluster import Cluster
from raftctl.commands.kv.values import kv_result
from raftnode.wire import kv
from raftnode.wire.client import EvaluateWrite, Read


def evaluate(cluster: Cluster, key: bytes, change: kv.KvCommand) -> bytes:
    """Return the encoded result that `change` of a key would have now, and write nothing. Raises CommandError."""
    command = kv.encode(change)
    # Only 0.1.0 reports no TLS status. It would hang up if asked to evaluate a write. It knows only basic commands.
    is_basic = isinstance(change, kv.BasicCommand)
    if not is_basic or cluster.leader_status(cluster.deadline.seconds).tls is not None:
        return cluster.call(EvaluateWrite(0, command)).result
    found = kv_result(cluster.call(Read(0, kv.encode(kv.Get(key)))).result, kv.GetResult, key)
    return _apply(command, found)


def _apply(command: bytes, found: kv.GetResult) -> bytes:
    """Apply a command to a store that has only the key that was found, at the same revision."""
    from raftnode.machine.kv.machine import KvMachine
    from raftnode.machine.kv.pages import Pages
    from raftnode.machine.kv.record import pack
    from raftnode.machine.kv.snapshot import KvSnapshot

    records = Pages([] if found.item is None else [(found.item.key, pack(found.item))])
    machine = KvMachine()
    machine.restore(KvSnapshot(found.revision, records))
    return machine.apply(found.revision, command)
