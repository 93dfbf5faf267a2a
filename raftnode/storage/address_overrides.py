"""New addresses of members, given to a stopped node in `addresses.json` of its data directory.

If all members move at once, they cannot reach each other at the addresses in their logs, so no leader can announce the
new ones. A node uses a new address as long as its configuration has the old one.
"""

import posixpath
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import msgspec

from raftnode.config import data_files
from raftnode.core.errors import StorageError
from raftnode.quoting import quote
from raftnode.storage.data_dir import DataDir, DataDirError, NodeIdentity
from raftnode.storage.filesystem import NoSpaceError, RealFilesystem, read_whole, write_atomically

FILE_NAME: Final = data_files.ADDRESSES


class AddressOverride(msgspec.Struct, frozen=True):
    """A member's old address, as in the cluster's configuration, and its new one.

    `old` is empty once the configuration has the new address. The member itself still listens on `new` then.
    """

    old: str
    new: str

    def after(self, known: str) -> AddressOverride | None:
        """Return the override to keep if the configuration has the address `known`; None: it no longer applies."""
        if known == self.new:
            return AddressOverride("", self.new)
        return self if known in (self.old, "") else None


Overrides = Mapping[int, AddressOverride]
"""The overrides of members, by their ids."""


def current_address(overrides: Overrides, node: int, known: str) -> str:
    """Return a member's new address if it moved away from `known`, the one in the configuration; else `known`."""
    override = overrides.get(node)
    return override.new if override is not None and override.old == known else known


def own_address(identity: NodeIdentity, overrides: Overrides) -> str:
    """Return where a node listens if its settings do not say it: at the address that the members know."""
    override = overrides.get(identity.node_id)
    return identity.address if override is None else override.new


def read_overrides(data_dir: str) -> dict[int, AddressOverride]:
    """Return the overrides that a data directory has. Raises DataDirError."""
    fs, path = RealFilesystem(), posixpath.join(data_dir, FILE_NAME)
    if not fs.exists(path):
        return {}
    try:
        return msgspec.json.decode(read_whole(fs, path), type=dict[int, AddressOverride])
    except (StorageError, msgspec.MsgspecError, UnicodeDecodeError) as error:
        update = f"raftctl member update NAME --address HOST:PORT --data-dir {quote(data_dir)}"
        advice = f"delete {FILE_NAME}, and set the members' addresses again: {update}"
        raise DataDirError(data_dir, f"{FILE_NAME} cannot be read: {error}", advice) from error


def save_overrides(data_dir: DataDir, overrides: Overrides) -> None:
    """Replace the overrides of a locked data directory. Raises StorageError."""
    path = posixpath.join(data_dir.path, FILE_NAME)
    write_atomically(data_dir.fs, path, msgspec.json.format(msgspec.json.encode(dict(overrides))) + b"\n")


def try_save_overrides(data_dir: DataDir, overrides: Overrides) -> None:
    """Like `save_overrides()`, but a full disk is no error, because the next change or the next start tries again."""
    with suppress(NoSpaceError):
        save_overrides(data_dir, overrides)
