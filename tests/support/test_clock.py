"""The clock of the default tests counts waiting, and does not count a freeze."""

import asyncio
import os
import subprocess
import threading
import time

import pytest

from raftnode.core.clock import BOOT_CLOCK
from raftnode.daemon.loop import new_event_loop


def freeze(seconds):
    """Stop this process for a while. It is busy until then, so that no idle time passes."""
    with subprocess.Popen(
        ["sh", "-c", f"kill -STOP {os.getpid()}; sleep {seconds}; kill -CONT {os.getpid()}"]
    ) as shell:
        while shell.poll() is None:
            os.sched_yield()


@pytest.mark.parametrize("wait", [lambda s: time.sleep(s), lambda s: threading.Event().wait(s)], ids=["sleep", "event"])
def test_a_wait_advances_all_clocks(wait):
    clocks = (time.monotonic, time.perf_counter, BOOT_CLOCK)
    before = [read() for read in clocks]
    wait(0.05)
    assert all(0.05 <= read() - began < 0.5 for read, began in zip(clocks, before, strict=True))


def test_a_test_can_advance_the_clock(clock):
    began = BOOT_CLOCK()
    clock.advance(3600)
    assert BOOT_CLOCK() - began == pytest.approx(3600, abs=0.5)


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.skipif(
    "PYTEST_XDIST_WORKER" not in os.environ, reason="a shell would move a stopped pytest to the background"
)
def test_a_freeze_expires_no_timeout(new_loop):
    async def story():
        async with asyncio.timeout(0.5) as timeout:
            freeze(0.6)
            await asyncio.sleep(0.01)
        return timeout.when() - time.monotonic()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        assert runner.run(story()) > 0
