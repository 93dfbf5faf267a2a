"""The leader offers a lock to its waiters in the order of their arrival, and never offers a slot too many."""

import random
import tracemalloc

import pytest

from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.client import ErrorCode, LockTurn
from tests.replica.access import denied, join
from tests.replica.locks import ask, lock, machine_of
from tests.support.replicas import Client, Cluster, failed

KEY = b"lock"
TTL_MS = 600_000


class Waiter:
    """Asks again whenever a request ends without an offer, as the client library does, while it `is_alive`."""

    def __init__(self, cluster: Cluster, client: Client, slots: int = 1) -> None:
        self.cluster, self.client, self.slots = cluster, client, slots
        self.is_alive = True
        self.turn = LockTurn(0, (0, 0), [])
        self.failure = None
        client.on_answer = self._take
        self.ask(wait_ms=0)
        cluster.run_until(lambda: self.turn.id != 0, 5, "the first answer")

    def ask(self, wait_ms: int = 1000) -> None:
        request = wire.AwaitLock(self.client.next_id(), KEY, self.slots, TTL_MS, self.turn.place, wait_ms, True)
        self.client.send(self.cluster.leader(), request)

    def _take(self, answer: wire.Answer) -> None:
        if isinstance(answer, wire.Failed):
            self.failure = answer
        elif isinstance(answer, LockTurn):
            self.turn = answer
            if not answer.key and self.is_alive:
                self.ask()

    def await_offer(self) -> float:
        """Return how many seconds it took."""
        began = self.cluster.clock()
        self.cluster.run_until(lambda: self.turn.key != b"", 5, "an offer")
        return self.cluster.clock() - began


def write(cluster: Cluster, client: Client, command: kv.KvCommand) -> wire.Answer:
    return client.ask(cluster.leader(), wire.Write(client.next_id(), 0, 1, 0, kv.encode(command)))


def creation(turn: LockTurn) -> kv.Transact:
    guards = [kv.CreateRevisionIs(*turn.guard)] if turn.guard else []
    return kv.Transact([kv.CreateRevisionIs(turn.key, 0), *guards], [kv.PutExpiring(turn.key, b"holder", TTL_MS)])


def take(cluster: Cluster, client: Client, turn: LockTurn) -> bool:
    answer = write(cluster, client, creation(turn))
    assert isinstance(answer, wire.Written), answer
    return bool(kv.decode_result(answer.result))


def look(cluster: Cluster, client: Client, slots: int, **fields: int) -> LockTurn:
    answer = client.ask(cluster.leader(), wire.AwaitLock(client.next_id(), KEY, slots, TTL_MS, **fields))
    assert isinstance(answer, LockTurn), answer
    return answer


def held_lock(count: int, voters: int = 1) -> tuple[Cluster, Client, list[Waiter]]:
    cluster = Cluster(voters)
    holder = cluster.client("holder")
    assert take(cluster, holder, LockTurn(0, (0, 0), [], KEY, (KEY + b"/2", 0)))
    return cluster, holder, [Waiter(cluster, cluster.client(f"w{number}")) for number in range(count)]


def test_each_release_wakes_only_the_first_waiter() -> None:
    """The places last over several requests, and a newcomer cannot use the moment in which the lock is free."""
    cluster, holder, waiters = held_lock(5)
    assert [item.value for item in waiters[0].turn.holders] == [b"holder"]
    cluster.run_for(2.5)
    for number in range(10):
        write(cluster, holder, kv.Delete(KEY))
        waiters.append(Waiter(cluster, cluster.client(f"late{number}")))
        first = waiters.pop(0)
        assert first.await_offer() < 0.05
        assert not any(waiter.turn.key for waiter in waiters)
        assert take(cluster, first.client, first.turn)


def test_a_waiter_that_does_not_use_its_turn_delays_the_next_by_less_than_a_second() -> None:
    cluster, holder, (dead, alive) = held_lock(2)
    dead.is_alive = False
    write(cluster, holder, kv.Delete(KEY))
    assert 0.5 < alive.await_offer() < 1


