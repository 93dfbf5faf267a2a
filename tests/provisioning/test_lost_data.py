"""What an operator reads about a voter whose data directory is gone: only what is right in that case."""

from dataclasses import replace
from pathlib import Path

import pytest

from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.provisioning.lost_data import LostData, PeerRecord, lost_data
from raftnode.wire.client import MemberStatus, StatusResult, TlsStatus
from tests.provisioning.helpers import MET, lost, peer_record
from tests.support.fake_node import make_status


def test_with_a_quorum_the_node_comes_back_as_a_new_member() -> None:
    """The commands keep its name, address and directory."""
    found = lost(peer_record(1), peer_record(2))
    join = "raftnode join --cluster 127.0.0.1:1,127.0.0.1:2 --name n3 --address 127.0.0.1:3 --data-dir data/n3"
    assert found.is_certain
    assert found.way_back == (
        f"bring it back as a new member: raftctl member remove n3 --yes -e 127.0.0.1:1,127.0.0.1:2; then: {join}"
    )
    removed = {1: "a", 2: "b"}
    found = lost(peer_record(1, known=removed), peer_record(2, known=removed))
    assert (found.is_certain, found.way_back) == (True, f"add it as a new member: {join}")


def test_a_stopped_node_is_started_first() -> None:
    """Its data is on this machine, so a quorum is left."""
    found = lost(peer_record(1), peer_record(2, runs=False))
    assert found.way_back.startswith("first start n2: raftctl cluster up -f cluster.toml --node n2; ")


def test_without_a_majority_the_rest_is_saved_first() -> None:
    """Another node without data counts for nothing, whether it is missing or was formatted again."""
    save = "the data of a majority is lost: save the rest, and form a new cluster from it: raftctl recover data/n1"
    assert lost(peer_record(1)).way_back == save
    assert lost(peer_record(1), peer_record(2, has_data=False)).way_back == f"{save} data/n2"
    again = PeerRecord(2, "new", MET, True, True)
    assert lost(peer_record(1), again).way_back == f"{save} data/n2"


def test_a_silent_node_on_another_machine_may_have_its_data() -> None:
    """Nobody can tell from here."""
    assert lost(peer_record(1), is_on_one_machine=False).way_back == (
        "first start n2, and repeat this command; if their data is lost too, save the rest: on the machine of n1: "
        "raftctl recover DIR"
    )


def lost_among(members: dict[int, str], *answering: int) -> LostData:
    """Return the loss of n3 in a cluster whose members are no longer those of its file."""
    file = lost(is_on_one_machine=False)
    listed = [MemberStatus(i, name, f"h{name[1]}:{name[1]}", "voter", instance_id="x") for i, name in members.items()]
    statuses = [make_status(i, listed, cluster_id="id", instance_id="x", last_log_index=9) for i in answering]
    return lost_data(file.cluster, file.node, file.path, {}, [StatusResult(0, status) for status in statuses])


def test_a_voter_that_was_replaced_is_not_to_be_started() -> None:
    """n4 has the vote of n2, and was not asked, because the file does not have it: the cluster may be well."""
    found = lost_among({1: "n1", 3: "n3", 4: "n4"}, 1)
    assert found.is_certain
    assert found.way_back.endswith("raftctl status -e h1:1,h4:4")
    assert not any(wrong in found.way_back for wrong in ("n2", "raftctl recover"))


def test_members_that_joined_again_count_under_their_new_ids() -> None:
    """n2 is part of the quorum, and n3 is still a member."""
    found = lost_among({1: "n1", 5: "n2", 6: "n3"}, 1, 5)
    assert found.reason.startswith("n1 and n2 have ")
    assert found.way_back.startswith(
        "bring it back as a new member, on its machine: raftctl member remove n3 --yes -e h1:1,h2:2; "
    )


def test_the_commands_have_the_credentials_of_the_node(tmp_path: Path) -> None:
    """Its machine has no context. If the certificate is lost too, it comes first."""
    file = lost(is_on_one_machine=False)
    listed = [MemberStatus(n, f"n{n}", f"h{n}:{n}", "voter", instance_id="x") for n in MET]
    tls = TlsStatus("required")
    statuses = [make_status(n, listed, cluster_id="id", instance_id="x", last_log_index=9, tls=tls) for n in (1, 2)]
    found = lost_data(file.cluster, file.node, tmp_path, {}, [StatusResult(0, status) for status in statuses])
    assert "raftctl tls node n3" in found.way_back
    (tmp_path / "tls").mkdir()
    assert (
        f"machine: raftctl member remove n3 --yes --keep-certificate -e h1:1,h2:2 --credentials {tmp_path}/tls; "
        in found.way_back
    )


@pytest.mark.parametrize("peer_records", [[], [peer_record(1, has_data=False)], [peer_record(1, known={**MET, 3: ""})]])
def test_a_first_start_is_no_loss(peer_records: list[PeerRecord]) -> None:
    """Nothing answers, nothing was written, or the others elected a leader before the last machine was formatted."""
    assert not lost(*peer_records).is_certain


@pytest.mark.parametrize(("name", "is_member"), [("n2", True), ("n3", True), ("n4", False)])
def test_a_file_without_an_id_forms_no_second_cluster_after_it_has_grown(name: str, is_member: bool) -> None:
    """Its derived id has changed. n2 has lost its data, n3 has never run, and n4 is new."""
    nodes = tuple(ClusterNode(n, f"n{n}", f"h{n}:1", None) for n in (1, 2, 3, 4))
    members = [MemberStatus(n.id, n.name, n.address, "voter", instance_id="x" * (n.id < 3)) for n in nodes[:3]]
    answers = [StatusResult(0, make_status(1, members, cluster_id="before", cluster_name="demo", last_log_index=9))]
    cluster = ClusterFile(Path("cluster.toml"), "demo", "after", "", nodes)
    found = lost_data(cluster, cluster.pick([name])[0], Path("data"), {}, answers)
    assert (found.is_certain, found.is_member) == (True, is_member)
    for other in (replace(cluster, given_id="after"), replace(cluster, name="other")):
        assert not lost_data(other, found.node, Path("data"), {}, answers).is_certain


def test_new_nodes_in_the_file_are_no_lost_majority() -> None:
    """Three nodes are stopped, and the file has four more. The advice was to recover."""
    nodes = tuple(ClusterNode(n, f"n{n}", f"127.0.0.1:{n}", Path(f"data/n{n}")) for n in range(1, 8))
    records = {node: peer_record(node, runs=False) for node in MET}
    found = LostData(ClusterFile(Path("cluster.toml"), "demo", "id", "id", nodes), nodes[3], Path("n4"), records)
    assert found.way_back.startswith("first start n1, n2 and n3: ")
    assert "; then add it as a new member: raftnode join " in found.way_back
