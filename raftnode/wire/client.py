"""The client and admin protocol: requests with an id of the client's choice, and answers that repeat it.

A client may send any number of requests without waiting; answers come in any order. Every request gets exactly
one answer. If that is `Failed`, its `outcome` says whether the request may have taken effect.

The messages that nearly every client needs are defined in `raftnode.wire.common`, and can also be imported from here.
"""

import enum
from functools import cache
from typing import Annotated, Any, ClassVar, Final, get_args

import msgspec

from raftnode.core.types import INDEX_MAX, LogEntry, Number
from raftnode.wire.common import NOT_DONE as NOT_DONE
from raftnode.wire.common import STATUS_PROBE_S as STATUS_PROBE_S
from raftnode.wire.common import UNKNOWN as UNKNOWN
from raftnode.wire.common import Consistency as Consistency
from raftnode.wire.common import ErrorCode as ErrorCode
from raftnode.wire.common import Failed as Failed
from raftnode.wire.common import GetStatus as GetStatus
from raftnode.wire.common import MemberStatus as MemberStatus
from raftnode.wire.common import NodeStatus as NodeStatus
from raftnode.wire.common import OpenSession as OpenSession
from raftnode.wire.common import Read as Read
from raftnode.wire.common import ReadResult as ReadResult
from raftnode.wire.common import Request as Request
from raftnode.wire.common import Right, answer_name
from raftnode.wire.common import SessionOpened as SessionOpened
from raftnode.wire.common import StatusResult as StatusResult
from raftnode.wire.common import TlsStatus as TlsStatus
from raftnode.wire.common import Write as Write
from raftnode.wire.common import Written as Written
from raftnode.wire.common import session_full as session_full
from raftnode.wire.common import unknown_request as unknown_request
from raftnode.wire.frame import UNREADABLE, FrameError, beginning_of, decode_as
from raftnode.wire.one_key import KeyValue
from raftnode.wire.slots import SLOTS_MAX
from raftnode.wire.tolerance import LAGGING_ENTRIES as LAGGING_ENTRIES
from raftnode.wire.tolerance import MemberState as MemberState

Count = Annotated[int, msgspec.Meta(ge=1, le=INDEX_MAX)]
"""A requested amount: at least one."""


# Requests.


class Watch(Request["ReadResult"], frozen=True, array_like=True, gc=False, tag=23):
    """Ask the state machine for changes; if there are none yet, wait up to `wait_ms` for one. Any node."""

    right: ClassVar = Right.READ
    uses_keys: ClassVar = True

    query: bytes
    wait_ms: Number

    def wait_s(self) -> float:
        return self.wait_ms / 1000


class EvaluateWrite(Request["ReadResult"], frozen=True, array_like=True, gc=False, tag=24):
    """Ask what the state machine would answer to `command` now, and write nothing. Leader only, linearizable.

    This is a separate request because an older node would ignore a flag on Write and do the write.
    """

    right: ClassVar = Right.WRITE
    leader_only: ClassVar = True
    uses_keys: ClassVar = True
    is_later: ClassVar = True

    command: bytes


KEPT_KEYS_MAX: Final = 1000
"""The most keys that one request can renew."""


class KeepAlive(Request["KeptAlive"], frozen=True, array_like=True, gc=False, tag=25):
    """Renew keys with a time to live. Each is named with its create_revision. Leader only.

    The time to live begins again when the request arrives, also if there is no answer.
    """

    right: ClassVar = Right.WRITE
    leader_only: ClassVar = True
    uses_keys: ClassVar = True
    is_later: ClassVar = True

    keys: Annotated[list[tuple[bytes, int]], msgspec.Meta(max_length=KEPT_KEYS_MAX)]


class AwaitLock(Request["LockTurn"], frozen=True, array_like=True, gc=False, tag=26):
    """Wait up to `wait_ms` for this client's turn at a lock. Leader only. It changes no key.

    `place` is that of the last answer; (0, 0) joins the queue at its end; None asks for a free slot without queueing.
    `stays` says that the client will ask again. The answer names the holders only if one is newer than `seen_revision`.
    """

    right: ClassVar = Right.WRITE
    leader_only: ClassVar = True
    uses_keys: ClassVar = True
    is_later: ClassVar = True

    key: bytes
    slots: Annotated[int, msgspec.Meta(ge=1, le=SLOTS_MAX)]
    ttl_ms: Number
    place: tuple[Number, Number] | None = None
    wait_ms: Number = 0
    stays: bool = False
    seen_revision: Number = 0

    def wait_s(self) -> float:
        return self.wait_ms / 1000


