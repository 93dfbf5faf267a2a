"""The backup of `cluster init --restore`: its checks, the new cluster's id and ports, and what the backup lacks."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from typing import Any

from raftctl.cli.context import CommandContext
from raftctl.exports.export_sources import snapshot_file
from raftctl.offline.data_dir import members_record, storage_errors
from raftctl.output.text import escape_text, format_bytes, shown_time
from raftctl.recovery.dated_id import scale_of
from raftctl.recovery.new_id import indexes_to_reach
from raftctl.recovery.revisions import EarlierClusters, choose_id
from raftctl.snapshots.files import SnapshotRead, had_tls, head_record, level_of, name_of, read_snapshot
from raftctl.snapshots.restoring import restore_node
from raftnode.cli_common.errors import RefusedError
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.data_files import LOCAL_DATA, SETTINGS
from raftnode.config.memory_budget import memory_budget
from raftnode.config.memory_limit import memory_limit
from raftnode.config.settings import NodeSettings
from raftnode.machine.kv.growth import key_size
from raftnode.provisioning.format import existing_identity, leave_template
from raftnode.storage.data_dir import origin_of
from raftnode.storage.restore import is_origin
from raftnode.wire.address import parse_address
from raftnode.wire.counted import counted
from raftnode.wire.limits import nearly_fills


@contextmanager
def verified_backup(ctx: CommandContext, file: str) -> Iterator[Backup]:
    """Yield a backup of keys that was read completely. Raises CommandError."""
    with snapshot_file(file) as path:
        read = read_snapshot(ctx, path)
        level_of(read.stored, name_of(file))
        if machine := read.contents.machine:
            raise RefusedError(
                f"{name_of(file)} belongs to the embedded machine {machine}",
                "only its own program can run the nodes",
                "see RESTORE A BACKUP in raftnode-embedded(7)",
                code="E_MACHINE",
            )
        yield Backup(file, read)


class Backup:
    """A verified backup. `file` is as the user gave it. The methods raise CommandError."""

    def __init__(self, file: str, read: SnapshotRead) -> None:
        self.file = file
        self.stored, self._sha256, self._contents = read
        self.had_tls = had_tls(self.stored)

    def __str__(self) -> str:
        keys = counted(self._contents.total.keys, "key")
        return escape_text(f"{name_of(self.file)}: {keys}, taken {shown_time(self.stored.created_at)}")

    def record(self) -> dict[str, Any]:
        """Return its fields in the JSON of the command."""
        return {"sha256": self._sha256, "snapshot": head_record(self.stored) | {"file": self.file}}

    def ports(self) -> set[int]:
        """Return the ports of its members, which may be stopped only for a moment."""
        members = chain.from_iterable(members_record(self.stored.configuration).values())
        return {parse_address(member["address"])[1] for member in members if member["address"]}

    def new_id(self, *, short_revisions: bool) -> tuple[str, list[str]]:
        """Return the id of a cluster whose revisions are above the backup's, and any warnings."""
        now = time.time()
        scale = scale_of(self.stored.cluster_id)
        if scale is not None and scale.index_at(now) <= self.stored.index < scale.index_at(now + 1):
            # Its own cluster was restored in this second, and would seem to be ahead of the clock.
            time.sleep(1 - now % 1)
            now += 1
        doubt = "" if short_revisions else "a backup does not show whether a later cluster had them"
        return choose_id(EarlierClusters(self.stored.index, doubt), now, "a backup of the new cluster")

    def restore(self, ctx: CommandContext, plan: ClusterFile, node: ClusterNode, data_dir: Path) -> None:
        """Make a node's data directory. The plan has an id from `new_id()`."""
        restore_node(ctx, self.stored, plan, node, str(data_dir), indexes_to_reach(plan.id, self.stored))
        with storage_errors():
            leave_template(data_dir)

    def is_source_of(self, file: ClusterFile) -> bool:
        """Return whether an existing cluster may have been restored from it. Only its first members show the file."""
        for node in file.nodes:
            identity = existing_identity(Path(node.data_path))
            if identity is not None and identity.capacity == "voter":
                return is_origin(origin_of(identity.instance_id), self.stored)
        return scale_of(file.id) is not None

    def warnings(self, plan: ClusterFile, *, has_tls: bool) -> Iterator[str]:
        """Yield what the operator must know before the new cluster starts."""
        settings = os.path.join(plan.path.parent, LOCAL_DATA, "*", SETTINGS)
        yield f"settings are not in a backup, so the nodes get the defaults; to change them, edit {settings}"
        total = self._contents.total
        least_bytes = total.total_bytes + total.keys * key_size(b"", 0, has_ttl=False)
        quota = memory_budget(NodeSettings.from_values(Path(SETTINGS), {}), memory_limit()).quota_bytes
        if nearly_fills(least_bytes, quota):
            yield (
                f"warning: the data takes at least {format_bytes(least_bytes)}, and the nodes refuse new data above "
                f"their default quota of {format_bytes(quota)}; before the start, raise limits.quota_bytes in each file"
            )
        if has_tls:
            yield "the cluster gets a new CA, so its clients need new certificates or tokens"
        elif self.had_tls:
            yield "warning: the backup's cluster had TLS, but with --no-tls, the new cluster admits everyone"
        if self._contents.level > 1:
            yield (
                "warning: its locks do not exclude those of the old cluster; before programs that use locks move to "
                "it, stop the old cluster, and wait for the longest TTL of a lock"
            )
