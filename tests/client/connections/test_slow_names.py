"""Lookups that succeed, but take longer than a dial may, as with one dead name server."""

from contextlib import closing

import pytest

from raftnode.client.connections.dialer import LOOKUP_TIMEOUT, Lookup
from tests.support.slow_resolver import slow_resolver

SLOW = pytest.mark.parametrize("seconds", [5.0, 10.0])


@pytest.fixture
def resolver(clock):
    with slow_resolver(clock) as made:
        yield made


def known_address():
    """Return the address that a caller gets without waiting, or None."""
    with closing(Lookup("node")) as lookup:
        found = lookup.result()
        return found and found[0][1][0]


@SLOW
def test_only_the_first_lookup_waits_and_a_name_that_moves_is_followed(resolver, clock, seconds):
    with closing(Lookup("node")):
        resolver.answer("127.0.0.1", seconds)
    for number in range(1, 6):
        assert known_address() == f"127.0.0.{number}"
        clock.advance(seconds)
        assert known_address() == f"127.0.0.{number}"
        resolver.answer(f"127.0.0.{number + 1}", 0.0)
    assert resolver.calls == 6


@SLOW
def test_a_name_may_appear_late_and_disappear(resolver, seconds):
    for before in (None, "127.0.0.1"):
        assert known_address() == before
        resolver.answer(None, seconds)
        with pytest.raises(OSError, match="cannot resolve"):
            known_address()
        assert known_address() is None
        resolver.answer("127.0.0.1", seconds)


def test_an_old_address_is_not_used(resolver, clock):
    assert known_address() is None
    resolver.answer("127.0.0.1", 5.0)
    clock.advance(LOOKUP_TIMEOUT)
    assert known_address() is None


def test_no_address_is_reused_once_lookups_are_fast_again(resolver):
    assert known_address() is None
    resolver.answer("127.0.0.1", 5.0)
    assert known_address() == "127.0.0.1"
    resolver.answer("127.0.0.2", 0.0)
    assert [known_address(), known_address()] == ["127.0.0.2", None]
