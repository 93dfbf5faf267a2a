"""A Machine behind its adapter: declarations, calls, exceptions, snapshots and versions."""

import dataclasses
import errno
import math
import uuid
from collections.abc import Callable, Iterator
from typing import Annotated, Any, ClassVar, Self

import msgspec
import pytest

from raftnode.core.errors import NotLeader, SerializationError
from raftnode.embedded import CommandFailed, Machine, MachineFailed, command
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.fields import ITEMS_AT_ONCE
from raftnode.embedded.results import RESULT_BYTES_MAX
from raftnode.embedded.values import Codec
from raftnode.machine.errors import StateNotSaved
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import CommandRefused, DigestedMachine, load_all
from raftnode.machine.sessions.machine import SessionMachine, encode_open_session, encode_write
from raftnode.machine.stream import CHUNK_BYTES, SLACK_BYTES
from raftnode.wire import kv
from raftnode.wire.calls import conflict
from tests.embedded.adapters import call, check, loaded
from tests.embedded.samples import One, Two


@dataclasses.dataclass
class Job:
    name: str
    tags: set[int]


@dataclasses.dataclass
class UrgentJob(Job):
    deadline: int


class Overdrawn(ValueError):
    def __init__(self, account: str, *, missing: int) -> None:
        super().__init__(f"{account} lacks {missing}")
        self.missing = missing


ERRORS: list[BaseException] = []


class Store(Machine):
    values: dict[str, int] = {}
    lists: dict[str, list[int]] = {}
    jobs: list[Job] = []
    total: float = 0.0

    @command
    def add(self, name: str, by: int = 1) -> int:
        self.values[name] = total = self.values.get(name, 0) + by
        return total

    @command
    def keep(self, name: str, /, items: list[int] = [1], *, more: int = 0) -> list[int]:  # noqa: B006
        self.lists[name] = items
        items.append(more)
        return items

    @command
    def submit(self, job: Job, weight: Annotated[float, msgspec.Meta(ge=0)] = 0.0) -> Job:
        self.jobs.append(job)
        return job

    @command
    def same(self, value: float | bytes, times: int = 1) -> float | bytes:
        return value * times

    @command
    def lie(self) -> int:
        return "text"

    @command
    def fail(self) -> None:
        self.total += 1
        raise ERRORS.pop()


@pytest.fixture
def store() -> Adapter[Store]:
    """At the feature level of version 0.2.0. test_values.py has the later one."""
    return Adapter(Store())


# Declarations.


async def waits(self) -> None: ...
def generates(self) -> list[int]:
    yield 1


def no_result(self, a: int): ...
def no_type(self, a) -> None: ...
def anything(self, a: Any) -> None: ...
def bare(self, a: dict) -> None: ...
def custom(self) -> complex: ...
def many(self, *a: int) -> None: ...
def wrong_default(self, a: int = "1") -> None: ...
def dump(self) -> None: ...


@pytest.mark.parametrize(
    "method", [waits, generates, no_result, no_type, anything, bare, custom, many, wrong_default, dump]
)
def test_a_method_that_cannot_be_a_command_is_refused_when_it_is_defined(method: Callable[..., Any]) -> None:
    with pytest.raises(TypeError, match=method.__name__):
        command(method)


@pytest.mark.parametrize(
    ("fields", "namespace", "words"),
    [
        ([("a", int)], {}, "needs a default"),
        ([("a", Any, 0)], {}, "field Bad.a"),
        ([("a", int, "0")], {}, "wrong default"),
        ([("a", "Missing", 0)], {}, "Missing"),
        ([("load", int, 0)], {}, "Machine uses that name"),
        ([], {"dump": lambda self: iter(())}, "both dump"),
        ([], {"machine_version": 0}, "machine_version"),
        ([], {"machine_previous": Store}, "drops the field values"),
        ([], {"machine_previous": Store, "machine_version": 3}, "cannot be Store version 1"),
    ],
)
def test_a_class_that_cannot_be_replicated_is_refused(fields: list, namespace: dict, words: str) -> None:
    cls = msgspec.defstruct("Bad", fields, bases=(Machine,), namespace=namespace, module=__name__)
    with pytest.raises(TypeError, match=words):
        Adapter(cls(1) if words == "needs a default" else cls())


def test_a_machine_must_be_new() -> None:
    with pytest.raises(ValueError, match="same state"):
        Adapter(Store(values={"a": 1}))
    with pytest.raises(TypeError, match="instance"):
        Adapter(Store)


# Calls.


