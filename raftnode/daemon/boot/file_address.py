"""Logs that the cluster file gives a node with data another address than the cluster has.

Either address may be the right one: an operator has corrected the file, or `member update` has made it stale. So the
log advises the file's address only if the members cannot reach the node at the cluster's.
"""

from pathlib import Path
from typing import Final, NamedTuple

from raftnode.cli_common.advice import raftctl
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.settings import SettingsError
from raftnode.daemon.log import LogWriter
from raftnode.storage.data_dir import NodeIdentity
from raftnode.wire.address import same_address

ONE_WAY_SECONDS: Final = 5.0
"""If members accept this node's connections for this long, and none connects to it, they cannot reach it."""

MOVE: Final = "see MOVE A NODE TO ANOTHER ADDRESS in raft-operations(7)"


def other_address(cluster_file: Path, identity: NodeIdentity, address: str) -> str:
    """Return the node's address in the file if it differs from `address`; else empty."""
    try:
        file = ClusterFile.load_for_boot(cluster_file)
    except SettingsError:
        # The file may be half written. The start has logged a lasting error.
        return ""
    node = file.node(identity.node_name)
    if node is None or not file.describes(identity.cluster_name, identity.cluster_id):
        return ""
    return "" if same_address(node.address, address) else node.address


class Contacts(NamedTuple):
    """A node's connections at one moment."""

    address: str
    """The node's address in the cluster."""
    is_dialed: bool
    """Whether a member is connected to it, which proves that `address` works."""
    reached: list[str]
    """The addresses of the members that it is connected to."""


class FileAddress:
    """Logs each difference once, and again if the members turn out not to reach the node."""

    def __init__(self, cluster_file: Path, identity: NodeIdentity, log: LogWriter) -> None:
        self._file, self._identity, self._log = cluster_file, identity, log
        self._one_way_since: float | None = None
        self._logged: tuple[str, str, str] | None = None
        """The two addresses and the reason in the last line."""

    def check(self, contacts: Contacts, now: float, credentials: Path | None = None) -> None:
        """Read the file, and log what is new. `credentials` is the node's directory for TLS, if it speaks TLS."""
        if contacts.is_dialed or not contacts.reached:
            self._one_way_since = None
        elif self._one_way_since is None:
            self._one_way_since = now
        listed = other_address(self._file, self._identity, contacts.address)
        if not listed:
            self._logged = None
            return
        if contacts.is_dialed:
            reason = "the members reach this node at the cluster's address"
            advice = f"write {contacts.address} into the file; if the node is meant to move, {MOVE}"
        elif self._one_way_since is not None and now - self._one_way_since >= ONE_WAY_SECONDS:
            reason = "the members run, but do not reach this node at the cluster's address"
            advice = f"if the file is right: {self._update_command(listed, contacts, credentials)}"
        elif self._logged is None or self._logged[:2] != (contacts.address, listed):
            reason = "no member is connected, so it is not known whether the cluster's address works"
            advice = f"the node keeps the cluster's address: correct the file if it is stale, or else {MOVE}"
        else:
            return
        if self._logged != (contacts.address, listed, reason):
            self._logged = contacts.address, listed, reason
            self._log.line(
                "warn",
                "node.address_differs",
                address=contacts.address,
                file_address=listed,
                file=str(self._file),
                reason=reason,
                advice=advice,
            )

    def _update_command(self, listed: str, contacts: Contacts, credentials: Path | None) -> str:
        options = () if credentials is None else ("--credentials", str(credentials))
        name, members = self._identity.node_name, ",".join(contacts.reached)
        return raftctl("member update", name, "--address", listed, "-e", members, *options)
