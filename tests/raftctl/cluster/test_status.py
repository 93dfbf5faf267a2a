"""The main view: raftctl status, wait and cluster health, and the pure functions under them."""

import socket
import time

import msgspec
import pytest

from raftctl.cluster.connection import command_error
from raftctl.cluster.health import SAVE_FIRST, build_view
from raftctl.cluster.member_state import Attempts
from raftctl.cluster.problems import replaced_data, replaced_problems
from raftctl.cluster.status_report import status_report
from raftctl.cluster.view import find_member
from raftctl.commands.wait import build_conditions, parse_comparison
from raftctl.output.table import plain_lines
from raftnode.cli_common.errors import Unreachable, UsageError
from raftnode.client.errors import NoLeader
from raftnode.config.values import rfc3339
from raftnode.wire.client import GetStatus, MemberState, MemberStatus, NodeStatus, StatusResult, TlsStatus
from tests.raftctl.conftest import Cli
from tests.raftctl.scripted import FOLLOWER, LEADER, MEMBERS
from tests.support.fake_node import SILENCE, FakeCluster, Reply, make_status

MAJORITY_LOST = f"{SAVE_FIRST}: see THE MAJORITY IS LOST in raft-operations(7)"


def test_the_table_reads_as_documented() -> None:
    """A node that does not answer is down, with its numbers from the leader's view."""
    report = status_report(build_view([LEADER, FOLLOWER]), {})
    assert plain_lines(report, wide=False) == [
        "cluster demo  DEGRADED  2/3 voters up, quorum 2, tolerates 0 more failures",
        "NAME  ID  ROLE    STATE    TERM  COMMIT  APPLIED  LAG  SEEN",
        "n1    1   leader  healthy  12    10485   10485    0    -",
        "n2    2   voter   healthy  12    10485   10484    1    0.1s",
        "n3    3   voter   down     -     9120    -        -    4m2s",
    ]


def test_status_points_to_doctor_for_a_member_that_has_never_run(cluster: FakeCluster, cli: Cli) -> None:
    added = MemberStatus(4, "n4", "127.0.0.1:7004", "learner", 0, 9, "probe", -1, False)

    def answer(node: int, request: object) -> Reply | None:
        if not isinstance(request, GetStatus):
            return None
        status = cluster.status(node)
        status = msgspec.structs.replace(status, members=[*status.members, added], tls=TlsStatus("off"))
        return StatusResult(0, status)

    cluster.interfere = answer
    assert cli("status").advice[-1] == "doctor"


def test_health_follows_from_who_is_up() -> None:
    """healthy, degraded, no-leader and no-quorum, each with its reasons."""
    third = make_status(3, MEMBERS, term=12, leader_id=1, commit_index=10485, applied_index=10485)
    heard = [MEMBERS[0], MEMBERS[1], msgspec.structs.replace(MEMBERS[2], last_contact_ms=50)]
    leader = msgspec.structs.replace(LEADER, members=heard)
    assert build_view([leader, FOLLOWER, third]).health == "healthy"
    assert build_view([LEADER, FOLLOWER]).health == "degraded"
    lost = [msgspec.structs.replace(s, leader_id=None) for s in (FOLLOWER, third)]
    assert build_view(lost).health == "no-leader"
    alone = build_view([lost[0]])
    assert (alone.health, alone.voters_up, alone.quorum, alone.tolerates) == ("no-quorum", 1, 2, 0)


def test_a_cluster_without_a_leader_says_why() -> None:
    """Who asks for votes and who refuses them, who is silent and how, and whose log is the longest."""
    asking = msgspec.structs.replace(
        FOLLOWER,
        leader_id=None,
        role="candidate",
        last_log_index=10486,
        no_leader_reason=(
            "this node asks for votes in term 12: 1 of 3 granted, 2 needed; no answer from node 3, 1; node 1 refused: "
            "its log ends at index 10485"
        ),
    )
    refusing = msgspec.structs.replace(
        LEADER,
        role="follower",
        leader_id=None,
        no_leader_reason="no leader was heard from; this node campaigns in 0.4 s",
    )
    view = build_view(
        [asking, refusing], Attempts(refused={"10.0.0.3:1"}, failures={"10.0.0.3:1": "connection refused"})
    )
    assert view.health == "no-leader"
    assert view.reasons == (
        "there is no leader",
        "n3 is down or listening on another address: connection refused",
        "n1: no leader was heard from; it campaigns in 0.4 s",
        "n2: it asks for votes in term 12: 1 of 3 granted, 2 needed; no answer from n3, n1; n1 refused: its log ends "
        "at index 10485",
        "of the voters that answer, n2 has the longest log: it ends at entry 10486 (n1 10485)",
    )
    assert not any("n1:" in reason for reason in build_view([LEADER, FOLLOWER]).reasons)


