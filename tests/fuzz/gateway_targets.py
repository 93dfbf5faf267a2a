"""Targets for the gateway's decoders, which may raise only EtcdError."""

import contextlib

import msgspec

from raftnode.gateway.as_json import from_json, to_json
from raftnode.gateway.as_protobuf import from_protobuf, to_protobuf
from raftnode.gateway.calls import CALLS
from raftnode.gateway.errors import EtcdError
from tests.fuzz.target import Target
from tests.gateway.samples import REQUESTS


def _json(data: bytes) -> None:
    for call in CALLS:
        with contextlib.suppress(EtcdError):
            list(from_json(call.request, data))


def _protobuf(data: bytes) -> None:
    for call in CALLS:
        with contextlib.suppress(EtcdError):
            from_protobuf(call.request, data)


def gateway_targets() -> list[Target]:
    """Return a target for each encoding. Each reads its input as the request of every call."""
    return [
        Target("etcd's requests in JSON", [msgspec.json.encode(to_json(request)) for request in REQUESTS], _json),
        Target("etcd's requests in protobuf", [bytes(to_protobuf(request)) for request in REQUESTS], _protobuf),
    ]
