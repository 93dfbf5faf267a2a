"""TLS as a filter: handshake, data and refusals between two streams in memory."""

import re
import resource
import ssl
import time
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest
from cryptography.hazmat.primitives import serialization

from raftnode.wire.tls import RECORDS_EMPTY_MAX, Context, Credentials, CredentialsError, TlsError, TlsStream
from tests.support.certificates import DAY, Authority, authority, trust
from tests.support.key_updates import key_updates
from tests.wire.handshake import shake_hands

NODE_URI = "raft://demo/node/n1"
ALICE = "raft://demo/client/alice?role=reader"


@pytest.fixture
def node(tmp_path: Path) -> Credentials:
    return Credentials(authority().issue(tmp_path / "n1", NODE_URI))


def test_both_sides_learn_who_the_other_is_and_exchange_bytes(tmp_path: Path, node: Credentials) -> None:
    client = Credentials(authority().issue(tmp_path / "alice", ALICE))
    dialing, accepting = TlsStream(client.dialing), TlsStream(node.accepting)
    accepting.receive(dialing.protect(b"before the handshake is over"))
    dialing.receive(accepting.data_to_send())
    assert accepting.receive(dialing.data_to_send()) == b"before the handshake is over"
    assert dialing.receive(accepting.protect(b"x" * 1_000_000)) == b"x" * 1_000_000
    assert accepting.certificate is not None
    assert accepting.certificate.identity.uri == ALICE
    assert dialing.certificate is not None
    assert dialing.certificate.identity.uri == NODE_URI
    assert accepting.receive(dialing.end()) == b""
    assert accepting.has_ended
    assert dialing.receive(accepting.end()) == b""
    assert dialing.has_ended


def test_a_handshake_may_arrive_byte_by_byte(node: Credentials) -> None:
    """Only its first byte says whether the node speaks TLS: 0 begins a frame, and stands in many places of a record."""
    dialing, accepting = TlsStream(node.dialing), TlsStream(node.accepting)
    accepting.receive(dialing.data_to_send())
    for byte in accepting.data_to_send():
        dialing.receive(bytes([byte]))
    assert dialing.is_open


def test_an_idle_connection_keeps_little_memory_whatever_it_has_carried(node: Credentials) -> None:
    """The library's buffers grow to the most that they ever held; ten thousand clients have one each."""
    dialing, accepting = TlsStream(node.dialing), TlsStream(node.accepting)
    shake_hands(dialing, accepting)
    before = _resident_bytes()
    streams = [(dialing, accepting)]
    for _ in range(20):
        streams.append((TlsStream(node.dialing), TlsStream(node.accepting)))
        shake_hands(*streams[-1])
    for one, other in streams:
        assert len(other.receive(one.protect(bytes(1024 * 1024)))) == 1024 * 1024
    assert (_resident_bytes() - before) / 40 < 100 * 1024


def _resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * resource.getpagesize()


def test_a_side_that_only_asks_for_new_keys_is_cut_off_soon(tmp_path: Path, node: Credentials) -> None:
    """A node did nothing else for 17 ms, and for seconds when hundreds did the same. A few are no fault."""
    dialing = Credentials(node.directory).dialing
    dialing.keylog_filename = str(tmp_path / "keys")
    client, accepting = TlsStream(dialing), TlsStream(node.accepting)
    shake_hands(client, accepting)
    updates = key_updates(tmp_path / "keys", RECORDS_EMPTY_MAX + 1)
    assert accepting.receive(updates[:-1]) == b""
    with pytest.raises(TlsError, match="more than 32 records without data"):
        accepting.receive(updates[-1:])


