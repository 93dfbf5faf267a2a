"""Makes and reads certificates. Only this module imports `cryptography`."""

import datetime
import ipaddress
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from raftnode.wire import pem
from raftnode.wire.address import is_loopback
from raftnode.wire.identity import BACKDATED_S, NODE, Identity, format_serial
from raftnode.wire.tls import Certificate

CA_DAYS: Final = 3650
BACKDATED: Final = datetime.timedelta(seconds=BACKDATED_S)


class Pair(NamedTuple):
    """A certificate and its private key, as PEM."""

    certificate: bytes
    key: bytes


class Signer:
    """An authority that can issue certificates: its private key, and the certificate that belongs to it."""

    def __init__(self, bundle: bytes, key: bytes) -> None:
        """Find the key's certificate in `bundle`. Raises ValueError if it is missing or a file cannot be used."""
        private = serialization.load_pem_private_key(pem.private_key(key.decode("ascii", "replace")).encode(), None)
        if not isinstance(private, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey):
            raise ValueError("the key is not one of EC, RSA or Ed25519")
        self._key = private
        public = private.public_key()
        found = [c for c in _load(bundle) if c.public_key() == public]
        if not found:
            raise ValueError("the key belongs to none of the certificates")
        self._certificate = found[0]

    @property
    def certificate(self) -> Certificate:
        """The authority's own certificate."""
        return _describe(self._certificate)

    @property
    def pem(self) -> bytes:
        """The authority's own certificate as PEM."""
        return _pem(self._certificate)

    @property
    def _key_identifier(self) -> x509.AuthorityKeyIdentifier:
        """The authority's key identifier, which OpenSSL compares. It is not always the SHA-1 of the key."""
        try:
            own = self._certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        except x509.ExtensionNotFound:
            return x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own)

    def issue(self, identity: Identity, days: int, *hosts: str) -> Pair:
        """Return a new certificate and key. It names `hosts`, and expires after `days` or with the CA.

        A client with hosts is a gateway, and may also accept connections. On loopback it also gets the name
        `localhost`, which the clients for Node.js need.
        """
        if identity.kind != NODE and "localhost" not in hosts and any(is_loopback(host.strip("[]")) for host in hosts):
            hosts = (*hosts, "localhost")
        uris = [x509.UniformResourceIdentifier(uri) for uri in (identity.uri, identity.read_uri) if uri]
        names = [*uris, *(name for host in hosts for name in _host_names(host))]
        key = ec.generate_private_key(ec.SECP256R1())
        uses = [ExtendedKeyUsageOID.CLIENT_AUTH]
        if identity.kind == NODE or hosts:
            uses.append(ExtendedKeyUsageOID.SERVER_AUTH)
        certificate = (
            _builder(identity.cluster, identity.name, key, days, self._certificate)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(self._key_identifier, critical=False)
            .sign(self._key, None if isinstance(self._key, ed25519.Ed25519PrivateKey) else hashes.SHA256())
        )
        return Pair(_pem(certificate), _key_pem(key))


def _host_names(host: str) -> list[x509.GeneralName]:
    """Return the alternative name that TLS clients compare with the host that they dialed."""
    try:
        return [x509.IPAddress(ipaddress.ip_address(host.strip("[]").partition("%")[0]))]
    except ValueError:
        return [x509.DNSName(host.rstrip("."))] if host and host.isascii() else []


def make_authority(cluster: str) -> Pair:
    """Return the certificate and key of a new authority for a cluster."""
    key = ec.generate_private_key(ec.SECP256R1())
    # Each authority has a different name, so that people can distinguish an old and a new one.
    name = f"CA {datetime.datetime.now(datetime.UTC):%Y-%m-%d} {x509.random_serial_number() % 16**6:06X}"
    certificate = (
        _builder(cluster, name, key, CA_DAYS, None)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .sign(key, hashes.SHA256())
    )
    return Pair(_pem(certificate), _key_pem(key))


def read_certificates(file: bytes) -> list[Certificate]:
    """Return the contents of the certificates in a file. Raises ValueError if there is none, or one is broken."""
    return [_describe(certificate) for certificate in _load(file)]


def hosts_of(file: bytes) -> list[str]:
    """Return the hosts that the certificate of a node or a gateway names."""
    names = _load(file)[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return [str(name.value) for name in names if isinstance(name, x509.DNSName | x509.IPAddress)]


def cluster_of(file: bytes) -> str:
    """Return the name of the cluster that an authority is for; "" if it was made by another program."""
    (certificate, *_) = _load(file)
    names = certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    return str(names[0].value) if names else ""


def subjects_of(file: bytes) -> list[str]:
    """Return the names of the authorities in a file, in the form of `Certificate.issuer`."""
    return [", ".join(str(part.value) for part in certificate.subject) for certificate in _load(file)]


def _load(file: bytes) -> list[x509.Certificate]:
    """Return the certificates in a file. Raises ValueError if it has none, or a broken one."""
    return x509.load_pem_x509_certificates("".join(pem.certificates(file.decode("ascii", "replace"))).encode())


def _builder(
    organization: str, name: str, key: ec.EllipticCurvePrivateKey, days: int, issuer: x509.Certificate | None
) -> x509.CertificateBuilder:
    subject = x509.Name(
        [x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization), x509.NameAttribute(NameOID.COMMON_NAME, name)]
    )
    now = datetime.datetime.now(datetime.UTC)
    begin, end = now - BACKDATED, now + datetime.timedelta(days=days)
    if issuer is not None:
        begin, end = max(begin, issuer.not_valid_before_utc), min(end, issuer.not_valid_after_utc)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if issuer is None else issuer.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _describe(certificate: x509.Certificate) -> Certificate:
    """Return the same description as `TlsStream.certificate`."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        uris = tuple(names.get_values_for_type(x509.UniformResourceIdentifier))
        has_hosts = any(isinstance(name, x509.DNSName | x509.IPAddress) for name in names)
    except x509.ExtensionNotFound:
        uris, has_hosts = (), False
    return Certificate(
        uris,
        ", ".join(str(part.value) for part in certificate.issuer),
        format_serial(certificate.serial_number),
        certificate.not_valid_before_utc.timestamp(),
        certificate.not_valid_after_utc.timestamp(),
        has_hosts=has_hosts,
    )


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
