"""The gateway's listener also speaks TLS 1.2, because etcd's Go client 3.5.0 to 3.5.7 offers nothing newer."""

import ssl
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from raftnode.gateway.tls import SESSIONS_MAX, GatewayTls
from raftnode.wire.tls import Context, Credentials, TlsError, TlsStream
from tests.support.certificates import Authority, authority
from tests.wire.handshake import shake_hands

APP = "raft://test/client/app?role=writer"


def gateway(path: Path, key: str = "ec", log: MagicMock | None = None) -> GatewayTls:
    own = authority().issue(path / "gateway", "raft://test/client/n1-gateway?role=writer", key=key)
    return GatewayTls(own, log or MagicMock())


def old_client(path: Path, ciphers: str = "ALL", issuer: Authority | None = None) -> Context:
    context = Credentials((issuer or authority()).issue(path / "app", APP, trusted=[authority()])).dialing
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(ciphers)
    return context


def accept(client: Context, listener: Context) -> TlsStream:
    shake_hands(TlsStream(client), accepted := TlsStream(listener))
    return accepted


@pytest.mark.parametrize("key", ["ec", "rsa"])
@pytest.mark.parametrize("ciphers", ["ECDHE+AESGCM", "ECDHE+CHACHA20"])
def test_an_old_client_is_identified_by_its_certificate(tmp_path: Path, key: str, ciphers: str) -> None:
    assert accept(old_client(tmp_path, ciphers), gateway(tmp_path, key).context).certificate.identity.uri == APP


@pytest.mark.parametrize("ciphers", ["kRSA+AESGCM", "ECDHE+SHA256", "ECDHE+SHA384", "ECDHE+SHA1"])
def test_a_cipher_needs_forward_secrecy_and_aead(tmp_path: Path, ciphers: str) -> None:
    with pytest.raises(TlsError, match="no shared cipher"):
        accept(old_client(tmp_path, ciphers), gateway(tmp_path, "rsa").context)


def test_an_old_client_of_another_ca_is_refused(tmp_path: Path) -> None:
    with pytest.raises(TlsError, match="not trusted"):
        accept(old_client(tmp_path, issuer=Authority.create()), gateway(tmp_path).context)


def test_the_nodes_and_the_gateways_way_to_them_keep_tls_1_3(tmp_path: Path) -> None:
    node = Credentials(authority().issue(tmp_path / "n1", "raft://test/node/n1"))
    with pytest.raises(TlsError, match="unsupported protocol"):
        accept(old_client(tmp_path), node.accepting)
    assert gateway(tmp_path).security.credentials.dialing.minimum_version is ssl.TLSVersion.TLSv1_3


def test_the_sessions_of_closed_connections_do_not_pile_up(tmp_path: Path) -> None:
    tls, client = gateway(tmp_path, log=(log := MagicMock())), old_client(tmp_path)
    for _ in range(SESSIONS_MAX + 1):
        accept(client, tls.context).end()
    assert tls.context.session_stats()["number"] > SESSIONS_MAX
    tls.reload()
    assert tls.context.session_stats()["number"] == 0
    assert accept(client, tls.context).is_open
    assert (tls.security.trust, log.line.mock_calls) == (0, []), "open connections stay, and no file has changed"
