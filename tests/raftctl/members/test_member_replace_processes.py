"""raftctl member replace with real nodes."""

import json
import shlex
from pathlib import Path

import pytest

from tests.raftctl.conftest import Cli, Outcome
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


@pytest.mark.parametrize("is_removed_first", [False, True])
def test_only_a_removal_in_the_events_excuses_an_unknown_member(tmp_path: Path, cli: Cli, is_removed_first) -> None:
    """n3 is dead, and n4 has joined. The events are those of real nodes."""
    with running_cluster(tmp_path) as cluster:
        cluster.wait_started()
        cluster.stop("n3")
        cluster.wait_leader(but=["n3"])
        endpoints = ",".join(cluster.addresses[name] for name in ("n1", "n2"))

        def replace(old: str, new: str = "n4") -> Outcome:
            return cli("member replace --yes -o json -e", endpoints, old, new, "--address", cluster.addresses[new])

        assert replace("node3", "n2").code == 3
        cluster.join("n4")
        cluster.start("n4")
        if is_removed_first:
            assert cli("member remove n3 --yes -e", endpoints).code == 0
        assert [replace("node3").code, replace("").code] == [3, 2]
        first = replace("n3").json
        assert (first["changed"], "warnings" in first) == (True, is_removed_first)
        for old in ("n3", "3", cluster.addresses["n3"]):
            again = replace(old).json
            assert (again["changed"], "n3 (id 3) was already removed" in again["warnings"][0]) == (False, True)
        assert replace("node3").code == 3
        members = cli("member list -o json -e", endpoints).json["members"]
        assert [(m["name"], m["kind"]) for m in members] == [("n1", "voter"), ("n2", "voter"), ("n4", "voter")]


def test_the_line_of_an_earlier_replacement_gives_no_further_node_a_vote(tmp_path: Path, cli: Cli) -> None:
    """The events are those of real nodes. n5 is a learner, and n6 was one."""
    with running_cluster(tmp_path) as cluster:
        cluster.wait_started()
        endpoints = ",".join(cluster.addresses[name] for name in ("n1", "n2"))

        def member(words: str) -> int:
            return cli(f"member {words} --yes -e", endpoints).code

        for name in ("n4", "n5", "n6"):
            cluster.join(name)
        cluster.start("n4", "n5")
        assert [member("replace n3 n4"), member("remove n6"), member("replace n3 n4")] == [0, 0, 0]
        assert [member("replace n3 n5"), member("replace n6 n5"), member("replace n3 n2")] == [3, 3, 3]
        members = cli("member list -o json -e", endpoints).json["members"]
        assert [m["name"] for m in members if m["kind"] == "voter"] == ["n1", "n2", "n4"]


@pytest.mark.parametrize(
    "steps",
    [
        "remove n3 --yes; replace n3 n4 --yes",
        "remove n3 --yes; promote n4",
        "promote n4; replace n3 n4 --yes",
        "remove n2 --yes; remove n3 --yes; replace n3 n4 --yes",
    ],
)
def test_the_vote_of_a_removed_voter_is_given_only_once(tmp_path: Path, cli: Cli, steps: str) -> None:
    """The second `replace n3` promoted n5, and the voter that was meant kept its vote."""
    with running_cluster(tmp_path) as cluster:
        cluster.wait_started()
        for name in ("n4", "n5"):
            cluster.join(name)
        cluster.start("n4", "n5")
        endpoints = ",".join(cluster.addresses[name] for name in ("n1", "n4", "n5"))

        def member(words: str) -> Outcome:
            return cli(f"member {words} -o json -e", endpoints)

        cluster.raftctl("wait", "--up", "n4", "--up", "n5", "--lag", "0", "--timeout", "30s")
        assert member("transfer n1").code == 0
        for step in steps.split("; "):
            assert member(step).code == 0, step
        assert member("replace n3 n5 --yes").error == "E_NOT_FOUND"

        assert member("transfer n4").code == 0
        cluster.stop("n1")
        cluster.start("n1")
        cluster.raftctl("wait", "--up", "n1", "--timeout", "30s")
        assert member("replace n3 n5 --yes").error == "E_NOT_FOUND"
        assert member("replace n2 n5 --yes").code == 0
        for repeated in ("n3 n4", "n2 n5"):
            assert member(f"replace {repeated} --yes").json["changed"] is False
        assert [m["name"] for m in member("list").json["members"] if m["kind"] == "voter"] == ["n1", "n4", "n5"]
