"""The gateway reports certificates that become due while their connections stay open."""

import asyncio
import ssl
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from raftnode.config.gateway_options import DEFAULTS
from raftnode.daemon.network.listener import Listener
from raftnode.gateway import server
from raftnode.gateway.tls import GatewayTls
from raftnode.wire.gateway import CLIENT_END_METRIC
from tests.support.certificates import DAY, authority


def test_a_certificate_becomes_due_on_an_open_connection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own = authority().issue(tmp_path / "gateway", "raft://test/client/n1-gateway?role=writer")
    client = authority().issue(tmp_path / "client", "raft://test/client/patroni?role=writer")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.load_verify_locations(client / "ca.crt")
    tls.load_cert_chain(client / "client.crt", client / "client.key")
    tested = server.Server(MagicMock(options=DEFAULTS), GatewayTls(own, MagicMock()), MagicMock())

    def due() -> list[str]:
        return [
            s.labels["client"] for family in tested.collect() for s in family.samples if s.name == CLIENT_END_METRIC
        ]

    async def story() -> None:
        with closing(Listener("127.0.0.1:0")) as listener:
            await listener.bind(tested.protocol)
            await listener.serve()
            serving = asyncio.create_task(tested.serve(listener))
            reader, writer = await asyncio.open_connection("127.0.0.1", listener.port, ssl=tls)
            try:
                writer.write(b"GET /livez HTTP/1.1\r\nHost: gateway\r\n\r\n")
                assert b"200" in await reader.readline()
                assert due() == []
                monkeypatch.setattr(server, "time", SimpleNamespace(time=lambda: time.time() + 88 * DAY))
                assert due() == ["n1-gateway", "patroni"]
            finally:
                writer.transport.abort()
                serving.cancel()
                await asyncio.wait([serving])

    asyncio.run(story())
