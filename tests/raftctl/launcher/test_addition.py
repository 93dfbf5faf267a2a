"""raftctl cluster add on scripted nodes, and the states in which a local cluster is not changed."""

import errno
import shutil
import signal
from unittest.mock import Mock

import pytest

from raftctl.launcher.processes import Child
from raftnode.storage.data_dir import read_identity
from raftnode.wire import client as wire
from tests.raftctl.launcher.scripted_demo import FILE, ScriptedDemo
from tests.raftctl.scripted import report
from tests.support.fake_node import HANG_UP

pytestmark = pytest.mark.usefixtures("no_pauses")


@pytest.fixture
def demo(tmp_path, monkeypatch):
    """n1 to n3 run. n4 is only in the file, under an id that the leader will not choose."""
    monkeypatch.chdir(tmp_path)
    with ScriptedDemo(monkeypatch) as demo:
        demo.stop("demo/data/n4")
        shutil.rmtree("demo/data/n4")
        demo.nodes.members, demo.nodes.highest_id = demo.nodes.members[:3], 3
        FILE.write_text(FILE.read_text().replace("id = 4", "id = 9"))
        yield demo


@pytest.mark.parametrize(("option", "kind"), [("", "voter"), ("--learner", "learner"), ("--observer", "observer")])
def test_the_members_the_file_and_the_directory_get_the_same_node(cli, demo, option, kind):
    planned, done = (cli(f"cluster add demo n4 {option} {more} -o json").json for more in ("--dry-run", ""))
    assert planned["steps"] == done["steps"] == ["join", "file", "start", *["promote"] * (kind == "voter")]
    assert (planned["id"], planned["voters"]["after"], done["id"]) == (None, 3 + (kind == "voter"), 4)
    for node in (demo.nodes.members[-1], demo.file().node("n4")):
        assert (node.id, node.kind, node.address) == (4, kind, demo.address(4))
    assert read_identity("demo/data/n4").node_id == 4


def test_those_who_could_read_the_file_still_can(cli, demo):
    FILE.chmod(0o640)
    assert "file" in cli("cluster add demo n4 -o json").json["steps"]
    assert FILE.stat().st_mode & 0o777 == 0o640


def test_a_file_that_has_the_right_id_need_not_be_writable(cli, demo):
    FILE.write_text(FILE.read_text().replace("id = 9", "id = 4"))
    demo.make_read_only("demo")
    planned, done = (cli(f"cluster add demo n4 {more} -o json").json for more in ("--dry-run", ""))
    assert planned["steps"] == done["steps"] == ["join", "start", "promote"]


def test_the_file_may_be_an_option(cli, demo):
    assert cli("cluster add -f demo --dry-run -o json").json["member"] == "n5"


def as_member(kind):
    return lambda demo: demo.nodes.members.append(wire.MemberStatus(4, "n4", demo.address(4), kind))


@pytest.mark.parametrize("kind", ["learner", "observer"])
def test_an_addition_that_was_cut_off_before_the_directory_is_finished(cli, demo, kind):
    as_member(kind)(demo)
    got = cli(f"cluster add demo n4 --{kind}")
    assert got.code == 0, got.err
    assert (demo.file().node("n4").id, demo.file().node("n4").kind) == (read_identity("demo/data/n4").node_id, kind)


def answers(demo):
    demo.nodes.restart(4)


def full_disk(demo):
    demo.patch("tempfile.TemporaryFile", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))


REFUSALS = {
    "a voter that no node has met": ([as_member("voter")], "E_MEMBER_WIPED"),
    "a member that runs without this directory": ([as_member("learner"), answers], "E_DATA_DIR"),
    "a removed node at its address": ([answers], "E_REFUSED"),
    "a file that cannot be written": ([lambda demo: demo.make_read_only("demo")], "E_PERMISSION"),
    "a full disk": ([full_disk], "E_NO_SPACE"),
    "no right": ([ScriptedDemo.deny_changes], "E_DENIED"),
}


@pytest.mark.parametrize("kind", ["", "--learner"])
@pytest.mark.parametrize("case", REFUSALS)
def test_a_refusal_comes_before_the_first_change(cli, demo, case, kind):
    causes, code = REFUSALS[case]
    for cause in causes:
        cause(demo)
    before = demo.state()
    for option in ("--dry-run", ""):
        got = cli(f"cluster add demo n4 {kind} {option}")
        assert (got.error, demo.state()) == (code, before), got.err


DOWN = {"state": "down"}
UNSETTLED = {
    "an uncommitted change": lambda nodes: report(nodes, configuration_index=1),
    "a joint change": lambda nodes: report(nodes, joint=True),
    "no quorum": lambda nodes: report(nodes, {2: DOWN, 3: DOWN}),
}


