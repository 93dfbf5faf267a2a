"""raftctl cluster remove and cluster add --replace on scripted nodes, and the advice that leads to them."""

import os
import re
import shutil
import signal
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftctl.launcher import steps as local_steps
from raftctl.local.atomic_write import locked
from raftctl.local.contexts import config_path
from raftctl.pki.directory import Pki
from raftnode.cli_common.errors import CommandError
from raftnode.config.access_file import AccessList, render_revoked
from raftnode.wire import client as wire
from raftnode.wire.client import ChangeMembers, MemberStatus
from raftnode.wire.details import NodeDetails
from raftnode.wire.revocations import by_serial
from tests.raftctl.launcher.scripted_demo import FILE, ScriptedDemo, Typed
from tests.support.printed_commands import commands_in

REMOVAL = ["remove", "stop", "rename", "table"]


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stack:
        yield lambda *args, **options: stack.enter_context(ScriptedDemo(monkeypatch, *args, **options))


@pytest.fixture
def demo(start):
    return start()


def take(cli, line):
    """Return the JSON of a command whose dry run has changed nothing, and has planned the same."""
    text = FILE.read_text()
    planned = cli(f"{line} --dry-run -o json").json
    assert (planned["changed"], FILE.read_text()) == (False, text)
    done = cli(f"{line} -o json").json
    assert (planned["steps"], planned["contexts"]) == (done["steps"], done["contexts"])
    assert planned["would_change"] == done["changed"]
    return done


def test_a_removal_stops_the_gateway_and_the_node_and_keeps_the_data(cli, demo):
    demo.start_gateway("n4", 2382)
    identity = Path("demo/data/n4/identity.json").read_text()
    planned = cli("cluster remove demo n4 --dry-run")
    assert "would remove n4: remove n4 from the members, stop n4, rename" in planned.out
    assert "voters 4 -> 3" in planned.out
    done, place = take(cli, "cluster remove demo n4 --yes"), os.path.abspath("demo/data/n4.removed-4")
    assert (done["steps"], done["id"], done["address"], done["data_dir"]) == (REMOVAL, 4, demo.address(4), place)
    assert demo.members() == demo.tables() == ["n1", "n2", "n3"]
    stopped = [path for path, number in demo.signals if number == signal.SIGTERM]
    assert (stopped, ("demo/data/n4", signal.SIGCONT) in demo.signals) == (["demo/gateways/n4", "demo/data/n4"], True)
    assert Path(place, "identity.json").read_text() == identity

    before, again = demo.state(), cli("cluster remove demo n4")
    assert (again.out, demo.state()) == ("changed: false  n4 is not a member\n", before)
    export = "export RAFTCTL_ENDPOINTS=" + ",".join(demo.addresses(1, 2, 3))
    assert again.err.splitlines() == [f"the data of n4 is in {place}", export]
    assert cli("cluster remove demo n4 --dry-run").out == "changed: false  n4 is not a member\n"


def dead(demo):
    demo.stop("demo/data/n4")


def lost(demo):
    dead(demo)
    shutil.rmtree("demo/data/n4")


def damaged(demo):
    dead(demo)
    Path("demo/data/n4/identity.json").write_text("{")


def gone(demo):
    demo.remove_by_hand(4)


def without_table(demo):
    demo.delete_table("n4")


def without_id(demo):
    FILE.write_text(FILE.read_text().replace(f'id = "{demo.id}"\n', ""))


def run_elsewhere(demo):
    demo.locks.pop(os.path.abspath("demo/data/n4")).close()
    os.renames("demo/data/n4", "elsewhere/n4")
    demo.lock("elsewhere/n4")


def last_seen_elsewhere(demo):
    demo.nodes.details[1] = NodeDetails(peer_data_dirs={4: os.path.abspath("elsewhere/n4")})


def gone_unrecorded(demo):
    del demo.nodes.members[3]


def stray_file(_):
    Path("demo/data/notes").touch()


def holds_the_data_of_n3(demo):
    os.rename("demo/data/n3", "demo/data/n4/n3")
    FILE.write_text(FILE.read_text().replace("data/n3", "data/n4/n3"))


def had_an_earlier_life(demo):
    demo.record_removal(4, node_id=2)


def name_taken(_):
    Path("demo/data/n4.removed-4").mkdir()


def mistyped_directory(demo):
    dead(demo)
    FILE.write_text(FILE.read_text().replace("data/n4", "data"))


