"""Programs that follow the manual of 0.14.0. The argument is the HOST:PORT of a new cluster with the only node n1."""

import asyncio
import json
import logging
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import cached_property
from http import HTTPMethod
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

from raftnode import HardState, LogEntry, MemStorage, NodeRole, RaftConfig, RaftNode, SnapshotMeta, Wal
from raftnode.client import (
    Absent,
    AsyncClient,
    Client,
    Compacted,
    Delete,
    Get,
    Increment,
    LockTaken,
    Put,
    Refused,
    Unchanged,
    Value,
)
from raftnode.embedded import BlockingNode, Json, Machine, Node, NotDone, command
from raftnode.testing import check_machine
from raftnode.testing.nodes import reserved_ports
from raftnode.wire.client import GetEvents, GetStatus
from raftnode.wire.tls import Credentials, CredentialsError

ADDRESS = sys.argv[1]
IDS = (1, 2, 3)
MINUTES = timedelta(minutes=5)


# The core


class Durable(MemStorage):
    """The shortest way to a durable log: what is changed is also written."""

    def append(self, entries: Any) -> None:
        super().append(entries)

    def truncate(self, index: int) -> None:
        super().truncate(index)

    def compact(self, index: int, term: int) -> None:
        super().compact(index, term)

    def save_hard_state(self, state: HardState) -> None:
        super().save_hard_state(state)


class Cluster:
    """Moves time forward and carries the messages."""

    def __init__(self) -> None:
        self.now = 0.0
        self.storages = {node: Durable() for node in IDS}
        self.applied: dict[int, list[LogEntry]] = {node: [] for node in IDS}
        self.nodes = {node: self.make(node) for node in IDS}
        for raft in self.nodes.values():
            raft.restore()

    def make(self, node: int) -> RaftNode:
        config = RaftConfig(node_id=node, peers=[other for other in IDS if other != node])
        return RaftNode(config, self.storages[node], clock=lambda: self.now, rng=random.Random(node))

    def act(self, node: int) -> bool:
        raft, ready = self.nodes[node], self.nodes[node].take_ready()
        if ready.hard_state is not None:
            self.storages[node].save_hard_state(ready.hard_state)
        for peer, append in ready.messages:
            raft.handle_append_entries_response(peer, self.nodes[peer].handle_append_entries(append))
        for peer, pre_vote in ready.pre_vote_requests:
            raft.handle_pre_vote_response(peer, self.nodes[peer].handle_pre_vote(pre_vote))
        for peer, vote in ready.vote_requests:
            raft.handle_request_vote_response(peer, self.nodes[peer].handle_request_vote(vote))
        for entry in ready.committed_entries:
            self.applied[node].append(entry)
            raft.advance_applied(entry.index)
        return not ready.is_empty()

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / 0.05)):
            self.now += 0.05
            for raft in self.nodes.values():
                raft.tick()
            while any(self.act(node) for node in IDS):
                pass

    def leader(self) -> RaftNode:
        return next(raft for raft in self.nodes.values() if raft.role is NodeRole.LEADER)


def use_the_core() -> None:
    cluster = Cluster()
    assert cluster.make(1).status().current_term == 0
    cluster.run(3.0)
    words = [b"one", b"two", b"three"]
    cluster.leader().propose_batch(words)
    cluster.run(0.2)
    assert [[entry.data for entry in log if entry.data] for log in cluster.applied.values()] == [words] * 3
    # A node compacts its log and starts again, on what its program kept of its state.
    raft, last = cluster.nodes[1], cluster.applied[1][-1]
    members = raft.configuration_at(last.index)
    raft.compact(last.index)
    cluster.nodes[1] = cluster.make(1)
    cluster.nodes[1].restore(SnapshotMeta(last.index, last.term, members))
    cluster.run(3.0)
    cluster.leader().propose(b"more")
    cluster.run(0.2)
    assert cluster.applied[1][-1].data == b"more"


