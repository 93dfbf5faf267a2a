"""Certificates and keys as other programs and people write them into files."""

import os
import re
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest

from raftnode.wire.tls import Credentials, CredentialsError, TlsStream
from tests.support.certificates import Authority, authority
from tests.wire.handshake import shake_hands

FILES = ("ca.crt", "node.crt", "node.key")


@pytest.fixture
def intermediate() -> Authority:
    """An authority between the root that all trust and the owners of certificates."""
    return Authority.create("intermediate CA", authority())


@pytest.fixture
def node(tmp_path: Path, intermediate: Authority) -> Path:
    """Credentials with a chain of two certificates, and two authorities."""
    return intermediate.issue(tmp_path / "n1", "raft://demo/node/n1", trusted=[authority(), Authority.create("old CA")])


def with_mark(text: bytes) -> bytes:
    """As Notepad saves it."""
    return b"\xef\xbb\xbf" + text.replace(b"\n", b"\r\n")


def with_marks_inside(text: bytes) -> bytes:
    """As `cat` joins files with byte order marks."""
    return re.sub(b"(?m)^-----BEGIN", b"\xef\xbb\xbf-----BEGIN", text)


def with_comments(text: bytes) -> bytes:
    """The name of the owner before it, in ISO 8859-1."""
    return b"Z\xfcrich, f\xfcr n1\n" + text


def joined(text: bytes) -> bytes:
    """As `cat` joins files without a line end."""
    return text.replace(b"-----\n-----", b"----------").rstrip()


def indented(text: bytes) -> bytes:
    """As it stands in a YAML file."""
    return re.sub(b"(?m)^", b"    ", text)


@pytest.mark.parametrize("change", [with_mark, with_marks_inside, with_comments, joined, indented])
def test_a_file_is_read_whatever_stands_around_its_blocks(node: Path, change: Callable[[bytes], bytes]) -> None:
    """The whole chain is shown, and every authority is trusted."""
    for name in FILES:
        (node / name).write_bytes(change((node / name).read_bytes()))
    credentials = Credentials(node)
    assert len(credentials.trusted) == 2
    assert credentials.owner == credentials.certificate.identity


def test_the_owners_certificate_may_stand_anywhere_in_its_chain(tmp_path: Path, intermediate: Authority) -> None:
    """Also where the intermediate authority has another kind of key."""
    for number, kind in enumerate(("ec", "ed25519", "rsa")):
        place = intermediate.issue(tmp_path / str(number), "raft://demo/client/alice", key=kind, trusted=[authority()])
        text = (place / "client.crt").read_text()
        end = text.index("-----BEGIN", 1)
        (place / "client.crt").write_text(text[end:] + text[:end])
        credentials = Credentials(place)
        assert credentials.owner is not None
        assert credentials.owner.name == credentials.certificate.identity.name == "alice"


def test_a_certificate_that_was_cut_off_is_never_left_out(node: Path) -> None:
    """Somebody may be copying the file: half of the authorities would refuse half of the nodes."""
    for name in ("ca.crt", "node.crt"):
        whole = (node / name).read_bytes()
        for end in (-40, whole.rindex(b"-----BEGIN") + 9):
            (node / name).write_bytes(whole[:end])
            with pytest.raises(CredentialsError, match=rf"{name} cannot be used: it has an incomplete certificate"):
                Credentials(node)
        (node / name).write_bytes(whole)


def test_only_certificates_count(node: Path) -> None:
    """A request may stand beside them, and a line of dashes at the end."""
    request = "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n"
    for name in ("ca.crt", "node.crt"):
        (node / name).write_text(request + (node / name).read_text() + "----------")
    assert Credentials(node).certificate


def test_another_form_is_named(node: Path) -> None:
    """Windows exports certificates as DER, and PowerShell writes UTF-16."""
    text = (node / "ca.crt").read_text()
    der = ssl.PEM_cert_to_DER_cert(text[: text.index("-----BEGIN", 1)])
    for data, form in ((der, "DER"), (text.encode("utf-16"), "UTF-16")):
        (node / "ca.crt").write_bytes(data)
        with pytest.raises(CredentialsError, match=rf"ca.crt must be PEM text, not {form}"):
            Credentials(node)


def test_without_files_in_memory_the_right_form_is_named(node: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Some builds of Python make them in another way, and some containers lack the place for that."""
    (node / "node.crt").write_bytes(with_mark((node / "node.crt").read_bytes()))
    monkeypatch.delattr(os, "memfd_create", raising=False)
    assert Credentials(node).certificate
    monkeypatch.setattr("raftnode.wire.files.SHARED_MEMORY", str(node / "missing"))
    with pytest.raises(CredentialsError, match="each block must begin on a new line"):
        Credentials(node)


def test_a_wrong_key_is_named_although_no_copy_can_be_made(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As on macOS."""
    place, other = (authority().issue(tmp_path / name, "raft://demo/node/n1") for name in ("n1", "other"))
    (place / "node.key").write_bytes((other / "node.key").read_bytes())
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr("raftnode.wire.files.SHARED_MEMORY", str(tmp_path / "missing"))
    with pytest.raises(CredentialsError, match="is not the key of"):
        Credentials(place)


def test_a_key_after_its_parameters_is_found(tmp_path: Path) -> None:
    """As `openssl ecparam -genkey` writes it."""
    place = authority().issue(tmp_path / "n1", "raft://demo/node/n1")
    key = place / "node.key"
    key.write_text("-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n" + key.read_text())
    dialing, accepting = TlsStream(Credentials(place).dialing), TlsStream(Credentials(place).accepting)
    shake_hands(dialing, accepting)
    assert accepting.is_open
