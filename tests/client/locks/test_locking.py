"""Locks over scripted nodes: who gets one, how it is kept, and how its holder learns that it is lost."""

import itertools
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import BlockingNetwork, run
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.errors import NotAllowed
from raftnode.client.locks.contender import Contender
from raftnode.client.locks.key_contender import KeyContender
from raftnode.client.locks.lease import LeaseTime, now
from raftnode.client.locks.renewer import HeldKey, LeaseRenewer, write_as_holder
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.support.fake_node import HANG_UP, SILENCE, FakeCluster, Reply
from tests.support.shared_machine import SharedMachine

KEY = b"cron/report"
SOON = 0.5


@pytest.fixture
def nodes() -> Iterator[FakeCluster]:
    with FakeCluster(level=2) as found:
        yield found


@pytest.fixture
def dispatcher(nodes: FakeCluster) -> Iterator[Dispatcher]:
    network = BlockingNetwork(ClusterGuard())
    yield Dispatcher(nodes.endpoints.split(","), network, explain_s=0)
    network.close()


def contender(dispatcher: Dispatcher, value: bytes = b"h1", *, ttl: float = 30, slots: int = 1) -> Contender:
    return Contender(dispatcher, KEY, value, ttl=ttl, grace=ttl / 10, slots=slots)


def acquire(dispatcher: Dispatcher, ttl: float = 30) -> HeldKey:
    held = run(contender(dispatcher, ttl=ttl).attempt(Deadline(5)))
    assert held is not None
    return held


def delete(nodes: FakeCluster, key: bytes) -> None:
    nodes.machine.apply(nodes.append(b"", "another client"), kv.encode(kv.Delete(key)))


