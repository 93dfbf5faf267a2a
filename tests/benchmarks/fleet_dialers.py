"""Dialers that cost less than the node they dial, so that the node limits the rate of handshakes."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.wire.client import KeepAlive, KeptAlive
from raftnode.wire.tls import Credentials

DIALERS: Final = 32
"""Enough to keep a node busy."""


def open_connections(stack: ExitStack, leader: str, credentials: Path, count: int, timeout_s: float) -> None:
    """Open connections to the leader's address, each with a full handshake and a renewal. The stack closes them."""
    host, _, port = leader.rpartition(":")
    context = Credentials(credentials).dialing
    # This saves only the dialer's time. The node still verifies the dialer's certificate.
    context.verify_mode = ssl.CERT_NONE
    guard = ClusterGuard()

    def dial(_number: int) -> None:
        plain = socket.create_connection((host, int(port)), timeout_s)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = stack.enter_context(context.wrap_socket(plain, server_hostname=context.marks[0]))
        protocol, answers = ClientProtocol(guard, leader), []
        protocol.send(KeepAlive(0, []))
        while not answers:
            connection.sendall(protocol.data_to_send())
            answers = protocol.receive_data(connection.recv(65536))
        assert isinstance(answers[0], KeptAlive), answers

    with ThreadPoolExecutor(DIALERS) as dialers:
        list(dialers.map(dial, range(count)))