def test_the_first_node_of_a_new_cluster_says_what_it_waits_for() -> None:
    """`status` gave nine reasons, one of them for voters that are gone for good."""
    members = [MemberStatus(i, f"n{i}", f"h:{i}", "voter") for i in (1, 2, 3)]
    status = make_status(1, members, leader_id=None, term=0, last_log_index=0, commit_index=0, applied_index=0)
    silent = {"h:2": "connection refused", "h:3": "no answer"}
    assert build_view([status], Attempts(failures=silent)).reasons == (
        "a new cluster elects its first leader when 2 of its 3 voters are running: start n2 or n3",
        "n2 at h:2: connection refused; n3 at h:3: no answer",
    )
    (condition,) = build_conditions(
        leader=False, members=None, voters=None, up=["n1"], applied_to=None, lag=None, health=None
    )
    assert condition(build_view([status], Attempts(failures=silent))).endswith("start n2 or n3")
    assert (
        MAJORITY_LOST
        in build_view([msgspec.structs.replace(status, last_log_index=1)], Attempts(failures=silent)).reasons
    )


def test_a_stale_leader_is_not_the_leader() -> None:
    """Two nodes say that they lead: the one in the highest term does."""
    new = msgspec.structs.replace(FOLLOWER, role="leader", term=13, leader_id=2)
    view = build_view([LEADER, new])
    assert view.leader is new


def test_a_silent_member_that_the_leader_hears_is_unreachable_not_down() -> None:
    """It counts as up, unless its address refuses: then nobody listens there."""
    heard = [MEMBERS[0], MEMBERS[1], msgspec.structs.replace(MEMBERS[2], last_contact_ms=50)]
    leader = msgspec.structs.replace(LEADER, members=heard)
    assert build_view([leader, FOLLOWER]).members[2].state == "unreachable"
    assert build_view([leader, FOLLOWER], Attempts(refused={"10.0.0.3:1"})).members[2].state == "down"


def test_a_wiped_member_is_rejected_and_does_not_count_as_up() -> None:
    """It runs and answers us, but the others refuse it: it has no vote to give, so the tolerance is without it."""
    refused = {1: "instance: node 3 was wiped", 2: "instance: node 3 was wiped"}
    wiped = make_status(3, MEMBERS, term=0, role="pre_candidate", counters={"dials_rejected": 105}, cannot_dial=refused)
    view = build_view([LEADER, FOLLOWER, wiped])
    assert (view.members[2].state, view.members[2].up) == ("rejected", False)
    assert (view.voters_up, view.tolerates, view.health) == (2, 0, "degraded")
    assert view.reasons == (
        "n3 is rejected: the others refuse it, because it was wiped or replaced; remove it, then: raftnode join --help",
    )


def test_a_wiped_member_is_rejected_also_while_nobody_leads() -> None:
    """Both have met rejections by then: the wiped one is the one whose log is empty though entries were committed."""
    wiped = make_status(3, MEMBERS, term=0, counters={"dials_rejected": 9})
    met = msgspec.structs.replace(FOLLOWER, leader_id=None, last_log_index=10485, counters={"dials_rejected": 3})
    view = build_view([met, wiped])
    assert [m.state for m in view.members] == ["down", "healthy", "rejected"]
    assert view.health == "no-quorum"


def test_a_member_that_the_leader_does_not_hear_and_that_does_not_follow_is_isolated_and_not_up() -> None:
    """A young leader has not heard from everyone yet, and whoever follows it is not cut off."""
    alone = make_status(3, MEMBERS, term=12)
    assert [(m.state, m.up) for m in build_view([LEADER, FOLLOWER, alone]).members][2] == ("isolated", False)
    follows = msgspec.structs.replace(alone, leader_id=1, applied_index=10485)
    assert build_view([LEADER, FOLLOWER, follows]).members[2].up
    young = msgspec.structs.replace(LEADER, uptime_ms=500)
    assert build_view([young, FOLLOWER, alone]).members[2].up


def proved(state: MemberState, reason: str = "", **fields: object) -> NodeStatus:
    """Return the leader's status with its proof about n3; the others are up."""
    members = [msgspec.structs.replace(m, state=MemberState.UP.value, last_contact_ms=1) for m in MEMBERS]
    members[2] = msgspec.structs.replace(members[2], state=state.value, reason=reason, **fields)
    return msgspec.structs.replace(LEADER, members=members)


@pytest.mark.parametrize(
    ("state", "answers", "shown", "up"),
    [
        (MemberState.UP, True, "healthy", True),
        (MemberState.UP, False, "unreachable", True),
        (MemberState.DOWN, True, "isolated", False),
        (MemberState.DOWN, False, "down", False),
        (MemberState.REJECTED, True, "rejected", False),
        (MemberState.FULL, True, "full", False),
        (MemberState.FULL, False, "full", False),
        (MemberState.LOST_LOG, True, "lost-log", False),
        (MemberState.STUCK, True, "stuck", False),
        (MemberState.CATCHING_UP, True, "catching-up", False),
    ],
)
def test_a_member_is_up_where_the_leader_proves_it(state: MemberState, answers: bool, shown: str, up: bool) -> None:
    """Whatever it says itself, and however little it lags."""
    own = make_status(3, MEMBERS, term=12, leader_id=1, commit_index=10485, applied_index=10485)
    view = build_view([proved(state), FOLLOWER, *([own] if answers else [])])
    assert (view.members[2].state, view.members[2].up) == (shown, up)
    assert (view.voters_up, view.tolerates) == ((3, 1) if up else (2, 0))


def test_the_reason_is_the_leaders() -> None:
    """It has the figures."""
    reason = "n3 lost its log: it ends at entry 70, and n3 had acknowledged entry 100"
    assert build_view([proved(MemberState.LOST_LOG, reason), FOLLOWER]).reasons == (reason,)


