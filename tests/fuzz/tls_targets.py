"""What a stranger can send before anybody knows who it is: TLS, certificates' URIs, and the files about them."""

import contextlib
import shutil
import ssl
import warnings
from collections.abc import Callable
from pathlib import Path

from cryptography import x509

from raftctl.local.credentials import load_credentials
from raftnode.cli_common.errors import CommandError
from raftnode.config.access_file import AccessList
from raftnode.config.settings import SettingsError
from raftnode.wire.identity import Identity, parse_identity
from raftnode.wire.tls import Credentials, CredentialsError, TlsError, TlsStream, _der_dates, _der_uris
from tests.fuzz.target import Target
from tests.support.certificates import authority, trust

ALICE = Identity("demo", "client", "alice", ("reader", "writer"), (b"a/", b"b c\xff"))
ACCESS = b"""[[token]]
name = "ci"
sha256 = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
roles = ["writer"]
prefixes = ["ci/", "a%20b"]
until = 2027-03-01T00:00:00Z
[[revoked]]
serial = "7EAC04F1"
[[revoked]]
name = "billing"
"""


def tls_targets(directory: Path) -> list[Target]:
    """Return every target of this room. The files are in `directory`."""
    node = Credentials(authority().issue(directory / "n1", "raft://demo/node/n1"))
    client = Credentials(authority().issue(directory / "alice", ALICE.uri))
    broken, copy, token = (directory / name for name in ("broken", "copy", "with a token"))
    broken.mkdir()
    shutil.copytree(directory / "alice", copy)
    trust(token, [authority()])
    (token / "token").touch(0o600)
    first = TlsStream(client.dialing).data_to_send()
    accepting = TlsStream(node.accepting)
    accepting.receive(first)
    reply = accepting.data_to_send()

    def accept(data: bytes) -> None:
        _receive(TlsStream(node.accepting), data)

    def accept_second_flight(data: bytes) -> None:
        dialing, accepting = TlsStream(client.dialing), TlsStream(node.accepting)
        accepting.receive(dialing.data_to_send())
        dialing.receive(accepting.data_to_send())
        flight = dialing.data_to_send()
        _receive(accepting, flight[: data[0] * 8 if data else 0] + data)
        assert accepting.certificate is None or accepting.certificate.identity == ALICE

    def load_authorities(data: bytes) -> None:
        (broken / "ca.crt").write_bytes(data)
        with contextlib.suppress(CredentialsError):
            Credentials(broken)

    def load_certificate(data: bytes) -> None:
        (copy / "client.crt").write_bytes(data)
        with contextlib.suppress(CredentialsError):
            found = Credentials(copy)
            seen = found.certificate
            assert found.owner == seen.identity
            assert found.dates is None or found.dates.not_after == seen.not_after

    def load_token(data: bytes) -> None:
        (token / "token").write_bytes(data)
        with contextlib.suppress(CommandError):
            load_credentials(str(token))

    return [
        Target("TLS, to a node", [first, b"GET / HTTP/1.1\r\n\r\n", b"SSH-2.0-x\r\n"], accept),
        Target("TLS, to a node that has answered", [reply, b"\x20" + first], accept_second_flight),
        Target("TLS, to a client", [reply, b"\0\0\0\7"], lambda data: _receive(TlsStream(client.dialing), data)),
        Target("the URI of a certificate", [ALICE.uri.encode(), b"raft://demo/node/n1"], _parse),
        Target("access.toml", [ACCESS], _access(directory / "access.toml")),
        Target("ca.crt", [(directory / "n1" / "ca.crt").read_bytes()], load_authorities),
        Target("client.crt", [(copy / "client.crt").read_bytes()], load_certificate),
        Target("a certificate's DER", [ssl.PEM_cert_to_DER_cert((copy / "client.crt").read_text())], _walk),
        Target("a token's file", [b"c2VjcmV0\n"], load_token),
    ]


def _receive(stream: TlsStream, data: bytes) -> None:
    """Feed a stream in pieces: it gives no plain byte to a side that has proved nothing."""
    with contextlib.suppress(TlsError):
        for start in range(0, len(data), 100):
            assert stream.receive(data[start : start + 100]) == b""
            stream.data_to_send()


def _walk(der: bytes) -> None:
    """Only ValueError is raised, and a certificate that `cryptography` can read gives the same result."""
    try:
        found = _der_uris(der), _der_dates(der)
    except ValueError:
        found = None
    try:
        with warnings.catch_warnings(action="ignore"):
            certificate = x509.load_der_x509_certificate(der)
            names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        dates = certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp()
    except (
        ValueError,
        x509.InvalidVersion,
        x509.ExtensionNotFound,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
    ):
        return
    uris = [
        uri.encode().decode("ascii", "replace") for uri in names.get_values_for_type(x509.UniformResourceIdentifier)
    ]
    assert found == ([uri for uri in uris if uri.startswith("raft://")], dates)


def _parse(data: bytes) -> None:
    with contextlib.suppress(ValueError):
        identity = parse_identity(data.decode("latin-1"))
        assert parse_identity(identity.uri) == identity


def _access(path: Path) -> Callable[[bytes], None]:
    def run(data: bytes) -> None:
        path.write_bytes(data)
        with contextlib.suppress(SettingsError):
            access = AccessList.load(path)
            assert access.find("a guess", "demo") is None

    return run