@pytest.mark.parametrize("hangs_up", [True, False])
def test_waiters_that_are_gone_delay_nobody(hangs_up: bool) -> None:
    """Either their connections close, or they have not asked again."""
    cluster, holder, (*dead, alive) = held_lock(4)
    cluster.run_for(0.1)
    for waiter in dead:
        waiter.is_alive = False
        if hangs_up:
            waiter.client.hang_up()
    cluster.run_for(0 if hangs_up else 2)
    write(cluster, holder, kv.Delete(KEY))
    assert alive.await_offer() < 0.05


def test_a_waiter_whose_time_is_over_leaves_at_once() -> None:
    cluster, holder, _ = held_lock(0)
    assert not look(cluster, cluster.client("impatient"), 1, place=(0, 0), wait_ms=100).key
    waiter = Waiter(cluster, cluster.client("patient"))
    write(cluster, holder, kv.Delete(KEY))
    assert waiter.await_offer() < 0.05


def test_a_waiter_stays_first_if_a_client_without_a_queue_takes_the_lock() -> None:
    cluster, holder, (first, second) = held_lock(2)
    write(cluster, holder, kv.Delete(KEY))
    first.await_offer()
    lock(cluster, holder, KEY, 600)
    assert not take(cluster, first.client, first.turn)
    first.ask(wait_ms=0)
    cluster.run_for(0.1)
    write(cluster, holder, kv.Delete(KEY))
    assert first.await_offer() < 0.05
    assert not second.turn.key


def test_a_repeated_request_replaces_the_open_one() -> None:
    cluster, holder, (first, second) = held_lock(2)
    cluster.run_for(0.1)
    first.is_alive = False
    again = cluster.client("again")
    asked = again.send(1, wire.AwaitLock(again.next_id(), KEY, 1, TTL_MS, first.turn.place, 1000))
    write(cluster, holder, kv.Delete(KEY))
    cluster.run_for(0.1)
    assert (first.turn.key, again.answer(asked).key, second.turn.key) == (b"", KEY, b"")


def test_the_order_outlasts_a_change_of_the_leader() -> None:
    cluster, holder, waiters = held_lock(3, voters=3)
    former = cluster.leader()
    holder.ask(former, wire.TransferLeadership(holder.next_id()))
    cluster.run_for(0.2)
    assert [waiter.failure.code for waiter in waiters] == [ErrorCode.NOT_LEADER] * 3
    assert len(cluster.replica(former).requests) == 0
    for waiter in reversed(waiters):
        waiter.ask()
    write(cluster, holder, kv.Delete(KEY))
    waiters[0].await_offer()


def test_holders_are_named_once() -> None:
    """A value may be large, and each waiter asks every second."""
    cluster, holder, _ = held_lock(0)
    (item,) = look(cluster, holder, 1).holders
    assert look(cluster, holder, 1, seen_revision=item.mod_revision).holders == []


def test_nobody_waits_for_a_write_that_would_be_refused() -> None:
    _, holder, _ = held_lock(0)
    refused = failed(holder.ask(1, wire.AwaitLock(holder.next_id(), KEY, 1, 1000, (0, 0), 1000)))
    assert refused.code is ErrorCode.BAD_REQUEST


@pytest.mark.parametrize("ttl_ms", [0, TTL_MS, 3_600_000])
def test_ordinary_keys_with_the_names_of_slots_block_nobody(ttl_ms: int) -> None:
    cluster = Cluster(1)
    client = cluster.client("a")
    for key in (KEY + b"/1", KEY + b"/2"):
        ask(cluster, client, kv.PutExpiring(key, b"", ttl_ms))
    assert take(cluster, client, look(cluster, client, 1))


