"""raftctl cluster add gives a new node the members' settings."""

import shutil
from pathlib import Path

import pytest

from raftnode.config.settings import SETTINGS, NodeSettings
from raftnode.wire.details import NodeDetails
from tests.raftctl.launcher.scripted_demo import ScriptedDemo

pytestmark = pytest.mark.usefixtures("no_pauses")

MONTH = 30 * 86400.0
RETAIN = '[snapshot]\nretain = "30d"\n'
NEW = Path("demo/data/n4/node.toml")


@pytest.fixture
def demo(tmp_path, monkeypatch):
    """n1 to n3 run, and n1 leads. n4 is only in the file."""
    monkeypatch.chdir(tmp_path)
    with ScriptedDemo(monkeypatch) as demo:
        demo.stop("demo/data/n4")
        shutil.rmtree("demo/data/n4")
        demo.nodes.members, demo.nodes.highest_id = demo.nodes.members[:3], 3
        yield demo


def write(text, *numbers):
    for number in numbers or (1, 2, 3):
        Path(f"demo/data/n{number}").mkdir(exist_ok=True)
        Path(f"demo/data/n{number}/node.toml").write_text(text)


def add(cli, words=""):
    """Return the JSON of an addition whose dry run has planned the same."""
    planned, done = (cli(f"cluster add demo n4 {words} {more} -o json").json for more in ("--dry-run", ""))
    for field in ("steps", "settings", "warnings"):
        assert planned.get(field) == done.get(field)
    return done


def running_with(settings, **more):
    return NodeDetails(settings={each.key: each.show(each.value_in(settings)) for each in SETTINGS}, **more)


@pytest.mark.parametrize("words", ["", "--observer", "--replace n3 --yes"])
@pytest.mark.parametrize(
    "text",
    [
        RETAIN + '[limits]\nquota_bytes = 5000000\n[tls]\nmode = "off"\n[raft]\npre_vote = false\n',
        "[snapshot]\nkeep = 2\n",
        '[snapshot]\nkeep = 5\nretain = "1d"\n',
    ],
    ids=["of each type", "a default that changes another", "a default that is no longer one"],
)
def test_the_new_node_has_the_same_settings(cli, demo, text, words):
    write(text)
    done = add(cli, words)
    assert (done["steps"][:2], done.get("warnings", [])) == (["settings", "join"], [])
    assert NodeSettings.load(NEW) == NodeSettings.load(Path("demo/data/n1/node.toml"))


def test_addresses_and_the_priority_are_named_and_not_copied(cli, demo):
    write('[http]\nlisten = "127.0.0.1:9"\n[raft]\npriority = 0.5\n')
    write(f'[node]\nlisten = "{demo.address(1)}"\n', 1)
    done = add(cli)
    assert [warning.split()[0] for warning in done["warnings"]] == ["http.listen", "node.listen", "raft.priority"]
    assert (done["settings"], NodeSettings.load(NEW)) == ({}, NodeSettings())


@pytest.mark.parametrize(("numbers", "retain"), [([1], MONTH), ([2, 3], 86400.0)])
def test_if_the_nodes_differ_the_leader_decides_and_a_dead_node_is_named_too(cli, demo, numbers, retain):
    write(RETAIN, *numbers)
    demo.stop("demo/data/n3")
    (warning,) = add(cli, "--replace n3 --yes")["warnings"]
    assert all(word in warning for word in ("snapshot.retain", "n3 has", '"30d"', '"1d"'))
    assert NodeSettings.load(NEW).snapshot_retain == retain


@pytest.mark.parametrize(
    "leader",
    [
        running_with(NodeSettings(), waiting_settings={"snapshot.retain": '"30d"'}),
        running_with(NodeSettings(snapshot_retain=MONTH), settings_problem="it is not TOML"),
    ],
    ids=["edited and not loaded", "invalid"],
)
def test_a_running_node_has_the_settings_of_its_file_unless_that_is_invalid(cli, demo, leader):
    write(RETAIN, 2, 3)
    demo.nodes.details[1] = leader
    done = add(cli)
    assert (done["settings"], len(done["warnings"])) == ({"snapshot.retain": '"30d"'}, 1)


def test_the_invalid_file_of_a_dead_node_is_named(cli, demo):
    write(RETAIN)
    write("[", 3)
    demo.stop("demo/data/n3")
    done = add(cli, "--replace n3 --yes")
    assert (done["settings"], "n3/node.toml" in done["warnings"][0]) == ({"snapshot.retain": '"30d"'}, True)


def test_the_invalid_file_of_one_node_does_not_hide_that_the_others_use_tls(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with ScriptedDemo(monkeypatch, 3, tls=True):
        write("[", 3)
        assert cli("cluster add demo --dry-run -o json").json["steps"][0] == "certificate"


def test_no_node_is_added_without_the_leaders_settings(cli, demo):
    write("[", 1)
    before = demo.state()
    assert (cli("cluster add demo n4").error, demo.state()) == ("E_UNREACHABLE", before)


def test_what_the_user_has_prepared_stays(cli, demo):
    write(RETAIN + "keep = 5\n[raft]\nelection_timeout_max = 9\n")
    write("# mine\n[snapshot]\nkeep = 3  # enough\n[raft]\nelection_timeout_min = 4\n", 4)
    add(cli)
    wanted = NodeSettings(snapshot_keep=3, snapshot_retain=MONTH, election_timeout_min=4, election_timeout_max=9)
    assert (NodeSettings.load(NEW), "# mine" in NEW.read_text(), "# enough" in NEW.read_text()) == (wanted, True, True)


def test_a_prepared_link_is_not_changed(cli, demo):
    write(RETAIN)
    Path("shared.toml").touch()
    NEW.parent.mkdir()
    NEW.symlink_to(Path("shared.toml").absolute())
    assert "snapshot.retain" in add(cli)["warnings"][0]
    assert (NEW.is_symlink(), NEW.read_text()) == (True, "")


def test_prepared_settings_that_conflict_with_the_members_change_nothing(cli, demo):
    write('[raft]\nelection_timeout_min = "300ms"\n')
    write('[raft]\nheartbeat_interval = "400ms"\n', 4)
    before = demo.state()
    assert (cli("cluster add demo n4").error, demo.state()) == ("E_SETTINGS", before)


def test_the_remains_of_a_killed_copy_do_not_block_the_join(cli, demo):
    write(RETAIN)
    NEW.parent.mkdir()
    Path(f"{NEW}.part").write_text("[snap")
    add(cli)
    assert NodeSettings.load(NEW).snapshot_retain == MONTH


@pytest.mark.parametrize(("boots", "steps"), [("0", ["settings", "start"]), ("1", ["start"])])
def test_a_member_gets_the_settings_only_before_its_first_start(cli, demo, monkeypatch, boots, steps):
    add(cli)
    demo.stop("demo/data/n4")
    write(RETAIN)
    monkeypatch.setattr("raftctl.launcher.plan.read_boots", lambda _: int(boots))
    assert add(cli)["steps"] == steps
