"""The gateway's files for TLS. A node's `Security` decides who is admitted, so both follow the same rules."""

import ssl
import time
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Final

from raftnode.daemon.log import LogWriter
from raftnode.daemon.tls.files import CredentialFiles, UnusableFiles
from raftnode.daemon.tls.loader import Loader
from raftnode.daemon.tls.security import Security
from raftnode.wire.client import MemberStatus
from raftnode.wire.gateway import node_of_gateway
from raftnode.wire.identity import CLIENT
from raftnode.wire.tls import Certificate, Context, Credentials, CredentialsError

SESSIONS_MAX: Final = 32
"""With more cached sessions, the listener gets a new context.

OpenSSL caches up to 20,480 sessions of TLS 1.2, with 10 KB each, and Python can neither limit nor empty that cache.
"""


class GatewayTls:
    """The certificate that the gateway shows, and the CAs, tokens and revocations for its clients."""

    def __init__(self, directory: Path, log: LogWriter) -> None:
        """Load the files. Raises UnusableFiles."""
        files = gateway_files(directory)
        credentials = files.load_credentials()
        self.security = Security(credentials.certificate.identity.cluster)
        self.security.credentials, self.security.access = credentials, files.load_access()
        self.on_revoked: Callable[[], None] = lambda: None
        """Called when the members' list has grown, or the members have changed."""
        self._log = log
        self._loader = Loader(self.security, files, time.time, self._log_failure)

    @property
    def credentials(self) -> Credentials:
        """The credentials that were loaded last."""
        assert self.security.credentials is not None
        return self.security.credentials

    @property
    def context(self) -> Context:
        """The context for new connections."""
        return self.credentials.accepting

    @property
    def certificates(self) -> tuple[Certificate, ...]:
        """The gateway's certificate, and those of the CAs that it trusts."""
        return self.credentials.certificate, *self.credentials.trusted

    @property
    def labels(self) -> dict[str, str]:
        """The labels of TLS_METRIC."""
        revocations = self.security.revocation_status
        return {
            "cluster": self.credentials.certificate.identity.cluster,
            "serial": self.credentials.certificate.serial,
            "trusted": " ".join(authority.serial for authority in self.credentials.trusted),
            "access": self.security.access.digest,
            "shared": revocations.shared,
            "revocations": revocations.enforced,
            "tokens": revocations.tokens,
        }

    def revoke(self, revocations: Collection[str]) -> None:
        """Add to the members' list."""
        if not self.security.shared.issuperset(revocations):
            self.security.shared = self.security.shared.union(revocations)
            self._log.line("info", "gateway.revocations_fetched", count=len(self.security.shared))
            self.on_revoked()

    def admit_gateways_of(self, members: Iterable[MemberStatus]) -> None:
        """Refuse the certificates of all other gateways, as the nodes do."""
        if (names := frozenset(member.name for member in members)) != self.security.members:
            self.security.members = names
            self.on_revoked()

    def reload(self) -> None:
        """Load the files again if they have changed. If they are unusable, the former ones stay in use."""
        before = self._loader.in_force
        if self._loader.is_due() or self.context.session_stats()["number"] > SESSIONS_MAX:
            self._loader.load()
        if self._loader.in_force != before:
            self._log.line("info", "gateway.tls_reloaded", until=self.security.until)

    def _log_failure(self, reason: str) -> None:
        self._log.line("error", "gateway.tls_not_reloaded", reason=reason)


def gateway_files(directory: Path) -> CredentialFiles:
    """Return the TLS files of a gateway, without loading them."""
    return _GatewayFiles(directory, "client.crt", "client.key")


class _GatewayFiles(CredentialFiles):
    def load_credentials(self) -> Credentials:
        try:
            credentials = Credentials(self.directory)
            if credentials.is_anonymous or credentials.certificate.identity.kind != CLIENT:
                raise CredentialsError("it needs its own client.crt and client.key, and never uses a node's key")
            if not node_of_gateway(owner := credentials.certificate.identity):
                raise CredentialsError(f"this is the certificate of {owner}, not of a writer NODE-gateway for all keys")
        except (CredentialsError, OSError) as error:
            raise self.unusable(str(error)) from error
        _adapt_to_etcd_clients(credentials.accepting)
        return credentials

    def unusable(self, reason: str, next_step: str = "") -> UnusableFiles:
        return UnusableFiles(
            f"the gateway cannot use the files in {self.directory}",
            reason,
            next_step or "give --credentials the gateway's own directory, which `raftctl tls gateway NODE` makes",
        )


def _adapt_to_etcd_clients(context: Context) -> None:
    # They send the host's name in the handshake, not the mark of a CA.
    context.marks = ()
    # HTTP/1.1 comes first, because a client that offers both wants JSON.
    context.set_alpn_protocols(["http/1.1", "h2"])
    # etcd's Go client 3.5.0 to 3.5.7 offers at most TLS 1.2. A ticket would undo the forward secrecy of these ciphers.
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("ECDHE+AESGCM:ECDHE+CHACHA20")
    context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
