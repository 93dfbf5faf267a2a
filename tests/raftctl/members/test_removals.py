"""member replace with an OLD that is not a member, after NEW has joined: the members' events decide."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftctl.deploy.runner import Runner
from raftctl.deploy.site import run_quietly
from raftctl.deploy.state import Placement
from raftctl.deploy.steps import DeployStep, Do
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.support.fake_node import HANG_UP, FakeCluster

NEW = "n4 --address 127.0.0.3:9"
NOBODY = "removes no member"
UNCHECKED = "cannot check"

FIRST_START = ("node.started", {"after": "first", "snapshot_index": 0})
RESTORED = ("node.started", {"after": "first", "snapshot_index": 9})
PROMOTED = ("member.promoted", {"member": "n4", "id": 4, "kind": "voter"})
REMOVED = ("member.removed", {"member": "n3", "id": 3, "kind": "voter", "address": "127.0.0.3:8", "index": 5})
INSTALLED = ("snapshot.installed", {"index": 9})


def record(cluster: FakeCluster, node: int, *events) -> None:
    for type_, data in events:
        cursor = f"{node}:{100 + len(cluster.events)}"
        cluster.events.append(wire.EventRecord(cursor, "2026-11-23T03:10:12.677Z", f"n{node}", type_, 1, data))


def join(cluster: FakeCluster, kind: str, *, without_n3: bool = False) -> list[wire.MemberStatus]:
    """Make n4 a member, and return the members."""
    if without_n3:
        cluster.members.pop()
    cluster.members.append(wire.MemberStatus(4, "n4", "127.0.0.3:9", kind))
    cluster.highest_id = 4
    return list(cluster.members)


def refuse_events(cluster: FakeCluster, reply) -> None:
    cluster.interfere = lambda _, request: reply if isinstance(request, wire.GetEvents) else None


@pytest.mark.parametrize("options", ["--yes", "--dry-run", "--yes --no-wait", "--yes -o json", ""])
@pytest.mark.parametrize("without_n3", [False, True])
def test_an_unknown_old_member_changes_nothing(cluster, cli: Cli, options, without_n3):
    """The number of voters does not matter, nor does the removal of another member."""
    before = join(cluster, "learner", without_n3=without_n3)
    record(cluster, 1, FIRST_START, *[REMOVED] * without_n3)
    for old, code in (("node3", 3), ("''", 2), ("127.0.0.4", 3), ("127.0.0.3:7", 3), ("localhost", 3)):
        assert cli(f"member replace {old} {NEW} {options}").code == code, old
    assert (cluster.members, cluster.count(wire.ChangeMembers)) == (before, 0)


@pytest.mark.parametrize("old", ["n3", "3", "127.0.0.3:8", "127.0.0.3", "::ffff:127.0.0.3"])
def test_a_recorded_removal_counts_under_each_name(cluster, cli: Cli, old):
    """NEW has the same IP address. Only a follower has the event, because the leader got a snapshot."""
    join(cluster, "learner", without_n3=True)
    record(cluster, 1, FIRST_START, INSTALLED)
    record(cluster, 2, FIRST_START, REMOVED)
    for options, changed in (("--dry-run", False), ("--yes", True), ("--yes", False), ("--no-wait", False)):
        got = cli(f"member replace {old} {NEW} {options} -o json").json
        (warning,) = got["warnings"]
        assert (got["changed"], got["replaced"]) == (changed, None)
        assert ("n3" in warning, NOBODY in warning, UNCHECKED in warning) == (True, True, False)
    assert NOBODY in cli(f"member replace {old} {NEW} -o name").err


@pytest.mark.parametrize("options", ["--yes", "--dry-run", "--yes --no-wait", ""])
def test_a_member_that_another_has_replaced_changes_nothing(cluster, cli: Cli, options):
    """One member has missed the start of the swap, and another its end."""
    before = join(cluster, "learner", without_n3=True)
    record(cluster, 1, ("member.removed", REMOVED[1] | {"kind": "outgoing", "index": 8}))
    record(cluster, 2, ("member.changed", REMOVED[1] | {"kind": "outgoing", "index": 7}))
    record(cluster, 2, ("member.promoted", {"member": "n2", "id": 2, "kind": "voter", "index": 7}))
    got = cli(f"member replace n3 {NEW} {options}")
    assert (got.code, got.advice) == (3, ["member list", f"member add {NEW}"])
    assert (cluster.members, cluster.count(wire.ChangeMembers)) == (before, 0)


def test_no_vote_is_given_unless_a_member_has_all_events_since_the_removal(cluster, cli: Cli):
    """The snapshot may contain a promotion."""
    before = join(cluster, "learner", without_n3=True)
    record(cluster, 1, FIRST_START, REMOVED, INSTALLED)
    record(cluster, 2, FIRST_START, INSTALLED)
    got = cli(f"member replace n3 {NEW} --yes")
    assert (got.code, "cannot tell" in got.err, cluster.members) == (3, True, before)


def test_the_address_is_optional_once_new_has_joined(cluster, cli: Cli):
    got = cli("member replace n3 n4 --yes")
    assert (got.code, got.advice) == (2, ["member replace --address HOST:PORT --yes n3 n4"])
    join(cluster, "learner")
    for words in ("4", "127.0.0.3:9", "n4 --address ''"):
        assert cli(f"member replace n3 {words} --yes").code == 2
    assert cli("member replace n3 n4").advice == [f"member replace n3 {NEW} --yes"]
    assert cluster.count(wire.ChangeMembers) == 0
    got = cli("member replace n3 n4 --yes -o json").json
    assert (got["address"], got["replaced"]) == ("127.0.0.3:9", {"id": 3, "name": "n3"})


def test_an_ip_address_names_the_old_member_beside_the_new_one(cluster, cli: Cli):
    cluster.members[2] = replace(cluster.members[2], address="127.0.0.3:8")
    join(cluster, "learner")
    for option in ("--dry-run", "--yes"):
        assert cli(f"member replace 127.0.0.3 {NEW} {option} -o json").json["replaced"] == {"id": 3, "name": "n3"}


def test_an_ip_address_never_names_the_new_member_or_its_earlier_join(cluster, cli: Cli):
    join(cluster, "learner")
    record(cluster, 1, ("member.removed", {"member": "n4", "id": 9, "kind": "learner", "address": "127.0.0.3:9"}))
    got = cli(f"member replace 127.0.0.3 {NEW} --yes")
    assert (got.code, "never names the new member" in got.err) == (3, True)


@pytest.mark.parametrize("old", ["3", "127.0.0.3"])
def test_the_new_member_may_have_the_name_and_address_of_the_removed_voter(cluster, cli: Cli, old):
    join(cluster, "learner", without_n3=True)
    record(cluster, 1, ("member.removed", REMOVED[1] | {"member": "n4", "address": "127.0.0.3:9"}))
    assert cli(f"member replace n4 {NEW} --yes").code == 2
    assert NOBODY in cli(f"member replace {old} {NEW} --yes").err


def test_the_former_address_of_a_member_that_moved_is_no_removal(cluster, cli: Cli):
    join(cluster, "learner")
    record(cluster, 1, ("member.added", REMOVED[1]), ("member.updated", REMOVED[1] | {"address": "127.0.0.1:8"}))
    assert cli(f"member replace 127.0.0.3:8 {NEW} --yes").code == 3


@pytest.mark.parametrize(
    ("events", "code"),
    [
        pytest.param([PROMOTED], 3, id="since the promotion"),
        pytest.param([INSTALLED, PROMOTED], 3, id="a snapshot before the promotion"),
        pytest.param([("member.added", PROMOTED[1])], 3, id="added as a voter"),
        pytest.param([FIRST_START], 3, id="one of the first voters"),
        pytest.param([], 0, id="no events"),
        pytest.param([("node.started", {"snapshot_index": 0})], 0, id="a start of 0.1.0"),
        pytest.param([RESTORED], 0, id="restored"),
        pytest.param([FIRST_START, INSTALLED], 0, id="a snapshot instead of the promotion"),
        pytest.param([PROMOTED, INSTALLED], 0, id="a snapshot instead of the removal"),
        pytest.param([FIRST_START, ("member.added", {"id": 2, "kind": "learner"})], 0, id="joined later"),
        pytest.param([("member.removed", {"id": [], "member": None, "address": 7})], 0, id="damaged"),
    ],
)
def test_a_voter_succeeds_only_if_the_events_cannot_tell(cluster, cli: Cli, events, code):
    before = join(cluster, "voter", without_n3=True)
    record(cluster, 2, *events)
    got = cli(f"member replace n3 {NEW} --yes")
    assert (got.code, NOBODY in got.err, UNCHECKED in got.err) == (code, code == 0, code == 0), got.err
    assert cluster.members == before


def test_events_with_a_gap_after_the_promotion_cannot_tell(cluster, cli: Cli):
    join(cluster, "voter", without_n3=True)
    record(cluster, 1, PROMOTED)

    def lose(node, request):
        if isinstance(request, wire.GetEvents) and request.cursor == "1:100":
            return wire.EventsResult(0, [], "1:200", lost=100)
        return None

    cluster.interfere = lose
    assert UNCHECKED in cli(f"member replace n3 {NEW} --yes").err


@pytest.mark.parametrize("reply", [wire.Failed(0, wire.ErrorCode.DENIED, "not allowed"), HANG_UP])
@pytest.mark.parametrize(("kind", "code"), [("learner", 3), ("voter", 0)])
def test_unreadable_events_are_reported_and_promote_no_learner(cluster, cli: Cli, reply, kind, code):
    before = join(cluster, kind, without_n3=True)
    record(cluster, 1, FIRST_START, REMOVED)
    refuse_events(cluster, reply)
    got = cli(f"member replace n3 {NEW} --yes")
    assert (got.code, "cannot read the events of n1" in got.err, cluster.members) == (code, True, before)


def test_a_removal_that_is_not_applied_yet_is_awaited(cluster, cli: Cli):
    """The leader lists the members of its last entry, but records the event only when it applies that entry."""
    join(cluster, "voter", without_n3=True)
    record(cluster, 1, PROMOTED)

    def apply_late(node, request):
        if not isinstance(request, wire.GetStatus) or len(cluster.events) > 1:
            return None
        if cluster.count(wire.GetStatus) > 10:
            record(cluster, 1, REMOVED)
        return wire.StatusResult(0, replace(cluster.status(node), configuration_index=1))

    cluster.interfere = apply_late
    got = cli(f"member replace n3 {NEW} --yes")
    assert (got.code, "n3 (id 3) was already removed" in got.err) == (0, True)


def test_the_events_of_a_member_that_lags_cannot_tell(cluster, cli: Cli):
    join(cluster, "voter", without_n3=True)
    record(cluster, 2, PROMOTED)
    cluster.append(b"", "the removal")

    def lag(node, request):
        if not isinstance(request, wire.GetStatus):
            return None
        fields = {"applied_index": 0} if node == 2 else {"configuration_index": 1}
        return wire.StatusResult(0, replace(cluster.status(node), **fields))

    cluster.interfere = lag
    assert UNCHECKED in cli(f"member replace n3 {NEW} --yes").err


def test_deploy_passes_the_warning_on(cluster):
    """Someone else has removed the old member since the plan was made."""
    join(cluster, "learner", without_n3=True)
    record(cluster, 1, REMOVED)
    said: list[str] = []
    runner = Runner(Mock(ask=run_quietly), Mock(), Mock(), Path(), {}, said.append)
    runner.take(DeployStep(Do.REPLACE, (Placement("n4", "127.0.0.3:9"),), ("n3",)))
    assert [NOBODY in line for line in said] == [True]
