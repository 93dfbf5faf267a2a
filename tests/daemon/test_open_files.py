"""A low limit of open files."""

import os
import resource
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftnode.config.settings import NodeSettings
from raftnode.daemon.controls import Controls
from raftnode.daemon.network.connection_limit import connections_possible
from raftnode.daemon.notify import Supervisor
from raftnode.storage.filesystem import OpenFilesError, RealFilesystem, SpareDescriptors
from tests.replica.fakes import Node


@pytest.fixture
def limit() -> Iterator[Callable[[int], None]]:
    """Set the limit of open files for the length of a test."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    yield lambda count: resource.setrlimit(resource.RLIMIT_NOFILE, (count, hard))
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def lowest_free_descriptor() -> int:
    probe = os.open(os.devnull, os.O_RDONLY)
    os.close(probe)
    return probe


def test_the_limit_of_open_files_leaves_room_for_the_node_itself(limit: Callable[[int], None], tmp_path: Path) -> None:
    """Half of a very low limit; and the log says how many clients there may be."""
    used = len(os.listdir("/proc/self/fd"))
    for free, possible in ((1128, 1000), (80, 40), (0, 1)):
        limit(used + free)
        assert connections_possible() == possible
    limit(used + 80)
    node = Node(1, NodeSettings())
    Controls(
        node.runtime,
        tmp_path / "node.toml",
        NodeSettings(),
        node.runtime.log,
        Supervisor(node.runtime.log, {}),
        data_dir=tmp_path,
    )
    assert "event=limits.lowered connections=20 wanted=10000" in node.log_text.getvalue()


def test_a_file_is_opened_when_connections_have_used_up_all_descriptors(
    limit: Callable[[int], None], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That is no failed disk: some are kept for this. After those, the error names what is short."""
    spare = SpareDescriptors()
    monkeypatch.setattr("raftnode.storage.filesystem.SPARE", spare)
    spare.keep(2)
    limit(lowest_free_descriptor())
    fs = RealFilesystem()
    assert fs.list_directory(str(tmp_path)) == []
    files = [fs.create(str(tmp_path / name)) for name in ("a", "b")]
    with pytest.raises(OpenFilesError, match="Too many open files"):
        fs.create(str(tmp_path / "c"))
    files.pop().close()
    fs.create(str(tmp_path / "c")).close()
    files.pop().close()
    spare.keep(0)


def test_the_reserve_is_refilled_for_the_next_shortage(limit: Callable[[int], None]) -> None:
    spare = SpareDescriptors()
    spare.keep(1)
    with ExitStack() as connections:
        for _ in range(2):
            probe = lowest_free_descriptor()
            limit(probe)
            connections.callback(os.close, borrowed := spare.open(os.devnull, os.O_RDONLY))
            assert borrowed < probe
            limit(probe + 1000)
            spare.lend(lambda: None)
