"""Starts and stops an embedded node, and says why it takes no calls."""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Any

from raftnode.cli_common.founders import unmet_founders
from raftnode.cli_common.text import quote
from raftnode.client.connections.guard import ClusterGuard, load_tls_config
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.errors import ClientClosed, ClientError, NotDone, OutcomeUnknown
from raftnode.client.sync import Semaphore
from raftnode.daemon.loop import DRAIN_TIMEOUT
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.network import NodeNetwork
from raftnode.embedded.options import NodeOptions
from raftnode.embedded.state_lock import Changing
from raftnode.embedded.thread import NodeFailed, NodeThread, way_back
from raftnode.wire.client import NodeStatus
from raftnode.wire.codes import dial_refusal
from raftnode.wire.hello import REJECT_INSTANCE


class Lifecycle:
    """The running part of a `Node`, which it shares with the results of its `with_timeout()`."""

    permits: Semaphore
    """Limits the calls in flight. It exists once the node has started, like `request_timeout`."""
    request_timeout: float

    def __init__(self, options: NodeOptions, adapter: Adapter[Any]) -> None:
        self.name = options.name
        self._options = options
        self._adapter = adapter
        self._thread: NodeThread | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._network: NodeNetwork | None = None
        self._dispatcher: Dispatcher | None = None
        self._is_stopped = False
        self._failure_is_known = False

    # Start and stop.

    async def start(self, changing: Changing = nullcontext) -> None:
        """Start the node in this event loop. Raises NodeFailed. For `changing`, see `NodeThread`."""
        if sys.platform != "linux":
            raise NodeFailed(f"node {self.name} cannot start: a node needs Linux")
        if self._thread is not None:
            raise RuntimeError("a Node runs once, because its machine has changed: make a new Node and a new machine")
        self._loop = asyncio.get_running_loop()
        self._thread = thread = NodeThread(self._options, self._adapter, changing)
        thread.start()
        try:
            await asyncio.wait((thread.started, thread.ended), return_when=asyncio.FIRST_COMPLETED)
            if thread.ended.done() or self._is_stopped:
                self.raise_unseen_failure()
                raise NodeFailed(f"node {self.name} has stopped")
            self._connect(thread)
        except BaseException:
            await self.stop()
            raise

    def _connect(self, thread: NodeThread) -> None:
        def warn(text: str) -> None:
            thread.log.write("warn", "client.warning", {"reason": text})

        status = thread.status
        has_tls = status.tls is not None and status.tls.mode != "off"
        trust = load_tls_config(self._options.tls_directory if has_tls else None)
        guard = ClusterGuard(status.cluster_id, trust=trust)
        guard.on_left_out = warn
        if trust is not None:
            trust.on_expired = warn
        self._network = network = NodeNetwork(guard, thread)
        self.permits, self.request_timeout = network.scope().semaphore, thread.settings.request_timeout
        endpoints = dict.fromkeys([status.address, *(member.address for member in status.members if member.address)])
        self._dispatcher = Dispatcher(list(endpoints), network, explain_s=0.0)
        thread.ended.add_done_callback(lambda _: network.close())

    async def stop(self) -> None:
        """Stop the node, if it runs."""
        if (thread := self._thread) is None:
            return
        self._is_stopped = True
        thread.stop()
        patience = thread.settings.election_timeout_max + DRAIN_TIMEOUT + thread.settings.request_timeout
        try:
            await asyncio.wait((thread.ended,), timeout=patience)
        finally:
            thread.detach()
            if self._network is not None:
                self._network.close()
        if not thread.ended.done():
            stuck = f"node {self.name} did not stop within {patience:g} s: its disk may hang"
            locked = f"{self._options.path} stays locked until the disk answers or this process ends"
            thread.end(NodeFailed(f"{stuck}; {locked}"))

    def raise_unseen_failure(self) -> None:
        """Raise NodeFailed if the node has failed, and no other error has said so."""
        if not self._failure_is_known and (failure := self._take_failure()) is not None:
            raise failure

    def _take_failure(self) -> NodeFailed | None:
        """Return why the node has failed, if it has. The caller reports that to the program."""
        failure = self._thread.ended.result() if self._thread is not None and self._thread.ended.done() else None
        self._failure_is_known = failure is not None
        return failure

    # The running node.

    def started(self) -> NodeThread:
        """Return the node's thread, which may have ended. Raises RuntimeError before the start."""
        if self._thread is None or self._dispatcher is None:
            raise RuntimeError("this Node has not started: use it in an `async with` block")
        return self._thread

    @property
    def has_started(self) -> bool:
        return self._dispatcher is not None

    @property
    def is_running(self) -> bool:
        return self.has_started and not self._is_stopped and not self.started().ended.done()

    def dispatcher(self) -> Dispatcher:
        """Return what sends the calls. Raises NotDone if the node takes none."""
        thread = self.started()
        if self._is_stopped or thread.ended.done() or thread.shut_out:
            raise NotDone(self.why_stopped())
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError(
                "call a Node in the event loop that started it: see asyncio.run_coroutine_threadsafe(), or BlockingNode"
            )
        assert self._dispatcher is not None
        return self._dispatcher

    # Waits. On a node that has stopped, they end without an event loop.

    async def until_ended(self, seconds: float | None = None) -> None:
        """Wait until the node has closed its files. Raises NodeFailed if it has failed, and TimeoutError."""
        ended = self.started().ended
        if not ended.done():
            await asyncio.wait((ended,), timeout=seconds)
        if not ended.done():
            raise TimeoutError(f"node {self.name} still runs after {seconds:g} s")
        if (failure := self._take_failure()) is not None:
            raise failure

    async def until_changed(
        self, subject: str, event: asyncio.Event, count: Callable[[], int], seen: int, seconds: float | None
    ) -> int:
        """Return `count()` as soon as it is not `seen`. Raises NotDone if the node takes no calls, and TimeoutError."""
        if type(seen) is not int:
            raise TypeError(f"seen must be a count of changes, not {seen!r}")
        if count() == seen:
            self.dispatcher()  # It raises if no change can come.
            try:
                async with asyncio.timeout(seconds):
                    while count() == seen:
                        self.dispatcher()
                        await event.wait()
            except TimeoutError:
                raise TimeoutError(f"{subject} did not change within {seconds:g} s") from None
        return count()

    # Errors.

    async def ask[T](self, call: Awaitable[T]) -> T:
        """Return the result of a call of the dispatcher, or raise its explained error."""
        try:
            return await call
        except (ClientClosed, NotDone, OutcomeUnknown) as error:
            raise self.explained(error) from None

    def explained(self, error: ClientError) -> ClientError:
        """Return the error of a call, with the reason if the node's end, certificate or status shows one."""
        if isinstance(error, ClientClosed):
            return NotDone(self.why_stopped())
        if isinstance(error, NotDone):
            status = self.started().status
            reason = self.why_stopped() or self.started().revoked or _why_apart(status) or _why_new(status)
            return NotDone(reason) if reason else error
        if not self.is_running:
            return OutcomeUnknown(f"the call was in progress, and may take effect: {self.why_stopped()}")
        return error

    def why_stopped(self) -> str:
        """Return why the node accepts no calls; empty if it accepts them."""
        if (failure := self._take_failure()) is not None:
            return str(failure)
        if self._is_stopped:
            return f"node {self.name} was stopped"
        shut_out = self.started().shut_out
        return shut_out and f"{shut_out}; {way_back(self.name)}"


def _why_new(status: NodeStatus) -> str:
    """Return why a leader accepts no calls, if its cluster waits for founders; else empty."""
    if not status.leader_id or not status.awaited_voters:
        return ""
    return "; ".join(unmet_founders(status))


def _why_apart(status: NodeStatus) -> str:
    """Return why a node has no leader, if it and other members refuse each other's directories; else empty."""
    names = [member.name for member in status.members if dial_refusal(status, member.id) == REJECT_INSTANCE]
    if status.leader_id or not names:
        return ""
    return (
        f"there is no leader, and {status.node_name} and {', '.join(names)} refuse each other, because one side has "
        "lost its data and was formatted again; keep all directories, and see which: "
        f"raftctl doctor -e {quote(status.address)}; then see A LOST DIRECTORY in raftnode-embedded(7)"
    )
