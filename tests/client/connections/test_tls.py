"""The client over TLS: whom it accepts, who accepts it, and how a refusal differs from a node that is down."""

import asyncio
import shutil
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from raftnode.client import AsyncClient, Client, NotAllowed, NotTrusted, OutcomeUnknown
from raftnode.client.connections.guard import ClusterGuard, load_tls_config
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.errors import HttpEndpoint
from raftnode.wire import client as wire
from raftnode.wire.hello import (
    REJECT_DENIED,
    REJECT_TLS_CA,
    REJECT_TLS_EXPIRED,
    REJECT_TLS_NAME,
    REJECT_TLS_NOT_YET,
    REJECT_TLS_PLAIN,
    REJECT_TLS_REQUIRED,
    Rejected,
)
from raftnode.wire.tls import Credentials, CredentialsError
from tests.support.certificates import DAY, Authority, authority, trust
from tests.support.fake_node import HANG_UP, FakeCluster, FakeNode, Reply, make_status
from tests.support.programs import run_program


def node_credentials(path: Path, name: str, cluster: str = "demo", **options: float) -> Path:
    return authority().issue(path / f"{cluster}-{name}", f"raft://{cluster}/node/{name}", **options)


@pytest.fixture
def alice(tmp_path: Path) -> Path:
    return authority().issue(tmp_path / "alice", "raft://demo/client/alice?role=admin")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[FakeCluster]:
    with FakeCluster(credentials={i: node_credentials(tmp_path, f"n{i}") for i in (1, 2, 3)}) as nodes:
        yield nodes


def node_at(credentials: Path | None, *, rejects: Rejected | str = "") -> FakeNode:
    """Return a node that answers with its status."""

    def answer(_request: object) -> Reply:
        return wire.StatusResult(0, make_status(1, [], address=node.address))

    node = FakeNode(answer, credentials=credentials, rejects=rejects)
    return node


def refusal(endpoints: str, credentials: Path | None, token: str = "") -> NotAllowed:
    """Return the error of a client that is not admitted. It must come at once, not at the deadline."""
    began = time.monotonic()
    with (
        Client(endpoints, credentials=credentials, token=token, timeout=30.0) as client,
        pytest.raises(NotAllowed) as caught,
    ):
        client.get("k")
    assert time.monotonic() - began < 10.0
    return caught.value


def test_both_clients_read_write_and_follow_the_leader(cluster: FakeCluster, alice: Path) -> None:
    """The one protocol serves the blocking client, the asyncio one, and the fan-out to all nodes."""
    with Client(cluster.nodes[3].address, credentials=alice) as client:
        client.put("k", "v")
        assert [s.node_id for s in client.status()] == [1, 2, 3]

    async def read() -> bytes:
        async with AsyncClient(cluster.endpoints, credentials=alice) as other:
            found = await other.get("k")
            assert found is not None
            return found.value

    assert asyncio.run(read()) == b"v"


@pytest.mark.long
def test_a_forked_process_leaves_its_parents_connection_alone(cluster: FakeCluster, alice: Path) -> None:
    """A goodbye, or anything else that it sent there, would break the parent's encryption."""
    printed = run_program(
        cluster,
        f"""
        import os, sys
        from raftnode.client import Client

        client = Client(os.environ["ENDPOINTS"], credentials={str(alice)!r})
        print(client.incr("n"), flush=True)
        dials = []
        sys.addaudithook(lambda event, _: event == "socket.connect" and dials.append(event))
        if not (child := os.fork()):
            print(client.incr("n"), bool(dials), flush=True)
            client.close()
            os._exit(0)
        os.waitpid(child, 0)
        print(client.incr("n"), len(dials))
        client.close()
        """,
    )
    assert printed == ["1", "2 True", "3 0"]


def test_a_kept_connection_is_used_again(cluster: FakeCluster, alice: Path) -> None:
    """No bytes of TLS arrive unasked, which would make an idle connection look broken."""
    with Client(cluster.nodes[1].address, credentials=alice) as client:
        client.put("k", "v")
        before = cluster.nodes[1].connections
        for _ in range(5):
            client.get("k")
    assert cluster.nodes[1].connections == before