def keep_a_log(directory: Path) -> None:
    wal = Wal.open(directory)
    wal.append([LogEntry(term=1, index=1, data=b"one")])
    wal.save_hard_state(HardState(1, 2))
    wal.sync()
    wal.close()
    wal = Wal.open(directory)
    assert (wal.load_hard_state(), [entry.data for entry in wal.load_entries_after(0)]) == (HardState(1, 2), [b"one"])
    wal.close()


def check_a_certificate(empty: Path) -> None:
    try:
        Credentials(str(empty))
    except CredentialsError:
        return
    raise SystemExit("an empty directory has credentials")


# The clients


def use_keys(client: Client) -> None:
    first = client.put("colors/red", "1")
    client.put(b"colors/blue", b"2", expected_revision=0)
    item = client.get("colors/red")
    assert item is not None
    assert (item.key, item.value, item.mod_revision) == (b"colors/red", b"1", first.revision)
    assert client.get("colors/red", consistency="local") is not None
    assert client.get("colors/green") is None
    assert client.cas("colors/red", "1", "3")
    assert not client.cas("colors/red", "1", "4")
    assert (client.incr("visits"), client.incr("visits", 5)) == (1, 6)
    assert [item.key for item in client.list("colors/")] == [b"colors/blue", b"colors/red"]
    assert [item.value for item in client.list("colors/", limit=1, keys_only=True)] == [b""]
    assert client.delete("colors/blue")
    changes = client.watch("colors/", after=first.revision - 1)
    seen = [next(changes) for _ in range(4)]
    assert [(change.key, change.value) for change in seen] == [
        (b"colors/red", b"1"),
        (b"colors/blue", b"2"),
        (b"colors/red", b"3"),
        (b"colors/blue", None),
    ]
    changes.close()
    assert client.members()[0].kind == "voter"
    assert [status.role for status in client.status()] == ["leader"]
    client.put("name", "raft")
    with suppress(Refused):
        client.incr("name")
        raise SystemExit("a text was incremented")


async def use_from_a_loop(endpoints: str) -> None:
    async with AsyncClient(endpoints, timeout=20.0) as client:
        await asyncio.gather(*(client.put(f"numbers/{number}", str(number)) for number in range(20)))
        assert len([item async for item in client.list("numbers/")]) == 20
        assert await client.incr("visits") == 7
        async for change in client.watch("numbers/", after=0):
            assert change.key.startswith(b"numbers/")
            break


def use_transactions(client: Client) -> None:
    first = client.put("jobs/1", "new", ttl=3600)
    done = client.txn([Unchanged("jobs/1", first.revision), Absent("jobs/2")], [Put("jobs/2", "new"), Increment("n")])
    assert done.held
    assert len(done.results) == 2
    assert not client.txn([Value("jobs/1", "old")], [Delete("jobs/1")], [Get("jobs/1")])
    client.put("jobs/1", "done")
    assert [change.value for change in client.history("jobs/1").changes] == [b"new", b"done"]
    with client.mirror("jobs/") as jobs:
        assert dict(jobs) == {b"jobs/1": b"done", b"jobs/2": b"new"}
    assert client.delete_prefix("jobs/") == 2
    with client.keep("api/h1", "10.0.0.1:80"):
        assert client.get("api/h1") is not None
    assert client.get("api/h1") is None


async def use_a_lock(endpoints: str) -> None:
    async with AsyncClient(endpoints, timeout=20.0) as client, client.lock("report", value="first") as lock:
        lock.check()
        assert (await client.put("report/last", "ok", locked=lock)).revision > lock.token
        try:
            async with client.lock("report", wait=0):
                raise SystemExit("a lock has two holders")
        except LockTaken as taken:
            holder = taken.current.value
        assert holder == b"first"


def use_a_ttl(client: Client) -> None:
    changed = threading.Event()
    with client.mirror("cache/", on_change=lambda *_: changed.set()):
        client.put("cache/1", "x", ttl=MINUTES)
        assert changed.wait(60)
    assert 0 < client.ttl("cache/1") <= 300


