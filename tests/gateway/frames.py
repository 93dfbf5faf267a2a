"""gRPC calls as HTTP/2 frames, for requests that a gRPC library does not send."""

import gzip
from typing import Self

from h2.connection import H2Connection

from raftnode.gateway.as_protobuf import to_protobuf
from raftnode.gateway.messages import Message


def prefixed(message: Message, *, is_compressed: bool = False) -> bytes:
    data = gzip.compress(to_protobuf(message), mtime=0) if is_compressed else bytes(to_protobuf(message))
    return bytes([is_compressed]) + len(data).to_bytes(4) + data


class Frames(H2Connection):
    """A client without I/O. It ignores the server's limits until it has received them."""

    def __init__(self) -> None:
        super().__init__()
        self.initiate_connection()

    def call(
        self,
        name: str,
        body: bytes,
        *headers: tuple[str, str],
        frame_bytes: int = 100,
        end: bool = True,
        content_type: str = "application/grpc",
        authority: str = "x",
    ) -> Self:
        stream = self.get_next_available_stream_id()
        path = name if "." in name else f"etcdserverpb.{name}"
        pseudo = {":method": "POST", ":scheme": "http", ":authority": authority, ":path": f"/{path}"}
        self.send_headers(stream, [*pseudo.items(), ("content-type", content_type), *headers])
        for at in range(0, len(body), frame_bytes):
            self.send_data(stream, body[at : at + frame_bytes])
        if end:
            self.end_stream(stream)
        return self
