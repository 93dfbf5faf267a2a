"""A node is removed whatever has happened to its disk, and the command's words about it are true."""

import builtins
import errno
import io
import os
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.raftctl.launcher.scripted_demo import ScriptedDemo

pytestmark = pytest.mark.usefixtures("no_pauses")


@pytest.fixture
def demo(tmp_path, monkeypatch):
    """n3 is dead, and n4 is a learner that can take its vote."""
    monkeypatch.chdir(tmp_path)
    with ScriptedDemo(monkeypatch, learners=1) as demo:
        demo.stop("demo/data/n3")
        yield demo


def break_disk(demo, number):
    """Make every look into the directory of n3 fail with this error number."""
    directory = os.path.abspath("demo/data/n3")

    def failing(function, *, is_inside):
        def call(path, *arguments, **options):
            name = "" if isinstance(path, int) else os.path.abspath(path)
            if name.startswith(directory + "/") or (name == directory and not is_inside):
                raise OSError(number, os.strerror(number), name)
            return function(path, *arguments, **options)

        return call

    for module, name in ((os, "open"), (os, "stat"), (os, "lstat"), (builtins, "open"), (io, "open")):
        demo.patch(module, name, failing(getattr(module, name), is_inside=True))
    demo.patch(os, "listdir", failing(os.listdir, is_inside=False))


DISKS = {
    "an I/O error": lambda demo: break_disk(demo, errno.EIO),
    "no permission": lambda demo: break_disk(demo, errno.EACCES),
    "a read-only parent": lambda demo: demo.make_read_only("demo/data"),
    "a full disk": lambda demo: demo.patch("os.rename", Mock(side_effect=OSError(errno.ENOSPC, "No space left"))),
}


@pytest.mark.parametrize("line", ["remove demo n3", "add demo n4 --replace n3"])
@pytest.mark.parametrize("disk", DISKS)
def test_a_directory_that_cannot_be_renamed_stays_with_a_warning(cli, demo, disk, line):
    DISKS[disk](demo)
    assert [node["running"] for node in cli("cluster list demo -o json").json["nodes"]] == [True, True, False, True]
    assert cli("cluster down demo --dry-run -o json").json["would_stop"] == ["n1", "n2", "n4"]
    done, place = cli(f"cluster {line} --yes -o json").json, os.path.abspath("demo/data/n3")
    assert ("rename" in done["steps"], done.get("replaced", done)["data_dir"]) == (False, place)
    assert any(f"{place} is not renamed" in warning for warning in done["warnings"])
    assert demo.members() == demo.tables() == ["n1", "n2", "n4"]
    demo.record_removal(3)
    assert cli("cluster remove demo n3 -o json").json["changed"] is False


def test_without_a_leader_an_unreadable_directory_is_listed(cli, demo):
    demo.nodes.leader = 0
    break_disk(demo, errno.EACCES)
    assert [node["removed"] for node in cli("cluster list demo -o json").json["nodes"]] == [None] * 4


def test_a_node_with_an_unreadable_lock_is_not_taken_for_stopped_while_its_address_is_in_use(cli, demo):
    demo.nodes.restart(3)
    break_disk(demo, errno.EIO)
    for line in ("down demo", "remove demo n3 --yes"):
        got = cli(f"cluster {line}")
        assert (got.code, demo.address(3) in got.err, demo.signals) == (2, True, [])


def test_the_data_of_another_cluster_is_not_called_the_nodes(cli, demo):
    shutil.rmtree("demo/data/n3")
    demo.format("demo/data/n3.removed-3", 3, cluster_id="earlier")
    assert cli("cluster remove demo n3 --yes -o json").json["data_dir"] is None


def test_a_link_is_renamed_and_its_target_stays(cli, demo):
    os.rename("demo/data/n3", "disk")
    Path("demo/data/n3").symlink_to(Path("disk").absolute())
    assert cli("cluster remove demo n3 --yes -o json").json["data_dir"] == os.path.abspath("demo/data/n3.removed-3")
    assert Path("demo/data/n3.removed-3").resolve() == Path("disk").resolve()


def test_the_export_line_lacks_the_certificate_that_was_just_revoked(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with ScriptedDemo(monkeypatch, tls=True):
        got = cli("cluster remove demo n4 --yes --credentials demo/pki/n4")
    assert got.err.splitlines()[-1].endswith("RAFTCTL_CREDENTIALS=" + os.path.abspath("demo/pki/admin")), got.err


@pytest.mark.parametrize("fail", [DISKS["an I/O error"], lambda demo: demo.make_read_only("demo/data/n3")])
def test_up_starts_the_nodes_whose_disks_work(cli, demo, fail):
    demo.stop("demo/data/n4")
    fail(demo)
    done = cli("cluster up demo --dry-run -o json").json
    assert (done["would_start"], "--replace n3" in done["warnings"][0]) == (["n4"], True)
    got = cli("cluster up demo --node n3")
    assert (got.code, got.error, "--replace n3" in got.err) == (8, "E_DATA_DIR", True)