@pytest.mark.parametrize("line", ["add demo n4", "add demo n4 --replace n3", "remove demo n3"])
@pytest.mark.parametrize("case", UNSETTLED)
def test_a_leader_whose_members_may_be_rolled_back_is_not_believed(cli, demo, case, line):
    UNSETTLED[case](demo.nodes)
    before = demo.state()
    got = cli(f"cluster {line} --yes --timeout 1s")
    assert (got.code, got.error, demo.state()) == (5, "E_NO_LEADER", before), got.err


def test_a_member_whose_removal_is_not_committed_is_started(cli, demo):
    """The advice for a removed node would rename its directory."""
    demo.stop("demo/data/n3")
    del demo.nodes.members[2]
    report(demo.nodes, configuration_index=1)
    assert cli("cluster add demo n3 --dry-run --timeout 1s -o json").json["steps"] == ["start"]


@pytest.mark.parametrize(
    ("options", "kinds"),
    [
        ("", {3: "voter"}),
        ("", {3: "voter", 4: "learner"}),
        ("--replace n3", {3: "voter", 4: "voter"}),
    ],
)
def test_it_ends_only_when_every_member_has_the_whole_change(cli, demo, options, kinds):
    """n2 lists n1, itself, and the members with these `kinds`. Until then, the old node keeps running."""
    listed = [wire.MemberStatus(i, f"n{i}", demo.address(i), kind) for i, kind in kinds.items()]
    report(demo.nodes, by=[2], members=[*demo.nodes.members[:2], *listed])
    got = cli(f"cluster add demo n4 {options} --yes --timeout 1s")
    assert (got.code, got.error, demo.signals) == (7, "E_TIMEOUT", []), got.err


@pytest.mark.parametrize("state", [{"promotable": False}, DOWN])
def test_a_new_learner_must_answer_the_leader_and_catch_up(cli, demo, state):
    report(demo.nodes, {4: state}, by=[1])
    assert cli("cluster add demo n4 --learner --timeout 1s").error == "E_TIMEOUT"


def test_a_replacement_that_loses_the_leader_fails_although_the_new_node_votes(cli, demo):
    assert cli("cluster add demo n4").code == 0
    demo.stop("demo/data/n4")

    def lose_the_leader(node, _request):
        if node == 4:
            demo.nodes.leader = 0

    demo.nodes.interfere = lose_the_leader
    got = cli("cluster add demo n4 --replace n3 --yes --timeout 1s")
    assert (got.code, got.error, demo.members()) == (7, "E_NO_LEADER", ["n1", "n2", "n3", "n4"]), got.err


@pytest.mark.parametrize("silent", [(2,), (1, 2)])
def test_voters_that_run_but_still_load_their_data_are_awaited(cli, demo, clock, silent):
    """With them, exactly a quorum runs."""
    demo.stop("demo/data/n3")
    ready_at = clock.now() + 1

    def load(node, _request):
        demo.nodes.leader = int(clock.now() > ready_at)
        return HANG_UP if node in silent and not demo.nodes.leader else None

    demo.nodes.interfere = load
    assert cli("cluster add demo n4 --learner").code == 0


def test_a_new_node_without_the_others_revocations_gets_a_warning(cli, demo):
    report(demo.nodes, tls=wire.TlsStatus("required", access="digest"))
    report(demo.nodes, by=[4], tls=wire.TlsStatus("required"))
    assert "n4 has no access.toml" in cli("cluster add demo n4").err


@pytest.mark.parametrize(
    ("cause", "options", "code"),
    [
        (lambda nodes: report(nodes, by=[2], leader_id=None), "", 7),
        (lambda nodes: (report(nodes, by=[2], leader_id=None), report(nodes, {2: {"state": "rejected"}})), "", 0),
        (lambda nodes: setattr(nodes, "leader", 0), "--node n1", 7),
        (lambda nodes: (nodes.stop(2), setattr(nodes, "leader", 0)), "--node n1", 7),
        (lambda nodes: (nodes.stop(2), nodes.stop(3), setattr(nodes, "leader", 0)), "--node n1", 0),
    ],
    ids=["one does not follow", "a wiped one does not follow", "no leader", "a bare quorum", "no quorum"],
)
def test_up_waits_for_one_leader_of_all_members_if_there_can_be_one(cli, demo, cause, options, code):
    demo.delete_table("n4")
    cause(demo.nodes)
    assert cli(f"cluster up demo {options} --timeout 1s").code == code


def test_a_node_that_is_removed_while_it_starts_is_reported_as_removed(cli, demo):
    def start(name, directory, _command):
        demo.remove_by_hand(4)
        shutil.move(directory, f"{directory}.removed-4")
        return Child(name, 0, f"{directory}/raftnode.log", 0, exit_code=-signal.SIGTERM)

    demo.patch("raftctl.launcher.processes.launch", start)
    got = cli("cluster add demo n4")
    assert (got.code, got.error) == (7, "E_MEMBER_REMOVED"), got.err