@pytest.mark.parametrize(
    ("method", "args", "kwargs"),
    [
        (Store.add, (), {}),
        (Store.add, (1,), {}),
        (Store.add, ("a", True), {}),
        (Store.add, ("a", 1.0), {}),
        (Store.add, ("a", 2**64), {}),
        (Store.add, ("\udc80",), {}),
        (Store.add, (uuid.UUID(int=1),), {}),
        (Store.add, ("a", 1, 2), {}),
        (Store.add, ("a",), {"name": "b"}),
        (Store.add, ("a",), {"other": 1}),
        (Store.keep, ("a", {1, 2}), {}),
        (Store.submit, (UrgentJob("a", set(), 1),), {}),
        (Store.submit, ({"name": "a", "tags": []},), {}),
        (Store.submit, (Job("a", set()), -1.0), {}),
        (Store().add, ("a",), {}),
        (Store.dump, (), {}),
        (Store.upgrade, (2,), {}),
    ],
)
def test_a_call_that_does_not_fit_never_becomes_bytes(store: Adapter, method: Any, args: tuple, kwargs: dict) -> None:
    with pytest.raises(TypeError):
        store.encode(method, args, kwargs)


def test_the_state_shares_nothing_with_arguments_defaults_or_results(store: Adapter[Store]) -> None:
    items = [5]
    call(store, Store.keep, "a", items, more=6).append(7)
    assert (call(store, Store.keep, "b"), call(store, Store.keep, "c", items=(2,))) == ([1, 0], [2, 0])
    assert call(store, Store.keep, "d") == [1, 0]
    assert (items, store.machine.lists["a"]) == ([5], [5, 6])


def test_results_have_their_declared_types(store: Adapter) -> None:
    assert call(store, Store.submit, Job("a", {1})) == Job("a", {1})
    assert repr(call(store, Store.same, 1)) == "1.0"
    assert math.isnan(call(store, Store.same, math.nan))


def test_a_result_that_cannot_travel_says_that_the_command_was_applied(store: Adapter) -> None:
    call(store, Store.add, "a", 2**64 - 1)
    for method, *args in [(Store.lie,), (Store.add, "a"), (Store.same, b"x", RESULT_BYTES_MAX)]:
        with pytest.raises(CommandFailed, match="was applied"):
            call(store, method, *args)


def test_a_repeated_request_gets_its_first_result_also_after_a_snapshot(store: Adapter) -> None:
    write = encode_write(1, 1, 0, store.encode(Store.add, ("a",), {}))
    first, second = SessionMachine(store), SessionMachine(other := Adapter(Store()))
    first.apply(1, encode_open_session())
    first.apply(2, write)
    second.restore(first.snapshot())
    assert other.decode(Store.add, second.apply(3, write).result) == 1
    assert other.machine.values == {"a": 1}


@pytest.mark.parametrize("calls_before", [0, 1])
def test_bytes_that_are_no_call_change_nothing(store: Adapter, calls_before: int) -> None:
    good = store.encode(Store.add, ("a",), {})
    name, version, shape, *_ = msgspec.msgpack.decode(good)
    for _ in range(calls_before):
        store.apply(1, good)
    wrong = [(name, version, shape, 1, {"name": 1}), (name, version, shape + 1, 1, {"name": "a"}), None]
    wrong += [("dump", 1, 0, 0, {}), ("upgrade", 9, 0, 1, {"machine": "Other"}), ("nothing", 9, 0, 0, {})]
    for data in [b"", good[:-1], b"\x91" * 9999, kv.encode(kv.Put(b"k", b"v")), *map(msgspec.msgpack.encode, wrong)]:
        with pytest.raises(CommandRefused):
            check(store, data)
        if calls_before or b"nothing" not in data:  # The first call of a later version is a valid one.
            with pytest.raises(CommandRefused):
                store.decode(Store.add, store.apply(2, data))
    assert call(store, Store.add, "a") == calls_before + 1


def test_a_call_is_described_as_it_was_written(store: Adapter) -> None:
    def described(method: Any, *args: object, **kwargs: object) -> str:
        return store.describe(store.encode(method, args, kwargs))

    assert described(Store.add, "visits") == 'add "visits"'
    assert described(Store.add, "\x1b\u202eé", by=2) == r'add "\u001b\u202eé" by=2'
    assert described(Store.submit, Job("a", {2, 1})) == 'submit {"name": "a", "tags": [1, 2]}'
    assert described(Store.same, bytes(5000)) == "same (5003 bytes)"
    assert described(Store.upgrade) == "upgrade to version 1"


# Exceptions.


@pytest.mark.parametrize(
    "error",
    [
        KeyError(("a", 1)),
        Exception("plain"),
        Overdrawn("a", missing=3),
        PermissionError("not the owner"),
        UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"),
    ],
    ids=repr,
)
def test_an_exception_reaches_the_caller_and_earlier_changes_remain(store: Adapter[Store], error: Exception) -> None:
    ERRORS.append(error)
    result = store.apply(1, store.encode(Store.fail, (), {}))
    with pytest.raises(type(error)) as raised:
        Adapter(Store()).decode(Store.fail, result)
    assert (type(raised.value), str(raised.value), vars(raised.value)) == (type(error), str(error), vars(error))
    assert store.machine.total == 1


