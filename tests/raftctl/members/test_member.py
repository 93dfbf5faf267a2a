"""raftctl member, against scripted nodes."""

import contextlib
import io
import socketserver
import threading
import time
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from raftctl.cluster.fetch import LEADER_S
from raftnode.cli_common.errors import UsageError
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.codes import Refusal
from raftnode.wire.hello import REJECT_DENIED, REJECT_VERSION, Rejected
from tests.raftctl.conftest import Cli, interrupt_the_command
from tests.support.fake_node import HANG_UP, FakeCluster, FakeNode, Reply, make_status
from tests.support.processes import free_ports

ADDRESS = "127.0.0.1:9"


class Terminal(io.StringIO):
    """A standard input at which someone sits."""

    def isatty(self) -> bool:
        return True


def test_add_makes_a_learner_and_then_a_voter(cluster: FakeCluster, cli: Cli) -> None:
    """The node does not answer yet, so the command says what to run on the new machine."""
    got = cli("member add n4 --address", ADDRESS)
    assert got.code == 0
    assert got.out == f"changed: true  n4 at {ADDRESS} is a voter\n"
    kinds = [r.operations[0].action.value for r in cluster.nodes[1].requests if isinstance(r, wire.ChangeMembers)]
    assert kinds == ["add_learner", "promote"]


JOINS = ["member add n4", "member replace n3 n4 --yes"]


