"""raftctl kv watch PREFIX -- COMMAND, as a process."""

import json
import os
import shlex
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import apply
from tests.support.fake_node import FakeCluster
from tests.support.processes import READY_SECONDS, python_module
from tests.support.shared_machine import SharedMachine

WATCH = python_module("raftctl", "kv", "watch", "--after", "0", "--state", "state")
SHOW = 'echo "$RAFT_REVISION $RAFT_OP $RAFT_KEY $(head -c 9)"'


@pytest.fixture(autouse=True)
def _in_a_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster: FakeCluster) -> None:
    monkeypatch.chdir(tmp_path)
    cluster.machine.raise_level(2)


def run(script: str, *options: str) -> tuple[int, list[str], int]:
    """Handle the changes that there are. Return the exit code, the output, and the saved revision."""
    words = [*WATCH, "612f" if "--hex" in options else "a/", "--once", *options, "--", "sh", "-c", script]
    done = subprocess.run(words, capture_output=True, timeout=50)
    return done.returncode, [line.strip() for line in os.fsdecode(done.stdout).splitlines()], saved()


def saved() -> int:
    return int(json.loads(Path("state").read_text())["revision"])


def test_any_key_and_value_reaches_the_command(cluster: FakeCluster) -> None:
    """It need not read all of the value."""
    large = kv.Put(b"a/large", b"x" * kv.VALUE_BYTES_MAX)
    apply(cluster, kv.Put(b"a/\xff", b"1"), kv.Put(b"b", b"2"), kv.Put(b"a/\0", b""), large, kv.Delete(b"a/\xff"))
    lines = ["1 put a/\udcff 1", r"3 put a/\x00", "4 put a/large xxxxxxxxx", "5 delete a/\udcff"]
    assert run(SHOW.replace("echo", "printf '%s\\n'")) == (0, lines, 5)
    apply(cluster, kv.Put(b"a/" + b"x" * (kv.KEY_BYTES_MAX - 2), b""), kv.Put(b"a/\0", b"3"))
    assert run(SHOW, "--hex") == (126, [], 5)
    assert run(SHOW, "--hex", "--keep-going") == (0, ["7 put 612f00 3"], 7)


def test_a_failure_ends_the_watch_and_its_whole_revision_comes_again(cluster: FakeCluster) -> None:
    apply(cluster, kv.Put(b"a/0", b""), kv.Transact([], [kv.Put(b"a/1", b""), kv.Put(b"a/2", b"")]))
    fails = f'{SHOW}; [ "$RAFT_KEY" != a/2 ] || exit 42'
    assert run(fails) == (42, ["1 put a/0", "2 put a/1", "2 put a/2"], 1)
    assert run(fails, "--keep-going") == (0, ["2 put a/1", "2 put a/2"], 2)
    assert run(fails) == (0, [], 2)


def test_the_command_gets_the_cluster_that_an_option_names(cluster: FakeCluster) -> None:
    apply(cluster, kv.Put(b"a/1", b""))
    address = cluster.nodes[2].address
    assert run('echo "$RAFTCTL_ENDPOINTS$RAFT_LOCK_TOKEN"', "-e", address) == (0, [address], 1)


def test_latest_runs_once_for_more_changes_than_one_answer_has(cluster: FakeCluster) -> None:
    apply(cluster, *(kv.Put(b"a/1", b"%d" % n) for n in range(1500)), kv.Put(b"b", b""))
    assert run(SHOW, "--latest") == (0, ["1500 put a/1 1499"], 1501)


def test_a_gap_is_handled_like_a_change(cluster: FakeCluster) -> None:
    cluster.machine = SharedMachine(changes_max=1)
    apply(cluster, *(kv.Put(b"a/%d" % n, b"") for n in range(3)))
    assert run("exit 1") == (1, [], 0)
    assert run(SHOW) == (0, ["2 gap a/", "3 put a/2"], 3)
    apply(cluster, *(kv.Put(b"a/%d" % n, b"") for n in range(3)))
    assert run(SHOW, "--latest") == (0, ["6 gap a/"], 6)


def test_systemd_starts_and_stops_it(cluster: FakeCluster) -> None:
    """SIGTERM ends the command and its children, and then the watch. That change is not done, even after exit 0."""
    script = 'trap "echo stopped; exit 0" TERM; sleep 1h & echo "started$NOTIFY_SOCKET"; wait'
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("notify")
        systemd.settimeout(READY_SECONDS)
        words, environment = [*WATCH, "a/", "--", "sh", "-c", script], os.environ | {"NOTIFY_SOCKET": "notify"}
        with subprocess.Popen(words, env=environment, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert systemd.recv(1000).startswith(b"READY=1\n")
                apply(cluster, kv.Put(b"a/1", b""))
                assert process.stdout is not None
                assert process.stdout.readline() == "started\n"
                process.terminate()
                assert process.communicate(timeout=50)[0] == "stopped\n"
            finally:
                process.kill()
    assert (process.returncode, saved()) == (-signal.SIGTERM, 0)


def test_the_state_may_have_a_byte_order_mark(cluster: FakeCluster) -> None:
    """An editor on Windows adds it when somebody corrects the revision."""
    apply(cluster, kv.Put(b"a/1", b""))
    run("true")
    Path("state").write_text(Path("state").read_text(), encoding="utf-8-sig")
    apply(cluster, kv.Put(b"a/2", b""))
    assert run(SHOW) == (0, ["2 put a/2"], 2)


def test_a_state_in_utf_16_is_refused_by_name(cluster: FakeCluster, cli: Cli) -> None:
    run("true")
    Path("state").write_text(Path("state").read_text(), encoding="utf-16")
    done = cli("kv watch a/ --once --state state")
    assert (done.code, "is UTF-16 text: save it as UTF-8" in done.err) == (2, True), done.err


def test_the_command_keeps_the_cluster_if_another_context_becomes_current(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("RAFTCTL_ENDPOINTS")
    assert cli(f"context set prod -e {cluster.nodes[2].address}").code == cli("context use prod").code == 0
    apply(cluster, kv.Put(b"a/1", b""))
    assert run('echo "$RAFTCTL_CONTEXT"') == (0, ["prod"], 1)


def test_a_program_in_place_of_the_prefix_is_pointed_out(cli: Cli) -> None:
    """`kv watch $PREFIX -- sync` with an empty variable would wait for ever, and say nothing."""
    assert "put PREFIX before --" in cli("kv watch --once -- sync").err


def test_the_command_cannot_switch_to_the_context_of_another_cluster(cluster: FakeCluster, cli: Cli) -> None:
    cli("context set stage -e 127.0.0.1:1")
    apply(cluster, kv.Put(b"a/1", b""))
    assert run(shlex.join(python_module("raftctl", "context", "use", "stage"))) == (2, [], 0)
