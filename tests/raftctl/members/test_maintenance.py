"""raftctl member drain, undrain, can-stop and update, against scripted nodes."""

import math
import time
from typing import Any

import msgspec
import pytest

from raftctl.cluster.gateway_probe import Gateway
from raftctl.cluster.health import build_view
from raftctl.members.stop import evaluate_stop
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.details import NodeDetails
from raftnode.wire.gateway import member_key
from tests.raftctl.conftest import Cli
from tests.raftctl.scripted import damage_n3
from tests.support.fake_node import FakeCluster, Reply, make_status, report_as_unreached

pytestmark = pytest.mark.usefixtures("no_pauses")


def test_can_stop_answers_by_exit_code(cluster: FakeCluster, cli: Cli) -> None:
    """0: the others go on; 6: they would not be a quorum, with the arithmetic; 3: no such member; 4: nobody knows."""
    assert (
        cli("member can-stop n2").out == "n2 can be stopped: without it, 2 of 3 voters would be available, quorum 2\n"
    )
    assert cli("member can-stop n9").code == 3
    cluster.nodes[3].close()
    got = cli("member can-stop n2 -o json")
    assert (got.code, got.json["can_stop"], got.json["voters_left"], got.json["quorum"]) == (6, False, 1, 2)
    assert got.json["reasons"] == ["n3 does not answer"]
    assert cli("member can-stop n3").code == 0, "it is down already"
    for node in cluster.nodes.values():
        node.close()
    assert cli("member can-stop n2 --timeout 0.3s").code == 4


def test_a_member_with_invalid_settings_cannot_be_stopped(cluster: FakeCluster, cli: Cli) -> None:
    """n2 has not reloaded its file yet, and n3 has rejected its own."""
    cluster.details[2] = NodeDetails(settings_problem="node.toml: typo")
    rejecting = wire.StatusResult(0, msgspec.structs.replace(cluster.status(3), reload_failures=["node.key: typo"]))
    cluster.interfere = lambda node, request: rejecting if node == 3 and isinstance(request, wire.GetStatus) else None
    assert cli("member can-stop n1").code == 0
    for name in ("n2", "n3"):
        got = cli(f"member can-stop {name}")
        assert (got.code, got.error, "typo" in got.err) == (6, "E_REFUSED", True)
        got = cli(f"member drain {name}")
        assert (got.code, got.error, "typo" in got.err) == (6, "E_REFUSED", True)
    assert not any(member.drained for member in cluster.members)
    assert cli("member drain n2 --no-wait").code == 0, "it does not say that n2 can be stopped"


def test_can_stop_warns_if_it_may_not_check_the_settings(cluster, cli):
    denial = wire.Failed(0, wire.ErrorCode.DENIED, "any words")
    cluster.interfere = lambda _, request: denial if isinstance(request, wire.GetDetails) else None
    got = cli("member can-stop n2 -o json")
    assert (got.code, got.json["warnings"]) == (0, ["the settings of n2 were not checked: that needs the role monitor"])


def test_a_cluster_file_that_would_stop_a_member_is_reported_like_its_settings(cluster: FakeCluster, cli: Cli) -> None:
    cluster.details[2] = NodeDetails(cluster_file_problem="cluster.toml has the id other")
    got = cli("member can-stop n2")
    assert (got.code, got.error, "has the id other" in got.err) == (6, "E_REFUSED", True)
    (finding,) = (f for f in cli("doctor -o json").json["findings"] if f["code"] == "settings.refused")
    assert finding["text"] == "n2 would not start again: cluster.toml has the id other"


def test_can_stop_does_not_count_who_is_drained_or_behind(cluster: FakeCluster, cli: Cli) -> None:
    """A drained voter may be stopped at the same time; one that lacks entries cannot take over at once."""
    assert cli("member drain n3").code == 0
    assert "n3 is drained" in cli("member can-stop n2").err
    assert cli("member undrain n3 -o json").json["changed"] is True
    for _ in range(2000):
        cluster.append(b"", "")

    def behind(node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.GetStatus):
            return None
        status = cluster.status(node)
        members = [msgspec.structs.replace(m, match_index=5) if m.id == 3 else m for m in status.members]
        return wire.StatusResult(0, msgspec.structs.replace(status, members=members))

    cluster.interfere = behind
    assert "n3 has 5 of 2000 entries" in cli("member can-stop n2").err