STATES = {
    "dead": ([dead], ["remove", "rename", "table"], "demo/data/n4.removed-4"),
    "damaged": ([damaged], ["remove", "rename", "table"], "demo/data/n4.removed-4"),
    "lost": ([lost], ["remove", "table"], None),
    "gone": ([gone], REMOVAL[1:], "demo/data/n4.removed-4"),
    "gone and lost": ([gone, lost], ["table"], None),
    "gone, without a table": ([gone, without_table], ["stop", "rename"], "demo/data/n4.removed-4"),
    "nothing is left": ([gone, without_table, lost], [], None),
    "a member without a table": ([without_table], REMOVAL[:-1], "demo/data/n4.removed-4"),
    "no id": ([without_id], ["id", *REMOVAL], "demo/data/n4.removed-4"),
    "no id, and nothing is left": ([without_id, gone, without_table, lost], [], None),
    "started by hand elsewhere": ([run_elsewhere], ["remove", "stop", "table"], "elsewhere/n4"),
    "gone, and runs elsewhere": ([gone_unrecorded, run_elsewhere], ["stop", "table"], "elsewhere/n4"),
    "lost elsewhere": ([lost, last_seen_elsewhere, stray_file], ["remove", "table"], None),
    "another node's data is in its directory": ([holds_the_data_of_n3], ["remove", "stop", "table"], "demo/data/n4"),
    "gone for the second time": ([had_an_earlier_life, gone], REMOVAL[1:], "demo/data/n4.removed-4"),
    "no id, and no table": ([without_id, without_table], ["id", *REMOVAL[:-1]], "demo/data/n4.removed-4"),
    "the new name is taken": ([name_taken], REMOVAL, "demo/data/n4.removed-4.2"),
    "the parent as its directory": ([mistyped_directory], ["remove", "table"], "demo/data/n4"),
}


@pytest.mark.parametrize("state", STATES)
def test_it_takes_the_steps_that_are_left(cli, demo, state):
    causes, steps, place = STATES[state]
    for cause in causes:
        cause(demo)
    done = take(cli, "cluster remove demo n4" + " --yes" * ("remove" in steps))
    assert (done["steps"], done["changed"], done["data_dir"]) == (steps, bool(steps), place and os.path.abspath(place))
    assert demo.members() == demo.tables() == ["n1", "n2", "n3"]
    assert [Path(path).name for path in demo.locks] == ["n1", "n2", "n3"]
    assert not steps or demo.file().given_id == demo.id


def test_a_mount_point_stays_where_it_is(cli, demo, monkeypatch):
    monkeypatch.setattr("os.path.ismount", lambda path: Path(path).name == "n4")
    done = take(cli, "cluster remove demo n4 --yes")
    assert (done["steps"], done["data_dir"]) == (["remove", "stop", "table"], os.path.abspath("demo/data/n4"))
    assert take(cli, "cluster remove demo n4")["changed"] is False
    refused = cli("cluster add demo n4")
    assert (refused.error, refused.advice, "umount" in refused.err) == ("E_MEMBER_REMOVED", ["cluster add demo"], True)


def copied(_):
    shutil.copytree("demo", "copy")


def copied_with_only_a_dead_node(demo):
    dead(demo)
    shutil.copytree("demo", "copy", ignore=shutil.ignore_patterns("n1", "n2", "n3"))


def copy_in_its_place(demo):
    run_elsewhere(demo)
    shutil.copytree("elsewhere/n4", "demo/data/n4")


def foreign_directory(demo):
    lost(demo)
    demo.format("demo/data/n4", 4, cluster_id="other")


def written_only(_):
    FILE.write_text(FILE.read_text() + '[[node]]\nid = 9\nname = "n9"\naddress = "127.0.0.1:9"\ndata_dir = "data/n9"\n')


def on_another_machine(demo):
    demo.nodes.members.append(MemberStatus(9, "n9", "127.0.0.1:9", "learner"))
    demo.patch("raftctl.launcher.leaver.is_local", lambda _, address: address != "127.0.0.1:9")


def in_another_case(_):
    FILE.write_text(FILE.read_text().replace('"n4"', '"N4"'))


def one_down(demo):
    demo.stop("demo/data/n3")


def two_down(demo):
    one_down(demo)
    dead(demo)


def only_its_table(demo):
    for name in ("n1", "n2", "n3"):
        demo.delete_table(name)


def deployed(_):
    Path("demo/deployed").mkdir()
    Path("demo/deployed/state.json").write_text("{}")


