"""A timer may be set for a time that has passed. uvloop then returns a handle without `when()`."""

import asyncio
from collections.abc import Callable, Coroutine
from unittest.mock import Mock

import pytest

from raftnode.client.locks.async_renewer import AsyncRenewer
from raftnode.client.locks.lease import now
from tests.conftest import use_default_signals
from tests.replica.fakes import running, until

uvloop = pytest.importorskip("uvloop")


async def turn_twice() -> None:
    """A busy machine may stop the process between reading the clock and setting the timer."""
    async with running() as node:
        node.runtime._arm_timer(-1.0)
        node.runtime._arm_timer(0.5)
        turned = asyncio.Event()
        node.replica.on_turn = turned.set
        await until(turned.is_set)


async def guard_two_late_locks() -> None:
    renewer = AsyncRenewer(Mock())
    stops = [asyncio.Event(), asyncio.Event()]
    for stop in stops:
        held = Mock(lease=Mock(stop_at=now() - 1, is_deleted=False))
        renewer.guard(held, stop.set)
    await until(lambda: all(stop.is_set() for stop in stops))


@pytest.mark.parametrize("main", [turn_twice, guard_two_late_locks])
def test_a_second_timer_follows_a_late_one(main: Callable[[], Coroutine[None, None, None]]) -> None:
    try:
        uvloop.run(main())
    finally:
        use_default_signals()