@pytest.mark.parametrize(
    ("n3", "joint", "is_allowed"),
    [
        ({"state": "up"}, False, True),
        ({"state": "up"}, True, False),
        ({"state": None, "last_contact_ms": 120}, False, False),
        ({"state": "down"}, False, False),
        ({"state": "rejected"}, False, False),
        ({"state": "full"}, False, False),
        ({"state": "lost-log"}, False, False),
        ({"state": "up", "kind": "learner"}, False, False),
        ({"state": "up", "match_index": None}, False, False),
    ],
)
def test_a_voter_that_only_the_leader_reaches_counts_if_it_has_just_answered(n3, joint, is_allowed):
    """Without a state, the leader is too old to ask it, and its last contact may be from before the command."""
    members = [
        wire.MemberStatus(i, f"n{i}", f"127.0.0.1:{i}", "voter", match_index=5000, state="up") for i in (1, 2, 3)
    ]
    members[2] = msgspec.structs.replace(members[2], **n3)
    view = build_view(
        [make_status(1, members, role="leader", leader_id=1, commit_index=5000, last_log_index=5000, joint=joint)]
    )
    assert evaluate_stop(view, view.members[1]).allowed is is_allowed


def report_links(cluster, lost, field="cannot_dial", seconds=math.inf):
    """For this long, each node in `lost` has no connection to the peers that are given for it."""
    until = time.monotonic() + seconds

    def answer(node, request):
        if not isinstance(request, wire.GetStatus) or time.monotonic() > until:
            return None
        peers = lost.get(node, ())
        value = dict.fromkeys(peers, "connection refused") if field == "cannot_dial" else peers
        return wire.StatusResult(0, msgspec.structs.replace(cluster.status(node), **{field: value}))

    cluster.interfere = answer


@pytest.mark.long
@pytest.mark.parametrize("field", ["cannot_dial", "dialing"])
def test_the_leader_cannot_stop_if_the_followers_cannot_connect_to_each_other(cluster, cli, field):
    """An older node reports only `cannot_dial`, and a node that has just started only `dialing`."""
    report_links(cluster, {2: (3,), 3: (2,)}, field)
    got = cli("member can-stop n1 -o json")
    assert (got.code, got.json["voters_left"]) == (6, 1)
    assert got.json["reasons"] == ["n2 cannot connect to n3", "n3 cannot connect to n2"]
    assert cli("member can-stop n1 --timeout 1s").code == 6
    assert cli("member drain n1").error == "E_QUORUM"
    assert not any(member.drained for member in cluster.members)
    assert cli("member can-stop n2").code == 0


def test_one_follower_that_reaches_the_other_is_not_enough(cluster, cli):
    """n1 handed over to n2, whose log was then longer than that of n3. Neither could win the next election."""
    report_links(cluster, {2: (3,), 3: (1,)})
    got = cli("member can-stop n1 -o json --timeout 2s")
    assert (got.code, got.json["voters_left"], got.json["reasons"]) == (6, 1, ["n2 cannot connect to n3"])


def test_a_leader_that_stays_needs_only_its_own_links(cluster, cli):
    report_links(cluster, {3: (1, 2)})
    got = cli("member can-stop n2 -o json")
    assert (got.code, got.json["voters_left"], got.json["reasons"]) == (0, 2, [])


def test_can_stop_waits_for_a_link_that_is_being_dialed_again(cluster, cli):
    report_links(cluster, {2: (3,), 3: (2,)}, seconds=4)
    assert cli("member can-stop n1").code == 0


def drop_packets(cluster, *links, refusing=()):
    """Let these links fail from the first node to the second, although no status shows it."""

    def answer(node, request):
        if not isinstance(request, wire.ProbeLinks):
            return None
        if node in refusing:
            return wire.Failed(0, wire.ErrorCode.BUSY, "too many probes")
        return wire.LinksProbed(0, [peer for peer in request.peers if peer != node and (node, peer) not in links], [])

    cluster.interfere = answer


def apart(ones, others):
    return [link for one in ones for other in others for link in ((one, other), (other, one))]


