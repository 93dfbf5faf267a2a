"""Fenced writes: transactions that write only if a lock's key still has the holder's token.

Such a transaction does not read the keys to explain why it failed, because a transaction may read only 64 KiB. The
caller reads them afterwards. A token never returns, so a lock that has it then also had it during the transaction.
"""

from msgspec.structs import replace

from raftnode.client.errors import OutcomeUnknown
from raftnode.wire import kv
from raftnode.wire.client import ErrorCode

type KeyWrite = kv.BasicCommand | kv.PutExpiring
"""A command that changes one key."""


def as_transaction(change: KeyWrite) -> kv.Transact:
    """Return a transaction that has the same condition and effect as this write."""
    if isinstance(change, kv.CompareAndSet):
        return kv.Transact([kv.ValueIs(change.key, change.expected)], [kv.Put(change.key, change.value)])
    if isinstance(change, kv.Increment) or change.expected_revision is None:
        return kv.Transact([], [change])
    condition = kv.ModRevisionIs(change.key, change.expected_revision)
    return kv.Transact([condition], [replace(change, expected_revision=None)])


def fenced(command: kv.Transact, key: bytes, token: int) -> kv.Transact:
    """Return the transaction with one more condition: the lock `key` has this token. Raises ValueError."""
    if not all(isinstance(operation, kv.GetKey) for operation in command.otherwise):
        raise ValueError("with locked, otherwise must not write, because it also runs if the lock is lost")
    return replace(command, when=[kv.CreateRevisionIs(key, token), *command.when])


def only_result[R](done: kv.Transacted, expected: type[R]) -> R:
    """Return the result of the write in `as_transaction()`, whose conditions held. Raises OutcomeUnknown."""
    if len(done.results) != 1 or not isinstance(result := done.results[0], expected):
        kinds = [type(each).__name__ for each in done.results]
        raise OutcomeUnknown(f"the store answers a transaction with {kinds}", ErrorCode.INTERNAL)
    return result


def conflict_reason(change: KeyWrite, current: kv.KeyValue | None) -> str:
    """Return why the condition of this write did not hold. `current` is the key as it was read afterwards."""
    if isinstance(change, kv.CompareAndSet | kv.Increment):
        return "the key does not have the expected value"
    actual = 0 if current is None else current.mod_revision
    return f"the key's revision is {actual}; {change.expected_revision} was expected"
