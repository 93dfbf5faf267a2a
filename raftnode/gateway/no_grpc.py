"""Answers gRPC calls with an explanation if the libraries of the extra `etcd` are missing."""

import os
import shlex
import sys
import tomllib
from importlib.util import find_spec
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from raftnode.gateway.connection import Connection

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
NO_GRPC: Final = "this gateway serves only JSON; gRPC needs the extra etcd, and the gateway's log says how to add it"
LIBRARIES: Final = ("ngh2>=0.3,<0.4", "protobuf>=5.29.5")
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
    receipt = environment / "uv-receipt.toml"
    if receipt.exists():
        if command := _uv_tool_command(receipt):
            return f"run this, and restart the gateway: {shlex.join(command)}"
        return "repeat your `uv tool install` with etcd added to raftctl's extras, and restart the gateway"
    if (environment / "pipx_metadata.json").exists():
        command = ["pipx", "inject", environment.name]
    elif find_spec("pip"):
        command = [sys.executable, "-m", "pip", "install"]
    elif settings.exists() and b"\nuv = " in settings.read_bytes():
        command = ["uv", "pip", "install", "--python", sys.executable]
    else:
        return f"install {' and '.join(LIBRARIES)} into {environment}, and restart the gateway"
    return f"run this, and restart the gateway: {shlex.join([*command, *LIBRARIES])}"


def _uv_tool_command(receipt: Path) -> list[str]:
    """Return the command that installed the tool, with the extra added, or no words if it cannot be rebuilt.

    An upgrade removes every library that the receipt does not ask for, and `uv tool install` replaces the receipt.
    """
    try:
        tool = tomllib.loads(receipt.read_text())["tool"]
    except (OSError, ValueError, KeyError):
        return []
    match tool:
        case {"requirements": [{"name": "raftctl"} as ours, *others]}:
            extras = ",".join(sorted({*ours.get("extras", ()), "etcd"}))
        case _:
            return []
    match ours:
        case {"directory": path} | {"path": path} if os.path.exists(path):
            arguments = [f"{path}[{extras}]"]
        case {"editable": path}:
            arguments = ["--editable", f"{path}[{extras}]"]
        case {"git": url} if "subdirectory=" not in url:
            repository, _, revision = url.partition("?rev=")
            arguments = [f"raftctl[{extras}] @ git+{repository}@{unquote(revision)}".removesuffix("@")]
        case _:
            return []
    for other in others:
        if other.keys() - {"name", "specifier"}:
            return []
        arguments += ["--with", other["name"] + other.get("specifier", "")]
    if "python" in tool:
        arguments += ["--python", tool["python"]]
    return ["uv", "tool", "install", *arguments]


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
