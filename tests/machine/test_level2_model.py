"""The commands of feature level 2 against a plain dict, together with those of level 1 and with snapshots."""

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import rule

from raftnode.machine.kv.machine import KvMachine
from raftnode.wire.kv import (
    BadCommand,
    Clock,
    Condition,
    ConflictResult,
    CreateRevisionIs,
    Delete,
    Deleted,
    DeletePrefix,
    DeleteResult,
    Expire,
    GetKey,
    GetResult,
    Increment,
    IncrementResult,
    ModRevisionIs,
    Operation,
    Put,
    PutExpiring,
    PutResult,
    Renew,
    Transact,
    Transacted,
    ValueIs,
)
from tests.machine.kv_calls import apply
from tests.machine.kv_model import KEYS, REVISIONS, VALUES, KvComparison
from tests.support.scale import MODEL_EXAMPLES

TTLS = st.sampled_from([0, 1, 600_000, 600_001, 3_600_000])
SMALL = st.sampled_from([b"", b"0", b"41", b"text"])
CONDITIONS = st.one_of(
    st.builds(ValueIs, KEYS, st.none() | SMALL),
    st.builds(ModRevisionIs, KEYS, st.integers(0, 8)),
    st.builds(CreateRevisionIs, KEYS, st.integers(0, 8)),
)
OPERATIONS = st.lists(
    st.one_of(
        st.builds(GetKey, KEYS),
        st.builds(Put, KEYS, SMALL),
        st.builds(PutExpiring, KEYS, SMALL, TTLS),
        st.builds(Delete, KEYS),
        st.builds(Increment, KEYS, st.integers(-3, 3)),
    ),
    max_size=4,
    unique_by=lambda operation: (operation.key, isinstance(operation, GetKey)),
)


class LaterComparison(KvComparison):
    """Adds the commands of level 2 to the comparison."""

    def __init__(self) -> None:
        super().__init__()
        self.machine.raise_level(2)

    def store_for(self, index: int, key: bytes, value: bytes, ttl_ms: int) -> int:
        self.ttls.pop(key, None)
        previous = self.store(index, key, value)
        if ttl_ms:
            self.live(key, ttl_ms)
        return previous

    @rule(key=KEYS, value=VALUES, ttl_ms=TTLS, expected=REVISIONS)
    def put_expiring(self, key: bytes, value: bytes, ttl_ms: int, expected: int | None) -> None:
        index = self.next_index()
        result = apply(self.machine, index, PutExpiring(key, value, ttl_ms, expected))
        if self.holds(key, expected):
            assert result == PutResult(index, self.store_for(index, key, value, ttl_ms))
        else:
            assert isinstance(result, ConflictResult)
            assert result.current == self.model.get(key)

    @rule(keys=st.lists(KEYS, max_size=4), late=st.booleans())
    def expire(self, keys: list[bytes], late: bool) -> None:
        """A leader names keys that it knows. `late`: they were written again since."""
        index = self.next_index()
        named = [(key, self.model[key].mod_revision - late) for key in keys if key in self.model]
        over = {key for key, _ in named if not late and self.ttls.get(key, (0, 0))[1] <= self.clock}
        result = apply(self.machine, index, Expire(named))
        for key in dict.fromkeys(key for key, _ in named if key in over):
            self.remove(index, key)
        assert result == Deleted(self.revision, len(over), False)

    @rule(prefix=st.sampled_from([b"", b"a", b"a/", b"z"]), limit=st.integers(1, 3))
    def delete_prefix(self, prefix: bytes, limit: int) -> None:
        index = self.next_index()
        found = [key for key in sorted(self.model) if key.startswith(prefix)]
        result = apply(self.machine, index, DeletePrefix(prefix, limit))
        for key in found[:limit]:
            self.remove(index, key)
        assert result == Deleted(self.revision, len(found[:limit]), len(found) > limit)

    @rule(keys=st.lists(KEYS, max_size=3, unique=True), other=st.booleans())
    def renew(self, keys: list[bytes], other: bool) -> None:
        """`other`: the keys were deleted and created again since."""
        named = [(key, self.model[key].create_revision - other) for key in keys if key in self.model]
        assert apply(self.machine, self.next_index(), Renew(named)) == PutResult(self.revision)
        for key, _ in named:
            if key in self.ttls and not other:
                self.live(key, self.ttls[key][0])

    @rule(ms=st.sampled_from([-5, 0, 30_000, 60_000, 10**9]))
    def advance(self, ms: int) -> None:
        assert apply(self.machine, self.next_index(), Clock(ms)) == PutResult(self.revision)
        self.clock += min(max(ms, 0), 60_000)

    def condition_holds(self, condition: Condition) -> bool:
        record = self.model.get(condition.key)
        match condition:
            case ValueIs(value=value):
                return value == (None if record is None else record.value)
            case ModRevisionIs(revision=revision):
                return revision == (0 if record is None else record.mod_revision)
            case CreateRevisionIs(revision=revision):
                return revision == (0 if record is None else record.create_revision)

    @rule(when=st.lists(CONDITIONS, max_size=2), then=OPERATIONS, otherwise=OPERATIONS)
    def transact(self, when: list[Condition], then: list[Operation], otherwise: list[Operation]) -> None:
        index = self.next_index()
        held = all(map(self.condition_holds, when))
        operations = then if held else otherwise
        before, revision = dict(self.model), self.revision
        result = apply(self.machine, index, Transact(when, then, otherwise))
        numbers = [before[o.key].value for o in operations if isinstance(o, Increment) and o.key in before]
        reads = [before[o.key].value for o in operations if isinstance(o, GetKey) and o.key in before]
        if sum(map(len, reads)) > 65_000 or not all(n.removeprefix(b"-").isdigit() for n in numbers):
            # The invariants find that nothing has changed.
            assert isinstance(result, BadCommand)
            return
        writes = (
            o for o in operations if not isinstance(o, GetKey | Delete) or (type(o) is Delete and o.key in before)
        )
        at = index if any(writes) else revision
        results: list[PutResult | DeleteResult | IncrementResult | GetResult] = []
        for operation in operations:
            match operation:
                case GetKey(key=key):
                    results.append(GetResult(before.get(key), revision))
                case PutExpiring(key=key, value=value, ttl_ms=ttl_ms):
                    results.append(PutResult(at, self.store_for(index, key, value, ttl_ms)))
                case Put(key=key, value=value):
                    results.append(PutResult(at, self.store(index, key, value)))
                case Delete(key=key):
                    results.append(DeleteResult(at, key in before))
                    if key in before:
                        self.remove(index, key)
                case Increment(key=key, delta=delta):
                    number = int(before[key].value if key in before else b"0") + delta
                    self.store(index, key, str(number).encode())
                    results.append(IncrementResult(at, number))
        assert result == Transacted(at, held, results)


TestLaterComparison = LaterComparison.TestCase
TestLaterComparison.settings = settings(max_examples=MODEL_EXAMPLES, stateful_step_count=60, deadline=None)


def test_a_machine_of_level_1_does_what_that_of_0_1_0_does() -> None:
    """A later command is no command there: the answer, which sessions remember, is the same to the byte."""
    machine = KvMachine()
    apply(machine, 1, Put(b"k", b"v"))
    before = machine.digest()
    for command in (PutExpiring(b"k", b"", 5), Transact([], [Delete(b"k")]), DeletePrefix(b""), Expire([(b"k", 1)])):
        assert apply(machine, 2, command) == BadCommand("these bytes are not a key-value command")
    assert machine.digest() == before
