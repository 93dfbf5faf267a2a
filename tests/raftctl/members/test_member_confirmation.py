"""A command about members succeeds only when its change is committed, and every member that answers has it."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from raftnode.config.cluster_file import ClusterNode, render
from raftnode.wire import client as wire
from tests.raftctl.scripted import report
from tests.support.fake_node import CLUSTER_ID, HANG_UP, FakeCluster

pytestmark = pytest.mark.usefixtures("no_pauses")

ELSEWHERE = "127.0.0.1:9"
DENIED = wire.Failed(0, wire.ErrorCode.DENIED, "the certificate was revoked")


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    """n1 leads the voters n2 and n3, and the drained learner n4."""
    monkeypatch.chdir(tmp_path)
    with FakeCluster(4) as nodes:
        nodes.members[3] = replace(nodes.members[3], kind="learner", drained=True)
        report(nodes, tls=wire.TlsStatus("off"))
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", nodes.endpoints)
        yield nodes


@pytest.fixture
def run(cluster, cli):
    """Runs `member ...` with n4's address for {}. `apply NAME KIND` changes that node in a file, and applies it."""

    def call(line, options=""):
        if not line.startswith("apply"):
            return cli(f"member {line.format(cluster.nodes[4].address)} {options} --timeout 1s")
        _, name, kind = line.split()
        kinds = {member.name: member.kind for member in cluster.members} | {name: kind}
        nodes = [ClusterNode(m.id, m.name, m.address, Path(m.name), kinds[m.name]) for m in cluster.members]
        Path("cluster.toml").write_text(render("demo", CLUSTER_ID, [node for node in nodes if node.kind != "gone"]))
        return cli(f"cluster apply --yes {options} --timeout 1s")

    return call


def is_proposal(request):
    return isinstance(request, wire.ChangeMembers) and not request.dry_run


def from_the_first_proposal(cluster, first, later=lambda: HANG_UP):
    """Answer the first proposal with `first(apply)`, and the others with `later()`. `apply` makes the change."""
    other, proposals = cluster.interfere, []

    def answer(node, request):
        if not is_proposal(request):
            return other(node, request)
        proposals.append(request)
        return first(lambda: cluster._answer(node, request)) if len(proposals) == 1 else later()

    cluster.interfere = answer


VOTES = ["promote n4", "add n4 --address {}", "replace n3 n4 --yes", "demote n3", "remove n3 --yes"]
CHANGES = [*VOTES, f"add n5 --observer --address {ELSEWHERE}", "drain n3", "undrain n4", "transfer n3"]
CHANGES += [f"update n4 --address {ELSEWHERE}"]
APPLIED = ["apply n4 voter", "apply n3 learner", "apply n3 gone"]


def freeze_n2(cluster):
    status = cluster.status(2)
    report(cluster, by=[2], members=list(status.members), term=status.term, leader_id=status.leader_id)


@pytest.mark.parametrize("line", [*CHANGES, *APPLIED])
def test_a_member_that_answers_without_the_change_is_exit_7(cluster, run, line):
    freeze_n2(cluster)
    got = run(line)
    assert (got.code, got.error, "not yet on n2" in got.err) == (7, "E_TIMEOUT", True), got.err


def test_a_moved_member_need_not_have_its_own_new_address(cluster, run):
    """It gets the change only when it listens there, which may need a restart."""
    freeze_n2(cluster)
    assert run(f"update n2 --address {ELSEWHERE}").code == 0


def test_apply_removes_the_old_leader_only_when_all_follow_the_new_one(cluster, run):
    freeze_n2(cluster)
    cluster.members[1] = replace(cluster.members[1], drained=True)
    assert (run("apply n1 gone").code, cluster.leader, len(cluster.members)) == (7, 3, 4)


@pytest.mark.parametrize("line", CHANGES)
def test_without_waiting_the_leaders_answer_is_enough(cluster, run, line):
    freeze_n2(cluster)
    assert run(line, "--no-wait").code == 0
    assert (cluster.members[-1].kind == "voter") == line.startswith(("promote", "replace"))


