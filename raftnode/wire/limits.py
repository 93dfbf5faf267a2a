"""The limits at which a node or a gateway refuses clients, and how it reports these refusals."""

import enum
from typing import Final

import msgspec

RECENT_S: Final = 600
"""How long a refusal counts as recent. The alert RaftClientsRefused uses the same time."""


class Limit(enum.StrEnum):
    """What a server has too much of."""

    CONNECTIONS = "connections"
    CALLS = "calls"
    WATCHES = "watches"
    REQUEST_BYTES = "request_bytes"
    RESULT_BYTES = "result_bytes"


NODE_LIMITS: Final = (Limit.CONNECTIONS, Limit.CALLS, Limit.RESULT_BYTES)
GATEWAY_LIMITS: Final = (Limit.CONNECTIONS, Limit.CALLS, Limit.WATCHES, Limit.REQUEST_BYTES)


class Holder(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A client, and how much it holds of what a limit counts."""

    caller: str
    """The name that it has proved; empty without TLS."""
    remote: str
    """The address of one of its connections."""
    holds: int


class LimitRefusals(msgspec.Struct, frozen=True, array_like=True):
    """How often one limit has refused a client. Each retry counts."""

    total: int = 0
    recent: int = 0
    top: Holder | None = None
    """The client that held the most when a refusal was last logged; None: unknown."""
