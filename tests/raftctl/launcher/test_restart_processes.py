"""raftctl cluster restart on real nodes."""

import itertools
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.launcher.processes import launch, locked_by, raftnode_command
from tests.raftctl.launcher.real_demo import Demo, kill, running, writer

KILLED_AT_A_STEP = """
import os, sys
from raftctl.launcher import gateways, processes, stopping
from raftctl.main import run

left = int(sys.argv[1])

def count():
    global left
    if (left := left - 1) == 0:
        os.kill(os.getpid(), 9)

def counted(step):
    def take(*arguments):
        result = step(*arguments)
        count()
        return result
    return take

stopping.ask_to_stop, stopping.wait_for_end = counted(stopping.ask_to_stop), counted(stopping.wait_for_end)
processes.launch, gateways.launch = counted(processes.launch), counted(gateways.launch)
sys.exit(run(sys.argv[2:]))
"""


@pytest.fixture
def demo(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield Demo(cli)
    kill(*running())


def pids(parent):
    return {path.name: locked_by(str(path)) for path in sorted(Path("demo", parent).iterdir())}


def settings(name, text):
    Path("demo/data", name, "node.toml").write_text(text)


def test_a_raised_quota_needs_one_command_and_the_gateways_stay(demo):
    demo.run(f"cluster init demo --tls --base-port {demo.port}")
    for name in ("n1", "n2", "n3"):
        settings(name, '[limits]\nquota_bytes = "1MiB"')
    demo.run(f"cluster up demo --gateway --gateway-port {demo.port + 10} --timeout 120s")
    Path("large").write_bytes(bytes(1 << 20))
    demo.ask("kv put large --file large")
    full = demo.cli(f"kv put small x {demo.options}")
    assert "restart n1, n2, n3 with" in full.err
    assert f"cluster restart {Path('demo').absolute()}" in full.advice
    assert "raftctl cluster restart" in demo.ask("status").err

    for name in ("n1", "n2", "n3"):
        settings(name, '[limits]\nquota_bytes = "64MiB"')
    waiting = demo.cli(f"doctor -o json {demo.options}").json["findings"]
    assert sum("raftctl cluster restart" in each["next"] for each in waiting if each["code"] == "settings.waiting") == 3
    nodes, gateways = pids("data"), pids("gateways")
    demo.run("cluster restart demo --timeout 120s")
    demo.ask("kv put small x")
    assert (pids("gateways"), set(pids("data").values()) & {None, *nodes.values()}) == (gateways, set())

    urls = [path.read_text() for path in sorted(Path("demo/gateways").glob("*/url"))]
    with writer(demo):
        demo.run("cluster restart demo --gateway --timeout 120s")
    assert set(pids("gateways").values()) & {None, *gateways.values()} == set()
    assert [path.read_text() for path in sorted(Path("demo/gateways").glob("*/url"))] == urls


def test_a_node_that_does_not_return_stops_the_restart_and_is_first_next_time(demo):
    demo.start()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        settings("n3", f'[http]\nlisten = "127.0.0.1:{taken.getsockname()[1]}"')
        done = demo.cli("cluster restart demo --timeout 120s")
        assert (done.code, "not running: n3" in done.err) == (7, True), done.err
        before = pids("data")
        assert (demo.cli("cluster restart demo --timeout 120s").code, pids("data")) == (7, before)
    assert demo.run("cluster restart demo --timeout 120s -o json").json["restarted"][0] == "n3"


def test_a_node_with_its_own_options_is_refused_and_a_stopped_cluster_starts(demo):
    demo.start()
    demo.run("cluster down demo --node n2")
    path = os.path.abspath("demo/data/n2")
    Path("own.toml").touch()
    launch("n2", path, raftnode_command("run", "--data-dir", path, "--config", os.path.abspath("own.toml")))
    demo.ask("wait --health healthy")
    before = pids("data")
    done = demo.cli("cluster restart demo")
    assert (done.code, "--config" in done.err, pids("data")) == (6, True, before)
    demo.run("cluster down demo")
    assert demo.run("cluster restart demo --timeout 120s -o json").json["restarted"] == ["n1", "n2", "n3"]


def test_a_repeat_finishes_after_a_kill_at_any_step(demo):
    """Each node and gateway has three steps, so those of one node and its gateway stand for all."""
    demo.start()
    demo.run(f"cluster up demo --gateway --gateway-port {demo.port + 10} --timeout 120s")
    words = ["cluster", "restart", "demo", "--node", "n2", "--gateway", "--timeout", "120s"]
    with writer(demo):
        for step in itertools.count(1):
            killed = subprocess.run([sys.executable, "-c", KILLED_AT_A_STEP, str(step), *words], capture_output=True)
            if killed.returncode == 0:
                break
            assert killed.returncode == -9, killed.stderr
            assert demo.run(" ".join([*words, "-o json"])).json["restarted"] == ["n2", "n2-gateway"]
            assert len(running()) == 6
    assert step == 7