@pytest.mark.parametrize("line", [*CHANGES, *APPLIED])
def test_a_dry_run_changes_nothing(cluster, run, line):
    before = list(cluster.members)
    assert (run(line, "--dry-run -o json").json["would_change"], cluster.members, cluster.leader) == (True, before, 1)


@pytest.mark.parametrize(
    ("line", "kinds", "joint"),
    [
        ("replace n3 n4 --yes", {3: "voter", 4: "voter"}, False),
        ("replace n3 n4 --yes", {4: "learner"}, False),
        ("replace n3 n4 --yes", {4: "voter"}, True),
        ("promote n4", {3: "voter"}, False),
        ("promote n4", {3: "voter", 4: "voter"}, True),
        ("add n4 --address {}", {3: "voter", 4: "voter"}, True),
        ("remove n3 --yes", {3: "outgoing", 4: "learner"}, True),
    ],
)
def test_a_part_of_the_change_is_not_enough(cluster, run, line, kinds, joint):
    """n2 lists n1, itself, and the members with these `kinds`."""
    listed = [replace(m, kind=kinds.get(m.id, m.kind)) for m in cluster.members if m.id in (1, 2, *kinds)]
    report(cluster, by=[2], members=listed, joint=joint)
    assert run(line).error == "E_TIMEOUT"


@pytest.mark.parametrize("line", VOTES)
def test_after_a_lost_answer_an_uncommitted_change_is_no_success(cluster, run, line):
    """The next leader may roll it back."""

    def append(apply):
        apply()
        report(cluster, configuration_index=1, commit_index=0)
        return HANG_UP

    from_the_first_proposal(cluster, append)
    got = run(line)
    assert (got.code, got.error, "may have been applied" in got.err) == (7, "E_UNKNOWN", True), got.err


@pytest.mark.parametrize("line", VOTES)
def test_after_a_lost_answer_a_denial_does_not_mean_that_nothing_was_done(cluster, run, line):
    from_the_first_proposal(cluster, lambda _apply: HANG_UP, lambda: DENIED)
    assert (run(line).code, run(line).code) == (7, 9)


@pytest.mark.parametrize("line", VOTES)
@pytest.mark.parametrize("moment", ["at once", "late", "never"])
def test_a_change_whose_answer_was_lost_is_made_and_reported_as_a_change(cluster, run, line, moment):
    """The lost proposal is applied at this moment. If that is late, the leader answers the next one with `false`."""
    before, held = list(cluster.members), []

    def lose(apply):
        if moment == "at once":
            apply()
        held.append(apply)
        return HANG_UP

    def repeat():
        if moment == "late":
            held.pop()()

    from_the_first_proposal(cluster, lose, repeat)
    assert (run(line, "-o json").json["changed"], cluster.members != before) == (True, True)


@pytest.mark.parametrize("line", ["transfer", "transfer n2"])
def test_a_lost_transfer_is_no_success_while_the_old_leader_stays(cluster, run, line):
    cluster.interfere = lambda _, request: HANG_UP if isinstance(request, wire.TransferLeadership) else None
    assert (run(line).code, cluster.leader) == (7, 1)


def test_a_later_leader_ends_the_wait_for_a_transfer(cluster, run):
    def overtake(node, request):
        if not isinstance(request, wire.TransferLeadership):
            return None
        answer = cluster._answer(node, request)
        cluster.leader, cluster.term = 2, cluster.term + 1
        return answer

    cluster.interfere = overtake
    assert (run("transfer n3").code, cluster.leader) == (6, 2)


@pytest.mark.parametrize("line", ["add n4 --address {}", "replace n3 n4 --yes", "apply n4 voter"])
def test_a_new_voter_without_the_others_revocations_gets_a_warning(cluster, run, line):
    report(cluster, by=[1, 2, 3], tls=wire.TlsStatus("required", access="digest"))
    report(cluster, by=[4], tls=wire.TlsStatus("required"))
    got = run(line)
    assert (got.code, "n4 has no access.toml" in got.err) == (0, True)