class GetTtl(Request["KeyTtl"], frozen=True, array_like=True, gc=False, tag=27):
    """Read a key together with the rest of its time to live. Leader only, linearizable. It renews nothing."""

    right: ClassVar = Right.READ
    leader_only: ClassVar = True
    uses_keys: ClassVar = True
    is_later: ClassVar = True

    key: bytes
    with_value: bool = False


class GetLog(Request["LogResult"], frozen=True, array_like=True, gc=False, tag=31):
    """Ask for the committed entries `first`..`last`, both included. Waits up to `wait_ms` for `first` to commit.

    The answer holds at most `entries_max` entries and about `bytes_max` bytes of data; ask again for more. A client
    that knows LEVEL entries gives `level` 2. Others could not read them, so they get them as NOOP entries.
    """

    right: ClassVar = Right.DUMP
    shows_all_keys: ClassVar = True

    first: Number
    last: Number
    wait_ms: Number = 0
    entries_max: Count = 1000
    bytes_max: Count = 1024 * 1024
    level: Number = 1

    def wait_s(self) -> float:
        return self.wait_ms / 1000


class GetEvents(Request["EventsResult"], frozen=True, array_like=True, gc=False, tag=32):
    """Ask for the node's events after `cursor` (empty: the oldest kept); wait up to `wait_ms` for one.

    `types` is a glob such as `member.*`; empty for all.
    """

    right: ClassVar = Right.STATUS

    cursor: str = ""
    types: str = ""
    limit: Count = 1000
    wait_ms: Number = 0

    def wait_s(self) -> float:
        return self.wait_ms / 1000


class GetCaller(Request["CallerResult"], frozen=True, array_like=True, gc=False, tag=33):
    """Ask for the caller's identity, as the node knows it. Any node; one of 0.1.0 closes the connection."""

    right: ClassVar = Right.CONNECT
    is_later: ClassVar = True


class GetDetails(Request["DetailsResult"], frozen=True, array_like=True, gc=False, tag=34):
    """Ask for a node's machine, settings, disk and speed, and its newest log lines. Any node.

    One of 0.1.0 closes the connection.
    """

    right: ClassVar = Right.STATUS
    is_later: ClassVar = True

    log_lines: Number = 0


class GetLogDigest(Request["LogDigest"], frozen=True, array_like=True, gc=False, tag=35):
    """Ask for the SHA-256 of the committed entries `first`..`last`, both included, of which there is at least one.

    A node reads them in slices of time, between its other work: a million entries take it about a second. Any node; one
    of 0.1.0 closes the connection.
    """

    right: ClassVar = Right.DUMP
    shows_all_keys: ClassVar = True
    is_later: ClassVar = True

    first: Number
    last: Number


class GetKeysDigest(Request["KeysDigest"], frozen=True, array_like=True, gc=False, tag=36):
    """Ask for the SHA-256 of all keys as they are after log entry `index`.

    A node that has not applied it yet waits for up to a second. BUSY: the entry did not come in time, later entries are
    applied already, or another client's digest is under way.

    A node calculates it in slices of time, between its other work: a million keys take it one or two seconds. Any node;
    one of 0.1.0 closes the connection.
    """

    right: ClassVar = Right.READ | Right.DUMP
    needs_state: ClassVar = True
    shows_all_keys: ClassVar = True
    is_later: ClassVar = True

    index: Number


class MemberAction(enum.Enum):
    """What a membership change does to a member."""

    ADD_VOTER = "add_voter"
    ADD_LEARNER = "add_learner"
    ADD_OBSERVER = "add_observer"
    PROMOTE = "promote"
    DEMOTE = "demote"
    REMOVE = "remove"
    UPDATE = "update"
    """The others connect to it at a new address."""
    DRAIN = "drain"
    """It is about to be stopped: it hands leadership over, and leads only if no other voter can."""
    UNDRAIN = "undrain"


