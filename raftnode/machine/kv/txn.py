"""Checks and plans etcd's transactions: see `raftnode.wire.txn`."""

import operator
from collections.abc import Iterable
from itertools import chain, islice
from typing import Final

from raftnode.machine.kv.effects import key_over_limit, value_over_limit
from raftnode.machine.kv.pages import Pages
from raftnode.machine.kv.record import NAME_END, NUMBERS_AT, all_numbers_at, key_of, lease_of, mod_revision, unpack
from raftnode.machine.kv.state import KeyChange, Plan, State, deletion_plan, first_deletions
from raftnode.machine.protocol import CommandRefused
from raftnode.wire.gateway import COMPACTED, OWN, compacted_revision
from raftnode.wire.kv import KEY_BYTES_MAX, TRANSACT_BYTES_MAX, prefix_end
from raftnode.wire.txn import (
    COMPARED_KEYS_MAX,
    DELETED_KEYS_MAX,
    DEPTH_MAX,
    PARTS_MAX,
    Aborted,
    Assign,
    Cause,
    Compare,
    Decided,
    DeleteRange,
    Relation,
    RequireRevision,
    Step,
    Target,
    Txn,
    parts_of,
)

OPERAND_BYTES_PER_KEY: Final = 4096
"""A compared key counts once more for so many bytes of the operand. It decides results, so it never changes."""

_RELATIONS: Final = (operator.eq, operator.gt, operator.lt, operator.ne)
_POSITIONS: Final = {Target.CREATE: 0, Target.MOD: 1, Target.VERSION: 2, Target.LEASE: 3}
"""Where each target is among the numbers of a record."""
_AFTER_OWN: Final = prefix_end(OWN)


def check_txn(txn: Txn, depth: int = 1) -> int:
    """Return the number of all parts. Raises CommandRefused if one is invalid, or there are too many."""
    if depth > DEPTH_MAX:
        raise CommandRefused(f"the transaction is nested more than {DEPTH_MAX} levels deep", too_large=True)
    count = 0
    for part in chain(txn.when, txn.then, txn.otherwise):
        count += 1
        if type(part) is Txn:
            count += check_txn(part, depth + 1)
        elif type(part) is Assign and (reason := key_over_limit(part.key) or value_over_limit(part.value or b"")):
            raise CommandRefused(f"a step of the transaction: {reason}", too_large=bool(part.key))
        elif type(part) is Compare and isinstance(part.operand, bytes) != (part.target is Target.VALUE):
            raise CommandRefused(f"a comparison of {part.target.name} has the wrong type of operand")
        if count > PARTS_MAX:
            raise CommandRefused(f"the transaction has more than {PARTS_MAX} comparisons and steps", too_large=True)
    return count


def plain_swap(txn: Txn, size: int) -> tuple[bytes, int, bytes] | None:
    """Return the key, the expected mod_revision and the value if a transaction of `size` bytes only swaps one key.

    Kubernetes writes in this way. Such a transaction is valid, and if its comparison holds, it equals a Put.
    """
    if len(txn.when) != 1 or len(txn.then) != 1 or txn.otherwise or txn.with_previous or size > KEY_BYTES_MAX:
        return None
    step, expected = txn.then[0], txn.when[0].operand
    # The gateways' own keys begin with a zero byte.
    if type(step) is not Assign or step.key < b"\1" or step.value is None or step.lease != 0:
        return None
    if type(expected) is not int or txn.when[0] != Compare(step.key, None, Target.MOD, Relation.EQUAL, expected):
        return None
    return step.key, expected, step.value


def range_work(command: Txn | DeleteRange, records: Pages) -> int:
    """Estimate the work for a command's ranges, as a number of deleted keys."""
    work = 0
    for part in parts_of(command) if type(command) is Txn else (command,):
        if (type(part) is Compare or type(part) is DeleteRange) and part.end is not None and work < DELETED_KEYS_MAX:
            most = COMPARED_KEYS_MAX if type(part) is Compare else DELETED_KEYS_MAX
            work += records.count(part.key, part.end, most) * DELETED_KEYS_MAX // most
    return work


def plan_delete_range(command: DeleteRange, state: State, index: int) -> Plan:
    """Delete the first keys of a range."""
    keys = map(key_of, _records_in(command, state.records))
    return deletion_plan(*first_deletions(keys, DELETED_KEYS_MAX, TRANSACT_BYTES_MAX), state, index)


def plan_txn(txn: Txn, state: State, index: int) -> Plan:
    """Run a transaction that has passed `check_txn()`."""
    run = _Run(state, txn.owner)
    try:
        run.run(txn)
    except _Abort as abort:
        return Plan([], Aborted(*abort.args))
    previous: list[int] = []
    if txn.with_previous:
        replaced = (state.records.get(change.key) for change in run.changes if change.value is not None)
        previous = [mod_revision(packed) if packed else 0 for packed in replaced]
    return Plan(run.changes, Decided(index if run.changes else state.revision, run.path, run.counts, previous))