def test_only_so_many_certificates_are_checked(tmp_path: Path, node: Credentials) -> None:
    """A chain of 250 took 50 times as long as one, whoever showed it."""
    authorities = [authority()]
    for number in range(40):
        authorities.append(Authority.create(f"CA {number}", authorities[-1]))
    for length, is_served in ((3, True), (40, False)):
        chain = authorities[length].issue(tmp_path / str(length), ALICE, trusted=[authority()])
        dialing, accepting = TlsStream(Credentials(chain).dialing), TlsStream(node.accepting)
        with nullcontext() if is_served else pytest.raises(TlsError, match="more than 12288 bytes of certificates"):
            shake_hands(dialing, accepting)
        assert accepting.is_open == is_served


@pytest.mark.parametrize("size", [1, 100, 16 * 1024, 100_000])
def test_data_in_pieces_of_any_length_is_no_waste(node: Credentials, size: int) -> None:
    """Records that arrive byte by byte, or many at once, leave nothing in the count of what was no data."""
    dialing, accepting = TlsStream(node.dialing), TlsStream(node.accepting)
    shake_hands(dialing, accepting)
    sent = b"".join(dialing.protect(bytes(length)) for length in (1, 100, 16 * 1024, 50_000, *[6] * 1000))
    received = sum(len(accepting.receive(sent[at : at + size])) for at in range(0, len(sent), size))
    assert received == 1 + 100 + 16 * 1024 + 50_000 + 6000
    assert accepting._empty == 0


def test_a_client_without_a_certificate_gets_through_the_handshake(tmp_path: Path, node: Credentials) -> None:
    trust(tmp_path / "anonymous", [authority()])
    dialing, accepting = TlsStream(Credentials(tmp_path / "anonymous").dialing), TlsStream(node.accepting)
    shake_hands(dialing, accepting)
    assert accepting.is_open
    assert accepting.certificate is None


def test_only_who_knows_the_authority_is_shown_the_nodes_certificate(node: Credentials) -> None:
    """It names the cluster and the node. However the greeting comes, a stranger gets an alert and nothing else."""
    stranger = Context(ssl.PROTOCOL_TLS_CLIENT)
    stranger.check_hostname = False
    greeting = TlsStream(stranger).data_to_send()
    for said in (greeting, b"\x16\3\1\x40\0", greeting[:3] + b"\0\0"):
        for size in (1, 100, len(said)):
            accepting = TlsStream(node.accepting)
            *pieces, last = (said[at : at + size] for at in range(0, len(said), size))
            assert [accepting.receive(piece) + accepting.data_to_send() for piece in pieces] == [b""] * len(pieces)
            with pytest.raises(TlsError, match="does not know this cluster's CA"):
                accepting.receive(last)
            assert len(accepting.data_to_send()) == 7


def test_while_an_authority_is_replaced_one_in_common_is_enough(tmp_path: Path) -> None:
    """Both sides trust the same one then, and the new one comes to them one after the other."""
    old, new = Authority.create("old"), Authority.create("new")
    moved = Credentials(new.issue(tmp_path / "moved", NODE_URI, trusted=[new, old]))
    for number, trusted in enumerate(([old, new], [new])):
        other = Credentials(new.issue(tmp_path / str(number), ALICE, trusted=trusted))
        for dialing, accepting in ((moved, other), (other, moved)):
            streams = TlsStream(dialing.dialing), TlsStream(accepting.accepting)
            shake_hands(*streams)
            assert streams[1].is_open


def test_neither_side_trusts_another_authority(tmp_path: Path, node: Credentials) -> None:
    stranger = Authority.create("demo CA")
    for trusted in ([stranger], [authority()]):
        client = Credentials(stranger.issue(tmp_path / "stranger", ALICE, trusted=trusted))
        with pytest.raises(TlsError) as caught:
            shake_hands(TlsStream(client.dialing), TlsStream(node.accepting))
        assert caught.value.code == "tls_ca"


def test_a_node_without_its_intermediate_is_told_so(tmp_path: Path) -> None:
    """Before it starts: all others would refuse it."""
    place = Authority.create("site CA", authority()).issue(tmp_path, NODE_URI, trusted=[authority()])
    whole = (place / "node.crt").read_text()
    (place / "node.crt").write_text(whole[: whole.index("-----BEGIN", 1)])
    with pytest.raises(CredentialsError, match=r"site CA.*/node\.crt"):
        Credentials(place).certificate  # noqa: B018


