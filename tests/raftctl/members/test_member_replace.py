"""raftctl member replace: one exchange of voters, resumable at every step; against scripted nodes and real ones."""

import shlex
import threading
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from raftnode.wire import client as wire
from raftnode.wire.codes import Refusal
from tests.raftctl.conftest import Cli
from tests.raftctl.scripted import report
from tests.support.fake_node import HANG_UP, FakeCluster, Reply

ADDRESS = "127.0.0.1:9"
REPLACE = f"member replace n3 n4 --address {ADDRESS} --yes"


def never_promotable(cluster: FakeCluster) -> Callable[[int, Any], Reply | None]:
    """Have every node say that nobody has caught up."""

    def interfere(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetStatus) and len(cluster.members) > 3:
            status = cluster.status(node)
            listed = [msgspec.structs.replace(m, promotable=False) for m in status.members]
            return wire.StatusResult(0, msgspec.structs.replace(status, members=listed))
        if isinstance(request, wire.ChangeMembers) and request.operations[0].action is wire.MemberAction.PROMOTE:
            return wire.Failed(
                0,
                wire.ErrorCode.REFUSED,
                "n4 has not caught up: it has entry 0 of 3",
                reason_code=Refusal.NOT_CAUGHT_UP,
            )
        return None

    return interfere


def changes(cluster: FakeCluster) -> list[list[str]]:
    """Return the operations of each change that was proposed."""
    return [
        [operation.action.value for operation in request.operations]
        for request in cluster.nodes[1].requests
        if isinstance(request, wire.ChangeMembers)
    ]


def test_the_old_voter_goes_in_the_change_that_promotes_the_new_one(cluster: FakeCluster, cli: Cli) -> None:
    """A learner first; then one change with both, so that there is never a voter more or less."""
    got = cli(REPLACE)
    assert (got.code, got.out) == (0, f"changed: true  n4 at {ADDRESS} is a voter in place of n3\n")
    assert changes(cluster) == [["add_learner"], ["promote", "remove"]]
    assert [(m.name, m.kind) for m in cluster.members] == [("n1", "voter"), ("n2", "voter"), ("n4", "voter")]


def test_a_repeated_replacement_is_changed_false(cluster: FakeCluster, cli: Cli) -> None:
    """The old one is gone and the new one is there."""
    cli(REPLACE)
    again = cli(REPLACE + " -o json").json
    (warning,) = again.pop("warnings")
    assert "removes no member" in warning
    assert again == {
        "schema": "raftctl.member.replace/1",
        "member": "n4",
        "changed": False,
        "id": 4,
        "address": ADDRESS,
        "replaced": None,
        "done": True,
    }


@pytest.mark.parametrize(
    ("before", "proposed"),
    [
        ("member add n4 --learner", [["add_learner"], ["promote", "remove"]]),
        ("member add n4", [["add_learner"], ["promote"], ["promote", "remove"]]),
    ],
)
def test_it_goes_on_where_it_stands(cluster: FakeCluster, cli: Cli, before: str, proposed: list[list[str]]) -> None:
    """After an interruption the same command takes the remaining steps; a promotion that is made is not made again."""
    cli(f"{before} --address {ADDRESS}")
    assert cli(REPLACE).code == 0
    assert changes(cluster) == proposed
    assert [m.name for m in cluster.members] == ["n1", "n2", "n4"]


def test_a_dry_run_evaluates_the_exchange(cluster: FakeCluster, cli: Cli) -> None:
    """The leader says what it would come to, and nothing changes; no question is asked."""
    got = cli(REPLACE.replace("--yes", "--dry-run -o json")).json
    assert (got["voters"], got["would_change"], got["changed"]) == ({"before": 3, "after": 3}, True, False)
    assert len(cluster.members) == 3


def test_what_makes_no_sense_is_refused_before_anything_changes(cluster: FakeCluster, cli: Cli) -> None:
    """Without a terminal it needs --yes. It refuses an unknown member, a learner, and a member in place of itself."""
    assert cli(REPLACE.replace("--yes", "")).code == 2
    assert cli(REPLACE.replace("n3", "n9")).code == 3
    assert cli(f"member replace n3 n3 --yes --address {cluster.nodes[3].address}").code == 2
    assert changes(cluster) == []
    cli("member add n5 --learner --address 127.0.0.1:8")
    assert cli(REPLACE.replace("n3", "n5")).code == 6
    assert cli(f"member replace n3 n2 --yes --address {ADDRESS}").code == 8


def test_a_voter_is_not_replaced_by_another_voter(cluster: FakeCluster, cli: Cli) -> None:
    """That would only remove one, and the cluster could no longer lose any."""
    got = cli(f"member replace n3 n2 --yes --address {cluster.nodes[2].address}")
    assert got.code == 6
    assert "2 of 3 voters" in got.err
    assert changes(cluster) == []


