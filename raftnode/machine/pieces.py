"""Writes and reads an embedded machine's part of a snapshot, without its class. raftnode.wire.calls has the format."""

from collections.abc import Generator, Iterable

from raftnode.core.errors import SerializationError
from raftnode.machine.stream import CHUNK_BYTES, FrameLoader
from raftnode.wire.calls import MachineEnd, MachineHeader, MachinePiece, decode_machine_part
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


class PieceLoader(FrameLoader):
    """Checks the frames. A subclass receives the header in `_begin()`, and each whole piece in `_load()`."""

    def __init__(self) -> None:
        super().__init__()
        self.header: MachineHeader | None = None
        self._parts: list[bytes] = []
        self._count = 0
        self._has_ended = False

    def finish(self) -> None:
        """Raise SerializationError unless the snapshot is whole."""
        self._check_end()
        if not self._has_ended:
            raise SerializationError(f"a machine's snapshot has no end after {self._count} pieces")

    def _begin(self, header: MachineHeader) -> None:
        raise NotImplementedError

    def _load(self, piece: bytes) -> None:
        raise NotImplementedError

    def _take(self, body: bytes) -> None:
        part = decode_machine_part(body)
        if self._has_ended:
            raise SerializationError("a machine's snapshot goes on after its end")
        if self.header is None and isinstance(part, MachineHeader):
            self._begin(part)
            self.header = part
        elif self.header is None or isinstance(part, MachineHeader):
            raise SerializationError("a machine's snapshot does not begin with its only header")
        elif isinstance(part, MachineEnd):
            if self._parts or part.piece_count != self._count:
                raise SerializationError(f"a machine's snapshot of {part.piece_count} pieces holds {self._count}")
            self._has_ended = True
        elif not self.header.version:
            raise SerializationError("a machine's snapshot has a state without a version")
        else:
            self._parts.append(part.data)
            if not part.continued:
                piece, self._parts = b"".join(self._parts), []
                self._count += 1
                self._load(piece)
