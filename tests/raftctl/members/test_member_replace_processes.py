"""raftctl member replace with real nodes."""

import json
import shlex
from pathlib import Path

from tests.support.processes import running_cluster


def test_the_leader_itself_is_replaced(tmp_path: Path) -> None:
    """With real processes: the leader leaves, the new member votes, and what was written is still there."""
    with running_cluster(tmp_path) as cluster:
        cluster.raftctl("kv", "put", "key", "value")
        leader = cluster.wait_leader()
        cluster.join("n4")
        cluster.start("n4")
        done = cluster.raftctl("member", "replace", leader, "n4", "--address", cluster.addresses["n4"], "--yes")
        assert done.stdout.startswith("changed: true")
        new = cluster.wait_leader(but=[leader])
        members = cluster.statuses()[new].members
        assert {m.name for m in members} == {*cluster.names} - {leader}
        assert {m.kind for m in members} == {"voter"}
        assert cluster.raftctl("kv", "get", "key", "--raw").stdout == "value"


def test_a_replacement_in_steps_waits_for_nobody(tmp_path: Path) -> None:
    """With real processes and --no-wait: begun before the new node runs, and ended by the same command when it has
    caught up."""
    with running_cluster(tmp_path) as cluster:
        leader = cluster.wait_leader()
        old = next(name for name in cluster.names if name != leader)
        cluster.join("n4")
        words = shlex.split(f"member replace {old} n4 --address {cluster.addresses['n4']} --yes --no-wait -o json")
        begun = json.loads(cluster.raftctl(*words).stdout)
        assert (begun["changed"], begun["done"]) == (False, False)
        cluster.start("n4")
        cluster.wait_for(
            "n4 has caught up",
            lambda found: any(
                m.name == "n4" and m.promotable for s in found.values() if s.role == "leader" for m in s.members
            ),
        )
        ended = json.loads(cluster.raftctl(*words).stdout)
        assert (ended["changed"], ended["done"], ended["replaced"]["name"]) == (True, True, old)
        assert json.loads(cluster.raftctl(*words).stdout)["changed"] is False