class MemberOperation(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One member's change. An addition gives `name` and `address` (the leader picks the id), others give `node_id`.

    UPDATE gives the new `address` too. A node of 0.1.0 closes the connection on UPDATE, DRAIN and UNDRAIN.
    """

    action: MemberAction
    node_id: Number = 0
    name: str = ""
    address: str = ""


OPERATIONS_MAX: Final = 100
"""The most operations in one change: each of them is checked against all members and against the others."""


class ChangeMembers(Request["MembersChanged"], frozen=True, array_like=True, gc=False, tag=40):
    """Change the members; answered when the new configuration is committed. Leader only.

    `dry_run`: evaluate and answer, change nothing. `force`: skip the check of lag. `wait_ms`: hold the change until the
    learners to which it gives a vote have caught up, at most this long; a node of 0.1.0 ignores it and refuses at once.
    `accept_quorum_loss`: the cluster's name, which lifts the check that enough voters answer; a node of 0.1.0 ignores
    it, and lets `force` do that. A dry run with `force` and `wait_ms` assumes that the new voters have caught up.
    """

    right: ClassVar = Right.OPERATE
    leader_only: ClassVar = True
    changes: ClassVar = True

    operations: Annotated[list[MemberOperation], msgspec.Meta(max_length=OPERATIONS_MAX)]
    dry_run: bool = False
    force: bool = False
    wait_ms: Number = 0
    accept_quorum_loss: str = ""

    def wait_s(self) -> float:
        return self.wait_ms / 1000

    def is_repeatable(self) -> bool:
        return self.dry_run

    def has_later_parts(self) -> bool:
        later = (MemberAction.UPDATE, MemberAction.DRAIN, MemberAction.UNDRAIN)
        return any(operation.action in later for operation in self.operations)


class TransferLeadership(Request["LeadershipTransferred"], frozen=True, array_like=True, gc=False, tag=41):
    """Hand leadership to `target` (0: the most up-to-date voter); answered when it leads. Leader only."""

    right: ClassVar = Right.OPERATE
    leader_only: ClassVar = True
    changes: ClassVar = True

    target: Number = 0
    dry_run: bool = False

    def is_repeatable(self) -> bool:
        return self.dry_run


class TriggerSnapshot(Request["SnapshotTaken"], frozen=True, array_like=True, gc=False, tag=42):
    """Take a snapshot on this node now; answered when it is durable. Any node."""

    right: ClassVar = Right.OPERATE | Right.DUMP
    needs_state: ClassVar = True
    changes: ClassVar = True

    def wait_s(self) -> None:
        return None


class ListSnapshots(Request["SnapshotsResult"], frozen=True, array_like=True, gc=False, tag=43):
    """Ask for the snapshots that this node keeps. Any node."""

    right: ClassVar = Right.STATUS


class ReadSnapshot(Request["SnapshotPiece"], frozen=True, array_like=True, gc=False, tag=44):
    """Ask for a piece of a stored snapshot's file, from byte `offset`. Any node.

    `index` and `term` name the snapshot; 0 and 0: the newest. The node keeps it while it is read, for
    SNAPSHOT_LEASE_S seconds after each piece. `bytes_max` is at most SNAPSHOT_PIECE_BYTES_MAX.
    """

    right: ClassVar = Right.DUMP
    shows_all_keys: ClassVar = True

    index: Number = 0
    term: Number = 0
    offset: Number = 0
    bytes_max: Count = 256 * 1024


SNAPSHOT_LEASE_S: Final = 60
SNAPSHOT_PIECE_BYTES_MAX: Final = 1024 * 1024


AnyRequest = (
    OpenSession
    | Write
    | Read
    | Watch
    | EvaluateWrite
    | KeepAlive
    | AwaitLock
    | GetTtl
    | GetStatus
    | GetLog
    | GetEvents
    | GetCaller
    | GetDetails
    | GetLogDigest
    | GetKeysDigest
    | ChangeMembers
    | TransferLeadership
    | TriggerSnapshot
    | ListSnapshots
    | ReadSnapshot
)


# Values in answers.


class LogEntryView(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A log entry for an operator. `summary` is the machine's one-line description of a command."""

    entry: LogEntry
    summary: str


class SnapshotInfo(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A stored snapshot."""

    index: int
    term: int
    size_bytes: int
    created_at: str
    file: str
    voters: list[int]


class EventRecord(msgspec.Struct, frozen=True, array_like=True):
    """Something that happened on a node. `cursor` resumes after it; `data` holds plain JSON values."""

    cursor: str
    ts: str
    node: str
    type: str
    term: int
    data: dict[str, str | int | float | bool | list[int] | None]


# Answers.


class KeptAlive(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=75):
    """The time to live of each key, in milliseconds, in the order of the request.

    0: the key has ended, belongs to another holder, or has no time to live.
    """

    id: int
    ttls_ms: list[int]


class LockTurn(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=76):
    """The key that this client may create now; empty: it is not its turn, and `holders` has the keys that are taken.

    With a `guard`, the write must have the condition that this other key still has this create_revision.
    """

    id: int
    place: tuple[int, int]
    holders: list[KeyValue]
    key: bytes = b""
    guard: tuple[bytes, int] | None = None


class KeyTtl(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=77):
    """A key at `revision`, the machine's latest. `item` is None if the key does not exist.

    The value is empty without `with_value`. `ttl_ms` is the whole time to live (0: none), and `remaining_ms` its rest.
    """

    id: int
    item: KeyValue | None
    revision: int
    ttl_ms: int
    remaining_ms: int


class LogResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=64):
    id: int
    entries: list[LogEntryView]
    commit_index: int
    first_log_index: int


class EventsResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=65):
    """`cursor` continues after these events. `lost` is how many after the asked cursor are gone (-1: some).

    If the request was for the oldest events, those before `complete_since` are missing. Empty: none are missing, or the
    node does not say.
    """

    id: int
    events: list[EventRecord]
    cursor: str
    lost: int = 0
    complete_since: str = ""


class CallerResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=71):
    """The caller's identity and rights, according to the node.

    `uri` is the identity, see `raftnode.wire.identity`; empty for a caller without TLS. `by` is "certificate", "token"
    or "". `until` is when that ends (RFC 3339, UTC); empty: never.
    """

    id: int
    uri: str = ""
    by: str = ""
    until: str = ""
    serial: str = ""
    """The certificate's serial number, in hexadecimal digits."""


class DetailsResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=72):
    """`details` is an encoded `NodeDetails`: see `raftnode.wire.details`."""

    id: int
    details: bytes


class LogDigest(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=73):
    """`sha256` is that of `raftnode.wire.digests.log_digest_input()` for all the entries."""

    id: int
    sha256: bytes


class KeysDigest(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=74):
    """`sha256` is that of `raftnode.wire.digests.keys_digest_input()` for all `count` keys in their order.

    `times_sha256` is that of the cluster clock and the keys' times to live. It is empty at feature level 1.
    """

    id: int
    count: int
    sha256: bytes
    times_sha256: bytes = b""


class MembersChanged(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=66):
    """What the change did, or would do (`dry_run`). `changed` is False if there was nothing to change."""

    id: int
    changed: bool
    index: int
    members: list[MemberStatus]
    voters_before: int
    voters_after: int
    quorum_before: int
    quorum_after: int
    tolerates_before: int
    """How many more voters may fail, counted from those that are up now; negative: quorum is lost."""
    tolerates_after: int


class LeadershipTransferred(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=67):
    id: int
    changed: bool
    leader_id: int
    term: int


class SnapshotTaken(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=68):
    """`changed` is False if nothing was applied since the newest snapshot."""

    id: int
    changed: bool
    snapshot: SnapshotInfo


class SnapshotsResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=69):
    """Newest first."""

    id: int
    snapshots: list[SnapshotInfo]


