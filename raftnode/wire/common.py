"""The common part of the client protocol: reads, writes, a node's status, and failures.

`raftnode.wire.client` has the whole protocol, including these names. A short command loads only this module, because
defining the other messages would take a twelfth of its time.
"""

import enum
from functools import cache
from typing import Any, ClassVar, Final, Generic, TypeVar, get_args

import msgspec

from raftnode.core.base import Number
from raftnode.wire.frame import UNREADABLE
from raftnode.wire.hello import Declarations, MachineTuple


class Right(enum.Flag):
    """What a request needs. Each request in `raftnode.wire.client` names one, or several of which any suffices."""

    CONNECT = enum.auto()
    """Ask for one's own identity, and for a node's status, which clients need to find the leader. Every role has it."""
    STATUS = enum.auto()
    """Ask for events, and for the list of snapshots."""
    READ = enum.auto()
    """Read keys, within the caller's prefixes."""
    WRITE = enum.auto()
    """Change keys, within the caller's prefixes."""
    OPERATE = enum.auto()
    """Change the members, hand over leadership, take snapshots."""
    DUMP = enum.auto()
    """Read everything in the log and the snapshots."""


class ErrorCode(enum.Enum):
    """Why a request failed: what the client does next depends on it."""

    NOT_LEADER = "not_leader"
    """Ask the node at `leader_address`, or any other node if that is empty."""
    NO_LEADER = "no_leader"
    """There was no leader or no quorum in time. Retry later."""
    TIMED_OUT = "timed_out"
    OVERWRITTEN = "overwritten"
    """Another leader's entry took the place of this write: it did not happen. Retry."""
    BUSY = "busy"
    """Too much is in flight, or the leader is handing over. Retry."""
    BAD_REQUEST = "bad_request"
    TOO_LARGE = "too_large"
    SESSION_EXPIRED = "session_expired"
    """The session is no longer known, so an earlier try may have taken effect."""
    REFUSED = "refused"
    """A safety check forbids it; `message` explains why, and `reason_code` says which check."""
    NOT_FOUND = "not_found"
    COMPACTED = "compacted"
    """The entries were discarded; `detail` is the first available index."""
    NO_SPACE = "no_space"
    DENIED = "denied"
    """This caller may not do that; `message` says which right is missing."""
    SHUTTING_DOWN = "shutting_down"
    INTERNAL = "internal"

    @classmethod
    def _missing_(cls, value: object) -> "ErrorCode":
        # A later version's code: its message and its outcome say what matters.
        return cls.REFUSED

    @property
    def is_temporary(self) -> bool:
        """Whether the same request may succeed a moment later, at this node or at another one."""
        return self in _TEMPORARY


_TEMPORARY: Final = frozenset(
    {
        ErrorCode.NOT_LEADER,
        ErrorCode.NO_LEADER,
        ErrorCode.TIMED_OUT,
        ErrorCode.OVERWRITTEN,
        ErrorCode.BUSY,
        ErrorCode.SHUTTING_DOWN,
    }
)


class Consistency(enum.Enum):
    """What a read promises."""

    LINEARIZABLE = "linearizable"
    """Never stale: the leader confirms that it leads after the read arrived (§8, thesis 6.4)."""
    LOCAL = "local"
    """The answering node's own state, which may be behind."""


AnswerT_co = TypeVar("AnswerT_co", covariant=True)


class Request(msgspec.Struct, Generic[AnswerT_co], frozen=True, array_like=True, gc=False):
    """The base of all requests. The parameter is the type of the answer: a `Written` answers a `Request["Written"]`.

    `id` is the client's choice. Requests that are under way on one connection have different ids. The class variables
    and methods are all that access checks, routing and clients know about a request.
    """

    right: ClassVar = Right(0)
    """The right that a caller needs. Without one, every caller is refused."""
    leader_only: ClassVar = False
    """Whether every other node redirects it to the leader."""
    needs_state: ClassVar = False
    """Whether a node answers only after it has applied everything that it knew to be committed when it started."""
    uses_keys: ClassVar = False
    """Whether it needs one of the node's limited places for data clients."""
    shows_all_keys: ClassVar = False
    """Whether callers that are limited to some prefixes are refused."""
    changes: ClassVar = False
    """Whether it may have changed something if its answer is lost."""
    is_later: ClassVar = False
    """Whether a node of 0.1.0 closes the connection on it."""

    id: Number

    def wait_s(self) -> float | None:
        """Return how long the node itself may wait before it answers, in seconds; None: unknown."""
        return 0.0

    def is_repeatable(self) -> bool:
        """Return whether it may be sent again if its answer is lost."""
        return True

    def has_later_parts(self) -> bool:
        """Return whether a node of 0.1.0 closes the connection because of a field's value."""
        return False


# Requests.