REFUSALS = {
    "a typo": ([], "demo n9", "E_NOT_FOUND", "cluster list demo"),
    "a typo, and a node runs elsewhere": ([run_elsewhere], "demo n9", "E_NOT_FOUND", "cluster list demo"),
    "an id": ([], "demo 4", "E_NOT_FOUND", ""),
    "an empty name": ([], "demo ''", "E_NOT_FOUND", ""),
    "a path": ([], "demo ../data/n4", "E_NOT_FOUND", ""),
    "another case": ([], "demo N4", "E_NOT_FOUND", ""),
    "a table in another case": ([in_another_case], "demo n4", "E_CONFLICT", ""),
    "a table that has never joined": ([written_only], "demo n9", "E_NOT_FOUND", "cluster add demo n9"),
    "a copy": ([copied], "copy n4", "E_ADDRESS_TAKEN", ""),
    "a copy, and a dead node": ([dead, copied], "copy n4", "E_ADDRESS_TAKEN", ""),
    "a copy, and a removed node": ([gone, copied], "copy n4", "E_ADDRESS_TAKEN", ""),
    "a copy of only a dead node": ([copied_with_only_a_dead_node], "copy n4", "E_ADDRESS_TAKEN", ""),
    "a copy in the node's place": ([copy_in_its_place], "demo n4", "E_ADDRESS_TAKEN", ""),
    "a copy in a dead node's place": (
        [copy_in_its_place, lambda demo: demo.stop("elsewhere/n4"), last_seen_elsewhere],
        "demo n4",
        "E_ADDRESS_TAKEN",
        "",
    ),
    "a copy in another node's place": ([copy_in_its_place], "demo n3", "E_ADDRESS_TAKEN", ""),
    "a directory of another cluster": ([foreign_directory], "demo n4", "E_DATA_DIR", ""),
    "a member on another machine": ([on_another_machine], "demo n9", "E_CONFLICT", "member remove n9"),
    "a deployment": ([deployed], "demo n4", "E_REFUSED", "deploy demo/cluster.toml"),
    "no quorum": ([two_down, lambda demo: setattr(demo.nodes, "leader", 0)], "demo n4", "E_NO_LEADER", "cluster up"),
    "no right": ([without_id, ScriptedDemo.deny_changes], "demo n4", "E_DENIED", ""),
}


def check_refusal(cli, demo, line, code, advice=""):
    before = demo.state()
    for option in ("--dry-run", "--yes"):
        got = cli(f"{line} {option}")
        assert (got.error, got.out, demo.state()) == (code, "", before), got.err
        assert any(advice in command for command in got.advice) or not advice, got.err


@pytest.mark.long
@pytest.mark.parametrize("command", ["cluster remove {} {}", "cluster add {} --replace {}"])
@pytest.mark.parametrize("case", REFUSALS)
def test_both_commands_have_the_same_checks(cli, demo, case, command):
    causes, words, code, advice = REFUSALS[case]
    for cause in causes:
        cause(demo)
    check_refusal(cli, demo, command.format(*words.split()), code, advice)


def test_a_removal_has_the_refusals_of_member_remove(cli, start):
    demo = start(3)
    one_down(demo)
    without_id(demo)
    check_refusal(cli, demo, "cluster remove demo n2", "E_QUORUM")


def test_the_last_voter_stays(cli, start):
    check_refusal(cli, start(2, learners=1), "cluster remove demo n1", "E_REFUSED", "member list")


def test_another_node_that_runs_elsewhere_is_not_stopped(cli, demo):
    run_elsewhere(demo)
    demo.stop("demo/data/n3")
    assert (cli("cluster remove demo n3 --yes").code, demo.signals) == (0, [])


def test_the_last_table_stays_until_the_file_has_another_voter(cli, demo):
    only_its_table(demo)
    check_refusal(cli, demo, "cluster remove demo n4", "E_REFUSED", "cluster add demo n1")


def test_a_learner_in_the_file_does_not_stand_in_for_its_last_voter(cli, start):
    demo = start(learners=1)
    for name in ("n1", "n2"):
        demo.delete_table(name)
    check_refusal(cli, demo, "cluster remove demo n3", "E_REFUSED", "cluster add demo n1")


@pytest.mark.parametrize("line", ["remove demo n2", "add demo n4 --replace n2"])
def test_no_member_is_removed_if_it_cannot_be_cleaned_up_after(cli, demo, line):
    demo.make_read_only("demo")
    check_refusal(cli, demo, f"cluster {line}", "E_PERMISSION")


def test_a_finished_removal_is_known_from_directories_that_are_not_in_data(cli, demo):
    os.rename("demo/data", "demo/disks")
    FILE.write_text(FILE.read_text().replace("data/", "disks/"))
    demo.locks = {path.replace("/data/", "/disks/"): lock for path, lock in demo.locks.items()}
    assert take(cli, "cluster remove demo n4 --yes")["data_dir"] == os.path.abspath("demo/disks/n4.removed-4")
    demo.record_removal(4)
    assert take(cli, "cluster remove demo n4")["changed"] is False


def test_no_member_is_removed_whose_process_cannot_be_stopped(cli, demo, monkeypatch):
    monkeypatch.setattr("raftctl.launcher.stopping.locked_by", lambda _: None)
    check_refusal(cli, demo, "cluster remove demo n4", "E_PROCESS_HIDDEN")