def test_a_learner_is_not_replaced_because_another_one_waits_for_its_vote(cli: Cli) -> None:
    with FakeCluster(3) as nodes:
        nodes.members[1:] = [msgspec.structs.replace(member, kind="learner") for member in nodes.members[1:]]
        report(nodes, by=[2], joining=wire.Joining("catching-up", "it is behind"))
        assert (cli(f"{REPLACE} -e {nodes.endpoints}").code, changes(nodes)) == (6, [])
        assert cli(f"{REPLACE.replace('n3', 'n2')} -e {nodes.endpoints}").code == 0


def test_a_swap_that_is_in_its_joint_phase_is_continued(cluster: FakeCluster, cli: Cli) -> None:
    """Two voters are left, which would be a refusal if the old one were not on its way out."""
    report(cluster, {3: {"kind": "outgoing"}}, joint=True)
    assert cli("member replace n3 n2 --dry-run").code == 0


@pytest.mark.usefixtures("no_pauses")
def test_an_uncommitted_removal_of_the_old_member_gives_no_vote(cluster: FakeCluster, cli: Cli) -> None:
    """It may be rolled back. While the old member is listed, another uncommitted change is no reason to wait."""
    cli(f"member add n4 --learner --address {ADDRESS}")
    report(cluster, configuration_index=1, applied_index=0)
    assert cli(f"{REPLACE} --dry-run --timeout 1s").code == 0
    del cluster.members[2]
    assert (cli(f"{REPLACE} --timeout 1s").code, cluster.members[-1].kind) == (5, "learner")


def test_a_member_that_does_not_catch_up_is_exit_7_and_how_to_go_on(cluster: FakeCluster, cli: Cli) -> None:
    """The old voter is still one."""

    cluster.interfere = never_promotable(cluster)
    got = cli(REPLACE + " --timeout 0.4s")
    assert got.code == 7
    assert REPLACE.split("replace", 1)[1].strip() in got.err
    assert [m.kind for m in cluster.members] == ["voter", "voter", "voter", "learner"]


@pytest.mark.parametrize("command", [REPLACE, f"member add n4 --address {ADDRESS}", f"{REPLACE} --no-wait"])
def test_access_that_is_refused_while_a_learner_catches_up_is_exit_7(
    cluster: FakeCluster, cli: Cli, command: str
) -> None:
    """The learner was added, so exit code 9, which says that nothing was done, is wrong. Repeated, it is right."""
    why = "the certificate of alice was revoked"

    def interfere(node: int, request: Any) -> Reply | None:
        is_there = len(cluster.members) > 3
        return (
            wire.Failed(0, wire.ErrorCode.DENIED, why) if is_there and isinstance(request, wire.ChangeMembers) else None
        )

    cluster.interfere = interfere
    first = cli(command)
    assert (first.code, changes(cluster)[0]) == (7, ["add_learner"])
    assert (first.error, why in first.err) == ("E_UNKNOWN", True)
    again = first.err.partition("then repeat the command to continue: raftctl ")[2].partition(";")[0]
    assert cli(again).code == 9
    cluster.interfere = lambda node, request: None
    assert cli(again).code == 0
    assert "n4" in [member.name for member in cluster.members if member.kind == "voter"]


@pytest.mark.parametrize(("before", "times"), [("member add n4 --learner", 1), ("member add n4", 0)])
def test_a_refused_exchange_says_once_what_the_new_member_is(
    cluster: FakeCluster, cli: Cli, before: str, times: int
) -> None:
    """And not that a voter is still a learner."""
    cli(f"{before} --address {ADDRESS}")
    cluster.interfere = lambda _, request: (
        wire.Failed(0, wire.ErrorCode.DENIED, "revoked") if isinstance(request, wire.ChangeMembers) else None
    )
    got = cli(REPLACE)
    assert (got.code, got.err.count("n4 is still a learner"), got.err.count("repeat the command")) == (9, times, times)


def test_the_leader_is_asked_to_wait_and_does_so(cluster: FakeCluster, cli: Cli) -> None:
    """It holds the exchange until the learner has caught up: two requests, and one look before and after."""
    behind = never_promotable(cluster)
    cluster.interfere = lambda node, request: behind(node, request) if isinstance(request, wire.GetStatus) else None
    assert cli(REPLACE).code == 0
    proposed = [r for node in cluster.nodes.values() for r in node.requests if isinstance(r, wire.ChangeMembers)]
    assert [(r.wait_ms, len(r.operations)) for r in proposed] == [(0, 1), (1000, 2)]
    assert cluster.count(wire.GetStatus) == 1 + 3