def test_an_unknown_class_arrives_as_its_base(store: Adapter) -> None:
    ERRORS.append(Overdrawn("a", missing=3))
    result = store.apply(1, store.encode(Store.fail, (), {})).replace(b"Overdrawn", b"Elsewhere")
    with pytest.raises(ValueError, match="a lacks 3") as raised:
        store.decode(Store.fail, result)
    assert type(raised.value) is ValueError


@pytest.mark.parametrize("error", [NotLeader(), CommandRefused("no"), StopIteration()], ids=repr)
def test_an_exception_that_would_mislead_the_caller_is_wrapped(store: Adapter, error: Exception) -> None:
    ERRORS.append(error)
    with pytest.raises(CommandFailed, match=type(error).__name__):
        call(store, Store.fail)


@pytest.mark.parametrize(
    "error", [MemoryError(), RecursionError(), OSError(errno.EPIPE, "pipe"), KeyboardInterrupt()], ids=repr
)
def test_an_error_of_one_process_stops_its_machine_for_good(store: Adapter, error: BaseException) -> None:
    ERRORS.append(error)
    with pytest.raises(MachineFailed if isinstance(error, Exception) else KeyboardInterrupt):
        call(store, Store.fail)
    with pytest.raises(MachineFailed, match=r"entry 1 \(fail\)"):
        call(store, Store.add, "a")
    with pytest.raises(MachineFailed):
        store.snapshot()


# Snapshots.


def test_a_snapshot_shows_its_moment_and_keeps_the_order_of_a_dictionary(store: Adapter[Store]) -> None:
    call(store, Store.keep, "a")
    store.machine.values.update({str(-number): number for number in range(2 * ITEMS_AT_ONCE + 1)})
    before, snapshot = repr(store.machine), store.snapshot()
    call(store, Store.add, "0")
    store.machine.lists["a"].append(9)
    data = b"".join(snapshot)
    assert repr(loaded((data[start : start + 777] for start in range(0, len(data), 777)), Store).machine) == before


@dataclasses.dataclass(frozen=True)
class Sealed[T]:
    item: T


class Packed[T](msgspec.Struct, frozen=True):
    item: T


def test_only_items_that_cannot_change_are_saved_while_commands_go_on() -> None:
    items = [Sealed[int], Packed[int], Sealed[list[int]], Packed[list[int]], Job]
    assert [Codec(dict[str, item], "it").is_flat for item in items] == [True, True, False, False, False]


def test_equal_states_have_equal_digests_whatever_their_history(store: Adapter[Store]) -> None:
    call(store, Store.submit, Job("a", {0, 8}))
    other = loaded(store.snapshot(), Store)
    other.machine.jobs[0].tags, other.machine.total = {8, 0}, 0
    assert list(other.machine.jobs[0].tags) != list(store.machine.jobs[0].tags)
    assert isinstance(other, DigestedMachine)
    assert list(other.digest_input()) == list(store.digest_input())
    call(other, Store.add, "a")
    assert other.digest() != store.digest()


@pytest.mark.parametrize("wrong", [{"lists": {"a": (1,)}}, {"values": {"a": "1"}}, {"values": {"a": 2**64}}])
def test_a_state_that_would_not_load_as_it_is_is_not_saved(store: Adapter, wrong: dict) -> None:
    call(store, Store.add, "b")
    ((name, value),) = wrong.items()
    getattr(store.machine, name).update(value)
    snapshot = store.snapshot()
    with pytest.raises(StateNotSaved, match=f"the field {name}"):
        list(snapshot)
    assert call(store, Store.add, "b") == 2


def test_a_snapshot_that_is_cut_off_leaves_the_state(store: Adapter[Store]) -> None:
    call(store, Store.add, "a")
    chunks = list(store.snapshot())
    call(store, Store.add, "a")
    for wrong in (chunks[:-1], chunks[1:], chunks[:1] + chunks[2:], chunks + chunks[-1:], []):
        with pytest.raises(SerializationError):
            load_all(store.loader(), wrong)
    assert store.machine.values == {"a": 2}


class Blobs(Machine):
    blobs: list[bytes] = []

    @command
    def put(self, size: int) -> None:
        self.blobs.append(bytes(size))

    def dump(self) -> Iterator[bytes]:
        yield from self.blobs

    def load(self, piece: bytes) -> None:
        self.blobs.append(piece)


class CopiedBlobs(Blobs):
    def frozen_copy(self) -> Self:
        return type(self)(self.blobs.copy())


