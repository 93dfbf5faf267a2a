"""Writes and reads a machine's part of a snapshot. Its format is in raftnode.wire.calls."""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from itertools import chain
from typing import Final

import msgspec
from msgspec.structs import replace

from raftnode.core.errors import SerializationError
from raftnode.embedded.errors import SnapshotTooNew, is_local
from raftnode.embedded.fields import dump_fields
from raftnode.embedded.isolation import CHECK, isolated
from raftnode.embedded.machine import Machine
from raftnode.embedded.notices import Losses
from raftnode.embedded.outside import OutsideData
from raftnode.embedded.snapshot_check import SnapshotCheck, WouldChange
from raftnode.embedded.structure import ABSENT, encode
from raftnode.embedded.undeclared import Holder, slots_of
from raftnode.embedded.version import Version
from raftnode.machine.errors import MachineFailed, StateNotSaved
from raftnode.machine.stream import CHUNK_BYTES
from raftnode.wire.calls import (
    EXACT_LEVEL,
    MachineEnd,
    MachineHeader,
    MachineId,
    MachinePiece,
    OfKeyValueStore,
    PieceReader,
    conflict,
)
from raftnode.wire.frame import decode_as, encode_frame

_declarations: Final = msgspec.msgpack.Decoder(dict[str, str])


def piece_chunks(header: MachineHeader, pieces: Iterable[bytes]) -> Generator[bytes]:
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

    def __init__(
        self,
        version: Version,
        state: Machine,
        level: int,
        losses: Losses,
        keep_alive: Callable[[], None],
        outside: OutsideData,
    ) -> None:
        self._title = str(version.header)
        self._error: Exception | None = None
        self._pieces: Iterator[bytes] = iter(())
        self._run = run = isolated(level)
        self.reads_state = False
        try:
            check = version.snapshot_check(losses, keep_alive)
            run(outside.check, keep_alive)
            if version.has_own_dump:
                run(CHECK.set, check)
                copy = run(state.frozen_copy)
                self.reads_state = copy is None
                pieces = run((state if copy is None else copy).dump)
            else:
                run(_check_slots, state, outside.slots, check)
                pieces = run(dump_fields, state, level, check, keep_alive)
            self._pieces = chain([encode(version.declarations)] if level >= EXACT_LEVEL else [], pieces)
        except Exception as error:
            self._error = error

    def read_ahead(self) -> None:
        """Read all remaining pieces into memory."""
        try:
            self._pieces = iter(self._run(list, map(_as_bytes, self._pieces)))
        except Exception as error:
            self._error = error

    def __iter__(self) -> Iterator[bytes]:
        try:
            while self._error is None:
                yield _as_bytes(self._run(next, self._pieces))
        except StopIteration:
            return
        except Exception as error:
            self._error = error
        reason = str(self._error)
        if not isinstance(self._error, WouldChange):
            reason = f"{type(self._error).__name__}: {reason}"
        raise StateNotSaved(self._title, reason) from self._error


def _check_slots(state: Machine, local_slots: set[str], check: SnapshotCheck) -> None:
    """Loading leaves the slots as a new machine has them."""
    if slots := slots_of(state).keys() - local_slots:
        new = type(state)()
        for name in sorted(slots):
            check.compare(name, getattr(state, name), getattr(new, name, ABSENT), 0, Holder(name, id(state), id(new)))


def _as_bytes(piece: bytes) -> bytes:
    return piece if type(piece) is bytes else memoryview(piece).tobytes()


class StateLoader:
    """A Loader that fills a new machine, and at the end calls `install(version, machine, level)`."""

    def __init__(
        self, own: MachineId, versions: Mapping[int, Version], install: Callable[[Version | None, Machine, int], None]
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
            declarations: tuple[dict[str, str], ...] = ()
            if header.level >= EXACT_LEVEL and header.version:
                if not pieces:
                    return
                declarations = (decode_as(_declarations, pieces.pop(0), "the declarations of a machine"),)
            self._state = isolated(header.level)(self._new_state, replace(header.id, declarations=declarations))
        try:
            for piece in pieces:
                isolated(header.level)(self._state.load, piece)
        except Exception as error:
            if is_local(error) and not isinstance(error, RecursionError):
                raise MachineFailed(f"{header} raised {error!r} while it loaded a snapshot") from error
            raise SerializationError(f"{header} cannot load a piece of the snapshot: {error!r}") from error

    def finish(self) -> None:
        """Replace the state. Raises SerializationError unless the snapshot is whole."""
        header = self._reader.finish()
        if self._state is None:
            raise SerializationError(f"the snapshot of {header} lacks its declarations")
        self._install(self._versions.get(header.version), self._state, header.level)

    def _new_state(self, saved: MachineId) -> Machine:
        if saved.name == self._own.name and saved.version > self._own.version:
            advice = "start a program that has the cluster's version"
            raise SnapshotTooNew(f"the snapshot has {saved}, and this program has {self._own}: {advice}")
        if reason := conflict(self._own, saved, "the snapshot"):
            raise SerializationError(reason)
        return self._versions[saved.version or self._own.version].new()