@pytest.fixture
def without_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let every contender behave as that of a semaphore whose keys are too long for a queue."""
    monkeypatch.setattr("raftnode.client.locks.contender.slots_over_limit", lambda key, slots: "too long")


def after(nodes: FakeCluster, kind: type, count: int) -> threading.Event:
    """Return an event that is set when the nodes get the next request of this kind, for the `count`th time."""
    event = threading.Event()
    got: list[Any] = []

    def interfere(_node: int, request: Any) -> None:
        got.extend([request] if isinstance(request, kind) else [])
        if len(got) >= count:
            event.set()

    nodes.interfere = interfere
    return event


def test_a_lock_has_one_holder(nodes: FakeCluster, dispatcher: Dispatcher) -> None:
    """The token is the revision that created the key. The other client learns who has it."""
    held = acquire(dispatcher)
    record = nodes.machine.record(KEY)
    assert record is not None
    assert (held.key, held.token) == (KEY, record.create_revision)
    assert nodes.ttl_ms(KEY) == 30_000
    other = contender(dispatcher, b"h2")
    assert run(other.attempt(Deadline(5))) is None
    assert other.taken[KEY].value == b"h1"
    assert nodes.count(wire.KeepAlive) == 0


def test_each_slot_has_one_holder(dispatcher: Dispatcher) -> None:
    attempts = [run(contender(dispatcher, slots=2).attempt(Deadline(5))) for _ in range(3)]
    assert [held and held.key for held in attempts] == [KEY + b"/1", KEY + b"/2", None]


@pytest.mark.parametrize("wait", [0, 0.01])
@pytest.mark.parametrize("counts", [(2, 2, 1), (1, 2, 2), (2, 1, 2)])
def test_contenders_with_one_and_two_slots_share_two_slots(
    dispatcher: Dispatcher, counts: tuple[int, ...], wait: float
) -> None:
    held = [run(contender(dispatcher, slots=slots).acquire(wait, 5)) for slots in counts]
    assert [each is not None for each in held] == [True, True, False]


@pytest.mark.parametrize("wait", [0, 0.01])
@pytest.mark.parametrize("kind", [KeyContender, Contender], ids=["keep", "lock"])
@pytest.mark.parametrize(("others", "slots"), [((KEY + b"/1", KEY + b"/2"), 1), ((KEY,), 2)])
def test_unrelated_keys_take_no_slot(
    dispatcher: Dispatcher, kind: type[KeyContender], others: tuple[bytes, ...], slots: int, wait: float
) -> None:
    """Only a lock on KEY itself is related."""
    for key in others:
        assert run(kind(dispatcher, key, b"", ttl=30, grace=0).acquire(0, 5))
    held = [run(contender(dispatcher, slots=slots).acquire(wait, 5)) for _ in range(3)]
    assert sum(each is not None for each in held) == (1 if kind is Contender else slots)


@pytest.mark.parametrize("wait", [0, 5])
def test_a_semaphore_that_is_too_large_for_a_queue_works_without(
    nodes: FakeCluster, dispatcher: Dispatcher, wait: float
) -> None:
    key = b"k" * 2000
    held = [run(Contender(dispatcher, key, b"", ttl=30, grace=1, slots=1000).acquire(wait, 5)) for _ in range(2)]
    assert [each and each.key for each in held] == [key + b"/1", key + b"/2"]
    assert nodes.count(wire.AwaitLock) == 0


def test_slots_work_if_their_keys_are_too_long_for_a_queue(
    nodes: FakeCluster, dispatcher: Dispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftnode.wire.slots.SLOT_KEYS_BYTES_MAX", len(KEY))
    attempts = [run(contender(dispatcher, slots=2).acquire(wait, 5)) for wait in (0.01, 0, 0.01)]
    assert [held and held.key for held in attempts] == [KEY + b"/1", KEY + b"/2", None]
    assert nodes.count(wire.AwaitLock) == 0


def test_a_waiter_writes_only_when_it_is_its_turn(nodes: FakeCluster, dispatcher: Dispatcher) -> None:
    acquire(dispatcher)
    other = contender(dispatcher)
    other.on_taken = lambda: delete(nodes, KEY)
    assert run(other.acquire(30, 5)) is not None
    assert nodes.count(wire.Write) == 2


def test_a_full_disk_does_not_end_a_wait(
    nodes: FakeCluster, dispatcher: Dispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftnode.client.locks.key_contender.LOCK_RETRY_S", 0.01)
    acquire(dispatcher)
    other = contender(dispatcher)
    other.on_taken = lambda: delete(nodes, KEY)
    failures = [wire.Failed(0, wire.ErrorCode.NO_SPACE, "full")]
    nodes.interfere = lambda _node, request: failures.pop() if failures and isinstance(request, wire.Write) else None
    assert run(other.acquire(30, 5)) is not None
    assert not failures


def test_a_repeated_acquisition_is_renewed_before_it_counts(nodes: FakeCluster, dispatcher: Dispatcher) -> None:
    """The session gives the first answer again, even if the key has ended in the meantime."""
    lost: list[Any] = []

    def lose_the_first_answer(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Write) and not lost:
            lost.append(nodes._answer(node, request))
            nodes.expire(KEY)
            return HANG_UP
        return None

    nodes.interfere = lose_the_first_answer
    held = acquire(dispatcher)
    record = nodes.machine.record(KEY)
    assert record is not None
    assert held.token == record.create_revision > lost[0].index
    assert nodes.count(wire.KeepAlive) == 1


def test_the_retry_of_another_call_does_not_delay_an_acquisition(nodes: FakeCluster, dispatcher: Dispatcher) -> None:
    nodes.interfere = lambda _node, _request: dispatcher.network.guard.stats.repeats("another call")
    acquire(dispatcher)
    assert nodes.count(wire.KeepAlive) == 0


def test_an_acquisition_with_a_late_answer_is_renewed_before_it_counts(
    nodes: FakeCluster, dispatcher: Dispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Less than the grace period and a third of the TTL are left, so the next renewal might come too late."""
    clock = [now()]
    monkeypatch.setattr("raftnode.client.locks.key_contender.now", lambda: clock[0])

    def be_late(_node: int, request: Any) -> None:
        clock[0] += 20 if isinstance(request, wire.Write) else 0

    nodes.interfere = be_late
    held = acquire(dispatcher)
    assert nodes.count(wire.KeepAlive) == 1
    assert held.lease.until == clock[0] + 28.5


