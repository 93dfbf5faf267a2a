"""The clock that a node has by default, on a machine that was suspended."""

import subprocess
import sys
import time

import pytest

from raftnode import MemStorage, RaftConfig, RaftNode
from raftnode.core.clock import BOOT_CLOCK

SUSPENDED = """
import random, time

stage, suspended = None, 0.0
boot_time = lambda: stage.clock.now if stage else 0.0
time.monotonic = lambda: boot_time() - suspended
time.clock_gettime = lambda clock: boot_time() if clock == 7 else time.monotonic()  # CLOCK_BOOTTIME

from raftnode import RaftNode
from raftnode.testing.process import Process
from raftnode.testing.stage import Stage


class Machines(Stage):
    asleep = False

    def make_process(self, node):
        clock = RaftNode.__init__.__kwdefaults__["clock"] if node == 1 else self.clock
        return Process(self.config_of(node), clock=clock, send=self.send, rng=random.Random(node))

    def _awake(self):
        return [process for process in super()._awake() if process.config.node_id != 1 or not self.asleep]


stage = Machines(lease_reads=True)
old = stage.elect(1)
stage.propose(b"old")
stage.run(0.3)
old.read_index()
assert old.take_ready().reads, "it had no lease"
stage.isolate(1)
stage.asleep, began = True, stage.clock.now
stage.until(lambda: stage.leader() is not old)
stage.propose(b"new")
suspended = stage.clock.now - began
old.read_index()
print(old.take_ready().reads)
"""


@pytest.mark.long
def test_a_leader_that_was_suspended_serves_no_read_by_its_old_lease() -> None:
    """CLOCK_MONOTONIC stands still in suspend: by it, the lease would be as young as when the machine fell asleep."""
    done = subprocess.run([sys.executable, "-c", SUSPENDED], capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("[]\n", "")


def test_without_leases_the_deadlines_are_those_of_event_loops() -> None:
    """Programs sleep with `asyncio.timeout_at(node.next_deadline())`: after a suspension, another clock is ahead."""

    def clock_of(config: RaftConfig, **given: object) -> object:
        return RaftNode(config, MemStorage(), **given)._state.clock

    assert clock_of(RaftConfig(node_id=1)) is time.monotonic
    assert clock_of(RaftConfig(node_id=1, lease_reads=True)) is BOOT_CLOCK
    assert clock_of(RaftConfig(node_id=1), clock=BOOT_CLOCK) is BOOT_CLOCK
