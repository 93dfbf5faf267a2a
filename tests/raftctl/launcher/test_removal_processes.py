"""raftctl cluster remove and cluster add --replace on real nodes."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.launcher.processes import send_signal
from raftctl.local.contexts import config_path, load_contexts
from raftnode.storage.data_dir import read_identity
from tests.raftctl.launcher.real_demo import FILE, KILLED_AT_A_RENAME, Demo, kill, running, writer
from tests.support.processes import python_module
from tests.support.waiting import wait_until


@pytest.fixture
def demo(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield Demo(cli)
    kill(*running())


def start(demo, options):
    """Start the cluster with a context. Without TLS, `cluster init` saves none."""
    demo.start(options)
    if not demo.credentials:
        cluster_id = read_identity("demo/data/n1").cluster_id
        demo.run(f"context set demo -e {demo.address(1)} --cluster-id {cluster_id}")


def check(demo, *names):
    """The members, the file, the context and the processes agree."""
    members = demo.run("member list -o json --timeout 60s").json["members"]
    assert [(member["name"], member["kind"]) for member in members] == [(name, "voter") for name in names]
    assert set(load_contexts(config_path()).saved["demo"].endpoints) == {member["address"] for member in members}
    plan = demo.run("cluster plan demo -o json --timeout 60s").json
    assert (plan["steps"], plan["notes"]) == ([], [])
    assert {Path(path).name for path in running()} == set(names)


def gateways():
    return {Path(path).name: Path(path, "url").read_text() for path in running() if "gateways" in Path(path).parts}


@pytest.mark.parametrize("with_gateways", [False, True])
@pytest.mark.parametrize("tls", ["", "--tls"])
def test_a_cluster_grows_replaces_shrinks_and_returns_under_a_writer(demo, tls, with_gateways):
    up = "cluster up demo --timeout 60s" + f" --gateway --gateway-port {demo.port + 12}" * with_gateways
    start(demo, f"{tls} --nodes 1")
    with writer(demo):
        for count in range(2, 6):
            demo.add()
            check(demo, *(f"n{number}" for number in range(1, count + 1)))
        demo.run(up)
        first_urls = gateways()

        kill("demo/data/n2")
        replaced = demo.run("cluster add demo --replace n2 --yes")
        check(demo, "n1", "n3", "n4", "n5", "n6")
        assert len(replaced.advice) == with_gateways
        for command in replaced.advice:
            demo.run(command)

        demo.run("member transfer n1")
        demo.run("cluster remove demo n1 --yes")
        check(demo, "n3", "n4", "n5", "n6")
        demo.run("cluster remove demo n3 --yes")
        check(demo, "n4", "n5", "n6")

        kill(*running())
        demo.run(up)
        check(demo, "n4", "n5", "n6")
        heirs = {"n4": "n4", "n5": "n5", "n6": "n2"} if with_gateways else {}
        assert gateways() == {name: first_urls[old] for name, old in heirs.items()}
        demo.run("wait --health healthy --timeout 60s")
    assert demo.run("doctor -f demo -o json --timeout 60s").json["worst"] == "note"
    assert demo.run("cluster remove demo n1 -o json").json["changed"] is False
    assert sorted(os.listdir("demo/data")) == ["n1.removed-1", "n2.removed-2", "n3.removed-3", "n4", "n5", "n6"]


KILLED_AFTER_A_STEP = """
import os, sys
from raftctl.main import run
from raftctl.launcher.steps import Steps

class Done(list):
    def append(self, step):
        os.kill(os.getpid(), 9)

