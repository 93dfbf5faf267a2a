"""The quota: the leader refuses writes that add data, and everything else goes on."""

from collections.abc import Callable
from dataclasses import replace
from unittest.mock import Mock

import pytest

from raftnode.replica.membership.member_quotas import MemberQuotas
from raftnode.replica.process import Process
from raftnode.replica.requests.quota import RESERVE_BYTES_MIN
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.client import ErrorCode, Failed, Written
from raftnode.wire.codes import Refusal
from raftnode.wire.leases import Grant
from raftnode.wire.txn import Assign, Txn
from tests.replica.requests.parts import Parts
from tests.support.replicas import SETTINGS, Cluster, failed, get, promote, remove, value_of

QUOTA = 50_000
VALUE = bytes(3000)
TTL = 60_000


class Limited(Cluster):
    """A cluster with a quota, and one client."""

    def __init__(self, voters: int = 3, quota: int | None = QUOTA) -> None:
        super().__init__(voters, settings=replace(SETTINGS, quota_bytes=quota))
        self.user = self.client()
        self.settle()

    @property
    def quota(self) -> wire.QuotaStatus:
        return self.replica(self.leader()).status().quota

    def request(self, command: kv.KvCommand, session: int = 0) -> wire.Write:
        return wire.Write(self.user.next_id(), session, 1, 0, kv.encode(command))

    def admits(self, command: kv.KvCommand) -> bool:
        answer = self.user.ask(self.leader(), self.request(command))
        if isinstance(answer, Failed):
            assert (answer.code, answer.reason_code, answer.outcome) == (ErrorCode.NO_SPACE, Refusal.QUOTA, "not_done")
        return isinstance(answer, Written)

    def fill(self, command: Callable[[int], kv.KvCommand] = lambda n: kv.Put(b"%d" % n, VALUE)) -> int:
        """Write until a refusal, and return how many writes were admitted."""
        return next(number for number in range(1000) if not self.admits(command(number)))

    def at_once(self, commands: list[kv.KvCommand]) -> list[wire.Answer]:
        """Send commands over several turns, in which the followers acknowledge nothing."""
        leader, sent = self.leader(), []
        for command in commands:
            sent.append(self.user.send(leader, self.request(command)))
            self.run_for(0.0005 / len(commands))
        self.run_until(lambda: all(map(self.user.answer, sent)))
        return [self.user.answer(each) for each in sent]

    def restart_with(self, node: int, quota: int | None) -> None:
        self.kill(node)
        self.nodes[node].settings = replace(SETTINGS, quota_bytes=quota)
        self.restart(node)
        self.run_for(1.0)


def lock(number: int) -> kv.PutExpiring:
    return kv.PutExpiring(b"lock%d" % number, VALUE, TTL, 0)


@pytest.mark.parametrize(
    "command",
    [
        lambda n: kv.Increment(b"%d" % n),
        lambda n: kv.Put(b"one", VALUE * n),
        lambda n: kv.PutExpiring(b"%d" % n, b"", TTL),
        lambda n: kv.Transact([kv.ValueIs(b"a", b"")], [], [kv.Put(b"%d" % n, VALUE)]),
        lambda n: Txn([], [Txn([], [Assign(b"%d" % n, VALUE)])]),
    ],
)
def test_the_write_that_crosses_the_quota_is_the_last(command: Callable[[int], kv.KvCommand]) -> None:
    cluster = Limited(1)
    cluster.fill(command)
    assert QUOTA <= cluster.quota.data_bytes < QUOTA + len(VALUE) + 200


def test_the_refusal_never_advises_restarting_a_node_with_dev(monkeypatch) -> None:
    monkeypatch.setattr(Process, "is_temporary", lambda self: True)
    cluster = Limited(voters=1)
    cluster.fill()
    refusal = failed(cluster.user.ask(cluster.leader(), cluster.request(kv.Put(b"more", VALUE))))
    assert ("do not restart this node" in refusal.message, "or restart" in refusal.message) == (True, False)


def test_the_refusal_names_every_member_whose_quota_is_too_low() -> None:
    cluster = Limited()
    cluster.restart_with(2, 10 * QUOTA)
    cluster.restart_with(3, QUOTA + 1)
    cluster.fill()
    refusal = failed(cluster.user.ask(cluster.leader(), cluster.request(kv.Put(b"more", VALUE))))
    assert "restart n1, n3 with" in refusal.message