def use_locks(client: Client) -> None:
    losses = []
    lock = client.lock("report", ttl=MINUTES, on_lost=losses.append)
    lock.acquire()
    assert client.incr("runs", locked=lock) == 1
    assert client.cas("runs", "1", "2", locked=lock)
    assert client.txn([], [Put("runs", "3")], locked=lock)
    client.delete("runs", locked=lock)
    lock.release()
    assert losses == []
    with client.lock("pool", slots=2), client.lock("pool", slots=2):
        try:
            with client.lock("pool", wait=0):
                sys.exit("a lock with two slots has a third holder")
        except LockTaken as error:
            print(error)


def use_a_lease(client: Client) -> None:
    losses = []
    with client.lease(ttl=300, on_lost=losses.append) as lease:
        client.put("api/address", "here", lease=lease)
        client.put("api/zone", "east", lease=lease)
        written = client.put("api/zone", "permanent")
    assert [item.value for item in client.list("api/")] == [b"permanent"]
    assert [item.value for item in client.list("api/", revision=written.revision)] == [b"here", b"permanent"]
    assert losses == []
    assert issubclass(Compacted, NotDone)


async def use_an_explicit_lease(endpoints: str) -> None:
    async with AsyncClient(endpoints, timeout=60) as client:
        lease = client.lease(300)
        await lease.grant()
        await client.put("worker", "busy", lease=lease)
        await lease.revoke()
        assert await client.get("worker") is None


def count_under_a_lease(client: Client) -> None:
    with client.lease(ttl=300) as lease:
        assert client.cas("worker/state", None, "idle", lease=lease)
        assert client.cas("worker/state", "idle", "busy", lease=lease)
        assert client.incr("worker/jobs", 2, lease=lease) == 2
        assert len(report("lease", "list")["leases"]) == 1
    assert list(client.list("worker/")) == []


async def count_under_an_explicit_lease(endpoints: str) -> None:
    async with AsyncClient(endpoints, timeout=60) as client:
        lease = client.lease(300)
        await lease.grant()
        assert await client.cas("attempts", None, "1", lease=lease)
        assert await client.incr("attempts", lease=lease) == 2
        await lease.revoke()
        assert await client.get("attempts") is None


def wake_an_idle_mirror(client: Client) -> None:
    """During the pause, the node holds the watch and sends progress reports."""
    changed = threading.Event()
    with client.mirror("idle/", on_change=lambda _: changed.set()) as mirror:
        time.sleep(2.5)
        client.put("idle/color", "red")
        assert changed.wait(60)
        assert dict(mirror) == {b"idle/color": b"red"}


# Embedded nodes


class Counters(Machine):
    values: dict[str, int] = {}

    @command
    def add(self, name: str, by: int = 1) -> int:
        self.values[name] = total = self.values.get(name, 0) + by
        return total


async def replicate(directory: Path) -> None:
    with reserved_ports(1) as (port,):
        members = {"a": f"127.0.0.1:{port}"}
        for total in (2, 4):
            async with Node(directory, Counters(), name="a", members=members) as node:
                assert await node.apply(Counters.add, "visits", by=2) == total
                await node.refresh()
                assert (node.machine.values, node.leader) == ({"visits": total}, "a")
                assert (await node.snapshot()).index > 0


class Diary(Machine):
    days: list[tuple[datetime, Json]] = field(default_factory=list)

    @command
    def note(self, at: datetime, data: Json) -> str:
        self.days.append((at, data))
        return str(at.tzinfo)


def use_a_blocking_node(folder: Path, address: str) -> None:
    at = datetime(2027, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))
    with BlockingNode(folder / "n1", Diary(), name="n1", members={"n1": address}) as node:
        assert node.with_timeout(60).apply(Diary.note, at, {"a": [1, None]}) == "Europe/Berlin"


@dataclass
class Route:
    method: str
    path: str

    def __post_init__(self) -> None:
        self.parts = self.path.split("/")
        self._lock, self._log = threading.Lock(), logging.getLogger("routes")

    @cached_property
    def title(self) -> str:
        return f"{self.method} {self.path}"


