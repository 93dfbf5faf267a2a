"""deployed/state.json beside the cluster file: the working copy of what the machines know of a deployment."""

from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final

import msgspec

from raftctl.local.atomic_write import cannot_read, whole_file
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import UsageError
from raftnode.wire.address import parse_address
from raftnode.wire.files import decode_text

DIRECTORY: Final = "deployed"
CLUSTER_FILE: Final = "cluster.toml"
"""The name of the cluster file on the machines."""
GITIGNORE: Final = b"""\
# raftctl deploy: keys, packages and backups stay out of git.
/pki/*
!/pki/ca.crt
!/pki/access.toml
!/pki/issued/
/deployed/*
!/deployed/state.json
/.deploy.lock
/rclone.conf
"""
RESCUE: Final = "rescue"
"""The source of a cluster that is formed from the best surviving directory."""


class Placement(msgspec.Struct, frozen=True, order=True):
    """A node's name and address. Each machine has one node."""

    name: str
    address: str

    @property
    def host(self) -> str:
        return parse_address(self.address)[0]

    def __str__(self) -> str:
        return f"{self.name} ({self.host})"


class LostKey(msgspec.Struct, frozen=True, order=True):
    """The certificate of a node or of its gateway, on a machine that a restore leaves behind."""

    place: Placement
    serial: str


class Founding(msgspec.Struct, frozen=True):
    """A new cluster whose data directories are being made. None of its nodes has been started."""

    cluster_id: str
    source: str
    """The SHA-256 of a backup, RESCUE, or "" for an empty cluster."""
    voters: str
    """A digest of the voters in the cluster file. Directories from different voters do not fit together."""
    lock_ttl_s: int = 0
    """The longest time for which the holder of a lock of the old cluster may still work."""
    sha256: str = ""
    """Of the backup, also with RESCUE; "": there is none, or version 0.5.0 has begun the cluster."""
    lost_keys: tuple[LostKey, ...] = ()
    """Kept here because an interrupted restore may be finished without the record beside the backup."""


class Removal(msgspec.Struct, frozen=True):
    """A confirmed removal. The id and the serial numbers tell the old node from a new one with its name."""

    place: Placement
    node_id: int
    serials: tuple[str, ...]


class Stamp(msgspec.Struct, frozen=True):
    """One version of a deployment: see lineage.py."""

    lineage: str = ""
    serial: int = 0
    id: str = ""
    """Random, because two copies of a directory may reach the same serial."""
    by: str = ""
    at: str = ""
    digest: str = ""
    """The SHA-256 of the rest of its `Deployment`."""
    ancestors: dict[str, int] = {}
    """The serials of the earlier stamps, by id."""

    def __str__(self) -> str:
        return f"serial {self.serial}, deployed by {self.by} at {self.at}"