class _Abort(Exception):
    """Ends a run. Its argument is the Cause."""


class _Run:
    """Collects the changes of one transaction."""

    def __init__(self, state: State, owner: str | None) -> None:
        self.changes: list[KeyChange] = []
        self.path: list[bool] = []
        self.counts: list[int] = []
        self._state, self._owner = state, owner
        self._assigned: set[bytes] = set()
        self._deleted: set[bytes] = set()
        # What is left of the limits.
        self._comparable, self._deletable, self._bytes = COMPARED_KEYS_MAX, DELETED_KEYS_MAX, TRANSACT_BYTES_MAX

    def run(self, txn: Txn) -> None:
        """Raises _Abort. As in etcd, the error of a put comes before that of a read."""
        steps = self._choose(txn)
        for step in steps:
            if type(step) is Assign:
                self._assign(step)
            elif type(step) is DeleteRange:
                self._delete(step)
            if self._bytes < 0:
                raise _Abort(Cause.TOO_MANY_KEYS)
        for step in steps:
            if type(step) is RequireRevision:
                self._require(step.revision)

    def _choose(self, txn: Txn) -> list[Step]:
        """Return the steps that run, with those of the nested transactions in their place."""
        self.path.append(held := all(map(self._holds, txn.when)))
        steps: list[Step] = []
        for step in txn.then if held else txn.otherwise:
            steps += self._choose(step) if type(step) is Txn else (step,)
        return steps

    def _holds(self, compare: Compare) -> bool:
        operand, relation = compare.operand, _RELATIONS[compare.relation]
        weight = 1 + len(operand) // OPERAND_BYTES_PER_KEY if isinstance(operand, bytes) else 1
        found = self._find(compare, self._comparable // weight)
        self._comparable -= len(found) * weight
        if isinstance(operand, bytes):
            return bool(found) and all(relation(_value_head(packed, len(operand) + 1), operand) for packed in found)
        position = _POSITIONS[compare.target]
        for packed in found:
            if not relation(all_numbers_at(packed, NUMBERS_AT)[position], operand):
                return False
        return bool(found or relation(0, operand))

    def _find(self, part: Compare | DeleteRange, most: int) -> list[bytes]:
        records = _records_in(part, self._state.records)
        if len(found := list(records if part.end is None else islice(records, most + 1))) > most:
            raise _Abort(Cause.TOO_MANY_KEYS)
        return found

    def _assign(self, step: Assign) -> None:
        key, value, lease = step.key, step.value, step.lease
        if value is None or lease is None:
            if (old := self._state.records.get(key)) is None:
                raise _Abort(Cause.KEY_NOT_FOUND)
            value = unpack(old).value if value is None else value
            lease = lease_of(old) if lease is None else lease
        if step.lease and (cause := self._state.leases.obstacle(lease, self._owner)):
            raise _Abort(cause)
        # A TTL would end the key before its lease.
        self.changes.append(KeyChange(key, value, 0 if lease else None, lease))
        self.counts.append(1)
        self._assigned.add(key)
        self._bytes -= len(key) + len(value)

    def _delete(self, step: DeleteRange) -> None:
        stored = self._find(step, self._deletable)
        self._deletable -= len(stored)
        assigned = {key for key in self._assigned if step.has(key) and not key.startswith(OWN)}
        keys = sorted(set(map(key_of, stored)) - self._deleted | assigned)
        self.changes += [KeyChange(key, None) for key in keys]
        self.counts.append(len(keys))
        self._assigned -= assigned
        self._deleted.update(keys)
        self._bytes -= sum(map(len, keys))

    def _require(self, revision: int) -> None:
        if revision > self._state.revision:
            raise _Abort(Cause.FUTURE_REVISION)
        packed = self._state.records.get(COMPACTED)
        if revision < compacted_revision(unpack(packed).value if packed else b""):
            raise _Abort(Cause.COMPACTED)


def _records_in(part: Compare | DeleteRange, records: Pages) -> Iterable[bytes]:
    """Return the records of a range, without the gateways' own."""
    key, end = part.key, part.end
    if end is None:
        return () if key.startswith(OWN) or (packed := records.get(key)) is None else (packed,)
    return chain(records.between(key, min(end or OWN, OWN)), records.between(max(key, _AFTER_OWN), end))


def _value_head(packed: bytes, length: int) -> bytes:
    """Return the first bytes of a record's value. A large value is not copied."""
    start = packed.index(NAME_END) + len(NAME_END)
    return packed[start : min(start + length, len(packed) + NUMBERS_AT)]