class Routes(Machine):
    routes: list[Route] = []

    @command
    def add(self, path: str) -> str:
        self.routes.append(Route(HTTPMethod.GET, path))
        return self.routes[-1].title

    @command
    def count(self) -> int:
        return len(self.routes)


def use_inexact_values(folder: Path, address: str) -> None:
    with BlockingNode(folder / "n1", Routes(), name="n1", members={"n1": address}) as node:
        assert node.with_timeout(60).apply(Routes.add, "a/b") == "GET a/b"
        node.snapshot()
    with BlockingNode(folder / "n1", Routes(), name="n1") as node, node.reading() as machine:
        assert [(route.title, route.parts) for route in machine.routes] == [("GET a/b", ["a", "b"])]
        assert machine.count() == 1


# Scripts


def output_of(*words: str, piped: bytes = b"", exit_code: int = 0) -> bytes:
    """Run a command of raftctl that has to exit with this code, and return what it prints."""
    done = subprocess.run([sys.executable, "-P", "-m", "raftctl", *words], input=piped, stdout=subprocess.PIPE)
    assert done.returncode == exit_code, (words, done.returncode, done.stdout)
    return done.stdout


def raftctl(*words: str, exit_code: int = 0) -> bytes:
    """Run a command with the cluster."""
    return output_of(*words, "-e", ADDRESS, "--timeout", "60s", exit_code=exit_code)


def report(*words: str) -> Any:
    return json.loads(raftctl(*words, "-o", "json"))


def records(*words: str) -> list[Any]:
    return [json.loads(line) for line in raftctl(*words, "-o", "jsonl").splitlines()]


def undo_a_deletion(client: Client) -> None:
    written = client.put("one/color", "red")
    client.put("one/color", "green")
    client.delete_prefix("one/")
    _header, item, _end = raftctl("kv", "export", "one/", "--revision", str(written.revision)).splitlines()
    assert json.loads(item)["value"] == "red"
    history = report("kv", "history", "one/color")
    assert [(change["op"], bool(change["ts"])) for change in history["changes"]][-2:] == [
        ("put", True),
        ("delete", True),
    ]
    assert len(records("log", "tail", "--prefix", "one/", "--since", "1h")) == 3
    assert report("kv", "restore", "one/", "--yes")["written"] == 1
    assert [item.value for item in client.list("one/")] == [b"green"]


def undo_two_deletions(client: Client) -> None:
    client.put("two/color", "red")
    client.put("two/shape", "round")
    client.delete("two/color")
    client.delete("two/shape")
    others = report("kv", "restore", "two/", "--dry-run")["other_deletions"]
    assert (others["count"], others["key_count"]) == (1, 1)
    *_, first, last = records("log", "range", "--prefix", "two/")
    undone = report(
        "kv", "restore", "two/", "--deletion", str(first["index"]), "--through", str(last["index"]), "--yes"
    )
    assert undone["written"] == 2
    assert [item.value for item in client.list("two/")] == [b"red", b"round"]


def undo_the_largest_deletion(client: Client) -> None:
    client.put("app/colors/1", "red")
    client.put("app/colors/2", "green")
    client.put("app/shape", "round", ttl=3600)
    client.delete_prefix("app/colors/")
    client.delete("app/shape")
    for since in ("10 minutes ago", "0.25h"):
        assert len(records("log", "range", "--key", "app/shape", "--since", since)) == 2
    undone = report("kv", "restore", "app/", "--yes")
    largest = undone["other_deletions"]["largest"]
    assert (undone["written"], undone["outdated"], largest["key_count"]) == (1, None, 2)
    report("kv", "restore", "app/", "--deletion", str(largest["first_revision"]), "--yes")
    assert [item.value for item in client.list("app/")] == [b"red", b"green", b"round"]