def test_a_certificate_for_the_slots_alone_obeys_the_holder_of_the_key() -> None:
    """It learns only whether the key is held, and cannot use the key in any other transaction."""
    cluster, holder, _ = held_lock(0)
    client = join(cluster, "app", "writer", prefixes=(KEY + b"/",))
    assert take(cluster, client, look(cluster, client, 2))
    assert [item.key for item in look(cluster, client, 2).holders] == [KEY + b"/1"]
    write(cluster, holder, kv.Delete(KEY))
    ask(cluster, holder, kv.Put(KEY, b"an ordinary key"))
    turn = look(cluster, client, 2)
    assert take(cluster, client, turn)
    denied(client.ask(1, wire.AwaitLock(client.next_id(), KEY, 1, TTL_MS)))
    when = creation(turn).when
    denied(write(cluster, client, kv.Transact(when, [kv.PutExpiring(KEY, b"", TTL_MS)])))
    denied(write(cluster, client, kv.Transact(when, creation(turn).then, [kv.GetKey(KEY)])))
    denied(write(cluster, client, kv.Transact([when[0], kv.ValueIs(KEY, b"")], creation(turn).then)))


@pytest.mark.parametrize("counts", [(1, 2), (1, 3), (1, 2, 4)])
def test_a_lock_never_has_more_holders_than_the_largest_number_of_slots(counts: tuple[int, ...]) -> None:
    """Offers are used late and in any order, so only the conditions of the writes keep the limit."""
    rng = random.Random(7)
    cluster = Cluster(1)
    client = cluster.client("a")
    offers, held, most = [], [], 0
    for _ in range(200):
        step = rng.random()
        if step < 0.5 and (turn := look(cluster, client, rng.choice(counts))).key:
            offers.append(turn)
        elif step < 0.88 and offers:
            turn = offers.pop(rng.randrange(len(offers)))
            held += [turn.key] * take(cluster, client, turn)
        elif step >= 0.88 and held:
            write(cluster, client, kv.Delete(held.pop(rng.randrange(len(held)))))
        most = max(most, len(held))
    assert most == max(counts)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_after_any_history_the_lock_is_offered_and_no_waiter_is_left(seed: int) -> None:
    """Places are repeated and invented, offers are ignored, clients hang up, and the leader changes."""
    rng = random.Random(seed)
    cluster, holder, _ = held_lock(0, voters=3)
    clients = [cluster.client(f"c{number}") for number in range(4)]
    for _ in range(150):
        client, step, leader = rng.choice(clients), rng.random(), cluster.leader()
        slot = rng.choice([KEY, KEY + b"/1", KEY + b"/2"])
        if step < 0.6:
            place = rng.choice([None, (0, 0), (rng.randrange(4), rng.randrange(4))])
            fields = rng.randint(1, 3), TTL_MS, place, rng.choice([0, 300, 1000]), rng.random() < 0.7
            client.send(leader, wire.AwaitLock(client.next_id(), KEY, *fields))
        elif step < 0.88:
            write(cluster, holder, rng.choice([kv.Delete(slot), kv.PutExpiring(slot, b"", TTL_MS)]))
        elif step < 0.97:
            client.hang_up()
        else:
            holder.ask(leader, wire.TransferLeadership(holder.next_id()))
        cluster.run_for(rng.choice([0, 0.01, 0.3]))
    write(cluster, holder, kv.DeletePrefix(KEY))
    Waiter(cluster, cluster.client("last")).await_offer()
    cluster.run_for(2)
    assert not any(client.waiting for client in clients)
    for node in cluster.nodes:
        assert not cluster.replica(node).requests.locks._queues
        assert not machine_of(cluster, node)._history.waiting.lengths


@pytest.mark.parametrize("prefixes", [(), (b"k",)])
def test_a_long_key_is_not_copied_for_each_slot(prefixes: tuple[bytes, ...]) -> None:
    """A request of a megabyte would take a gigabyte."""
    cluster = Cluster(1)
    cluster.leader()
    client = join(cluster, "app", "writer", prefixes=prefixes)
    tracemalloc.start()
    try:
        answer = client.ask(1, wire.AwaitLock(client.next_id(), b"k" * 50_000, 1000, TTL_MS))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 5_000_000
    assert failed(answer).code is ErrorCode.TOO_LARGE
