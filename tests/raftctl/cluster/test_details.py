"""raftctl metrics and config effective, and data directories: what nodes say about how they run."""

from raftctl.cluster.fetch import known_directories
from raftnode.wire import client as wire
from raftnode.wire.details import NodeDetails
from tests.raftctl.conftest import Cli
from tests.support.fake_node import HANG_UP, FakeCluster


def test_effective_settings_say_where_they_come_from_and_who_differs(cli: Cli) -> None:
    """Without a node, the leader's; a file that would be refused is named on standard error."""
    with FakeCluster(3) as cluster:
        cluster.details = {
            1: NodeDetails(settings={"a.b": "1", "a.c": "2"}, set_in_file=["a.b"], waiting_settings={"a.b": "5"}),
            2: NodeDetails(settings={"a.b": "3", "a.c": "2"}, settings_problem="a.b: must be 1"),
            3: NodeDetails(settings={"a.b": "1", "a.c": "2"}),
        }
        found = cli("config effective -o json -e", cluster.endpoints).json
        assert found["node"] == "n1"
        assert found["settings"] == [
            {"setting": "a.b", "value": "1", "source": "file", "after_restart": "5", "others": {"n2": "3"}},
            {"setting": "a.c", "value": "2", "source": "default", "after_restart": None, "others": {}},
        ]
        shown = cli("config effective n2 -e", cluster.endpoints)
        assert "a.b      3      default  -              n1: 1, n3: 1" in shown.out
        assert "a.b: must be 1" in shown.err


def test_metrics_are_those_of_all_nodes_or_of_one(cli: Cli) -> None:
    with FakeCluster(3) as cluster:
        assert 'raftnode_has_leader{cluster="demo",node="n3"} 1.0' in cli("metrics -e", cluster.endpoints).out
        samples = cli("metrics n2 -o jsonl -e", cluster.endpoints).lines
        assert {sample["labels"]["node"] for sample in samples} == {"n2"}


def test_a_node_that_knows_no_such_request_is_named_with_its_answer(cli: Cli) -> None:
    with FakeCluster(1) as cluster:
        cluster.interfere = lambda node, request: (
            wire.Failed(0, wire.ErrorCode.BAD_REQUEST, "unknown request 34")
            if type(request) is wire.GetDetails
            else None
        )
        for command in ("metrics", "config effective", "config effective n1"):
            failed = cli(f"{command} -e", cluster.endpoints)
            assert (failed.code, "n1 did not report its settings" in failed.err) == (4, True)
            assert "unknown request 34" in failed.err
    with FakeCluster(2) as cluster:
        cluster.interfere = lambda node, request: HANG_UP if type(request) is wire.GetDetails else None
        assert "error: no node reported its settings" in cli("metrics -e", cluster.endpoints).err


def test_a_nodes_own_word_counts_before_what_others_remember() -> None:
    """For its data directory. And of what they remember, what most of them do."""
    described = {
        1: NodeDetails(data_dir="/one", peer_data_dirs={2: "/old", 3: "/three"}),
        2: NodeDetails(data_dir="/two", peer_data_dirs={1: "/one", 3: "/old"}),
        4: NodeDetails(peer_data_dirs={3: "/three"}),
    }
    assert known_directories(described) == {1: "/one", 2: "/two", 3: "/three"}
