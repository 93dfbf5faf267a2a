"""Stops a node in order: it answers every request, and a leader first hands over if another voter is ready."""

from typing import Final

from raftnode.core.types import NodeRole
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.leadership.leadership_transfer import BY_SHUTDOWN, TransfereePicker, Transfers
from raftnode.replica.requests.router import Router
from raftnode.replica.snapshots.healing import Healer
from raftnode.replica.snapshots.scheduler import Snapshots
from raftnode.replica.timers import NEVER

HEALING_TIMEOUT: Final = 20.0
"""How long a stop waits for damaged files to be healed. The systemd unit allows 30 s."""


class Shutdown(Component):
    """Stops a node within the longest election timeout, unless it has to heal damaged files in order to start again."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        requests: Router,
        snapshots: Snapshots,
        healer: Healer,
        transferees: TransfereePicker,
        transfers: Transfers,
    ) -> None:
        super().__init__(context)
        self._requests = requests
        self._snapshots = snapshots
        self._healer = healer
        self._heals_until = float("-inf")
        self._transferees = transferees
        self._transfers = transfers
        self._patience = context.settings.election_timeout_max
        self._timer = context.timers.timer(self._give_up)
        self._watch = context.timers.timer(self._look)
        self._begun_at = 0.0
        self._deadline: float | None = None
        self._is_recorded = False

    def begin(self) -> None:
        """Take no more requests and snapshots, and hand over. Calling it again changes nothing."""
        if self._deadline is not None:
            return
        self._begun_at = self._clock()
        self._deadline = self._begun_at + self._patience
        self._timer.set(self._deadline)
        self._watch.set(self._begun_at + self._settings.heartbeat_interval)
        self._requests.close()
        self._requests.expiry.flush_clock()
        if self._healer.damaged_files:
            self._heals_until = self._begun_at + HEALING_TIMEOUT
        else:
            self._snapshots.close()
        self._hand_over()

    def _hand_over(self) -> None:
        target = self._transferees.best()
        if target is not None:
            self._transfers.begin(target, BY_SHUTDOWN)

    def _look(self, now: float) -> None:
        """Hand over if that was impossible at first: a node may be elected while it stops, or find a successor late.

        Record that a leader takes no writes, unless a transfer has shown that since the beginning.
        """
        if self._node.role is NodeRole.LEADER and not self._transfers.under_way:
            if not self._is_recorded:
                self._is_recorded = True
                self._events.emit("leader.stopping", self._node.current_term, seconds=round(now - self._begun_at, 3))
            self._hand_over()
        if now < self._begun_at + self._patience - self._settings.heartbeat_interval:
            self._watch.set(now + self._settings.heartbeat_interval)

    @property
    def has_begun(self) -> bool:
        """Whether the node takes no more requests."""
        return self._deadline is not None

    @property
    def ready(self) -> bool:
        """Whether every request is answered, all is sent and another node leads, or the time for that is over."""
        if self._deadline is None or len(self._requests):
            return False
        if self._clock() < self._heals_until and self._healer.damaged_files:
            return False
        handing_over = self._node.role is NodeRole.LEADER and self._transferees.best() is not None
        holds_messages = self._node.next_send_deadline() < NEVER
        return not (handing_over or holds_messages or self._transfers.under_way) or self._clock() >= self._deadline

    def _give_up(self, now: float) -> None:
        """Stop waiting, because the time is over."""
        self._requests.fail_all()
        self._transfers.give_up()
