"""Socket options, addresses, and the reasons why sockets fail."""

import contextlib
import errno
import select
import socket
from typing import Final

from raftnode.client.errors import ConnectionFailed
from raftnode.wire.address import parse_address

RECEIVE_BYTES: Final = 1024 * 1024
"""How much to read at once. Most large answers fit, which saves copies."""

UNSENT_BYTES_MAX: Final = 128 * 1024
"""How many unsent bytes the system may hold for a socket. It would take megabytes, which hides their progress."""


def send_promptly(connected: socket.socket) -> None:
    """Make a socket send small requests at once, and take large ones only as fast as it can send them."""
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if (option := getattr(socket, "TCP_NOTSENT_LOWAT", None)) is not None:
        # Some kernels lack the option. The node's reports still show the progress.
        with contextlib.suppress(OSError):
            connected.setsockopt(socket.IPPROTO_TCP, option, UNSENT_BYTES_MAX)


def is_readable(connected: socket.socket) -> bool:
    """Return whether a socket has unread bytes, or has ended."""
    poll = select.poll()
    poll.register(connected, select.POLLIN)
    return bool(poll.poll(0))


def host_and_port(address: str) -> tuple[str, int]:
    """Return host and port of an address. Raises ConnectionFailed."""
    try:
        return parse_address(address)
    except ValueError as error:
        raise ConnectionFailed(address, f"an address {error}") from error


def os_reason(error: OSError) -> tuple[str, bool]:
    """Return why a socket failed, and whether the reason is that nothing listens there."""
    reason = error.strerror or str(error) or type(error).__name__
    return reason[:1].lower() + reason[1:], error.errno == errno.ECONNREFUSED