class State(msgspec.Struct, frozen=True, omit_defaults=True):
    """The content of the file."""

    cluster_id: str = ""
    """The cluster that was formed; "": none."""
    source: str = ""
    """What it was formed from, as in `Founding`."""
    old_ids: tuple[str, ...] = ()
    """The clusters that it has replaced."""
    has_gateways: bool | None = None
    """None: the machines show it."""
    members: tuple[Placement, ...] = ()
    founding: Founding | None = None
    absent: dict[str, int] = {}
    """The ids of the voters whose machines were off when the cluster was formed. They will join as new members."""
    removals: tuple[Removal, ...] = ()
    """The removals in progress."""
    removed: tuple[Placement, ...] = ()
    unstopped: tuple[Placement, ...] = ()
    """The nodes of a replaced cluster that are not disabled yet. Every run asks them, and standing.py judges them."""
    name: str = ""
    """The cluster's name."""
    package: str = ""
    """The version that all members last ran together."""
    former_package: str = ""
    """The version before that."""
    is_retired: bool = False
    lost_authorities: tuple[str, ...] = ()
    """The names of the CAs whose keys are lost."""
    backup_folder: str = ""
    """The folder at the remote that has the nodes' folders; "": they are at its top."""
    former_addresses: tuple[str, ...] = ()
    """The addresses of former members that no other field has kept. A context may still name them."""
    stamp: Stamp = Stamp()

    @property
    def addresses(self) -> set[str]:
        """The addresses that members have, or have had."""
        places = (*self.members, *self.removed, *self.unstopped, *(removal.place for removal in self.removals))
        return {place.address for place in places}.union(self.former_addresses)

    def with_addresses(self, addresses: Iterable[str]) -> State:
        """Return a state whose `addresses` include these."""
        missing = set(addresses) - self.addresses
        return msgspec.structs.replace(self, former_addresses=tuple(sorted(missing.union(self.former_addresses))))

    def with_package(self, version: str) -> State:
        """Return the state after all members have run this version."""
        if version == self.package:
            return self
        return msgspec.structs.replace(self, package=version, former_package=self.package)

    def after_stop(self, disabled_hosts: Collection[str], still_enabled: Iterable[Placement]) -> State:
        """Return the state after the services of these machines were stopped."""
        others = [place for place in self.unstopped if place.host not in disabled_hosts]
        return msgspec.structs.replace(self, unstopped=tuple(dict.fromkeys((*others, *still_enabled))))

    def with_lost_authorities(self, names: Iterable[str]) -> State:
        return msgspec.structs.replace(self, lost_authorities=tuple(dict.fromkeys((*self.lost_authorities, *names))))

    def with_founding(self, founding: Founding) -> State:
        """Return the state with this new cluster, which replaces an unfinished one."""
        dropped = {self.founding.cluster_id} - {founding.cluster_id} if self.founding else set()
        return msgspec.structs.replace(self, founding=founding, old_ids=(*self.old_ids, *dropped))


class Deployment(msgspec.Struct, frozen=True):
    """The record on each machine: a directory without its keys and packages."""

    state: State
    files: dict[str, str]
    """The cluster file and the settings, by name."""
    authorities: str
    access: str
    issued: dict[str, str]
    """The certificates, by serial number."""


def decode_deployment(text: str | bytes) -> Deployment | None:
    """Return a record; None if it is missing or damaged."""
    try:
        return msgspec.json.decode(text, type=Deployment)
    except ValueError, RecursionError, msgspec.DecodeError:
        return None


def state_path(cluster_file: Path) -> Path:
    return cluster_file.parent / DIRECTORY / "state.json"


def load_state(cluster_file: Path) -> State:
    """Return the state, which is empty before the first run. Raises UsageError."""
    path = state_path(cluster_file)
    try:
        return msgspec.json.decode(decode_text(path.read_bytes()), type=State)
    except FileNotFoundError:
        return State()
    except OSError as error:
        raise cannot_read(str(path), error) from error
    except (ValueError, msgspec.DecodeError) as error:
        advice = advise("get it from a machine", "deploy", cluster_file, "--adopt", "HOST")
        raise UsageError(f"cannot use {path}", str(error), advice, code="E_FILE") from error


def save_state(cluster_file: Path, state: State) -> None:
    """Write the state durably. Raises CommandError."""
    path = state_path(cluster_file)
    path.parent.mkdir(0o700, exist_ok=True)
    with whole_file(str(path), replace=True, shared=True) as write:
        write(msgspec.json.format(msgspec.json.encode(state)) + b"\n")


def update_gitignore(cluster_file: Path, *, dry_run: bool = False) -> bool:
    """Add GITIGNORE, unless the operator's file has its own rule for pki/. Return whether it was missing."""
    path = cluster_file.with_name(".gitignore")
    before = path.read_bytes() if path.exists() else b""
    if GITIGNORE.splitlines()[0] in before or (b"pki" in before and state_path(cluster_file).exists()):
        return False
    if not dry_run:
        with whole_file(str(path), replace=True, mode=0o644, keep_access=True) as write:
            write(b"\n".join(filter(None, (before, GITIGNORE))))
    return True