class OpenSession(Request["SessionOpened"], frozen=True, array_like=True, gc=False, tag=20):
    """Begin a session, within which each write is applied exactly once. Leader only."""

    right: ClassVar = Right.WRITE
    leader_only: ClassVar = True
    uses_keys: ClassVar = True
    changes: ClassVar = True


class Write(Request["Written"], frozen=True, array_like=True, gc=False, tag=21):
    """Propose `command` to the state machine. Leader only.

    `sequence` numbers the session's writes from 1; a repeated one gets the first one's result. `acknowledged`
    is the highest sequence up to which the client has every answer: the results up to it are forgotten.
    Without a session (`session` 0), the write is applied every time that it is sent.

    `sequence` is above `acknowledged`, by at most 1024: a write that is further ahead is refused. Writes of
    one session that are under way at the same time may be applied in any order. An answer's outcome is about this try
    only. An earlier try of the same sequence may still be applied, until a write acknowledges that sequence.
    """

    right: ClassVar = Right.WRITE
    leader_only: ClassVar = True
    uses_keys: ClassVar = True
    changes: ClassVar = True

    session: Number
    sequence: Number
    acknowledged: Number
    command: bytes

    def is_repeatable(self) -> bool:
        return self.session != 0


class Read(Request["ReadResult"], frozen=True, array_like=True, gc=False, tag=22):
    """Ask the state machine. LINEARIZABLE: leader only. LOCAL: any node, from its own state."""

    right: ClassVar = Right.READ
    uses_keys: ClassVar = True

    query: bytes
    consistency: Consistency = Consistency.LINEARIZABLE


class GetStatus(Request["StatusResult"], frozen=True, array_like=True, gc=False, tag=30):
    """Ask for this node's `NodeStatus`. Any node, also without a leader.

    With `probe`, a leader first contacts all members, and reports for each whether it can acknowledge an entry now.
    That takes a round trip, or up to STATUS_PROBE_S if a member does not answer. Other nodes and 0.1.0 ignore it.
    """

    right: ClassVar = Right.CONNECT

    probe: bool = False
    with_declarations: bool = False
    """Without `probe`: whether the status is to have the declarations of an embedded node's machine."""


STATUS_PROBE_S: Final = 1.0
"""How long a leader waits for silent members at most, before it gives its status or decides about members.

It is the shortest election timeout, by default. Clients derive from it how long they wait for the leader.
"""


# Values in answers.


class MemberStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A member as the answering node sees it. Only a leader knows what follows `kind`; elsewhere that is None."""

    id: int
    name: str
    address: str
    kind: str
    """"voter", "learner" or "observer"; "outgoing" for a voter that a joint change removes or demotes."""
    match_index: int | None = None
    next_index: int | None = None
    progress: str | None = None
    """"probe", "replicate" or "snapshot"."""
    last_contact_ms: int | None = None
    """Milliseconds since the leader last heard from it; -1: not since the node started; None: the node itself."""
    promotable: bool | None = None
    state: str | None = None
    """A `MemberState`, from a round of messages that began after the request. None: the request had no `probe`, or the
    node does not lead."""
    reason: str = ""
    """Why it is not up, in a sentence."""
    drained: bool = False
    """It is about to be stopped (`MemberAction.DRAIN`)."""
    snapshot_sent: int = 0
    """How many bytes it has of the snapshot that the leader is sending to it."""
    snapshot_bytes: int = 0
    """How many bytes that snapshot has; 0: none is being sent."""
    instance_id: str = ""
    """The member's `NodeStatus.instance_id` when the answering node first met it; empty: it has never met it. If the
    member has another one now, it has lost its data."""


class TlsStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How a node protects its connections, and which nodes and clients still connect without TLS."""

    mode: str
    """"required", "optional" or "off"."""
    until: str = ""
    """When its certificate or its authority expires (RFC 3339, UTC); empty: it has none."""
    access: str = ""
    """The SHA-256 of its access.toml, in hexadecimal digits; empty: it has none."""
    clients: int = 0
    """How many clients are connected with TLS."""
    plain_clients: int = 0
    last_plain: str = ""
    """Time and address of the last client without TLS: "2026-11-23T03:10:12.677Z 10.0.0.9:40112"; empty: never."""
    plain_peers: list[int] = []
    """The members whose links with this node are without TLS, by id."""
    authority_until: str = ""
    """When the authority of its certificate ends; empty: not known."""
    inherited: bool = False
    """Whether it accepts everyone from other machines, only because version 0.1.0 did."""
    ending_certificates: dict[str, str] = {}
    """Recent clients whose certificates end soon or have ended, with the end (RFC 3339)."""
    ending_tokens: dict[str, str] = {}
    """The same for clients with a token."""
    renew_at: str = ""
    """When to renew its certificate (RFC 3339); empty: it has none, or the node's version does not say it."""


