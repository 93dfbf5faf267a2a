"""Builds a node that has lost its data, and the records of its peers."""

from pathlib import Path

from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.provisioning.lost_data import LostData, PeerRecord

MET = {1: "a", 2: "b", 3: "c"}


def lost(*peer_records: PeerRecord, is_on_one_machine: bool = True) -> LostData:
    hosts = ["127.0.0.1"] * 3 if is_on_one_machine else ["h1", "h2", "h3"]
    nodes = tuple(ClusterNode(n, f"n{n}", f"{host}:{n}", Path(f"data/n{n}")) for n, host in enumerate(hosts, 1))
    cluster = ClusterFile(Path("cluster.toml"), "demo", "id", "id", nodes)
    return LostData(cluster, nodes[2], Path("data/n3"), {w.node_id: w for w in peer_records})


def peer_record(node: int, *, has_data: bool = True, runs: bool = True, known: dict[int, str] = MET) -> PeerRecord:
    return PeerRecord(node, MET[node], known, has_data, runs)