def test_what_the_leader_heard_from_a_members_last_process_proves_nothing() -> None:
    """A node that started a moment ago is up once it has answered the leader since, also to a leader of 0.1.0."""
    own = make_status(3, MEMBERS, term=12, leader_id=1, commit_index=10485, applied_index=10485, uptime_ms=200)
    old = msgspec.structs.replace(
        LEADER, members=[*MEMBERS[:2], msgspec.structs.replace(MEMBERS[2], last_contact_ms=900)]
    )
    for leader in (old, proved(MemberState.UP, last_contact_ms=900), proved(MemberState.DOWN, last_contact_ms=-1)):
        view = build_view([leader, FOLLOWER, own])
        assert (view.members[2].state, view.members[2].up, view.health) == ("starting", False, "degraded")
    assert build_view([proved(MemberState.UP, last_contact_ms=10), FOLLOWER, own]).health == "healthy"


def test_a_proved_member_that_answers_elsewhere_is_up() -> None:
    """Its own address refuses us, perhaps because of a firewall; it answered at another one."""
    own = make_status(3, MEMBERS, term=12, leader_id=1, commit_index=10485, applied_index=10485)
    assert build_view([proved(MemberState.UP), FOLLOWER, own], Attempts(refused={"10.0.0.3:1"})).health == "healthy"


def test_a_full_voter_that_cannot_store_a_new_term_is_full_and_not_isolated() -> None:
    """It may not answer the leader of that term, but it says itself what is wrong."""
    own = make_status(3, MEMBERS, term=11, leader_id=1, storage_state="full")
    view = build_view([proved(MemberState.DOWN, "n3 does not answer: it was last heard from 9 s ago"), FOLLOWER, own])
    assert (view.members[2].state, view.members[2].up, view.reasons) == ("full", False, ("n3 is out of disk space",))


def test_a_full_leader_is_not_up() -> None:
    """It leads, and cannot store an entry."""
    view = build_view([msgspec.structs.replace(LEADER, storage_state="full"), FOLLOWER])
    assert (view.members[0].state, view.voters_up, view.health) == ("full", 1, "no-quorum")


def test_a_leader_of_full_voters_is_no_reason_to_try_again() -> None:
    """It leads, and nothing can be committed: the error says why."""
    full = [make_status(n, MEMBERS, term=12, leader_id=1, last_log_index=9, storage_state="full") for n in (2, 3)]
    error = command_error(NoLeader(2.0, "", [LEADER, *full], {}))
    assert "n2 is out of disk space; n3 is out of disk space" in error.why
    assert error.what.startswith("n1 is the leader, but has no quorum")
    assert error.next_step.endswith(": raftctl doctor")


def test_a_leader_that_commits_nothing_is_not_waited_for() -> None:
    """Its followers answer, but one has lost its log, for example. Only the doctor's questions show that."""
    leader = msgspec.structs.replace(LEADER, last_log_index=LEADER.commit_index + 5)
    error = command_error(NoLeader(2.0, "", [leader, FOLLOWER], {}))
    assert f"committed only {LEADER.commit_index} of its {leader.last_log_index} entries" in error.why
    assert error.next_step.endswith(": raftctl doctor")


def test_an_unknown_figure_is_not_0() -> None:
    """Nobody knows what is committed without a leader; a new one has not compared every log with its own yet."""
    lost = [msgspec.structs.replace(s, leader_id=None, role="follower") for s in (LEADER, FOLLOWER)]
    assert [member.lag for member in build_view(lost).members] == [None, None, None]
    new = msgspec.structs.replace(LEADER, members=[*MEMBERS[:2], msgspec.structs.replace(MEMBERS[2], match_index=0)])
    row = status_report(build_view([new, FOLLOWER]), {}).rows[2]
    assert row[5] is None


def test_the_commands_that_judge_ask_the_leader_for_proof(cluster: FakeCluster, cli: Cli) -> None:
    """Those that only look for the leader do not."""
    for command in ("status", "cluster health", "wait --voters 3", "kv list"):
        for node in cluster.nodes.values():
            node.requests.clear()
        cli(command)
        asked = [r for node in cluster.nodes.values() for r in node.requests if isinstance(r, GetStatus)]
        assert {request.probe for request in asked} == {command != "kv list"}


def test_voters_are_not_up_for_a_script_while_nobody_leads(cluster: FakeCluster, cli: Cli) -> None:
    """Between two nodes of a rolling restart, that they answer is not enough."""
    cluster.leader = 0
    got = cli("wait --voters 3 --timeout 0.1s")
    assert got.code == 3
    assert "there is no leader, so it is not known which members are up" in got.err


def test_a_member_is_named_by_name_id_or_address() -> None:
    """An id wins over a name that looks like one."""
    members = build_view([LEADER]).members
    assert [m.id for which in ("n2", "2", "10.0.0.2:1") for m in find_member(members, which)] == [2, 2, 2]
    assert find_member(members, "n9") == []