class NodeStatus(msgspec.Struct, frozen=True, array_like=True):
    """The state of one node at one moment, for an operator. Indexes are log indexes."""

    cluster_id: str
    cluster_name: str
    node_id: int
    node_name: str
    address: str
    instance_id: str
    version: str
    role: str
    """"leader", "follower", "pre_candidate", "candidate", "learner" or "observer"."""
    term: int
    leader_id: int | None
    leader_address: str
    commit_index: int
    applied_index: int
    first_log_index: int
    last_log_index: int
    snapshot_index: int
    snapshot_term: int
    configuration_index: int
    joint: bool
    members: list[MemberStatus]
    started_at: str
    """RFC 3339, UTC, milliseconds."""
    uptime_ms: int
    storage_state: str
    """"ok" or "full"."""
    no_leader_reason: str = ""
    counters: dict[str, int] = {}
    cannot_dial: dict[int, str] = {}
    """The members that it cannot connect to, each with the reason: by id."""
    leader_contact_ms: int | None = None
    """Milliseconds since it last heard from the leader that it follows; None if it follows none."""
    tls: TlsStatus | None = None
    """None: the node's version has no TLS."""
    reload_failures: list[str] = []
    """Why settings or TLS files on its disk are not in force, each with what to do. It still uses the former ones."""
    priority: float = 1.0
    """Its `raft.priority`. A drained member has a lower one in elections."""
    cannot_dial_codes: dict[int, str] = {}
    """The REJECT code for each member in `cannot_dial`; empty if neither side refused the other."""
    copies: dict[int, list[str]] = {}
    """The members that run as two processes, because a data directory was copied: by id, with the hosts of both."""
    level: int = 1
    """The feature level of the cluster, as far as this node has applied the log."""
    machine: MachineTuple | None = None
    """The machine of a node that is embedded in a program; None: a daemon with the key-value store."""
    damaged_files: dict[str, str] = {}
    """Each damaged file that is not healed yet, with the reason. While there is one, the node cannot start again."""
    declarations: Declarations = ()
    """Those of `machine`, if the request asked for them."""


# Answers.


class SessionOpened(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=60):
    id: int
    session: int


class Written(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=61):
    """The command was committed at `index` and applied; `result` is the machine's."""

    id: int
    index: int
    result: bytes


class ReadResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=62):
    """The machine's answer, from a state that includes every entry up to `applied_index`.

    `unapplied` is for a local read of a node that knows no leader: how many entries its log has after that one. They
    may be committed, and the answer lacks them.
    """

    id: int
    applied_index: int
    result: bytes
    unapplied: int = 0


class StatusResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=63):
    id: int
    status: NodeStatus


NOT_DONE: Final = "not_done"
UNKNOWN: Final = "unknown"


class Failed(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=79):
    """The request failed. `outcome` NOT_DONE: nothing happened, safe to retry. UNKNOWN: it may have taken effect."""

    id: int
    code: ErrorCode
    message: str
    outcome: str = NOT_DONE
    leader_id: int | None = None
    leader_address: str = ""
    detail: int = 0
    version: str = ""
    """The node's version, if it does not know the request (BAD_REQUEST); else empty."""
    reason_code: str = ""
    """The reason in `message` as a `Refusal` of `raftnode.wire.codes`; empty if `code` is enough."""

    @property
    def is_session_full(self) -> bool:
        """Whether the write has to wait until others of its session are acknowledged."""
        return self.code is ErrorCode.BUSY and self.detail == _SESSION_FULL


_SESSION_FULL: Final = 1


def session_full(request_id: int, message: str) -> Failed:
    """Return the answer to a write for which its session has no room. Older clients see a plain BUSY, and try again."""
    return Failed(request_id, ErrorCode.BUSY, message, detail=_SESSION_FULL)


def unknown_request(request_id: int, node: str, version: str, reason: str = "") -> Failed:
    """Return the answer to a request that a node of this version does not know, or cannot read: nothing happened."""
    verb = "cannot read" if reason else "does not know"
    message = f"{node} runs raftnode {version}, which {verb} this request{reason and f' ({reason})'}"
    return Failed(request_id, ErrorCode.BAD_REQUEST, message, version=version)


@cache
def answer_name(request: type[Request[Any]]) -> str:
    """Return the name of the class that answers a request, apart from `Failed`."""
    (base,) = request.__orig_bases__  # type: ignore[attr-defined]
    return str(get_args(base)[0].__forward_arg__)


CommonAnswer = SessionOpened | Written | ReadResult | StatusResult | Failed

_answers: msgspec.msgpack.Decoder[CommonAnswer] = msgspec.msgpack.Decoder(CommonAnswer)


def decode_common_answer(body: bytes) -> CommonAnswer | None:
    """Return the answer in a frame's body; None: it is another answer, or unreadable. See `decode_answer()`."""
    try:
        return _answers.decode(body)
    except UNREADABLE:
        return None