def check_a_backup_in_a_pipe(client: Client) -> None:
    backup = raftctl("snapshot", "save", "/dev/stdout")
    output_of("snapshot", "verify", "/dev/stdin", piped=backup)
    inspected = json.loads(output_of("snapshot", "inspect", "/dev/stdin", "-o", "json", piped=backup))
    assert inspected["keys"] == len(list(client.list()))


def form_a_cluster(stack: ExitStack) -> None:
    """Run the same line for two nodes without data, until `stack` closes."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    ports = stack.enter_context(reserved_ports(2))
    addresses = {f"n{number}": f"127.0.0.1:{port}" for number, port in enumerate(ports, 1)}
    nodes = "".join(f'[[node]]\nname = "{name}"\naddress = "{address}"\n' for name, address in addresses.items())
    (folder / "cluster.toml").write_text(f'[cluster]\nname = "booted"\n{nodes}')
    for name in addresses:
        line = f"run --cluster-file cluster.toml --name {name} --data-dir {name}"
        node = stack.enter_context(subprocess.Popen([sys.executable, "-m", "raftnode", *line.split()], cwd=folder))
        stack.callback(node.terminate)
    endpoints = ",".join(addresses.values())
    output_of("wait", "--health", "healthy", "--voters", "2", "-e", endpoints, "--timeout", "60s")
    with Client(endpoints, timeout=60) as client:
        client.put("first", "write")
        assert [(member.name, member.kind) for member in client.members()] == [("n1", "voter"), ("n2", "voter")]


def look_at_a_member(client: Client) -> None:
    (member,) = client.members()
    shown = report("status", member.name)
    assert shown["schema"] == "raftctl.status.member/1"
    assert (shown["member"]["name"], shown["member"]["role"]) == (member.name, "leader")
    assert isinstance(shown["findings"], list)
    assert {event["node"] for event in shown["events"]} == {member.name}


def list_events_by_level() -> None:
    for level in ("info", "warn"):
        types = {event["type"] for event in records("events", "list", "--level", level)}
        assert ("leader.ready" in types) == (level == "info")


def restore_into(folder: Path, address: str) -> None:
    """Name the cluster file by its directory, and ask the new node where its own log begins."""
    backup = str(folder / "backup.snap")
    raftctl("snapshot", "save", backup)
    cluster_id = f"new@{datetime.now(UTC):%Y%m%dT%H%M%SZ}"
    node_table = f'[[node]]\nid = 1\nname = "n1"\naddress = "{address}"\ndata_dir = "n1"\n'
    (folder / "cluster.toml").write_text(f'[cluster]\nname = "new"\nid = "{cluster_id}"\n{node_table}')
    output_of("snapshot", "restore", backup, "-f", str(folder), "--name", "n1")
    restored = json.loads(output_of("snapshot", "inspect", "--data-dir", str(folder / "n1"), "-o", "json"))
    with subprocess.Popen([sys.executable, "-m", "raftnode", "run", "--data-dir", "n1"], cwd=folder) as node:
        try:
            output_of("wait", "--leader", "-e", address, "--timeout", "60s")
            with Client(address, timeout=60) as client:
                assert [item.value for item in client.list("one/")] == [b"green"]
                assert client.call(GetStatus(0)).status.restored_index == restored["index"]
        finally:
            node.terminate()


def read_the_newest_events(client: Client) -> None:
    for color in ("red", "green", "blue"):
        client.put("events/color", color)
        raftctl("snapshot", "trigger")
    everything = client.call(GetEvents(0))
    newest = client.call(GetEvents(0, newest={"*": 1}))
    assert {event.type for event in newest.events} >= {event.type for event in everything.events}
    assert everything.omitted_until == ""
    assert newest.omitted_until != ""


def read_a_warning(client: Client, folder: Path) -> None:
    export = folder / "keys.jsonl"
    client.put("import/color", "red")
    export.write_bytes(raftctl("kv", "export", "import/"))
    client.delete("import/color")
    with client.lock("import/color"):
        (warning,) = report("kv", "import", str(export))["warnings"]
    assert "import/color" in warning


def measure_a_learners_lag(client: Client) -> None:
    with reserved_ports(1) as (port,):
        raftctl("member", "add", "n2", "--address", f"127.0.0.1:{port}", "--learner", "--no-wait")
        voter, learner = client.members()
        assert voter.lag_bytes is None
        assert learner.lag_bytes > 0
        raftctl("member", "remove", "n2", "--yes")


def write_cluster_file(folder: Path, name: str) -> Path:
    file = folder / "cluster.toml"
    file.write_text(f'[cluster]\nname = "{name}"\n\n[[node]]\nid = 1\nname = "n1"\naddress = "{ADDRESS}"\n')
    return file


def check_the_cluster_of_a_file(folder: Path, name: str) -> None:
    """Only the file gives the address."""
    file = write_cluster_file(folder, name)
    for path in (str(file), str(folder)):
        health = output_of("cluster", "health", path, "--timeout", "60s", "-o", "json")
        assert json.loads(health)["health"] == "healthy"
        output_of("cluster", "verify", path, "--timeout", "60s")
    assert report("cluster", "plan", str(folder), "--dead-after", "10m")["steps"] == []


def notice_the_file_of_another_cluster(folder: Path) -> None:
    file = str(write_cluster_file(folder, "another"))
    output_of("cluster", "health", file, "--timeout", "60s", exit_code=2)
    diagnosis = json.loads(output_of("doctor", "-f", file, "--timeout", "60s", "-o", "json", exit_code=3))
    assert "cluster-file.foreign" in [finding["code"] for finding in diagnosis["findings"]]


def explain_the_id_of_a_context(cluster_id: str) -> None:
    """The context's id also applies to an address from the command line."""
    output_of("context", "set", "prod", "-e", ADDRESS, "--cluster-id", cluster_id)
    explained = json.loads(output_of("config", "explain", "--context", "prod", "-e", ADDRESS, "-o", "json"))
    assert explained["cluster_id"] == cluster_id
    assert "prod" in explained["cluster_id_source"]


