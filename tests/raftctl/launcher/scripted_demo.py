"""A local cluster in the directory demo, whose nodes are scripted. This process holds their directories' locks."""

import fcntl
import io
import os
import signal
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

from msgspec.structs import replace

from raftctl.launcher.certificates import issue_all
from raftctl.local.cluster_files import load_cluster_file
from raftctl.local.contexts import config_path, load_contexts
from raftctl.pki.directory import Pki
from raftnode.config.cluster_file import ClusterFile, ClusterNode, render
from raftnode.storage.data_dir import format_data_dir
from raftnode.storage.event_files import EventFiles, StoredEvent
from raftnode.storage.filesystem import RealFilesystem
from raftnode.wire import client as wire
from raftnode.wire.client import ChangeMembers, ErrorCode, Failed
from raftnode.wire.revocations import ShownCertificates
from tests.support.fake_node import FakeCluster

FILE = Path("demo/cluster.toml")


class Typed(io.StringIO):
    def isatty(self):
        return True


class TlsNodes(FakeCluster):
    """Nodes with the certificates in demo/pki, which have all seen each other's. They take every revocation."""

    def __init__(self, count, cluster_id):
        pki = Pki("demo/pki")
        numbers = range(1, count + 1)
        super().__init__(count, cluster_id=cluster_id, credentials={i: pki.directory / f"n{i}" for i in numbers})
        self._trusted = [authority.serial for authority in pki.authorities]
        self.shown = {i: ShownCertificates(i, f"n{i}", (pki.current[f"n{i}"].serial,)) for i in numbers}
        self.shared = set()
        self.unsaved = set()
        """The ids of the nodes that cannot store the list."""

    def status(self, node_id):
        tls = wire.TlsStatus("required", "2099-01-01T00:00:00.000Z", trusted=self._trusted)
        return replace(super().status(node_id), tls=tls)

    def _answer(self, node_id, request):
        if not isinstance(request, wire.GetRevocations | wire.AddRevocations):
            return super()._answer(node_id, request)
        if isinstance(request, wire.AddRevocations) and not request.dry_run:
            self.shared.update(request.revocations)
        stored_by = sorted(self.nodes.keys() - self.stopped - self.unsaved)
        unsaved = "the disk is full" * (node_id in self.unsaved)
        return wire.Revocations(0, sorted(self.shared), [], unsaved, stored_by, list(self.shown.values()))


class ScriptedDemo(ExitStack):
    """Nodes n1 to n`count`, of which n1 leads. The last `learners` have no vote, and the file says so."""

    def __init__(self, monkeypatch, count=4, *, learners=0, tls=False):
        super().__init__()
        self.patch = monkeypatch.setattr
        self.locks, self.signals = {}, []
        self.next_leader = 0
        """The node that leads after a start, if none does; 0: none."""
        # Commands see the locks of all tests that run at the same time.
        self.id = uuid4().hex
        numbers = range(1, count + 1)
        kinds = {i: "learner" if i > count - learners else "voter" for i in numbers}
        nodes = [ClusterNode(i, f"n{i}", f"127.0.0.1:{i}", Path(f"data/n{i}"), kinds[i]) for i in numbers]
        for node in nodes:
            (FILE.parent / node.data_dir).mkdir(parents=True)
        if tls:
            issue_all(Pki("demo/pki"), ClusterFile(FILE, "demo", self.id, self.id, tuple(nodes)))
        self.nodes = self.enter_context((TlsNodes if tls else FakeCluster)(count, cluster_id=self.id))
        self.nodes.name = "demo"
        self.nodes.members = [replace(member, kind=kinds[member.id]) for member in self.nodes.members]
        tables = [ClusterNode(n.id, n.name, self.address(n.id), n.data_dir, n.kind) for n in nodes]
        FILE.write_text(render("demo", self.id, tables))
        for node in tables:
            self.format(f"demo/data/{node.name}", node.id)
            self.lock(f"demo/data/{node.name}")
        self.callback(lambda: [lock.close() for lock in self.locks.values()])
        monkeypatch.setattr("raftctl.launcher.stopping.send_signal", self._signal)
        monkeypatch.setattr("raftctl.launcher.processes.launch", self._start)

    def address(self, number):
        return self.nodes.nodes[number].address

    def addresses(self, *numbers):
        return tuple(map(self.address, numbers))

    def format(self, path, number, **changes):
        identity = {"cluster_id": self.id, "cluster_name": "demo", "node_id": number, "node_name": f"n{number}"}
        identity |= {"address": self.address(number), "capacity": "voter"}
        format_data_dir(path, configuration=self.file().configuration(), **identity | changes)

    def lock(self, directory):
        os.makedirs(directory, exist_ok=True)
        self.locks[os.path.abspath(directory)] = lock = open(f"{directory}/LOCK", "w")  # noqa: SIM115
        fcntl.flock(lock, fcntl.LOCK_EX)

    def start_gateway(self, name, port, offset=None):
        self.lock(f"demo/gateways/{name}")
        Path(f"demo/gateways/{name}/url").write_text(f"http://127.0.0.1:{port}\n")
        if offset is not None:
            Path(f"demo/gateways/{name}/offset").write_text(f"{offset}\n")

    def stop(self, directory):
        path = Path(directory).absolute()
        self.locks.pop(str(path)).close()
        if path.parent.name != "gateways":
            self.nodes.stop(int(path.name[1:]))

    def _start(self, name, directory, _command):
        self.lock(directory)
        self.nodes.restart(int(name[1:]))
        self.nodes.leader = self.nodes.leader or self.next_leader
        return SimpleNamespace(name=name, log_path=f"{directory}/raftnode.log", poll=lambda: None)

    def _signal(self, directory, number):
        self.signals.append((os.path.relpath(directory), number))
        if number == signal.SIGTERM:
            self.stop(directory)

    def make_read_only(self, directory):
        access, denied = os.access, os.path.abspath(directory)
        self.patch("os.access", lambda path, mode: path != denied and access(path, mode))

    def deny_changes(self):
        refusal = Failed(0, ErrorCode.DENIED, "no right")
        self.nodes.interfere = lambda _, request: refusal if isinstance(request, ChangeMembers) else None

    def remove_by_hand(self, number):
        """Do what `member remove` does. n1 records it."""
        self.nodes.members = [member for member in self.nodes.members if member.id != number]
        self.record_removal(number)

    def record_removal(self, number, node_id=0):
        data = {
            "member": f"n{number}",
            "id": node_id or number,
            "kind": "voter",
            "address": self.address(number),
            "index": 1,
        }
        events = EventFiles(f"{self.file().node('n1').data_path}/events", RealFilesystem())
        cursor = f"1:{events.last_sequence + 1}"
        events.append(StoredEvent(cursor, "2026-11-23T03:10:12.677Z", "n1", "member.removed", 1, data))

    def promote(self, number):
        self.nodes.members = [replace(m, kind="voter") if m.id == number else m for m in self.nodes.members]

    def members(self):
        return [member.name for member in self.nodes.members]

    def file(self):
        return load_cluster_file(str(FILE))

    def tables(self):
        return [node.name for node in self.file().nodes]

    def delete_table(self, name):
        FILE.write_text("[[node]]".join(t for t in FILE.read_text().split("[[node]]") if f'"{name}"' not in t))

    def contexts(self):
        return {name: saved.endpoints for name, saved in load_contexts(config_path()).saved.items()}

    def state(self):
        """Return all that a command could change."""
        files = {path: path.read_bytes() if path.is_file() else None for path in Path().rglob("*")}
        return files, list(self.nodes.members), sorted(self.locks)
