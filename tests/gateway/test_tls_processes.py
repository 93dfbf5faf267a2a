"""A gateway with TLS admits the clients that a node admits, and ends their connections when a node would."""

import asyncio
import hashlib
import http.client
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest
from grpclib import GRPCError, Status

from raftnode.client.connections.tls import TlsConfig
from raftnode.config.access_file import Token, render_revoked, render_token
from raftnode.daemon.tls.files import UnusableFiles
from raftnode.gateway import messages as m
from raftnode.gateway.limits import SMALL_BYTES
from raftnode.gateway.tls import GatewayTls
from raftnode.testing.nodes import NodeProcesses, reserved_ports
from raftnode.wire.identity import CLIENT, Identity
from tests.gateway.processes import Gateway, running_gateway, unary
from tests.support.certificates import Authority, authority, trust
from tests.support.waiting import wait_until

PUT = {"key": "YS9i"}
OUTSIDE = {"key": "Yg=="}


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    path = tmp_path_factory.mktemp("tls")
    own = authority().issue(path / "gateway", "raft://test/client/n1-gateway?role=writer")
    tokens = (Token(Identity("", CLIENT, n, ("writer",), (b"a/",)), _digest(n)) for n in ("ci", "leaked"))
    (own / "access.toml").write_text("".join(map(render_token, tokens)))
    with reserved_ports(1) as (port,):
        nodes = NodeProcesses(path, [f"127.0.0.1:{port}"])
        authority().issue(nodes.data_dir("n1") / "tls", "raft://test/node/n1")
        nodes.trust = TlsConfig(authority().issue(path / "admin", "raft://test/client/admin?role=admin"))
        try:
            nodes.start()
            with running_gateway(path, nodes.endpoints[0], "--credentials", str(own)) as running:
                yield running
        finally:
            nodes.kill()


def _digest(name: str) -> str:
    return hashlib.sha256(f"secret-{name}".encode()).hexdigest()