def refuse_an_unset_shell_variable(client: Client) -> None:
    """An empty option must not select the current context, which is this cluster."""
    output_of("context", "use", "prod")
    for option in ("--context", "--cluster-id"):
        output_of("kv", "put", "unset/color", "red", option, "", exit_code=2)
    assert client.get("unset/color") is None


def find_this_program() -> None:
    with Client(ADDRESS, timeout=60, program="billing") as client:
        client.put("billing/color", "red")
        found = report("clients")
    assert "programs.py" in [row["program"] for row in found["clients"]]
    (row,) = (row for row in found["clients"] if row["program"] == "billing")
    assert (row["client"], row["via"], row["gateway"]) == (None, "n1", False)
    assert min(row["connections"], row["requests"], row["bytes_in"], row["bytes_out"]) > 0
    assert [server["missing"] for server in found["servers"]] == [None]
    assert raftctl("clients", "n1").decode().split()[:4] == ["CLIENT", "PROGRAM", "HOST", "VIA"]


def name_the_member_to_replace() -> None:
    """An IP address names the only member there."""
    new = ("n2", "--address", "127.0.0.1:9", "--dry-run")
    assert report("member", "replace", ADDRESS.rpartition(":")[0], *new)["replaced"] == {"id": 1, "name": "n1"}
    raftctl("member", "replace", "node1", *new, exit_code=3)
    raftctl("member", "replace", "", *new, exit_code=2)


def develop_with_a_temporary_node(address: str) -> None:
    with subprocess.Popen([sys.executable, "-m", "raftnode", "run", "--dev", "--listen", address]) as node:
        try:
            output_of("wait", "--leader", "-e", address, "--timeout", "60s")
            with Client(address, timeout=60) as client:
                client.put("first", "write")
                assert client.call(GetStatus(0)).status.is_temporary
        finally:
            node.terminate()