def test_a_token_is_sent_to_an_accepted_node_only(tmp_path: Path, alice: Path) -> None:
    """A client's certificate is of the same authority, but its owner must not collect tokens."""
    trust(tmp_path / "ci", [authority()])
    with (
        node_at(node_credentials(tmp_path, "n1")) as node,
        Client(node.address, credentials=tmp_path / "ci", token="s") as c,
    ):
        c.status()
        assert [hello.token for hello in node.hellos] == ["s"]
    impostor = authority().issue(tmp_path / "impostor", "raft://demo/client/eve?role=reader")
    (impostor / "client.crt").rename(impostor / "node.crt")
    (impostor / "client.key").rename(impostor / "node.key")
    with node_at(impostor) as node:
        error = refusal(node.address, tmp_path / "ci", "s")
        assert "client eve's, not a node's; if that is a gateway" in str(error)
        assert node.hellos == []


@pytest.fixture
def ci(tmp_path: Path) -> Path:
    """A token's directory, as `raftctl tls token` writes it."""
    trust(tmp_path / "ci", [authority()])
    (tmp_path / "ci" / "token").write_text("secret\n")
    (tmp_path / "ci" / "token").chmod(0o600)
    return tmp_path / "ci"


@pytest.mark.parametrize(("given", "sent"), [("", "secret"), ("own", "own")])
def test_both_clients_send_the_token_of_a_directory_unless_one_is_given(tmp_path: Path, ci: Path, given, sent) -> None:
    async def ask() -> None:
        async with AsyncClient(node.address, credentials=ci, token=given) as client:
            await client.status()

    with node_at(node_credentials(tmp_path, "n1")) as node:
        with Client(node.address, credentials=ci, token=given) as client:
            client.status()
        asyncio.run(ask())
        assert [hello.token for hello in node.hellos] == [sent, sent]


def test_a_directory_without_a_certificate_needs_a_private_token(ci: Path) -> None:
    (ci / "token").chmod(0o644)
    with pytest.raises(CredentialsError, match="chmod 600"):
        Client("127.0.0.1:1", credentials=ci)
    (ci / "token").unlink()
    with pytest.raises(CredentialsError, match=f"no token in {ci}/token"):
        Client("127.0.0.1:1", credentials=ci)


def test_an_answer_in_http_points_at_a_gateway_without_tls(alice: Path) -> None:
    protocol = ClientProtocol(ClusterGuard(trust=load_tls_config(alice)), "n1:2379")
    protocol.data_to_send()
    with pytest.raises(HttpEndpoint):
        protocol.receive_data(b"HTTP/1.1 400 Bad Request\r\n\r\n")


def test_a_token_without_credentials_is_refused() -> None:
    """It would be sent in the clear."""
    with pytest.raises(ValueError, match="needs credentials"):
        Client("127.0.0.1:1", token="s")


def test_a_client_with_a_certificate_sends_no_token(alice: Path) -> None:
    assert ClusterGuard(trust=load_tls_config(alice, "s")).hello().token == ""


def test_credentials_that_cannot_be_used_say_so_before_anything_is_dialed(alice: Path) -> None:
    (alice / "client.key").chmod(0o644)
    with pytest.raises(CredentialsError, match="chmod 600"):
        Client("127.0.0.1:1", credentials=alice)


@pytest.mark.parametrize(
    ("name", "options", "code", "says"),
    [
        ("demo-n1", {"ends_s": -15 * DAY, "begins_s": -20 * DAY}, REJECT_TLS_EXPIRED, "the clock here says"),
        ("demo-n1", {"begins_s": 600.0}, REJECT_TLS_NOT_YET, "is valid from"),
        ("other-n1", {}, REJECT_TLS_NAME, "for cluster other, not demo"),
    ],
)
def test_the_client_refuses_a_wrong_node(
    tmp_path: Path, alice: Path, name: str, options: dict[str, float], code: str, says: str
) -> None:
    """By dates and by cluster; the error has the reason, and which side refuses."""
    cluster, _, node_name = name.partition("-")
    with node_at(node_credentials(tmp_path, node_name, cluster, **options)) as node:
        error = refusal(node.address, alice)
    assert isinstance(error, NotTrusted)
    assert (error.denial.code, error.denial.by_node, error.denial.address) == (code, False, node.address)
    assert says in str(error)


def test_an_expired_node_is_accepted_for_some_days_with_a_warning(tmp_path: Path, alice: Path) -> None:
    """A cluster must not become unusable on a date."""
    warnings: list[str] = []
    trust = load_tls_config(alice)
    assert trust is not None
    trust.on_expired = warnings.append
    with node_at(node_credentials(tmp_path, "n1", begins_s=-20 * DAY, ends_s=-DAY)) as node:
        for _ in range(2):
            assert node.address in ask_all([node.address], wire.GetStatus(0), Deadline(5.0), trust=trust).answers
    (warning,) = warnings
    assert "n1" in warning
    assert "13 days" in warning


