"""`Ready`: what the caller of a node has to do in each turn."""

from dataclasses import Field, dataclass, make_dataclass
from typing import Any, ClassVar, Final, NamedTuple

import msgspec

from raftnode.core.messages import (
    AppendEntriesRequest,
    Message,
    PreVoteRequest,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raftnode.core.types import HardState, LogEntry, NodeId


@dataclass(frozen=True, slots=True)
class TransferOutcome:
    """How a leadership transfer ended.

    Attributes:
        target: The voter that should take over.
        done: Whether it leads now.
        reason: Why it does not lead; empty if it does.
    """

    target: NodeId
    done: bool
    reason: str


@dataclass(frozen=True, slots=True)
class PromotionOutcome:
    """How a promotion begun by `promote_when_caught_up()` ended.

    Attributes:
        peer: The learner that should become a voter.
        done: Whether it is a voter now.
        reason: Why it is not; empty if it is.
    """

    peer: NodeId
    done: bool
    reason: str


class Outgoing(NamedTuple):
    """All messages of one Ready, as lists of (peer, message), split by when they may be sent.

    Attributes:
        at_once: May be sent before this Ready is saved, so that the leader's disk and the followers' disks work at the
            same time (thesis 10.2.1).
        after_save: Must not be sent before the hard state and the log are durable, because it relies on them.
    """

    at_once: list[tuple[NodeId, Message]]
    after_save: list[tuple[NodeId, Message]]


class Ready(msgspec.Struct, gc=False):
    """The caller's duties since the last `take_ready()`. They must be done in order.

    1. Send `outgoing().at_once`.
       If skipped: entries and heartbeats do not arrive, and the followers depose this leader. Sending it with step 3 is
       safe too, only slower.
    2. Save `hard_state`, if any, and make it and the log durable: one write, one fsync.
       If skipped: after a crash this node votes twice in one term, or lacks entries that it acknowledged. Two leaders
       are elected, or a committed write is lost.
    3. Send `outgoing().after_save`, and the responses that `step()` returned.
       If skipped: no leader is elected and nothing is committed. If done before step 2: the same as without step 2.
    4. Apply `committed_entries`, in order, and call `advance_applied()`.
       If skipped: the state machine differs from the others'. Without `advance_applied()` the log is never compacted.
    5. Act on the rest: serve `reads`, send snapshots to `snapshots_needed`, and report what has ended.
       If skipped: readers wait forever, and a member whose entries were discarded never catches up.

    Take the next Ready until one is empty: a save lets a leader commit. With an empty Ready there is nothing to save,
    but the responses of `step()` still have to be sent: step 3 is for every turn.

    Finish all duties of one Ready before the next `take_ready()`, unless you save in the background. In that case, a
    message that waits for a save also waits for all earlier saves. While a hard state is not durable yet, the `at_once`
    messages of later Readys wait too.

    Attributes:
        hard_state: The term and the vote, if they have changed since the last Ready; else None.
        log_changed: The log has changed since the last Ready. Make it durable, even if there is nothing else to do.
        messages: AppendEntries to send, heartbeats included; part of `outgoing()`.
        vote_requests: RequestVotes to send; part of `outgoing()`.
        pre_vote_requests: PreVotes to send; part of `outgoing()`. With `pre_vote`, no election begins without them.
        timeout_now: Requests to campaign at once, for a leadership transfer; part of `outgoing()`.
        committed_entries: Each committed entry exactly once and in order, of every kind: apply those with
            `is_command`.
        snapshots_needed: Members that need a snapshot, because their next entry was discarded. Each is named again from
            time to time until it acknowledges one, so ignore a member while you are sending it a snapshot. With a
            `SnapshotStore`, `pin()` the snapshot during the transfer.
        reads: (read id, index) of reads that were confirmed: serve them once the machine has applied `index`
            (thesis 6.4).
        reads_aborted: Ids of reads that will not be confirmed, because this node stopped leading or gets no
            responses from a majority. Ask again, or ask another node.
        transfers: Leadership transfers that have ended. Each transfer that this node began is reported once.
        promotions: Automatic promotions that have ended. Each promotion that this node began is reported once.
        removed: This node was removed from the cluster. Set once, when the change is committed: it may be shut down.
            Do not rely on it: the leader stops sending to a member once it has appended the removal, so the member may
            never learn of it. It then keeps asking for votes, which the others refuse, and its data becomes stale. So
            the program that proposed the removal should stop that node when the change is committed.
    """

    __dataclass_fields__: ClassVar[dict[str, Field[Any]]]
    __dataclass_params__: ClassVar[Any]

    hard_state: HardState | None = None
    log_changed: bool = False
    messages: list[tuple[NodeId, AppendEntriesRequest]] = []
    vote_requests: list[tuple[NodeId, RequestVoteRequest]] = []
    pre_vote_requests: list[tuple[NodeId, PreVoteRequest]] = []
    timeout_now: list[tuple[NodeId, TimeoutNowRequest]] = []
    committed_entries: list[LogEntry] = []
    snapshots_needed: list[NodeId] = []
    reads: list[tuple[int, int]] = []
    reads_aborted: list[int] = []
    transfers: list[TransferOutcome] = []
    promotions: list[PromotionOutcome] = []
    removed: bool = False

    def outgoing(self) -> Outgoing:
        """Return the messages to send: those that may leave at once, and those that must wait for this Ready's save.

        Responses that the handlers returned wait for the save, too. `at_once` assumes that the hard states of
        earlier Readys are durable; while one of them is not, everything waits for it.
        """
        at_once: list[tuple[NodeId, Message]] = list(self.messages)
        after_save: list[tuple[NodeId, Message]] = [*self.vote_requests, *self.pre_vote_requests, *self.timeout_now]
        if self.hard_state is None:
            return Outgoing(at_once, after_save)
        return Outgoing([], at_once + after_save)

    def is_empty(self) -> bool:
        """Whether there is nothing to do."""
        return self == _EMPTY


_EMPTY: Final = Ready()

# A Struct is created faster than a dataclass. These two make dataclasses.replace(), asdict() and fields() work.
_twin: Any = make_dataclass("Ready", Ready.__struct_fields__, repr=False, namespace={"__doc__": Ready.__doc__})
Ready.__dataclass_fields__, Ready.__dataclass_params__ = _twin.__dataclass_fields__, _twin.__dataclass_params__
