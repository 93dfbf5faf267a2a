"""Certificates for tests, good and bad ones: made with `cryptography`, without any of the project's own code."""

import datetime
import os
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import NameOID

NO_TEXT = x509.UnrecognizedExtension(
    x509.ObjectIdentifier("1.3.6.1.5.5.7.1.1"), bytes.fromhex("3010300e06082b060105050730018602fffe")
)
"""For `Authority.issue()`: a harmless extension with an address whose bytes are no text."""

Key = ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey
DAY = 86400.0


def new_key(kind: str = "ec") -> Key:
    """Return a new private key: "ec", "ed25519" or "rsa"."""
    if kind == "rsa":
        return rsa.generate_private_key(65537, 2048)
    return ed25519.Ed25519PrivateKey.generate() if kind == "ed25519" else ec.generate_private_key(ec.SECP256R1())


@dataclass(frozen=True)
class Authority:
    """A CA. `chain` has the certificates between it and the root that others trust."""

    certificate: x509.Certificate
    key: Key
    chain: tuple[x509.Certificate, ...] = ()

    @classmethod
    def create(cls, name: str = "demo CA", parent: Authority | None = None, ends_s: float = 3650 * DAY) -> Authority:
        """Make a CA that ends in `ends_s` seconds; with a `parent`, one that the parent has signed."""
        key = new_key()
        certificate = _sign(parent, key, name, (), -100 * DAY, ends_s, is_authority=True)
        return cls(certificate, key, () if parent is None else (certificate, *parent.chain))

    def issue(
        self,
        directory: Path,
        *uris: str,
        common_name: str = "",
        begins_s: float = -3600.0,
        ends_s: float = 90 * DAY,
        key: str = "ec",
        trusted: Sequence[Authority] | None = None,
        extensions: Sequence[x509.ExtensionType] = (),
        hosts: Sequence[str] = (),
    ) -> Path:
        """Write a set of credentials that is valid from `begins_s` to `ends_s`, in seconds from now; return its place.

        The first URI decides whether it is a node's or a client's. `trusted`: whom the owner trusts; None: this CA.
        """
        directory.mkdir(parents=True, exist_ok=True)
        kind = "node" if uris and "/node/" in uris[0] else "client"
        private = new_key(key)
        certificate = _sign(self, private, common_name, uris, begins_s, ends_s, extensions, hosts=hosts)
        chain = b"".join(c.public_bytes(serialization.Encoding.PEM) for c in (certificate, *self.chain))
        (directory / f"{kind}.crt").write_bytes(chain)
        (directory / f"{kind}.key").touch(0o600)
        (directory / f"{kind}.key").write_bytes(
            private.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            )
        )
        trust(directory, trusted or [self])
        os.chmod(directory, 0o700)
        return directory


def trust(directory: Path, authorities: Sequence[Authority]) -> None:
    """Write the certificates of those whom the owner of `directory` trusts."""
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "ca.crt").write_bytes(
        b"".join(a.certificate.public_bytes(serialization.Encoding.PEM) for a in authorities)
    )


@cache
def authority() -> Authority:
    """Return the one CA of this test process that most tests use."""
    return Authority.create()


def _sign(
    parent: Authority | None,
    key: Key,
    name: str,
    uris: Sequence[str],
    begins_s: float,
    ends_s: float,
    extensions: Sequence[x509.ExtensionType] = (),
    *,
    is_authority: bool = False,
    hosts: Sequence[str] = (),
) -> x509.Certificate:
    now = datetime.datetime.now(datetime.UTC)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)] if name else [])
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if parent is None else parent.certificate.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now + datetime.timedelta(seconds=begins_s))
        .not_valid_after(now + datetime.timedelta(seconds=ends_s))
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
    )
    if uris:
        names = x509.SubjectAlternativeName([*map(x509.UniformResourceIdentifier, uris), *map(x509.DNSName, hosts)])
        builder = builder.add_extension(names, critical=not name)
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    signer = key if parent is None else parent.key
    return builder.sign(signer, None if isinstance(signer, ed25519.Ed25519PrivateKey) else hashes.SHA256())
