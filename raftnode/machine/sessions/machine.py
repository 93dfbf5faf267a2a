"""Exactly-once writes around any state machine (thesis 6.3).

A client opens a session, whose id is the log index of the entry that opened it, and numbers its writes from
1. Each write also carries `acknowledged`, the sequence up to which the client needs no more answers. The
sequences of a session:

    1 .. acknowledged | acknowledged+1 .. acknowledged+results_max | beyond
    closed: never     | open: applied once, the result remembered, | too early:
    applied again     | and repeated for a retry                   | refused

What could break the promise, and what prevents it:

- A retry after its result, or the whole session, was forgotten: answered with `Expired`, never applied.
  Session ids are not reused, because log indexes are not.
- Pipelined writes that overtake each other across a change of leader: a result is remembered for each
  sequence, not one highest number, so a late 1 after an applied 2 is still applied. Their order is not
  promised: a client that needs one write to come before another waits for the first one's answer.
- A window full of results that cannot be acknowledged because the lowest write is still missing: the window
  is a range above `acknowledged`, so the missing write always has room, however large the other results are.
- A client that gives up on a write: the outcome is unknown until a later write of the session acknowledges
  past it. From that entry on the old write cannot take effect, however late a copy arrives.
- A few large results that push out the sessions of other clients: the leader first makes all nodes forget the oldest
  results (`closing_entries()`), with entries that every version treats in the same way.
- A refused try says nothing about another try of the same sequence that may still be under way.
- Every node must forget the same session first: the one least recently used in the order of the log. All
  limits are therefore part of the machine and equal on every node; a snapshot taken with others is refused.
"""

import hashlib
from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec

from raftnode.core.errors import StorageError
from raftnode.core.types import FEATURE_LEVEL, INDEX_MAX, LogEntry
from raftnode.machine.protocol import CommandRefused, LeveledMachine, MachineWatch, StateMachine, load_all
from raftnode.machine.sessions.session import RESULT_OVERHEAD_BYTES, Session
from raftnode.machine.sessions.snapshot import SessionLoader, SessionSnapshot, session_batches
from raftnode.wire.entries import LevelEntry, OpenEntry, WriteEntry, decode_level, describe_data, read_entry
from raftnode.wire.frame import FRAME_BYTES_MAX, UNREADABLE
from raftnode.wire.snapshot import SessionHeader

SESSIONS_MAX: Final = 65_536
RESULTS_MAX: Final = 1024
"""How far a session's writes may run ahead of what the client acknowledges."""
SESSION_BYTES_MAX: Final = 4 * 1024 * 1024
"""How many bytes of results a session may hold before only its lowest open write is applied."""
RESULTS_BYTES_MAX: Final = 64 * 1024 * 1024
"""How many bytes of results all sessions may hold before the least recently used one is forgotten."""

COMMAND_BYTES_MAX: Final = FRAME_BYTES_MAX - 64 * 1024
"""The longest command. Its entry travels between nodes in a frame that has further fields."""

NO_SESSION: Final = 0


class Opened(msgspec.Struct, frozen=True, gc=False):
    """The entry opened a session: its id is the entry's log index."""

    session: int


class Result(msgspec.Struct, frozen=True, gc=False):
    """The command was applied, now or when this sequence first came, with this result."""

    result: bytes


class Expired(msgspec.Struct, frozen=True, gc=False):
    """The session, or this sequence's result, is forgotten. An earlier try may have been applied; this one was not."""

    reason: str


class RuleBroken(msgspec.Struct, frozen=True, gc=False):
    """This try broke a rule and changed nothing."""

    reason: str
    must_wait: bool = False
    """Nothing is wrong with the write: it can be applied once the session has acknowledged enough."""


Applied = Opened | Result | Expired | RuleBroken

_encoder = msgspec.msgpack.Encoder()
_WRITE_TAG: Final = WriteEntry.__struct_config__.tag
_OPEN_TAG: Final = OpenEntry.__struct_config__.tag