def test_no_side_offers_to_take_compressed_certificates(node: Credentials) -> None:
    """The limit on a handshake counts bytes, and a long chain of one kind would be small."""
    greeting = TlsStream(node.dialing).data_to_send()
    found = _extensions(greeting)
    assert 43 in found  # supported_versions
    assert 27 not in found
    if ssl.OPENSSL_VERSION_INFO >= (3, 2):
        assert node.accepting.options & 1 << 33


def _extensions(greeting: bytes) -> list[int]:
    """Return the types of the extensions in a ClientHello (RFC 8446, section 4.1.2), which is one record."""
    at = 5 + 4 + 2 + 32
    for length_bytes in (1, 2, 1):  # session, ciphers, compression methods
        at += length_bytes + int.from_bytes(greeting[at : at + length_bytes])
    at += 2
    found = []
    while at < len(greeting):
        found.append(int.from_bytes(greeting[at : at + 2]))
        at += 4 + int.from_bytes(greeting[at + 2 : at + 4])
    return found


def test_the_dialing_side_learns_why_its_certificate_is_refused(tmp_path: Path, node: Credentials) -> None:
    client = Credentials(Authority.create("other").issue(tmp_path / "bob", ALICE, trusted=[authority()]))
    dialing, accepting = TlsStream(client.dialing), TlsStream(node.accepting)
    accepting.receive(dialing.data_to_send())
    dialing.receive(accepting.data_to_send())
    with pytest.raises(TlsError, match="is not trusted here"):
        accepting.receive(dialing.data_to_send())
    with pytest.raises(TlsError, match="does not trust this side's certificate") as caught:
        dialing.receive(accepting.data_to_send())
    assert caught.value.code == "tls_ca"


def test_dates_are_judged_in_words(tmp_path: Path) -> None:
    certificate = Credentials(authority().issue(tmp_path, ALICE, begins_s=0, ends_s=DAY)).certificate
    certificate.check_dates(certificate.not_before - 299)
    certificate.check_dates(certificate.not_after + 10, grace=11)
    with pytest.raises(TlsError, match=r"was valid until 20..-..-.. ..:..:..Z; the clock here says") as expired:
        certificate.check_dates(certificate.not_after + 1)
    with pytest.raises(TlsError, match="is valid from") as early:
        certificate.check_dates(certificate.not_before - 301)
    assert (expired.value.code, early.value.code) == ("tls_expired", "tls_not_yet")


@pytest.mark.parametrize("ends_s", [DAY, 40 * 365 * DAY])
def test_a_client_reads_its_own_dates_from_the_file(tmp_path: Path, ends_s: float) -> None:
    """Those that the nodes see, before and after 2050, from where on they are written in another way."""
    credentials = Credentials(authority().issue(tmp_path, ALICE, ends_s=ends_s))
    found, seen = credentials.dates, credentials.certificate
    assert found is not None
    assert (found.not_before, found.not_after, found.ends) == (seen.not_before, seen.not_after, seen.ends)


def test_an_authority_without_a_date_is_refused(tmp_path: Path) -> None:
    """OpenSSL takes it. The error names the file and the date."""
    directory = authority().issue(tmp_path, ALICE)
    der = ssl.PEM_cert_to_DER_cert((directory / "ca.crt").read_text())
    date = re.search(rb"\d{12}Z.\r(\d{12})Z", der, re.DOTALL)
    assert date is not None
    (directory / "ca.crt").write_text(ssl.DER_cert_to_PEM_cert(der.replace(date[1], b"369939021901")))
    with pytest.raises(
        CredentialsError, match=r"ca\.crt has a certificate that cannot be read: .* is not a valid date"
    ):
        Credentials(directory)


