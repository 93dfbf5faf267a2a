"""Waits for what another thread or process does."""

import asyncio
from collections.abc import Callable

from raftnode.client.deadline import Deadline
from raftnode.testing.nodes import READY_SECONDS

FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.002, 0.05


def wait_until[T](condition: Callable[[], T], what: str = "", seconds: float = READY_SECONDS) -> T:
    """Return the first true result. The pauses grow, because a condition may start a program."""
    deadline, pause = Deadline(seconds), FIRST_PAUSE_S
    while not (result := condition()):
        assert deadline.pause(pause), f"waited {seconds:.0f} s in vain: {what or condition}"
        pause = min(1.2 * pause, LONGEST_PAUSE_S)
    return result


async def until(condition: Callable[[], object], seconds: float = READY_SECONDS) -> None:
    """Let the event loop run until the condition is true."""
    async with asyncio.timeout(seconds):
        while not condition():
            await asyncio.sleep(FIRST_PAUSE_S)
