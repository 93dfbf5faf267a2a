"""The gateway's files for TLS. A node's `Security` decides who is admitted, so both follow the same rules."""

import ssl
from pathlib import Path
from typing import Final

from raftnode.config.access_file import ACCESS_FILE, AccessList
from raftnode.config.settings import SettingsError
from raftnode.daemon.log import LogWriter
from raftnode.daemon.tls.files import UnusableFiles, stamp_of
from raftnode.daemon.tls.security import Security
from raftnode.wire.gateway import GATEWAY_SUFFIX, gateway_identity
from raftnode.wire.identity import CLIENT
from raftnode.wire.tls import CA_FILE, Context, Credentials, CredentialsError

_FILES: Final = (CA_FILE, "client.crt", "client.key", ACCESS_FILE)

SESSIONS_MAX: Final = 32
"""With more cached sessions, the listener gets a new context.

OpenSSL caches up to 20,480 sessions of TLS 1.2, with 10 KB each, and Python can neither limit nor empty that cache.
"""


class GatewayTls:
    """The certificate that the gateway shows, and the CAs, tokens and revocations for its clients."""

    def __init__(self, directory: Path, log: LogWriter) -> None:
        """Load the files. Raises UnusableFiles."""
        self._directory, self._log = directory, log
        self._stamp = self._read_stamp()
        credentials, access = self._load()
        self.context = credentials.accepting
        self.security = Security(credentials.certificate.identity.cluster)
        self.security.credentials, self.security.access = credentials, access

    @property
    def labels(self) -> tuple[str, str, str, str]:
        """The cluster's name, the serial numbers of the certificate and of the CAs, and the SHA-256 of access.toml."""
        credentials = self.security.credentials
        assert credentials is not None
        trusted = " ".join(authority.serial for authority in credentials.trusted)
        own = credentials.certificate
        return own.identity.cluster, own.serial, trusted, self.security.access.digest

    def reload(self) -> None:
        """Load the files again if they have changed. If they are unusable, the former ones stay in use."""
        stamp = self._read_stamp()
        has_changed, self._stamp = stamp != self._stamp, stamp
        if not has_changed and self.context.session_stats()["number"] <= SESSIONS_MAX:
            return
        try:
            credentials, access = self._load()
        except UnusableFiles as error:
            if has_changed:
                self._log.line("error", "gateway.tls_not_reloaded", reason=str(error.__context__ or error))
            return
        trusted = set(credentials.accepting.get_ca_certs(binary_form=True))
        if not trusted.issuperset(self.context.get_ca_certs(binary_form=True)):
            self.security.trust += 1
        self.context, self.security.credentials, self.security.access = credentials.accepting, credentials, access
        if has_changed:
            self._log.line("info", "gateway.tls_reloaded", until=self.security.until)

    def _read_stamp(self) -> list[object]:
        return [stamp_of(self._directory / name) for name in _FILES]

    def _load(self) -> tuple[Credentials, AccessList]:
        try:
            credentials = Credentials(self._directory)
            if credentials.is_anonymous or credentials.certificate.identity.kind != CLIENT:
                raise CredentialsError("it needs its own client.crt and client.key, and never uses a node's key")
            owner = credentials.certificate.identity
            if owner != gateway_identity(owner.cluster, owner.name.removesuffix(GATEWAY_SUFFIX)):
                raise CredentialsError(f"this is the certificate of {owner}, not of a writer NODE-gateway for all keys")
            access = AccessList.load(self._directory / ACCESS_FILE)
        except (CredentialsError, SettingsError, OSError) as error:
            raise UnusableFiles(
                f"the gateway cannot use the files in {self._directory}",
                str(error),
                "give --credentials the gateway's own directory, which `raftctl tls gateway NODE` makes",
            ) from error
        _adapt_to_etcd_clients(credentials.accepting)
        return credentials, access


def _adapt_to_etcd_clients(context: Context) -> None:
    # They send the host's name in the handshake, not the mark of a CA.
    context.marks = ()
    # HTTP/1.1 comes first, because a client that offers both wants JSON.
    context.set_alpn_protocols(["http/1.1", "h2"])
    # etcd's Go client 3.5.0 to 3.5.7 offers at most TLS 1.2. A ticket would undo the forward secrecy of these ciphers.
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("ECDHE+AESGCM:ECDHE+CHACHA20")
    context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
