"""The rules of a lock's holder for time, with clocks that the tests move."""

import random

import pytest

from raftnode.client.locks.lease import GRACE_S, TTL_S, LeaseTime, grace_max


def test_by_default_a_cluster_can_fail_for_13_seconds() -> None:
    """The worst moment for a failure is just before a renewal."""
    hold = LeaseTime(TTL_S, GRACE_S, 100.0)
    assert hold.renew_at == 110.0
    assert hold.stop_at == 123.5
    assert hold.until == 128.5


@pytest.mark.parametrize(("ttl", "longest"), [(6, 1.6), (30, 16), (0.6, 0.16)])
def test_the_longest_grace_period_leaves_time_for_an_election(ttl: float, longest: float) -> None:
    assert grace_max(ttl) == longest, "to the millisecond: an error shows it"


def test_work_begins_only_with_enough_time() -> None:
    """If the answer to the acquisition was late, the holder renews first."""
    hold = LeaseTime(30, 5, 0.0)
    assert hold.may_start(13.5)
    assert not hold.may_start(13.6)


def test_an_answered_renewal_counts_from_its_sending() -> None:
    hold = LeaseTime(30, 5, 0.0)
    hold.take_answer(10.0, 30, 12.0)
    assert (hold.renew_at, hold.until) == (20.0, 38.5)
    assert not hold.is_lost(38.4)
    assert hold.is_lost(38.5)


def test_an_answer_after_the_end_counts_as_lost() -> None:
    """Another holder is possible by then, whatever the answer says. Looking at an earlier moment changes nothing."""
    hold = LeaseTime(30, 5, 0.0)
    hold.take_answer(28.0, 30, 28.5)
    assert hold.is_lost(28.0)


def test_the_answer_can_be_that_the_key_has_another_holder() -> None:
    hold = LeaseTime(30, 5, 0.0)
    hold.take_answer(10.0, 0, 10.1)
    assert hold.is_lost(10.1)


def test_a_shorter_ttl_that_another_client_has_set_counts() -> None:
    hold = LeaseTime(30, 5, 0.0)
    hold.take_answer(10.0, 9, 10.1)
    assert (hold.renew_at, hold.until) == pytest.approx((13.0, 18.55))


@pytest.mark.parametrize("seed", range(50))
def test_no_key_ends_while_its_holder_believes_to_have_it(seed: int) -> None:
    """Messages are late and get lost, and the two clocks differ by up to 5%."""
    dice = random.Random(seed)
    holders_speed, leaders_speed = 1 - dice.random() * 0.025, 1 + dice.random() * 0.025
    ttl = dice.choice([0.6, 6, 30])

    def delay() -> float:
        return dice.choice([0.001, 0.1, 1]) * dice.random() * ttl

    time = delay()
    hold = LeaseTime(ttl, grace_max(ttl), 0.0)
    key_ends = time + ttl / leaders_speed
    while not hold.is_lost(time * holders_speed):
        assert time < key_ends
        sent = time = max(time, hold.renew_at / holders_speed)
        arrival = sent + delay()
        is_answered = False
        if dice.random() < 0.8:
            is_answered = dice.random() < 0.8
            was_there = arrival < key_ends
            if was_there:
                key_ends = arrival + ttl / leaders_speed
        time = arrival + delay() if is_answered else sent + hold.renewal_timeout / holders_speed
        if is_answered:
            hold.take_answer(sent * holders_speed, ttl if was_there else 0, time * holders_speed)
    assert hold.until / holders_speed <= key_ends
