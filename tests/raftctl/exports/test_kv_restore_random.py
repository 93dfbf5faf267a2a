"""Random writes, deletions, snapshots and restores, compared with restore_model.py after each step.

The seed is in the test's name. To run one again: pytest tests/raftctl/exports/test_kv_restore_random.py -k 'model[7]'
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count
from random import Random
from typing import Any, NamedTuple

import pytest

from raftnode.wire import kv
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.txn import Assign, Compare, DeleteRange, Relation, Target, Txn
from tests.raftctl.conftest import Cli
from tests.raftctl.exports.restore_model import Key, Keys, Model, restorable
from tests.raftctl.keys import contents
from tests.raftctl.past import LoggedCluster, at
from tests.support.scale import RESTORE_SEEDS

STEPS = 250
BATCH_KEYS = 3
NAMES = [b"%b%d" % (prefix, n) for prefix in (b"a/", b"a/x/", b"b/") for n in range(4)]
PREFIXES = [b"", b"a/", b"a/", b"a/x/", b"b/", b"a/1"]


class Caller(NamedTuple):
    session: int
    client: str


@dataclass
class Call:
    """A deletion of a range whose next batch is due."""

    caller: Caller
    command: kv.DeletePrefix | DeleteRange
    names: list[bytes]
    deletion: int
    has_seen_snapshot: bool = False


class Moment(NamedTuple):
    second: int
    revision: int
    keys: Keys


class Story:
    """Each public method is one kind of step, on the cluster and on the model."""

    def __init__(self, cluster: LoggedCluster, cli: Cli, rng: Random) -> None:
        self.cluster, self.cli, self.rng = cluster, cli, rng
        self.model = Model()
        self.numbers: Iterator[int] = count(1)
        cluster.raise_level(4)
        gateway = cluster.open_session()
        self.idle = [Caller(gateway, "billing"), Caller(gateway, "shop"), Caller(cluster.open_session(), "")]
        self.calls: list[Call] = []
        self.moments: list[Moment] = []
        self.backups: list[tuple[str, Keys]] = []
        self.second = 0

    def step(self) -> None:
        weights = {
            self.put: 24,
            self.lock: 3,
            self.attach: 3,
            self.expire: 3,
            self.release: 3,
            self.delete: 6,
            self.transact: 8,
            self.begin_range: 4,
            self.continue_range: 6,
            self.repeat_range: 3,
            self.delete_and_undo: 1,
            self.snapshot: 5,
            self.restart: 1,
            self.restore_deletion: 9,
            self.restore_state: 4,
        }
        self.second += self.rng.choice([1, 1, 1, 7200])
        self.cluster.second = self.second
        self.rng.choices(list(weights), list(weights.values()))[0]()
        assert contents(self.cluster) == {name: key.value for name, key in self.model.keys.items()}
        for name, key in self.model.keys.items():
            assert key.lease or self.cluster.ttl_ms(name) == key.ttl_ms
        if self.cluster.machine.revision >= self.cluster.first_log_index:
            self.moments.append(Moment(self.second, self.cluster.machine.revision, dict(self.model.keys)))

    def _write(self, command: kv.KvCommand, caller: Caller | None = None) -> int:
        session, client = caller or self.rng.choice(self.idle)
        revision = self.cluster.write_in(session, command, by="app", client=client)
        if self.rng.random() < 0.1:
            self.cluster.repeat_last_write()
        return revision

    # Writes.

    def put(self) -> None:
        for name in self.rng.sample(NAMES, 2):
            value, ttl_ms = self.rng.choice([b"x", b"y", b"z"]), self.rng.choice([0, 0, 0, 0, 9000, 3_600_000])
            self._write(kv.PutExpiring(name, value, ttl_ms) if ttl_ms else kv.Put(name, value))
            self.model.put(name, value, ttl_ms)

    def lock(self) -> None:
        name = self.rng.choice(NAMES)
        free = [kv.CreateRevisionIs(name, 0), kv.CreateRevisionIs(name + b"/1", 0)]
        self._write(kv.Transact([*free], [kv.PutExpiring(name, b"x", 9000)]))
        self.model.keys.setdefault(name, Key(b"x", 9000, is_lock=True))

    def attach(self) -> None:
        name, lease = self.rng.choice(NAMES), next(self.numbers)
        self._write(Grant(lease, 9000))
        self._write(Txn([], [Assign(name, b"x", lease)]))
        self.model.keys[name] = Key(b"x", lease=lease)

    def expire(self) -> None:
        """Neither the end of a lease nor that of a TTL is a deletion."""
        names = [name for name, key in self.model.keys.items() if key.lease or key.ttl_ms == 9000]
        if not names:
            return
        key = self.model.expire(name := self.rng.choice(names))
        if key.lease:
            self._write(Revoke(key.lease))
        else:
            self.cluster.write(kv.Expire([(name, self.cluster.machine.revisions(name)[1])]))

    # Deletions.

    def release(self) -> None:
        """The holder of a lock or of a keep() gives it up."""
        if names := [name for name, key in self.model.keys.items() if key.ttl_ms]:
            name = self.rng.choice(names)
            held = kv.CreateRevisionIs(name, self.cluster.machine.revisions(name)[0])
            revision = self._write(kv.Transact([held], [kv.Delete(name)]))
            self.model.delete([name], revision, next(self.numbers), ends_keep=True)

    def delete(self) -> None:
        name = self.rng.choice(NAMES)
        command = self.rng.choice([kv.Delete(name), DeleteRange(name), kv.Delete(name, 10**9)])
        revision = self._write(command)
        if command != kv.Delete(name, 10**9):
            self.model.delete([name], revision, next(self.numbers))

    def transact(self) -> None:
        """Each branch deletes some keys, and writes another one."""
        holds, branches = self.rng.random() < 0.5, []
        for _ in range(2):
            first = self.rng.randrange(len(NAMES) - BATCH_KEYS)
            deleted = NAMES[first : first + self.rng.randint(1, BATCH_KEYS)]
            branches.append((deleted, self.rng.choice([name for name in NAMES if name not in deleted])))
        command: kv.KvCommand
        if self.rng.random() < 0.5:
            then, otherwise = ([*map(kv.Delete, names), kv.Put(put, b"t")] for names, put in branches)
            command = kv.Transact([kv.ModRevisionIs(b"absent", 0 if holds else 1)], then, otherwise)
        else:
            steps = [[DeleteRange(names[0], names[-1] + b"\0"), Assign(put, b"t")] for names, put in branches]
            when = Compare(b"absent", None, Target.MOD, Relation.EQUAL, 0 if holds else 1)
            command = Txn([when], steps[0], [Txn([], steps[1])])
        deleted, put = branches[0 if holds else 1]
        self.model.delete(deleted, self._write(command), next(self.numbers))
        self.model.put(put, b"t")

    def begin_range(self) -> None:
        if len(self.idle) == 1:
            return
        caller, prefix = self.idle.pop(self.rng.randrange(len(self.idle))), self.rng.choice(PREFIXES)
        if self.rng.random() < 0.6:
            command, names = kv.DeletePrefix(prefix), [name for name in NAMES if name.startswith(prefix)]
        else:
            command, names = DeleteRange(NAMES[2], NAMES[10]), NAMES[2:10]
        self.calls.append(Call(caller, command, names, next(self.numbers)))
        self._send_batch(self.calls[-1])

    def continue_range(self) -> None:
        if self.calls:
            self._send_batch(self.rng.choice(self.calls))

    def _send_batch(self, call: Call) -> None:
        left = [name for name in call.names if name in self.model.keys]
        self.model.delete(left[:BATCH_KEYS], self._write(call.command, call.caller), call.deletion)
        call.has_seen_snapshot = False
        if len(left) <= BATCH_KEYS:
            self.calls.remove(call)
            self.idle.append(call.caller)

    def repeat_range(self) -> None:
        """The program starts again under the same name, and repeats its command. That is another deletion."""
        if self.calls:
            call = self.rng.choice(self.calls)
            call.caller, call.deletion = Caller(self.cluster.open_session(), call.caller.client), next(self.numbers)
            self._send_batch(call)

    def delete_and_undo(self) -> None:
        prefix, deletion = self.rng.choice(PREFIXES), next(self.numbers)
        names = [name for name in NAMES if name.startswith(prefix) and name in self.model.keys]
        done = self.cli("kv delete --all --yes --prefix", prefix.decode())
        batches = [names[first : first + BATCH_KEYS] for first in range(0, len(names), BATCH_KEYS)]
        for revision, batch in enumerate(batches, len(self.cluster.log) - len(batches) + 1):
            self.model.delete(batch, revision, deletion)
        if wanted := self.model.removed_by(prefix, {deletion}):
            self._run(done.err.partition("raftctl ")[2] + " --yes -o json", wanted)

    # The nodes.

    def snapshot(self) -> None:
        """The search allows one snapshot between two batches. The member's clock may be wrong."""
        if any(call.has_seen_snapshot for call in self.calls):
            return
        for call in self.calls:
            call.has_seen_snapshot = True
        self._write(kv.Delete(b"absent"))
        self.cluster.second = self.second + self.rng.choice([0, 0, -9000, 9000])
        compacts = not self.calls and self.rng.random() < 0.1
        self.backups.append((self.cluster.take_snapshot(trailing=0 if compacts else None), dict(self.model.keys)))
        if compacts:
            self.model.entries, self.moments = [], []

    def restart(self) -> None:
        self.cluster.restart()

    # Restores.

    def restore_state(self) -> None:
        prefix = self.rng.choice(PREFIXES)
        choices = [(f"--snapshot {file}", keys) for file, keys in self.backups[-2:]]
        for moment in self.rng.sample(self.moments, min(2, len(self.moments))):
            choices += [(f"--at {at(moment.second)}", moment.keys), (f"--revision {moment.revision}", moment.keys)]
        if choices:
            option, keys = self.rng.choice(choices)
            self._run(self._line(prefix, option), restorable(keys, prefix))

    def restore_deletion(self) -> None:
        model, prefix = self.model, self.rng.choice(PREFIXES)
        option, chosen = "", model.latest(prefix)
        wanted = model.restored_by_default(prefix)
        if model.entries and self.rng.random() < 0.5:
            first = last = self.rng.choice(model.entries[-10:]).revision
            option = f"--deletion {first}"
            if self.rng.random() < 0.3:
                last += self.rng.randrange(30)
                option += f" --through {last}"
            chosen = model.between(prefix, first, last)
            wanted = model.removed_by(prefix, chosen)
        if report := self._run(self._line(prefix, option), wanted):
            left_out = len(model.removed_by(prefix, chosen)) - len(wanted)
            assert (report["outdated"] or {"key_count": 0})["key_count"] == left_out
            self._check_others(prefix, chosen, report)

    def _check_others(self, prefix: bytes, chosen: set[int], report: dict[str, Any]) -> None:
        """The report has all other deletions in the part that was searched, and its command undoes them."""
        model, searched, others = self.model, report["searched"], report["other_deletions"]
        seen = model.seen_in(prefix, searched["first_revision"], searched["last_revision"])
        assert chosen <= seen
        assert (others["count"] if others else 0) == len(seen - chosen)
        if others and self.rng.random() < 0.3:
            words = others["undo"].split()
            first, last = (int(words[words.index(option) + 1]) for option in ("--deletion", "--through"))
            undone = model.between(prefix, first, last)
            assert seen <= undone
            self._run(others["undo"].removeprefix("raftctl "), model.removed_by(prefix, undone))
            assert model.removed_by(prefix, seen).keys() <= model.keys.keys()

    def _line(self, prefix: bytes, source: str) -> str:
        name = self.rng.choice([f"'{prefix.decode()}'", f"--hex '{prefix.hex()}'"])
        overwrite = self.rng.choice(["", "", "--overwrite --all"])
        return f"kv restore {name} {source} {overwrite} {self.rng.choice(['--yes', '--yes', '--dry-run'])} -o json"

    def _run(self, line: str, wanted: Keys) -> dict[str, Any]:
        """Run a restore, which must bring back these keys, and return its report."""
        done = self.cli(line)
        assert done.code == (0 if wanted else 3), (line, done.err)
        if not wanted:
            return {}
        counts = self.model.restore(wanted, overwrite="--overwrite" in line, dry_run="--dry-run" in line)
        assert {name: done.json[name] for name in counts} == counts, line
        assert ("other deletion" in done.err) == bool(done.json.get("other_deletions")), line
        return dict(done.json)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(RESTORE_SEEDS))
def test_every_restore_equals_the_model(
    logged: LoggedCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr("raftnode.machine.kv.plans.CHANGED_KEYS_MAX", BATCH_KEYS)
    monkeypatch.setattr("raftnode.machine.kv.txn.DELETED_KEYS_MAX", BATCH_KEYS)
    monkeypatch.setattr("raftctl.exports.deletion_search.GAP_MAX", (2, 0, 30)[seed % 3])
    monkeypatch.setattr("raftctl.exports.deletion_search.PART_ENTRIES", 16)
    story = Story(logged, cli, Random(seed))
    for _ in range(STEPS):
        story.step()
