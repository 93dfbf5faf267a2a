"""Reads the changes for a watch or a mirror, which must neither become stale silently nor report a needless gap."""

import math
from typing import Final

from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.staleness import Staleness
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.dispatch.fanout import Answers
from raftnode.client.errors import ClientClosed, NotDone
from raftnode.client.keys.reading import ChangeReader, expect
from raftnode.client.watches.lag import LagMonitor
from raftnode.wire import kv
from raftnode.wire.client import Consistency, Read, ReadResult

GAP_CONFIRM_S: Final = 1.0
"""How long to wait for the other nodes before a gap is reported. Their answers may be large."""

REBOOT_PAUSE_S: Final = 0.25
"""How often to ask for changes that the running nodes have lost, while the other nodes may still start."""


class WatchReader(ChangeReader):
    """A `ChangeReader` that leaves a node that falls behind. All readers of a client share one `monitor`."""

    def __init__(
        self, dispatcher: Dispatcher, monitor: LagMonitor, prefix: bytes, timeout: float, silence: float
    ) -> None:
        super().__init__(dispatcher, prefix, timeout, silence)
        self.behind_s_max = timeout
        """How long the best node may be behind before `next()` raises."""
        self._monitor = monitor
        self._round_trips = dispatcher.network.guard.round_trips
        self.staleness = Staleness()
        self._node_poll = LongPoll(silence, self.staleness)
        """The poll at the present node. The monitor stops it to move the watch."""
        self._has_begun = False
        self._was_answered = True

    @property
    def lag(self) -> NotDone | None:
        """Why changes may be missing although a node answers; None: that node is current."""
        return self._monitor.lag_of(self._node_poll)

    @property
    def is_waiting(self) -> bool:
        """Whether a node has the request for changes."""
        return self._node_poll.is_waiting

    def stop(self) -> None:
        """End the waiting call and all later calls with ClientClosed. Any thread or signal handler may call this."""
        super().stop()
        self._node_poll.stop()

    async def next(self, after: int | None, deadline: Deadline | None = None) -> kv.ChangesResult | None:
        """See `ChangeReader`. Also raises NotDone if the best node has been behind for `behind_s_max`."""
        if after is None:
            return await super().next(after, deadline)
        result = await self._next_at_best_node(after, deadline)
        if result is None:
            return None
        if result.lost_before > after:
            result = await self.close_gap(after, result, deadline)
        if result.lost_before > after and self._has_begun and not await self._has_leader(deadline):
            # After a reboot, a node that still has the changes may start later.
            await self._dispatcher.network.sleep(min(REBOOT_PAUSE_S, self._limit(deadline).remaining()))
            result = kv.ChangesResult([], after)
        self._has_begun = True
        if result.changes or result.lost_before:
            return result
        if behind_s := self._monitor.behind_s:
            self.failure = self._monitor.failure
            if self.failure is not None and behind_s >= self.behind_s_max:
                raise self.failure.copy()
        await self._sleep_if_too_near(deadline)
        return result

    async def _next_at_best_node(self, after: int, deadline: Deadline | None) -> kv.ChangesResult | None:
        while True:
            if self._node_poll.is_stopped:
                self._node_poll = LongPoll(self._node_poll.silence_s, self.staleness)
            if self.is_stopped:
                raise ClientClosed
            poll = self._node_poll
            try:
                await self._check(deadline, poll)
                # The monitor's `is_cut_off` takes over, until the poll's own node says more.
                poll.note_leader(is_known=True)
                with self._monitor.waiting(poll) as (wait_s, hold_s):
                    # A node that stays behind must be reported after the timeout.
                    most_s = self.behind_s_max if self._monitor.behind_s else math.inf
                    if not self._was_answered:
                        # The caller shows its last error until a poll has ended.
                        hold_s = wait_s
                    if deadline is not None and self.failure is not None:
                        # The route may have become longer. An immediate answer measures it.
                        hold_s = 0.0
                    self._was_answered = False
                    result = await self._wait(after, deadline, poll, wait_s, min(hold_s, most_s))
                    self._was_answered = True
                    return result
            except ClientClosed:
                if not poll.is_stopped:
                    raise

    async def _check(self, deadline: Deadline | None, poll: LongPoll) -> None:
        """Let the monitor compare the nodes. It needs two round trips: to the watch's node, and then to the others."""
        answer_s = self._round_trips.answer_s
        needed_s = answer_s + self._round_trips.latest_s
        if deadline is not None and deadline.elapsed > answer_s and deadline.remaining() < needed_s:
            # The next step begins with it.
            return
        limit = self._limit(deadline, needed_s)
        await self._monitor.check(limit, poll)
        if deadline is not None and not self._dispatcher.node:
            # The node did not answer.
            self._silent_s += limit.elapsed

    async def close_gap(self, after: int, gap: kv.ChangesResult, deadline: Deadline | None = None) -> kv.ChangesResult:
        """Return the changes after `after` from the node that has lost the fewest. `gap` is one node's answer.

        A node loses its changes when it restarts or installs a snapshot, so other nodes may still have them.
        """

        def results(found: Answers[ReadResult]) -> list[kv.ChangesResult]:
            every = (expect(answer.result, kv.ChangesResult) for answer in found.answers.values())
            return [result for result in every if result.through > after]

        def enough(found: Answers[ReadResult]) -> bool:
            return any(not result.lost_before for result in results(found))

        request = Read(0, kv.encode(kv.Changes(self.prefix, after)), Consistency.LOCAL)
        found = await self._dispatcher.nodes.ask_others("", request, self._limit(deadline), enough, GAP_CONFIRM_S)
        return min([gap, *results(found)], key=lambda result: result.lost_before)

    async def _has_leader(self, deadline: Deadline | None) -> bool:
        address = self._dispatcher.node
        status = await self._dispatcher.status_of(address, self._limit(deadline)) if address else None
        return status is not None and status.leader_address != ""

    def _limit(self, deadline: Deadline | None, least_s: float = 0.0) -> Deadline:
        """Return the deadline for questions to other nodes. It also passes when the reader is stopped."""
        return self._poll.deadline(math.inf if deadline is None else max(self._limit_s(deadline), least_s))

    def _limit_s(self, deadline: Deadline) -> float:
        return self._round_trips.limit_s(deadline, has_failed=self.failure is not None)

    async def _sleep_if_too_near(self, deadline: Deadline | None) -> None:
        """Let the last moment pass after an answer. Another request would only make the caller late."""
        while deadline is not None and not deadline.passed and self._round_trips.is_too_near(deadline):
            await self._dispatcher.network.sleep(deadline.remaining())