Steps.done = property(lambda _: Done(), lambda *_: None)
sys.exit(run(sys.argv[2:]))
"""


@pytest.mark.parametrize("killed", [KILLED_AFTER_A_STEP, KILLED_AT_A_RENAME], ids=["after a step", "at a rename"])
@pytest.mark.parametrize(
    ("line", "members"), [("remove demo n1", ["n2"]), ("add demo n3 --replace n1", ["n2", "n3"])], ids=str
)
def test_it_continues_after_a_kill_at_each_step(demo, line, members, killed):
    """n1 leads. A run is killed after its first step, or one rename later than the last if that changed nothing."""
    start(demo, "--tls --nodes 1")
    demo.add()
    demo.run(f"cluster up demo --node n1 --gateway --gateway-port {demo.port + 12}")
    FILE.write_text(FILE.read_text().replace('id = "', '# id = "'))
    for name in ("n1", "n2"):
        Path(f"demo/data/{name}/node.toml").write_text('[snapshot]\nretain = "30d"\n')

    def left():
        planned = demo.run(f"cluster {line} --dry-run -o json").json
        return planned["steps"] + ["context"] * len(planned["contexts"])

    renames, seen = 1, [left()]
    with writer(demo):
        while seen[-1]:
            code = subprocess.call([sys.executable, "-c", killed, str(renames), "cluster", *line.split(), "--yes"])
            seen.append(left())
            assert code == -signal.SIGKILL or (code, seen[-1]) == (0, [])
            renames = renames + 1 if seen[-1] == seen[-2] else 1
    check(demo, *members)
    assert {"remove", "context", "stop", "revoke", "rename", "table"} < set(seen[0])
    assert ["rename", "table"] in seen
    assert ["table"] in seen
    assert all('\nretain = "30d"' in Path(f"demo/data/{name}/node.toml").read_text() for name in members)
    assert demo.run(f"cluster {line} -o json").json["changed"] is False
    assert read_identity("demo/data/n1.removed-1").node_id == 1


def test_the_only_node_is_replaced_without_the_admins_credentials(demo):
    demo.start("--tls --nodes 1")
    demo.run("kv put key value")
    shutil.move("demo/pki/admin", "admin")
    demo.run("cluster add demo --replace n1 --yes")
    assert demo.run("kv get key --credentials admin").out == "value\n"
    assert demo.add("n2 --replace n1")["changed"] is False


def test_the_old_certificates_are_refused_at_once_and_the_name_returns_with_new_ones(demo):
    up = f"cluster up demo --gateway --gateway-port {demo.port + 12} --timeout 60s"
    start(demo, "--tls")
    demo.run(up)
    for name in ("n3", "n3-gateway"):
        shutil.copytree(f"demo/pki/{name}", f"old/{name}")
    demo.run("cluster remove demo n3 --yes")
    for number in (1, 2):
        for name in ("n3", "n3-gateway"):
            assert demo.cli(f"status -e {demo.address(number)} --credentials old/{name}").code == 9
    assert demo.add("n3")["id"] == 4
    demo.run(up)
    check(demo, "n1", "n2", "n3")
    # A gateway looks at its files once a second, and a fast machine gets here sooner.
    logs = [Path(f"demo/gateways/{name}/raftnode.log") for name in ("n1", "n2")]
    wait_until(lambda: all("gateway.tls_reloaded" in log.read_text() for log in logs))
    assert demo.run("doctor -f demo -o json --timeout 60s").json["worst"] == "note"


def test_a_frozen_node_and_one_whose_directory_was_just_deleted_are_removed(demo):
    start(demo, "--nodes 5")
    demo.run("member transfer n1")
    send_signal("demo/data/n5", signal.SIGSTOP)
    demo.run("cluster remove demo n5 --yes")
    shutil.rmtree("demo/data/n4")
    demo.run("cluster remove demo n4 --yes")
    check(demo, "n1", "n2", "n3")
    again = demo.run("cluster remove demo n4 -o json").json
    assert (again["changed"], again["id"], again["data_dir"]) == (False, 4, None)
    assert demo.cli("cluster remove demo n6").code == 3


@pytest.mark.parametrize("first", ["cluster up demo", "doctor -f demo", "doctor --data-dir demo/data/n3"])
def test_the_advice_for_a_lost_directory_works_when_it_is_followed(demo, first):
    start(demo, "")
    demo.run("kv put key value")
    demo.run("cluster down demo --node n3")
    shutil.rmtree("demo/data/n3")
    got = demo.cli(first)
    command = "cluster add demo --replace n3 --yes"
    assert f"raftctl {command}" in (got.out + got.err).replace(f"{Path.cwd()}/", ""), got
    demo.run(command)
    check(demo, "n1", "n2", "n4")


def test_a_copy_of_the_directory_removes_no_member_of_the_original(demo):
    start(demo, "")
    shutil.copytree("demo", "copy")
    for line in ("remove copy n3", "add copy --replace n3"):
        assert demo.cli(f"cluster {line} --yes").error == "E_ADDRESS_TAKEN"
    assert list(demo.members()) == ["n1", "n2", "n3"]


def test_two_commands_at_once_remove_two_nodes(demo):
    start(demo, "--nodes 5")
    demo.run("member transfer n1")
    lines = (shlex.split(f"cluster remove demo {name} --yes") for name in ("n4", "n5"))
    commands = [subprocess.Popen(python_module("raftctl", *line)) for line in lines]
    assert [command.wait() for command in commands] == [0, 0]
    check(demo, "n1", "n2", "n3")


def test_of_two_replacements_of_one_node_at_once_only_one_adds_a_voter(demo):
    start(demo, "")
    lines = (shlex.split(f"cluster add demo {name} --replace n3 --yes") for name in ("a", "b"))
    commands = [subprocess.Popen(python_module("raftctl", *line)) for line in lines]
    codes = [command.wait() for command in commands]
    assert (codes.count(0), 7 in codes) == (1, False)
    check(demo, "n1", "n2", "ab"[codes.index(0)])


@pytest.mark.parametrize("mode", ["rw", "ro"])
def test_a_node_on_a_bind_mount_is_replaced(demo, mode):
    mount = f"mount --bind -o {mode} demo/data/n3 demo/data/n3"
    demo.start()
    if not shutil.which("unshare") or subprocess.call(["unshare", "--mount", "sh", "-c", mount]):
        pytest.skip("this user cannot mount in a namespace")
    demo.run("cluster down demo --node n3")
    demo.add("n4 --learner")
    line = shlex.join(python_module("raftctl", "cluster", "add", "demo", "n4", "--replace", "n3", "--yes"))
    command = ["unshare", "--mount", "sh", "-c", f"{mount} && {line}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, "it is a mount point" in done.stderr) == (0, True), done.stderr
    assert list(demo.members()) == ["n1", "n2", "n4"]
    demo.check_fits()