@pytest.mark.parametrize(
    ("voters", "links", "left"),
    [
        (3, apart([2], [3]), 1),
        (3, [], 2),
        (3, [(2, 3)], 1),
        (4, apart([2], [3]), 2),
        (4, apart([2], [3, 4]), 2),
        (5, apart([2], [3]) + apart([4], [5]), 4),
        (5, apart([2], [3, 4]) + apart([3], [4]), 2),
        (5, apart([2], [3, 4, 5]), 3),
        (5, apart([2, 3], [4, 5]), 2),
    ],
)
def test_the_leader_can_stop_only_if_the_others_reach_a_quorum_now(cli, voters, links, left):
    """can-stop agreed five seconds after the link between the followers had begun to drop all packets."""
    with FakeCluster(voters) as cluster:
        drop_packets(cluster, *links)
        is_allowed = left > voters // 2
        got = cli("member can-stop n1 -o json --timeout 2s -e", cluster.endpoints)
        assert (got.code, got.json["voters_left"]) == (0 if is_allowed else 6, left)
        assert not got.json.get("warnings")
        got = cli("member drain n1 --dry-run --timeout 2s -e", cluster.endpoints)
        assert got.code == (0 if is_allowed else 6)


def test_voters_that_cannot_be_asked_prove_no_link(cluster, cli):
    drop_packets(cluster, refusing=(2,))
    got = cli("member can-stop n1 --timeout 2s")
    assert (got.code, "n2 cannot be asked to test its links: too many probes" in got.err) == (6, True)
    assert "when you can reach the other voters" in got.err
    drop_packets(cluster, (2, 3))
    assert "when the other voters can connect to each other" in cli("member can-stop n1 --timeout 2s").err


def test_the_probe_of_a_leader_that_stays_is_enough(cluster, cli):
    def answer(node, request):
        if node != 1 or not isinstance(request, wire.GetStatus):
            return None
        status = cluster.status(1)
        members = [msgspec.structs.replace(member, state="up") for member in status.members]
        return wire.StatusResult(0, msgspec.structs.replace(status, members=members))

    cluster.interfere = answer
    assert (cli("member can-stop n2").code, cluster.count(wire.ProbeLinks)) == (0, 0)


def test_a_learner_can_always_stop(cluster: FakeCluster, cli: Cli) -> None:
    """Also where nobody leads."""
    assert cli("member demote n3").code == 0
    cluster.leader = 0
    assert (
        cli("member can-stop n3").out == "n3 can be stopped: it is a learner, which does not count toward the quorum\n"
    )
    assert cli("member can-stop n2 --timeout 0.3s").code == 5
    cluster.stop(2)
    assert cli("member can-stop n3").code == 0, "the voters lack a quorum with it, too"


def test_drain_and_undrain_are_idempotent_and_shown(cluster: FakeCluster, cli: Cli) -> None:
    """In the tables as a state; in JSON the state stays what it was."""
    assert cli("member drain n2 --dry-run -o json").json["would_change"] is True
    assert [cli("member drain n2 -o json").json["changed"] for _ in range(2)] == [True, False]
    assert [line.split()[4] for line in cli("member list").out.splitlines()] == [
        "STATE",
        "healthy",
        "drained",
        "healthy",
    ]
    member = cli("status -o json").json["members"][1]
    assert (member["state"], member["drained"]) == ("healthy", True)
    got = cli("member transfer n2")
    assert got.code == 6
    assert got.advice == ["member undrain n2"]
    assert [cli("member undrain n2 -o json").json["changed"] for _ in range(2)] == [True, False]


def test_a_drain_ends_when_another_node_leads(cluster: FakeCluster, cli: Cli) -> None:
    """Until then it is in progress: exit 7."""
    got = cli("member drain n1 --timeout 0.5s")
    assert got.code == 7
    assert "n1 still leads" in got.err
    assert cli("member transfer n1 -o json").json["changed"] is False
    cluster.leader, cluster.term = 2, 8
    assert cli("member drain n1 -o json").json["changed"] is False


def test_a_drain_that_would_cost_the_quorum_names_the_drained_voter(cluster: FakeCluster, cli: Cli) -> None:
    assert cli("member drain n2 -o json").json["drained"] is True
    got = cli("member drain n3")
    assert (got.code, got.error, got.advice) == (6, "E_QUORUM", ["member undrain n2"])
    assert cli(f"{got.advice[0]} -o json").json["drained"] is False
    assert cli("member drain n3").code == 0


