"""Finds free ports for a new cluster. `cluster up` advises one if other programs have the ports of an unused one."""

import os
from collections.abc import Set
from itertools import count

from raftctl.local.cluster_files import is_taken, local_credentials
from raftnode.cli_common.advice import raftctl
from raftnode.cli_common.text import path_word
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.storage.inspect import DataDirError, DataDirReader, SerializationError, StorageError
from raftnode.wire.address import is_loopback, parse_address


def is_unused(node: ClusterNode) -> bool:
    """Return whether a node's directory proves that it has stored no write and no change of the members.

    Elections do not count: if only one port is taken, the other nodes start and elect a leader.
    """
    try:
        with DataDirReader(node.data_path) as reader:
            if reader.damage or reader.snapshots:
                return False
            entries = reader.entries(1, reader.wal.last_index)
            return all(entry.kind.name in ("NOOP", "LEVEL") for entry in entries)
    except DataDirError, SerializationError, StorageError:
        return False


def init_command(file: ClusterFile) -> str:
    """Return the command that creates a cluster of the same size, host and TLS, in a new directory on free ports."""
    candidates = (file.path.parent.parent / f"{file.name}-{number}" for number in count(2))
    directory = next(path for path in candidates if not os.path.lexists(path))
    host, _ = parse_address(file.nodes[0].address)
    options = ["--nodes", str(len(file.nodes))]
    if host != "127.0.0.1":
        options += ["--host", host]
    if local_credentials(file):
        options.append("--tls")
    elif not is_loopback(host):
        options.append("--no-tls")
    return raftctl("cluster init", path_word(directory), *options, "--base-port", free_base_port(file) or "PORT")


def free_base_port(file: ClusterFile, reserved: Set[int] = frozenset()) -> int | None:
    """Return the first of enough free ports above the file's, if any. The gap leaves room for nodes that join later."""
    host, _, first = file.nodes[0].address.rpartition(":")
    size = len(file.nodes)
    for base in range(int(first) + 100, 65536 - size, 100):
        if not any(port in reserved or is_taken(f"{host}:{port}") for port in range(base, base + size)):
            return base
    return None
