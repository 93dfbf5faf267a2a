"""Resumed sessions: a ticket saves time, and never admits anybody whom a full handshake would refuse.

The client's `NodeStream` talks in memory to a node's `Security`, which a `TlsWatch` keeps up to date.
"""

import os
import ssl
import time
from pathlib import Path

import pytest

from raftnode.client.connections.tls import EXPIRY_GRACE_S, NodeStream, TlsConfig
from raftnode.client.errors import ConnectionDenied
from raftnode.wire.client import MemberStatus
from raftnode.wire.hello import REJECT_DENIED, REJECT_TLS_CA, REJECT_TLS_EXPIRED, REJECT_TLS_NAME, REJECT_TLS_REQUIRED
from raftnode.wire.tls import TlsError, TlsStream
from tests.daemon.tls_helpers import NODE, Running
from tests.support.certificates import DAY, Authority, authority, trust

ADDRESS = "n1:7001"
ALICE = "raft://demo/client/alice?role=reader"


def connect(client: TlsConfig, node: Running) -> TlsStream:
    """Return the node's side of a new connection, after data has passed in both directions."""
    assert node.security.credentials is not None
    dialing, accepting = NodeStream(client, ADDRESS), TlsStream(node.security.credentials.accepting)
    accepting.receive(dialing.protect(b"hello"))
    dialing.receive(accepting.data_to_send())
    assert accepting.receive(dialing.protect(b"")) == b"hello"
    assert dialing.receive(accepting.protect(b"welcome")) == b"welcome"
    return accepting


def resuming(directory: Path, node: Running) -> TlsConfig:
    """Return a client that has a ticket of the node."""
    client = TlsConfig(directory)
    assert [connect(client, node).is_resumed for _ in range(3)] == [False, False, True]
    return client


def ticket_of(client: TlsConfig) -> ssl.SSLSession | None:
    return client.credentials.tickets[ADDRESS]


def refusal(stream: TlsStream, node: Running) -> str:
    with pytest.raises(TlsError) as caught:
        node.security.identify(stream.certificate, "")
    return caught.value.code


@pytest.fixture
def alice(tmp_path: Path, node: Running) -> TlsConfig:
    return resuming(authority().issue(tmp_path / "alice", ALICE, ends_s=DAY), node)


def test_each_resumed_session_has_the_identity_of_its_full_handshake(
    tmp_path: Path, node: Running, alice: TlsConfig
) -> None:
    bob = resuming(authority().issue(tmp_path / "bob", "raft://demo/client/bob?role=admin"), node)
    for client in (alice, bob, alice):
        resumed, full = connect(client, node), connect(TlsConfig(client.credentials.directory), node)
        assert (resumed.is_resumed, full.is_resumed) == (True, False)
        assert node.security.identify(resumed.certificate, "") == node.security.identify(full.certificate, "")


def test_a_ticket_does_not_replace_a_token(tmp_path: Path, node: Running) -> None:
    trust(tmp_path / "anonymous", [authority()])
    assert refusal(connect(resuming(tmp_path / "anonymous", node), node), node) == REJECT_TLS_REQUIRED


def test_a_ticket_lasts_two_hours_and_its_use_does_not_renew_it(node: Running, alice: TlsConfig) -> None:
    ticket = ticket_of(alice)
    assert ticket is not None
    assert ticket.ticket_lifetime_hint == 7200
    assert connect(alice, node).is_resumed
    assert ticket_of(alice) is ticket


def test_a_node_sends_no_ticket_unless_it_is_asked(node: Running, alice: TlsConfig) -> None:
    assert node.security.credentials is not None
    for wants_ticket in (True, False):
        dialing = TlsStream(alice.credentials.dialing, wants_ticket=wants_ticket)
        accepting = TlsStream(node.security.credentials.accepting)
        accepting.receive(dialing.data_to_send())
        dialing.receive(accepting.data_to_send())
        accepting.receive(dialing.data_to_send())
        assert bool(accepting.data_to_send()) == wants_ticket


