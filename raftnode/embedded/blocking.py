"""An embedded node for programs without asyncio: a `Node` in a thread, and a lock for reading its machine."""

import atexit
import contextlib
import copy
import os
from collections.abc import Callable, Coroutine, Iterator, Mapping
from functools import partial
from types import TracebackType
from typing import Any, Concatenate, Self

from raftnode.client.arguments import Duration
from raftnode.embedded.loop_thread import LoopThread
from raftnode.embedded.machine import Machine
from raftnode.embedded.node import ADMIN_TIMEOUT_S, Node
from raftnode.embedded.state_lock import StateLock
from raftnode.wire.client import NodeStatus, SnapshotInfo


class BlockingNode[M: Machine]:
    """A `Node` whose methods block, for Flask, Django and scripts. Any number of threads can use it.

        with BlockingNode("/var/lib/app", Counters(), name="a", members=members) as node:
            total = node.apply(Counters.add, "visits")
            with node.reading() as machine:
                values = dict(machine.values)

    `Node` describes the arguments, the methods and their errors. Commands run in a thread of the node, so read the
    state only in a `reading()` block. If Ctrl-C interrupts `apply()`, the command runs once or not at all.

    The node belongs to the process that starts it. In a forked child, `stop()` does nothing, and any other use raises
    RuntimeError.
    """

    def __init__(
        self,
        data_dir: str | os.PathLike[str],
        machine: M,
        *,
        name: str,
        members: Mapping[str, str] | None = None,
        join: str | None = None,
        address: str | None = None,
        observer: bool = False,
        cluster: str | None = None,
        settings: Mapping[str, Mapping[str, object]] | None = None,
        credentials: str | os.PathLike[str] | None = None,
    ) -> None:
        """Create the node, but open no file yet. Raises ValueError or TypeError for invalid arguments."""
        self._node = Node(
            data_dir,
            machine,
            name=name,
            members=members,
            join=join,
            address=address,
            observer=observer,
            cluster=cluster,
            settings=settings,
            credentials=credentials,
        )
        self._lifecycle = self._node._lifecycle
        self._lock = StateLock()
        self._loop = LoopThread(f"raftnode {name} commands", self._lifecycle.stop)

    # Start and stop.

    def start(self) -> Self:
        """Start the node, and return it once the machine has applied the entries that are recorded as committed.

        It runs until `stop()`, or until the program exits. Raises NodeFailed.
        """
        self._check_process()
        if not self._loop.start():
            raise RuntimeError("a BlockingNode runs once: make a new BlockingNode and a new machine")
        try:
            self._loop.run(partial(self._lifecycle.start, self._lock.changing))
            atexit.register(self._loop.close)
        except BaseException:
            self._loop.close()
            raise
        return self

    def stop(self) -> None:
        """Stop the node, if it runs. If it has failed and the program has not seen that, raise NodeFailed."""
        if self._close():
            self._lifecycle.raise_unseen_failure()

    def _close(self) -> bool:
        """Stop the node. Return whether this process has started it."""
        if self._loop.pid != os.getpid():
            return False
        self._check_may_wait()
        self._loop.close()
        atexit.unregister(self._loop.close)
        return True

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None:
            self.stop()
        else:
            self._close()

    def with_timeout(self, timeout: Duration) -> Self:
        """Return a handle for the same node, whose calls and waits each time out after `timeout` seconds.

        This does not limit how long `reading()` waits for its turn.
        """
        handle = copy.copy(self)
        handle._node = self._node.with_timeout(timeout)
        return handle

    # What the node knows.

    @contextlib.contextmanager
    def reading(self) -> Iterator[M]:
        """Yield this node's copy of the state, which does not change in the block. It may be behind: see `refresh()`.

        Only read it, and copy what you need afterwards. Keep the block short, because commands and other readers wait
        for its end. A call or a wait in the block raises RuntimeError.

        Raises NotDone if the node has failed in the middle of a command.
        """
        self._check_not_in_command()
        self._check_started()
        with self._lock.reading():
            yield self._node.machine

    @property
    def machine(self) -> M:
        """The state that `reading()` yields. Raises RuntimeError outside the block, where a command may be running."""
        self._check_process()
        if not self._lock.is_reading:
            raise RuntimeError(
                "commands run in another thread: read the state in `with node.reading() as machine:`, "
                "and change it with node.apply()"
            )
        return self._node.machine

    @property
    def leader(self) -> str | None:
        """The leader's name, as far as this node knows; None if it knows no leader or is not running."""
        self._check_process()
        return self._node.leader

    def status(self) -> NodeStatus:
        """Return this node's role, term, indexes and members. The indexes may be 50 ms old."""
        self._check_started()
        return self._node.status()

    # Waits.

    @property
    def change_count(self) -> int:
        """A number that grows when this node runs a command or loads a snapshot. Nodes have different numbers."""
        self._check_process()
        return self._node.change_count

    def wait_for_change(self, seen: int, *, timeout: Duration | None = None) -> int:
        """Wait until `change_count` is not `seen`, and return it. Read the count before the state, to miss no change.

        Raises TimeoutError after `timeout` seconds, and NotDone if the node stops, fails or is removed.
        """
        return self._run(lambda: self._node.wait_for_change(seen, timeout=timeout))

    @property
    def leader_change_count(self) -> int:
        """A number that grows when this node learns of a leader or loses it, even if the same one is elected again."""
        self._check_started()
        return self._node.leader_change_count

    def wait_for_leader_change(self, seen: int, *, timeout: Duration | None = None) -> int:
        """Wait until `leader_change_count` is not `seen`, and return it. Read the count before `leader`."""
        return self._run(lambda: self._node.wait_for_leader_change(seen, timeout=timeout))

    def wait_for_stop(self, *, timeout: Duration | None = None) -> None:
        """Wait until the node has stopped, as `await Node.failed` does. Raises NodeFailed and TimeoutError."""
        self._run(lambda: self._lifecycle.until_ended(self._node._seconds(timeout)))

    # Commands, reads and operations.

    def apply[**P, T](self, method: Callable[Concatenate[M, P], T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a command once on every node, and return its result as soon as a majority has it on disk."""
        return self._run(lambda: self._node.apply(method, *args, **kwargs))

    def refresh(self) -> None:
        """Wait until `reading()` shows every command that completed before this call, on any node. Raises NotDone."""
        self._run(self._node.refresh)

    def add_member(
        self, name: str, address: str, *, observer: bool = False, timeout: Duration = ADMIN_TIMEOUT_S
    ) -> None:
        """Add a voter, or an observer. Start its node with `join=`, before or during this call."""
        self._run(lambda: self._node.add_member(name, address, observer=observer, timeout=timeout))

    def remove_member(self, name: str) -> None:
        """Remove a member permanently. Raises Refused if there is none, or if the cluster would lose its quorum."""
        self._run(lambda: self._node.remove_member(name))

    def transfer_leadership(self, name: str | None = None) -> None:
        """Make the voter `name` the leader; None: the other voter with the longest log."""
        self._run(lambda: self._node.transfer_leadership(name))

    def snapshot(self, *, timeout: Duration = ADMIN_TIMEOUT_S) -> SnapshotInfo:
        """Save this node's state on its disk, and compact its log. The node also does this regularly."""
        return self._run(lambda: self._node.snapshot(timeout=timeout))

    def _run[T](self, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
        self._check_may_wait()
        self._check_started()
        return self._loop.run(call)

    # Uses that would hang.

    def _check_process(self) -> None:
        if self._loop.pid not in (None, os.getpid()):
            raise RuntimeError(
                f"node {self._lifecycle.name} runs in process {self._loop.pid}, and a forked child cannot use it: "
                "start the node after the fork, in one worker process (gunicorn: --workers 1, and no --preload)"
            )

    def _check_started(self) -> None:
        self._check_process()
        if not self._lifecycle.has_started:
            raise RuntimeError("this BlockingNode has not started: use it in a `with` block, or call start()")

    def _check_not_in_command(self) -> None:
        if self._loop.is_current:
            raise RuntimeError("a command cannot use its node: read the fields of `self`, and call its methods")

    def _check_may_wait(self) -> None:
        self._check_not_in_command()
        if self._lock.is_reading:
            raise RuntimeError("no command can run during `with node.reading()`: make this call after the block")
