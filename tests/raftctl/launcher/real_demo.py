"""A local cluster of real nodes in the directory demo, and a writer that checks it."""

import itertools
import os
import signal
import subprocess
import threading
from contextlib import contextmanager
from pathlib import Path

from raftctl.launcher.processes import launch, locked_directories, raftnode_command, send_signal
from raftctl.launcher.stopping import wait_for_end
from raftnode.client import Client, NotDone, OutcomeUnknown
from raftnode.client.deadline import Deadline
from raftnode.config.cluster_file import ClusterNode
from tests.support.processes import READY_SECONDS, neighboring_ports, python_module

FILE = Path("demo/cluster.toml")


class Demo:
    """The cluster in the directory demo. Contexts and RAFTCTL_ENDPOINTS do not lead to it."""

    def __init__(self, cli):
        self.cli, self.port = cli, neighboring_ports(20)

    def start(self, options=""):
        self.run(f"cluster init demo --base-port {self.port} {options}")
        self.run("cluster up demo")

    def address(self, number):
        return f"127.0.0.1:{self.port + number - 1}"

    @property
    def credentials(self):
        return "demo/pki/admin" if Path("demo/pki").exists() else None

    @property
    def options(self):
        endpoints = ",".join(map(self.address, range(1, 10)))
        return f"-e {endpoints}" + (f" --credentials {self.credentials}" if self.credentials else "")

    def run(self, line):
        done = self.cli(line)
        assert done.code == 0, (line, done.out, done.err)
        return done

    def ask(self, line):
        return self.run(f"{line} {self.options} --timeout 60s")

    def add(self, words=""):
        return self.run(f"cluster add demo {words} -o json").json

    def members(self):
        return {m["name"]: (m["id"], m["kind"]) for m in self.ask("member list -o json").json["members"]}

    def check_fits(self):
        """The file has the members with their ids and kinds, and all run."""
        plan = self.ask("cluster plan demo -o json").json
        assert (plan["steps"], plan["notes"]) == ([], [])
        assert all(node["running"] for node in self.run("cluster list demo -o json").json["nodes"])

    def join_by_hand(self, number, directory=""):
        directory = directory or f"demo/data/n{number}"
        options = ["--name", f"n{number}", "--address", self.address(number), "--data-dir", directory]
        options += ["--credentials", self.credentials] if self.credentials else []
        join = python_module("raftnode", "join", "--cluster", self.address(1), "--timeout", "60s", *options)
        subprocess.run(join, check=True, capture_output=True)

    def run_by_hand(self, number, directory=""):
        self.join_by_hand(number, directory)
        path = os.path.abspath(directory or f"demo/data/n{number}")
        launch(f"n{number}", path, raftnode_command("run", "--data-dir", path))
        self.ask(f"member add n{number} --address {self.address(number)}")

    def write_table(self, number, more="", node_id=0):
        table = f'id = {node_id or number}\nname = "n{number}"\naddress = "{self.address(number)}"\n'
        FILE.write_text(f'{FILE.read_text()}\n[[node]]  # mine\n{table}data_dir = "data/n{number}"\n{more}\n')

    def refused(self, words, directory="demo"):
        """Return the outcome of a command that fails, and changes neither a file nor a process."""

        def state():
            return Path(directory, "cluster.toml").read_text(), sorted(Path(directory).glob("*/*")), running()

        before = state()
        planned, done = (self.cli(f"cluster add {directory} {words} {more}") for more in ("--dry-run", ""))
        assert (done.code != 0, planned.error, state()) == (True, done.error, before), done.err
        return done


def running():
    return [path for path in locked_directories() if Path(path).is_relative_to(Path.cwd())]


def kill(*directories):
    for directory in directories:
        send_signal(directory, signal.SIGKILL)
    assert not wait_for_end([ClusterNode(0, "", "", Path(path)) for path in directories], Deadline(READY_SECONDS))


@contextmanager
def writer(demo):
    """Write during the block. At its end, every acknowledged write must be there."""
    acknowledged, is_over = [], threading.Event()

    def write():
        for number in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
            try:
                client.put(f"w/{number}", "v", timeout=1)
            except NotDone, OutcomeUnknown:
                continue
            acknowledged.append(f"w/{number}".encode())
            is_over.wait(0.005)

    with Client(list(map(demo.address, range(1, 10))), credentials=demo.credentials, timeout=60) as client:
        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
            assert thread.is_alive()
        finally:
            is_over.set()
            thread.join()
        assert acknowledged
        assert set(acknowledged) <= {found.key for found in client.list("w/", keys_only=True)}


KILLED_AT_A_RENAME = """
import os, sys
from raftctl.main import run

left, rename = int(sys.argv[1]), os.replace

def killed(*arguments, **options):
    global left
    if (left := left - 1) == 0:
        os.kill(os.getpid(), 9)
    rename(*arguments, **options)

os.replace = os.rename = killed
sys.exit(run(sys.argv[2:]))
"""
