"""Checks and plans the commands above feature level 1, which may change several keys at one revision."""

from collections.abc import Iterable
from itertools import islice
from typing import Final

from raftnode.machine.kv.effects import effect_of, key_over_limit, over_limit
from raftnode.machine.kv.lease_plans import plan_expire, plan_grant, plan_revoke
from raftnode.machine.kv.lease_table import ENDING_TTL_MS
from raftnode.machine.kv.pages import Pages
from raftnode.machine.kv.record import NUMBERS_AT, key_of, mod_revision, numbers_at, unpack, value_bytes
from raftnode.machine.kv.state import KeyChange, Plan, State, deletion_plan, first_deletions
from raftnode.machine.kv.txn import check_txn, plan_delete_range, plan_txn
from raftnode.machine.protocol import CommandRefused
from raftnode.wire.kv import (
    CHANGED_KEY_BYTES_MAX,
    CHANGED_KEYS_MAX,
    OPERATIONS_MAX,
    RANGE_KEYS_MAX,
    TRANSACT_BYTES_MAX,
    TRANSACT_READ_BYTES_MAX,
    TTL_MS_MAX,
    BadCommand,
    Condition,
    ConflictResult,
    Delete,
    DeletePrefix,
    DeleteResult,
    Expire,
    GetKey,
    GetResult,
    Increment,
    IncrementResult,
    Level4Command,
    ModRevisionIs,
    Operation,
    PutExpiring,
    PutResult,
    RangeIs,
    Transact,
    Transacted,
    ValueIs,
    operations_of,
    prefix_end,
)
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.txn import DeleteRange, Txn

READ_OVERHEAD_BYTES: Final = 24
"""What a key that a transaction reads counts besides its name and value. It decides results, so it never changes."""


ClientCommand = Level4Command | PutExpiring | DeletePrefix | Transact
"""The commands above level 1 that a client may write."""


def check_limits(command: ClientCommand | Expire, size: int) -> None:
    """Raise CommandRefused if a command of `size` bytes exceeds a limit. What a leader writes is always within them."""
    if size > TRANSACT_BYTES_MAX and isinstance(command, Transact | Txn):
        raise CommandRefused(f"the transaction has {size} bytes; the limit is {TRANSACT_BYTES_MAX}", too_large=True)
    match command:
        case Txn():
            check_txn(command)
        case Grant(lease=lease, ttl_ms=ttl_ms) if not lease or not ENDING_TTL_MS < ttl_ms <= TTL_MS_MAX:
            raise CommandRefused(f"a lease needs an id other than 0, and a TTL from 2 to {TTL_MS_MAX} ms")
        case PutExpiring():
            _check_operation(command)
        case DeletePrefix(prefix=prefix, limit=limit):
            if limit < 1:
                raise CommandRefused(f"the limit is {limit}; the least is 1")
            if prefix and (reason := key_over_limit(prefix)):
                raise CommandRefused(reason, too_large=True)
        case Transact(when=when, then=then, otherwise=otherwise):
            for part, noun in ((when, "conditions"), (then, "operations"), (otherwise, "operations")):
                if len(part) > OPERATIONS_MAX:
                    message = f"the transaction has {len(part)} {noun}; the limit is {OPERATIONS_MAX}"
                    raise CommandRefused(message, too_large=True)
            for condition in when:
                if reason := key_over_limit(condition.key):
                    raise CommandRefused(f"a condition of the transaction: {reason}", too_large=bool(condition.key))
            _check_counts([condition.count for condition in when if type(condition) is RangeIs])
            _check_side(then)
            _check_side(otherwise)


def check_least_ttl(command: ClientCommand, least_ms: int) -> None:
    """Raise CommandRefused if `command` sets a TTL below `least_ms`, three of the longest election timeouts."""
    for operation in () if type(command) is Txn else operations_of(command):
        if isinstance(operation, PutExpiring | Grant) and 0 < operation.ttl_ms < least_ms:
            raise CommandRefused(
                f"the TTL is {operation.ttl_ms / 1000:g} s; the least is {least_ms / 1000:g} s, which is 3 times "
                f"raft.election_timeout_max ({least_ms / 3000:g} s)",
                least_ttl_ms=least_ms,
            )


def _check_counts(counts: list[int]) -> None:
    if min(counts, default=0) < 0:
        raise CommandRefused(f"a condition of the transaction: the count is {min(counts)}; the least is 0")
    if sum(counts) > RANGE_KEYS_MAX:
        message = f"the ranges of the transaction have {sum(counts)} keys; the limit is {RANGE_KEYS_MAX}"
        raise CommandRefused(message, too_large=True)