@pytest.mark.parametrize(
    ("answering", "options", "code", "left"),
    [((1,), "", 0, [1]), ((), "", 0, [1]), ((), "--dry-run", 0, [1, 2]), ((2,), "", 6, [1, 2])],
)
def test_only_the_stopped_gateway_of_the_named_member_is_forgotten(
    cluster, cli, monkeypatch, answering, options, code, left
):
    gateways = [Gateway(node, f"n{node}", "", "healthy" if node in answering else "down", "") for node in (1, 2)]
    monkeypatch.setattr("raftctl.commands.member.forget_gateway.ask_gateways", lambda *_: gateways)
    for node in (1, 2):
        cluster.machine.apply(cluster.append(b"", ""), kv.encode(kv.Put(member_key(node, 1), b"http://127.0.0.1:9")))
    assert cli(f"member forget-gateway n2 {options}").code == code
    assert [node for node in (1, 2) if cluster.machine.record(member_key(node, 1))] == left


def test_a_member_without_a_gateway_has_none_to_forget(cluster, cli):
    cluster.machine.apply(cluster.append(b"", ""), kv.encode(kv.Put(member_key(3, 1), b"http://127.0.0.1:9")))
    assert cli("member forget-gateway n2 -o json").json["changed"] is False


def test_update_changes_an_address_once(cluster: FakeCluster, cli: Cli) -> None:
    """It asks who answers there: nobody, or the member itself."""
    old, new = cluster.members[2].address, "127.0.0.1:9"
    report_as_unreached(cluster, new)
    assert f"from {old} to {new}" in cli(f"member update n3 --dry-run --address {new}").err
    got = cli(f"member update n3 -o json --address {new}").json
    assert got["next"].startswith("check the address; "), "it may have a typo"
    assert (got["changed"], got["address"], got["previous_address"]) == (True, new, old)
    assert cli(f"member update n3 -o json --address {new}").json["changed"] is False
    assert cli(f"member update n3 -o json --address {old}").json["changed"] is True
    said = cli(f"member update n3 --timeout 0.3s --address {new}").err
    assert f"--address {old} " in said.partition("or revert it: raftctl member update")[2]


@pytest.mark.parametrize(("voters", "stopped"), [(2, []), (3, [3]), (5, [4, 5])])
def test_a_voter_that_the_quorum_needs_moves_as_the_leader_and_is_not_to_be_stopped(cli, voters, stopped):
    with FakeCluster(voters) as nodes:
        for node in stopped:
            nodes.stop(node)
        update = f"member update n2 --address 127.0.0.1:9 --no-wait -e {nodes.endpoints}"
        got = cli(update)
        assert (got.code, got.error, "stop" in got.err) == (6, "E_QUORUM", False), got.err
        assert [cli(line).code for line in (*got.advice, update)] == [0, 0]


@pytest.mark.parametrize("dry_run", ["", "--dry-run"])
def test_update_refuses_an_address_that_is_anothers(cluster: FakeCluster, cli: Cli, dry_run: str) -> None:
    """A member's, or a stranger's who answers there, unless that is not to be checked."""
    got = cli(f"member update n3 {dry_run} --address {cluster.nodes[2].address}")
    assert got.code == 6
    assert "n2 (id 2)" in got.err
    with FakeCluster(1, cluster_id="other") as stranger:
        address = stranger.nodes[1].address
        assert cli(f"member update n3 {dry_run} --address {address}").code == 6
        assert cluster.count(wire.ChangeMembers) == 0
        assert cli(f"member update n3 {dry_run} --no-check --no-wait --address {address}").code == 0


def test_a_snapshot_of_all_members_and_of_one_is_refused(cluster: FakeCluster, cli: Cli) -> None:
    """--node was ignored."""
    got = cli("snapshot trigger --all --node n2")
    assert (got.code, cluster.count(wire.TriggerSnapshot)) == (2, 0)
    assert "--all and --node cannot be used together" in got.err


@pytest.mark.parametrize("kind", ["voter", "learner"])
def test_a_member_with_damaged_files_cannot_be_stopped(cluster: FakeCluster, cli: Cli, kind: str) -> None:
    """It would not start again. It still works, so it counts for the others."""
    damage_n3(cluster)
    assert cli("member can-stop n2").code == 0
    if kind == "learner":
        assert cli("member demote n3").code == 0
    got = cli("member can-stop n3 -o json")
    assert (got.code, got.error, got.json["can_stop"]) == (6, "E_REFUSED", False)
    assert "damaged" in got.json["reasons"][0]


def test_drain_waits_until_a_member_has_healed_its_files(cluster: FakeCluster, cli: Cli) -> None:
    """A script restarts the member as soon as the command succeeds."""
    damage_n3(cluster)
    got = cli("member drain n3 --timeout 0.5s")
    assert (got.code, "damaged" in got.err) == (7, True)
