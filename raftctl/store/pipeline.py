"""Sends many writes to the leader without waiting for each answer. Each is applied once, even if the leader changes.

The client's `Dispatcher` finds the leader and repeats a request. Here, its network sends all writes that have no
result yet whenever the dispatcher sends one of them.
"""

from collections.abc import Sequence
from typing import cast

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftnode.client.connections.connection import Connection
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import BlockingNetwork, run
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.dispatch.session import WRITES_AHEAD_MAX, WriteSession
from raftnode.wire import kv
from raftnode.wire.client import UNKNOWN, Failed, OpenSession, Request, Write, Written


class Pipeline(BlockingNetwork):
    """Writes to the cluster of a command, in one session. The caller closes it."""

    def __init__(self, ctx: CommandContext, cluster: Cluster) -> None:
        super().__init__(cluster.dispatcher().network.guard)
        self._cluster = cluster
        self._timeout = ctx.timeout
        self._dispatcher = Dispatcher(ctx.target.endpoints, self)
        self._session: WriteSession | None = None
        self._sequence = 0
        self._writes: list[Write] = []
        self._results: dict[int, bytes] = {}
        """The results of these writes so far, by sequence."""
        self.has_written = False
        """Whether any write was applied."""

    def write(self, commands: Sequence[kv.KvCommand]) -> list[bytes]:
        """Apply these commands in any order, and return their results. Raises CommandError."""
        assert len(commands) <= WRITES_AHEAD_MAX, "a session remembers all their results"
        if not commands:
            return []
        deadline = Deadline(self._timeout)
        if self._session is None:
            opened = self._cluster.run(self._dispatcher.call_leader(OpenSession(0), deadline))
            self._session = WriteSession(opened.session)
        number, done, self._sequence = self._session.number, self._sequence, self._sequence + len(commands)
        self._writes = [Write(0, number, n, done, kv.encode(each)) for n, each in enumerate(commands, done + 1)]
        self._results = {}
        self._cluster.run(self._dispatcher.call_leader(self._writes[0], deadline))
        return [self._results[write.sequence] for write in self._writes]

    def close(self) -> None:
        """End the session, and close the connections."""
        try:
            if self._session is not None:
                for write in self._writes:
                    if (result := self._results.get(write.sequence)) is None:
                        self._session.unanswered(write)
                    else:
                        self._session.applied(write, result)
                run(self._dispatcher.end_session(self._session))
        finally:
            super().close()

    async def call[T](
        self, address: str, request: Request[T], deadline: Deadline, dial_s: float, poll: LongPoll | None = None
    ) -> T | Failed:
        """See `BlockingNetwork`. The answer to a write is a failure if any write has failed."""
        if not isinstance(request, Write):
            return await super().call(address, request, deadline, dial_s, poll)
        kept = self.scope().pool
        connection = self._connect(kept, address, deadline.capped(dial_s))
        try:
            answer = self._exchange(connection, deadline)
        except BaseException:
            connection.close()
            raise
        kept.keep(connection)
        return cast("T | Failed", answer)

    def _exchange(self, connection: Connection, deadline: Deadline) -> Written | Failed:
        """Send the writes without a result, and wait for all answers. Raises ConnectionFailed."""
        sent = {connection.send(w): w.sequence for w in self._writes if w.sequence not in self._results}
        connection.flush()
        worst: Written | Failed = Written(0, 0, b"")
        while sent:
            for answer in connection.receive(max(sent), deadline):
                sequence = sent.pop(answer.id)
                if isinstance(answer, Written):
                    self._results[sequence] = answer.result
                    self.has_written = True
                elif isinstance(answer, Failed) and (isinstance(worst, Written) or answer.outcome == UNKNOWN):
                    worst = answer
        return worst
