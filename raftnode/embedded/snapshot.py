"""Writes and reads a machine's part of a snapshot. Its format is in raftnode.wire.calls."""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping

from raftnode.core.errors import SerializationError
from raftnode.embedded.errors import SnapshotTooNew, is_local
from raftnode.embedded.machine import Machine
from raftnode.embedded.version import Version
from raftnode.machine.errors import MachineFailed, StateNotSaved
from raftnode.machine.stream import CHUNK_BYTES
from raftnode.wire.calls import (
    MachineEnd,
    MachineHeader,
    MachineId,
    MachinePiece,
    OfKeyValueStore,
    PieceReader,
    conflict,
)
from raftnode.wire.frame import encode_frame


def piece_chunks(header: MachineHeader, pieces: Iterable[bytes]) -> Generator[bytes, None, None]:
    """Give the chunks of a snapshot with these pieces."""
    yield encode_frame(header)
    count = 0
    for piece in pieces:
        count += 1
        for start in range(0, len(piece) or 1, CHUNK_BYTES):
            end = start + CHUNK_BYTES
            yield encode_frame(MachinePiece(piece[start:end], end < len(piece)))
    yield encode_frame(MachineEnd(count))


class Dump:
    """The pieces of a state. If it `reads_state`, call `read_ahead()` before the state changes."""

    def __init__(self, version: Version, state: Machine) -> None:
        self._title = str(version.header)
        self._error: Exception | None = None
        self._pieces: Iterator[bytes] = iter(())
        self.reads_state = False
        try:
            copy = state.frozen_copy() if version.has_own_dump else None
            self.reads_state = version.has_own_dump and copy is None
            self._pieces = iter((state if copy is None else copy).dump())
        except Exception as error:
            self._error = error

    def read_ahead(self) -> None:
        """Read all remaining pieces into memory."""
        try:
            self._pieces = iter([_as_bytes(piece) for piece in self._pieces])
        except Exception as error:
            self._error = error

    def __iter__(self) -> Iterator[bytes]:
        try:
            while self._error is None:
                yield _as_bytes(next(self._pieces))
        except StopIteration:
            return
        except Exception as error:
            self._error = error
        reason = f"{type(self._error).__name__}: {self._error}"
        raise StateNotSaved(self._title, reason) from self._error


def _as_bytes(piece: bytes) -> bytes:
    return piece if type(piece) is bytes else memoryview(piece).tobytes()


class StateLoader:
    """A Loader that fills a new machine, and at the end calls `install(version, machine)`."""

    def __init__(
        self, own: MachineId, versions: Mapping[int, Version], install: Callable[[Version | None, Machine], None]
    ) -> None:
        self._own = own
        self._versions = versions
        self._install = install
        self._reader = PieceReader()
        self._state: Machine | None = None

    def feed(self, chunk: bytes) -> None:
        """Read the next chunk. Raises SerializationError, or MachineFailed if no other snapshot would help."""
        try:
            pieces = self._reader.feed(chunk)
        except OfKeyValueStore:
            raise SerializationError(conflict(self._own, None, "the snapshot")) from None
        if (header := self._reader.header) is None:
            return
        if self._state is None:
            self._state = self._new_state(header)
        try:
            for piece in pieces:
                self._state.load(piece)
        except Exception as error:
            if is_local(error) and not isinstance(error, RecursionError):
                raise MachineFailed(f"{header} raised {error!r} while it loaded a snapshot") from error
            raise SerializationError(f"{header} cannot load a piece of the snapshot: {error!r}") from error

    def finish(self) -> None:
        """Replace the state. Raises SerializationError unless the snapshot is whole."""
        header = self._reader.finish()
        assert self._state is not None, "feed() has seen the header"
        self._install(self._versions.get(header.version), self._state)

    def _new_state(self, header: MachineHeader) -> Machine:
        if header.name == self._own.name and header.version > self._own.version:
            advice = "start a program that has the cluster's version"
            raise SnapshotTooNew(f"the snapshot has {header}, and this program has {self._own}: {advice}")
        if reason := conflict(self._own, header.id, "the snapshot"):
            raise SerializationError(reason)
        return self._versions[header.version or self._own.version].cls()
