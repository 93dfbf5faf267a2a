"""With --dead-after, `cluster plan` and `cluster apply` touch only members that have long been down."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.cluster.health import view_of
from raftctl.members.plan import plan_steps
from raftctl.members.silence import refusal_unless_dead
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import Answers
from raftnode.client.errors import ConnectionDenied
from raftnode.config.cluster_file import ClusterNode
from raftnode.wire.client import ChangeMembers, GetStatus, StatusResult
from raftnode.wire.hello import REJECT_DENIED, REJECT_TLS_NAME
from tests.raftctl.conftest import Cli
from tests.raftctl.members.planned_demo import Demo
from tests.support.fake_node import HANG_UP, FakeCluster

pytestmark = pytest.mark.usefixtures("no_pauses")

MINUTE = 60_000
THREE = {"n1": "voter", "n2": "voter", "n3": "voter"}


class Group(Demo):
    """n4 is a fourth voter. `reports` has what the leader says about a member, by id."""

    def __init__(self, nodes: FakeCluster, directory: Path) -> None:
        super().__init__(nodes, directory)
        self.join("n4", "voter")
        self.reports: dict[int, dict] = {}
        self.on_request = lambda _request: None
        nodes.interfere = self._answer

    def _answer(self, node: int, request: object) -> object:
        if node != self.nodes.leader:
            return None
        if (reply := self.on_request(request)) is not None or not isinstance(request, GetStatus):
            return reply
        status = self.nodes.status(node)
        members = [replace(member, **self.reports.get(member.id, {})) for member in status.members]
        return StatusResult(0, replace(status, members=members))

    def kill(self, node: int, silent_ms: int = MINUTE, **report: object) -> None:
        self.nodes.stop(node)
        self.reports[node] = {"state": "down", "last_contact_ms": 99 * MINUTE, "silent_ms": silent_ms, **report}

    def revive(self, node: int) -> None:
        self.nodes.restart(node)
        self.reports[node] = {"state": "up", "last_contact_ms": 0, "silent_ms": 0}


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    with FakeCluster(5) as nodes:
        yield Group(nodes, tmp_path)


def file_that(group: Group, action: str) -> str:
    """Return the option for a file that changes n4."""
    if action == "update":
        group.all["n4"] = replace(group.all["n4"], address="127.0.0.1:1")
    return group.write(**THREE, **{"remove": {}, "demote": {"n4": "learner"}, "update": {"n4": "voter"}}[action])


@pytest.mark.parametrize("command", ["plan", "apply --yes", "apply --dry-run"])
@pytest.mark.parametrize("action", ["remove", "demote", "update"])
@pytest.mark.parametrize("state", ["healthy", "down"])
def test_a_live_or_restarting_member_is_spared(group: Group, cli: Cli, state: str, action: str, command: str) -> None:
    """The last contact is long ago, as for a new leader that has not talked to a fellow follower."""
    if state == "down":
        group.kill(4, MINUTE - 1000)
    got = cli(f"cluster {command} {file_that(group, action)} --dead-after 1m")
    assert (got.code, got.error, group.changes, f"n4 is {state}" in got.err) == (6, "E_NOT_DEAD", [], True)
    assert ("repeat the command in 2.0s" in got.err) == (state == "down")


@pytest.mark.parametrize("action", ["remove", "demote", "update"])
@pytest.mark.parametrize("state", ["down", "rejected"])
def test_a_dead_member_is_changed(group: Group, cli: Cli, state: str, action: str) -> None:
    """A restarted leader has no last contact."""
    group.kill(4, state=state, last_contact_ms=-1)
    option = file_that(group, action)
    assert cli(f"cluster plan {option} --dead-after 1m").code == 0
    got = cli(f"cluster apply {option} --dead-after 1m --yes")
    assert ("E_NOT_DEAD" in got.err, group.changes) == (False, [f"{action} 4"])


@pytest.mark.parametrize("state", ["isolated", "foreign", "lost-log"])
def test_silence_is_not_enough_if_something_answers(group: Group, cli: Cli, state: str) -> None:
    if state == "foreign":
        group.nodes.format_wrongly(4)
    group.reports[4] = {"state": "lost-log" if state == "lost-log" else "down", "silent_ms": MINUTE}
    got = cli(f"cluster apply {group.write(**THREE)} --dead-after 1m --yes")
    assert (got.error, group.changes, f"n4 is {state}" in got.err) == ("E_NOT_DEAD", [], True)


@pytest.mark.parametrize(
    ("code", "owner", "state", "is_dead"),
    [
        (REJECT_TLS_NAME, "n5", "down", True),
        (REJECT_TLS_NAME, "n5", "up", False),
        (REJECT_TLS_NAME, "n5", "full", False),
        (REJECT_TLS_NAME, "", "down", False),
        (REJECT_DENIED, "n4", "down", False),
    ],
)
def test_a_successors_certificate_shows_that_a_member_is_not_at_its_address(
    group: Group, code: str, owner: str, state: str, is_dead: bool
) -> None:
    """A member that only refuses this client may run. So may one whose `state` shows that the leader reaches it."""
    status = group.nodes.status(1)
    members = [replace(m, state=state if m.id == 4 else "up", silent_ms=MINUTE) for m in status.members]
    answers = Answers([ConnectionDenied(group.all["n4"].address, "", code, owner=owner)])
    view = view_of([replace(status, members=members)], answers)
    assert [member.is_displaced for member in view.members] == [False, False, False, owner == "n5"]
    (step,) = plan_steps([ClusterNode(m.id, m.name, m.address, None) for m in members[:3]], view)
    assert (refusal_unless_dead(view, view.members[3], step, 60) is None) == is_dead


def test_a_later_step_is_refused_before_the_first_is_taken(group: Group, cli: Cli) -> None:
    """n5 would get its vote, and the leader would hand over, before n1 is removed."""
    group.join("n5")
    option = group.write(n2="voter", n3="voter", n4="voter", n5="voter")
    got = cli(f"cluster apply {option} --dead-after 0 --yes")
    assert (got.error, group.changes, group.nodes.leader) == ("E_NOT_DEAD", [], 1)


def test_a_member_that_returns_after_an_earlier_step_stays(group: Group, cli: Cli) -> None:
    group.join("n5", "voter")
    group.kill(4)
    group.kill(5)
    group.on_request = lambda request: group.revive(5) if isinstance(request, ChangeMembers) else None
    got = cli(f"cluster apply {group.write(**THREE)} --dead-after 1m --yes")
    assert (got.error, group.changes, "done before: remove n4" in got.err) == ("E_NOT_DEAD", ["remove 4"], True)


def test_a_member_that_returns_during_the_question_stays(
    group: Group, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    group.kill(4)
    monkeypatch.setattr("raftctl.commands.cluster.apply.require_yes", lambda *_: None)
    monkeypatch.setattr("raftctl.members.change.confirm", lambda _question: group.revive(4))
    got = cli(f"cluster apply {group.write(**THREE)} --dead-after 1m")
    assert (got.error, group.changes) == ("E_NOT_DEAD", [])


@pytest.mark.parametrize("action", ["remove", "update"])
@pytest.mark.parametrize("returns", [True, False])
def test_a_lost_change_is_repeated_only_for_a_dead_member(group: Group, cli: Cli, action: str, returns: bool) -> None:
    def lose_the_first(request: object) -> object:
        if not isinstance(request, ChangeMembers) or len(group.changes) > 1:
            return None
        if returns:
            group.revive(4)
        return HANG_UP

    group.kill(4)
    group.on_request = lose_the_first
    got = cli(f"cluster apply {file_that(group, action)} --dead-after 1m --yes")
    assert group.changes == [f"{action} 4"] * (1 if returns else 2)
    assert (got.code == 7 and "n4 is healthy" in got.err) == returns


@pytest.mark.long
@pytest.mark.parametrize(
    ("joins_after_s", "is_cause_known", "option", "code"),
    [
        (15, False, "--dead-after 1m", 0),
        (15, False, "", 7),
        (15, True, "--dead-after 1m", 7),
        (15, False, "--dead-after 1m --timeout 5s", 7),
    ],
)
def test_only_the_option_waits_for_a_boot_line(
    group: Group, cli: Cli, joins_after_s: float, is_cause_known: bool, option: str, code: int
) -> None:
    group.nodes.nodes[5].wait_for_data("n5", "its reason", "its advice", is_cause_known=is_cause_known)
    waits = Deadline(joins_after_s)

    def join(_request: object) -> None:
        if waits.passed and len(group.nodes.members) == 4:
            group.nodes.stop(5)
            group.nodes.restart(5)
            group.join("n5")

    group.on_request = join
    got = cli(f"cluster apply {group.write(**THREE, n4='voter', n5='voter')} {option}")
    assert (got.code, group.changes) == (code, [] if code else ["promote 5"])
    assert ("its advice; then repeat: raftctl" in got.err) == bool(code and option)


def test_a_dead_member_is_removed_although_its_boot_line_waits_elsewhere(group: Group, cli: Cli) -> None:
    """It can join only after that."""
    group.kill(4)
    group.nodes.nodes[5].wait_for_data("n4", "its name is taken", "remove the member", is_cause_known=True)
    got = cli(f"cluster apply {group.write(**THREE)} --dead-after 1m --yes -e {group.nodes.endpoints}")
    assert (got.code, group.changes) == (0, ["remove 4"]), got.err


def test_a_node_that_was_not_started_is_awaited_only_briefly(group: Group, cli: Cli) -> None:
    group.nodes.stop(5)
    at_least, at_most = Deadline(5), Deadline(60)
    got = cli(f"cluster apply {group.write(**THREE, n4='voter', n5='voter')} --dead-after 1m")
    assert (got.error, "must be started" in got.err) == ("E_NOT_JOINED", True)
    assert (at_least.passed, at_most.passed) == (True, False)


@pytest.mark.parametrize("value", ["''", "10x", "-1m"])
def test_an_empty_or_mistyped_time_does_not_turn_the_check_off(group: Group, cli: Cli, value: str) -> None:
    assert (cli(f"cluster apply {group.write(**THREE)} --dead-after={value} --yes").code, group.changes) == (2, [])
