"""What a mirror serves and reports in a forked process. The nodes stay in the parent."""

import multiprocessing
import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raftnode.client import Change, Client, Mirror, NotAllowed, NotDone, Put, WrongCluster
from raftnode.client.watches import cache
from raftnode.wire import client as wire
from tests.client.helpers import put
from tests.support.fake_node import FakeCluster, Reply
from tests.support.programs import in_threads
from tests.support.shared_machine import SharedMachine
from tests.support.waiting import wait_until

UP, LEADERLESS, DENYING = range(3)
OLD = {b"a": b"old", b"b": b"old"}
NEW = {b"a": b"new", b"b": b"new"}


class Service:
    """A program with a mirror of OLD. Any of its processes can set the `state` of the nodes."""

    def __init__(self, nodes: FakeCluster, client: Client, timeout: float) -> None:
        self.client = client
        self.state = multiprocessing.RawValue("i", UP)
        self.seen: list[tuple[bytes, bytes | None]] = []
        self.before_change: Callable[[Change], object] = lambda _: None
        for key, value in OLD.items():
            put(nodes, key, value)
        nodes.machine.raise_level(2)
        nodes.interfere = self._interfere
        self.mirror = client.mirror(timeout=timeout, on_change=self._on_change)

    def _interfere(self, _node: int, request: Any) -> Reply | None:
        if self.state.value == LEADERLESS and isinstance(request, wire.Read):
            return wire.Failed(0, wire.ErrorCode.NOT_LEADER, "no leader")
        if self.state.value == DENYING and isinstance(request, wire.Read | wire.Watch):
            return wire.Failed(0, wire.ErrorCode.DENIED, "denied")
        return None

    def _on_change(self, change: Change) -> None:
        self.before_change(change)
        self.seen.append((change.key, change.value))

    def write_new(self) -> None:
        self.client.txn(then=[Put(key, value) for key, value in NEW.items()])

    def reported(self) -> list[tuple[bytes, bytes | None]]:
        """Return all that the callback gets for the writes so far."""
        self.client.put("last", "")
        wait_until(lambda: (b"last", b"") in self.seen)
        return self.seen[:-1]


@pytest.fixture
def service(nodes: FakeCluster, client: Client, request: pytest.FixtureRequest) -> Iterator[Service]:
    """The optional parameter is the mirror's timeout. In a child, it passes even if the machine is only busy."""
    found = Service(nodes, client, getattr(request, "param", 30))
    with found.mirror:
        yield found


def in_child(check: Callable[[], object]) -> None:
    """Run a function in a forked process, and fail if it does."""
    if pid := os.fork():
        assert os.waitpid(pid, 0)[1] == 0
        return
    try:
        check()
        os._exit(0)
    except BaseException:
        traceback.print_exc()
        sys.stderr.flush()
    finally:
        os._exit(1)


def check_raises(error: type[Exception], mirror: Mirror) -> None:
    with pytest.raises(error):
        mirror.snapshot()


FIRST_USES = {
    "lookup": lambda mirror: mirror["a"],
    "failure": lambda mirror: mirror.failure,
    "revision": lambda mirror: mirror.revision,
    "wait": lambda mirror: mirror.wait(1),
    "with": lambda mirror: mirror.__enter__(),
    "threads": lambda mirror: in_threads(*[mirror.snapshot] * 8),
}


@pytest.mark.parametrize("use", FIRST_USES)
def test_the_first_use_reports_the_changes_since_the_fork(service: Service, use: str) -> None:
    def check() -> None:
        service.client.put("a", "new")
        service.client.delete("b")
        assert (threading.active_count(), service.seen) == (1, [])
        sys.setswitchinterval(1e-6)
        FIRST_USES[use](service.mirror)
        assert threading.active_count() == 2
        assert service.mirror == {b"a": b"new"}
        assert service.reported() == [(b"a", b"new"), (b"b", None)]

    in_child(check)


@pytest.mark.long
@pytest.mark.parametrize("use", FIRST_USES)
@pytest.mark.parametrize("service", [0.2], indirect=True)
def test_the_inherited_copy_serves_until_an_outage_ends(service: Service, use: str) -> None:
    def check() -> None:
        service.write_new()
        service.state.value = LEADERLESS
        FIRST_USES[use](service.mirror)
        calls = service.client.counters["calls"]
        for _ in range(100):
            assert service.mirror == OLD
            assert isinstance(service.mirror.failure, NotDone)
        assert service.client.counters["calls"] < calls + 100
        service.state.value = UP
        wait_until(lambda: service.mirror.failure is None)
        assert service.mirror == NEW
        assert service.reported() == list(NEW.items())

    in_child(check)


