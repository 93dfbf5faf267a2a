"""A real node on a data directory that version 0.1.0 has used for a while."""

import re
from pathlib import Path

from raftnode.storage.filesystem import RealFilesystem
from tests.storage.directories import count_start_of_0_1_0
from tests.support.processes import ProcessCluster


def test_the_daemon_says_that_it_does_not_know_how_0_1_0_ended(tmp_path: Path) -> None:
    """The newest event is of the run before that."""
    cluster = ProcessCluster(tmp_path, 1)
    try:
        cluster.start()
        cluster.wait_started()
        cluster.kill()
        count_start_of_0_1_0(RealFilesystem(), str(cluster.data_dir("n1")))
        cluster.start()
        cluster.wait_started()
    finally:
        cluster.kill()
    assert re.findall(r"event=node.started .* after=(\w+)", cluster.log_text("n1")) == ["first", "unknown"]