def test_status_asks_every_member_from_one_endpoint(cluster: FakeCluster, cli: Cli) -> None:
    """Addresses learned from an answer extend the endpoint list."""
    got = cli("status -o json -e", cluster.nodes[2].address)
    assert got.code == 0
    assert got.json["schema"] == "raftctl.status/1"
    assert got.json["health"] == "healthy"
    assert got.json["leader"]["name"] == "n1"
    assert [m["state"] for m in got.json["members"]] == ["healthy"] * 3
    assert got.json["unanswered"] == []
    assert set(got.json["members"][0]) == {
        "id",
        "name",
        "address",
        "kind",
        "role",
        "state",
        "up",
        "reason",
        "term",
        "commit_index",
        "applied_index",
        "match_index",
        "lag",
        "seen_ms",
        "promotable",
        "version",
        "uptime_ms",
        "snapshot_index",
        "tls",
        "reload_failures",
        "damaged_files",
        "snapshot_failure",
        "drained",
        "waiting",
        "joining",
        "priority",
        "level",
    }


def test_files_that_a_node_cannot_use_and_the_end_of_its_authority_degrade_the_cluster(
    cluster: FakeCluster, cli: Cli
) -> None:
    """`status`, `cluster health` and `tls status` say why, and what helps: a new certificate would end with the old."""
    soon = rfc3339(time.time() + 86400)
    states = {
        1: TlsStatus("required", soon, authority_until=soon),
        2: TlsStatus("required", soon, authority_until=soon),
        3: TlsStatus("required"),
    }
    failures = {3: ["node.key is not the key of node.crt; copy both", "node.toml: log.level = 3"]}

    def interfere(node: int, request: object) -> Reply | None:
        if not isinstance(request, GetStatus):
            return None
        status = cluster.status(node)
        changes = {"tls": states[node], "reload_failures": failures.get(node, [])}
        return StatusResult(request.id, msgspec.structs.replace(status, **changes))

    cluster.interfere = interfere
    reasons = [
        f"the CA certificate of n1, n2 expires on {soon[:10]}; replace it: raftctl tls init --rotate trust (see "
        "ROTATE THE CA in raft-operations(7))",
        *(f"n3 still uses its previous settings or TLS files: {failure}" for failure in failures[3]),
    ]
    assert cli("status -o json").json["reasons"] == reasons
    assert cli("cluster health").code == 3
    for command in ("status", "tls status"):
        assert all(reason in cli(command).err for reason in reasons)
    assert cli("status -o json").json["members"][2]["reload_failures"] == failures[3]


def test_a_node_that_goes_on_without_tls_after_the_upgrade_is_a_warning(cluster: FakeCluster, cli: Cli) -> None:
    """The cluster counts as healthy: scripts that wait for that go on."""

    def interfere(node: int, request: object) -> Reply | None:
        if not isinstance(request, GetStatus):
            return None
        status = msgspec.structs.replace(cluster.status(node), tls=TlsStatus("off", inherited=node != 2))
        return StatusResult(request.id, status)

    cluster.interfere = interfere
    got = cli("status")
    assert "HEALTHY" in got.out.upper()
    assert got.err.startswith("warning: n1, n3: ")
    assert cli("cluster health").code == 0


def test_a_client_whose_certificate_ends_is_a_warning(cluster: FakeCluster, cli: Cli) -> None:
    """Once for all nodes: the nightly backup connects to each of them. The cluster is as healthy as before."""
    early, late = (rfc3339(time.time() + days * 86400) for days in (2, 5))

    def interfere(node: int, request: object) -> Reply | None:
        if not isinstance(request, GetStatus):
            return None
        backup = {"backup": early if node == 1 else late}
        tls = TlsStatus("required", ending_certificates=backup, ending_tokens={"ci": "2020-01-01T00:00:00.000Z"})
        return StatusResult(request.id, msgspec.structs.replace(cluster.status(node), tls=tls))

    cluster.interfere = interfere
    got = cli("status")
    assert "healthy" in got.out
    assert got.err.splitlines() == [
        f"warning: the certificate of client backup expires on {late[:10]}; issue a new one: raftctl tls renew backup",
        "warning: the token of client ci expired on 2020-01-01; issue a new one: raftctl tls token ci --role ROLE "
        "--file FILE",
    ]
    assert "the certificate of client backup expires" in cli("tls status").err


def test_a_certificate_that_ends_soon_degrades_the_cluster(cluster: FakeCluster, cli: Cli) -> None:
    """In status, cluster health and wait, with the node and the date: 14 days before, and after it.

    A node may say itself when: one that was made for a few days is not to be renewed at once.
    """
    now = time.time()
    ends = {1: now + 9 * 86400, 2: now + 13 * 86400, 3: now - 86400}
    renew_at = {1: rfc3339(now + 6 * 86400)}

    def interfere(node: int, request: object) -> Reply | None:
        if not isinstance(request, GetStatus):
            return None
        until, due = rfc3339(ends[node]), renew_at.get(node, "")
        tls = TlsStatus("required", until, clients=2, plain_peers=[3], renew_at=due)
        return StatusResult(request.id, msgspec.structs.replace(cluster.status(node), tls=tls))

    cluster.interfere = interfere
    got = cli("status -o json")
    assert got.json["health"] == "degraded"
    for node, reason in zip((2, 3), got.json["reasons"], strict=True):
        assert rfc3339(ends[node])[:10] in reason
        assert reason.endswith(f": raftctl tls renew n{node}")
    assert got.json["members"][0]["tls"] == {
        "mode": "required",
        "until": rfc3339(ends[1]),
        "access": None,
        "clients": 2,
        "plain_clients": 0,
        "last_plain": None,
        "plain_peers": [3],
        "authority_until": None,
        "inherited": False,
        "ending_certificates": {},
        "ending_tokens": {},
    }
    assert cli("cluster health").code == 3
    got = cli("wait --health healthy --timeout 0")
    assert got.code == 3
    assert "tls renew n2" in got.advice


