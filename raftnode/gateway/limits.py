"""The limits on connections, requests and responses. docs/reference/gateway.md lists them."""

from typing import Final

CONNECTIONS_MAX: Final = 4096
STREAMS_MAX: Final = 256
"""Calls in progress on one HTTP/2 connection."""
CALLS_MAX: Final = 16_384
"""Calls in progress on all connections."""
HEADER_BYTES_MAX: Final = 16 << 10
REQUEST_BYTES_MAX: Final = 3 << 20
"""Enough for etcd's own limit of 1.5 MiB in base64."""
HELD_BYTES_MAX: Final = 64 << 20
"""The bytes of all requests that are arriving or being answered."""
SMALL_BYTES: Final = 4 << 10
"""A connection always has room for this much, so leases are renewed. An unidentified one has room for no more."""
STALLED_S: Final = 30.0
"""How long a larger request may stand still while memory is short."""
RESPONSE_BYTES_MAX: Final = 128 << 20
"""The keys and values of one response."""
UNSENT_BYTES_MAX: Final = 256 << 20
"""The bytes of all responses that wait for their clients. A single response may be larger."""
UNIDENTIFIED_S: Final = 10.0
"""How long a connection stays open without a certificate or a token."""
DEPTH_MAX: Final = 40
"""Messages within messages. Each nested transaction takes two levels."""
PARTS_MAX: Final = 8192
"""The fields and list items of one request."""