@pytest.mark.parametrize("is_direct", [True, False])
def test_a_certificate_ends_with_its_authority(tmp_path: Path, is_direct: bool) -> None:
    """Whoever stole the key of an authority could go on signing after its end. Also if another CA is between them."""
    ended = Authority.create("old CA", ends_s=-DAY)
    signer = ended if is_direct else Authority.create("site CA", parent=ended)
    certificate = Credentials(signer.issue(tmp_path / "a", ALICE, trusted=[ended])).certificate
    assert certificate.not_after > certificate.ends
    with pytest.raises(TlsError, match=f"{certificate.issuer}, the CA of certificate .* was valid until") as caught:
        certificate.check_dates(time.time())
    assert caught.value.code == "tls_expired"
    certificate.check_dates(time.time(), grace=2 * DAY)
    both = Credentials(authority().issue(tmp_path / "b", ALICE, trusted=[ended, authority()])).certificate
    both.check_dates(time.time())


@pytest.mark.parametrize(
    ("uris", "reason"),
    [((), "0 raft:// URIs"), ((ALICE, NODE_URI), "2 raft:// URIs"), (("raft://demo/client/a?role=x",), "unknown role")],
)
def test_a_certificate_that_names_nobody_cannot_be_used(tmp_path: Path, uris: tuple[str, ...], reason: str) -> None:
    with pytest.raises(CredentialsError, match=reason):
        Credentials(authority().issue(tmp_path, *uris, common_name="alice")).certificate  # noqa: B018


def test_a_key_with_a_password_is_refused_with_the_reason(tmp_path: Path) -> None:
    """Otherwise the TLS library would ask for the password at the terminal, and a daemon would wait forever."""
    key = authority().issue(tmp_path, ALICE) / "client.key"
    private = serialization.load_pem_private_key(key.read_bytes(), None)
    locked = serialization.BestAvailableEncryption(b"secret")
    key.write_bytes(private.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, locked))
    with pytest.raises(CredentialsError, match=r"client\.key is password-protected, and a program cannot ask for"):
        Credentials(tmp_path)


def test_files_that_do_not_fit_are_named(tmp_path: Path) -> None:
    authority().issue(tmp_path / "a", ALICE)
    authority().issue(tmp_path / "b", ALICE)
    key = tmp_path / "a" / "client.key"
    key.write_bytes((tmp_path / "b" / "client.key").read_bytes())
    with pytest.raises(CredentialsError, match=r"client\.key is not the key of .*client\.crt"):
        Credentials(tmp_path / "a")
    key.chmod(0o644)
    with pytest.raises(CredentialsError, match=r"can be read by others \(mode 0644\)"):
        Credentials(tmp_path / "a")
    key.unlink()
    with pytest.raises(CredentialsError, match=r"client\.key cannot be read: No such file"):
        Credentials(tmp_path / "a")
    (authority().issue(tmp_path / "n1", NODE_URI) / "node.crt").unlink()
    with pytest.raises(CredentialsError, match=r"node\.crt cannot be read: No such file"):
        Credentials(tmp_path / "n1")


def test_files_that_are_replaced_meanwhile_cannot_be_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A client that runs for long keeps its old ones then, and tries again."""
    directory = authority().issue(tmp_path / "n1", "raft://demo/node/n1")
    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", Mock(side_effect=FileNotFoundError(2, "No such file")))
    with pytest.raises(CredentialsError, match=r"node.key cannot be read: No such file"):
        Credentials(directory)


def test_a_certificate_that_python_cannot_decode_is_no_crash(tmp_path: Path) -> None:
    """OpenSSL accepts some texts that Python does not, and the file may change between the two."""
    credentials = Credentials(authority().issue(tmp_path, ALICE))
    (tmp_path / "client.crt").write_text("-----BEGIN CERTIFICATE-----\nA\n-----END CERTIFICATE-----\n")
    with pytest.raises(CredentialsError, match="is not a PEM file"):
        assert credentials.owner is None
