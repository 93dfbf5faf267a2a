"""The delays between retries."""

from raftnode.client.backoff import Backoff


def test_delays_double_up_to_the_cap_and_begin_again_after_a_reset() -> None:
    backoff = Backoff(1.0, 5.0)
    for _ in range(2):
        for longest in (1.0, 2.0, 4.0, 5.0, 5.0):
            assert longest / 2 < backoff.next_delay() <= longest
        backoff.reset()


def test_clients_do_not_retry_in_step() -> None:
    assert len({Backoff().next_delay() for _ in range(100)}) > 1