def test_a_wait_ends_with_the_deletion_of_this_key_only(nodes: FakeCluster, dispatcher: Dispatcher) -> None:
    """Another key begins in the same way. What happened before the refusal does not count either."""
    held = acquire(dispatcher)
    delete(nodes, KEY)
    again = acquire(dispatcher)
    assert again.token > held.token
    other = contender(dispatcher)
    assert run(other.attempt(Deadline(5))) is None
    nodes.machine.apply(nodes.append(b"", "put"), kv.encode(kv.Put(KEY + b"-2", b"")))
    delete(nodes, KEY + b"-2")
    assert not run(other.wait(Deadline(0.2)))
    deadline = Deadline(60)
    threading.Timer(0.05, delete, (nodes, KEY)).start()
    assert run(other.wait(deadline))
    assert run(other.attempt(Deadline(5))) is not None
    assert deadline.elapsed < 30


def test_a_missed_deletion_is_found(
    nodes: FakeCluster, dispatcher: Dispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A wait does not depend on the changes alone."""
    monkeypatch.setattr("raftnode.client.locks.key_contender.LONG_POLL_S", 0.1)
    acquire(dispatcher)
    other = contender(dispatcher)
    assert run(other.attempt(Deadline(5))) is None
    nodes.interfere = lambda _node, request: SILENCE if isinstance(request, wire.Watch) else None
    delete(nodes, KEY)
    assert run(other.wait(Deadline(60)))
    assert run(other.attempt(Deadline(5))) is not None


@pytest.fixture
def renewer(dispatcher: Dispatcher) -> Iterator[LeaseRenewer]:
    """Renews in a thread, which has ended at the end of the test."""
    found = LeaseRenewer(dispatcher)
    yield found
    for held in list(found._held):
        found.remove(held)
    dispatcher.network.close()  # type: ignore[attr-defined]  # that of the fixture


def keep(renewer: LeaseRenewer, *keys: HeldKey) -> threading.Thread:
    thread = threading.Thread(target=lambda: run(renewer.run()))
    assert all(renewer.add(held) for held in keys)
    thread.start()
    return thread


def test_a_held_key_is_renewed(
    nodes: FakeCluster, dispatcher: Dispatcher, renewer: LeaseRenewer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One request renews all keys. The thread ends when the last key is released."""
    monkeypatch.setattr("raftnode.client.locks.renewer.EXISTENCE_CHECK_S", 0.01)
    keys = [run(contender(dispatcher, slots=2).attempt(Deadline(5))) for _ in range(2)]
    assert keys[0] is not None
    assert keys[1] is not None
    renewed = after(nodes, wire.KeepAlive, 4)
    thread = keep(renewer, keys[0], keys[1])
    assert renewed.wait(10)
    assert not keys[0].lease.is_lost(now())
    assert not keys[1].lease.is_lost(now())
    asked = [
        request for node in nodes.nodes.values() for request in node.requests if isinstance(request, wire.KeepAlive)
    ]
    assert {key for key, _ in asked[-1].keys} == {KEY + b"/1", KEY + b"/2"}
    renewer.remove(keys[0])
    renewer.remove(keys[1])
    thread.join(10)
    assert not thread.is_alive()


def test_a_key_that_somebody_deletes_is_lost_at_once(
    nodes: FakeCluster, dispatcher: Dispatcher, renewer: LeaseRenewer
) -> None:
    """Long before the next renewal, even if another holder has it by then."""
    held = acquire(dispatcher)
    watched = after(nodes, wire.Watch, 1)
    thread = keep(renewer, held)
    assert watched.wait(10)
    delete(nodes, KEY)
    acquire(dispatcher)
    thread.join(10)
    assert not thread.is_alive()
    assert held.lease.is_lost(now())


@pytest.mark.long
def test_a_silent_leader_does_not_cost_the_lock(
    nodes: FakeCluster, dispatcher: Dispatcher, renewer: LeaseRenewer
) -> None:
    """A renewal waits for one node for a twelfth of the TTL, and then asks the next."""
    held = acquire(dispatcher, ttl=3)
    first, nodes.leader = nodes.leader, 2
    answered = threading.Event()

    def interfere(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Watch) and held.lease.renew_at > first_renewal:
            answered.set()
        return SILENCE if node == first else None

    first_renewal = held.lease.renew_at
    nodes.interfere = interfere
    keep(renewer, held)
    assert answered.wait(10)
    assert not held.lease.is_lost(now())


def test_without_an_answer_the_lock_is_lost_in_time(
    nodes: FakeCluster, dispatcher: Dispatcher, renewer: LeaseRenewer
) -> None:
    held = acquire(dispatcher, ttl=0.6)
    nodes.leader = 0
    thread = keep(renewer, held)
    thread.join(10)
    assert not thread.is_alive()
    assert renewer.failure is not None
    assert held.lease.is_lost(now())


def test_only_the_holder_can_write(nodes: FakeCluster, dispatcher: Dispatcher) -> None:
    """A late release must not delete the key of the next holder."""
    held = acquire(dispatcher)
    assert run(write_as_holder(dispatcher, held, [kv.Put(b"report/last", b"ok")], Deadline(5))).held
    nodes.expire(KEY)
    again = acquire(dispatcher)
    assert not run(write_as_holder(dispatcher, held, [kv.Delete(KEY)], Deadline(5))).held
    record = nodes.machine.record(KEY)
    assert record is not None
    assert record.create_revision == again.token


def test_a_longer_key_is_another_lock(nodes: FakeCluster, dispatcher: Dispatcher) -> None:
    """It neither keeps a contender waiting, nor ends its wait, although the watch of the lock sees it (etcd#6278)."""
    longer = KEY + b"s"
    nodes.machine.apply(nodes.append(b"", "another client"), kv.encode(kv.PutExpiring(longer, b"h2", 30_000)))
    acquire(dispatcher)
    other = contender(dispatcher)
    assert run(other.attempt(Deadline(5))) is None
    delete(nodes, longer)
    assert not run(other.wait(Deadline(0.1)))


@pytest.mark.usefixtures("without_queue")
def test_a_wait_for_a_key_that_is_older_than_the_history_writes_nothing(
    nodes: FakeCluster, dispatcher: Dispatcher
) -> None:
    """Every watch from the key's revision has a gap. If that meant "try again", waiting would fill the log."""
    nodes.machine = SharedMachine(changes_max=2)
    nodes.machine.raise_level(2)
    acquire(dispatcher)
    for _ in range(5):
        nodes.machine.apply(nodes.append(b"", "put"), kv.encode(kv.Put(b"other", b"")))
    assert run(contender(dispatcher).acquire(0.2, 5)) is None
    assert nodes.count(wire.Write) == 2
    assert nodes.count(wire.Watch) <= 3


@pytest.mark.parametrize("has_queue", [True, False])
def test_an_outage_does_not_prolong_a_wait(
    nodes: FakeCluster,
    dispatcher: Dispatcher,
    monkeypatch: pytest.MonkeyPatch,
    request: pytest.FixtureRequest,
    has_queue: bool,
) -> None:
    """The key is free, but no leader takes the write. The timeout is only for the first answer."""
    monkeypatch.setattr("raftnode.client.locks.key_contender.LAST_TRY_S", 0.05)
    monkeypatch.setattr("raftnode.client.locks.contender.LAST_TRY_S", 0.05)
    if not has_queue:
        request.getfixturevalue("without_queue")
    acquire(dispatcher)
    other = contender(dispatcher)
    assert run(other.acquire(0, 5)) is None
    delete(nodes, KEY)
    nodes.leader = 0
    timeout = Deadline(20)
    assert run(other.acquire(0.1, timeout.seconds)) is None
    assert not timeout.passed
    assert (other.failure is None) == has_queue, "only a watch shows that the last holder is gone"
    nodes.leader = 1
    assert run(other.acquire(30, 5)) is not None


def test_a_wait_goes_on_after_an_attempt_with_an_unknown_outcome(
    nodes: FakeCluster, dispatcher: Dispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftnode.client.locks.key_contender.LOCK_RETRY_S", 0.01)
    acquire(dispatcher)
    other = contender(dispatcher)
    assert run(other.acquire(0, 5)) is None
    delete(nodes, KEY)
    failures = [wire.Failed(0, wire.ErrorCode.INTERNAL, "broken")]
    nodes.interfere = lambda _node, request: failures.pop() if failures and isinstance(request, wire.Write) else None
    assert run(other.acquire(30, 5)) is not None


def test_a_failed_acquisition_leaves_no_key(nodes: FakeCluster, dispatcher: Dispatcher) -> None:
    """The key was created, but the renewal that must follow a repetition fails."""

    def interfere(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.KeepAlive):
            return wire.Failed(0, wire.ErrorCode.DENIED, "no")
        return HANG_UP if isinstance(request, wire.Write) and nodes.count(wire.Write) == 1 else None

    nodes.interfere = interfere
    with pytest.raises(NotAllowed):
        run(contender(dispatcher).acquire(0, 5))
    assert nodes.machine.record(KEY) is None


def test_a_tiny_ttl_does_not_become_none(nodes: FakeCluster, dispatcher: Dispatcher) -> None:
    """The key would stay for ever."""
    refusal = wire.Failed(0, wire.ErrorCode.DENIED, "no")
    nodes.interfere = lambda _node, request: refusal if isinstance(request, wire.KeepAlive) else None
    with pytest.raises(NotAllowed):
        run(contender(dispatcher, ttl=1e-6).attempt(Deadline(5)))
    assert nodes.ttl_ms(KEY) == 1


@pytest.mark.long
def test_renewals_go_on_if_the_watch_is_refused(
    nodes: FakeCluster, dispatcher: Dispatcher, renewer: LeaseRenewer
) -> None:
    held = acquire(dispatcher, ttl=600)
    renewed = threading.Event()

    def interfere(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.KeepAlive):
            renewed.set()
        return wire.Failed(0, wire.ErrorCode.DENIED, "no") if isinstance(request, wire.Watch) else None

    nodes.interfere = interfere
    keep(renewer, held)
    assert renewed.wait(10)


@pytest.mark.long
def test_the_deletion_of_any_of_several_keys_is_noticed(
    nodes: FakeCluster, dispatcher: Dispatcher, renewer: LeaseRenewer
) -> None:
    """Long before its renewal. The second key is added while the first is watched."""
    first, second = (run(contender(dispatcher, ttl=600, slots=2).attempt(Deadline(5))) for _ in range(2))
    assert first is not None
    assert second is not None
    lost, watched = threading.Event(), after(nodes, wire.Watch, 1)
    second.on_lost = lost.set
    keep(renewer, first)
    assert watched.wait(10)
    assert not renewer.add(second)
    delete(nodes, second.key)
    assert lost.wait(10)
    assert second.lease.is_lost(now())
    assert not first.lease.is_lost(now())


def test_a_shorter_ttl_that_somebody_sets_is_noticed(
    nodes: FakeCluster, dispatcher: Dispatcher, renewer: LeaseRenewer
) -> None:
    held = acquire(dispatcher, ttl=600)
    nodes.machine.apply(nodes.append(b"", "put"), kv.encode(kv.PutExpiring(KEY, b"", 60_000)))
    watched_again = after(nodes, wire.Watch, 2)
    keep(renewer, held)
    assert watched_again.wait(10)
    assert held.lease.until < now() + 60


def test_a_keeper_can_run_again_after_any_exception(
    dispatcher: Dispatcher, renewer: LeaseRenewer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And a caller that was interrupted before it started `run()` does not keep the next one from it."""
    monkeypatch.setattr(dispatcher, "call", lambda *_: 1 / 0)
    assert renewer.add(HeldKey(b"a", 1, LeaseTime(30, 5, now() - 10)))
    assert renewer.add(HeldKey(b"b", 2, LeaseTime(30, 5, now())))
    with pytest.raises(ZeroDivisionError):
        run(renewer.run())
    assert renewer.add(HeldKey(b"c", 3, LeaseTime(30, 5, now())))


@pytest.mark.parametrize(("keys", "key_bytes", "requests"), [(3000, 8, 3), (48, 65536, 3)])
def test_many_keys_need_few_requests_and_little_work(
    nodes: FakeCluster,
    renewer: LeaseRenewer,
    monkeypatch: pytest.MonkeyPatch,
    keys: int,
    key_bytes: int,
    requests: int,
) -> None:
    """A request fits into a frame, and the keeper looks at each key only a few times. These keys do not exist."""
    looks = itertools.count()
    monkeypatch.setattr("raftnode.client.locks.renewer.now", lambda: 100.0 + 0 * next(looks))
    for number in range(keys):
        renewer.add(HeldKey(b"%0*d" % (key_bytes, number), 1, LeaseTime(600, 5, -101.0)))
    run(renewer.run())
    assert nodes.count(wire.KeepAlive) == requests
    assert next(looks) < 5 * keys
