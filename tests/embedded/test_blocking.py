"""A BlockingNode, and the waits and timeouts that it shares with Node."""

import inspect
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, ClassVar

import pytest

from raftnode.client import NotDone, OutcomeUnknown
from raftnode.embedded import BlockingNode, Machine, Node, NodeFailed, command
from tests.embedded.nodes import address
from tests.support.processes import READY_SECONDS
from tests.support.programs import in_threads


class Pair(Machine):
    """Both numbers are equal between commands."""

    first: int = 0
    second: int = 0
    halfway: ClassVar[Callable[[], object]] = tuple

    @command
    def add(self, timeout: int = 1) -> int:
        self.first += timeout
        Pair.halfway()
        self.second += timeout
        return self.second

    @command
    def expire(self) -> None:
        raise TimeoutError("of the command")


def make(path: Path) -> BlockingNode[Pair]:
    settings = {"limits": {"request_timeout": READY_SECONDS}}
    return BlockingNode(path / "a", Pair(), name="a", members={"a": address()}, settings=settings)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[BlockingNode[Pair]]:
    with make(tmp_path) as node:
        yield node


def read(node: BlockingNode[Pair]) -> tuple[int, int]:
    with node.reading() as pair:
        return pair.first, pair.second


def test_both_kinds_of_node_have_the_same_members_and_signatures() -> None:
    def members(cls: type) -> dict[str, Any]:
        found = {name: value for name, value in vars(cls).items() if name[0] != "_" or name == "__init__"}
        return {name: str(inspect.signature(getattr(value, "fget", value))) for name, value in found.items()}

    waiting, blocking = members(Node), members(BlockingNode)
    del waiting["failed"]
    for name in ("start", "stop", "reading", "wait_for_stop"):
        del blocking[name]
    assert blocking == waiting


def test_a_node_starts_serves_threads_and_stops(tmp_path: Path) -> None:
    before = set(threading.enumerate())
    node = make(tmp_path)
    node.stop()
    with pytest.raises(RuntimeError, match=r"call start\(\)"):
        node.refresh()
    assert node.start() is node
    own = set(threading.enumerate()) - before
    with pytest.raises(RuntimeError, match="runs once"):
        node.start()
    with pytest.raises(NodeFailed, match="in use"):
        make(tmp_path).start()
    assert sorted(in_threads(*[lambda: node.apply(Pair.add)] * 20)) == list(range(1, 21))
    assert node.with_timeout(READY_SECONDS).apply(Pair.add, timeout=5) == 25, "the keyword is the command's"
    with pytest.raises(TimeoutError, match="of the command"):
        node.apply(Pair.expire)
    assert (node.leader, node.snapshot().index) == ("a", node.status().snapshot_index)
    with pytest.raises(RuntimeError, match=r"node\.reading\(\)"):
        node.machine.add()
    node.stop()
    node.stop()
    node.wait_for_stop()
    assert (node.leader, read(node)) == (None, (25, 25))
    for thread in own:
        thread.join(READY_SECONDS)
        assert not thread.is_alive()


def test_a_read_waits_for_the_end_of_a_command(node: BlockingNode[Pair], monkeypatch: pytest.MonkeyPatch) -> None:
    with ThreadPoolExecutor() as threads:
        reads = []

        def read_halfway() -> None:
            reads.append(threads.submit(read, node))
            with pytest.raises(TimeoutError):
                reads[0].result(0.05)

        monkeypatch.setattr(Pair, "halfway", read_halfway)
        node.apply(Pair.add)
        assert reads[0].result() == (1, 1)


def test_a_command_waits_for_a_read_and_its_call_still_times_out(node: BlockingNode[Pair]) -> None:
    node.apply(Pair.add)
    with node.reading() as pair:
        (error,) = in_threads(lambda: node.with_timeout(0.1).apply(Pair.add))
        assert isinstance(error, OutcomeUnknown)
        assert (node.machine is pair, read(node)) == (True, (1, 1)), "a nested read passes the waiting command"
    assert node.apply(Pair.add) == 3


def test_a_call_that_would_deadlock_is_refused(node: BlockingNode[Pair], monkeypatch: pytest.MonkeyPatch) -> None:
    calls = (lambda: node.apply(Pair.add), node.refresh, lambda: node.wait_for_change(node.change_count), node.stop)
    for call in calls:
        with node.reading(), pytest.raises(RuntimeError, match="after the block"):
            call()
    for call in (*calls, lambda: read(node)):
        monkeypatch.setattr(Pair, "halfway", call)
        with pytest.raises(RuntimeError, match="a command cannot use its node"):
            node.apply(Pair.add)


def test_a_wait_misses_no_change_and_times_out_without_one(node: BlockingNode[Pair]) -> None:
    def follow() -> int:
        seen = node.change_count
        while (value := read(node)[0]) < 10:
            seen = node.wait_for_change(seen, timeout=READY_SECONDS)
        return value

    assert in_threads(*[follow] * 10, lambda: [node.apply(Pair.add) for _ in range(10)][-1]) == [10] * 11
    seen = node.change_count
    assert node.wait_for_change(0, timeout=0) == seen
    node.refresh()
    node.snapshot()
    hasty = node.with_timeout(0.01)
    for wait in (
        lambda: node.wait_for_change(seen, timeout=0.01),
        lambda: hasty.wait_for_change(seen, timeout=READY_SECONDS),
        lambda: hasty.wait_for_leader_change(node.leader_change_count),
        hasty.wait_for_stop,
    ):
        with pytest.raises(TimeoutError, match=r"0\.01 s"):
            wait()
    with pytest.raises(TypeError, match="count"):
        node.wait_for_leader_change(node.leader)
    with pytest.raises(ValueError, match="timeout"):
        node.with_timeout(-1)


def test_a_stop_ends_every_call_and_wait(node: BlockingNode[Pair]) -> None:
    def call_for_ever() -> None:
        while True:
            node.apply(Pair.add)

    def follow(wait: Callable[[int], int]) -> None:
        seen = 0
        while True:
            seen = wait(seen)

    def stop() -> None:
        node.apply(Pair.add)
        node.stop()

    *calls, state, leader, waited, stopped, again = in_threads(
        *[call_for_ever] * 8,
        lambda: follow(node.wait_for_change),
        lambda: follow(node.wait_for_leader_change),
        node.wait_for_stop,
        stop,
        lambda: (node.wait_for_stop(), node.stop())[1],
    )
    assert {type(error) for error in calls} <= {NotDone, OutcomeUnknown}
    assert [str(state), str(leader)] == ["node a was stopped"] * 2
    assert [waited, stopped, again] == [None] * 3


def exhaust() -> None:
    raise MemoryError


@pytest.mark.parametrize("fault", [exhaust, sys.exit])
def test_a_failure_ends_the_waits_and_hides_the_half_command(
    node: BlockingNode[Pair], monkeypatch: pytest.MonkeyPatch, fault: Callable[[], None]
) -> None:
    node.apply(Pair.add)
    monkeypatch.setattr(Pair, "halfway", fault)
    seen = node.leader_change_count
    errors = in_threads(lambda: node.wait_for_leader_change(seen), node.wait_for_stop, lambda: node.apply(Pair.add))
    assert list(map(type, errors)) == [NotDone, NodeFailed, OutcomeUnknown]
    with pytest.raises(NotDone, match="half of a command"):
        read(node)
