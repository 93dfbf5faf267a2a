"""Cluster files and real processes for the tests of the boot line."""

import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import tomli_w

from raftnode.client import Client
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.wire.client import ChangeMembers, GetStatus, MemberOperation
from tests.support.processes import READY_SECONDS, free_ports, python_module
from tests.support.waiting import wait_until


def at(number):
    return f"m{number}:7001"


def file_of(*numbers, name="prod", given_id="", observers=()):
    nodes = (ClusterNode(n, f"n{n}", at(n), None, "observer" if n in observers else "voter") for n in numbers)
    return ClusterFile(Path("cluster.toml"), name, "derived", given_id, tuple(nodes))


def raftnode_line(*arguments):
    """Return a command line of raftnode. In a run of mutants, its process gets the mutant (support/patching.py)."""
    return python_module("raftnode", *arguments)


class Site:
    """Three machines with one cluster file, which gives the nodes no ids."""

    def __init__(self, path):
        self.path, self.file, self.processes = path, path / "cluster.toml", {}
        self.addresses = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3), 1)}
        self.write_file()

    def write_file(self, names=("n1", "n2", "n3"), learner="", **cluster):
        nodes = [{"name": name, "address": self.addresses[name], "data_dir": name} for name in names]
        if learner:
            nodes[names.index(learner)]["kind"] = "learner"
        part = self.path / "part"
        part.write_text(tomli_w.dumps({"cluster": {"name": "prod", **cluster}, "node": nodes}))
        part.replace(self.file)

    def start(self, name, *options):
        line = raftnode_line("run", "--cluster-file", str(self.file), "--name", name)
        with (self.path / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen([*line, *map(str, options)], stderr=log)

    def end(self, name):
        return self.processes[name].wait(READY_SECONDS)

    def stop(self, name):
        self.processes[name].terminate()
        return self.end(name)

    def log(self, name):
        return (self.path / f"{name}.log").read_text()

    def ask(self, name, trust=None):
        return ask_all([self.addresses[name]], GetStatus(0), Deadline(5), trust=trust)

    def objections(self, name, trust=None):
        return [said.objection for said in self.ask(name, trust).waiting.values()]

    def status(self, name):
        return next((answer.status for answer in self.ask(name).answers.values()), None)

    def client(self, timeout=READY_SECONDS):
        return Client(list(self.addresses.values()), timeout=timeout)

    def form(self):
        for name in self.addresses:
            self.start(name)
        wait_until(lambda: all(map(self.status, self.addresses)))
        with self.client() as client:
            client.put("greeting", "hello")

    def change(self, action, name):
        with self.client() as client:
            (member,) = (member for member in client.members() if member.name == name)
            client.call(ChangeMembers(0, [MemberOperation(action, member.id)]))

    def kinds(self):
        with self.client() as client:
            return {member.name: member.kind for member in client.members()}


def http_status(port, path):
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port}{path}") as got:
            return got.status
    except urllib.error.HTTPError as error:
        error.close()
        return error.code