@pytest.mark.parametrize(
    ("line", "question"),
    [
        ("remove demo n2", "remove n2 (id 2, voter) from cluster demo: voters 3 -> 2"),
        ("add demo n4 --replace n2", "replace n2 (id 2, voter) of cluster demo with n4: voters 3 -> 3"),
    ],
)
def test_it_asks_before_any_change(cli, start, monkeypatch, line, question):
    demo = start(learners=1)
    without_id(demo)
    before = demo.state()
    got = cli(f"cluster {line}")
    assert (got.code, "--yes" in got.err, demo.state()) == (2, True, before)
    monkeypatch.setattr("sys.stdin", Typed("n\ny\n"))
    got = cli(f"cluster {line}")
    assert (got.code, question in got.err, demo.state()) == (2, True, before)
    assert (cli(f"cluster {line}").code, demo.members()) == (0, ["n1", "n3", "n4"])


def test_the_time_at_the_question_does_not_count(cli, start, monkeypatch):
    start(learners=1)
    restart = Mock(side_effect=local_steps.LocalCluster.restart_timeout)
    monkeypatch.setattr(local_steps.LocalCluster, "restart_timeout", lambda local: restart(local))
    monkeypatch.setattr("sys.stdin", Typed("y\n"))
    assert (cli("cluster remove demo n4").code, restart.call_count) == (0, 2)


