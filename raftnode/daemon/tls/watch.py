"""Keeps a running node's TLS up to date: loads changed files, and warns before certificates end."""

import asyncio
import math
import time
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from raftnode.cli_common.errors import CommandError
from raftnode.config.cluster_file import reload_command
from raftnode.config.settings import NodeSettings
from raftnode.config.values import rfc3339
from raftnode.core.clock import BOOT_CLOCK
from raftnode.core.errors import StorageError
from raftnode.daemon.tls.files import CERTIFICATE, TlsFiles, is_inherited
from raftnode.daemon.tls.loader import Loader
from raftnode.daemon.tls.security import OFF, REQUIRED, Security
from raftnode.replica.reporting.events import EventValue
from raftnode.replica.reporting.rate_limiter import RateLimiter
from raftnode.wire.tls import CA_FILE, Certificate

FILE_CHECK_SECONDS: Final = 5.0
"""How often to check the files."""

LOOKS_PER_CHECK: Final = 12
"""After how many checks to check the open connections too, because their certificates and tokens may have ended."""

WARNING_INTERVAL_SECONDS: Final = 3600.0
"""How often to report the same node with an expired certificate, or the same host with clients without TLS."""

DAY: Final = 86400.0
WARNING_DAYS: Final = (0, 1, 3, 7, 14, 30)


class TlsListener(Protocol):
    """Gets the reports of a `TlsWatch`."""

    def emit(self, type: str, **data: EventValue) -> None:
        """Record an event."""

    def security_changed(self) -> None:
        """Check the open connections again."""


