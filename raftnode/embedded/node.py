"""A Raft node inside a program, which replicates one object of that program."""

import asyncio
import contextlib
import math
import os
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from types import TracebackType
from typing import Any, Concatenate, Final, Generic, ParamSpec, Self, TypeVar

from msgspec.structs import astuple

from raftnode.client.arguments import check_seconds
from raftnode.client.cluster import Dispatcher
from raftnode.client.errors import ClientClosed, ClientError, NotDone, OutcomeUnknown, Refused
from raftnode.client.guard import ClusterGuard, load_trust
from raftnode.client.transport import Deadline
from raftnode.config.text import quote
from raftnode.daemon.loop import DRAIN_TIMEOUT
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.machine import Machine
from raftnode.embedded.network import NodeNetwork
from raftnode.embedded.opening import Opening
from raftnode.embedded.thread import NodeFailed, NodeThread, way_back
from raftnode.machine.protocol import CommandRefused
from raftnode.wire.client import (
    ChangeMembers,
    ErrorCode,
    MemberAction,
    MemberOperation,
    MembersChanged,
    MemberStatus,
    NodeStatus,
    Read,
    SnapshotInfo,
    TransferLeadership,
    TriggerSnapshot,
)
from raftnode.wire.codes import Refusal, dial_refusal
from raftnode.wire.hello import REJECT_INSTANCE

LONG_S: Final = 60.0
"""How long a new member may take to catch up, and a snapshot to be written, by default."""

M = TypeVar("M", bound=Machine)
P = ParamSpec("P")
T = TypeVar("T")

_REFRESH: Final = Read(0, b"")


