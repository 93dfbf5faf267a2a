"""The frames of HTTP/2, as far as the gateway handles them without the library h2."""

from typing import Final

from raftnode.gateway.connection import Connection
from raftnode.gateway.limits import HEADER_BYTES_MAX

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
NO_GRPC: Final = "this gateway serves only JSON; for gRPC, install the extra etcd: pip install '.[etcd]'"

# A frame begins with its length (3 bytes), type, flags and stream (4 bytes).
_HEAD_BYTES: Final = 9
_HEADERS: Final = 1
_SETTINGS: Final = 4
_GOAWAY: Final = 7
_CONTINUATION: Final = 9
_ACK: Final = 1
_END_STREAM_AND_HEADERS: Final = 5


class FrameReader:
    """Reads whole frames. h2 would buffer up to 16 MiB before it checks the length of a frame or a header block."""

    def __init__(self, connection: Connection, received: bytes) -> None:
        """`received` has the first bytes, which begin with the preface."""
        self._connection, self._buffer = connection, bytearray(received[len(PREFACE) :])
        self._block_bytes = 0

    async def read(self) -> list[bytes]:
        """Return the next frames; none at the end. Raises ConnectionError."""
        while not (frames := self._split()) and (data := await self._connection.receive()):
            self._buffer += data
        return frames

    def _split(self) -> list[bytes]:
        buffer, frames = self._buffer, []
        while len(buffer) >= _HEAD_BYTES:
            size, kind = int.from_bytes(buffer[:3]), buffer[3]
            block_bytes = size + (self._block_bytes if kind == _CONTINUATION else 0)
            # HTTP/2's default limit for a frame has the same value.
            if block_bytes > HEADER_BYTES_MAX:
                raise ConnectionError("invalid HTTP/2: a frame or a header block is too large")
            if len(buffer) < _HEAD_BYTES + size:
                break
            # After its GOAWAY, a client still waits for its open calls. h2 would refuse to answer them.
            if kind != _GOAWAY:
                frames.append(bytes(buffer[: _HEAD_BYTES + size]))
            del buffer[: _HEAD_BYTES + size]
            self._block_bytes = block_bytes
        return frames


async def refuse_calls(connection: Connection, reader: FrameReader) -> None:
    """Answer every gRPC call with UNIMPLEMENTED and the reason NO_GRPC, until the connection ends."""
    fields = {":status": "200", "content-type": "application/grpc", "grpc-status": "12", "grpc-message": NO_GRPC}
    # HPACK literals, in which one byte holds a length below 127.
    block = "".join(f"\0{chr(len(name))}{name}{chr(len(text))}{text}" for name, text in fields.items()).encode()
    connection.write(_frame(_SETTINGS, 0, bytes(4)))
    while frames := await reader.read():
        for frame in frames:
            if frame[3] == _HEADERS:
                connection.write(_frame(_HEADERS, _END_STREAM_AND_HEADERS, frame[5:9], block))
            elif frame[3] == _SETTINGS and not frame[4] & _ACK:
                connection.write(_frame(_SETTINGS, _ACK, bytes(4)))
        await connection.drain()


def _frame(kind: int, flags: int, stream: bytes, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream + payload
