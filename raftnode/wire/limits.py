"""The limits at which a node or a gateway refuses clients, and how it reports these refusals."""

import enum
from typing import Final

import msgspec

RECENT_S: Final = 600
"""How long a refusal counts as recent. The alert RaftClientsRefused uses the same time."""

WARNING_SHARE: Final = 0.8
"""From this share of a quota on, the data is nearly too large."""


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


def nearly_fills(data_bytes: int, quota_bytes: int) -> bool:
    """Return whether the data is near or above a quota. 0 means no quota."""
    return 0 < quota_bytes * WARNING_SHARE <= data_bytes
