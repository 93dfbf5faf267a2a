"""The protocol between nodes: the core's messages, one a frame, with their types and ranges checked.

Each node dials every other node once and sends its requests on that connection. The answers come back on it.

On a slow link, heartbeats wait behind entries and snapshots. They then overtake these on the other connection:

    leader  --- a long frame, still arriving --->  follower     on the connection that the leader dialed
    leader  <----------- Receiving --------------  follower     on the same connection
    leader  ------------ heartbeat ------------->  follower     on the connection that the follower dialed
    leader  <------- the usual response ---------  follower     on the connection that the leader dialed

The arriving bytes alone prove nothing, because buffers still deliver them when the leader is dead or has stepped down.
That heartbeat has no entries, `prev_log_index` 0 and the latest round. No other request may travel in its direction.
After Receiving, the leader also waits longer before it resends a snapshot chunk.

A node closes the connection if a message has a negative number, or names another sender than the Hello did. It drops a
request without a response in these cases:

- The entries have a gap, or would replace committed entries.
- The entries' terms decrease, or exceed the request's term.
- A configuration is not sorted, has no voter, or has more than 1000 members.

`core/stickiness.py` decides whether a node follows another leader, and `core/roles.py` how far its term may rise.
"""

from typing import Final

import msgspec

from raftnode.core import messages
from raftnode.core.errors import SerializationError
from raftnode.core.membership import Configuration, check_configuration
from raftnode.core.messages import (
    AppendEntriesRequest,
    InstallSnapshotRequest,
    PreVoteRequest,
    RequestVoteRequest,
)
from raftnode.core.types import INDEX_MAX, Number
from raftnode.wire.frame import FrameError, decode_as
from raftnode.wire.revocations import Revocation

# The core's types under other names, because the client protocol has requests too.
PeerRequest = messages.Request
PeerResponse = messages.Response
PeerMessage = messages.Message


class ReadIndexRequest(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7):
    """A member asks its leader for the commit index."""

    nonce: Number


class ReadIndexResponse(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8):
    """The leader's commit index. A quorum has confirmed the leader after the request with this nonce arrived."""

    nonce: Number
    index: Number


class Ping(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=50):
    """Tests a connection."""

    nonce: Number


class Pong(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=51):
    """The answer to the Ping with this nonce."""

    nonce: Number


class ShareRevocations(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """Some or all of the sender's shared revocations, and the digest of all."""

    digest: str
    revocations: list[Revocation]
    is_all: bool = False


class ShareRevocationsResponse(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6):
    """What the receiver has after it has taken them."""

    stored: str
    """The digest of its list; empty: that is not on its disk."""
    wants_all: bool = False
    """Whether the lists still differ, after a request that did not have all."""
    missing: list[Revocation] = []
    """After a request that had all: those that the sender lacks."""


SentRequest = PeerRequest | ReadIndexRequest | Ping | ShareRevocations
SentResponse = PeerResponse | ReadIndexResponse | Pong | ShareRevocationsResponse
PeerFrame = SentRequest | SentResponse
"""The core's messages, and those that the replica handles itself: read indexes, pings and revocations."""

SNAPSHOT_INDEX_MAX: Final = 2**62

_decoder: msgspec.msgpack.Decoder[PeerFrame] = msgspec.msgpack.Decoder(PeerFrame)
_encoder = msgspec.msgpack.Encoder()


def encode_message(message: PeerMessage) -> bytes:
    """Return `message` as bytes for another node, which `decode_message()` turns back into an equal message.

    The bytes do not say where they end: on a stream, send their length first. `raftnode` itself sends them in frames,
    see raftnode-protocol(7). Raises TypeError for anything that is not a message.
    """
    if not isinstance(message, PeerMessage):
        raise TypeError(f"{type(message).__name__} is not a message between Raft nodes")
    return _encoder.encode(message)


def decode_message(body: bytes) -> PeerMessage:
    """Return the message that `encode_message()` turned into `body`, with all types and ranges checked.

    The message may be of any Raft group: `group_id` says which node of a process to hand it to. `RaftNode` checks what
    only it can know, for example that entries follow each other. Raises SerializationError for bytes that are not a
    message: close the connection that they came from.
    """
    message = decode_peer_frame(body)
    if not isinstance(message, PeerMessage):
        raise FrameError(f"{type(message).__name__} is not a message for a RaftNode")
    return message


def decode_peer_frame(body: bytes) -> PeerFrame:
    """Return the message in the body of a peer's frame. Raises FrameError."""
    message = decode_as(_decoder, body, "a peer message")
    match message:
        case AppendEntriesRequest():
            _check_position(message, message.prev_log_index, message.prev_log_term, message.term)
            _check_end(message, message.prev_log_index, len(message.entries))
        case RequestVoteRequest() | PreVoteRequest():
            _check_position(message, message.last_log_index, message.last_log_term, message.term)
        case InstallSnapshotRequest():
            _check_position(message, message.last_included_index, message.last_included_term, message.term)
            _check_end(message, message.offset, len(message.data))
            if message.last_included_index > SNAPSHOT_INDEX_MAX:
                raise FrameError(f"a snapshot of entry {message.last_included_index} leaves no indexes for later ones")
            if message.configuration is not None:
                _check_configuration(message.configuration)
    return message


def _check_position(message: PeerMessage, index: int, term: int, term_max: int) -> None:
    """Raise FrameError unless (index, term) can be a log entry, or the log's beginning, which is (0, 0)."""
    if term > term_max:
        raise FrameError(f"{type(message).__name__} of term {term_max} has an entry of the later term {term}")
    if term and not index:
        raise FrameError(f"{type(message).__name__} gives the log's beginning the term {term}")


def _check_end(message: PeerMessage, start: int, length: int) -> None:
    """Raise FrameError if `start + length` is above every valid index."""
    if start + length > INDEX_MAX:
        raise FrameError(f"{type(message).__name__} has the impossible number {start + length}")


def _check_configuration(configuration: Configuration) -> None:
    try:
        check_configuration(configuration)
    except SerializationError as error:
        raise FrameError(f"a snapshot's configuration: {error}") from error


class MemberContext(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What raftnode stores about a member in the configuration's opaque context."""

    name: str
    address: str
    """Where the others connect to it."""
    drained: bool = False
    """It is about to be stopped: it leads only if no other voter can."""
    demoted: bool = False
    """An operator has once taken its vote away, so it asks for none, even if it has missed that entry."""
    awaited_voters: tuple[str, ...] = ()
    """The nodes that must get a vote before the cluster's first write. It is the same for all members."""
    replaces: int = 0
    """The id of the voter whose place it has taken, or 0."""

    def encode(self) -> bytes:
        """Return the context of a ConfChange. Without the last three fields, it has the bytes of earlier releases."""
        if self.demoted or self.awaited_voters or self.replaces:
            return msgspec.msgpack.encode(self)
        return msgspec.msgpack.encode((self.name, self.address, self.drained))


_contexts = msgspec.msgpack.Decoder(MemberContext)


def encode_member_context(name: str, address: str, *, drained: bool = False) -> bytes:
    """Return the context of a ConfChange for a member `name` that listens at `address` ("host:port")."""
    return MemberContext(name, address, drained).encode()


def decode_member_context(data: bytes | None) -> MemberContext:
    """Return what `data` says of a member; name and address are empty if it is missing. Raises FrameError."""
    if not data:
        return MemberContext("", "")
    return decode_as(_contexts, data, "a member's context")
