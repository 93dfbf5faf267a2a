"""Answers gRPC calls with an explanation if the libraries of the extra `etcd` are missing."""

import shlex
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from raftnode.gateway.connection import Connection

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
NO_GRPC: Final = "this gateway serves only JSON; gRPC needs the extra etcd, and the gateway's log says how to add it"
LIBRARIES: Final = ("ngh2>=0.3,<0.4", "protobuf>=7.37.1")
"""The extra `etcd`, as in pyproject.toml."""

# A frame begins with its length (3 bytes), type, flags and stream (4 bytes).
_HEAD_BYTES: Final = 9
_PAYLOAD_BYTES_MAX: Final = 16 << 10
_HEADERS: Final = 1
_SETTINGS: Final = 4
_ACK: Final = 1
_END_STREAM_AND_HEADERS: Final = 5


def install_advice() -> str:
    """Return how to add the extra to this environment, with the tool that manages the environment.

    No command fetches raftctl by its name, because a package index may have another project under that name.
    """
    environment = Path(sys.prefix)
    settings = environment / "pyvenv.cfg"
    if (environment / "uv-receipt.toml").exists():
        # An upgrade of the tool would remove what `uv pip install` adds.
        example = f"uv tool install --reinstall '.[{'speed,' if find_spec('uvloop') else ''}etcd]'"
        return f"repeat your installation with the extra etcd, and restart the gateway; in a checkout: {example}"
    if (environment / "pipx_metadata.json").exists():
        command = ["pipx", "inject", environment.name]
    elif find_spec("pip"):
        command = [sys.executable, "-m", "pip", "install"]
    elif settings.exists() and b"\nuv = " in settings.read_bytes():
        command = ["uv", "pip", "install", "--python", sys.executable]
    else:
        return f"install {' and '.join(LIBRARIES)} into {environment}, and restart the gateway"
    return f"run this, and restart the gateway: {shlex.join([*command, *LIBRARIES])}"


async def refuse_calls(connection: Connection, received: bytes) -> None:
    """Answer every gRPC call with UNIMPLEMENTED and the reason NO_GRPC. `received` begins with the preface."""
    fields = {":status": "200", "content-type": "application/grpc", "grpc-status": "12", "grpc-message": NO_GRPC}
    # HPACK literals, in which one byte holds a length below 127.
    block = "".join(f"\0{chr(len(name))}{name}{chr(len(text))}{text}" for name, text in fields.items()).encode()
    connection.write(_frame(_SETTINGS, 0, bytes(4)))
    buffer = bytearray(received[len(PREFACE) :])
    while (size := int.from_bytes(buffer[:3])) <= _PAYLOAD_BYTES_MAX:
        if len(buffer) < _HEAD_BYTES + size:
            await connection.drain()
            if not (data := await connection.receive()):
                return
            buffer += data
            continue
        if buffer[3] == _HEADERS:
            connection.write(_frame(_HEADERS, _END_STREAM_AND_HEADERS, bytes(buffer[5:9]), block))
        elif buffer[3] == _SETTINGS and not buffer[4] & _ACK:
            connection.write(_frame(_SETTINGS, _ACK, bytes(4)))
        del buffer[: _HEAD_BYTES + size]
    raise ConnectionError("invalid HTTP/2: a frame is too large")


def _frame(kind: int, flags: int, stream: bytes, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream + payload
