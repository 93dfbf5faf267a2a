"""raftctl cluster add on real nodes."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftctl.local.cluster_files import load_cluster_file
from raftnode.client import Client
from raftnode.config.cluster_file import move_away
from raftnode.storage.data_dir import IF_REPLACED, read_identity
from tests.raftctl.launcher.real_demo import FILE, KILLED_AT_A_RENAME, Demo, kill, running, writer
from tests.support.processes import python_module


@pytest.fixture
def demo(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    demo = Demo(cli)
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", demo.address(12))
    monkeypatch.setenv("RAFTCTL_CONTEXT", "missing")
    yield demo
    kill(*running())


@pytest.mark.parametrize("tls", ["", "--tls"])
def test_a_cluster_grows_returns_and_shrinks_under_a_writer(demo, tls):
    demo.start(tls)
    with writer(demo):
        first = ["certificate"] if tls else []
        planned, added = demo.add("--dry-run"), demo.add()
        assert planned["steps"] == added["steps"] == [*first, "join", "file", "start", "promote"]
        assert (planned["id"], planned["voters"]) == (None, {"before": 3, "after": 4})
        assert (added["member"], added["id"], added["address"]) == ("n4", 4, demo.address(4))
        assert demo.run("cluster add demo").out == f"changed: true  n5 at {demo.address(5)} is a voter\n"
        demo.check_fits()
        findings = demo.ask("doctor -f demo -o json").json["findings"]
        assert [finding for finding in findings if finding["code"].startswith("cluster-file")] == []

        kill(*running())
        assert demo.run("cluster up demo -o json").json["started"] == ["n1", "n2", "n3", "n4", "n5"]
        demo.ask("wait --health healthy --voters 5")

        kill("demo/data/n2")
        assert demo.add("--learner")["member"] == "n6"
        demo.ask(f"member replace n2 n6 --address {demo.address(6)} --yes")
        assert demo.add("n6")["steps"] == ["file"]
        for name in ("n1", "n4"):
            demo.ask(f"member remove {name} --yes")
        assert demo.members() == {"n3": (3, "voter"), "n5": (5, "voter"), "n6": (6, "voter")}
    demo.run("cluster down demo")
    assert running() == []


STEPS = (
    "raftctl.pki.directory.Pki.install",
    "raftctl.launcher.steps.join",
    "raftnode.provisioning.join.format_data_dir",
    "raftctl.launcher.steps.write_text",
    "raftctl.launcher.steps.start_node",
    "raftctl.launcher.steps.change_when_caught_up",
)


def test_the_advised_command_continues_after_an_interruption_before_any_step(demo, monkeypatch):
    demo.start("--tls --nodes 1")
    for number, step in enumerate(STEPS, 2):
        with monkeypatch.context() as patch:
            patch.setattr(step, Mock(side_effect=KeyboardInterrupt))
            stopped = demo.cli("cluster add demo")
        assert (stopped.code, stopped.advice[-1]) == (130, f"cluster add demo n{number}"), step
        planned, added = demo.add(f"n{number} --dry-run"), demo.add(f"n{number}")
        assert (added["id"], added["address"], added["steps"]) == (number, demo.address(number), planned["steps"])
        assert demo.add(f"n{number}")["changed"] is False
        assert demo.members() == {"n1": (1, "voter"), f"n{number}": (number, "voter")}
        demo.ask(f"member remove n{number} --yes")
        demo.run(f"cluster down demo --node n{number}")


@pytest.mark.parametrize("tls", ["--tls", "--no-tls"])
def test_it_continues_after_a_kill_that_leaves_any_temporary_file(demo, tls):
    """Each run is killed one rename later than the last, unless its steps have fewer."""
    demo.start(f"{tls} --nodes 1")
    renames, steps = 1, demo.add("n2 --dry-run")["steps"]
    line = ["cluster", "add", "demo", "n2"]
    while (code := subprocess.call([sys.executable, "-c", KILLED_AT_A_RENAME, str(renames), *line])) != 0:
        assert code == -signal.SIGKILL
        before, steps = steps, demo.add("n2 --dry-run")["steps"]
        renames = renames + 1 if steps == before else 1
    assert demo.members() == {"n1": (1, "voter"), "n2": (2, "voter")}
    demo.check_fits()


def test_a_node_that_cannot_start_is_exit_7_and_the_command_with_its_name(demo):
    demo.start("--nodes 1")
    Path("demo/data/n2").mkdir()
    Path("demo/data/n2/node.toml").write_text("broken")
    assert demo.refused("n2").error == "E_SETTINGS"
    Path("demo/data/n2/node.toml").write_text('[tls]\nmode = "required"\n')
    failed = demo.cli("cluster add demo n2")
    assert (failed.code, failed.error, failed.advice[-1]) == (7, "E_NODE_EXITED", "cluster add demo n2")
    assert demo.cli("cluster add demo n2").code not in (0, 7), "this run has changed nothing"
    Path("demo/data/n2/node.toml").unlink()
    assert demo.add("n2")["steps"] == ["start", "promote"]


def test_the_options_choose_the_kind_as_in_member_add(demo):
    demo.start("--nodes 1")
    for words, kind, steps in (
        ("a --learner", "learner", ["join", "file", "start"]),
        ("a --learner", "learner", []),
        ("a", "voter", ["file", "promote"]),
        ("a --learner", "voter", []),
        ("b --observer", "observer", ["join", "file", "start"]),
        ("b --observer", "observer", []),
    ):
        planned, added = demo.add(f"{words} --dry-run"), demo.add(words)
        assert (added["kind"], added["steps"], added["changed"]) == (kind, steps, bool(steps))
        assert (planned["kind"], planned["steps"], planned["would_change"]) == (kind, steps, bool(steps))
        assert demo.ask("status -o json").json["health"] == "healthy"
        demo.check_fits()
    for words in ("a --observer", "b", "b --learner"):
        assert demo.refused(words).error == "E_CONFLICT"


def test_a_new_learner_has_caught_up_so_that_it_can_be_promoted_at_once(demo):
    demo.start("--nodes 1")
    with Client(demo.address(1), timeout=60) as client:
        for number in range(12):
            client.put(f"large/{number}", os.urandom(4 * 2**20))
    demo.add("n2 --learner")
    demo.ask("member promote n2")


def test_nodes_that_were_written_into_a_file_without_an_id_are_added_as_up_advises(demo):
    demo.start("--nodes 1")
    cluster_id = load_cluster_file(str(FILE)).id
    FILE.write_text(FILE.read_text().replace(f'id = "{cluster_id}"', "# no id"))
    demo.write_table(2, node_id=9)
    demo.write_table(3, 'kind = "learner"', node_id=2)
    for words in ("n3", "n3 --observer"):
        assert demo.refused(words).advice == ["cluster add demo n3 --learner"]
    with socket.create_server(("127.0.0.1", demo.port + 1)):
        assert demo.refused("n2").error == "E_ADDRESS_IN_USE"
    advice = demo.run("cluster up demo").advice
    assert advice == ["cluster add demo n2", "cluster add demo n3 --learner"]
    for command in advice:
        demo.run(command)
    demo.check_fits()
    assert (load_cluster_file(str(FILE)).given_id, FILE.read_text().count("# ")) == (cluster_id, 3)


def test_a_node_of_the_file_that_was_only_added_as_a_member_joins_with_that_id(demo):
    demo.start("--nodes 1")
    demo.write_table(2)
    demo.ask(f"member add n2 --address {demo.address(2)} --no-wait")
    (command,) = demo.cli("cluster up demo").advice
    demo.run(command)
    assert demo.members() == {"n1": (1, "voter"), "n2": (2, "voter")}


def test_members_that_were_joined_by_hand_are_taken_whether_they_run_or_not(demo):
    demo.start("--tls --nodes 1")
    demo.join_by_hand(2)
    assert demo.run("cluster up demo").advice == ["cluster add demo n2 --learner"]
    before = FILE.read_text()
    assert demo.add("n2")["steps"] == ["certificate", "file", "start", "promote"]
    FILE.write_text(before)
    assert demo.run("cluster up demo").advice == ["cluster add demo n2"]
    assert demo.add("n2")["steps"] == ["file"]
    demo.check_fits()


def test_without_a_quorum_up_advises_the_commands_that_bring_it_back(demo):
    demo.start("--nodes 1")
    for number in (2, 3, 4):
        demo.run_by_hand(number)
    demo.ask("kv put key value")
    kill(*running())
    demo.run("cluster up demo --no-wait")
    stuck = demo.cli("cluster up demo --timeout 3s -o json")
    advised = [f"cluster add demo n{number}" for number in (2, 3, 4)]
    assert (stuck.code, stuck.advice[:3]) == (7, advised)
    assert "wait --leader" not in stuck.err
    new = demo.refused("n5")
    assert (new.code, new.advice) == (5, advised)

    first = demo.add("n2")
    assert (first["steps"], "cluster add demo n3" in first["warnings"][0]) == (["file", "start"], True)
    for name in ("n3", "n4"):
        assert "warnings" not in demo.add(name)
    demo.check_fits()
    assert demo.ask("kv get key").out == "value\n"


def test_without_a_leader_a_learner_is_started_and_gets_its_vote_later(demo):
    demo.start("--nodes 1")
    demo.add("n2 --learner")
    demo.run("cluster down demo")
    stuck = demo.cli("cluster add demo n2")
    assert (stuck.code, stuck.advice) == (7, ["cluster add demo n2", "cluster up demo"]), stuck.err
    assert demo.cli("cluster add demo n2").code == 5
    demo.run("cluster up demo")
    assert demo.add("n2")["steps"] == ["file", "promote"]


def test_a_start_that_brings_the_leader_back_also_corrects_the_file(demo):
    demo.start("--nodes 1")
    demo.add("n2 --learner")
    demo.ask("member promote n2")
    demo.run("cluster down demo --node n2")
    assert demo.add("n2")["steps"] == ["start", "file"]
    demo.check_fits()


def test_another_cluster_on_the_same_ports_gets_no_member(demo):
    demo.start("--nodes 1")
    demo.run(f"cluster init other --name demo --nodes 1 --base-port {demo.port}")
    other = Path("other/cluster.toml")
    for text in (other.read_text(), other.read_text().replace('id = "', '# id = "')):
        other.write_text(text)
        for name in ("", "n1", "--replace n1 --yes"):
            refused = demo.refused(name, "other")
            assert (refused.error, IF_REPLACED in refused.err) == ("E_WRONG_CLUSTER", True)
    demo.ask("kv put key value")
    demo.run("cluster down demo")
    demo.run("cluster up other")
    assert f"{IF_REPLACED}; otherwise stop" in demo.cli("cluster up demo").err.splitlines()[-1]
    demo.run("cluster down other")
    demo.run("cluster up demo")
    assert list(demo.members()) == ["n1"]


def test_no_copy_of_a_directory_is_started(demo):
    demo.start()
    demo.run_by_hand(4, "elsewhere")
    assert "move that to demo/data/n4" in demo.run("cluster up demo").err
    moving = demo.refused("n4")
    assert (moving.error, "mv -T " in moving.err) == ("E_DATA_DIR", True)
    shutil.copytree("demo", "copy", ignore=shutil.ignore_patterns("*.sock"))
    for name in ("", "n1"):
        assert demo.refused(name, "copy").error == "E_ADDRESS_TAKEN"
    shutil.copytree("elsewhere", "demo/data/n4", ignore=shutil.ignore_patterns("*.sock"))
    assert demo.refused("n4").error == "E_ADDRESS_TAKEN"
    kill("elsewhere")
    assert demo.refused("n4").error == "E_ADDRESS_TAKEN", "the members know where it ran"
    shutil.rmtree("demo/data/n4")
    Path("elsewhere").rename("demo/data/n4")
    assert demo.add("n4")["steps"] == ["file", "start"]


@pytest.mark.parametrize("kind", ["", "--learner"])
def test_an_empty_directory_gets_only_a_new_id(demo, kind):
    demo.start()
    demo.add(f"n4 {kind}")
    demo.run("cluster down demo")
    shutil.rmtree("demo/data/n4")
    demo.run("cluster up demo --node n1 --node n2 --node n3")
    wiped = demo.refused(f"n4 {kind}")
    assert wiped.error == "E_MEMBER_WIPED"
    for command in wiped.advice:
        demo.run(command)
    assert read_identity("demo/data/n4").node_id == 5
    demo.check_fits()


@pytest.mark.parametrize("is_by_hand", [False, True])
def test_a_removed_node_returns_without_its_data_and_its_revoked_certificate(demo, is_by_hand):
    demo.start("--tls --nodes 1")
    demo.add()
    demo.ask("member remove n2 --yes")
    removed = demo.refused("n2")
    assert (removed.error, removed.advice[-1]) == ("E_MEMBER_REMOVED", "cluster remove demo n2")
    if is_by_hand:
        demo.run("cluster down demo --node n2")
        subprocess.run(["sh", "-c", move_away(Path("demo/data/n2"))], check=True)
    else:
        demo.run(removed.advice[-1])
    added = demo.add("n2")
    assert (added["id"], added["steps"][0], "revoked" in added["warnings"][0]) == (3, "certificate", True)
    demo.check_fits()


def test_with_tls_nothing_changes_without_the_ca_or_the_right(demo):
    demo.start("--tls --nodes 1")
    demo.run("tls client viewer --role reader -f demo")
    assert demo.refused("--credentials demo/pki/viewer").code == 9
    taken = demo.refused("admin")
    assert (taken.error, "move it away" in taken.err) == ("E_EXISTS", False), "these are the operator's credentials"
    Path("demo/pki/ca.key").rename("ca.key")
    assert demo.refused("").error == "E_REFUSED"
    Path("demo/pki").rename("pki")
    assert demo.refused("").error == "E_REFUSED"
    Path("ca.key").rename("pki/ca.key")
    demo.run(f"tls node n2 --pki pki -e {demo.address(1)} --credentials pki/admin")
    shutil.copytree("pki/n2", "demo/data/n2/tls")
    assert demo.add("n2")["steps"] == ["join", "file", "start", "promote"]


def test_a_new_node_turns_tls_off_as_the_others_do(demo):
    demo.start("--no-tls --nodes 1")
    demo.add()
    assert Path("demo/data/n2/node.toml").read_text() == Path("demo/data/n1/node.toml").read_text()


def test_two_commands_at_once_add_two_nodes(demo):
    demo.start("--nodes 1")
    line = python_module("raftctl", "cluster", "add", "demo", "-o", "json")
    commands = [subprocess.Popen(line, stdout=subprocess.PIPE) for _ in range(2)]
    outputs = [command.communicate()[0] for command in commands]
    assert sorted(json.loads(output)["member"] for output in outputs) == ["n2", "n3"]
    demo.check_fits()