@pytest.mark.parametrize("cls", [Blobs, CopiedBlobs])
def test_own_pieces_return_whole_and_show_their_moment(cls: type[Blobs]) -> None:
    adapter, sizes = Adapter(cls()), [1, 0, 3 * CHUNK_BYTES, CHUNK_BYTES + 1]
    for size in sizes:
        call(adapter, cls.put, size)
    snapshot, digest = adapter.snapshot(), adapter.digest_input()
    chunks = [next(snapshot), next(snapshot)]
    call(adapter, cls.put, 5)
    chunks += snapshot
    assert list(digest) == chunks
    assert max(map(len, chunks)) <= CHUNK_BYTES + SLACK_BYTES
    assert [len(blob) for blob in loaded(iter(chunks), cls).machine.blobs] == sizes


# Versions.


class Edited(One):
    machine_name = "Counters"
    more: int = 0


class TwoAlone(Two):
    machine_name, machine_version = "Counters", 2


def test_two_versions_stay_equal_until_the_upgrade_stops_the_older_one() -> None:
    old, new = Adapter(One()), Adapter(Two())
    for data in (old.encode(One.add, ("a",), {}), new.encode(Two.add, ("a",), {}), new.encode(Two.clear, (), {})):
        assert old.apply(1, data) == new.apply(1, data)
    with pytest.raises(CommandRefused, match="apply the command upgrade"):
        call(new, Two.clear)
    assert list(old.snapshot()) == list(new.snapshot())
    assert (new.machine, loaded(old.snapshot(), Two).machine) == (Two({"a": 2}), Two({"a": 2}))
    assert [call(new, Two.upgrade), call(new, Two.add, "a"), call(new, Two.upgrade)] == [2, 12, 2]
    assert loaded(new.snapshot(), TwoAlone).machine.calls == 1
    upgrade = new.encode(Two.upgrade, (), {})
    with pytest.raises(CommandRefused):
        check(old, upgrade)
    with pytest.raises(MachineFailed, match=r"runs Counters version 2, and this program has Counters version 1"):
        old.apply(7, upgrade)


def test_the_first_call_decides_the_version_of_a_new_cluster() -> None:
    new = Adapter(Two())
    assert call(loaded(Adapter(One()).snapshot(), Two), Two.add, "a") == 10
    with pytest.raises(MachineFailed):
        Adapter(One()).apply(1, new.encode(Two.add, ("a",), {}))
    with pytest.raises(MachineFailed):
        Adapter(TwoAlone()).apply(1, Adapter(One()).encode(One.add, ("a",), {}))


def test_a_leader_asks_before_it_switches_the_version() -> None:
    new = Adapter(Two())
    new.obstacle = lambda version: f"b lacks version {version}" if version > 1 else None
    with pytest.raises(CommandRefused, match="b lacks version 2"):
        call(new, Two.add, "a")
    new.apply(1, Adapter(One()).encode(One.add, ("a",), {}))
    assert call(new, Two.add, "a") == 2
    with pytest.raises(CommandRefused, match="b lacks version 2"):
        call(new, Two.upgrade)


@pytest.mark.parametrize(("cls", "words"), [(Store, "Store version 1"), (Edited, "differ"), (TwoAlone, "version 2")])
def test_another_machine_and_its_snapshot_are_refused_with_both_names(cls: type[Machine], words: str) -> None:
    old = Adapter(One())
    call(old, One.add, "a")
    assert conflict(old.id, Adapter(Two()).id, "b") is conflict(Adapter(Two()).id, old.id, "b") is None
    assert words in conflict(old.id, Adapter(cls()).id, "b")
    with pytest.raises(SerializationError, match=f"the snapshot has the machine Counters version 1, .*{words}"):
        loaded(old.snapshot(), cls)


def test_a_container_without_an_annotation_is_refused() -> None:
    """It is no field, so a restart from a snapshot would lose what commands have put into it."""

    class Constant(Machine):
        prices: ClassVar[dict[str, int]] = {"a": 1}
        SIZES = {"a": 1}

    class Forgetful(Constant):
        seats = {}

    Adapter(Constant())
    with pytest.raises(TypeError, match=r"Forgetful\.seats needs an annotation"):
        Adapter(Forgetful())


def test_a_snapshot_of_the_key_value_store_is_refused() -> None:
    with pytest.raises(SerializationError, match=r"has the key-value store, .* Store version 1"):
        loaded(KvMachine().snapshot(), Store)


def test_the_formats_stay_as_they_are(store: Adapter) -> None:
    """Stored logs and snapshots hold these numbers. If a shape changes, programs refuse their own data."""
    assert store.id.shapes == (2332353342,)
    assert msgspec.msgpack.decode(store.encode(Store.add, ("a",), {})) == ["add", 1, 1034585562, 1, {"name": "a"}]