class Node(Generic[M]):
    """One member of a cluster that replicates a `Machine`. Use it in an `async with` block, in one event loop.

        members = {"a": "10.0.0.1:7001", "b": "10.0.0.2:7001", "c": "10.0.0.3:7001"}
        async with Node("/var/lib/app", Counters(), name="a", members=members, credentials="/etc/app/tls") as node:
            total = await node.apply(Counters.add, "visits")

    The block begins when the machine has what the directory shows to be committed; there may be no leader yet. At its
    end, a leader hands over and the node closes its files. Both raise NodeFailed.

    Commands run in the program's event loop. Sockets and files are served by a thread, so a slow disk does not delay
    the program. That thread also calls the machine's `dump()` and `load()`, never during a command.

    Each call ends within the setting `limits.request_timeout`, unless it has a `timeout`.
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
        """Check the arguments, and touch no file yet. Raises ValueError and TypeError.

        Args:
            data_dir: The node's own directory. It is made if it is missing, unless a member knows that it had data.
            machine: A new instance. The node fills it from its disk.
            name: This member's name.
            members: The names and "host:port" addresses of a new cluster's voters, the same on each of them.
            join: In place of `members`: addresses of a running cluster, "host:port,...". The node joins it as a
                learner. `add_member()` or `raftctl member promote` gives it a vote.
            address: With `join`: the "host:port" at which the others reach this node.
            observer: With `join`: join as a copy that never votes.
            cluster: With `members`: the cluster's name. By default that in the certificate, or "embedded".
            settings: Sections and keys as in node.toml(5), such as {"raft": {"heartbeat_interval": "50ms"}}. They take
                precedence over the node.toml in the directory.
            credentials: A directory with ca.crt, node.crt and node.key, which switches TLS on. By default `tls` in the
                data directory. An address that other machines can reach needs TLS, or {"tls": {"mode": "off"}}.

        Only a new directory needs `members` or `join`. Afterwards, the log says who is a member.
        """
        self._adapter = Adapter(machine)
        self._opening = Opening.of(
            data_dir,
            astuple(self._adapter.id),
            name=name,
            members=members,
            join=join,
            address=address,
            observer=observer,
            cluster=cluster,
            settings=settings,
            credentials=credentials,
        )
        self._thread: NodeThread | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._network: NodeNetwork | None = None
        self._dispatcher: Dispatcher | None = None
        """None while the node takes no calls."""
        self._failure_is_known = False

    # Start and stop.

    async def __aenter__(self) -> Self:
        if self._thread is not None:
            raise RuntimeError("a Node runs once, because its machine has changed: make a new Node and a new machine")
        self._loop = asyncio.get_running_loop()
        self._thread = thread = NodeThread(self._opening, self._adapter)
        thread.start()
        try:
            await asyncio.wait((thread.started, thread.ended), return_when=asyncio.FIRST_COMPLETED)
            if thread.ended.done():
                raise thread.ended.result() or NodeFailed(f"node {self._opening.name} has stopped")
            self._connect(thread)
        except BaseException:
            await self._stop(thread)
            raise
        return self

    def _connect(self, thread: NodeThread) -> None:
        def warn(text: str) -> None:
            thread.log.write("warn", "client.warning", {"reason": text})

        status = thread.status
        has_tls = status.tls is not None and status.tls.mode != "off"
        trust = load_trust(self._opening.tls_directory if has_tls else None)
        guard = ClusterGuard(status.cluster_id, trust=trust)
        guard.on_left_out = warn
        if trust is not None:
            trust.on_expired = warn
        self._network = network = NodeNetwork(guard, thread)
        endpoints = dict.fromkeys([status.address, *(member.address for member in status.members if member.address)])
        self._dispatcher = Dispatcher(list(endpoints), network, explain_s=0.0)
        thread.ended.add_done_callback(lambda _: network.close())

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop the node. If it has failed and the program has not seen that, raise NodeFailed."""
        failure = await self._stop(self._started())
        if failure is not None and error is None and not self._failure_is_known:
            raise failure

    async def _stop(self, thread: NodeThread) -> NodeFailed | None:
        self._dispatcher = None
        thread.stop()
        patience = thread.settings.election_timeout_max + DRAIN_TIMEOUT + thread.settings.request_timeout
        try:
            await asyncio.wait((thread.ended,), timeout=patience)
        finally:
            thread.detach()
            if self._network is not None:
                self._network.close()
        if thread.ended.done():
            return thread.ended.result()
        return NodeFailed(
            f"node {self._opening.name} did not stop within {patience:g} s: its disk may hang; "
            f"{self._opening.path} stays locked until the disk answers or this process ends"
        )

    def _started(self) -> NodeThread:
        if self._thread is None or self._network is None:
            raise RuntimeError("this Node has not started: use it in an `async with` block")
        return self._thread

    # What the node knows.

    @property
    def machine(self) -> M:
        """This node's copy of the state. Only read it, and only in the node's event loop.

        It changes only at an `await`, and may be behind: see `refresh()`. A snapshot from the leader replaces the
        values of its fields, so do not keep them across an `await`.
        """
        return self._adapter.machine

    @property
    def leader(self) -> str | None:
        """The name of the leader, as far as this node knows; None: it knows none, or does not run.

        Another node may have taken over already. Only a command can decide that something happens once.
        """
        if self._thread is None or self._dispatcher is None or self._thread.ended.done():
            return None
        status = self._thread.status
        return next((member.name for member in status.members if member.id == status.leader_id), None)

    def status(self) -> NodeStatus:
        """Return this node's role, term, indexes and members. The indexes may be 50 ms old."""
        return self._started().status

    @property
    def failed(self) -> Coroutine[Any, Any, None]:
        """`await node.failed` raises NodeFailed when an error stops the node, such as a failed disk.

        It returns if the node is stopped in order.
        """
        return self._until_failed(self._started())

    async def _until_failed(self, thread: NodeThread) -> None:
        if (failure := await asyncio.shield(thread.ended)) is not None:
            self._failure_is_known = True
            raise failure

    # Commands and reads.

    async def apply(self, method: Callable[Concatenate[M, P], T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a command once on every node, and return its result as soon as a majority has it on disk.

        Any node can call this. On a follower, `machine` may lack the change until `refresh()`. Calls that are under
        way at the same time run in any order. If the call is cancelled, the command runs once or not at all.

        Raises:
            TypeError: The arguments do not fit the command. Nothing happened.
            NotDone: Nothing happened, for example because there is no leader. It is safe to call again.
            OutcomeUnknown: The command may have run, or may still run.
            Refused: Nothing happened, and calling again does not help until the cause is removed.
            CommandFailed: The command ran, but its result or exception cannot be given to the caller.
            Exception: The command raised it. Its changes up to that point remain, on every node alike.
        """
        call = self._adapter.encode(method, args, kwargs)
        dispatcher, deadline = self._begin()
        try:
            turns = dispatcher.network.scope().turns
            if (token := turns.take_free() or await turns.take(deadline)) is None:
                raise NotDone(f"not sent within {deadline.seconds:g} s, because other calls were under way")
            try:
                written = await dispatcher.write(call, deadline)
            finally:
                turns.give_back(token)
        except (ClientClosed, NotDone, OutcomeUnknown) as error:
            raise self._explained(error) from None
        try:
            return self._adapter.decode(method, written.result)
        except CommandRefused as error:
            raise Refused(str(error), ErrorCode.BAD_REQUEST) from None

    async def refresh(self) -> None:
        """Wait until `machine` has every command that ended before this call, on any node. Raises NotDone."""
        dispatcher, deadline = self._begin()
        index = (await self._ask(dispatcher.call_leader(_REFRESH, deadline))).applied_index
        thread = self._started()
        if thread.has_applied(index):
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(deadline.remaining()):
                await thread.applied(index)
        if not thread.has_applied(index):
            late = f"{self._opening.name} has not applied entry {index} within {deadline.seconds:g} s"
            raise NotDone(self._why_stopped() or f"{late}; see why: raftctl doctor -e {quote(thread.status.address)}")

    # Operations. They raise NotDone, OutcomeUnknown and Refused, and it is safe to repeat them.

    async def add_member(self, name: str, address: str, *, observer: bool = False, timeout: float = LONG_S) -> None:
        """Add a voter, or an observer. Start its `Node` with `join=`, before or during this call.

        A voter is a learner at first, and gets its vote when it has caught up. If that takes longer than `timeout`
        seconds, it stays a learner and the call raises Refused.
        """
        if not isinstance(name, str) or not isinstance(address, str):
            raise TypeError("a member's name and address must be str")
        deadline = Deadline(check_seconds("timeout", timeout))
        action = MemberAction.ADD_OBSERVER if observer else MemberAction.ADD_LEARNER
        added = await self._change(MemberOperation(action, name=name, address=address))
        if not observer:
            await self._promote(_find(added.members, name).id, deadline)
        await self._follow()

    async def _promote(self, member: int, deadline: Deadline) -> None:
        while True:
            try:
                # A leader holds a request only for a while.
                await self._change(MemberOperation(MemberAction.PROMOTE, member), min(deadline.remaining(), LONG_S))
                return
            except Refused as error:
                if error.reason_code != Refusal.NOT_CAUGHT_UP or deadline.passed:
                    raise

    async def remove_member(self, name: str) -> None:
        """Remove a member for good. Raises Refused if there is none, or if the cluster would lose its quorum."""
        await self._change(MemberOperation(MemberAction.REMOVE, await self._id_of(name)))
        if name != self._opening.name:
            await self._follow()

    async def transfer_leadership(self, name: str | None = None) -> None:
        """Make the voter `name` the leader; None: the other voter with the longest log."""
        target = 0 if name is None else await self._id_of(name)
        dispatcher, deadline = self._begin()
        await self._ask(dispatcher.call_leader(TransferLeadership(0, target), deadline))
        await self._follow()

    async def snapshot(self, *, timeout: float = LONG_S) -> SnapshotInfo:
        """Save this node's state on its disk, and shorten its log. The node also does this regularly."""
        dispatcher, _ = self._begin()
        deadline = Deadline(check_seconds("timeout", timeout))
        return (await self._ask(dispatcher.call_node(self.status().address, TriggerSnapshot(0), deadline))).snapshot

    async def _id_of(self, name: str) -> int:
        dispatcher, deadline = self._begin()
        return _find((await self._ask(dispatcher.leader_status(deadline))).members, name).id

    async def _change(self, operation: MemberOperation, wait: float = 0.0) -> MembersChanged:
        dispatcher, deadline = self._begin()
        request = ChangeMembers(0, [operation], wait_ms=math.ceil(wait * 1000))
        return await self._ask(dispatcher.call_leader(request, Deadline(wait + deadline.seconds)))

    async def _follow(self) -> None:
        """Let `status()` and `leader` show an operation. It is done even if this node cannot follow now."""
        with contextlib.suppress(NotDone):
            await self.refresh()

    def _begin(self) -> tuple[Dispatcher, Deadline]:
        """Return what a call needs. Raises NotDone if the node takes no calls."""
        thread = self._started()
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError("call a Node in the event loop that started it: see asyncio.run_coroutine_threadsafe()")
        if self._dispatcher is None or thread.ended.done() or thread.shut_out:
            raise NotDone(self._why_stopped())
        return self._dispatcher, Deadline(thread.settings.request_timeout)

    async def _ask(self, call: Awaitable[T]) -> T:
        try:
            return await call
        except (ClientClosed, NotDone, OutcomeUnknown) as error:
            raise self._explained(error) from None

    def _explained(self, error: ClientError) -> ClientError:
        """Return the error of a call, with the reason if the node's end or a lost directory has caused it."""
        if isinstance(error, ClientClosed):
            return NotDone(self._why_stopped())
        if isinstance(error, NotDone):
            reason = self._why_stopped() or _why_apart(self.status())
            return NotDone(reason) if reason else error
        if self._dispatcher is None or self._started().ended.done():
            return OutcomeUnknown(f"the call was under way, and may take effect: {self._why_stopped()}")
        return error

    def _why_stopped(self) -> str:
        """Return why the node takes no calls; empty: it takes them."""
        thread = self._started()
        if thread.ended.done() and (failure := thread.ended.result()) is not None:
            self._failure_is_known = True
            return str(failure)
        if self._dispatcher is None:
            return f"node {self._opening.name} was stopped"
        return thread.shut_out and f"{thread.shut_out}; {way_back(self._opening.name)}"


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


def _find(members: list[MemberStatus], name: str) -> MemberStatus:
    for member in members:
        if member.name == name:
            return member
    known = ", ".join(member.name for member in members)
    raise Refused(f"the cluster has no member {name!r}; its members are {known}", ErrorCode.NOT_FOUND)
