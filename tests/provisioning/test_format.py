"""A data directory is formatted once, whoever else tries it at the same time."""

import os
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.data_files import WATERMARK_BOOT
from raftnode.provisioning import format as formats
from raftnode.storage.data_dir import NodeIdentity, format_data_dir


def test_commands_that_format_one_directory_at_the_same_time_agree(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else a node's instance id could change under it, and its peers would refuse it."""
    cluster = ClusterFile(Path("cluster.toml"), "demo", "id", "id", (ClusterNode(1, "n1", "h:1", tmp_path / "n1"),))
    others = ThreadPoolExecutor()
    second: list[Future[tuple[Path, NodeIdentity, bool]]] = []

    def overtaken(path: Path, **identity: object) -> NodeIdentity:
        if not second:
            second.append(others.submit(formats.format_node, cluster, "n1", None))
            # Without a lock, it would finish now.
            with pytest.raises(TimeoutError):
                second[0].result(0.05)
        return format_data_dir(path, **identity)

    monkeypatch.setattr(formats, "format_data_dir", overtaken)
    _, first, changed = formats.format_node(cluster, "n1", None)
    assert changed
    assert second[0].result()[1:] == (first, False)
    others.shutdown()
    assert sorted(os.listdir(tmp_path / "n1")) == ["identity.json", "node.toml", "snapshots", "wal", WATERMARK_BOOT]