class TlsWatch:
    """Changes a node's `Security` when its files or settings change, unless they are wrong."""

    def __init__(
        self,
        security: Security,
        files: TlsFiles,
        listener: TlsListener,
        clock: Callable[[], float],
        monotonic: Callable[[], float] = BOOT_CLOCK,
    ) -> None:
        self._security, self._files = security, files
        self._listener, self._clock = listener, clock
        self._mode = security.mode
        """The mode that the settings ask for."""
        self._loader = Loader(security, files, clock, self._tell_failure)
        self._failures = self._loader.failures
        self._warned: dict[Certificate, float] = {}
        """The stage of WARNING_DAYS at the last check. It rises again if the clock is set back."""
        self._useless: set[str] = set()
        """The revocations without effect that were reported."""
        self._told: RateLimiter[tuple[str, str]] = RateLimiter(monotonic, WARNING_INTERVAL_SECONDS)
        self._looks = 0

    @property
    def failures(self) -> list[str]:
        """Why files or the mode on disk are not in use, each with advice."""
        return [text for _, text in self._failures.values()]

    async def run(self) -> None:
        """Check the files regularly, until cancelled."""
        while True:
            try:
                self.look()
                self._failures.pop("watch", None)
            except Exception as error:
                # Go on, because without this watch the node would ignore new revocations.
                self._loader.failed("watch", f"this program has a bug: {error!r}", "restart the node, and report this")
            await asyncio.sleep(FILE_CHECK_SECONDS)

    def look(self) -> None:
        """Load changed files, and report what operators should know."""
        if self._mode == OFF:
            return
        self._end_legacy_plaintext()
        if self._loader.is_due():
            self._load()
        self._looks += 1
        if self._looks % LOOKS_PER_CHECK == 0:
            self._listener.security_changed()
        self._tell()

    def configure(self, settings: NodeSettings, addresses: Sequence[str]) -> None:
        """Apply the settings, and load the files again. `addresses`: the IP addresses that the node listens at."""
        self._failures.clear()
        self._security.peer_grace = settings.tls_peer_grace
        try:
            if not settings.tls_mode and self._security.credentials is not None:
                # Even if the certificate has disappeared: a missing file must not turn TLS off.
                self._mode = REQUIRED
            else:
                self._mode = self._files.choose_mode(settings.tls_mode, addresses)
                self._security.inherited = is_inherited(self._mode, settings.tls_mode, addresses)
        except CommandError as error:
            reload = reload_command(self._files.data_dir.absolute())
            advice = f"{error.next_step}; then reload the settings: {reload}"
            self._loader.failed("mode", f"{error.what}: {error.why}", advice)
            return
        if self._mode != OFF:
            self._load(asked=True)
        elif self._security.mode != OFF:
            self._security.turn_off()
            self._listener.emit("tls.reloaded", mode=OFF)
            self._listener.security_changed()

    def _load(self, *, asked: bool = False) -> None:
        """Load the files, and apply the mode. Log a change, a recovery, or any result that an operator `asked` for."""
        security = self._security
        has_news = asked or bool(self._failures)
        before = self._loader.in_force
        self._loader.load()
        if security.credentials is None:
            return
        security.mode = self._mode
        has_changed = self._loader.in_force != before
        if has_changed or (has_news and not self._failures):
            self._listener.emit("tls.reloaded", mode=security.mode, until=security.until, access=security.access.digest)
        if has_changed:
            self._listener.security_changed()

    def _end_legacy_plaintext(self) -> None:
        """Make sure that the node no longer starts without its certificates, even if it was upgraded from 0.1.0."""
        if self._security.mode == OFF:
            return
        try:
            self._files.legacy_plaintext.end()
        except StorageError as error:
            self._loader.failed(
                "past", str(error), "remove that file: with it, the node would start without its certificates"
            )
        else:
            self._failures.pop("past", None)

    def _tell_failure(self, reason: str) -> None:
        self._listener.emit("tls.reload_failed", reason=reason, mode=self._security.mode)

    def _tell(self) -> None:
        credentials, now = self._security.credentials, self._clock()
        if credentials is not None:
            self._warn(CERTIFICATE, credentials.certificate, now)
            for authority in credentials.trusted:
                self._warn(CA_FILE, authority, now)
        for name, until in self._security.expired_peers.items():
            if self._told.allow(("peer", name)) is not None:
                self._listener.emit("tls.expired_peer", peer=name, until=rfc3339(until))
        self._security.expired_peers.clear()
        self._tell_useless_revocations()
        for host in sorted(self._security.plain_hosts):
            if self._told.allow(("host", host)) is not None:
                self._listener.emit("client.plain", host=host)
        self._security.plain_hosts.clear()

    def _tell_useless_revocations(self) -> None:
        """Report each revoked name in access.toml that has no effect, once."""
        access, nodes = self._security.access, self._security.spared_nodes | {self._files.node}
        useless = dict.fromkeys(access.useless_names, "no client can have this name")
        useless |= dict.fromkeys(filter(access.names, sorted(nodes)), "a node is revoked by serial number")
        self._security.spared_nodes.clear()
        for name in useless.keys() - self._useless:
            self._listener.emit("tls.useless_revocation", name=name, reason=useless[name])
        self._useless = useless.keys() | {name for name in self._useless if access.names(name)}

    def _warn(self, file: str, certificate: Certificate, now: float) -> None:
        """Warn once for each of WARNING_DAYS that a certificate ends within that time."""
        left = (certificate.not_after - now) / DAY
        reached = next((days for days in WARNING_DAYS if left <= days), math.inf)
        before = self._warned.get(certificate, math.inf)
        self._warned[certificate] = reached
        if reached < before:
            self._listener.emit(
                "tls.expiring",
                file=file,
                serial=certificate.serial,
                until=rfc3339(certificate.not_after),
                days=math.floor(left),
            )


def reload_failures(in_force: Security, files: TlsFiles, settings: NodeSettings) -> list[str]:
    """Return why a node with this security would refuse to load these files, each with advice. Nothing is changed."""
    trial = Security(files.cluster)
    trial.mode, trial.credentials, trial.access = in_force.mode, in_force.credentials, in_force.access
    trial.shared = in_force.shared
    watch = TlsWatch(trial, files, _TrialListener(), time.time)
    watch.configure(settings, addresses=())
    return watch.failures


class _TrialListener:
    """Drops the reports of a trial, which affects no connection."""

    def emit(self, type: str, **data: EventValue) -> None: ...
    def security_changed(self) -> None: ...
