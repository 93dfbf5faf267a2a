"""Reads a node's files for TLS, and decides whether the node must use TLS."""

import os
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import EXIT_USAGE, CommandError, UsageError
from raftnode.cli_common.text import quote
from raftnode.config import data_files
from raftnode.config.access_file import ACCESS_FILE, AccessList
from raftnode.config.settings import SettingsError
from raftnode.config.tls_path import recorded_tls_dir
from raftnode.daemon.tls.security import OFF, REQUIRED
from raftnode.storage.filesystem import Filesystem, NoSpaceError, RealFilesystem, write_atomically
from raftnode.storage.legacy_plaintext import LegacyPlaintext
from raftnode.wire.address import is_loopback
from raftnode.wire.identity import NODE
from raftnode.wire.tls import CA_FILE, Credentials, CredentialsError

CERTIFICATE: Final = "node.crt"
KEY: Final = "node.key"


class UnusableFiles(CommandError):
    """The node must use TLS, but these files are unusable."""

    exit_code = EXIT_USAGE
    code = "E_TLS_FILES"


class CredentialFiles(ABC):
    """The directory with the TLS files of a node or a gateway. Each call reads the files again."""

    def __init__(self, directory: Path, certificate: str, key: str) -> None:
        self.directory = directory
        self._names = (CA_FILE, certificate, key, ACCESS_FILE)

    @property
    def stamp(self) -> tuple[object, ...]:
        """A value that differs when a file was changed, replaced or removed."""
        return tuple(stamp_of(self.directory / name) for name in self._names)

    def load_access(self) -> AccessList:
        """Return the list of tokens and revocations. Raises UnusableFiles."""
        try:
            return AccessList.load(self.directory / ACCESS_FILE)
        except (SettingsError, OSError) as error:
            reason = str(error)
        raise self.unusable(reason, "correct it, or copy access.toml from the CA's directory again")

    @abstractmethod
    def load_credentials(self) -> Credentials:
        """Return the owner's credentials after a successful test handshake. Raises UnusableFiles."""

    @abstractmethod
    def unusable(self, reason: str, next_step: str = "") -> UnusableFiles:
        """Return the error for files that cannot be used."""


class TlsFiles(CredentialFiles):
    """The TLS files of one node."""

    def __init__(
        self,
        data_dir: str | os.PathLike[str],
        cluster: str,
        node: str,
        settings_file: Path | None = None,
        directory: Path | None = None,
        fs: Filesystem | None = None,
    ) -> None:
        """`cluster` and `node` are the names that the node's certificate must have.

        Advice names the `settings_file`; None: the file in the data directory. The files are in `directory`; None: in
        the data directory's `tls`. A node that writes into its data directory gives `DataDir.fs`.
        """
        super().__init__(directory or Path(data_dir) / data_files.TLS, CERTIFICATE, KEY)
        self.data_dir = Path(data_dir)
        self._fs = fs or RealFilesystem()
        self.legacy_plaintext = LegacyPlaintext(data_dir, self._fs)
        self._settings_file = settings_file or Path(data_dir) / data_files.SETTINGS
        self.cluster, self.node = cluster, node

    @property
    def exist(self) -> bool:
        """Whether any file for TLS exists. If some files are missing, a node must not run without TLS by accident."""
        return any(stamp_of(self.directory / name) is not None for name in (CA_FILE, CERTIFICATE, KEY))

    def load_credentials(self) -> Credentials:
        """Return the node's credentials after a successful test handshake. Raises UnusableFiles."""
        if stamp_of(self.directory / CERTIFICATE) is None:
            raise self.unusable(f"there is no {self.directory / CERTIFICATE}")
        try:
            found = Credentials(self.directory)
            identity = found.certificate.identity
            reason = ""
        except (CredentialsError, OSError) as error:
            reason = str(error)
        # Raised here, so that the error has no cause: an unreadable file is handled like an invalid one.
        if reason:
            raise self.unusable(reason)
        if (identity.kind, identity.cluster, identity.name) != (NODE, self.cluster, self.node):
            raise self.unusable(
                f"{self.directory / CERTIFICATE} belongs to {identity} of cluster {identity.cluster}; "
                f"this is node {self.node} of cluster {self.cluster}"
            )
        return found

    def record_directory(self, *, in_use: bool) -> None:
        """Write into the data directory where the files are, or remove that record. Raises StorageError."""
        if in_use and recorded_tls_dir(self.data_dir) == self.directory:
            return
        fs, record = self._fs, str(self.data_dir / data_files.TLS_PATH)
        # Remove it first: if the disk is full, no record is better than a wrong one. The next start tries again.
        if fs.exists(record):
            fs.remove(record)
        if in_use:
            # A relative path stays right if the data directory is moved.
            is_inside = self.directory.is_relative_to(self.data_dir)
            path = self.directory.relative_to(self.data_dir) if is_inside else self.directory
            with suppress(NoSpaceError):
                write_atomically(fs, record, os.fsencode(path) + b"\n")

    def choose_mode(self, wanted: str, addresses: Iterable[str]) -> str:
        """Return the mode that the setting `tls.mode` means for a node that listens at these IP addresses.

        Raises UsageError if other machines could reach the node without TLS, and no setting allows that.
        """
        if wanted:
            return wanted
        if self.exist:
            return REQUIRED
        if (reachable := reachable_of(addresses)) and not self.legacy_plaintext.lasts:
            raise UsageError(
                f"refusing to listen on {', '.join(reachable)} without TLS",
                f"anyone who can connect could read and change all data; {self.directory} has no certificate",
                advise("get its certificate on the machine that has the CA", "tls node", self.node)
                + "; if the cluster has no CA yet, see PROTECT A CLUSTER WITH TLS in raft-operations(7); "
                f'or, on a network that you trust, write mode = "off" under [tls] in {quote(str(self._settings_file))}',
                code="E_TLS_MISSING",
            )
        return OFF

    def unusable(self, reason: str, next_step: str = "") -> UnusableFiles:
        """Return the error for files that cannot be used."""
        return UnusableFiles(
            f"{self.node} cannot use TLS with the files in {self.directory}",
            reason,
            next_step
            or advise(
                "copy its files there again; to see how, run on the machine that has the CA", "tls node", self.node
            ),
        )


def reachable_of(addresses: Iterable[str]) -> list[str]:
    """Return the IP addresses that other machines may reach."""
    return [address for address in addresses if not is_loopback(address)]


def is_inherited(mode: str, wanted: str, addresses: Iterable[str]) -> bool:
    """Return whether `choose_mode()` chose OFF for reachable addresses, as it does only after an upgrade from 0.1.0."""
    return mode == OFF and not wanted and bool(reachable_of(addresses))


def stamp_of(path: Path) -> tuple[int, ...] | str | None:
    """Return a value that changes with the file; None if there is no file."""
    try:
        found = os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return "dangling" if os.path.islink(path) else None
    except OSError as error:
        return str(error)
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns
