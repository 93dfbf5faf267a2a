"""Sends a gateway a request with the caller's certificate, and never with a token.

A client cannot see revocations, so the other side may hold a gateway's stolen key. It could use a token again.

Any writer can set a gateway's URL. So the certificate does not leave before the other side has shown that of the
gateway. `http.client` cannot do that, because it sends the certificate as soon as the CA is verified.
"""

import os
import socket
import time
from typing import Final

import h11

from raftctl.cluster.gateways import gateway_address
from raftnode.client.deadline import Deadline
from raftnode.wire.address import parse_address
from raftnode.wire.identity import Identity
from raftnode.wire.tls import TlsError, TlsStream
from raftnode.wire.traffic import RUN_HEADER
lazy from raftnode.client.connections.tls import TlsConfig

BODY_BYTES_MAX: Final = 4 << 20


def get(
    url: str, path: str, agent: str, identity: Identity, trust: TlsConfig | None, deadline: Deadline
) -> tuple[int, bytes]:
    """Return the status and the body of the answer. An http:// URL gets no credentials. Raises OSError, ValueError."""
    address = gateway_address(url)
    if not address:
        raise ValueError("its URL is not valid")
    headers = [("Host", address), ("User-Agent", agent), ("Connection", "close")]
    # Each request has its own connection, and so is a run.
    headers.append((RUN_HEADER.decode(), os.urandom(8).hex()))
    tls = None
    if url.startswith("https://"):
        if trust is None:
            raise ValueError("it uses TLS, and this command has no credentials")
        if trust.credentials.is_anonymous:
            raise ValueError("a gateway's rows need a certificate, because raftctl sends a gateway no token")
        tls = TlsStream(trust.credentials.dialing)
    with socket.create_connection(parse_address(address), deadline.remaining()) as endpoint:
        try:
            if tls is not None:
                _verify(endpoint, tls, identity, deadline)
            return _exchange(endpoint, tls, h11.Request(method="GET", target=path, headers=headers), deadline)
        except TlsError as error:
            raise ValueError(error.reason) from error
        except h11.ProtocolError as error:
            raise ValueError("it does not answer in HTTP") from error


def _verify(endpoint: socket.socket, tls: TlsStream, identity: Identity, deadline: Deadline) -> None:
    """Shake hands, but keep the last message, which has the caller's certificate, in `tls`."""
    while not tls.is_open:
        endpoint.sendall(tls.data_to_send())
        tls.receive(_receive(endpoint, deadline))
    assert tls.certificate is not None, "TLS does not open to a server without one"
    if tls.certificate.identity != identity:
        raise ValueError(f"its certificate is not that of {identity} in {identity.cluster}")
    tls.certificate.check_dates(time.time())


def _exchange(
    endpoint: socket.socket, tls: TlsStream | None, request: h11.Request, deadline: Deadline
) -> tuple[int, bytes]:
    http = h11.Connection(h11.CLIENT)
    head = http.send(request) + http.send(h11.EndOfMessage())
    endpoint.sendall(head if tls is None else tls.protect(head))
    status, body = 0, bytearray()
    while not isinstance(event := http.next_event(), h11.EndOfMessage):
        if isinstance(event, h11.Response):
            status = event.status_code
        elif isinstance(event, h11.Data):
            body += event.data
            if len(body) > BODY_BYTES_MAX:
                raise ValueError("its answer is too long")
        elif event is h11.NEED_DATA:
            data = _receive(endpoint, deadline)
            if plain := data if tls is None else tls.receive(data):
                http.receive_data(plain)
    return status, bytes(body)


def _receive(endpoint: socket.socket, deadline: Deadline) -> bytes:
    if deadline.passed:
        raise TimeoutError("timed out")
    endpoint.settimeout(deadline.remaining())
    if not (data := endpoint.recv(1 << 16)):
        raise ConnectionError("it closed the connection")
    return data
