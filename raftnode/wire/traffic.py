"""The traffic of each client, as a node or a gateway reports it to `raftctl clients`. Both send it as JSON."""

from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from raftnode.core.types import Number
from raftnode.wire.identity import Identity

TEXT_LENGTH_MAX: Final = 64
"""A server keeps this many characters of a program's name and of its version."""

GATEWAY_PROGRAM: Final = "raftnode"
"""The program that a gateway names to the nodes."""

CLIENTS_PATH: Final = "/clients"
"""Where a gateway serves its pages."""

RUN_HEADER: Final = b"raft-run"
"""The header that has at a gateway the meaning of `Hello.run` at a node."""

REQUEST_S: Final = 0.0001
"""About what a small request costs a server. Only a longer step counts as work."""

Text = Annotated[str, msgspec.Meta(max_length=TEXT_LENGTH_MAX)]

Moment = Annotated[float, msgspec.Meta(ge=0, le=1e10)]
"""Seconds on the server's monotonic clock. Only the differences within one run have a meaning."""


@dataclass(slots=True)
class Traffic:
    """The totals of all connections of one certificate or token, program and host. Empty text means unknown.

    Not a Struct, because each batch of requests changes it, and Python assigns to a slot faster.
    """

    number: Number = 0
    """Each new row of a table gets a higher number; 0: it is in no table."""
    client: str = ""
    """The name in its certificate or token. The client chooses `program` and `version` freely."""
    program: Text = ""
    host: Text = ""
    version: Text = ""
    """That of its newest connection."""
    connections: Number = 0
    """How many are open now."""
    opened: Number = 0
    """How many connections it has opened."""
    requests: Number = 0
    polls: Number = 0
    """How many of the requests were watches at a node. The writes of other clients set their rate."""
    bytes_in: Number = 0
    bytes_out: Number = 0
    seen_at: Moment = 0.0
    """When it last connected, sent a request or disconnected."""
    watches: Number = 0
    """How many are open now."""
    work_s: Annotated[float, msgspec.Meta(ge=0, le=1e10)] = 0.0
    """How long its requests have kept the server busy, in steps above REQUEST_S. Bytes do not show a scan's cost."""
    identity: Identity | None = None
    """Its rights; None without TLS."""
    by: str = ""
    """How it has proved them: "certificate" or "token"."""
    serial: str = ""
    """The serial number of that certificate or token."""


class TrafficPage(msgspec.Struct):
    """Some rows of a server's table, in the order of their numbers."""

    cluster_id: str = ""
    node_id: Number = 0
    """The node, or the node of the gateway."""
    run: str = ""
    """Random for each run of the server."""
    now: Moment = 0.0
    started_at: Moment = 0.0
    complete_since: Moment = 0.0
    """A client that has left before this time may be missing."""
    dropped: Number = 0
    """How many rows were dropped to make room."""
    rows: list[Traffic] = []
    following: Number = 0
    """The `after` for the next page; 0: this is the last one."""
    has_work: bool = False
    """Always true. raftctl 0.13.0 shows `watches` and `work_s` only then."""


def encode_page(page: TrafficPage) -> bytes:
    """Return the page as a node's or a gateway's answer carries it."""
    return msgspec.json.encode(page)


def decode_page(data: bytes) -> TrafficPage:
    """Return the page in an answer. Raises ValueError."""
    try:
        return msgspec.json.decode(data, type=TrafficPage)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(f"not a list of clients: {error}") from error