def test_other_authorities_are_refused_by_either_side(tmp_path: Path, alice: Path) -> None:
    """The error names the authorities, which is what the operator has to compare."""
    other = Authority.create("other CA")
    foreign = other.issue(tmp_path / "foreign", "raft://demo/node/n1")
    with node_at(foreign) as node:
        error = refusal(node.address, alice)
    assert isinstance(error, NotTrusted)
    assert (error.denial.code, error.denial.by_node) == (REJECT_TLS_CA, False)
    assert "demo CA" in str(error)
    # The new ca.crt beside the old certificate.
    stranger = other.issue(tmp_path / "bob", "raft://demo/client/bob?role=admin", trusted=[authority()])
    with node_at(node_credentials(tmp_path, "n1")) as node:
        error = refusal(node.address, stranger)
    assert isinstance(error, NotTrusted)
    assert (error.denial.code, error.denial.by_node) == (REJECT_TLS_CA, True)
    assert "other CA" in str(error)
    trust(stranger, [authority()])
    with node_at(node_credentials(tmp_path, "n1")) as node:
        error = refusal(node.address, stranger)
    assert "that is of other CA" in str(error)


def test_a_certificate_without_its_intermediate_is_refused_with_the_cause(tmp_path: Path) -> None:
    """Most tools write the two into separate files. With both in one, the client is admitted."""
    site = Authority.create("site CA", authority())
    bob = site.issue(tmp_path / "bob", "raft://demo/client/bob?role=admin", trusted=[authority()])
    whole = (bob / "client.crt").read_text()
    with node_at(node_credentials(tmp_path, "n1")) as node:
        with Client(node.address, credentials=bob) as client:
            assert client.status()
        (bob / "client.crt").write_text(whole[: whole.index("-----BEGIN", 1)])
        error = refusal(node.address, bob)
    assert f"if site CA is an intermediate CA, add its certificate to {bob}/client.crt" in str(error)


@pytest.mark.parametrize("node_has_it", [True, False])
def test_a_client_that_trusts_only_an_intermediate_ca_is_told_to_add_the_root(
    tmp_path: Path, node_has_it: bool
) -> None:
    site = Authority.create("site CA", authority())
    own = site.issue(tmp_path / "n1", "raft://demo/node/n1", trusted=[authority(), site][: 1 + node_has_it])
    with node_at(own) as node:
        error = refusal(node.address, site.issue(tmp_path / "bob", "raft://demo/client/bob?role=admin"))
    assert "has no root CA, only intermediate ones; add the certificate of demo CA" in str(error)


def test_a_certificate_for_servers_only_is_refused_with_the_cause(tmp_path: Path) -> None:
    """As web authorities make them now. The node's alert says only that it is unsupported."""
    use = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
    bob = authority().issue(tmp_path / "bob", "raft://demo/client/bob?role=admin", extensions=[use])
    with node_at(node_credentials(tmp_path, "n1")) as node:
        assert "whose extended key usage must have clientAuth" in str(refusal(node.address, bob))


