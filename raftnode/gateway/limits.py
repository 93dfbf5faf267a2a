"""The limits on connections, requests and responses. docs/reference/gateway.md lists them."""

from typing import Final

from raftnode.config.memory_budget import gateway_budget
from raftnode.config.memory_limit import memory_limit

_BUDGET: Final = gateway_budget(memory_limit())

CONNECTIONS_MAX: Final = 4096
MANY_SLOTS: Final = 32
"""A host with fewer connections loses none to a new client. A small gateway uses an eighth of its slots instead."""
SERVICE_PAUSE_S: Final = 60
"""A connection that was used more than once may be idle this much longer before it yields."""
LEASE_KEEPS_S: Final = 60
"""A connection that has granted or renewed a lease is in use for that TTL, but for at most this long."""
STREAMS_MAX: Final = 12_288
"""Calls in progress on one HTTP/2 connection."""
CALLS_MAX: Final = 16_384
"""Calls in progress on all connections."""
CALLS_RESERVED: Final = 256
"""Further calls for health checks, whose failure would send a leaking client to the next gateway, and for logins,
without which a client's refusal would not count."""
HANDLED_AT_ONCE: Final = 256
"""Unary calls of one connection that use the store. Further ones wait before their timeout begins."""
UNIDENTIFIED_CALLS_MAX: Final = 256
"""Calls in progress on a connection without a certificate or a token."""
HEADER_BYTES_MAX: Final = 16 << 10
HELD_BYTES_MAX: Final = _BUDGET.request_bytes
"""The bytes of all requests that are arriving or being answered."""
ARRIVING_BYTES_MAX: Final = 4 << 20
"""The same for one HTTP/2 connection, whose further large requests wait."""
SMALL_MESSAGE_BYTES: Final = 16 << 10
"""A call always has room for a response of this size, and in gRPC for a request."""
SMALL_BYTES: Final = 4 << 10
"""A connection always has room for this much, so leases are renewed. An unidentified one has room for no more."""
STALLED_S: Final = 30.0
"""How long a larger request may stand still while memory is short."""
RESPONSE_BYTES_MAX: Final = _BUDGET.one_response_bytes
"""The keys and values of one response."""
MEDIUM_RESPONSE_BYTES: Final = 4 << 20
"""Enough for any key or event within etcd's default limit."""
UNSENT_MEDIUM_BYTES_MAX: Final = _BUDGET.medium_response_bytes
UNSENT_LARGE_BYTES_MAX: Final = _BUDGET.large_response_bytes
"""The bytes of all responses that are being sent, up to that size and above it. Further responses wait."""
UNREAD_S: Final = 5.0
"""How long a client may take nothing of such a response while others wait."""
BUFFERED_BYTES_MAX: Final = 256 << 10
"""If more than this waits for its socket, an HTTP/2 connection neither reads nor sends small responses."""
UNIDENTIFIED_S: Final = 10.0
"""How long a connection stays open without a certificate or a token."""
DEPTH_MAX: Final = 40
"""Messages within messages. Each nested transaction takes two levels."""
PARTS_MAX: Final = 8192
"""The fields and list items of one request."""