def _check_side(operations: list[Operation]) -> None:
    written: set[bytes] = set()
    for number, operation in enumerate(operations, start=1):
        _check_operation(operation, f"operation {number} of the transaction: ")
        if isinstance(operation, GetKey):
            continue
        if not isinstance(operation, Increment) and operation.expected_revision is not None:
            raise CommandRefused(f"operation {number} of the transaction expects a revision: make that a condition")
        if operation.key in written:
            raise CommandRefused(f"operation {number} of the transaction writes a key that an earlier one writes")
        written.add(operation.key)


def _check_operation(operation: Operation, where: str = "") -> None:
    if reason := over_limit(operation):
        raise CommandRefused(f"{where}{reason}", too_large=bool(operation.key))
    if isinstance(operation, PutExpiring) and not 0 <= operation.ttl_ms <= TTL_MS_MAX:
        raise CommandRefused(f"{where}the TTL is {operation.ttl_ms} ms; it must be from 0 to {TTL_MS_MAX}")


def plan(command: ClientCommand | Expire, state: State, index: int) -> Plan:
    """Return what a command, which is within the limits, does as log entry `index`."""
    records = state.records
    match command:
        case Txn():
            return plan_txn(command, state, index)
        case PutExpiring(key=key, ttl_ms=ttl_ms):
            old = records.get(key)
            effect = effect_of(command, old)
            if isinstance(effect, ConflictResult | BadCommand):
                return Plan([], effect)
            return Plan([KeyChange(key, effect, ttl_ms)], PutResult(index, _revision_of(old)))
        case DeletePrefix(prefix=prefix, limit=limit):
            keys = map(key_of, records.between(prefix, prefix_end(prefix)))
            changes, more = first_deletions(keys, min(limit, CHANGED_KEYS_MAX), CHANGED_KEY_BYTES_MAX)
            return deletion_plan(changes, more, state, index)
        case Transact():
            return _transaction(command, state, index)
        case DeleteRange():
            return plan_delete_range(command, state, index)
        case Expire():
            return plan_expire(command, state, index)
        case Grant():
            return plan_grant(command, state)
        case Revoke():
            return plan_revoke(command, state, index)


def _transaction(command: Transact, state: State, index: int) -> Plan:
    records = state.records
    held = all(_holds(condition, records) for condition in command.when)
    operations = command.then if held else command.otherwise
    if (size := read_bytes(operations, records)) > TRANSACT_READ_BYTES_MAX:
        return Plan([], BadCommand(f"the transaction reads {size} bytes; the limit is {TRANSACT_READ_BYTES_MAX}"))
    changes: list[KeyChange] = []
    for number, operation in enumerate(operations, start=1):
        if isinstance(operation, GetKey):
            continue
        old = records.get(operation.key)
        effect = effect_of(operation, old)
        if isinstance(effect, BadCommand | ConflictResult):
            return Plan([], BadCommand(f"operation {number} of the transaction: {effect.reason}"))
        if effect is not None or old is not None:
            ttl_ms = operation.ttl_ms if isinstance(operation, PutExpiring) else None
            changes.append(KeyChange(operation.key, effect, ttl_ms))
    revision = index if changes else state.revision
    values = {change.key: change.value for change in changes}
    results: list[PutResult | DeleteResult | IncrementResult | GetResult] = []
    for operation in operations:
        old = records.get(operation.key)
        match operation:
            case GetKey():
                results.append(GetResult(None if old is None else unpack(old), state.revision))
            case Delete():
                results.append(DeleteResult(revision, old is not None))
            case Increment(key=key):
                results.append(IncrementResult(revision, int(values[key] or b"")))
            case _:
                results.append(PutResult(revision, _revision_of(old)))
    return Plan(changes, Transacted(revision, held, results))


def _holds(condition: Condition, records: Pages) -> bool:
    if type(condition) is RangeIs:
        found = list(islice(records.between(condition.key, condition.end), condition.count + 1))
        return len(found) == condition.count and all(mod_revision(each) <= condition.revision for each in found)
    packed = records.get(condition.key)
    if isinstance(condition, ValueIs):
        return condition.value == (None if packed is None else unpack(packed).value)
    if isinstance(condition, ModRevisionIs):
        return condition.revision == _revision_of(packed)
    return condition.revision == (0 if packed is None else numbers_at(packed, NUMBERS_AT)[0])


def _revision_of(packed: bytes | None) -> int:
    return 0 if packed is None else mod_revision(packed)


def read_bytes(operations: Iterable[Operation], records: Pages) -> int:
    """Return how many bytes of keys and values these operations read."""
    read = (operation.key for operation in operations if isinstance(operation, GetKey))
    found = ((key, packed) for key in read if (packed := records.get(key)) is not None)
    return sum(len(key) + value_bytes(packed) + READ_OVERHEAD_BYTES for key, packed in found)