def test_status_shows_a_stopped_node_as_down(cluster: FakeCluster, cli: Cli) -> None:
    """And still succeeds: the verdict is cluster health's."""
    cluster.stop(3)
    assert "n3    3   voter   down" in cli("status").out
    assert cli("cluster health").code == 3
    cluster.leader = 0
    assert cli("cluster health").code == 5
    assert cli("cluster health -o json").json["health"] == "no-leader"


def test_a_healthy_cluster_is_exit_0(cluster: FakeCluster, cli: Cli) -> None:
    """cluster health: the exit code is the verdict."""
    got = cli("cluster health")
    assert (got.code, got.out, got.err) == (0, "healthy\n", "")


def test_nobody_answering_is_exit_4(cli: Cli) -> None:
    """Every address is named with its reason."""
    got = cli("status -e 127.0.0.1:1,127.0.0.1:2")
    assert got.code == 4
    assert "127.0.0.1:1: connection refused" in got.err
    assert "127.0.0.1:2: connection refused" in got.err


def test_silent_nodes_cost_one_timeout_together(cluster: FakeCluster, cli: Cli) -> None:
    """All are asked at the same time under one deadline."""
    cluster.interfere = lambda node, request: SILENCE if node > 1 and isinstance(request, GetStatus) else None
    got = cli("status -o json --timeout 0.2s")
    assert got.code == 0
    assert len(got.json["unanswered"]) == 2


def test_wait_returns_when_every_condition_holds(cluster: FakeCluster, cli: Cli) -> None:
    """All given conditions at once, with the time that it took."""
    cli("kv put k v")
    got = cli("wait --leader --members 3 --voters 3 --applied-to 1 --lag '<10' --health healthy -o json")
    assert got.code == 0
    assert got.json["schema"] == "raftctl.wait/1"


def test_wait_for_a_member_that_is_down(cluster: FakeCluster, cli: Cli) -> None:
    """Named by name, id or address. One that the cluster does not have may still come."""
    assert cli("wait --up n2 --up 3").code == 0
    cluster.stop(3)
    got = cli("wait --up n2 --up n3 --up n4 --timeout 0.3s")
    assert got.code == 3
    assert "n3 is down or listening on another address; there is no member 'n4'" in got.err


def test_wait_sees_a_leader_that_comes_later(cluster: FakeCluster, cli: Cli) -> None:
    """It asks again until the condition holds."""
    cluster.leader = 0

    def elect(_node: int, _request: object) -> None:
        if cluster.count(GetStatus) > 6:
            cluster.leader = 2

    cluster.interfere = elect
    assert cli("wait --leader").code == 0