def encode_open_session(by: str = "", time_ms: int = 0) -> bytes:
    """Return the data of a log entry that opens a session for the caller `by`."""
    fields = (_OPEN_TAG, by, time_ms)
    return _encoder.encode(fields if time_ms else fields[: 2 if by else 1])


def encode_write(
    session: int, sequence: int, acknowledged: int, command: bytes, by: str = "", time_ms: int = 0, client: str = ""
) -> bytes:
    """Return the data of a log entry with `command`. Its numbers have passed `SessionMachine.check_write()`.

    Unlike a struct, it leaves out the empty fields at the end.
    """
    fields = (_WRITE_TAG, session, sequence, acknowledged, command, by, time_ms)
    if client:
        return _encoder.encode((*fields, client))
    return _encoder.encode(fields if time_ms else fields[: 6 if by else 5])


class SessionMachine:
    """`inner`, with each session's writes applied exactly once. The module's docstring has the rules.

    The limits are part of the machine's behavior: every node of a cluster must have the same ones.
    """

    snapshot_depends_on_level = False
    """Whether a snapshot of a lower feature level may lack a part of the state."""
    applies_lazily = True
    """Whether `apply_commands()` applies each command only when its outcome is taken, so the caller may stop early."""

    def __init__(
        self,
        inner: StateMachine,
        sessions_max: int = SESSIONS_MAX,
        results_max: int = RESULTS_MAX,
        session_bytes_max: int = SESSION_BYTES_MAX,
        results_bytes_max: int = RESULTS_BYTES_MAX,
    ) -> None:
        if min(sessions_max, results_max, session_bytes_max, results_bytes_max) < 1:
            raise ValueError("every limit of a SessionMachine must be at least 1")
        self.inner = inner
        # Each status has the level, and isinstance() with a protocol is slow.
        self._leveled = inner if isinstance(inner, LeveledMachine) else None
        self._limits = (sessions_max, results_max, session_bytes_max, results_bytes_max)
        self._sessions_max, self._results_max, self._session_bytes_max, self._results_bytes_max = self._limits
        # Least recently used first.
        self._sessions: OrderedDict[int, Session] = OrderedDict()
        self._bytes = 0
        self._generation = 0

    @property
    def session_count(self) -> int:
        """How many sessions are open."""
        return len(self._sessions)

    @property
    def result_bytes(self) -> int:
        """How many bytes all remembered results hold."""
        return self._bytes

    def owner_of(self, session: int) -> str:
        """Return who opened a session; empty: a caller without a name, or there is no such session."""
        found = self._sessions.get(session)
        return "" if found is None else found.by

    def is_settled(self, session: int, sequence: int) -> bool:
        """Return whether another entry of this write would only get the first result, or `Expired`."""
        found = self._sessions.get(session)
        if found is None:
            return session != NO_SESSION
        return sequence <= found.acknowledged or sequence in found.results

    def check_write(self, session: int, sequence: int, acknowledged: int, command: bytes) -> int:
        """Return about how many bytes the write would make a session remember; 0 for a few; or SLOW_COMMAND.

        Called before it is proposed. Raises CommandRefused if its numbers or its command are invalid.
        """
        if len(command) > COMMAND_BYTES_MAX:
            message = f"the command has {len(command)} bytes; the limit is {COMMAND_BYTES_MAX}"
            raise CommandRefused(message, too_large=True)
        if session == NO_SESSION:
            return min(self.inner.check(command), 0)
        # This comes first, because a command that needs a feature level counts as valid.
        if not 0 <= acknowledged < sequence:
            raise CommandRefused(_numbers_refused(sequence, acknowledged))
        return self.inner.check(command)

    @property
    def result_bytes_max(self) -> int:
        """How many bytes of results are remembered before whole sessions are forgotten."""
        return self._results_bytes_max

    def session_ids(self) -> Iterable[int]:
        """Return the ids of the open sessions."""
        return self._sessions.keys()

    def results_of(self, session: int) -> Mapping[int, bytes]:
        """Return the results that a session remembers, by sequence."""
        found = self._sessions.get(session)
        return {} if found is None else found.results

    def closing_entry(self, session: int, sequence: int, time_ms: int = 0) -> bytes | None:
        """Return the data of a log entry that makes a session forget its results up to `sequence`; None: none can.

        It is a write that acknowledges these results, and is itself too far ahead to be applied. Every version of this
        machine treats it in the same way.
        """
        if session == NO_SESSION or sequence >= INDEX_MAX - self._results_max:
            return None
        return encode_write(session, sequence + self._results_max + 1, sequence, b"", time_ms=time_ms)

    def closing_entries(self, bytes_left: int, time_ms: int = 0) -> list[bytes]:
        """Return a `closing_entry()` for the least recently used sessions, until `bytes_left` are remembered."""
        entries: list[bytes] = []
        surplus = self._bytes - bytes_left
        for session in self._sessions.values():
            if surplus <= 0:
                break
            if session.results and (entry := self.closing_entry(session.id, max(session.results), time_ms)):
                entries.append(entry)
                surplus -= session.size_bytes
        return entries

    def apply_commands(self, entries: list[LogEntry]) -> Iterable[Applied]:
        """Apply consecutive committed commands, and yield the outcome of each."""
        for entry in entries:
            yield self.apply(entry.index, entry.data)

    def apply(self, index: int, data: bytes) -> Applied:
        """Apply the committed entry `index`. It never raises for bad input."""
        # Every write of every client comes through here, on every node: fewer steps count more than short lines.
        try:
            entry = read_entry(data)
        except UNREADABLE:
            return _NOT_AN_ENTRY
        if type(entry) is OpenEntry:
            return self._open(index, entry.by)
        number = entry.session
        if number == NO_SESSION:
            return Result(self.inner.apply(index, entry.command))
        try:
            session = self._sessions[number]
        except KeyError:
            return Expired(f"session {number} is unknown or has expired")
        sequence, acknowledged = entry.sequence, entry.acknowledged
        if acknowledged >= sequence:
            return RuleBroken(_numbers_refused(sequence, acknowledged))
        if session.generation != self._generation:
            # A snapshot may still read this session: change a copy.
            session = self._sessions[number] = session.copy(self._generation)
        self._sessions.move_to_end(number)
        results = session.results
        if acknowledged == session.acknowledged + 1:
            # What nearly every write does.
            session.acknowledged = acknowledged
            if (known := results.pop(acknowledged, None)) is not None:
                self._bytes -= len(known) + RESULT_OVERHEAD_BYTES
        elif acknowledged > session.acknowledged:
            self._bytes -= session.acknowledge(acknowledged)
        if sequence in results:
            return Result(results[sequence])
        ahead = sequence - session.acknowledged
        # While all sessions together hold less than the limit for one, none needs to be measured.
        if (
            (ahead < 1 or ahead > self._results_max or self._bytes >= self._session_bytes_max)
            and ahead != 1
            and (reason := self._refusal(session, ahead))
        ):
            return reason
        results[sequence] = result = self.inner.apply(index, entry.command)
        self._bytes += len(result) + RESULT_OVERHEAD_BYTES
        while self._bytes > self._results_bytes_max and len(self._sessions) > 1:
            self._forget_oldest()
        return Result(result)

    @property
    def level(self) -> int:
        """The feature level up to which commands can be applied."""
        return 1 if self._leveled is None else self._leveled.level

    def apply_level(self, index: int, data: bytes) -> LevelEntry:
        """Apply the committed LEVEL entry `index`, and return what its data holds.

        Raises StorageError if this program does not know the level: it could not apply what follows.
        """
        entry = decode_level(data)
        if entry.level > FEATURE_LEVEL:
            raise StorageError(
                f"entry {index} raises the feature level to {entry.level}, and this program knows {FEATURE_LEVEL}: "
                "run the version of raftnode that wrote it, or a newer one"
            )
        if self._leveled is not None:
            self._leveled.raise_level(entry.level, index)
        return entry

    def evaluate(self, command: bytes) -> bytes:
        """Return what the inner machine would answer to `command` now. Raises CommandRefused."""
        return self.inner.evaluate(command)

    def query(self, query: bytes) -> bytes:
        """Answer a read from the inner machine. Raises CommandRefused."""
        return self.inner.query(query)

    def watch(self, query: bytes, wake: Callable[[], None]) -> MachineWatch:
        """Return the inner machine's watch. Raises CommandRefused."""
        return self.inner.watch(query, wake)

    def describe(self, data: bytes) -> str:
        """Return one line about an entry's data for an operator. It never raises."""
        return describe_data(data, self.inner.describe)

    def snapshot(self) -> SessionSnapshot:
        """Return the sessions and the inner machine as they are at this call, in chunks."""
        self._generation += 1
        header = SessionHeader.of(self._limits, len(self._sessions))
        return SessionSnapshot(header, list(self._sessions.values()), self.inner.snapshot())

    def loader(self) -> SessionLoader:
        """Return a loader that replaces the whole state with a snapshot's."""
        return SessionLoader(self._limits, self._generation, self.inner.loader(), self._install)

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the whole state. Raises SerializationError and then leaves everything as it was."""
        load_all(self.loader(), chunks)

    def _install(self, sessions: OrderedDict[int, Session]) -> None:
        self._sessions = sessions
        self._bytes = sum(session.size_bytes for session in sessions.values())

    def digest(self) -> bytes:
        """Return a hash of the limits, the sessions in their order, and the inner machine.

        Reads the whole state. The sessions' owners are not part of it: they decide what a leader proposes, not what an
        entry does, and a node of 0.1.0 does not know them.
        """
        state = hashlib.blake2b(digest_size=32)
        state.update(_encoder.encode(SessionHeader.of(self._limits, len(self._sessions))))
        for batch in session_batches(self._sessions.values(), owners=False):
            state.update(b"".join(map(_encoder.encode, batch.records)))
        state.update(self.inner.digest())
        return state.digest()

    def _open(self, index: int, by: str) -> Opened:
        self._sessions[index] = Session(index, generation=self._generation, by=by)
        if len(self._sessions) > self._sessions_max:
            self._forget_oldest()
        return Opened(index)

    def _refusal(self, session: Session, ahead: int) -> Applied | None:
        """Return why a write that is not the lowest open one cannot be applied now, if so."""
        if ahead < 1:
            return Expired(
                f"the result of write {session.acknowledged + ahead} is forgotten: the client acknowledged up to "
                f"{session.acknowledged}"
            )
        if ahead > self._results_max:
            return RuleBroken(
                f"write {session.acknowledged + ahead} is {ahead} ahead of the last acknowledged one; the limit is "
                f"{self._results_max}: acknowledge answers first",
                must_wait=True,
            )
        if session.size_bytes >= self._session_bytes_max:
            return RuleBroken(
                f"the session's unacknowledged results hold {session.size_bytes} bytes; the limit is "
                f"{self._session_bytes_max}: acknowledge answers first",
                must_wait=True,
            )
        return None

    def _forget_oldest(self) -> None:
        _, session = self._sessions.popitem(last=False)
        self._bytes -= session.size_bytes


_NOT_AN_ENTRY: Final = RuleBroken("these bytes are not an entry of the session machine")


def _numbers_refused(sequence: int, acknowledged: int) -> str:
    """Return why these numbers, which do not fit together, are invalid."""
    if sequence < 1:
        return f"the sequence is {sequence}; a session's writes are numbered from 1"
    return f"write {sequence} says that the writes up to {acknowledged} are acknowledged"