def test_a_failure_after_the_removal_is_exit_7_and_says_how_to_continue(cli, demo, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("os.replace", Mock(side_effect=PermissionError(13, "Permission denied")))
        failed = cli("cluster remove demo n4 --yes")
    assert (failed.code, failed.advice[-1], demo.tables()[-1]) == (7, "cluster remove demo n4 --yes", "n4")
    assert "done for n4: remove n4 from the members, stop n4, rename its data directory; continue" in failed.err
    assert take(cli, failed.advice[-1])["steps"] == ["table"]


def test_the_directory_of_a_node_that_does_not_end_is_not_renamed(cli, demo, monkeypatch):
    monkeypatch.setattr("raftctl.launcher.stopping.wait_for_end", lambda nodes, _: nodes)
    failed = cli("cluster remove demo n4 --yes")
    assert (failed.code, failed.error, failed.advice[-1]) == (7, "E_TIMEOUT", "cluster down demo --node n4 --kill")
    assert Path("demo/data/n4").exists()


def test_a_node_that_answers_without_a_directory_gets_a_warning(cli, demo, monkeypatch):
    monkeypatch.setattr(local_steps, "EXIT_S", 0.0)
    shutil.rmtree("demo/data/n4")
    (warning,) = cli("cluster remove demo n4 --yes -o json").json["warnings"]
    assert f"n4 still answers at {demo.address(4)}" in warning


def test_a_name_that_returns_meanwhile_is_left_alone(cli, demo, monkeypatch):
    def rejoin(*_, **__):
        demo.nodes.members.append(MemberStatus(5, "n4", "127.0.0.1:5", "learner"))

    monkeypatch.setattr(local_steps.Steps, "follow", rejoin)
    failed = cli("cluster remove demo n4 --yes")
    assert (failed.code, failed.error, demo.signals, demo.tables()[-1]) == (7, "E_CONFLICT", [], "n4")


# Replacing.


@pytest.mark.parametrize("is_dead", [False, True])
def test_a_replacement_swaps_the_votes_in_one_change_and_cleans_up(cli, start, is_dead):
    demo = start(learners=1)
    if is_dead:
        demo.stop("demo/data/n2")
    done = take(cli, "cluster add demo n4 --replace n2 --yes")
    assert done["steps"] == ["file", "promote", "remove", *["stop"] * (not is_dead), "rename", "table"]
    place = os.path.abspath("demo/data/n2.removed-2")
    assert done["replaced"] == {"name": "n2", "id": 2, "address": demo.address(2), "data_dir": place}
    assert [(m.name, m.kind) for m in demo.nodes.members] == [(n.name, n.kind) for n in demo.file().nodes]
    assert [node.name for node in demo.file().voters] == ["n1", "n3", "n4"]
    requests = demo.nodes.nodes[1].requests
    assert [len(r.operations) for r in requests if isinstance(r, ChangeMembers) and not r.dry_run] == [2]
    assert take(cli, "cluster add demo n4 --replace n2")["changed"] is False


@pytest.mark.parametrize("line", ["add demo n4 --replace n2", "remove demo n2"])
def test_the_file_stays_locked_until_the_old_member_is_gone(cli, start, monkeypatch, line):
    """Otherwise two replacements of one node would both give a vote."""
    demo, answers = start(learners=1), []
    monkeypatch.setattr("raftnode.config.system.LOCK_TIMEOUT_S", 0.0)

    def try_lock(_, request):
        if isinstance(request, ChangeMembers) and not request.dry_run:
            try:
                with locked(str(FILE)):
                    answers.append("unlocked")
            except CommandError as error:
                answers.append(error.next_step)

    demo.nodes.interfere = try_lock
    assert cli(f"cluster {line} --yes").code == 0
    assert answers == ["another command may be changing it, or waiting for an answer; repeat this one afterward"]


def test_no_vote_is_given_if_the_old_member_has_left_since_the_plan(cli, start, monkeypatch):
    demo = start(learners=1)
    monkeypatch.setattr(local_steps.Steps, "confirm", lambda *_, **__: demo.remove_by_hand(2))
    failed = cli("cluster add demo n4 --replace n2")
    assert (failed.code, failed.error, demo.nodes.members[-1].kind) == (7, "E_CONFLICT", "learner")
    assert failed.advice[-2:] == ["cluster add demo n4", "cluster remove demo n2"]


def reject(demo, number):
    """Make the members report a node as rejected, and freeze its own status."""
    own = replace(demo.nodes.status(number), leader_id=None)

    def answer(node, request):
        if not isinstance(request, wire.GetStatus):
            return None
        status = own if node == number else demo.nodes.status(node)
        members = [replace(m, state="rejected") if m.id == number else m for m in status.members]
        return wire.StatusResult(0, replace(status, members=members))

    demo.nodes.interfere = answer


def test_a_member_that_can_get_no_entries_is_not_waited_for_and_cannot_be_added_again(cli, start):
    demo = start(6, learners=1)
    reject(demo, 5)
    assert [m["state"] for m in cli(f"member list -e {demo.address(1)} -o json").json["members"]][4] == "rejected"
    check_refusal(cli, demo, "cluster add demo n5", "E_MEMBER_WIPED", "cluster remove demo n5")
    assert cli("cluster add demo n6 --replace n2 --yes").code == 0


def test_a_new_node_that_has_its_vote_already_only_removes_the_old_one(cli, demo):
    done = cli("cluster add demo n4 --replace n2 --yes")
    assert done.out == f"changed: true  n4 at {demo.address(4)} is a voter in place of n2\n"
    assert demo.members() == demo.tables() == ["n1", "n3", "n4"]


@pytest.mark.parametrize(
    ("words", "code", "advice"),
    [
        ("--replace n4", "E_REFUSED", "cluster remove demo n4"),
        ("n3 --replace n2", "E_REFUSED", "cluster remove demo n2"),
        ("n2 --replace n2", "E_USAGE", ""),
        ("--replace n2 --learner", "E_USAGE", ""),
        ("--replace n2 --observer", "E_USAGE", ""),
        ("--replace n5", "E_NOT_FOUND", "cluster remove demo n5"),
        ("n4 --replace n5", "E_NOT_FOUND", "cluster remove demo n5"),
        ("n6 --replace n5", "E_NOT_FOUND", "cluster remove demo n5"),
    ],
)
def test_a_wrong_replacement_changes_nothing(cli, start, words, code, advice):
    """n4 is a learner, and n5 was removed."""
    demo = start(5, learners=2)
    demo.remove_by_hand(5)
    check_refusal(cli, demo, f"cluster add demo {words}", code, advice)


def test_an_observer_replaces_no_voter(cli, start):
    demo = start(learners=1)
    demo.nodes.members[-1] = replace(demo.nodes.members[-1], kind="observer")
    check_refusal(cli, demo, "cluster add demo n4 --replace n2", "E_REFUSED", "cluster remove demo n4")


@pytest.mark.parametrize("table", ["a voter's", "none", "a learner's"])
def test_an_unfinished_learner_is_named_before_another_node_is_added(cli, start, table):
    demo = start(learners=1)
    if table == "none":
        demo.delete_table("n4")
    elif table == "a voter's":
        FILE.write_text(FILE.read_text().replace('kind = "learner"', ""))
    added, replaced = cli("cluster add demo --dry-run"), cli("cluster add demo --replace n2 --dry-run")
    if table == "a learner's":
        assert (added.code, added.err, replaced.code) == (0, "", 0)
        return
    assert (added.code, added.advice) == (0, ["cluster add demo n4"])
    assert replaced.advice == ["cluster add demo n4 --replace n2 --yes", "cluster remove demo n4 --yes"]
    assert (replaced.code, cli("cluster add demo n5 --replace n2 --dry-run").code) == (6, 0)
    assert cli("cluster add demo n4 --dry-run").err == ""


@pytest.mark.parametrize(
    ("gateway", "options"), [(None, None), ((2380, None), ""), ((3001, None), 3000), ((3005, 5), 3000)]
)
def test_a_replacement_says_how_to_start_a_gateway_if_the_old_node_had_one(cli, start, gateway, options):
    demo = start(learners=1)
    if gateway:
        demo.start_gateway("n2", *gateway)
    line = "cluster up demo --gateway" + (f" --gateway-port {options}" if options else "")
    assert cli("cluster add demo n4 --replace n2 --yes").advice == [line] * bool(gateway)
    demo.start_gateway("n4", 2380)
    assert cli("cluster add demo n4 --replace n2").advice == []


# Contexts.


@pytest.mark.parametrize(
    ("cluster_id", "numbers", "more", "outcome"),
    [
        ("own", (1, 2, 3, 4), (), "updated"),
        ("own", (4,), (), "updated"),
        ("own", (1,), (), "updated"),
        ("own", (3, 2, 1), (), "right"),
        ("own", (1, 4), ("127.0.0.1:9",), "advised"),
        ("own", (), ("127.0.0.1:9",), "advised"),
        ("", (1, 2, 3, 4), (), "advised"),
        ("", (1, 2, 3), (), "ignored"),
        ("", (), ("127.0.0.1:9",), "ignored"),
        ("other", (1, 2, 3, 4), (), "ignored"),
    ],
)
@pytest.mark.parametrize("has_table", [True, False])
def test_only_the_clusters_own_context_follows_the_members(cli, demo, cluster_id, numbers, more, outcome, has_table):
    before, members = (*demo.addresses(*numbers), *more), demo.addresses(1, 2, 3)
    cluster_id = demo.id if cluster_id == "own" else cluster_id
    assert cli(f"context set mine -e {','.join(before)} --cluster-id '{cluster_id}'").code == 0
    if not has_table:
        without_table(demo)
    planned = cli("cluster remove demo n4 --dry-run")
    assert ("update context mine" in planned.out, demo.contexts()) == (outcome == "updated", {"mine": before})
    done = cli("cluster remove demo n4 --yes")
    assert demo.contexts() == {"mine": members if outcome == "updated" else before}
    assert ("context mine now has" in done.err) == (outcome == "updated")
    assert done.advice == [f"context set mine -e {','.join(members)} --cluster-id {demo.id}"] * (outcome == "advised")
    assert ("export RAFTCTL_ENDPOINTS" in done.err) == (outcome not in ("updated", "right"))


def test_adding_a_member_again_completes_the_context(cli, demo, monkeypatch):
    cli(f"context set mine -e {demo.address(2)} --cluster-id {demo.id}")
    done = take(cli, "cluster add demo n1")
    assert (done["changed"], done["steps"], done["contexts"], done["replaced"]) == (True, [], ["mine"], None)
    assert demo.contexts() == {"mine": demo.addresses(2, 1, 3, 4)}
    for exported, is_printed in (("127.0.0.1:9", False), (demo.address(1), True)):
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", exported)
        assert ("export RAFTCTL_ENDPOINTS" in cli("cluster add demo n1").err) == is_printed


def test_broken_contexts_only_cause_a_warning(cli, demo):
    Path(config_path()).write_text("[")
    done = cli("cluster remove demo n4 --yes -o json").json
    assert (done["steps"], "the contexts were not updated" in done["warnings"][0]) == (REMOVAL, True)


def test_the_contexts_may_be_beside_the_cluster_file_and_need_not_exist(cli, demo, monkeypatch):
    monkeypatch.setattr("raftnode.config.system.LOCK_TIMEOUT_S", 0.0)
    monkeypatch.setenv("RAFTCTL_CONFIG", "missing/contexts.toml")
    assert (cli("cluster add demo n1").code, Path("missing").exists()) == (0, False)
    monkeypatch.setenv("RAFTCTL_CONFIG", "demo/contexts.toml")
    cli(f"context set mine -e {demo.address(4)} --cluster-id {demo.id}")
    assert cli("cluster remove demo n4 --yes -o json").json["contexts"] == ["mine"]


# Certificates.


def revoked_at(name):
    return AccessList.load(Path(f"demo/{name}/access.toml")).revoked_serials


def serial(name):
    return Pki("demo/pki").current[name].serial


@pytest.fixture
def secure(cli, start):
    demo = start(tls=True)
    assert cli("tls gateway n1 n4 -f demo").code == 0
    return demo


def test_both_certificates_are_revoked_in_the_members_list_and_in_the_cas_file(cli, secure):
    secure.stop("demo/data/n3")
    secure.remove_by_hand(4)
    done = take(cli, "cluster remove demo n4")
    assert done["steps"] == ["stop", "revoke", "rename", "table"]
    assert done["warnings"] == ["the revocation of n4 keeps spreading: n3 is down or listening on another address"]
    both = {serial("n4"), serial("n4-gateway")}
    assert (revoked_at("pki"), secure.nodes.shared) == (both, set(map(by_serial, both)))
    assert take(cli, "cluster remove demo n4")["changed"] is False
    Path("demo/pki/access.toml").unlink()
    assert (take(cli, "cluster remove demo n4")["steps"], revoked_at("pki")) == (["revoke"], both)


def test_a_client_with_a_gateways_name_is_not_revoked(cli, secure):
    assert cli("tls client n3-gateway --role writer -f demo").code == 0
    take(cli, "cluster remove demo n3 --yes")
    assert revoked_at("pki") == {serial("n3")}


def test_a_name_that_returns_gets_both_certificates_and_a_member_gets_none(cli, secure):
    pki = Pki("demo/pki")
    take(cli, "cluster remove demo n4 --yes")
    pki.add_access(render_revoked("serial", serial("n1-gateway")))
    shutil.rmtree("demo/data/n1/tls")
    secure.locks.pop(os.path.abspath("demo/data/n1")).close()
    secure.nodes.stop(1)
    secure.nodes.leader = 2
    with pytest.MonkeyPatch.context() as patch:
        for step in ("_join", "_start"):
            patch.setattr(local_steps.Steps, step, Mock(side_effect=KeyboardInterrupt))
        assert (cli("cluster add demo n4").code, cli("cluster add demo n1").code) == (130, 130)
    valid = {name for name, found in Pki("demo/pki").current.items() if Pki("demo/pki").is_valid(found)}
    assert valid & {"n1", "n1-gateway", "n4", "n4-gateway"} == {"n1", "n4", "n4-gateway"}


def test_a_name_returns_with_a_new_certificate_if_only_the_members_know_of_the_revocation(cli, secure, monkeypatch):
    take(cli, "cluster remove demo n4 --yes")
    Path("demo/pki/access.toml").unlink()
    old = {serial("n4"), serial("n4-gateway")}
    monkeypatch.setattr(local_steps.Steps, "_join", Mock(side_effect=KeyboardInterrupt))
    assert cli("cluster add demo n4").code == 130
    assert old.isdisjoint({serial("n4"), serial("n4-gateway")})


def test_without_the_admins_credentials_those_of_a_node_that_stays_are_used(cli, secure, monkeypatch):
    shutil.rmtree("demo/pki/admin")
    secure.nodes.leader = 2
    assert "RAFTCTL_CREDENTIALS=" + os.path.abspath("demo/data/n2/tls") in cli("cluster remove demo n1 --yes").err


def test_it_warns_of_a_damaged_record(cli, secure):
    Path(f"demo/pki/issued/{serial('n4-gateway')}.crt").write_text("damaged")
    done = cli("cluster remove demo n4 --yes")
    assert (done.code, "a certificate of n4 may stay valid" in done.err) == (0, True), done.err


# The advice of other commands.

CLEAN_UP = ["cluster remove demo n4", "cluster add demo n4"]
PROMOTED = ["cluster add demo n4", "cluster apply demo"]


def shown(got):
    """Return the advised commands of both streams, without the options that reach the cluster."""
    return [re.sub(r"^(-\S+ \S+ )+", "", " ".join(found.words)) for found in commands_in(got.out + got.err)]


@pytest.mark.parametrize("causes", [[gone], [gone, dead], [gone, lost]])
@pytest.mark.parametrize("line", ["up demo", "up demo --dry-run", "list demo", "plan demo", "apply demo"])
def test_a_removed_node_in_the_file_leads_to_cluster_remove(cli, demo, causes, line):
    for cause in causes:
        cause(demo)
    commands = shown(cli(f"cluster {line}"))
    assert [command for command in commands if command.startswith(("cluster remove", "cluster add"))] == CLEAN_UP


def test_a_removed_node_in_a_deployments_file_leads_to_deploy(cli, demo):
    gone(demo)
    deployed(demo)
    assert cli("cluster list demo").advice == ["deploy demo/cluster.toml --remove n4"]


@pytest.mark.parametrize("line", ["plan demo", "apply demo", "list demo", "up demo", "remove demo n4 --yes"])
def test_an_unknown_key_stops_only_the_commands_that_compare_the_file(cli, demo, line):
    FILE.write_text(FILE.read_text() + 'knid = "learner"\n')
    got = cli(f"cluster {line}")
    assert (got.code, "knid" in got.err) == (3 if line[:4] in ("plan", "appl") else 0, True)


def test_up_starts_whom_the_leader_lists_whatever_its_kind_and_its_events(cli, start, monkeypatch):
    dead(start(learners=1))
    monkeypatch.setattr("raftctl.launcher.removed_nodes.has_recorded_removal", lambda _: True)
    assert cli("cluster up demo --dry-run -o json").json["would_start"] == ["n4"]


@pytest.mark.parametrize(
    ("machine", "name", "stopped"), [(None, "n4", ["n4", "n4"]), (None, "n3", ["n3"]), (("app", 1, (1,)), "n4", ["n4"])]
)
def test_down_also_stops_a_removed_daemon_of_that_name_but_no_embedding_program(cli, demo, machine, name, stopped):
    demo.format("earlier", 4, node_id=9, capacity="learner", machine=machine)
    demo.lock("earlier")
    assert cli(f"cluster down demo --node {name} --dry-run -o json").json["would_stop"] == stopped


def test_list_marks_a_removed_node_in_its_last_column(cli, demo):
    gone(demo)
    written_only(demo)
    assert [node["removed"] for node in cli("cluster list demo -o json").json["nodes"]] == [False] * 3 + [True, False]
    assert [line.split()[0] for line in cli("cluster list demo").out.splitlines() if "removed)" in line] == ["n4"]


def test_doctor_leads_to_cluster_remove(cli, demo):
    gone(demo)
    findings = {f["code"]: f for f in cli("doctor -f demo -o json").json["findings"]}
    (evidence,) = findings["cluster-file.differs"]["evidence"]
    assert all(f"raftctl {command}" in evidence for command in CLEAN_UP)


@pytest.mark.parametrize(
    ("cause", "command"),
    [
        (None, "cluster remove demo n4 --yes"),
        (deployed, "deploy demo/cluster.toml --remove n4"),
        (lambda _: FILE.write_text(FILE.read_text().replace("data_dir", "# data_dir")), "member remove n4 --yes"),
    ],
)
def test_the_plan_for_a_deleted_table_has_the_files_own_command_and_keeps_its_json(cli, demo, cause, command):
    without_table(demo)
    if cause:
        cause(demo)
    assert shown(cli("cluster plan demo")) == [command]
    (in_json,) = cli("cluster plan demo -o json").json["steps"][0]["commands"]
    assert in_json.endswith(" member remove n4 --yes")
    assert shown(cli("cluster apply demo --yes")) == [command.removesuffix(" --yes")] * ("member" not in command)


@pytest.mark.parametrize(("cause", "command"), [(None, "cluster add demo n9"), (deployed, "deploy demo/cluster.toml")])
def test_the_plan_for_a_new_table_has_the_files_own_command_and_keeps_its_json(cli, demo, cause, command):
    written_only(demo)
    if cause:
        cause(demo)
    assert shown(cli("cluster plan demo")) == [command, "member promote n9"]
    commands = cli("cluster plan demo -o json").json["steps"][0]["commands"]
    assert [line.split()[:2] for line in commands] == [["raftnode", "join"], ["raftnode", "run"]]


@pytest.mark.parametrize(
    ("learners", "cause", "advice"),
    [
        (0, None, ["cluster add demo --replace n4 --yes"]),
        (0, deployed, ["deploy demo/cluster.toml --remove n4"]),
        (1, None, ["cluster remove demo n4 --yes", "cluster add demo n4 --learner"]),
    ],
)
def test_a_lost_directory_leads_to_the_files_own_commands(cli, start, learners, cause, advice):
    demo = start(learners=learners)
    demo.nodes.append(b"entry", "an entry")
    demo.nodes.members = [replace(member, instance_id=f"instance-{member.id}") for member in demo.nodes.members]
    lost(demo)
    if cause:
        cause(demo)
    else:
        again = "cluster add demo n4" + " --learner" * learners
        assert cli(again).advice == ["cluster remove demo n4 --yes", again]
    if not learners:
        assert cli("cluster up demo").advice == advice


@pytest.mark.parametrize(
    "line",
    [
        "cluster up demo",
        "cluster up demo --dry-run",
        "cluster remove demo n3 --yes",
        "doctor -f demo",
        "cluster plan demo",
    ],
)
def test_a_voter_that_the_file_calls_a_learner_is_named_with_both_ways(cli, start, line):
    demo = start(learners=1)
    assert "calls it a learner" not in cli("cluster up demo").err
    demo.promote(4)
    commands = shown(cli(line))
    both = ["member demote n4", PROMOTED[0]] if "plan" in line else PROMOTED
    assert [command for command in commands if command in ("member demote n4", *PROMOTED)] == both
    assert demo.file().node("n4").kind == "learner"


def test_a_file_without_another_voter_gets_its_voter_from_the_members(cli, start):
    demo = start(2, learners=1)
    demo.promote(2)
    demo.remove_by_hand(1)
    demo.nodes.leader = 2
    assert cli("cluster remove demo n1").advice == []
    assert [(node.name, node.kind) for node in demo.file().nodes] == [("n2", "voter")]


@pytest.mark.parametrize(("count", "warns"), [(3, True), (4, False), (5, True)])
def test_apply_warns_before_a_demotion_that_lowers_the_tolerance_and_continues(cli, start, count, warns):
    demo = start(count, learners=1)
    demo.promote(count)
    done = cli("cluster apply demo -o json").json
    assert (done["done"], demo.nodes.members[-1].kind) == ([f"demote n{count}"], "learner")
    assert [f"raftctl cluster add demo n{count}" in warning for warning in done.get("warnings", ())] == [True] * warns
