"""What an earlier release stored is opened, shown and continued by this version: directories, backups and exports."""

import asyncio
import contextlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import tomli_w

from raftctl.main import run
from raftnode.client import Client
from raftnode.embedded import Node
from raftnode.testing.cluster import running_node
from raftnode.testing.nodes import reserve_port
from tests.compatibility.gateway import ALL_KEYS, call, contents, running_gateway
from tests.compatibility.inventory import Inventory, state_of
from tests.compatibility.releases import HERE
from tests.support.processes import free_ports, python_module

STORES, EMBEDDED = sorted(HERE.glob("*/data")), sorted(HERE.glob("*/embedded"))
GATEWAYS, DEPLOYMENTS = sorted(HERE.glob("*/gateway")), sorted(HERE.glob("*/deployment"))


def name_of(path: Path) -> str:
    return str(path.relative_to(HERE))


@pytest.fixture(params=STORES, ids=name_of)
def old(request: pytest.FixtureRequest) -> Path:
    """A release's data directory, and beside it what that release printed about it."""
    path: Path = request.param
    return path


@pytest.fixture
def copy(old: Path, tmp_path: Path) -> Path:
    """Return a folder with a copy of the directory, under the name that the release printed."""
    shutil.copytree(old / "n1", tmp_path / "n1")
    return tmp_path


def raftctl(folder: Path, *arguments: str) -> str:
    """Run raftctl in a folder and return what it prints. It must succeed."""
    environment = os.environ | {"PYTHONPATH": str(HERE.parents[1])}
    command = python_module("raftctl", *arguments)
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, env=environment, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


def keys_in(export: str) -> list[dict[str, Any]]:
    """Return the keys of a `kv export`, with their values and times to live."""
    return lines(export)[1:-1]


def lines(text: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in text.splitlines()]


@pytest.mark.parametrize("old", STORES + EMBEDDED + GATEWAYS + DEPLOYMENTS, ids=name_of)
def test_a_directory_is_read_as_its_release_read_it(old: Path, copy: Path) -> None:
    """Identity, hard state, every entry, the snapshot and the events: every field that was printed, in its order."""
    entries = lines((old / "export.jsonl").read_text())[0]
    commands = {
        "export.jsonl": ("log", "export", str(entries["first"]), str(entries["last"])),
        "verify.json": ("log", "verify", "-o", "json"),
        "inspect.json": ("snapshot", "inspect", "-o", "json"),
        "events.json": ("events", "list", "-o", "json"),
    }
    # 0.1.0 kept its events in memory only.
    for file in commands.keys() & {path.name for path in old.iterdir()}:
        now, then = lines(raftctl(copy, *commands[file], "--data-dir", "n1")), lines((old / file).read_text())
        for line, known in zip(now, then, strict=True):
            assert [(name, value) for name, value in line.items() if name in known] == list(known.items())


@contextlib.contextmanager
def held_addresses(old: Path) -> Iterator[None]:
    """Reserve the members' old addresses, because the node and raftctl dial them: another program could be there."""
    members = json.loads((old / "inspect.json").read_text())["configuration"]
    with contextlib.ExitStack() as held:
        for member in (*members["voters"], *members["observers"]):
            try:
                held.enter_context(reserve_port(int(member["address"].rpartition(":")[2])))
            except OSError as error:
                pytest.skip(f"another program has {member['address']}: {error}")
        yield


@contextlib.contextmanager
def running(folder: Path, address: str) -> Iterator[None]:
    """Run a node on the directory n1 in this folder. It must listen at this address."""
    command = [sys.executable, "-m", "raftnode.main", "run", "--data-dir", str(folder / "n1")]
    with (folder / "n1.log").open("wb") as log, subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=log) as node:
        try:
            raftctl(folder, "wait", "--leader", "--timeout", "30s", "-e", address)
            yield
        finally:
            node.terminate()
    assert node.returncode == 0, (folder / "n1.log").read_text()


@contextlib.contextmanager
def running_copy(old: Path, copy: Path) -> Iterator[str]:
    """Run a node on the copy; return where it listens."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with (copy / "n1" / "node.toml").open("a") as settings:
        settings.write(f'\n[node]\nlisten = "{address}"\n')
    with held_addresses(old), running(copy, address):
        yield address


@pytest.fixture
def address(old: Path, copy: Path) -> Iterator[str]:
    with running_copy(old, copy) as address:
        yield address


def test_a_node_goes_on_with_what_it_had(old: Path, copy: Path, address: str) -> None:
    """Every key with its revisions, then new writes on top, and the observer is still a member."""
    assert raftctl(copy, "kv", "list", "-o", "json", "-e", address) == (old / "keys.json").read_text()
    if (old / "keys.jsonl").exists():
        assert keys_in(raftctl(copy, "kv", "export", "-e", address)) == keys_in((old / "keys.jsonl").read_text())
    with Client(address) as client:
        assert client.incr("visits") == 7
        assert client.cas("lock", "me", "you")
        assert [(m.name, m.kind) for m in client.members()] == [("n1", "voter"), ("obs", "observer")]
    before = json.loads((old / "verify.json").read_text())
    record = json.loads(raftctl(copy, "log", "verify", "--data-dir", "n1", "-o", "json"))
    assert (record["ok"], record["boots"]) == (True, before["boots"] + 1)
    assert record["log"]["first_index"] == before["log"]["first_index"]


@pytest.mark.parametrize("export", sorted(HERE.glob("*/data/keys.jsonl")), ids=name_of)
def test_an_export_is_imported_whole(export: Path, tmp_path: Path) -> None:
    with running_node(tmp_path) as address:
        raftctl(tmp_path, "kv", "import", str(export), "-e", address)
        assert keys_in(raftctl(tmp_path, "kv", "export", "-e", address)) == keys_in(export.read_text())


def restore(backup: Path, folder: Path) -> str:
    """Make the directory n1 of a new cluster in this folder. Return the node's address."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    cluster = {"name": "embedded", "id": f"new@{datetime.now(UTC):%Y%m%dT%H%M%SZ}"}
    node = {"id": 1, "name": "n1", "address": address, "data_dir": "n1"}
    (folder / "new.toml").write_text(tomli_w.dumps({"cluster": cluster, "node": [node]}))
    raftctl(folder, "snapshot", "restore", str(backup), "-f", "new.toml", "--name", "n1")
    return address


