"""What a node with data takes from its cluster file while it runs."""

import io
import time
from contextlib import closing
from unittest.mock import Mock

import pytest

from raftnode.client.dispatch.blocking import run
from raftnode.client.errors import Refused
from raftnode.config import data_files
from raftnode.config.settings import NodeSettings
from raftnode.daemon.boot.joining import Join
from raftnode.daemon.boot.member import CHECK_SECONDS, BootedDaemon
from raftnode.daemon.log import LogWriter
from raftnode.daemon.pause_monitor import PauseMonitor
from raftnode.storage.data_dir import DataDir, format_data_dir, read_identity
from raftnode.wire.client import ErrorCode
from raftnode.wire.codes import Refusal
from tests.support.replicas import first_configuration

NODES = '[[node]]\nname = "n1"\naddress = "127.0.0.1:1"\n'


@pytest.fixture
def log():
    return io.StringIO()


@pytest.fixture
def daemon(tmp_path, monkeypatch, log):
    """n1, which has joined, and has not had its vote."""
    monkeypatch.setattr("raftnode.daemon.run.prepare_open_files", lambda: None)
    path, file = tmp_path / "data", tmp_path / "cluster.toml"
    identity = {"cluster_id": "id", "cluster_name": "prod", "node_id": 1, "node_name": "n1", "capacity": "learner"}
    format_data_dir(
        path, address="127.0.0.1:1", configuration=first_configuration([2], [1]), wants_vote=True, **identity
    )
    config, writer = path / data_files.SETTINGS, LogWriter("n1", wall_clock=time.time, stream=log)
    settings = NodeSettings.load(config, missing_ok=True)
    with closing(DataDir.open(path)) as data_dir:
        yield BootedDaemon(data_dir, config, settings, writer, PauseMonitor(), cluster_file=file, credentials=None)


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
def test_only_a_valid_file_of_its_cluster_tells_a_node_the_voters(tmp_path, daemon, text, voters):
    """The leader of a new cluster stops waiting, for good, for each voter that is not in the result."""
    if text is not None:
        (tmp_path / "cluster.toml").write_text(text)
    assert daemon.listed_voters() == voters


def test_a_node_reads_its_file_before_each_request_and_logs_a_refusal_once(tmp_path, daemon, log, monkeypatch):
    own = f'[cluster]\nname = "prod"\n{NODES}'
    other_voter = '[[node]]\nname = "n2"\naddress = "127.0.0.1:2"\n'
    as_learner, omitted = f'{own}kind = "learner"\n{other_voter}', f'[cluster]\nname = "prod"\n{other_voter}'
    files, asked = [own, as_learner, own, omitted, "[cluster", own], []
    replica = Mock(members=Mock(has_had_vote=False), address_book=Mock(identity=daemon._directory.identity))
    daemon._replica, daemon._join = replica, Join(replica)

    async def sleep(seconds):
        if seconds == CHECK_SECONDS and files:
            (tmp_path / "cluster.toml").write_text(files.pop(0))
        elif seconds == CHECK_SECONDS:
            replica.members.has_had_vote = True

    async def ask_for_vote():
        asked.append((tmp_path / "cluster.toml").read_text())
        raise Refused("its quota is too small", ErrorCode.REFUSED, reason_code=Refusal.SMALL_QUOTA)

    monkeypatch.setattr("raftnode.daemon.boot.member.asyncio", Mock(sleep=sleep))
    daemon._ask_for_vote = ask_for_vote
    run(daemon._finish_join())
    assert (asked, log.getvalue().count("node.vote_pending")) == ([own] * 3, 1)
    assert not read_identity(tmp_path / "data").wants_vote
