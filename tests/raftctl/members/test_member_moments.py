"""Commands that change a cluster at each moment: a deadline, a lost answer, a new leader, an interruption."""

import signal
import threading
from collections.abc import Callable
from typing import Any, Final

import pytest

from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.support.fake_node import HANG_UP, SILENCE, FakeCluster, Reply

ADDRESS: Final = "127.0.0.1:9"
MEMBER_COMMANDS: Final = (
    "member remove n3 --yes",
    "member promote n4",
    "member demote n3",
    f"member replace n3 n5 --yes --address {ADDRESS}",
    f"member add n5 --address {ADDRESS}",
    "member transfer n2",
    "member transfer",
)
COMMANDS: Final = (*MEMBER_COMMANDS, "snapshot trigger")
CHANGES: Final = (wire.ChangeMembers, wire.TransferLeadership, wire.TriggerSnapshot)


@pytest.fixture(autouse=True)
def a_learner(cluster: FakeCluster) -> None:
    """Node 4 is a learner that has caught up."""
    cluster.members = [*cluster.members, wire.MemberStatus(4, "n4", "127.0.0.1:8", "learner")]


def at_first_change(then: Callable[[int, Any], Reply]) -> Callable[[int, Any], Reply | None]:
    """Return answers as usual, but to the first request that changes something; it gets what `then` returns."""
    asked = threading.Event()

    def interfere(node: int, request: Any) -> Reply | None:
        if not isinstance(request, CHANGES) or asked.is_set():
            return None
        asked.set()
        return then(node, request)

    return interfere


@pytest.mark.long
@pytest.mark.parametrize("command", COMMANDS)
def test_a_deadline_after_the_question_is_exit_7(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """The answer does not come, and nobody leads then: it may have been done, and a command says how to find out."""

    def no_answer(node: int, request: Any) -> Reply:
        cluster.leader = 0
        return SILENCE if "n3" in command else HANG_UP

    cluster.interfere = at_first_change(no_answer)
    got = cli(f"{command} --timeout 0.3s")
    assert got.code == 7, got.err
    assert "may have" in got.err
    assert "last known: " in got.err
    assert "raftctl " in got.err.splitlines()[-1]


@pytest.mark.long
@pytest.mark.parametrize("command", ["member remove n3 --yes", "member promote n4", "member transfer n2"])
def test_a_deadline_after_the_answer_says_that_it_was_done(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """Exit 7: it was made, and is not seen on every member."""

    def answer_last(node: int, request: Any) -> Reply:
        done = cluster._answer(node, request)
        cluster.leader = 0
        return done

    cluster.interfere = at_first_change(answer_last)
    got = cli(f"{command} --timeout 0.3s")
    assert got.code == 7, got.err
    assert "was applied, but not confirmed on every member within 0.3 s" in got.err


@pytest.mark.long
@pytest.mark.parametrize("applied", [True, False])
@pytest.mark.parametrize("command", MEMBER_COMMANDS)
def test_a_leader_that_dies_over_the_question_costs_nothing(
    cluster: FakeCluster, cli: Cli, command: str, applied: bool
) -> None:
    """The next leader shows whether the change was made; if it was not, it is proposed again."""

    def die(node: int, request: Any) -> Reply:
        if applied:
            cluster._answer(node, request)
        cluster.leader, cluster.term = 2, 8
        return HANG_UP

    cluster.interfere = at_first_change(die)
    got = cli(f"{command} -o json")
    assert got.code == 0, got.err
    assert got.json["changed"] is True
    if "member remove" in command:
        assert cluster.count(wire.ChangeMembers) == (1 if applied else 2)


def test_another_leader_than_the_one_that_was_asked_for_is_no_success(cluster: FakeCluster, cli: Cli) -> None:
    """member transfer n2, and n3 is elected: exit 6, and it says who leads."""

    def elect_another(node: int, request: Any) -> Reply:
        cluster.leader, cluster.term = 3, 8
        return HANG_UP

    cluster.interfere = at_first_change(elect_another)
    got = cli("member transfer n2")
    assert got.code == 6
    assert "n2 is not the leader" in got.err
    assert "n3 was elected in term 8" in got.err


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.parametrize("command", COMMANDS)
def test_an_interrupted_change_says_what_it_may_have_left(
    cluster: FakeCluster, cli: Cli, command: str, number: signal.Signals
) -> None:
    """Exit 130, by Ctrl-C and by SIGTERM, and in JSON where that was asked for."""

    def interrupt(node: int, request: Any) -> Reply:
        signal.pthread_kill(threading.main_thread().ident or 0, number)
        return SILENCE

    before = signal.getsignal(signal.SIGTERM)
    cluster.interfere = at_first_change(interrupt)
    got = cli(f"{command} -o json")
    assert got.code == 130
    assert '"code":"E_INTERRUPTED"' in got.err
    assert " may " in got.err
    assert signal.getsignal(signal.SIGTERM) is before


@pytest.mark.parametrize(
    "command",
    ["member remove n3", "member demote n3 --accept-quorum-loss demo", f"member replace n3 n5 --address {ADDRESS}"],
)
def test_nobody_is_asked_where_standard_input_is_closed(
    cluster: FakeCluster, cli: Cli, command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Python has no sys.stdin then. Exit 2 without --yes; a dry run never asks."""
    monkeypatch.setattr("sys.stdin", None)
    got = cli(command)
    assert got.code == 2
    assert "--yes" in got.err
    assert cli(f"{command} --dry-run").code == 0
    assert len(cluster.members) == 4


def test_a_dry_run_of_a_replacement_under_way_waits_for_nobody(cluster: FakeCluster, cli: Cli) -> None:
    """A learner that is behind is no refusal: the command itself waits for it, and the leader is told so."""
    cli(f"member add n5 --learner --address {ADDRESS}")
    assert cli(f"member replace n3 n5 --address {ADDRESS} --dry-run").code == 0
    asked = [r for r in cluster.nodes[1].requests if isinstance(r, wire.ChangeMembers)][-1]
    assert (asked.dry_run, asked.force, asked.wait_ms > 0) == (True, True, True)


def test_a_command_that_is_printed_asks_the_same_cluster(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A printed command has the endpoints that an option gave; those of the environment need no option."""
    assert cli("member remove n9 --yes").err.splitlines()[-1].partition("raftctl ")[2] == "member list"
    monkeypatch.delenv("RAFTCTL_ENDPOINTS")
    printed = cli("member remove n9 --yes -e", cluster.endpoints).err.splitlines()[-1].partition("raftctl ")[2]
    assert printed == f"-e {cluster.endpoints} member list"
    assert cli(printed).code == 0


def test_a_wait_ends_with_what_was_so_last(cluster: FakeCluster, cli: Cli) -> None:
    """Nodes that answered at first and are gone since: exit 4, and not what they said before."""
    looks = []

    def gone_soon(node: int, request: Any) -> Reply | None:
        looks.append(node)
        return HANG_UP if len(looks) > 3 else None

    cluster.leader = 0
    cluster.interfere = gone_soon
    assert cli("wait --leader --timeout 0.5s").code == 4