def test_at_the_quota_the_leader_stays_and_serves_everything_that_adds_nothing() -> None:
    cluster = Limited()
    leader, user = cluster.leader(), cluster.user
    cluster.fill()
    dry_run = wire.EvaluateWrite(user.next_id(), kv.encode(kv.Put(b"new", b"")))
    assert failed(user.ask(leader, dry_run)).reason_code == Refusal.QUOTA
    assert not cluster.admits(kv.Put(b"0", VALUE + b"x"))
    assert all(isinstance(answer, Written) for answer in cluster.at_once([kv.Put(b"0", VALUE)] * 50))
    assert cluster.admits(kv.Transact([], [kv.Delete(b"0"), kv.Put(b"x", VALUE)], []))
    assert value_of(user.ask(leader, get(user, b"x"))) == VALUE
    cluster.run_for(5.0)
    assert cluster.leader() == leader
    assert cluster.nodes[leader].event_types().count("quota.exceeded") == 1
    assert cluster.replica(leader).counters["quota_refusals"] == 2
    assert cluster.admits(kv.Delete(b"x"))
    assert cluster.admits(kv.Put(b"new", VALUE))


def test_writes_in_flight_count() -> None:
    cluster = Limited()
    answers = cluster.at_once([kv.Put(b"%d" % number, VALUE) for number in range(100)])
    assert {answer.code for answer in answers if isinstance(answer, Failed)} == {ErrorCode.BUSY}
    assert QUOTA <= cluster.quota.data_bytes < QUOTA + len(VALUE) + 200


def test_rough_estimates_do_not_keep_out_writes_that_fit() -> None:
    answers = Limited().at_once([kv.Put(b"%d" % number, b"") for number in range(140)])
    assert all(isinstance(answer, Written) for answer in answers)


def test_concurrent_transactions_cannot_all_spend_the_same_deletion() -> None:
    cluster, large = Limited(), bytes(2 * QUOTA)
    assert cluster.admits(kv.Put(b"old", large))
    cluster.at_once([kv.Transact([], [kv.Delete(b"old"), kv.Put(b"%d" % n, large)], []) for n in range(30)])
    assert cluster.quota.data_bytes < len(large) + RESERVE_BYTES_MIN


def test_the_retry_of_an_applied_write_gets_its_result_from_the_next_leader_too() -> None:
    cluster = Limited()
    user, write = cluster.user, kv.Put(b"once", b"v")
    session = user.ask(cluster.leader(), wire.OpenSession(user.next_id())).session
    first = user.ask(cluster.leader(), cluster.request(write, session))
    assert cluster.admits(kv.Delete(b"once"))
    cluster.fill()
    cluster.kill(cluster.leader())
    assert user.ask(cluster.leader(), cluster.request(write, session)).result == first.result
    assert not cluster.admits(write)


def test_each_flood_leaves_room_for_the_next_priority_and_the_reserve_ends() -> None:
    cluster = Limited(1)
    cluster.fill()
    assert cluster.admits(Grant(-1, TTL))
    assert cluster.fill(lambda n: Txn([], [Assign(b"leased%d" % n, VALUE, -1)])) > 40
    assert cluster.fill(lambda n: Grant(n + 1, TTL, "x" * 1000)) > 40
    assert cluster.fill(lock) > 40
    assert cluster.quota.data_bytes < QUOTA + RESERVE_BYTES_MIN + 3 * len(VALUE)


def test_a_node_far_above_its_quota_starts_and_grants_locks() -> None:
    cluster = Limited(1, None)
    assert cluster.admits(kv.Put(b"large", bytes(2 * RESERVE_BYTES_MIN)))
    cluster.restart_with(1, QUOTA)
    assert not cluster.admits(kv.Put(b"new", b""))
    assert cluster.fill(lock) > 100


