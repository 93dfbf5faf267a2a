"""Loads changed TLS files into the `Security` of a running node or gateway.

The credentials and access.toml are loaded separately, so that an unusable key does not hold back a revocation. What is
unusable or has vanished stays in use as it was. A new certificate is unusable if the others would refuse it.
"""

from collections.abc import Callable

from raftnode.cli_common.text import quote
from raftnode.config.access_file import AccessList
from raftnode.daemon.tls.files import CredentialFiles, UnusableFiles
from raftnode.daemon.tls.security import Security, is_revoked
from raftnode.wire.tls import Credentials, TlsError


class Loader:
    """Knows when the files have changed, and why some are not in use."""

    def __init__(
        self, security: Security, files: CredentialFiles, clock: Callable[[], float], on_failure: Callable[[str], None]
    ) -> None:
        """`on_failure` gets each new reason."""
        self._security, self._files, self._clock, self._on_failure = security, files, clock, on_failure
        self.failures: dict[str, tuple[str, str]] = {}
        """What is not in use, such as "credentials" or "access": the kind of reason, and text for operators."""
        self._seen: tuple[object, ...] = ()
        self._taken: tuple[object, ...] = ()
        """The stamps of the files at the last check and at the last load; empty at the start."""

    def is_due(self) -> bool:
        """Return whether to load the files. Changed files must be the same as at the last call: copying is over."""
        before, self._seen = self._seen, self._files.stamp
        # A failure may end without a change of the files: a certificate becomes valid, or files can be opened again.
        return self._seen == before and (self._seen != self._taken or bool(self.failures))

    @property
    def in_force(self) -> tuple[object, ...]:
        """The part of the security that callers can notice."""
        credentials = self._security.credentials
        certificates = () if credentials is None else (credentials.certificate, *credentials.trusted)
        return self._security.mode, self._security.access.digest, certificates

    def load(self) -> None:
        """Load the credentials and the access list, each if it is usable. TLS begins only with both."""
        self._taken = self._files.stamp
        credentials, access = self._load_credentials(), self._load_access()
        if credentials is not None:
            credentials = self._unless_revoked(credentials, access or self._security.access)
        old = self._security.credentials
        if old is None and (credentials is None or access is None):
            return
        if credentials is not None:
            if old is not None and not set(old.trusted) <= set(credentials.trusted):
                self._security.trust += 1
            self._security.credentials = credentials
        if access is not None:
            self._security.access = access

    def failed(self, what: str, reason: str, advice: str, *, kind: str = "") -> None:
        """Report that the old files stay in use, once for the same `kind`, or for the same reason if that is ""."""
        kind = kind or reason
        if self.failures.get(what, ("", ""))[0] != kind:
            self.failures[what] = kind, f"{reason}; {advice}"
            self._on_failure(reason)

    def _load_credentials(self) -> Credentials | None:
        old = self._security.credentials
        try:
            found = self._files.load_credentials()
            if old is not None and found.certificate != old.certificate:
                found.certificate.check_dates(self._clock())
        except UnusableFiles as error:
            self.failed("credentials", error.why, error.next_step)
            return None
        except TlsError as error:
            advice = f"if that clock is right, renew it: raftctl tls renew {quote(found.certificate.identity.name)}"
            self.failed("credentials", error.reason, advice, kind=error.code)
            return None
        return found

    def _unless_revoked(self, found: Credentials, access: AccessList) -> Credentials | None:
        """The last check of the credentials. It needs the access.toml that comes with them."""
        old, new = self._security.credentials, found.certificate
        if old is None or new.serial == old.certificate.serial or not is_revoked(new, access, self._security.shared):
            self.failures.pop("credentials", None)
            return found
        reason = f"the new certificate {new.serial} is revoked, so {old.certificate.serial} stays in use"
        advice = f"replace it before the next restart: raftctl tls renew {quote(new.identity.name)}"
        self.failed("credentials", reason, advice)
        return None

    def _load_access(self) -> AccessList | None:
        try:
            found = self._files.load_access()
        except UnusableFiles as error:
            self.failed("access", error.why, error.next_step)
            return None
        if self._security.access.digest and not found.digest:
            self.failed("access", "access.toml is missing", "copy it there again; to clear it, copy an empty file")
            return None
        self.failures.pop("access", None)
        return found