def test_wait_says_what_was_missing_although_the_last_round_was_cut_short(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A member that never answers fills each round: at the timeout the others' answers still count, exit 3 not 4."""
    cluster.interfere = lambda node, request: SILENCE if node == 3 and isinstance(request, GetStatus) else None
    monkeypatch.setattr("raftctl.commands.wait.ROUND_S", 0.5)
    got = cli("wait --applied-to 99 --timeout 0.7s")
    assert got.code == 3
    assert "n1 has applied 0, not 99" in got.err


@pytest.mark.long
def test_a_change_that_is_not_seen_everywhere_in_time_names_who_lacks_it(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Exit 7, and never the text of a cluster that does not answer."""
    monkeypatch.setattr("raftctl.cluster.fetch.ROUND_S", 0.2)
    old = cluster.members

    def stay_behind(node: int, request: object) -> Reply | None:
        if node == 3 or not isinstance(request, GetStatus):
            return SILENCE if node == 3 else None
        if node == 2:
            return StatusResult(0, msgspec.structs.replace(cluster.status(2), members=old))
        return None

    cluster.interfere = stay_behind
    got = cli("member remove n3 --yes --timeout 1.2s")
    assert got.code == 7
    assert got.err.splitlines()[1] == "  last known: not yet on n2"


def test_wait_with_no_time_looks_once(cluster: FakeCluster, cli: Cli) -> None:
    """--timeout 0 asks whether it is so now."""
    assert cli("wait --leader --timeout 0").code == 0
    cluster.leader = 0
    assert cli("wait --leader --timeout 0").code == 5


@pytest.mark.long
def test_a_silent_member_costs_little_once_the_leader_and_a_majority_have_answered(
    cluster: FakeCluster, cli: Cli
) -> None:
    """The leader knows how it is; the others' word is not waited for until the timeout."""
    with socket.create_server(("127.0.0.1", 0)) as mute:
        address = f"127.0.0.1:{mute.getsockname()[1]}"
        cluster.members = [*cluster.members, MemberStatus(4, "n4", address, "voter")]
        started = time.monotonic()
        got = cli("status -o json --timeout 30s")
        assert time.monotonic() - started < 10
    assert got.json["members"][3]["state"] == "unreachable"


@pytest.mark.parametrize(
    ("condition", "code"),
    [
        ("--leader", 5),
        ("--members 4", 3),
        ("--applied-to 99", 3),
        ("--lag '>5'", 3),
        ("--health healthy", 3),
    ],
)
def test_wait_says_what_is_missing_at_the_timeout(cluster: FakeCluster, cli: Cli, condition: str, code: int) -> None:
    """Exit 3 for a condition that is false, 5 where a leader is what is missing."""
    cluster.leader = 0
    got = cli(f"wait {condition} --timeout 0.1s")
    assert got.code == code
    assert "still not true" in got.err


def test_wait_keeps_what_it_knows_if_the_timeout_cuts_its_last_look_short(cluster: FakeCluster, cli: Cli) -> None:
    """A leader that waits for a silent member had no time left to answer, and was then said to be unreachable."""

    def answers_once(node: int, request: object) -> Reply | None:
        return SILENCE if node == 1 and cluster.count(GetStatus) > 3 else None

    cluster.interfere = answers_once
    got = cli("wait --leader --voters 4 --timeout 0.5s")
    assert got.code == 3
    assert got.error == "E_CONDITION"


def test_wait_without_a_condition_is_a_usage_error(cluster: FakeCluster, cli: Cli) -> None:
    """Otherwise a script with an empty variable would go on at once."""
    assert cli("wait").code == 2


def test_wait_keeps_asking_while_nobody_answers(cli: Cli) -> None:
    """Nodes that are about to start are what one waits for; exit 4 only at the timeout."""
    assert cli("wait --leader --timeout 0.2s -e 127.0.0.1:1").code == 4


def test_a_comparison_reads_as_in_arithmetic() -> None:
    """The values of --lag."""
    assert [parse_comparison(text)(10) for text in ("<10", "<=10", "10", ">= 10", ">10")] == [
        False,
        True,
        True,
        True,
        False,
    ]
    with pytest.raises(UsageError):
        parse_comparison("few")


def test_a_leader_without_a_quorum_is_not_waited_for_in_vain(cluster: FakeCluster, cli: Cli) -> None:
    """wait --leader wants one that can commit: a leader that lost its voters steps down soon."""
    followers = {cluster.nodes[2].address, cluster.nodes[3].address}
    cluster.stop(2)
    cluster.stop(3)
    got = cli("wait --leader --timeout 0.1s")
    assert got.code == 5
    assert "n1 leads, but" in got.err
    assert all(address in cli("status -o json").out for address in followers)
    shown = cli("status")
    assert shown.out.splitlines()[0] == "cluster demo  NO QUORUM  1/3 voters up, quorum 2"
    assert shown.err.splitlines() == [
        "reason: 1 voter is up and 2 are needed",
        "reason: n2 is down or listening on another address",
        "reason: n3 is down or listening on another address",
        f"reason: {MAJORITY_LOST}",
    ]


def test_a_watch_without_a_pause_is_refused(cluster: FakeCluster, cli: Cli) -> None:
    """status --watch=0 would ask the nodes as fast as it can."""
    got = cli("status --watch=0")
    assert (got.code, got.out) == (2, "")
    assert cluster.count(GetStatus) == 0


REFUSED = {1: "connection refused"}


def test_a_leader_that_only_its_followers_hear_is_named() -> None:
    """With who cannot connect to it, where and why: "no node leads" would be untrue."""
    third = make_status(3, MEMBERS, term=12, leader_id=1, cannot_dial=REFUSED)
    follower = msgspec.structs.replace(FOLLOWER, cannot_dial=REFUSED)
    view = build_view(
        [follower, third], Attempts(refused={"10.0.0.1:1"}, failures={"10.0.0.1:1": "connection refused"})
    )
    assert (view.health, view.leader, view.voters_up) == ("leader-unreachable", None, 3)
    assert (view.members[0].role, view.members[0].state) == ("leader", "unreachable")
    assert view.reasons[0] == (
        "n1 leads, but n2 and n3 cannot connect to it at 10.0.0.1:1: connection refused (check routes and firewalls "
        "at both ends, and on n1 node.listen and what its address resolves to); raftctl cannot reach it: "
        "connection refused"
    )


def test_a_leader_counts_as_followed_only_with_evidence() -> None:
    """Followers follow a leader that has just died for another moment. So it is not up for `wait --voters`."""
    silent = msgspec.structs.replace(FOLLOWER, leader_contact_ms=900)
    third = make_status(3, MEMBERS, term=12, leader_id=1, leader_contact_ms=600)
    assert build_view([silent, third]).health == "no-leader"
    view = build_view([silent, msgspec.structs.replace(third, leader_contact_ms=90)])
    assert (view.health, view.voters_up) == ("leader-unreachable", 2)
    assert [(problem.code, problem.subject) for problem in view.problems] == [("leader.unreachable", "n1")]


def test_a_leader_that_answers_us_but_to_which_others_cannot_connect_is_a_problem() -> None:
    """The cluster is degraded: most clients are where the others are."""
    heard = [MEMBERS[0], MEMBERS[1], msgspec.structs.replace(MEMBERS[2], last_contact_ms=50)]
    leader = msgspec.structs.replace(LEADER, members=heard)
    follower = msgspec.structs.replace(FOLLOWER, cannot_dial=REFUSED)
    third = make_status(3, MEMBERS, term=12, leader_id=1, commit_index=10485, applied_index=10485)
    view = build_view([leader, follower, third])
    assert view.health == "degraded"
    assert (view.problems[0].code, view.problems[0].subject) == ("connection.failed", "n1")
    assert all(place in view.reasons[0] for place in ("n2", "10.0.0.1:1: connection refused"))


def test_a_member_that_the_leader_reaches_listens_where_it_should() -> None:
    """So if another node cannot connect to it, the network between these two is to be checked."""
    heard = [MEMBERS[0], MEMBERS[1], msgspec.structs.replace(MEMBERS[2], last_contact_ms=50)]
    follower = msgspec.structs.replace(FOLLOWER, cannot_dial={3: "no answer"})
    view = build_view([msgspec.structs.replace(LEADER, members=heard), follower])
    assert view.reasons[0] == (
        "n2 cannot connect to n3 at 10.0.0.3:1: no answer "
        "(n1 can: check the network and the firewalls between the two machines)"
    )


def test_only_an_answer_proves_that_a_node_can_connect() -> None:
    """A follower's idle connection may be dead. A vote request reaches the leader over the member's own connection."""
    leader = msgspec.structs.replace(LEADER, cannot_dial={3: "no answer"})
    third = make_status(3, MEMBERS, term=12, leader_id=None)
    assert "at both ends" in build_view([leader, FOLLOWER, third]).reasons[0]
    follower = msgspec.structs.replace(FOLLOWER, cannot_dial={3: "no answer"})
    assert "at both ends" in build_view([proved(MemberState.DOWN, last_contact_ms=50), follower, third]).reasons[0]
    assert "(n1 can: " in build_view([proved(MemberState.UP, last_contact_ms=50), follower, third]).reasons[0]


def test_a_node_without_a_leader_is_not_shown_as_healthy() -> None:
    """It is not known to be up to date. JSON keeps its released value."""
    report = status_report(build_view([msgspec.structs.replace(FOLLOWER, leader_id=None)]), {})
    assert (report.rows[1][3], report.data["members"][1]["state"]) == ("no-leader", "healthy")
    following = msgspec.structs.replace(FOLLOWER, leader_contact_ms=50)
    assert status_report(build_view([following]), {}).rows[1][3] == "healthy"


def test_a_leader_that_was_restarted_does_not_know_that_it_never_saw_a_member() -> None:
    assert status_report(build_view([proved(MemberState.DOWN, last_contact_ms=-1), FOLLOWER]), {}).rows[2][8] is None


def test_voters_behind_a_partition_may_have_a_leader() -> None:
    members = [MemberStatus(i, f"n{i}", f"h{i}:1", "voter") for i in range(1, 6)]
    minority = [make_status(i, members) for i in (1, 2)]
    view = build_view(minority, Attempts(unreached=["h3:1", "h4:1", "h5:1"]))
    assert view.reasons[0].endswith("; the voters that cannot be reached from here may have a quorum")
    assert view.without_leader == "no reachable node is the leader"
    view = build_view(minority, Attempts(refused=["h3:1"], unreached=["h4:1", "h5:1"]))
    firewall = "if a firewall rejects the connections to the others, they may have a quorum"
    assert view.reasons[0] == f"2 voters are up and 3 are needed; {firewall}"
    assert view.without_leader == "there is no leader"


def test_a_silent_voter_may_have_the_old_data_too() -> None:
    members = [MemberStatus(i, f"n{i}", f"h{i}:1", "voter", instance_id=f"instance-{i}") for i in (1, 2, 3)]
    old = make_status(1, members, last_log_index=9, tls=TlsStatus("off"))
    new = [make_status(i, [], instance_id="other", last_log_index=9, tls=TlsStatus("off")) for i in (2, 3)]
    assert "the old data is only on n1;" in replaced_problems([old, *new])[0].text
    assert "the old data is still on n1;" in replaced_problems([old, new[0]])[0].text


def test_a_node_that_refuses_another_has_no_firewall_to_check() -> None:
    """It was reached; the reason says what to do."""
    text = "cluster: node 2 began with another snapshot"
    view = build_view([LEADER, msgspec.structs.replace(FOLLOWER, cannot_dial={1: text})])
    assert view.reasons[0].endswith(f" at 10.0.0.1:1: {text}")


def test_a_member_that_runs_but_cannot_be_reached_is_not_just_down() -> None:
    """Its requests for votes reach the leader, which cannot connect to it. Of one that is dead the reason is clear."""
    heard = [MEMBERS[0], MEMBERS[1], msgspec.structs.replace(MEMBERS[2], last_contact_ms=1500)]
    leader = msgspec.structs.replace(LEADER, members=heard, cannot_dial={3: "connection refused"})
    view = build_view([leader, FOLLOWER], Attempts(refused={"10.0.0.3:1"}))
    assert view.members[2].state == "down"
    assert (view.problems[0].code, view.problems[0].subject) == ("connection.failed", "n3")
    assert view.reasons[0].startswith("n1 ")
    assert view.reasons[1] == "n3 is down or listening on another address: the leader heard from it 1.5s ago"
    assert build_view([msgspec.structs.replace(leader, members=MEMBERS), FOLLOWER]).reasons == ("n3 is down",)


@pytest.mark.long
def test_commands_that_need_the_leader_say_that_it_cannot_be_reached(cluster: FakeCluster, cli: Cli) -> None:
    """And not that there is none."""
    cluster.stop(1)
    cluster.leader = 1
    for command in ("kv put a b --timeout 500ms", "member transfer n2 --timeout 500ms", "cluster health"):
        got = cli(command)
        assert got.code == 5
        assert "n1 leads, but" in got.err
        assert "no leader" not in got.err
        assert "there is no leader" not in got.err


def test_a_watch_says_once_that_no_node_answers(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """status --watch goes on, so it prints no error with an exit code, and not the same note at every refresh."""
    rounds = iter([Unreachable("no node answers", "refused", "")] * 3)

    def fetch(_ctx: object) -> None:
        raise next(rounds, KeyboardInterrupt())

    monkeypatch.setattr("raftctl.commands.monitor.status.fetch", fetch)
    got = cli("status --watch=1ms")
    assert (got.code, got.err) == (130, "no node answers; still trying. refused\ninterrupted\n")


def test_a_member_that_the_others_do_not_trust_is_not_merely_down() -> None:
    """It was reached: the reason is its certificate, and no firewall."""
    distrust = "tls_expired: the certificate of node n3 was valid until 2026-12-02T10:00:00.000Z"
    silent = [*MEMBERS[:2], msgspec.structs.replace(MEMBERS[2], last_contact_ms=None)]
    view = build_view([msgspec.structs.replace(LEADER, members=silent, cannot_dial={3: distrust}), FOLLOWER])
    assert any(distrust in reason and "firewall" not in reason for reason in view.reasons)


def test_a_node_that_refuses_this_client_is_not_down() -> None:
    """A client that was revoked sees only the nodes that do not know it yet."""
    why = "the certificate of dev was revoked"
    seen = build_view(
        [FOLLOWER], Attempts(failures={"10.0.0.1:1": why, "10.0.0.3:1": why}, denied={"10.0.0.1:1", "10.0.0.3:1"})
    )
    assert [member.state for member in seen.members] == ["unreachable", "healthy", "unreachable"]
    assert f"n3 rejects this client: {why}" in seen.reasons


def test_a_node_of_the_first_release_is_not_taken_for_one_that_was_formatted_again() -> None:
    """It gives its instance id, where later ones give a digest of it. A bundle may have both."""
    members = [MemberStatus(i, f"n{i}", f"h{i}:1", "voter", instance_id=f"digest-{i}") for i in (1, 2)]
    new = make_status(1, members, instance_id="digest-1", last_log_index=9, tls=TlsStatus("off"))
    assert replaced_data([new, make_status(2, members, instance_id="raw", last_log_index=9, tls=None)]) == ([], [])
    again = make_status(2, members, instance_id="other", last_log_index=9, tls=TlsStatus("off"))
    assert replaced_data([new, again]) == (["n1"], ["n2"])


@pytest.mark.parametrize(("contact_ms", "up"), [(10, 3), (400, 2)])
def test_a_leader_that_only_we_cannot_reach_is_up(cluster: FakeCluster, cli: Cli, contact_ms: int, up: int) -> None:
    """A follower has heard from it since we asked. One that was last heard before may have died."""
    cluster.nodes[1].close()
    began, asked = time.monotonic(), set()

    def answer(node: int, request: object) -> StatusResult | None:
        if not isinstance(request, GetStatus):
            return None
        # The first answer names the leader however late it is asked for. Only then does a dead leader's contact age.
        age = contact_ms + (int((time.monotonic() - began) * 1000) if up == 2 and node in asked else 0)
        asked.add(node)
        return StatusResult(0, msgspec.structs.replace(cluster.status(node), leader_contact_ms=age))

    cluster.interfere = answer
    record = cli("status -o json").json
    assert (record["health"], record["voters_up"], record["tolerates"]) == ("leader-unreachable", up, up - 2)


def test_a_leader_that_uses_up_the_time_is_up_if_it_is_heard(cluster: FakeCluster, cli: Cli) -> None:
    """As if the network dropped only our packets to it."""
    cluster.interfere = lambda node, _request: SILENCE if node == 1 else None
    record = cli("status -o json --timeout 300ms").json
    assert (record["health"], record["voters_up"]) == ("leader-unreachable", 3)


def test_a_node_whose_machine_does_not_answer_may_run() -> None:
    view = build_view(
        [LEADER, FOLLOWER], Attempts(failures={"10.0.0.3:1": "no route to host"}, unreached=["10.0.0.3:1"])
    )
    assert view.reasons == ("n3 is down or partitioned",)


def test_the_gateways_are_those_of_a_node_that_reports_the_restore() -> None:
    """A node before 0.8.0 also lists the former cluster's."""
    old = msgspec.structs.replace(LEADER, gateways={1: "http://own", 2: "http://former"})
    new = msgspec.structs.replace(FOLLOWER, gateways={1: "http://own"}, restored_index=1)
    assert build_view([old, new]).gateway_urls == {1: "http://own"}


def test_status_lists_a_gateway_that_it_cannot_ask(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    status, url = cluster.status, f"https://{cluster.nodes[2].address}"
    monkeypatch.setattr(cluster, "status", lambda node: msgspec.structs.replace(status(node), gateways={2: url}))
    (gateway,) = cli("status -o json").json["gateways"]
    (listed,) = cli("tls status -o json").json["gateways"]
    assert (listed["url"], listed["access_differs"]) == (gateway["url"], False)
    assert "no credentials" in gateway.pop("reason")
    assert gateway == {"member_id": 2, "member": "n2", "url": url, "state": "unknown", "ending": []}