def _tls(gateway: Gateway, directory: Path | None = None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(gateway.log.parent / "gateway" / "ca.crt")
    if directory is not None:
        context.load_cert_chain(directory / "client.crt", directory / "client.key")
    return context


def _assert_ends(watch: http.client.HTTPResponse) -> None:
    with pytest.raises(http.client.IncompleteRead):
        watch.read()


def test_a_certificate_gives_its_role_and_prefixes(gateway: Gateway, tmp_path: Path) -> None:
    writer = _tls(gateway, authority().issue(tmp_path / "w", "raft://test/client/w?role=writer&prefix=a/"))
    reader = _tls(gateway, authority().issue(tmp_path / "r", "raft://test/client/r?role=reader"))
    assert gateway.post("/v3/kv/put", PUT, writer)[0] == gateway.post("/v3/kv/range", PUT, reader)[0] == 200
    assert gateway.post("/v3/kv/put", OUTSIDE, writer)[0] == gateway.post("/v3/kv/put", PUT, reader)[0] == 403
    for reason in ('outside the prefixes that it may write: a/" caller=w', 'lack the right write" caller=r'):
        wait_until(lambda reason=reason: reason in gateway.log.read_text())


def test_a_client_without_credentials_gets_only_the_probes(gateway: Gateway) -> None:
    assert gateway.post("/version", {}, _tls(gateway))[0] == 200
    for path, body in (("/v3/kv/range", PUT), ("/v3/watch", {}), ("/version", "a" * SMALL_BYTES)):
        assert gateway.post(path, body, _tls(gateway))[1]["message"] == "etcdserver: user name is empty"


@pytest.mark.parametrize("fault", ["authority", "cluster", "expired", "plain"])
def test_other_clients_are_refused(gateway: Gateway, tmp_path: Path, fault: str) -> None:
    issuer = Authority.create("other") if fault == "authority" else authority()
    uri = f"raft://{'other' if fault == 'cluster' else 'test'}/client/a?role=admin"
    issuer.issue(tmp_path, uri, ends_s=-60 if fault == "expired" else 60)
    with pytest.raises((OSError, http.client.HTTPException)):
        gateway.post("/v3/kv/range", PUT, None if fault == "plain" else _tls(gateway, tmp_path))


def test_a_token_is_the_password_in_json(gateway: Gateway) -> None:
    tls = _tls(gateway)
    for name, password in (("ci", "wrong"), ("other", "secret-ci"), ("ci", "\ud800"), ("ci", "")):
        assert gateway.post("/v3/auth/authenticate", {"name": name, "password": password}, tls)[0] == 400
    wait_until(lambda: "its login failed" in gateway.log.read_text())
    token = gateway.post("/v3/auth/authenticate", {"name": "ci", "password": "secret-ci"}, tls)[1]["token"]
    assert gateway.post("/v3/kv/put", PUT | {"value": "a" * 2 * SMALL_BYTES}, tls, token)[0] == 200
    assert gateway.post("/v3/kv/put", OUTSIDE, tls, token)[0] == 403
    assert gateway.post("/v3/kv/put", PUT, tls, "wrong")[0] == 401


def test_a_token_is_the_password_in_grpc(gateway: Gateway) -> None:
    async def run() -> None:
        async with gateway.channel(tls) as channel:
            login = unary(channel, "Auth/Authenticate", m.AuthenticateResponse)
            metadata = {"token": (await login(m.AuthenticateRequest("ci", "secret-ci"))).token}
            put = unary(channel, "KV/Put", m.PutResponse)
            assert (await put(m.PutRequest(b"a/b"), metadata=metadata)).header.revision
            with pytest.raises(GRPCError) as failed:
                await put(m.PutRequest(b"a/b"))
            assert failed.value.status is Status.INVALID_ARGUMENT
            health = unary(channel, "grpc.health.v1.Health/Check", m.HealthCheckResponse)
            assert (await health(m.HealthCheckRequest())).status is m.ServingStatus.SERVING
            # grpclib does not wait for the TLS shutdown. If the event loop ended before it, the socket would leak.
            channel._protocol.connection._transport.abort()

    tls = _tls(gateway)
    tls.set_alpn_protocols(["h2"])
    asyncio.run(run())


def test_revocation_ends_open_watches(gateway: Gateway, tmp_path: Path) -> None:
    tls = _tls(gateway, authority().issue(tmp_path, "raft://test/client/leaked?role=reader"))
    with gateway.watch("YS94", tls) as one, gateway.watch("YS94", _tls(gateway), "secret-leaked") as other:
        with (gateway.log.parent / "gateway" / "access.toml").open("a") as file:
            file.write(render_revoked("name", "leaked"))
        _assert_ends(one)
        _assert_ends(other)
    assert gateway.post("/v3/kv/put", PUT, _tls(gateway), "secret-leaked")[0] == 401


def test_the_removal_of_its_ca_ends_an_open_watch(gateway: Gateway, tmp_path: Path) -> None:
    own, other = gateway.log.parent / "gateway", Authority.create("test")
    tls = _tls(gateway, other.issue(tmp_path, "raft://test/client/old?role=reader"))

    def is_admitted() -> bool:
        try:
            return gateway.post("/v3/kv/range", PUT, tls)[0] == 200
        except OSError, http.client.HTTPException:
            return False

    trust(own, [authority(), other])
    wait_until(is_admitted)
    with gateway.watch("YS94", tls) as watch:
        trust(own, [authority()])
        _assert_ends(watch)


def test_expiry_ends_an_open_watch(gateway: Gateway, tmp_path: Path) -> None:
    tls = _tls(gateway, authority().issue(tmp_path, "raft://test/client/brief?role=reader", ends_s=4))
    with gateway.watch("YS94", tls) as watch:
        _assert_ends(watch)


def test_unusable_files_leave_the_previous_ones_in_use(gateway: Gateway) -> None:
    file = gateway.log.parent / "gateway" / "access.toml"
    before = file.read_text()
    try:
        file.write_text("[[")
        wait_until(lambda: "gateway.tls_not_reloaded" in gateway.log.read_text())
        assert gateway.post("/v3/kv/put", PUT, _tls(gateway), "secret-ci")[0] == 200
    finally:
        file.write_text(before)


@pytest.mark.parametrize("uri", ["admin?role=admin", "n1-gateway?role=writer&prefix=a/"])
def test_a_gateway_does_not_start_with_the_certificate_of_another_client(tmp_path: Path, uri: str) -> None:
    """It would register its URL, and then all clients would reject its certificate."""
    authority().issue(tmp_path, f"raft://test/client/{uri}")
    with pytest.raises(UnusableFiles) as refused:
        GatewayTls(tmp_path, None)
    assert "raftctl tls gateway" in refused.value.next_step
