"""A real `raftnode run --dev`: its end, and what the commands say about it. tests/containers/ publishes its port."""

import contextlib
import signal
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from raftnode.client import Client
from tests.gateway.processes import running_gateway
from tests.support.forks.client import start_module
from tests.support.processes import READY_SECONDS, free_ports, python_module
from tests.support.waiting import wait_until


class DevNode(NamedTuple):
    process: subprocess.Popen
    address: str
    temporary: Path


@contextlib.contextmanager
def dev_node(path, monkeypatch, address=""):
    address, log, temporary = address or f"127.0.0.1:{free_ports(1)[0]}", path / "log", path / "tmp"
    temporary.mkdir(parents=True)
    monkeypatch.setenv("TMPDIR", str(temporary))
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", address)
    with start_module("raftnode", "run", "--dev", "--listen", address, log=log) as process:
        try:
            wait_until(lambda: f"RAFTCTL_ENDPOINTS={address}" in log.read_text())
            yield DevNode(process, address, temporary)
        finally:
            process.kill()


@pytest.fixture
def node(tmp_path, monkeypatch):
    with dev_node(tmp_path, monkeypatch) as node:
        yield node


@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGINT, signal.SIGQUIT])
def test_a_stop_deletes_the_data_and_the_next_start_is_empty(node, stop, tmp_path, monkeypatch):
    with Client(node.address, timeout=READY_SECONDS) as client:
        client.put("a", "1")
        assert len(list(node.temporary.glob("raftnode-dev-*/wal"))) == 1
        node.process.send_signal(stop)
        assert (node.process.wait(READY_SECONDS), list(node.temporary.iterdir())) == (0, [])
    with dev_node(tmp_path / "again", monkeypatch, node.address), Client(node.address, timeout=READY_SECONDS) as client:
        assert client.get("a") is None


STOPPED_AGAIN = """
import os, pkgutil, signal, sys
from raftnode.__main__ import main

def stop_before(owner, name):
    real = getattr(owner, name)
    setattr(owner, name, lambda *args, **options: os.kill(os.getpid(), signal.SIGTERM) or real(*args, **options))

for path in sys.argv.pop().split():
    owner, _, name = path.rpartition(".")
    stop_before(pkgutil.resolve_name(owner), name)
main()
"""


@pytest.mark.parametrize(
    "moments",
    [
        "raftnode.daemon.dev.format_dev_node shutil.rmtree",
        "raftnode.daemon.run.tune_collector shutil.rmtree",
        "raftnode.daemon.dev.greeting raftnode.storage.data_dir.DataDir.close shutil.rmtree",
    ],
)
@pytest.mark.parametrize("prelude", ["", "import sys; sys.modules['uvloop'] = None"], ids=["uvloop", "asyncio"])
def test_a_stop_at_any_time_and_its_repetition_leave_nothing(tmp_path, monkeypatch, moments, prelude):
    """SIGTERM comes before each of these calls. Only asyncio's loop restores the default actions as it closes."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    words = ["run", "--dev", "--listen", f"127.0.0.1:{free_ports(1)[0]}", moments]
    done = subprocess.run([sys.executable, "-c", prelude + STOPPED_AGAIN, *words], capture_output=True, text=True)
    assert (done.returncode, list(tmp_path.iterdir())) == (0, []), done.stderr


def test_a_taken_port_names_the_option(node):
    done = subprocess.run(python_module("raftnode", "run", "--dev", "--listen", node.address), capture_output=True)
    assert (done.returncode, done.stderr.count(b"\n")) == (8, 3)
    assert b"raftnode run --dev --listen " in done.stderr
    assert len(list(node.temporary.iterdir())) == 1


def test_what_needs_a_lasting_cluster_says_how_to_get_one(node, cli, tmp_path):
    for line in (
        "member add n2 --address 127.0.0.1:1",
        "member add n2 --address 127.0.0.1:1 --observer",
        "member add n2 --address 127.0.0.1:1 --dry-run",
        "member replace dev n2 --address 127.0.0.1:1 --yes",
        "member can-stop dev",
        "member drain dev",
    ):
        refused = cli(line)
        assert (refused.code, refused.advice) == (6, ["cluster init ./demo"]), line
    options = ["--cluster", node.address, "--name", "n2", "--address", "127.0.0.1:1", "--data-dir", tmp_path / "n2"]
    joined = subprocess.run(python_module("raftnode", "join", *options), capture_output=True, text=True)
    assert (joined.returncode, (tmp_path / "n2").exists()) == (6, False)
    assert joined.stderr.endswith("raftctl cluster init ./demo\n")
    assert cli("member list -o name").out == "dev\n"


def test_the_doctor_passes_and_never_advises_a_restart(node, cli):
    def steps():
        return {finding["code"]: finding["next"] for finding in cli("doctor -o json").json["findings"]}

    assert cli("doctor").code == 0
    assert steps()["voters.few"] == "raftctl cluster init ./demo"
    (settings,) = node.temporary.glob("*/node.toml")
    settings.write_text(settings.read_text() + '[limits]\nquota_bytes = "64MiB"\n')
    assert steps()["settings.waiting"] == "raftctl cluster init ./demo"


def test_a_gateway_runs_beside_it(node, cli, tmp_path):
    with running_gateway(tmp_path, node.address):
        assert cli("doctor").code == 0