def connect_as_raftctl_does() -> None:
    output_of("context", "set", "saved", "-e", ADDRESS)
    program = "from raftnode.client import Client; Client.from_environment().put('from', 'the environment')"
    script = 'eval "$("$0" -P -m raftctl context show saved --export)" && "$0" -P -c "$1"'
    subprocess.run(["sh", "-c", script, sys.executable, program], check=True)
    assert raftctl("kv", "get", "from") == b"the environment\n"


def read_in_a_transaction(client: Client) -> None:
    before = client.put("compared", "1").revision
    client.txn([Value("compared", "1")], [Get("compared")])
    assert client.put("compared", "2").revision == before + 1


def restore_a_local_copy(folder: Path, address: str) -> None:
    """The copy has TLS, a client with two kinds of prefix, and a revoked one."""
    backup, copy = str(folder / "backup.snap"), str(folder / "copy")
    raftctl("snapshot", "save", backup)
    output_of(
        "cluster", "init", copy, "--restore", backup, "--tls", "--nodes", "1", "--base-port", address.split(":")[1]
    )
    output_of("tls", "client", "app", "--read", "compared", "--write", "app/", "-f", copy)
    try:
        output_of("cluster", "up", copy, "--timeout", "60s")
        output_of("cluster", "restart", copy, "--yes", "--timeout", "60s")
        app = ("-e", address, "--credentials", f"{copy}/pki/app", "--timeout", "60s")
        assert output_of("kv", "get", "compared", *app) == b"2\n"
        output_of("kv", "put", "compared", "3", *app, exit_code=9)
        output_of("tls", "revoke", "app", "-f", copy, "--timeout", "60s")
        output_of("kv", "get", "compared", *app, exit_code=9)
    finally:
        output_of("cluster", "down", copy)


def main(stack: ExitStack) -> None:
    def folder() -> Path:
        return Path(stack.enter_context(tempfile.TemporaryDirectory()))

    def address() -> str:
        (port,) = stack.enter_context(reserved_ports(1))
        return f"127.0.0.1:{port}"

    os.environ["RAFTCTL_CONFIG"] = str(folder() / "contexts.toml")
    use_the_core()
    keep_a_log(folder() / "wal")
    check_a_certificate(folder())

    client = stack.enter_context(Client(ADDRESS, timeout=timedelta(seconds=60)))
    status = client.call(GetStatus(0, wait_ms=30_000)).status
    assert (status.leader_id, status.is_behind, status.dialing, status.tasks) == (1, False, (), ())
    use_keys(client)
    asyncio.run(use_from_a_loop(ADDRESS))
    use_transactions(client)
    asyncio.run(use_a_lock(ADDRESS))
    use_a_ttl(client)
    use_locks(client)
    use_a_lease(client)
    asyncio.run(use_an_explicit_lease(ADDRESS))
    count_under_a_lease(client)
    asyncio.run(count_under_an_explicit_lease(ADDRESS))
    wake_an_idle_mirror(client)

    check_machine(Counters, runs=2, processes=False)
    asyncio.run(replicate(folder() / "a"))
    use_a_blocking_node(folder(), address())
    use_inexact_values(folder(), address())

    undo_a_deletion(client)
    undo_two_deletions(client)
    undo_the_largest_deletion(client)
    check_a_backup_in_a_pipe(client)
    look_at_a_member(client)
    list_events_by_level()
    restore_into(folder(), address())
    read_the_newest_events(client)
    read_a_warning(client, folder())
    assert report("tls", "status")["gateways"] == []
    check_the_cluster_of_a_file(folder(), status.cluster_name)
    notice_the_file_of_another_cluster(folder())
    find_this_program()
    name_the_member_to_replace()
    measure_a_learners_lag(client)
    develop_with_a_temporary_node(address())
    form_a_cluster(stack)
    explain_the_id_of_a_context(status.cluster_id)
    refuse_an_unset_shell_variable(client)
    connect_as_raftctl_does()
    read_in_a_transaction(client)
    restore_a_local_copy(folder(), address())


if __name__ == "__main__":
    with ExitStack() as resources:
        main(resources)