def test_a_new_leader_admits_no_data_before_it_knows_the_size() -> None:
    cluster = Limited()
    old, user = cluster.leader(), cluster.user
    assert cluster.admits(kv.Put(b"large", bytes(QUOTA)))
    cluster.kill(old)
    cluster.run_until(lambda: any(cluster.replica(node).node.leader_id == node for node in cluster.followers(old)))
    new = next(node for node in cluster.followers(old) if cluster.replica(node).node.leader_id == node)
    assert not cluster.replica(new).status().quota.is_exceeded
    assert failed(user.ask(new, cluster.request(kv.Put(b"new", b"")))).code is ErrorCode.BUSY


def test_the_smallest_voter_counts_while_it_is_down_and_until_it_is_removed() -> None:
    cluster = Limited(5, 10 * QUOTA)
    small = cluster.followers(cluster.leader())[0]
    cluster.restart_with(small, QUOTA)
    cluster.kill(small)
    cluster.restart_with(cluster.leader(), 10 * QUOTA)
    cluster.fill()
    assert {cluster.replica(node).status().quota.member for node in cluster.followers(small)} == {f"n{small}"}
    cluster.user.ask(cluster.leader(), wire.ChangeMembers(cluster.user.next_id(), [remove(small)]))
    assert cluster.admits(kv.Put(b"new", VALUE))


def test_a_restarted_node_knows_the_quotas_of_members_that_are_down() -> None:
    saved = {}
    process = Mock(saved_quotas=lambda: dict(saved), save_quotas=saved.update)

    def started() -> MemberQuotas:
        return MemberQuotas(Parts(3).context, process=process, own_bytes=0)

    started().welcomed(2, {2: QUOTA})
    assert started().smallest() == (QUOTA, 2)
    started().welcomed(2, {})
    assert started().smallest() == (0, 0)


def test_a_learner_counts_once_it_votes_and_a_restart_raises_its_quota() -> None:
    cluster = Limited(3, 10 * QUOTA)
    cluster.take_in(cluster.user, cluster.leader(), 4)
    cluster.restart_with(4, QUOTA)
    assert cluster.quota.quota_bytes == 10 * QUOTA
    cluster.user.ask(cluster.leader(), wire.ChangeMembers(cluster.user.next_id(), [promote(4)]))
    assert cluster.quota.quota_bytes == QUOTA
    cluster.restart_with(4, 2 * QUOTA)
    assert cluster.quota.quota_bytes == 2 * QUOTA
    cluster.restart_with(4, None)
    assert cluster.quota.quota_bytes == 10 * QUOTA, "as after a return to an older version"


@pytest.mark.parametrize(
    ("own", "options", "is_refused"),
    [
        (QUOTA, {}, True),
        (QUOTA, {"dry_run": True, "force": True, "wait_ms": 1}, True),
        (QUOTA, {"force": True}, False),
        (2 * QUOTA, {}, False),
    ],
)
def test_a_promotion_must_not_lower_the_quota_below_the_data(own: int, options: dict, is_refused: bool) -> None:
    cluster = Limited(3, 2 * QUOTA)
    cluster.fill()
    cluster.take_in(cluster.user, cluster.leader(), 4)
    cluster.restart_with(4, own)
    answer = cluster.user.ask(cluster.leader(), wire.ChangeMembers(cluster.user.next_id(), [promote(4)], **options))
    if is_refused:
        assert (failed(answer).reason_code, cluster.quota.quota_bytes) == (Refusal.SMALL_QUOTA, 2 * QUOTA)
    else:
        assert (answer.changed, answer.quota_before, answer.quota_after) == (True, 2 * QUOTA, own)


def test_a_lower_quota_applies_to_the_very_next_write() -> None:
    cluster = Limited(3, 1 << 30)
    assert cluster.admits(kv.Put(b"large", bytes(QUOTA)))
    cluster.restart_with(cluster.followers(cluster.leader())[0], QUOTA)
    assert not cluster.admits(kv.Put(b"new", b""))


def test_a_former_leader_counts_what_was_written_under_another() -> None:
    cluster = Limited()
    first, user = cluster.leader(), cluster.user
    assert cluster.admits(kv.Put(b"small", b""))
    user.ask(first, wire.TransferLeadership(user.next_id(), cluster.followers(first)[0]))
    second = cluster.leader(but=[first])
    cluster.fill()
    user.ask(second, wire.TransferLeadership(user.next_id(), first))
    assert cluster.leader(but=[second]) == first
    assert not cluster.admits(kv.Put(b"new", b""))
