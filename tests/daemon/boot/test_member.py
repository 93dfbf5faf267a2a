"""What a node with data takes from its cluster file while it runs."""

import io
import time
from contextlib import closing

import pytest

from raftnode.config import data_files
from raftnode.config.settings import NodeSettings
from raftnode.daemon.boot.member import BootedDaemon
from raftnode.daemon.log import LogWriter
from raftnode.daemon.pause_monitor import PauseMonitor
from raftnode.storage.data_dir import DataDir, format_data_dir
from tests.support.replicas import first_configuration

NODES = '[[node]]\nname = "n1"\naddress = "127.0.0.1:1"\n'


@pytest.mark.parametrize(
    ("text", "voters"),
    [
        (f'[cluster]\nname = "prod"\n{NODES}', {"n1"}),
        (f'[cluster]\nname = "test"\n{NODES}', None),
        (f'[cluster]\nname = "prod"\nid = "other"\n{NODES}', None),
        ("[cluster", None),
        (None, None),
    ],
    ids=["its own", "another name", "another id", "half written", "missing"],
)
def test_only_a_valid_file_of_its_cluster_tells_a_node_the_voters(tmp_path, monkeypatch, text, voters):
    """The leader of a new cluster stops waiting, for good, for each voter that is not in the result."""
    monkeypatch.setattr("raftnode.daemon.run.prepare_open_files", lambda: None)
    path, file = tmp_path / "data", tmp_path / "cluster.toml"
    identity = {"cluster_id": "id", "cluster_name": "prod", "node_id": 1, "node_name": "n1", "capacity": "voter"}
    format_data_dir(path, address="127.0.0.1:1", configuration=first_configuration([1]), **identity)
    if text is not None:
        file.write_text(text)
    config, log = path / data_files.SETTINGS, LogWriter("n1", wall_clock=time.time, stream=io.StringIO())
    settings = NodeSettings.load(config, missing_ok=True)
    with closing(DataDir.open(path)) as data_dir:
        daemon = BootedDaemon(data_dir, config, settings, log, PauseMonitor(), cluster_file=file, credentials=None)
        assert daemon.listed_voters() == voters