@pytest.mark.parametrize("by", ["name", "serial"])
@pytest.mark.parametrize("keeps_credentials", [False, True])
def test_a_ticket_does_not_outlive_a_revocation(
    node: Running, alice: TlsConfig, by: str, keeps_credentials: bool
) -> None:
    """If its new certificate is unusable, the node keeps its credentials and their tickets, but loads the list."""
    revoked = "alice" if by == "name" else alice.credentials.certificate.serial
    (node.files.directory / "access.toml").write_text(f'[[revoked]]\n{by} = "{revoked}"\n')
    if keeps_credentials:
        (node.files.directory / "node.crt").write_text("half a file")
    node.look()
    stream = connect(alice, node)
    assert stream.is_resumed == keeps_credentials
    assert refusal(stream, node) == REJECT_DENIED


def test_a_ticket_does_not_outlive_a_reload_and_the_client_gets_a_new_one(node: Running, alice: TlsConfig) -> None:
    """Even if no file has changed."""
    node.reload()
    assert [connect(alice, node).is_resumed for _ in range(3)] == [False, False, True]


def test_a_ticket_does_not_outlive_the_trust_in_its_authority(tmp_path: Path, node: Running) -> None:
    old, new = authority(), Authority.create("the next CA")
    new.issue(node.files.directory, NODE, trusted=[old, new])
    node.look()
    client = resuming(old.issue(tmp_path / "alice", ALICE, trusted=[old, new]), node)
    trust(node.files.directory, [new])
    node.look()
    with pytest.raises(TlsError, match="not trusted here") as caught:
        connect(client, node)
    assert caught.value.code == REJECT_TLS_CA


@pytest.mark.parametrize(("own_s", "authority_s"), [(DAY, 9 * DAY), (9 * DAY, DAY)])
def test_a_ticket_does_not_outlive_the_certificate_or_its_authority(
    tmp_path: Path, node: Running, own_s: float, authority_s: float
) -> None:
    signer = Authority.create("short CA", ends_s=authority_s)
    trust(node.files.directory, [authority(), signer])
    node.look()
    client = resuming(signer.issue(tmp_path / "alice", ALICE, ends_s=own_s, trusted=[authority()]), node)
    node.now += 2 * DAY
    stream = connect(client, node)
    assert stream.is_resumed
    assert refusal(stream, node) == REJECT_TLS_EXPIRED


def test_a_client_with_new_files_does_not_resume_its_old_identity(node: Running, alice: TlsConfig) -> None:
    directory = Path(alice.credentials.directory)
    authority().issue(directory, "raft://demo/client/carol")
    os.utime(directory / "client.crt", (0, 0))  # The file system's clock may not have moved since the first write.
    stream = connect(alice, node)
    assert node.security.identify(stream.certificate, "").identity.name == "carol"


def test_a_client_checks_the_nodes_dates_in_a_resumed_session(
    node: Running, alice: TlsConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(time, "time", lambda: node.now + 91 * DAY + EXPIRY_GRACE_S)
    with pytest.raises(ConnectionDenied) as caught:
        connect(alice, node)
    assert caught.value.code == REJECT_TLS_EXPIRED


def test_a_client_checks_the_nodes_name_in_a_resumed_session(node: Running, alice: TlsConfig) -> None:
    alice.learn([MemberStatus(2, "n2", ADDRESS, "voter")], 1)
    with pytest.raises(ConnectionDenied) as caught:
        connect(alice, node)
    assert caught.value.code == REJECT_TLS_NAME


def test_a_client_with_a_large_certificate_makes_full_handshakes(tmp_path: Path, node: Running) -> None:
    """An outdated ticket and the certificate together would exceed the limit of a handshake."""
    client = TlsConfig(authority().issue(tmp_path / "alice", ALICE, "https://example.org/" + "x" * 7000))
    for _ in range(2):
        connect(client, node)
    node.reload()
    assert connect(client, node).is_open
    assert ticket_of(client) is None