def test_a_held_exchange_whose_answer_is_lost_is_looked_up(cluster: FakeCluster, cli: Cli) -> None:
    """The membership itself says whether it was made: it is changed, and not proposed again."""
    behind = never_promotable(cluster)

    def apply_and_hang_up(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.ChangeMembers) and request.wait_ms:
            cluster._answer(node, request)
            return HANG_UP
        return behind(node, request) if isinstance(request, wire.GetStatus) else None

    cluster.interfere = apply_and_hang_up
    assert cli(REPLACE + " -o json").json["changed"] is True
    assert changes(cluster) == [["add_learner"], ["promote", "remove"]]


def test_a_removal_while_the_leader_waits_is_noticed(cluster: FakeCluster, cli: Cli) -> None:
    """By somebody else: a conflict, and no addition anew."""
    behind = never_promotable(cluster)

    def remove_meanwhile(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.ChangeMembers) and request.wait_ms:
            cluster.members = [m for m in cluster.members if m.name != "n4"]
            return wire.Failed(0, wire.ErrorCode.NOT_FOUND, "node 4 is not a member of this cluster")
        return behind(node, request)

    cluster.interfere = remove_meanwhile
    got = cli(REPLACE)
    assert got.code == 8
    assert "n4 was removed while it was catching up" in got.err


@pytest.mark.parametrize("kind", ["learner", "voter"])
@pytest.mark.parametrize(
    ("command", "names"),
    [(REPLACE, ["n1", "n2", "n4"]), (f"member add n4 --address {ADDRESS}", ["n1", "n2", "n3", "n4"])],
)
def test_a_learner_that_the_boot_line_replaces_is_followed_to_its_new_id(cluster, cli, command, names, kind):
    """The node may also have got its vote before the command looks again."""

    def replace_the_learner(node, request):
        if isinstance(request, wire.ChangeMembers) and request.wait_ms and cluster.highest_id == 4:
            cluster.members[3], cluster.highest_id = wire.MemberStatus(5, "n4", ADDRESS, kind), 5

    cluster.interfere = replace_the_learner
    got = cli(command + " -o json")
    assert (got.code, got.json["id"], got.json["changed"]) == (0, 5, True)
    assert [(m.name, m.kind) for m in cluster.members] == [(name, "voter") for name in names]


@pytest.mark.parametrize(("name", "address"), [("n4", "127.0.0.1:8"), ("n5", ADDRESS)])
def test_a_learner_with_another_name_or_address_does_not_get_the_vote(cluster, cli, name, address):
    def replace_the_learner(node, request):
        if isinstance(request, wire.ChangeMembers) and request.wait_ms:
            cluster.members[3] = wire.MemberStatus(5, name, address, "learner")

    cluster.interfere = replace_the_learner
    assert cli(REPLACE).code == 8
    assert [m.kind for m in cluster.members] == ["voter", "voter", "voter", "learner"]


def test_without_waiting_only_what_can_be_done_now_is_done(cluster: FakeCluster, cli: Cli) -> None:
    """With --no-wait: the addition, then what the repeated command can do; each says how to follow and go on."""
    cluster.interfere = never_promotable(cluster)
    got = cli(REPLACE + " --no-wait -o json")
    assert got.code == 0
    assert got.json == {
        "schema": "raftctl.member.replace/1",
        "member": "n4",
        "changed": True,
        "id": 4,
        "address": ADDRESS,
        "replaced": None,
        "done": False,
        "next": f"raftctl {REPLACE}",
    }
    assert changes(cluster) == [["add_learner"]]
    again = cli(REPLACE + " --no-wait")
    assert (
        again.out == "changed: false  n4 has 0 of 0 entries, and does not answer; n3 stays a voter until it has "
        "caught up\n"
    )
    assert "raftnode run --data-dir DIR" in again.err
    followed, _, go_on = again.err.splitlines()[-1].removeprefix("follow it: ").partition("; continue when its lag is ")
    assert followed == "raftctl status --watch"
    assert changes(cluster) == [["add_learner"]]
    cluster.interfere = lambda _node, _request: None
    done = cli(*split_command(go_on.partition(": ")[2]), "--no-wait", "-o", "json").json
    assert (done["changed"], done["done"], done["replaced"]) == (True, True, {"id": 3, "name": "n3"})
    assert changes(cluster) == [["add_learner"], ["promote", "remove"]]
    assert cli(REPLACE + " --no-wait -o json").json["changed"] is False


def split_command(text: str) -> list[str]:
    """Return the words of a command that a message gives, without the program's name."""
    program, *words = shlex.split(text)
    assert program == "raftctl"
    return words


@pytest.mark.long
def test_a_question_that_is_answered_late_costs_no_time(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """--timeout begins with the yes, as it does for member remove."""
    monkeypatch.setattr("sys.stdin", Slow(1.2))
    assert cli(REPLACE.replace("--yes", "--timeout 1s")).code == 0


class Slow:
    """A terminal at which somebody says yes after a while."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds

    def isatty(self) -> bool:
        return True

    def readline(self) -> str:
        threading.Event().wait(self._seconds)
        return "y\n"