@pytest.mark.parametrize("backup", sorted(HERE.glob("*/data/*.snap")), ids=name_of)
def test_a_backup_has_all_keys_as_a_file_and_after_a_restore(backup: Path, tmp_path: Path) -> None:
    keys = keys_in(backup.with_suffix(".jsonl").read_text())
    assert keys_in(raftctl(tmp_path, "kv", "export", "--snapshot", str(backup))) == keys
    address = restore(backup, tmp_path)
    with running(tmp_path, address):
        assert keys_in(raftctl(tmp_path, "kv", "export", "-e", address)) == keys
        gap = raftctl(tmp_path, "kv", "watch", "--once", "--after", str(2**40), "-o", "jsonl", "-e", address)
        assert json.loads(gap.splitlines()[0])["schema"] == "raftctl.gap/1"


def use_leases(node: str, state: Path) -> None:
    """Check that a gateway has these keys and leases, renews each lease, and ends exactly its keys with it."""
    expected, gateway = json.loads(state.read_text()), f"127.0.0.1:{free_ports(1)[0]}"
    with running_gateway(node, gateway):
        assert contents(gateway) == expected
        left = expected["kvs"]
        for lease, (ttl, keys) in expected["leases"].items():
            assert call(gateway, "lease/keepalive", ID=lease)["result"]["TTL"] == ttl
            call(gateway, "lease/revoke", ID=lease)
            left = [item for item in left if item["key"] not in keys]
            assert call(gateway, "kv/range", **ALL_KEYS)["kvs"] == left
        assert left != expected["kvs"]


@pytest.mark.parametrize("old", GATEWAYS, ids=name_of)
def test_a_gateway_goes_on_with_the_leases_in_the_snapshot_and_the_log(old: Path, address: str) -> None:
    use_leases(address, old / "state.json")


@pytest.mark.parametrize("old", GATEWAYS, ids=name_of)
def test_a_backup_has_the_leases_of_a_gateway(old: Path, tmp_path: Path) -> None:
    address = restore(old / "backup.snap", tmp_path)
    with running(tmp_path, address):
        use_leases(address, old / "backup.json")


async def go_on(node: Node[Inventory], state: Path) -> None:
    """Check that an embedded node starts with this state, and runs commands on it."""
    expected = json.loads(state.read_text())
    async with node:
        await node.refresh()
        assert state_of(node.machine) == expected
        assert await node.apply(Inventory.upgrade) == 2
        assert await node.apply(Inventory.sell, "item 3") == expected["sold"] + 1


@pytest.mark.parametrize("old", EMBEDDED, ids=name_of)
def test_an_embedded_node_goes_on_with_what_it_had(old: Path, copy: Path) -> None:
    settings = {"node": {"listen": f"127.0.0.1:{free_ports(1)[0]}"}}
    with held_addresses(old):
        asyncio.run(go_on(Node(copy / "n1", Inventory(), name="n1", settings=settings), old / "state.json"))


@pytest.mark.parametrize("backup", sorted(HERE.glob("*/embedded/*.snap")), ids=name_of)
def test_a_backup_of_an_embedded_node_is_restored(backup: Path, tmp_path: Path) -> None:
    restore(backup, tmp_path)
    asyncio.run(go_on(Node(tmp_path / "n1", Inventory(), name="n1"), backup.with_suffix(".json")))


@pytest.fixture
def deployed(old: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a copy of the operator's directory, beside the node's. ssh reaches no machine."""
    shutil.copytree(old, tmp_path, dirs_exist_ok=True)
    (tmp_path / "ssh").write_text("#!/bin/sh\nexit 255\n")
    # Git does not keep the modes of keys and their directories.
    for path in tmp_path.rglob("*"):
        path.chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "contexts.toml"))
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(tmp_path / "prod" / "pki" / "admin"))
    return tmp_path / "prod"


@pytest.mark.parametrize("old", DEPLOYMENTS, ids=name_of)
def test_a_deployment_keeps_its_ca_its_clients_and_its_revocations(old: Path, deployed: Path) -> None:
    raftctl(deployed, "tls", "client", "new", "--role", "reader")
    raftctl(deployed, "tls", "renew", "billing", "--days", "1")
    with running_copy(old, deployed.parent) as address:

        def get(client: str, key: str) -> int:
            return run(["kv", "get", key, "-e", address, "--credentials", f"{deployed}/pki/{client}", "--timeout=60s"])

        assert raftctl(deployed, "kv", "get", "billing/1", "-e", address) == "paid\n"
        assert [get(client, "billing/1") for client in ("new", "billing", "intern")] == [0, 0, 9]
        assert get("billing", "other") == 9
    assert (deployed / "pki" / "access.toml").read_text() == (old / "n1" / "tls" / "access.toml").read_text()


@pytest.mark.parametrize("old", DEPLOYMENTS, ids=name_of)
def test_deploy_reads_the_directory_and_misses_only_the_machine(old: Path, deployed: Path) -> None:
    """A file that it cannot read gives the exit code 2."""
    with held_addresses(old):
        assert run(["deploy", str(deployed / "cluster.toml"), "--dry-run"]) == 4