class SnapshotPiece(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=70):
    """The snapshot file's own bytes from `offset`; `checksum` is their CRC-32.

    The file ends where `offset` and the length of `data` add up to the snapshot's `size_bytes`.
    """

    id: int
    snapshot: SnapshotInfo
    offset: int
    data: bytes
    checksum: int


Answer = (
    SessionOpened
    | Written
    | ReadResult
    | StatusResult
    | LogResult
    | EventsResult
    | MembersChanged
    | LeadershipTransferred
    | SnapshotTaken
    | SnapshotsResult
    | SnapshotPiece
    | CallerResult
    | DetailsResult
    | LogDigest
    | KeysDigest
    | KeptAlive
    | LockTurn
    | KeyTtl
    | Failed
)

ANSWERED_BY: Final[dict[type[Request[Any]], type[Answer]]] = {
    request: globals()[answer_name(request)] for request in get_args(AnyRequest)
}
"""The type of the answer to each type of request, apart from `Failed`."""

READ_ANSWERS: Final = tuple(answer for request, answer in ANSWERED_BY.items() if not request.changes)
"""The answers to requests that change nothing. If one is lost, nothing has happened."""

_answers: msgspec.msgpack.Decoder[Answer] = msgspec.msgpack.Decoder(Answer)


@cache
def request_decoder() -> "msgspec.msgpack.Decoder[AnyRequest]":
    """Return the decoder of requests. It is made at the first call: clients never need it, and must start fast."""
    return msgspec.msgpack.Decoder(AnyRequest)


class UnknownRequest(FrameError):
    """This version cannot read a request, but a later one may. `id` is the request's, for the answer."""

    def __init__(self, reason: str, request_id: int) -> None:
        self.id = request_id
        super().__init__(reason)


def decode_request(body: bytes) -> AnyRequest:
    """Return the request in a frame's body. Raises FrameError; UnknownRequest if it has the form of a request."""
    try:
        return request_decoder().decode(body)
    except UNREADABLE as error:
        beginning = beginning_of(body)
        if beginning is None:
            raise FrameError(f"not a request: {error}") from error
        raise UnknownRequest(f"not a request: {error}", beginning.id) from error


def decode_answer(body: bytes) -> Answer:
    """Return the answer in a frame's body. Raises FrameError."""
    return decode_as(_answers, body, "an answer")
