"""Refuses gRPC calls if the extra `etcd` is missing, with just enough HTTP/2 for a client to show the reason."""

from typing import Final

from raftnode.gateway.connection import Connection

REASON: Final = "this gateway serves only JSON; for gRPC, install the extra etcd: pip install '.[etcd]'"

_PREFACE_BYTES: Final = 24
_FRAME_HEADER_BYTES: Final = 9
_FRAME_BYTES_MAX: Final = 16_384
_HEADERS: Final = 1
_SETTINGS: Final = 4
_ACK: Final = 1
_END_STREAM_AND_HEADERS: Final = 5
_FIELDS: Final = {":status": "200", "content-type": "application/grpc", "grpc-status": "12", "grpc-message": REASON}
_BLOCK: Final = "".join(f"\0{chr(len(name))}{name}{chr(len(text))}{text}" for name, text in _FIELDS.items()).encode()
"""The fields as HPACK literals. One byte holds a length below 127."""


async def refuse_calls(connection: Connection, received: bytes) -> None:
    """Answer every call with UNIMPLEMENTED until the connection ends. `received` has its first bytes."""
    connection.write(_frame(_SETTINGS, 0, bytes(4)))
    buffer, skip = bytearray(received), _PREFACE_BYTES
    while skip <= _FRAME_HEADER_BYTES + _FRAME_BYTES_MAX:
        while len(buffer) < skip + _FRAME_HEADER_BYTES:
            await connection.drain()
            if not (data := await connection.receive()):
                return
            buffer += data
        del buffer[:skip]
        skip = _FRAME_HEADER_BYTES + int.from_bytes(buffer[:3])
        if buffer[3] == _HEADERS:
            connection.write(_frame(_HEADERS, _END_STREAM_AND_HEADERS, bytes(buffer[5:9]), _BLOCK))
        elif buffer[3] == _SETTINGS and not buffer[4] & _ACK:
            connection.write(_frame(_SETTINGS, _ACK, bytes(4)))


def _frame(kind: int, flags: int, stream: bytes, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream + payload
