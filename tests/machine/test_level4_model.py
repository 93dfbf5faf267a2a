"""Random commands give the results, states and history of the model: before, at and after the upgrade to level 4."""

from collections import Counter
from random import Random

import pytest

from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import CommandRefused, LevelNeeded
from raftnode.wire import kv
from raftnode.wire.replay import Replay
from raftnode.wire.txn import Aborted, Assign, Cause, Compare, DeleteRange, Relation, Target, Txn
from tests.machine.kv_calls import query, restored
from tests.machine.lease_commands import DELETED_MAX, Commands, assert_state, few_deletions
from tests.machine.lease_model import Model
from tests.simulation.reference import result_of
from tests.support.scale import MODEL_EXAMPLES

ENTRIES = 190


class Run:
    """One machine applies the whole log. Its twin often begins again from a snapshot."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self.commands = Commands(self.rng)
        self.machine, self.twin = KvMachine(self.rng.choice([20, 1000])), KvMachine()
        self.models = [Model(DELETED_MAX)]
        self.happened = Counter()
        self.listed = b"", 1

    def run(self):
        levels = {1: 3, self.rng.randrange(2, 50): 4}
        for index in range(1, ENTRIES):
            snapshot = self.twin.snapshot() if self.rng.random() < 0.15 else None
            if index in levels:
                self._raise(index, levels[index])
            else:
                self._apply(index, self._command())
            assert_state(self.machine, self.models[-1], "the machine")
            if snapshot is not None:
                assert_state(restored(snapshot), self.models[-2], "a snapshot that was written during an entry")
                self.twin = restored(self.twin.snapshot())
                assert self.twin.digest() == self.machine.digest()
            self._list_the_past()
        return self.happened

    def _command(self):
        rng, model = self.rng, self.models[-1]
        if rng.random() < 0.2 and model.ttls:
            names = rng.choices(sorted(model.ttls), k=2)
            created, written = ([(name, model.revisions(name)[at]) for name in names] for at in (0, 1))
            stale = kv.Expire([(name, revision - 1) for name, revision in written])
            return rng.choice([kv.Renew(created), kv.Expire(written), stale, kv.Clock(60_000), kv.Clock(60_000)])
        if model.level == 4 and rng.random() < 0.25:
            return self.commands.swap(model)
        return self.commands.old() if model.level < 4 or rng.random() < 0.25 else self.commands.new(model.revision)

    def _raise(self, index, level):
        self.models.append(self.models[-1].raised(index, level))
        for machine in (self.machine, self.twin):
            machine.raise_level(level, index)
        self.happened["converted"] += any(record.lease for record in self.models[-1].records())

    def _apply(self, index, command):
        model, expected = self.models[-1].after(index, command)
        self.models.append(model)
        data = kv.encode(command)
        if isinstance(command, Txn | DeleteRange):
            scope = self.machine.command_keys(data, "client a")
            assert all(record.key.startswith(scope.writes) for record in model.changes), command
            evaluated = result_of(self.machine.evaluate(data))
            assert evaluated == expected or (model.changes and type(evaluated) is type(expected)), command
        for machine in (self.machine, self.twin):
            assert result_of(machine.apply(index, data)) == expected, command
        assert query(self.twin, Replay(index - 1)).records == model.changes, command
        self.happened[expected.cause if isinstance(expected, Aborted) else type(expected)] += 1
        self.happened["ending"] += any(lease.has_ended for lease in model.leases.values())

    def _list_the_past(self):
        """Most lists repeat the previous prefix and revision, as the pages of one list do."""
        rng, present = self.rng, self.models[-1]
        if rng.random() < 0.2:
            self.listed = rng.choice([b"", b"\0", b"a"]), rng.choice(self.models[-20:]).index or 1
        (prefix, revision), start, limit = self.listed, rng.choice([b"", b"a", b"a/2"]), rng.choice([2, 100])
        if not query(self.machine, kv.Changes(b"", 0)).lost_before <= revision < present.revision:
            revision = present.revision
        items = [item for item in self.models[revision].items(prefix) if item.key >= start]
        found = query(self.machine, kv.List(prefix, start, limit, revision=self.listed[1]))
        assert found == kv.ListResult(items[:limit], len(items) > limit, revision)
        self.happened["past list"] += revision < present.revision


@pytest.mark.long
def test_the_machine_agrees_with_the_model():
    happened = Counter()
    for seed in range(MODEL_EXAMPLES):
        try:
            with few_deletions():
                happened += Run(seed).run()
        except Exception as error:
            error.add_note(f"Run(seed={seed})")
            raise
    assert not [kind for kind in (*Cause, kv.BadCommand, "converted", "ending", "past list") if not happened[kind]]


@pytest.mark.parametrize(
    ("key", "operand", "otherwise"),
    [(b"", 0, []), (b"k" * (kv.KEY_BYTES_MAX + 1), 0, []), (b"k", b"", []), (b"k", 0, [Assign(b"", b"")])],
    ids=["empty key", "long key", "operand", "other branch"],
)
def test_a_compare_and_swap_has_the_limits_of_every_transaction(key, operand, otherwise):
    machine = KvMachine()
    machine.raise_level(4)
    data = kv.encode(Txn([Compare(key, None, Target.MOD, Relation.EQUAL, operand)], [Assign(key, b"")], otherwise))
    with pytest.raises(CommandRefused):
        machine.check(data)
    assert type(kv.decode_result(machine.apply(1, data))) is kv.BadCommand


def test_a_compare_and_swap_needs_level_4():
    with pytest.raises(LevelNeeded):
        KvMachine().check(kv.encode(Txn([Compare(b"k", None, Target.MOD, Relation.EQUAL, 0)], [Assign(b"k", b"")])))
