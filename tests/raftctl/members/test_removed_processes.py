"""A node that was removed while it runs: what it says, and what its data directory says afterwards."""

from pathlib import Path

from tests.raftctl.conftest import Cli
from tests.support.processes import running_cluster


def test_a_removed_node_says_so_everywhere(tmp_path: Path, cli: Cli) -> None:
    """In its log, as the reason for having no leader, and to doctor; before and after it is stopped."""
    said = "n3 was removed from cluster test"
    with running_cluster(tmp_path) as cluster:
        cluster.wait_started()
        cluster.raftctl("member", "remove", "n3", "--yes")
        cluster.wait_for("n3 knows", lambda found: found["n3"].no_leader_reason == said)
        assert (
            f'event=node.removed term=1 reason="{said}" advice="stop this node if it still runs; '
            in cluster.log_text("n3")
        )
        assert "warning: n3 was removed" in cli("status -e", cluster.addresses["n3"]).err
        directory = str(cluster.data_dir("n3"))
        (local,) = cli("doctor -o json --data-dir", directory).json["findings"]
        assert (local["code"], local["next"]) == ("node.removed", f"raftctl cluster remove {tmp_path} n3")
        cluster.cluster_file.rename(tmp_path / "cluster.unused")
        (running,) = cli("doctor -o json --data-dir", directory).json["findings"]
        assert (running["code"], running["next"]) == ("node.removed", f"kill {cluster.pid('n3')}")
        assert "stop it, and move its data away" in running["evidence"][0]
        assert cluster.stop("n3") == 0
        (stopped,) = cli("doctor -o json --data-dir", directory).json["findings"]
        assert stopped["text"].startswith(said)
        others = ",".join(cluster.addresses[name] for name in ("n1", "n2"))
        assert f"raftnode join --cluster {others} --name n3" in stopped["evidence"][0]
        (cluster.data_dir("n3") / "tls").mkdir()
        (cluster.data_dir("n3") / "tls" / "deployed-from").write_text("/prod/cluster.toml")
        (deployed,) = cli("doctor -o json --data-dir", directory).json["findings"]
        assert deployed["next"] == "raftctl deploy /prod/cluster.toml --remove n3"
