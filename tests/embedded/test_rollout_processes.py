"""A migration that takes longer than the election timeout causes no election."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Semaphore

from raftnode.config.settings import NodeSettings
from raftnode.embedded import BlockingNode, Machine
from tests.embedded.nodes import Counters, address
from tests.support.processes import READY_SECONDS


def test_the_leader_stays_while_it_or_all_its_followers_migrate(tmp_path: Path) -> None:
    migrating = Semaphore(0)

    class Slow(Counters):
        machine_previous = Counters

        def migrate(self, previous: Counters) -> None:
            migrating.release()
            time.sleep(2 * NodeSettings().election_timeout_max)
            self.values = previous.values

    def start(stack: contextlib.ExitStack, cls: type[Machine]) -> dict[str, BlockingNode]:
        nodes = {name: BlockingNode(tmp_path / name, cls(), name=name, members=members) for name in members}
        return {name: stack.enter_context(node).with_timeout(READY_SECONDS) for name, node in nodes.items()}

    def read(node: BlockingNode) -> int:
        node.refresh()
        with node.reading() as machine:
            return machine.values["x"]

    members = {name: address() for name in "abc"}
    with contextlib.ExitStack() as stack:
        start(stack, Counters)["a"].apply(Counters.add, "x")
    with contextlib.ExitStack() as stack, ThreadPoolExecutor() as pool:
        nodes = start(stack, Slow)
        total = nodes["a"].apply(Slow.add, "x")
        leader = nodes.pop(nodes["a"].leader)
        changes = leader.leader_change_count
        for readers in ([leader], nodes.values()):
            reads = pool.map(read, readers)
            assert all(migrating.acquire(timeout=READY_SECONDS) for _ in readers)
            leader.apply(Slow.add, "x")
            assert set(reads) == {total}
            total = leader.apply(Slow.add, "x")
        assert leader.apply(Slow.upgrade) == 2
        assert {read(node) for node in nodes.values()} == {total}
        assert leader.leader_change_count == changes
