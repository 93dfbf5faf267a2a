"""Random commands for `lease_model.py`, and the comparison of a machine with that model."""

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from typing import Any
from unittest.mock import patch

from raftnode.machine.kv import lease_plans, txn
from raftnode.machine.kv.machine import KvMachine
from raftnode.wire import kv
from raftnode.wire.leases import Grant, ListLeases, Revoke
from raftnode.wire.replay import Scan, Scanned
from raftnode.wire.txn import Assign, Compare, DeleteRange, Relation, RequireRevision, Step, Target, Txn
from tests.machine.kv_calls import query
from tests.machine.lease_model import OWN, Model, name_of

DELETED_MAX = 3
KEYS = (b"\0", b"\0f", b"a", b"a\0", b"a/1", b"a/2", b"b")
"""The gateways' own keys lie between the first two."""
VALUES = (b"", b"\0\0", b"v", b"vv")
LEASES = (1, 10, -1)
OWNERS = ("client a", "client a", "client b")
SHORT_MS, LONG_MS = 6000, 601_000


@contextmanager
def few_deletions() -> Iterator[None]:
    """Let one entry delete only DELETED_MAX keys."""
    with patch.object(txn, "DELETED_KEYS_MAX", DELETED_MAX), patch.object(lease_plans, "DELETED_KEYS_MAX", DELETED_MAX):
        yield


class Commands:
    """Makes commands for KEYS and LEASES. No range goes beyond `end`; empty: no limit."""

    def __init__(self, rng: Random, end: bytes = b"") -> None:
        self._rng, self._pick, self._end = rng, rng.choice, end

    def old(self) -> kv.KvCommand:
        """Return a command of a gateway of 0.3.0, or of a client beside it."""
        pick = self._pick
        key, lease, ttl_ms = pick(KEYS), pick(LEASES), pick([SHORT_MS, SHORT_MS, LONG_MS])
        grant = kv.PutExpiring(name_of(lease), f"{ttl_ms // 1000} {pick(OWNERS)}".encode(), ttl_ms, 0)
        attach = kv.Transact([], [kv.PutExpiring(key, pick(VALUES), 0), kv.Put(OWN + b"of/%d/" % lease + key, b"")])
        native = [kv.Put(key, pick(VALUES)), kv.PutExpiring(key, b"v", ttl_ms), kv.Delete(key)]
        register = kv.Put(OWN + b"member/1", b"http://g1")
        return pick([grant] * 2 + [attach] * 5 + [*native, register, kv.Delete(name_of(lease))])

    def new(self, revision: int) -> kv.KvCommand:
        """Return a command of level 4. Its numbers are near this revision."""
        pick, lease = self._pick, self._pick(LEASES)
        grant = Grant(lease, pick([SHORT_MS, SHORT_MS, LONG_MS]), pick(OWNERS))
        attach = Txn([], [Assign(key, b"v", lease) for key in self._rng.sample(KEYS, pick([1, 2, 5, 7]))])
        compact = Txn([], [Assign(OWN + b"compacted", b"%d" % revision)])
        ends = [Revoke(lease, pick([None, *OWNERS])), DeleteRange(*self._range())]
        return pick([grant, grant, attach, attach, compact, *ends, *[self._txn(revision, 3)] * 7])

    def swap(self, model: Model) -> Txn:
        """Return a compare-and-swap, which the machine applies without a plan, or a transaction that nearly is one."""
        key, end = self._range()

        def mostly(usual: Any, *others: Any) -> Any:
            return usual if self._rng.random() < 0.88 else self._pick(others)

        target, relation = mostly(Target.MOD, Target.CREATE, Target.VERSION), mostly(Relation.EQUAL, *Relation)
        compare = Compare(
            mostly(key, *KEYS), mostly(None, end), target, relation, mostly(model.revisions(key)[1], 0, 1)
        )
        when = [compare, *mostly([], [self._compare(model.revision)])]
        then = [Assign(key, mostly(b"1", None), mostly(0, None, *LEASES)), *mostly([], [DeleteRange(b"b")])]
        return Txn(when, then, with_previous=mostly(False, True))

    def _range(self) -> tuple[bytes, bytes | None]:
        return self._pick([*KEYS, OWN + b"compacted"]), self._pick([None, self._end, self._pick(KEYS)])

    def _txn(self, revision: int, depth: int) -> Txn:
        count = self._rng.randrange
        sides = [[self._step(revision, depth) for _ in range(count(4))] for _ in range(2)]
        when = [self._compare(revision) for _ in range(count(3))]
        return Txn(when, *sides, self._pick([None, *OWNERS]), with_previous=bool(count(2)))

    def _compare(self, revision: int) -> Compare:
        target = self._pick(list(Target))
        operands = {Target.VALUE: VALUES, Target.LEASE: (0, *LEASES), Target.VERSION: (0, 1, 2)}
        operand = self._pick(operands.get(target, (0, revision - 3, revision)))
        return Compare(*self._range(), target, self._pick(list(Relation)), operand)

    def _step(self, revision: int, depth: int) -> Step:
        pick, chance = self._pick, self._rng.random()
        if chance < 0.25 and depth > 1:
            return self._txn(revision, depth - 1)
        if chance < 0.7:
            return Assign(pick(KEYS), pick([*VALUES, None]), pick([0, 0, 0, *LEASES, None]))
        return DeleteRange(*self._range()) if chance < 0.9 else RequireRevision(revision + pick([-20, -1, 0, 1]))


def assert_state(machine: KvMachine, model: Model, whose: str) -> None:
    """Check the keys, the leases and the TTLs of a machine."""
    leases = machine.leases
    pairs = {
        "keys": (query(machine, Scan()), Scanned(model.records(), False, model.revision)),
        "numbers": (
            (machine.level, machine.times.clock_ms, machine.times.count, len(leases.pages), len(leases.attached)),
            (
                model.level,
                model.clock_ms,
                len(model.ttls),
                len(model.leases),
                sum(r.lease != 0 for r in model.records()),
            ),
        ),
        "TTLs": ({name: machine.times.find(name) for name in model.ttls}, model.ttls),
        "leases": (
            {lease: leases.ttl_for(lease, OWNERS[0]) for lease in query(machine, ListLeases()).leases},
            {lease: ttl_ms for lease in model.leases if (ttl_ms := model.renewal(lease, OWNERS[0]))},
        ),
    }
    for what, (found, expected) in pairs.items():
        assert found == expected, f"{whose} has other {what} than the model at {model.index}: {found}, not {expected}"
