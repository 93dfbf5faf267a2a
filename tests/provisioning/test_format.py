"""A data directory is formatted once, whoever else tries it at the same time."""

import os
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, nullcontext
from dataclasses import replace
from pathlib import Path

import pytest

from raftnode.cli_common.errors import ConflictError
from raftnode.config.cluster_file import ClusterFile, ClusterNode, derived_id
from raftnode.config.data_files import WATERMARK_BOOT
from raftnode.core.membership import make_configuration
from raftnode.provisioning import format as formats
from raftnode.provisioning.lost_data import PeerRecord, peer_record_of
from raftnode.storage.data_dir import DataDir, NodeIdentity, format_data_dir
from raftnode.wire.client import MemberStatus
from tests.support.fake_node import make_status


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


N1, N2 = ClusterNode(1, "n1", "[::1]:7001", None), ClusterNode(2, "n2", "[::1]:7002", None)


def file_of(*nodes: ClusterNode, name: str = "demo", given_id: str = "") -> ClusterFile:
    return ClusterFile(Path("cluster.toml"), name, given_id or derived_id(name, nodes), given_id, nodes)


@pytest.mark.parametrize("has_run", [False, True])
@pytest.mark.parametrize(
    ("later", "is_own"),
    [
        (file_of(N1, N2, ClusterNode(3, "n3", "[::1]:7003", None)), True),
        (file_of(N1), True),
        (file_of(replace(N1, address="[::1]:8001"), N2), True),
        (file_of(replace(N1, kind="learner"), N2), True),
        (file_of(N1, N2, given_id="restored"), False),
        (file_of(N1, N2, name="other"), False),
        (file_of(replace(N1, id=7), N2), False),
    ],
    ids=["grown", "shrunk", "moved", "demoted", "restored", "renamed", "joined again"],
)
def test_a_directory_that_has_run_stays_its_members(
    tmp_path: Path, later: ClusterFile, is_own: bool, has_run: bool
) -> None:
    """Before the first start, another file would give the founders different clusters."""
    formats.format_node(file_of(N1, N2), "n1", tmp_path)
    if has_run:
        with closing(DataDir.open(tmp_path)) as data_dir:
            data_dir.next_boot()
    if is_own and has_run:
        assert formats.format_node(later, "n1", tmp_path)[2] is False
    else:
        with pytest.raises(ConflictError):
            formats.format_node(later, "n1", tmp_path)


def test_a_founder_may_start_first_after_the_others_have_grown_the_cluster(tmp_path: Path) -> None:
    first, grown = file_of(N1, N2), file_of(N1, N2, ClusterNode(3, "n3", "[::1]:7003", None))
    formats.format_node(first, "n1", tmp_path)
    n2 = PeerRecord(2, "", {}, has_data=True, runs=True, founders=frozenset((1, 2)))
    assert not formats.format_node(grown, "n1", tmp_path, ask_peers=lambda own, *_: [n2] * (own.id == first.id))[2]


@pytest.mark.parametrize(
    ("kind", "configuration_index", "last_log_index", "is_rival"),
    [("voter", 0, 5, True), ("voter", 4, 5, False), ("learner", 0, 5, False), ("voter", 0, 0, False)],
    ids=["formatted later", "joined", "still joining", "no leader yet"],
)
def test_a_founder_does_not_start_beside_a_second_cluster_with_its_id(
    tmp_path: Path, kind: str, configuration_index: int, last_log_index: int, is_rival: bool
) -> None:
    """n2 and n3 were added to the file, and formatted while n1 was down. Both sides acknowledged writes."""
    formats.format_node(file_of(N1, given_id="id"), "n1", tmp_path)
    with closing(DataDir.open(tmp_path)) as data_dir:
        data_dir.next_boot()
    grown = file_of(N1, N2, ClusterNode(3, "n3", "[::1]:7003", None), given_id="id")
    members = [MemberStatus(n.id, n.name, n.address, kind if n is N2 else "voter") for n in grown.nodes]
    n2 = make_status(
        2, members, cluster_id="id", configuration_index=configuration_index, last_log_index=last_log_index
    )
    with (
        pytest.raises(ConflictError, match="a second cluster with the id id runs at n2") if is_rival else nullcontext()
    ):
        formats.format_node(grown, "n1", tmp_path, ask_peers=lambda *_: [peer_record_of(n2, "id")])


def test_the_leader_chooses_the_id_of_a_node_that_joins_whatever_the_file_says(tmp_path: Path) -> None:
    file = file_of(N1, N2, given_id="id")
    own = {"node_id": 7, "node_name": "n2", "address": N2.address, "capacity": "learner"}
    configuration = make_configuration([1], learners=[7])
    format_data_dir(tmp_path, cluster_id="id", cluster_name="demo", configuration=configuration, **own)
    assert formats.format_node(file, "n2", tmp_path)[1].node_id == 7


def test_another_spelling_is_the_same_address_before_the_first_start_too(tmp_path: Path) -> None:
    formats.format_node(file_of(N1, N2), "n1", tmp_path)
    respelled = [replace(node, address=node.address.replace("::1", "0:0:0:0:0:0:0:1")) for node in (N1, N2)]
    assert not formats.format_node(file_of(*respelled), "n1", tmp_path)[2]