def test_a_program_is_warned_before_its_certificate_ends(
    tmp_path: Path, cluster: FakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    """In the log, because it may run for months."""
    bob = authority().issue(tmp_path / "bob", "raft://demo/client/bob?role=admin", begins_s=-80 * DAY, ends_s=5 * DAY)
    with Client(cluster.endpoints, credentials=bob) as client:
        assert client.status()
    (warning,) = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert "the certificate of bob" in warning


def test_tls_on_one_side_only_is_no_timeout(tmp_path: Path, alice: Path) -> None:
    with node_at(None) as node:
        error = refusal(node.address, alice)
    assert isinstance(error, NotTrusted)
    assert error.denial.code == REJECT_TLS_PLAIN
    with node_at(node_credentials(tmp_path, "n1")) as node:
        error = refusal(node.address, None)
    assert isinstance(error, NotTrusted)
    assert error.denial.code == REJECT_TLS_REQUIRED


def test_a_refusal_wins_over_nodes_that_are_down_or_silent(tmp_path: Path, alice: Path) -> None:
    """The reason is known, and waiting for the others would hide it."""
    revoked = Rejected(REJECT_DENIED, "alice was revoked")
    with (
        node_at(node_credentials(tmp_path, "n1"), rejects=revoked) as node,
        socket.create_server(("127.0.0.1", 0)) as silent,
    ):
        down = "127.0.0.1:1"
        error = refusal(f"{down},127.0.0.1:{silent.getsockname()[1]},{node.address}", alice)
    assert not isinstance(error, NotTrusted)
    assert "alice was revoked" in str(error)


def test_an_answer_wins_over_a_refusal(cluster: FakeCluster, tmp_path: Path, alice: Path) -> None:
    """One node whose certificate is out of order does not stop clients that others admit."""
    with (
        node_at(node_credentials(tmp_path, "n9"), rejects=Rejected(REJECT_TLS_EXPIRED, "no")) as node,
        Client(f"{node.address},{cluster.endpoints}", credentials=alice) as client,
    ):
        client.put("k", "v")


def test_another_node_at_a_members_address_is_refused(cluster: FakeCluster, tmp_path: Path, alice: Path) -> None:
    """Each node may act for itself only: with n9's certificate nobody can pose as the leader."""
    with node_at(node_credentials(tmp_path, "n9")) as other:
        cluster.members[1] = wire.MemberStatus(2, "n2", other.address, "voter")
        cluster.leader = 2
        error = refusal(cluster.nodes[1].address, alice)
    assert isinstance(error, NotTrusted)
    assert (error.denial.code, error.denial.address) == (REJECT_TLS_NAME, other.address)
    assert "n9, but member n2" in str(error)


def test_a_missing_right_is_not_allowed_and_not_repeated(cluster: FakeCluster, alice: Path) -> None:
    denied = wire.Failed(0, wire.ErrorCode.DENIED, "alice may not write")
    cluster.interfere = lambda _node, request: denied if isinstance(request, wire.Write | wire.OpenSession) else None
    with Client(cluster.endpoints, credentials=alice) as client, pytest.raises(NotAllowed, match="may not write"):
        client.put("k", "v")
    assert cluster.count(wire.OpenSession) == 1


def test_a_write_whose_answer_was_lost_stays_unknown_when_its_caller_is_refused(
    cluster: FakeCluster, alice: Path
) -> None:
    """The refusal came after it: the first try may have been applied."""
    answers: Iterator[Reply] = iter([HANG_UP, wire.Failed(0, wire.ErrorCode.DENIED, "alice was revoked")])
    cluster.interfere = lambda _node, request: next(answers) if isinstance(request, wire.Write) else None
    with Client(cluster.endpoints, credentials=alice) as client, pytest.raises(OutcomeUnknown, match="revoked"):
        client.put("k", "v")


def test_the_handshake_begins_without_any_request_and_again_after_a_restart(alice: Path) -> None:
    """What was asked for goes out after the Welcome; before it there are the handshake's bytes only."""
    protocol = ClientProtocol(ClusterGuard(trust=load_tls_config(alice)), "a:1")
    first = protocol.data_to_send()
    assert first[0] == 0x16
    assert protocol.data_to_send() == b""
    protocol.restart()
    protocol.send(wire.GetStatus(0))
    assert protocol.data_to_send()[0] == 0x16


def test_a_renewed_certificate_is_used_for_the_next_connection(tmp_path: Path, alice: Path) -> None:
    """The program goes on; files that do not fit together yet leave the old ones in force."""
    trust = load_tls_config(alice)
    assert trust is not None
    before, serial = trust.credentials, trust.credentials.certificate.serial
    (alice / "client.crt").write_text("half a file")
    trust.refresh()
    assert trust.credentials is before
    authority().issue(alice, "raft://demo/client/alice?role=admin")
    trust.refresh()
    renewed = trust.credentials
    assert renewed.certificate.serial != serial
    trust.refresh()
    assert trust.credentials is renewed


def test_credentials_that_are_replaced_while_they_are_read_are_read_again(
    tmp_path: Path, alice: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Such as by `raftctl tls renew`, while a program starts."""
    new = authority().issue(tmp_path / "new", "raft://demo/client/alice?role=admin")
    shutil.copy(new / "client.crt", alice)

    def load(directory: Path) -> Credentials:
        try:
            return Credentials(directory)
        finally:
            shutil.copy(new / "client.key", alice)

    monkeypatch.setattr("raftnode.client.connections.tls.Credentials", load)
    assert TlsConfig(alice).credentials.certificate == Credentials(new).certificate
