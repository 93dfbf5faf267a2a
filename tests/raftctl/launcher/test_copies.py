"""The commands of a copied directory leave the original's nodes alone."""

import os
import re
import shutil

import pytest

from tests.raftctl.launcher.scripted_demo import FILE, ScriptedDemo

pytestmark = pytest.mark.usefixtures("no_pauses")


@pytest.fixture
def demo(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with ScriptedDemo(monkeypatch) as demo:
        yield demo


def removed(cli, directory):
    return [node["removed"] for node in cli(f"cluster list {directory} -o json").json["nodes"]]


def run_original(demo, directory):
    """Make demo the copy: the original's n4 runs in this directory, on another port."""
    shutil.copytree("demo/data/n4", directory)
    demo.lock(directory)
    demo.stop("demo/data/n4")


@pytest.mark.parametrize("line", ["down demo", "remove demo n4 --yes"])
@pytest.mark.parametrize("case", ["beside its file", "the copy has lost it", "on another disk", "a member of both"])
def test_a_removal_in_the_copy_stops_no_node_of_the_original(cli, demo, case, line):
    run_original(demo, "disk/n4" if case == "on another disk" else "prod/data/n4")
    os.makedirs("prod", exist_ok=True)
    shutil.copy(FILE, "prod")
    if case == "the copy has lost it":
        shutil.rmtree("demo/data/n4")
    if case != "a member of both":
        demo.remove_by_hand(4)
    got = cli(f"cluster {line}")
    assert (got.code, [path for path, _ in demo.signals if not path.startswith("demo/")]) == (0, []), got.err
    assert not re.search("prod/|disk/|kill ", got.err)


@pytest.mark.parametrize("copy", [shutil.copy2, os.link], ids=["cp -a", "cp -al"])
def test_a_copy_at_the_same_addresses_does_not_run_and_has_no_leader(cli, demo, copy):
    shutil.copytree("demo", "copy", copy_function=copy)
    assert cli("cluster down copy --dry-run -o json").json["would_stop"] == []
    assert cli("cluster remove copy n4 --yes").error == "E_ADDRESS_TAKEN"
    demo.remove_by_hand(4)
    assert (removed(cli, "copy"), removed(cli, "demo")) == ([None] * 4, [False, False, False, True])


@pytest.mark.parametrize("command", ["up", "restart"])
def test_the_copy_of_a_stopped_node_does_not_join_the_running_original(cli, demo, command):
    """It acknowledged a write that the original's directory then lacked, so that write was lost."""
    demo.stop("demo/data/n3")
    shutil.copytree("demo", "copy")
    got = cli(f"cluster {command} copy --node n3")
    assert (got.code, got.error, "--node" in got.err) == (8, "E_ADDRESS_TAKEN", False), got.err
    assert cli(f"cluster {command} demo --node n3 --dry-run").code == 0


def test_only_a_leader_shows_that_a_node_was_not_removed(cli, demo):
    demo.nodes.leader = 0
    assert removed(cli, "demo") == [None] * 4


def test_a_leader_shows_nothing_about_a_directory_of_another_cluster(cli, demo):
    demo.stop("demo/data/n4")
    shutil.rmtree("demo/data/n4")
    demo.format("demo/data/n4", 4, cluster_id="other")
    assert removed(cli, "demo") == [False, False, False, None]