@pytest.mark.long
@pytest.mark.parametrize("state", [UP, LEADERLESS])
@pytest.mark.parametrize("step", ["_apply", "_differences", "before_change"])
@pytest.mark.parametrize("service", [0.2], indirect=True)
def test_a_fork_in_the_middle_of_a_transaction_loses_nothing(
    service: Service, monkeypatch: pytest.MonkeyPatch, step: str, state: int
) -> None:
    """The parent's thread holds the lock while it applies changes or reloads, or is inside the callback."""
    owner = service if step == "before_change" else cache
    original, has_paused, may_continue = getattr(owner, step), threading.Event(), threading.Event()

    def pause(*arguments: Any) -> Any:
        result = original(*arguments)
        has_paused.set()
        may_continue.wait()
        return result

    def check() -> None:
        service.state.value = state
        assert service.mirror.snapshot() in [(2, OLD), (3, NEW)]
        service.state.value = UP
        assert service.reported() == list(NEW.items())

    with monkeypatch.context() as patch:
        patch.setattr(owner, step, pause)
        if step == "_differences":
            patch.setattr(cache.WatchCache, "_take", lambda *_: False)
        service.write_new()
        has_paused.wait()
    try:
        in_child(check)
    finally:
        may_continue.set()


@pytest.mark.parametrize("child", ["unused", "used", "closed"])
def test_a_grandchild_continues_from_the_latest_copy(service: Service, child: str) -> None:
    def check_grandchild() -> None:
        service.client.delete("b")
        assert service.mirror == {b"a": b"new"}
        assert service.reported() == [(b"a", b"new"), (b"b", None)]

    def check() -> None:
        service.client.put("a", "new")
        if child != "unused":
            wait_until(lambda: service.mirror and service.seen and not service.mirror._cache()._unreported)
        if child == "closed":
            service.mirror.close()
        in_child(check_grandchild)

    in_child(check)


def test_a_callback_that_forks_does_not_get_its_change_again(service: Service) -> None:
    """Otherwise each child would fork another."""

    def check() -> None:
        assert service.mirror == NEW
        assert service.reported() == [(b"b", b"new")]

    def fork(_: Change) -> None:
        service.before_change = lambda _: None
        in_child(check)

    service.before_change = fork
    service.write_new()
    wait_until(lambda: service.seen)
    assert service.seen[0] == (b"a", b"new"), "the check failed in the child"


def test_a_child_that_returns_from_the_callback_leaves_the_copy_of_its_parent(service: Service) -> None:
    statuses: list[int] = []

    def exit_after(thread: threading.Thread) -> None:
        wait_until(lambda: thread.ident not in sys._current_frames())
        os._exit(0)

    def fork(_: Change) -> None:
        if pid := os.fork():
            service.before_change = lambda _: None
            statuses.append(os.waitpid(pid, 0)[1])
        else:
            service.before_change = lambda _: os._exit(1)
            threading.Thread(target=exit_after, args=[threading.current_thread()]).start()

    service.before_change = fork
    service.write_new()
    wait_until(lambda: statuses)
    assert statuses == [0]


@pytest.mark.long
@pytest.mark.parametrize("denied", ["parent", "child"])
@pytest.mark.parametrize("service", [2], indirect=True)
def test_a_denied_copy_is_not_served_in_an_outage(service: Service, denied: str) -> None:
    def check() -> None:
        if denied == "child":
            service.state.value = DENYING
            check_raises(NotAllowed, service.mirror)
        service.state.value = LEADERLESS
        check_raises(NotAllowed, service.mirror)
        service.write_new()
        service.state.value = UP
        wait_until(lambda: service.mirror.failure is None)
        assert service.reported() == list(NEW.items())

    if denied == "parent":
        service.state.value = DENYING
        wait_until(lambda: isinstance(service.mirror.failure, NotAllowed))
    in_child(check)


@pytest.mark.long
def test_an_outage_does_not_end_a_denial(nodes: FakeCluster) -> None:
    with Client(nodes.endpoints, timeout=0.2) as client:
        service = Service(nodes, client, 0.2)
        service.state.value = DENYING
        wait_until(lambda: isinstance(service.mirror.failure, NotAllowed))
        for node in nodes.nodes:
            nodes.stop(node)
        reader = service.mirror._cache()._changes
        wait_until(lambda: reader.failure)
        first = reader.failure
        wait_until(lambda: reader.failure is not first)
        check_raises(NotAllowed, service.mirror)
        in_child(lambda: check_raises(NotAllowed, service.mirror))


def test_a_mirror_that_was_never_read_has_no_copy_to_serve(service: Service) -> None:
    unread = service.client.mirror(timeout=0.1)
    service.state.value = LEADERLESS
    in_child(lambda: check_raises(NotDone, unread))


def test_another_cluster_is_not_an_outage(nodes: FakeCluster, service: Service) -> None:
    for node in list(nodes.nodes):
        nodes.format_wrongly(node)
    in_child(lambda: check_raises(WrongCluster, service.mirror))


def test_the_store_replaces_an_inherited_copy_with_a_higher_revision(nodes: FakeCluster, service: Service) -> None:
    """A cluster that is formed again under the same name has the same id."""

    def check() -> None:
        assert service.mirror.snapshot() == (0, {})

    nodes.machine = SharedMachine()
    in_child(check)
