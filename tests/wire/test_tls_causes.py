"""The error for a certificate from another CA names what it lacks."""

import re
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from raftnode.wire.tls import Credentials, CredentialsError, TlsError, TlsStream
from tests.support.certificates import Authority, authority
from tests.wire.handshake import shake_hands

NODE = "raft://demo/node/n1"
SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH


def why_unusable(directory: Path) -> str:
    with pytest.raises(CredentialsError) as caught:
        Credentials(directory).certificate  # noqa: B018
    return str(caught.value)


@pytest.mark.parametrize(
    ("uri", "has", "lacks"),
    [(NODE, SERVER, "clientAuth"), (NODE, CLIENT, "serverAuth"), ("raft://demo/client/a", SERVER, "clientAuth")],
)
def test_a_missing_extended_key_usage_is_named(tmp_path: Path, uri: str, has, lacks: str) -> None:
    why = why_unusable(authority().issue(tmp_path, uri, extensions=[x509.ExtendedKeyUsage([has])]))
    assert lacks in why
    assert "trust" not in why.replace(str(tmp_path), "")


def test_a_key_that_may_not_sign_is_named(tmp_path: Path) -> None:
    only_encipherment = x509.KeyUsage(False, False, True, False, False, False, False, False, False)
    assert "digitalSignature" in why_unusable(authority().issue(tmp_path, NODE, extensions=[only_encipherment]))


@pytest.mark.parametrize("uri", [NODE, "raft://demo/client/alice?role=reader"])
def test_a_ca_file_without_its_root_is_refused_with_the_name_of_the_root(tmp_path: Path, uri: str) -> None:
    """cert-manager and Vault deliver only the CA that signs."""
    site = Authority.create("site CA", Authority.create("company root"))
    assert re.search(r"ca\.crt has no root CA.*company root", why_unusable(site.issue(tmp_path, uri)))


def test_a_missing_root_is_also_named_beside_the_root_of_another_ca(tmp_path: Path) -> None:
    site = Authority.create("site CA", Authority.create("company root"))
    assert "lacks the root" in why_unusable(site.issue(tmp_path, NODE, trusted=[authority(), site]))


def test_a_ca_file_with_the_whole_chain_works(tmp_path: Path) -> None:
    site = Authority.create("site CA", authority())
    assert Credentials(site.issue(tmp_path, NODE, trusted=[site, authority()])).certificate.issuer == "site CA"


def test_only_an_unknown_issuer_is_called_untrusted(tmp_path: Path) -> None:
    stranger = Authority.create("other CA").issue(tmp_path / "stranger", NODE, trusted=[authority()])
    assert "was issued by other CA, which" in why_unusable(stranger)
    unknown = x509.UnrecognizedExtension(x509.ObjectIdentifier("2.5.29.37"), b"no list of usages")
    assert "does not trust" not in why_unusable(authority().issue(tmp_path / "flawed", NODE, extensions=[unknown]))


def test_the_side_that_refuses_names_the_usage_too(tmp_path: Path) -> None:
    node = Credentials(authority().issue(tmp_path / "n1", NODE))
    bob = authority().issue(tmp_path / "bob", "raft://demo/client/bob", extensions=[x509.ExtendedKeyUsage([SERVER])])
    with pytest.raises(TlsError, match="clientAuth"):
        shake_hands(TlsStream(Credentials(bob).dialing), TlsStream(node.accepting))
