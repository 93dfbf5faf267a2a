"""Writes and reads the snapshot of a session machine. Its format is in raftnode.wire.snapshot."""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from raftnode.core.errors import SerializationError
from raftnode.machine.protocol import Loader
from raftnode.machine.sessions.session import Session
from raftnode.machine.stream import CHUNK_BYTES, FrameLoader, frame_chunks
from raftnode.wire.snapshot import (
    SESSIONS_FORMAT_VERSION,
    InnerChunk,
    Limits,
    Part,
    Record,
    RecordBatch,
    ResultRecord,
    SessionEnd,
    SessionHeader,
    SessionRecord,
    decode_part,
)

RECORD_BYTES: Final = 32
"""The largest overhead of a record, without its result or owner."""

_SESSION_TAG: Final = SessionRecord.__struct_config__.tag
_RESULT_TAG: Final = ResultRecord.__struct_config__.tag


class SessionSnapshot:
    """The chunks of a session machine's snapshot.

    `sessions` and `inner` are of one moment and do not change.
    """

    def __init__(self, header: SessionHeader, sessions: list[Session], inner: Iterator[bytes]) -> None:
        self._inner = inner
        self._chunks = self._write(header, session_batches(sessions))

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        return next(self._chunks)

    def close(self) -> None:
        """Give up the rest of the snapshot."""
        close = getattr(self._inner, "close", None)
        if close is not None:
            close()
        self._chunks = iter(())

    def _write(self, header: SessionHeader, batches: Iterator[RecordBatch]) -> Iterator[bytes]:
        yield from frame_chunks(header)
        for batch in batches:
            yield from frame_chunks(batch)
        count = 0
        for data in self._inner:
            if not data:
                # An empty chunk is a pause: pass it on to the caller.
                yield data
                continue
            count += 1
            yield from frame_chunks(InnerChunk(data))
        yield from frame_chunks(SessionEnd(count))


def session_batches(sessions: Iterable[Session], *, owners: bool = True) -> Iterator[RecordBatch]:
    """Give each session, with its owner if `owners`, followed by its results in the order of their sequences.

    A batch ends with the record that fills CHUNK_BYTES. The records are tuples, which have the same encoding as the
    structs and are made faster: an old cluster may have more sessions than keys.
    """
    records: list[Any] = []
    size = 0
    for session in sessions:
        if owners and session.by:
            records.append((_SESSION_TAG, session.id, session.acknowledged, session.by))
        else:
            # Without an owner, the bytes are to stay those of 0.1.0.
            records.append((_SESSION_TAG, session.id, session.acknowledged))
        size += RECORD_BYTES + len(session.by)
        results = session.results
        for sequence in sorted(results) if len(results) > 1 else results:
            if size >= CHUNK_BYTES:
                yield RecordBatch(records)
                records, size = [], 0
            result = results[sequence]
            # An embedded machine may return a subclass of bytes.
            records.append((_RESULT_TAG, sequence, result if type(result) is bytes else bytes(result)))
            size += RECORD_BYTES + len(result)
        if size >= CHUNK_BYTES:
            yield RecordBatch(records)
            records, size = [], 0
    if records:
        yield RecordBatch(records)


class SessionLoader(FrameLoader):
    """Reads a snapshot, and gives the inner machine's part to `inner`.

    At its end, `install(sessions)` is called after the inner machine has its new state.
    """

    def __init__(
        self, limits: Limits, generation: int, inner: Loader, install: Callable[[OrderedDict[int, Session]], None]
    ) -> None:
        super().__init__()
        self._limits = limits
        self._generation = generation
        self._inner = inner
        self._install = install
        self._header: SessionHeader | None = None
        self._sessions: OrderedDict[int, Session] = OrderedDict()
        self._inner_chunks = 0
        self._end: SessionEnd | None = None

    def finish(self) -> None:
        """Replace the whole state. Raises SerializationError unless the snapshot is whole."""
        self._check_end()
        if self._end is None:
            raise SerializationError(f"a snapshot has no end after {self._inner_chunks} chunks of the machine's")
        self._inner.finish()
        self._install(self._sessions)

    def _take(self, body: bytes) -> None:
        part = decode_part(body)
        if self._header is None:
            self._header = self._checked_header(part)
        elif self._end is not None:
            raise SerializationError("a snapshot has data after its end")
        elif isinstance(part, InnerChunk):
            self._check_sessions(self._header)
            self._inner_chunks += 1
            self._inner.feed(part.data)
        elif isinstance(part, SessionEnd):
            self._check_sessions(self._header)
            if part.chunk_count != self._inner_chunks:
                raise SerializationError(
                    f"a snapshot of {part.chunk_count} chunks of the machine's holds {self._inner_chunks}"
                )
            self._end = part
        elif isinstance(part, RecordBatch) and not self._inner_chunks:
            for record in part.records:
                self._add(record)
        else:
            raise SerializationError(f"a snapshot has a {type(part).__name__} where none belongs")

    def _checked_header(self, part: Part) -> SessionHeader:
        if not isinstance(part, SessionHeader):
            raise SerializationError("a snapshot does not begin with the sessions' header")
        if part.format_version != SESSIONS_FORMAT_VERSION:
            raise SerializationError(
                f"a snapshot with sessions of format {part.format_version}; "
                f"this program reads {SESSIONS_FORMAT_VERSION}"
            )
        if part.limits != self._limits:
            raise SerializationError(
                f"a snapshot of a machine with the session limits {part.limits}; this one has {self._limits}, "
                "and would not stay equal to it"
            )
        return part

    def _check_sessions(self, header: SessionHeader) -> None:
        if len(self._sessions) != header.session_count:
            raise SerializationError(f"a snapshot of {header.session_count} sessions holds {len(self._sessions)}")

    def _add(self, record: Record) -> None:
        sessions = self._sessions
        if isinstance(record, SessionRecord):
            if record.session in sessions:
                raise SerializationError(f"a snapshot holds session {record.session} twice")
            sessions[record.session] = Session(record.session, record.acknowledged, self._generation, record.by)
            return
        if not sessions:
            raise SerializationError("a snapshot has a result before the first session")
        session = sessions[next(reversed(sessions))]
        if record.sequence <= session.acknowledged or record.sequence in session.results:
            raise SerializationError(f"a snapshot has an impossible result {record.sequence} in session {session.id}")
        session.results[record.sequence] = record.result