@pytest.mark.long
@pytest.mark.parametrize("command", JOINS)
def test_a_new_member_waits_for_nodes_that_are_starting(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """At first nothing listens. The election then takes longer than other commands wait for a leader."""
    (port,) = free_ports(1)
    cluster.leader = 0
    with contextlib.ExitStack() as stack:

        def start() -> None:
            time.sleep(2)
            stack.enter_context(FakeNode(cluster.nodes[1].handler, listen=("127.0.0.1", port)))
            time.sleep(3 * LEADER_S)
            cluster.leader = 1

        starter = threading.Thread(target=start)
        starter.start()
        got = cli(f"{command} -e 127.0.0.1:{port} --address", ADDRESS)
        starter.join()
    assert got.code == 0, got.err
    assert got.err.count("waiting up to 60 s") == 1
    assert [member.kind for member in cluster.members if member.name == "n4"] == ["voter"]


@pytest.mark.long
@pytest.mark.parametrize("command", JOINS)
def test_a_new_member_waits_for_the_nodes_until_its_timeout(cli: Cli, command: str) -> None:
    (port,) = free_ports(1)
    began = time.monotonic()
    got = cli(f"{command} -e 127.0.0.1:{port} --timeout 8s --address", ADDRESS)
    assert (got.code, got.error) == (4, "E_UNREACHABLE")
    assert time.monotonic() - began > 7
    assert "connection refused" in got.err.partition("error:")[2]


@pytest.mark.long
def test_add_without_a_leader_reports_its_whole_wait(cluster: FakeCluster, cli: Cli) -> None:
    cluster.leader = 0
    got = cli("member add n4 --timeout 12s --address", ADDRESS)
    assert got.error == "E_NO_LEADER"
    assert "within 12 s" in got.err.partition("error:")[2]


def test_add_does_not_wait_for_a_node_of_another_protocol(cluster: FakeCluster, cli: Cli) -> None:
    cluster.nodes[1].refuse(Rejected(REJECT_VERSION, "protocol 1 is too old"))
    got = cli("member add n4 -e", cluster.nodes[1].address, "--address", ADDRESS)
    assert got.code == 4
    assert "waiting" not in got.err


@pytest.mark.long
def test_add_waits_if_one_of_the_endpoints_may_still_start(cluster: FakeCluster, cli: Cli) -> None:
    cluster.nodes[1].refuse(Rejected(REJECT_VERSION, "protocol 1 is too old"))
    (port,) = free_ports(1)
    got = cli(f"member add n4 -e {cluster.nodes[1].address},127.0.0.1:{port} --timeout 8s --address", ADDRESS)
    assert got.code == 4
    assert "waiting up to 8 s" in got.err


@pytest.mark.long
def test_add_does_not_wait_for_a_gateway(cli: Cli) -> None:
    class Gateway(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.recv(65536)
            self.request.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    with socketserver.TCPServer(("127.0.0.1", 0), Gateway) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        got = cli(f"member add n4 -e 127.0.0.1:{server.server_address[1]} --address", ADDRESS)
        server.shutdown()
    assert (got.code, got.error) == (4, "E_UNREACHABLE")
    assert "use a node's port" in got.err
    assert "waiting" not in got.err


def test_add_repeated_is_changed_false(cluster: FakeCluster, cli: Cli) -> None:
    """What is already true succeeds."""
    cli("member add n4 --address", ADDRESS)
    again = cli("member add n4 -o json --address", ADDRESS).json
    assert (again["changed"], again["kind"]) == (False, "voter")


@pytest.mark.parametrize(("flag", "kind"), [("--learner", "learner"), ("--observer", "observer")])
def test_add_can_stop_at_a_learner_or_an_observer(cluster: FakeCluster, cli: Cli, flag: str, kind: str) -> None:
    """Then nothing is promoted."""
    assert cli(f"member add n4 -o json {flag} --address", ADDRESS).json["kind"] == kind
    assert cli(f"member add n4 -o json {flag} --dry-run --address", ADDRESS).json["would_change"] is False
    assert cli(f"member add n5 -o json {flag} --no-wait --address 127.0.0.1:8").json["kind"] == kind
    assert [member.kind for member in cluster.members[3:]] == [kind, kind]


def test_add_goes_on_with_a_learner_that_is_there(cluster: FakeCluster, cli: Cli) -> None:
    """An interrupted addition is repeated with the same command."""
    cli("member add n4 --learner --address", ADDRESS)
    got = cli("member add n4 -o json --address", ADDRESS).json
    assert (got["changed"], got["kind"]) == (True, "voter")


def test_add_tells_how_to_start_the_new_node_and_gives_up_with_exit_7(cluster: FakeCluster, cli: Cli) -> None:
    """A learner that does not catch up in time is still in progress: exit 7 and how to go on."""
    members = cluster.members

    def never_promotable(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetStatus) and len(cluster.members) > len(members):
            status = cluster.status(node)
            listed = [
                msgspec.structs.replace(m, promotable=False, last_contact_ms=-1) if m.name == "n4" else m
                for m in status.members
            ]
            return wire.StatusResult(0, msgspec.structs.replace(status, members=listed))
        if isinstance(request, wire.ChangeMembers) and request.operations[0].action is wire.MemberAction.PROMOTE:
            return wire.Failed(
                0,
                wire.ErrorCode.REFUSED,
                "n4 has not caught up: it has entry 0 of 3",
                reason_code=Refusal.NOT_CAUGHT_UP,
            )
        return None

    cluster.interfere = never_promotable
    got = cli("member add n4 --timeout 0.4s --address", ADDRESS)
    assert got.code == 7
    assert "raftnode join --cluster" in got.err
    assert f"raftctl member add n4 --address {ADDRESS}" in got.err


def test_a_learner_that_has_just_died_is_waited_for_as_any_other(cluster: FakeCluster, cli: Cli) -> None:
    """It still looks promotable, and the leader refuses it after its wait. That was exit 6 in the first seconds."""
    cli("member add n4 --learner --address", ADDRESS)

    def silent(_node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.ChangeMembers) or request.dry_run:
            return None
        time.sleep(request.wait_ms / 1000)
        return wire.Failed(
            0, wire.ErrorCode.REFUSED, "n4 is not up: it has entry 3 of 3", reason_code=Refusal.NOT_CAUGHT_UP
        )

    cluster.interfere = silent
    assert cli("member add n4 --timeout 0.4s --address", ADDRESS).code == 7


def test_the_last_moments_of_a_wait_do_not_flood_the_leader(cluster: FakeCluster, cli: Cli) -> None:
    """Too little time is left for the leader to wait, so the command itself must pause between its attempts."""
    cli("member add n4 --learner --address", ADDRESS)
    refusal = wire.Failed(0, wire.ErrorCode.REFUSED, "n4 is behind", reason_code=Refusal.NOT_CAUGHT_UP.value)
    cluster.interfere = lambda _node, request: (
        refusal if isinstance(request, wire.ChangeMembers) and not request.dry_run else None
    )
    before = cluster.count(wire.ChangeMembers)
    assert cli("member add n4 --timeout 0.2s --address", ADDRESS).code == 7
    assert cluster.count(wire.ChangeMembers) - before < 10


@pytest.mark.long
@pytest.mark.parametrize("name", ["quorum5", "full", "leader", "not-found", "timeout"])
def test_the_name_of_a_learner_does_not_decide_whether_it_is_waited_for(
    cluster: FakeCluster, cli: Cli, name: str
) -> None:
    text = f"{name} has not caught up: it has entry 0 of 3, and it was never heard from"
    refusal = wire.Failed(0, wire.ErrorCode.REFUSED, text, reason_code=Refusal.NOT_CAUGHT_UP)
    cluster.interfere = lambda _node, request: (
        refusal
        if isinstance(request, wire.ChangeMembers) and request.operations[0].action is wire.MemberAction.PROMOTE
        else None
    )
    got = cli(f"member add {name} --timeout 0.3s --address", ADDRESS)
    assert got.code == 7
    got = cli(f"member promote {name}")
    assert got.code == 6
    assert f"member add {name} --address {ADDRESS}" in got.advice


def test_an_addition_ends_with_a_refusal_that_will_not_pass(cluster: FakeCluster, cli: Cli) -> None:
    """Whatever its text says of catching up."""
    refusal = wire.Failed(0, wire.ErrorCode.REFUSED, "n4 has not caught up: ...", reason_code=Refusal.TAKEN.value)
    cluster.interfere = lambda _node, request: (
        refusal
        if isinstance(request, wire.ChangeMembers) and request.operations[0].action is wire.MemberAction.PROMOTE
        else None
    )
    assert cli("member add n4 --timeout 5s --address", ADDRESS).code == 6


def test_a_dry_run_of_an_addition_under_way_says_what_would_happen(cluster: FakeCluster, cli: Cli) -> None:
    """A learner that is behind is no refusal: the command itself waits for it."""
    cli("member add n4 --learner --address", ADDRESS)

    def behind(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetStatus):
            status = cluster.status(node)
            listed = [
                msgspec.structs.replace(m, promotable=False, last_contact_ms=-1) if m.name == "n4" else m
                for m in status.members
            ]
            return wire.StatusResult(0, msgspec.structs.replace(status, members=listed))
        if isinstance(request, wire.ChangeMembers) and not request.force:
            return wire.Failed(
                0,
                wire.ErrorCode.REFUSED,
                "n4 has not caught up: it has entry 0 of 3",
                reason_code=Refusal.NOT_CAUGHT_UP,
            )
        return None

    cluster.interfere = behind
    got = cli("member add n4 --dry-run --address", ADDRESS)
    assert got.code == 0
    assert "voters     3 -> 4" in got.out
    assert "0 of 0 entries" in got.err
    assert cli("member promote n4 --dry-run").code == 6
    assert cli("member promote n4 --dry-run --force").code == 0
    waits = cli("member add n4 --timeout 0.3s --address", ADDRESS)
    assert waits.code == 7
    assert "\n  raftnode run --data-dir DIR\n" in waits.err


def test_a_name_or_address_in_use_is_a_conflict(cluster: FakeCluster, cli: Cli) -> None:
    """One name, one address, one member."""
    assert cli("member add n2 --address", ADDRESS).code == 8
    assert cli("member add n9 --address", cluster.nodes[2].address).code == 8


def test_a_dry_run_changes_nothing_and_shows_the_arithmetic(cluster: FakeCluster, cli: Cli) -> None:
    """It shows voters, quorum and tolerance, before and after."""
    got = cli("member remove n3 --dry-run -o json").json
    assert got == {
        "schema": "raftctl.member.remove/1",
        "member": "n3",
        "changed": False,
        "dry_run": True,
        "would_change": True,
        "voters": {"before": 3, "after": 2},
        "quorum": {"before": 2, "after": 2},
        "tolerates": {"before": 1, "after": 0},
    }
    assert cli("member add n4 --dry-run --address", ADDRESS).code == 0
    assert cli("member demote n3 --dry-run").code == 0
    assert cli("member promote n3 --dry-run -o json").json["would_change"] is False
    assert cli("member transfer n3 --dry-run -o json").json["would_change"] is True
    assert len(cluster.members) == 3
    assert cluster.leader == 1


def test_remove_needs_yes_where_nobody_can_be_asked(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command exits 2 at once, and no change was asked of the cluster."""
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    assert cli("member remove n3").code == 2
    assert cluster.count(wire.ChangeMembers) == 0


@pytest.mark.parametrize(
    "command",
    [
        "remove n9",
        "demote n9 --accept-quorum-loss demo",
        "promote n9 --accept-quorum-loss demo",
        f"replace n9 n10 --address {ADDRESS}",
    ],
)
def test_no_yes_is_asked_for_where_there_is_no_such_member(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """It would not help: the next try would end with exit 3."""
    got = cli(f"member {command}")
    assert got.code == 3
    assert "there is no member 'n9'" in got.err


def test_no_yes_is_asked_for_where_nothing_would_change(cluster: FakeCluster, cli: Cli) -> None:
    """A script may repeat what is already true."""
    assert cli("member remove n9 --if-exists -o json").json["changed"] is False
    assert cli("member promote n3 --accept-quorum-loss demo -o json").json["changed"] is False


@pytest.mark.parametrize(("answer", "code", "left"), [("y\n", 0, 2), ("\n", 2, 3), ("", 2, 3)])
def test_remove_asks_on_a_terminal(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, answer: str, code: int, left: int
) -> None:
    """The question names the effect; anything but yes is no."""
    monkeypatch.setattr("sys.stdin", Terminal(answer))
    got = cli("member remove n3")
    assert got.code == code
    assert (
        "remove n3 (id 3, voter) from cluster demo: voters 3 -> 2, quorum 2 -> 2, tolerates 1 -> 0 more failures?"
    ) in got.err
    assert len(cluster.members) == left


def test_the_question_says_that_the_leader_is_to_be_removed(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Leadership moves then."""
    monkeypatch.setattr("sys.stdin", Terminal("\n"))
    assert "more failures; it is the leader, so another voter takes over?" in cli("member remove n1").err


def test_a_removal_that_would_be_refused_is_not_asked_about(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader evaluates it first: exit 6 at once, before the question."""
    cluster.interfere = lambda _node, request: (
        wire.Failed(0, wire.ErrorCode.REFUSED, "node 1 is the last voter")
        if isinstance(request, wire.ChangeMembers)
        else None
    )
    monkeypatch.setattr("sys.stdin", Terminal("y\n"))
    got = cli("member remove n3")
    assert got.code == 6
    assert "[y/N]" not in got.err


def test_remove_of_a_stranger_is_exit_3_unless_that_is_fine(cluster: FakeCluster, cli: Cli) -> None:
    """--if-exists makes it changed false."""
    got = cli("member remove n9 --yes")
    assert (got.code, "--if-exists" in got.err) == (3, True)
    assert cli("member remove n9 --yes --if-exists -o json").json["changed"] is False


def test_a_refusal_carries_the_servers_arithmetic(cluster: FakeCluster, cli: Cli) -> None:
    """A refused change exits 6, with an error of three lines."""
    cluster.stop(3)
    got = cli("member remove n2 --yes")
    assert got.code == 6
    assert got.err.splitlines() == [
        "error: the cluster would lose its quorum  [E_QUORUM, exit 6]",
        "  now 3 voters, 2 up, quorum 2; after: 2 voters, 1 up, quorum 2",
        "  check which nodes are up: raftctl status; bring a voter back first",
    ]
    assert len(cluster.members) == 3


def test_a_change_whose_answer_is_lost_is_looked_up(cluster: FakeCluster, cli: Cli) -> None:
    """The membership itself says whether it was made: the command goes on without a second proposal."""

    def apply_and_hang_up(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.ChangeMembers):
            cluster._answer(node, request)
            return HANG_UP
        return None

    cluster.interfere = apply_and_hang_up
    assert cli("member remove n3 --yes -o json").json["changed"] is True
    assert cluster.count(wire.ChangeMembers) == 1


def test_demote_and_promote_turn_a_member_and_back(cluster: FakeCluster, cli: Cli) -> None:
    """By id and by address as well; a second time is changed false."""
    assert cli("member demote 3 -o json").json["changed"] is True
    assert cli("member demote 3 -o json").json["changed"] is False
    assert cli("member promote -o json", cluster.nodes[3].address).json["changed"] is True
    assert cli("member promote n3 -o json").json["changed"] is False


def test_transfer_hands_over_and_is_idempotent(cluster: FakeCluster, cli: Cli) -> None:
    """member transfer: the target leads afterwards."""
    assert cli("member transfer n2 -o json").json == {
        "schema": "raftctl.member.transfer/1",
        "member": "n2",
        "changed": True,
        "leader_id": 2,
        "term": 8,
        "dry_run": False,
    }
    again = cli("member transfer n2 -o json").json
    assert (again["changed"], again["dry_run"]) == (False, False)
    assert cli("member transfer").code == 0
    assert cluster.leader != 2


def test_transfer_to_a_full_voter_names_its_disk(cluster: FakeCluster, cli: Cli) -> None:
    """Without room for the leader's term it cannot answer the leader, who takes it for down."""

    def interfere(node: int, request: object) -> wire.Answer | None:
        if isinstance(request, wire.TransferLeadership):
            return wire.Failed(0, wire.ErrorCode.REFUSED, "n3 does not answer: it was not heard from in this term")
        if isinstance(request, wire.GetStatus) and node == 3:
            return wire.StatusResult(0, msgspec.structs.replace(cluster.status(3), storage_state="full"))
        return None

    cluster.interfere = interfere
    got = cli("member transfer n3")
    assert (got.code, got.error, got.advice) == (6, "E_NO_SPACE", ["doctor"])
    assert cli("member transfer n2").error == "E_REFUSED"


def test_transfer_to_a_learner_is_refused(cluster: FakeCluster, cli: Cli) -> None:
    """Only a voter can lead."""
    cli("member demote n3")
    assert cli("member transfer n3").code == 6


def test_list_names_every_member(cluster: FakeCluster, cli: Cli) -> None:
    """member list: ids are the same text in every format."""
    assert cli("member list -o name").out == "n1\nn2\nn3\n"
    assert [m["schema"] for m in cli("member list -o jsonl").lines] == ["raftctl.member/1"] * 3
    assert cli("member list -o wide").out.splitlines()[0].split() == [
        "NAME",
        "ID",
        "KIND",
        "ADDRESS",
        "STATE",
        "INSTANCE",
        "VERSION",
    ]


def test_an_ambiguous_name_is_an_error(cluster: FakeCluster, cli: Cli) -> None:
    """The id decides."""
    cluster.members = [msgspec.structs.replace(m, name="same") if m.id > 1 else m for m in cluster.members]
    got = cli("member demote same")
    assert got.code == 2
    assert "use the id" in got.err


def test_a_change_with_no_leader_is_exit_5(cluster: FakeCluster, cli: Cli) -> None:
    """Within the timeout, and nothing was proposed."""
    cluster.leader = 0
    assert cli("member demote n3 --timeout 0.3s").code == 5
    assert cluster.count(wire.ChangeMembers) == 0


@pytest.mark.long
def test_a_change_gives_a_cluster_without_a_leader_a_few_seconds_and_says_who_is_down(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Not the change's own timeout of half a minute, and with the reason that status has."""
    monkeypatch.setattr("raftctl.cluster.fetch.LEADER_S", 0.2)
    cluster.leader = 0
    cluster.stop(2)
    cluster.stop(3)
    got = cli("member remove n3 --yes")
    assert (got.code, got.error) == (5, "E_NO_LEADER")
    assert all(f"{name} is down" in got.err for name in ("n2", "n3"))


def test_endpoints_of_two_clusters_are_refused(cluster: FakeCluster, cli: Cli) -> None:
    """A typing mistake in an endpoint list must not mix two clusters into one view."""
    with FakeCluster(1, cluster_id="other") as stranger:
        lists = (f"{cluster.endpoints},{stranger.endpoints}", f"{stranger.endpoints},{cluster.endpoints}")
        for command in (
            "member list",
            "status",
            "kv put k v",
            "kv get k",
            "kv get k --consistency local",
            "wait --leader",
            "member remove n3 --yes",
        ):
            for endpoints in lists:
                got = cli(command, "-e", endpoints)
                assert got.code == 2, command
                assert f"demo (c0ffee) at {cluster.nodes[1].address}, " in got.err
                assert f"other (other) at {stranger.nodes[1].address}" in got.err
                assert f"raftctl -e {endpoints} doctor --cluster-id c0ffee; or " in got.err
        assert cluster.count(wire.Write) + stranger.count(wire.Write) == 0
        assert cluster.count(wire.ChangeMembers) + stranger.count(wire.ChangeMembers) == 0


@pytest.mark.parametrize("options", ["", "--cluster-id c0ffee", "--context demo"])
def test_a_member_that_was_formatted_wrongly_stops_no_command(cli: Cli, options: str) -> None:
    """It is named on standard error, and the others answer: for an id, or if most members are of one cluster."""
    with FakeCluster(4) as nodes:
        address = nodes.format_wrongly(4).address
        endpoints = ",".join(reversed(nodes.endpoints.split(",")))
        assert cli("context set demo --cluster-id c0ffee -e", endpoints).code == 0
        where = [*options.split(), *(["-e", endpoints] if "context" not in options else [])]
        for command, code in (
            ("status", 0),
            ("member list", 0),
            ("cluster health", 3),
            ("wait --leader", 0),
            ("events explain", 0),
            ("snapshot list", 0),
            ("kv get k --consistency local", 3),
            ("doctor", 3),
        ):
            got = cli(command, *where)
            assert (got.code, got.err.count(f"without {address}, ")) == (code, 1), command
            assert "n4 does not answer:" not in got.err


@pytest.mark.parametrize("command", ["remove n4 --yes", "update n4 --address 127.0.0.1:1"])
def test_a_change_that_was_made_is_reported_though_a_stranger_has_the_old_address(cli: Cli, command: str) -> None:
    """After it, the address is no member's: it ended with exit code 2, as if nothing had been done."""
    with FakeCluster(4) as nodes:
        nodes.format_wrongly(4)
        got = cli(f"member {command} -o json -e {nodes.endpoints}")
        assert (got.code, got.json["changed"]) == (0, True)


def test_a_context_without_an_id_is_told_its_cluster_when_a_stranger_has_a_removed_members_address(cli: Cli) -> None:
    """Its endpoints answer for two clusters, so no command saves an id."""
    with FakeCluster(4) as nodes:
        stranger = nodes.format_wrongly(4)
        assert cli(f"member remove n4 --yes -e {nodes.endpoints}").code == 0
        assert cli(f"context set demo -e {nodes.endpoints}").code == 0
        got = cli("kv get k")
        assert (got.code, got.advice[0]) == (2, "context set demo --cluster-id c0ffee")
        assert cli(got.advice[0]).code == 0
        assert cli("kv put k v").code == cli("kv get k").code == cli("status").code == 0
        assert all(isinstance(request, wire.GetStatus) for request in stranger.requests)


def test_no_error_after_a_change_says_that_nothing_was_done(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever keeps the command from looking again."""

    def statuses(*_: object) -> None:
        raise UsageError("the endpoints belong to different clusters", "they do", "name those of one")

    monkeypatch.setattr("raftctl.cluster.connection.Cluster.statuses", statuses)
    got = cli("member remove n3 --yes")
    assert (got.code, got.error) == (7, "E_UNKNOWN")


def test_endpoints_of_none_but_other_clusters_are_not_called_ambiguous(cli: Cli) -> None:
    """The cluster is named: what is wrong is the endpoints, and no command has the id twice."""
    with FakeCluster(1) as one, FakeCluster(1, cluster_id="other") as other:
        got = cli("status --cluster-id third -e", f"{one.endpoints},{other.endpoints}")
    assert (got.code, "cluster third" in got.err) == (2, True)
    assert "--cluster-id" not in got.err.partition("--cluster-id")[2]


def test_a_member_address_at_which_another_cluster_answers_is_never_used(cluster: FakeCluster, cli: Cli) -> None:
    """The address is learned from the members: it is shown as foreign, neither read nor written, and can be removed."""
    with FakeCluster(1, cluster_id="other") as stranger:
        stranger.machine.apply(1, kv.encode(kv.Put(b"who", b"other")))
        mistyped = wire.MemberStatus(4, "o1", stranger.nodes[1].address, "learner")
        cluster.members = [*cluster.members, mistyped]
        assert cli("kv put who demo").code == 0
        for _ in range(5):
            assert cli("kv get who --consistency local").out == "demo\n"
            assert cli("kv put who demo").code == 0
        assert stranger.count(wire.Write) + stranger.count(wire.Read) == 0
        shown = cli("status -o json").json
        assert [m["state"] for m in shown["members"]] == ["healthy"] * 3 + ["foreign"]
        assert cli("member remove o1 --yes").code == 0


def test_a_cluster_id_that_was_given_is_the_only_one_that_is_spoken_to(cluster: FakeCluster, cli: Cli) -> None:
    """By flag or by context: also where every endpoint is of one other cluster."""
    assert cli("kv put k v --cluster-id c0ffee").code == 0
    got = cli("kv put k v --cluster-id other")
    assert got.code == 2
    assert "the endpoints do not belong to cluster other" in got.err
    assert cli("context set demo --cluster-id other -e", cluster.endpoints).code == 0
    assert cli("kv put k v --context demo").code == 2
    assert cli("context set demo --cluster-id c0ffee -e", cluster.endpoints).code == 0
    assert cli("kv put k v --context demo").code == 0
    assert cli("context show demo -o json").json["cluster_id"] == "c0ffee"
    assert cluster.count(wire.Write) == 2


@pytest.mark.parametrize("command", [*JOINS, "member add n4 --no-wait", "member add n4 --dry-run", "member update n3"])
@pytest.mark.parametrize(
    ("who", "said"),
    [
        ("stranger", "node n1 of cluster other (other) listens there; this is cluster demo (c0ffee)"),
        ("removed", "a removed node is still running"),
        ("member", "a member is already running"),
        ("denier", "another node answers"),
    ],
)
def test_an_address_at_which_someone_else_answers_is_refused(
    cluster: FakeCluster, cli: Cli, command: str, who: str, said: str
) -> None:
    """One mistyped address would make a stranger a member, or give one node two votes. Nothing is proposed."""
    cluster_id, number = {"removed": (cluster.cluster_id, 9), "member": (cluster.cluster_id, 2)}.get(who, ("other", 1))
    status = make_status(number, [], cluster_id=cluster_id, cluster_name=cluster_id)
    with FakeNode(lambda _: wire.StatusResult(0, status), node_id=number, cluster_id=cluster_id) as node:
        if who == "denier":
            node.refuse(Rejected(REJECT_DENIED, "the token is unknown"))
        got = cli(f"{command} --address", node.address)
    assert (got.code, said in got.err, cluster.count(wire.ChangeMembers)) == (6, True, 0), got.err


def test_a_member_may_move_to_an_address_at_which_it_answers_already(cluster: FakeCluster, cli: Cli) -> None:
    with FakeNode(cluster.nodes[3].handler, node_id=3) as second:
        for address in (second.address, second.address.replace("127.0.0.1", "localhost")):
            assert (cli("member update n3 --address", address).code, cluster.members[2].address) == (0, address)


@pytest.mark.parametrize("command", ["member add 'n 4'", "member replace n3 '' --yes"])
def test_an_invalid_name_is_a_usage_error(cluster: FakeCluster, cli: Cli, command: str) -> None:
    assert (cli(f"{command} --address", ADDRESS).code, cluster.count(wire.ChangeMembers)) == (2, 0)


def test_a_removed_member_that_still_runs_is_told_from_a_new_one(cluster: FakeCluster, cli: Cli) -> None:
    """Its id is never used again: the new node would wait in vain for the address."""
    assert cli("member remove n3 --yes").code == 0
    got = cli(f"member add n3 --address {cluster.nodes[3].address} --no-wait")
    assert got.code == 6
    assert got.err.splitlines()[0].startswith("error: a removed node is still running at")
    assert [m.name for m in cluster.members] == ["n1", "n2"]
    cluster.nodes[3].close()
    assert cli(f"member add n3 --address {cluster.nodes[3].address} --no-wait").code == 0


def test_an_observer_is_not_turned_into_a_voter(cluster: FakeCluster, cli: Cli) -> None:
    """It is permanent: the command ends at once, instead of waiting for what never comes."""
    cli("member add n4 --observer --address", ADDRESS)
    changes = cluster.count(wire.ChangeMembers)
    for flag in ("", "--learner", "--dry-run"):
        got = cli(f"member add n4 {flag} --address", ADDRESS)
        assert got.code == 8
        assert "n4 is already an observer" in got.err
        assert "raftctl member remove n4" in got.err
    for command in ("promote", "demote", "transfer"):
        assert cli(f"member {command} n4").code == 6
    assert cluster.count(wire.TransferLeadership) == 0
    assert cluster.count(wire.ChangeMembers) == changes


def lost_quorum(request: Any) -> Reply | None:
    """Answer as a leader whose other voter does not answer: an evaluation shows the loss, a change is refused."""
    if not isinstance(request, wire.ChangeMembers):
        return None
    if request.accept_quorum_loss == "demo":
        return wire.MembersChanged(0, True, 9, [], 3, 2, 2, 2, 0, -1)
    return wire.Failed(0, wire.ErrorCode.REFUSED, "the cluster would lose its quorum: now 3 voters")


@pytest.mark.parametrize("command", ["remove n2", "demote n2", "promote n4"])
def test_giving_up_the_quorum_needs_yes_without_a_terminal(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """And so does every removal."""
    cli("member add n4 --learner --address", ADDRESS)
    changes = cluster.count(wire.ChangeMembers)
    got = cli(f"member {command} --accept-quorum-loss demo")
    assert got.code == 2
    assert "--yes" in got.err
    assert cli("member remove n2 --force").code == 2
    assert cluster.count(wire.ChangeMembers) == changes


@pytest.mark.parametrize("command", ["demote n2", "promote n4"])
def test_a_vote_is_forced_without_a_question(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """--force skips the check of lag only: the quorum stays safe, so scripts need no --yes."""
    cli("member add n4 --learner --address", ADDRESS)
    got = cli(f"member {command} --force")
    assert (got.code, got.out.split()[:2]) == (0, ["changed:", "true"])


@pytest.mark.parametrize("command", ["remove n2", "demote n2"])
def test_a_quorum_is_given_up_by_the_clusters_name_only(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """Not by --force --yes, and a dry run calls it by its name."""
    cluster.interfere = lambda node, request: lost_quorum(request)
    for options in ("--yes", "--force --yes", "--force --dry-run", "--accept-quorum-loss other --yes"):
        got = cli(f"member {command} {options}")
        assert got.code == 6, options
        assert "would lose its quorum" in got.err
    got = cli(f"member {command} --accept-quorum-loss demo --dry-run")
    assert got.code == 0
    assert "tolerates  0 -> NO QUORUM (1 too few)" in got.out
    assert "more failures" not in got.out
    assert "would have no quorum" in cli(f"member {command} --accept-quorum-loss demo --dry-run -o name").err
    for form in ("json", "yaml"):
        shown = cli(f"member {command} --accept-quorum-loss demo --dry-run -o {form}").out
        assert "quorum_lost" in shown
        assert "-1" not in shown
    lost = cli(f"member {command} --accept-quorum-loss demo --dry-run -o json").json["quorum_lost"]
    assert lost == {"before": False, "after": True}


def test_a_cluster_that_tolerates_no_failure_has_not_lost_its_quorum(cluster: FakeCluster, cli: Cli) -> None:
    cluster.stop(3)
    got = cli("member remove n3 --dry-run -o json").json
    assert (got["tolerates"], "quorum_lost" in got) == ({"before": 0, "after": 0}, False)


def behind(cluster: FakeCluster, then: Callable[[], None]) -> Callable[[int, Any], Reply | None]:
    """Return answers of a leader whose learner n4 does not catch up; `then` happens when it is asked for the vote."""

    def interfere(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetStatus):
            status = cluster.status(node)
            listed = [
                msgspec.structs.replace(m, promotable=False, match_index=0) if m.name == "n4" else m
                for m in status.members
            ]
            return wire.StatusResult(0, msgspec.structs.replace(status, members=listed))
        if isinstance(request, wire.ChangeMembers) and request.operations[0].action is wire.MemberAction.PROMOTE:
            then()
            return wire.Failed(
                0,
                wire.ErrorCode.REFUSED,
                "n4 has not caught up: it has entry 0 of 3",
                reason_code=Refusal.NOT_CAUGHT_UP,
            )
        return None

    return interfere


@pytest.mark.long
@pytest.mark.parametrize("end", ["no leader", "no node"])
@pytest.mark.parametrize("seconds", [0.3, 0.5, 1.3])
def test_a_deadline_ends_an_addition_with_what_was_known_last(
    cluster: FakeCluster, cli: Cli, end: str, seconds: float
) -> None:
    """Whatever moment it strikes, and whoever leads then: the learner was added, so it is exit 7."""

    gone = threading.Event()
    answers = behind(cluster, gone.set)

    def interfere(node: int, request: Any) -> Reply | None:
        if not gone.is_set():
            return answers(node, request)
        cluster.leader = 0
        return HANG_UP if end == "no node" else None

    cluster.interfere = interfere
    got = cli(f"member add n4 --timeout {seconds}s --address", ADDRESS)
    assert got.code == 7, got.err
    assert "last known: n4 has 0 of" in got.err
    assert f"raftctl member add n4 --address {ADDRESS}" in got.err


def test_an_interrupted_addition_says_what_it_leaves_behind(cluster: FakeCluster, cli: Cli) -> None:
    """A learner, and the two ways to go on from there."""
    cluster.interfere = behind(cluster, interrupt_the_command)
    got = cli("member add n4 --timeout 20s --address", ADDRESS)
    assert got.code == 130
    assert "n4 stays a learner" in got.err
    assert f"raftctl member add n4 --address {ADDRESS}" in got.err
    assert "raftctl member remove n4" in got.err


@pytest.mark.parametrize("address", ["0.0.0.0:7001", "[::]:7001"])
@pytest.mark.parametrize("command", ["add n4", "replace n3 n4 --yes"])
def test_no_member_is_at_all_interfaces(cluster: FakeCluster, cli: Cli, command: str, address: str) -> None:
    """Exit 2, before anybody is asked."""
    got = cli(f"member {command} --address", address)
    assert got.code == 2
    assert f"{address} cannot be a member" in got.err
    assert cluster.count(wire.ChangeMembers) == 0
