"""`raftnode format` and `join` run before every start, through random histories of a cluster's members."""

import random
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import tomli_w

from raftctl import main as raftctl_main
from raftctl.recovery.dated_id import dated_id
from raftnode import commands
from raftnode.cli_common.errors import CommandError
from raftnode.client import Client
from tests.support.processes import READY_SECONDS, ProcessCluster, free_ports
from tests.support.scale import BOOT_SEEDS, SECONDS_MAX

SPELLINGS = ("127.0.0.1", "localhost", "127.1", "[::ffff:127.0.0.1]", "[0:0:0:0:0:FFFF:7F00:1]")


def exit_code(command, *arguments) -> int:
    try:
        command(*arguments)
    except CommandError as error:
        print(*error.lines(), sep="\n")
        return error.exit_code
    return 0


@dataclass
class Node:
    id: int
    ports: list[int]
    """Every port that it has had. Its boot line may have any of them."""
    kind: str = "voter"
    joins: bool = False
    """Whether its boot line is `join`, and not `format`."""


class History:
    """A cluster whose file has no id at first, and operators who correct files and scripts only sometimes."""

    def __init__(self, path: Path, seed: int) -> None:
        self.random = random.Random(seed)
        self.cluster = ProcessCluster(path)
        ports = [int(address.rpartition(":")[2]) for address in self.cluster.endpoints]
        self.nodes = {f"n{number}": Node(number, [port]) for number, port in enumerate(ports, 1)}
        self.removed: dict[str, Node] = {}
        self.cluster_id = ""
        self.files = [self.cluster.cluster_file.read_text()]
        """The versions of the cluster file since the cluster was formed."""
        self.steps = 0
        self.start()

    def address(self, port: int) -> str:
        return f"{self.random.choice(SPELLINGS)}:{port}"

    def raftctl(self, *words: str) -> None:
        assert raftctl_main.run([*words, "-e", ",".join(self.cluster.endpoints)]) == 0, words

    def write_file(self, *, is_plain: bool = False) -> None:
        tables = [
            {
                "id": node.id,
                "name": name,
                "address": self.cluster.addresses[name] if is_plain else self.address(node.ports[-1]),
                "data_dir": str(self.cluster.data_dir(name)),
                "kind": node.kind,
            }
            for name, node in self.nodes.items()
        ]
        head = {"name": "test"} | ({"id": self.cluster_id} if self.cluster_id else {})
        self.files.append(tomli_w.dumps({"cluster": head, "node": tables}))
        self.cluster.cluster_file.write_text(self.files[-1])

    def format(self, name: str, text: str) -> int:
        file = self.cluster.path / "boot.toml"
        file.write_text(text)
        return exit_code(commands.format_command.function, file, name)

    def join(self, name: str, node: Node) -> int:
        others = [address for other, address in self.cluster.addresses.items() if other != name]
        through = self.random.choice(others) if node.kind == "removed" else ",".join(others)
        address = self.address(self.random.choice(node.ports))
        return exit_code(commands.join.function, through, name, address, self.cluster.data_dir(name))

    def run_boot_lines(self) -> None:
        for name, node in self.nodes.items():
            identity = self.cluster.data_dir(name) / "identity.json"
            before = identity.read_bytes()
            files = [text for text in self.files if f'"{name}"' in text]
            code = self.join(name, node) if node.joins else self.format(name, self.random.choice(files))
            assert (name, code, identity.read_bytes()) == (name, 0, before)

    def start(self) -> None:
        self.cluster.start()
        self.raftctl("wait", "--health", "healthy", "--timeout", f"{READY_SECONDS}s")

    def stop(self) -> None:
        for name in self.cluster.running:
            assert self.cluster.stop(name) == 0

    def check(self) -> None:
        """Run every boot line beside the running cluster, and again after a power cut. No write is lost."""
        self.steps += 1
        with Client(self.cluster.endpoints, timeout=READY_SECONDS) as client:
            client.put(f"steps/{self.steps}", "")
        self.run_boot_lines()
        self.stop()
        self.run_boot_lines()
        self.start()
        with Client(self.cluster.endpoints, timeout=READY_SECONDS) as client:
            assert len(list(client.list("steps/"))) == self.steps
        for name, node in self.removed.items():
            # The answer needs a leader, and a busy machine may depose one at any time.
            term = self.cluster.statuses()[self.cluster.wait_leader()].term
            self.cluster.wait_for("all follow", lambda found: all(status.leader_id for status in found.values()))
            code = self.join(name, node)
            assert code == 6 or any(status.term != term for status in self.cluster.statuses().values())

    def add(self) -> None:
        number = max(node.id for node in (*self.nodes.values(), *self.removed.values())) + 1
        name, node = f"n{number}", Node(number, free_ports(1))
        self.nodes[name] = node
        self.cluster.addresses[name] = f"127.0.0.1:{node.ports[0]}"
        self.cluster.names.append(name)
        self.write_file()
        assert self.format(name, self.files[-1]) == 6, "a new voter in the file would form another cluster"
        node.kind, node.joins = "learner", True
        self.write_file()
        commands.join.function(
            self.cluster.endpoints[0], name, self.cluster.addresses[name], self.cluster.data_dir(name)
        )
        self.run_boot_lines()
        self.start()

    def promote(self) -> None:
        if not any(node.kind == "learner" for node in self.nodes.values()):
            self.add()
        name = self.random.choice([name for name, node in self.nodes.items() if node.kind == "learner"])
        self.raftctl("member", "add", name, "--address", self.cluster.addresses[name])
        self.nodes[name].kind = "voter"

    def remove(self) -> None:
        if sum(node.kind == "voter" for node in self.nodes.values()) < 4:
            self.promote()
        name = self.random.choice(list(self.nodes))
        self.raftctl("member", "remove", name, "--yes")
        self.cluster.stop(name)
        self.cluster.names.remove(name)
        del self.cluster.addresses[name]
        self.removed[name] = self.nodes.pop(name)
        self.removed[name].kind = "removed"

    def move(self) -> None:
        name, (port,) = self.random.choice(list(self.nodes)), free_ports(1)
        self.raftctl("member", "update", name, "--address", f"127.0.0.1:{port}")
        self.nodes[name].ports.append(port)
        self.cluster.addresses[name] = f"127.0.0.1:{port}"
        self.raftctl("wait", "--health", "healthy", "--timeout", f"{READY_SECONDS}s")

    def restore(self) -> None:
        backup = str(self.cluster.path / f"{self.steps}.snap")
        self.raftctl("snapshot", "save", backup)
        self.stop()
        former, self.cluster_id, self.files = self.cluster_id, dated_id(time.time()), []
        for node in self.nodes.values():
            node.kind, node.ports = "voter", node.ports[-1:]
        self.write_file(is_plain=True)
        assert self.format(next(iter(self.nodes)), self.files[-1]) == 8, "the data is that of the former cluster"
        (self.cluster.path / "data").rename(self.cluster.path / f"data of {former}")
        self.removed.clear()
        for name in self.nodes:
            file = str(self.cluster.cluster_file)
            assert raftctl_main.run(["snapshot", "restore", backup, "-f", file, "--name", name]) == 0
        self.run_boot_lines()
        self.start()


@pytest.fixture
def history(tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch) -> Iterator[History]:
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "contexts.toml"))
    monkeypatch.setattr("raftnode.provisioning.join.MEMBERSHIP_CHECK_S", READY_SECONDS)
    history = History(tmp_path, seed)
    yield history
    history.cluster.kill()


@pytest.mark.long
@pytest.mark.timeout(SECONDS_MAX)
@pytest.mark.parametrize("seed", range(BOOT_SEEDS))
def test_every_member_runs_its_boot_line_after_every_step(history: History) -> None:
    steps = [history.add, history.promote, history.remove, history.move, history.restore]
    steps += history.random.sample(steps, 2)
    history.random.shuffle(steps)
    history.check()
    for step in steps:
        print(f"step: {step.__name__}")
        step()
        history.write_file()
        history.check()
