"""Data directories for the tests of the storage."""

import zlib

from raftnode.core.membership import make_configuration
from raftnode.storage.data_dir import NodeIdentity, format_data_dir, read_boots
from raftnode.storage.filesystem import Filesystem, write_atomically

DIRECTORY = "/disk/n1"


def make(path: str, fs: Filesystem | None = None) -> NodeIdentity:
    """Format a directory as node 1 of the cluster demo."""
    return format_data_dir(
        path,
        cluster_id="c0ffee",
        cluster_name="demo",
        node_id=1,
        node_name="n1",
        address="127.0.0.1:7001",
        capacity="voter",
        configuration=make_configuration([1, 2, 3], contexts={1: b"\x00\xff"}),
        fs=fs,
    )


def count_start_of_0_1_0(fs: Filesystem, directory: str) -> None:
    """Write the only file that a start of that version replaces."""
    content = b"%d" % (read_boots(directory, fs) + 1)
    data = b'{"checksum":"%08x","content":%b}\n' % (zlib.crc32(content), content)
    write_atomically(fs, f"{directory}/boots.json", data)
