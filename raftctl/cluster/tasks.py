"""Follows the snapshot or the digest that a command waits for, by asking the members for their status."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from raftctl.cluster.connection import Cluster
from raftctl.cluster.patience import Patience
from raftctl.output.progress import ProgressReporter
from raftctl.output.text import format_bytes
from raftnode.client.deadline import Deadline
from raftnode.wire.client import GetKeysDigest, GetLogDigest, GetStatus, NodeStatus, Request, Task, TriggerSnapshot
from raftnode.wire.codes import TaskKind

PROBES_PER_TIMEOUT: Final = 8
"""How often a member is asked for its status within the time after which it counts as silent."""


class AwaitedTask:
    """The members' work on one request. Its progress is reported, and moves the deadline if that is a `Patience`."""

    def __init__(self, request: Request[Any], deadline: Deadline, report: ProgressReporter | None) -> None:
        self._request = request
        self._deadline = deadline
        self._report = report
        self._first_snapshots: dict[int, int] = {}
        """The index of each member's newest snapshot in its first status."""
        self._texts: dict[str, str] = {}

    def on_status(self, status: NodeStatus) -> None:
        """Note how far a member is. Its other tasks do not count."""
        first = self._first_snapshots.setdefault(status.node_id, status.snapshot_index)
        self._texts.pop(status.node_name, None)
        for task in filter(self._is_awaited, status.tasks):
            # A request waits for at most two snapshots: the one that had already begun, and the next one.
            is_next = task.kind == TaskKind.SNAPSHOT and status.snapshot_index != first
            if isinstance(self._deadline, Patience):
                self._deadline.observe((status.node_id, first, is_next), task.done)
            done = f"entry {task.done}" if task.kind == TaskKind.LOG_DIGEST else format_bytes(task.done)
            self._texts[status.node_name] = f"{status.node_name} at {done}"
            if self._report is not None:
                self._report(f"{_doing(task)} ({', '.join(sorted(self._texts.values()))})")

    def _is_awaited(self, task: Task) -> bool:
        match self._request:
            case TriggerSnapshot():
                return task.kind == TaskKind.SNAPSHOT
            case GetKeysDigest(index=index):
                return task.kind == TaskKind.KEYS_DIGEST and task.index == index
            case GetLogDigest(last=last):
                return task.kind == TaskKind.LOG_DIGEST and task.index == last
        return False


def _doing(task: Task) -> str:
    if task.kind == TaskKind.SNAPSHOT:
        return "taking a snapshot"
    return "hashing the log" if task.kind == TaskKind.LOG_DIGEST else "hashing the state"


@contextmanager
def watch(
    cluster: Cluster, addresses: Sequence[str], silent_s: float, on_status: Callable[[NodeStatus], None]
) -> Iterator[set[str]]:
    """Keep asking these members for their status, in a thread. Yields the set of members that missed an answer."""
    silent: set[str] = set()
    if cluster.is_recorded:
        yield silent
        return
    over = threading.Event()

    def probe() -> None:
        while not over.wait(silent_s / PROBES_PER_TIMEOUT):
            found = cluster.ask(addresses, GetStatus(0), Deadline(silent_s), enough=lambda _: over.is_set())
            if over.is_set():
                return
            silent.update(found.failures)
            for answer in found.answers.values():
                on_status(answer.status)

    thread = threading.Thread(target=probe, daemon=True)
    thread.start()
    try:
        yield silent
    finally:
        over.set()
        thread.join()
