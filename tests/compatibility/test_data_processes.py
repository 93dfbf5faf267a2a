"""What an earlier release stored is opened, shown and continued by this version: directories, backups and exports."""

import asyncio
import contextlib
import io
import json
import os
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import tomli_w

from raftctl.main import run
from raftnode import __version__
from raftnode.client import Client
from raftnode.client.deadline import Deadline
from raftnode.embedded import Node
from raftnode.storage.data_dir import origin_of, read_identity
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.revocation_file import read_revocations
from raftnode.testing.cluster import running_node
from raftnode.wire.client import ChangeMembers, GetStatus, MemberAction, MemberOperation
from tests.compatibility.gateway import ALL_KEYS, call, contents, running_gateway
from tests.compatibility.inventory import Inventory, state_of
from tests.compatibility.stored import find, unpack
from tests.deployment.loopback import Loopback
from tests.support.forks.client import start_module
from tests.support.processes import free_ports, hold_port, python_module

STORES, EMBEDDED, GATEWAYS, DEPLOYMENTS = map(find, ("*/data", "*/embedded", "*/gateway", "*/deployment"))
PASTS, BOOTED, DRILLS, JOINED = map(find, ("*/past", "*/boot", "*/drill", "*/joined"))
ACCESS = find("*/access")
RECORDS = [name.removesuffix("/n1/tls/deployment.json") for name in find("*/deployment/n1/tls/deployment.json")]
"""The deployments whose machines hold the record."""
SPARE_RECORDS = [name.removesuffix("/backups") for name in find("*/deployment/backups")]
"""The deployments whose machines hold it beside the backups too."""
TIMED_CHANGES = [name for name in PASTS if name != "0.5.0/past"]
"""The pasts with changes of the members."""


@pytest.fixture(params=STORES)
def old(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A release's data directory, and beside it what that release printed about it."""
    return unpack(request.param, tmp_path_factory.mktemp("old"))


@pytest.fixture
def backup(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A release's snapshot or export, among the other files of its folder."""
    folder, _, file = request.param.rpartition("/")
    return unpack(folder, tmp_path_factory.mktemp("old")) / file


@pytest.fixture
def copy(old: Path, tmp_path: Path) -> Path:
    """Return a folder with a copy of the directory, under the name that the release printed."""
    shutil.copytree(old / "n1", tmp_path / "n1")
    return tmp_path


def raftctl(folder: Path, *arguments: str) -> str:
    """Run raftctl in a folder and return what it prints. It must succeed."""
    with (
        io.TextIOWrapper(io.BytesIO(), encoding="utf-8") as out,
        contextlib.redirect_stdout(out),
        contextlib.chdir(folder),
    ):
        assert run(arguments) == 0
        out.seek(0)
        return out.read()


def keys_in(export: str) -> list[dict[str, Any]]:
    """Return the keys of a `kv export`, with their values and times to live."""
    return lines(export)[1:-1]


def lines(text: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in text.splitlines()]


@pytest.mark.parametrize(
    "old", STORES + EMBEDDED + GATEWAYS + PASTS + BOOTED + DEPLOYMENTS + ACCESS + DRILLS + JOINED, indirect=True
)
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


def hold_when_free(address: str) -> None:
    """Reserve an address, or skip the test. A connection of another file may keep it in TIME_WAIT for a minute."""
    deadline = Deadline(75)
    while True:
        try:
            return hold_port(int(address.rpartition(":")[2]))
        except OSError as error:
            if not deadline.pause():
                pytest.skip(f"another program has {address}: {error}")


def hold_addresses(old: Path) -> None:
    """Reserve the members' old addresses, because the node and raftctl dial them: another program could be there.

    They stay reserved until this file ends. Otherwise the next test with the same addresses would wait for TIME_WAIT.
    """
    members = json.loads((old / "inspect.json").read_text())["configuration"]
    for member in (*members["voters"], *members["learners"], *members["observers"]):
        hold_when_free(member["address"])


@contextlib.contextmanager
def running(folder: Path, address: str) -> Iterator[None]:
    """Run a node on the directory n1 in this folder. It must listen at this address."""
    with start_module("raftnode", "run", "--data-dir", str(folder / "n1"), log=folder / "n1.log") as node:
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
    hold_addresses(old)
    with running(copy, address):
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


@pytest.mark.parametrize("backup", find("*/data/keys.jsonl"), indirect=True)
def test_an_export_is_imported_whole(backup: Path, tmp_path: Path) -> None:
    with running_node(tmp_path) as address:
        raftctl(tmp_path, "kv", "import", str(backup), "-e", address)
        assert keys_in(raftctl(tmp_path, "kv", "export", "-e", address)) == keys_in(backup.read_text())


def restore(backup: Path, folder: Path, name: str = "embedded") -> str:
    """Make the directory n1 of a new cluster in this folder. Return the node's address."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    cluster = {"name": name, "id": f"new@{datetime.now(UTC):%Y%m%dT%H%M%SZ}"}
    node = {"id": 1, "name": "n1", "address": address, "data_dir": "n1"}
    (folder / "new.toml").write_text(tomli_w.dumps({"cluster": cluster, "node": [node]}))
    raftctl(folder, "snapshot", "restore", str(backup), "-f", "new.toml", "--name", "n1")
    return address


@pytest.mark.parametrize("backup", find("*/data/*.snap"), indirect=True)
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


@pytest.mark.parametrize("old", GATEWAYS, indirect=True)
def test_a_gateway_goes_on_with_the_leases_in_the_snapshot_and_the_log(old: Path, address: str) -> None:
    use_leases(address, old / "state.json")


@pytest.mark.parametrize("old", GATEWAYS, indirect=True)
def test_a_backup_has_the_leases_of_a_gateway(old: Path, tmp_path: Path) -> None:
    address = restore(old / "backup.snap", tmp_path)
    with running(tmp_path, address):
        use_leases(address, old / "backup.json")


@pytest.fixture
def own_address(old: Path, copy: Path) -> Iterator[str]:
    """Run a node on the copy at its recorded address, because raftctl fetches the past from a member's address."""
    address = json.loads((old / "inspect.json").read_text())["configuration"]["voters"][0]["address"]
    hold_addresses(old)
    with running(copy, address):
        yield address


def moments_of(old: Path) -> dict[int, list[dict[str, Any]]]:
    """Return the keys that the release had at some revisions, oldest first."""
    revisions = sorted(int(file.stem) for file in old.glob("moments/*"))
    return {revision: keys_in((old / f"moments/{revision}.jsonl").read_text()) for revision in revisions}


@pytest.mark.parametrize("old", PASTS, indirect=True)
def test_each_moment_of_a_retained_past_is_read_by_revision_and_by_time(
    old: Path, copy: Path, own_address: str
) -> None:
    """Afterwards the node still has the old snapshots and segments."""
    times = {entry["index"]: entry.get("ts") for entry in lines((old / "export.jsonl").read_text())[1:-1]}
    for revision, keys in moments_of(old).items():
        assert keys_in(raftctl(copy, "kv", "export", "--revision", str(revision), "-e", own_address)) == keys
        raftctl(copy, "snapshot", "save", f"{revision}.snap", "--at", times[revision], "-e", own_address)
        assert keys_in(raftctl(copy, "kv", "export", "--snapshot", f"{revision}.snap")) == keys
    for pattern in ("n1/snapshots/*.snap", "n1/wal/*.wal"):
        assert {file.name for file in old.glob(pattern)} <= {file.name for file in copy.glob(pattern)}


@pytest.mark.parametrize("old", PASTS, indirect=True)
def test_a_deletion_in_a_retained_past_has_its_author_and_is_undone(old: Path, copy: Path, own_address: str) -> None:
    """The key that a gateway's client wrote after the deletion keeps its value."""
    known = json.loads((old / "restore.json").read_text())
    # The search ends at the last entry, and this start has added some.
    known.pop("searched", None)
    undo = ("kv", "restore", "app/colors/", "-o", "json", "-e", own_address)
    assert json.loads(raftctl(copy, *undo, "--dry-run")).items() >= known.items()
    written = lines(raftctl(copy, "log", "tail", "--by", "billing", "-o", "jsonl", "-e", own_address))
    assert [(entry["by"], entry["client"]) for entry in written[-2:]] == [("billing", None), ("n1-gateway", "billing")]

    raftctl(copy, *undo, "--yes")
    _, before_deletion, _, last = moments_of(old).values()
    expected = {item.get("key") or item["key_b64"]: item for item in before_deletion + last}
    restored = keys_in(raftctl(copy, "kv", "export", "-e", own_address))
    assert {item.get("key") or item["key_b64"]: item for item in restored} == expected


@pytest.mark.parametrize("old", TIMED_CHANGES, indirect=True)
def test_a_change_of_members_has_its_author_and_its_time(old: Path, copy: Path) -> None:
    known = [entry for entry in lines((old / "export.jsonl").read_text()) if entry.get("kind") == "configuration"]
    chosen = ("--where", "kind=config", "--by", "admin", "--since", known[0]["ts"])
    found = lines(raftctl(copy, "log", "range", *chosen, "-o", "jsonl", "--data-dir", "n1"))
    assert [(entry["index"], entry["ts"]) for entry in found] == [(entry["index"], entry["ts"]) for entry in known]


@contextlib.contextmanager
def booted(folder: Path, name: str) -> Iterator[None]:
    """Run a node of the cluster file in this folder from the boot line."""
    line = ["run", "--cluster-file", str(folder / "cluster.toml"), "--name", name, "--data-dir", str(folder / name)]
    with subprocess.Popen(python_module("raftnode", *line), stdin=subprocess.DEVNULL) as node:
        try:
            yield
        finally:
            node.terminate()
    assert node.returncode == 0


@pytest.mark.parametrize("old", BOOTED, indirect=True)
def test_a_new_cluster_still_awaits_its_voter_and_remembers_a_demotion(old: Path, tmp_path: Path) -> None:
    """n3 finishes its join, which allows the first write. n2 stays a learner, although its file lists it as a voter."""
    shutil.copytree(old, tmp_path, dirs_exist_ok=True)
    # The archives up to 0.9.0 lack empty directories.
    for name in ("n2", "n3"):
        (tmp_path / name / "snapshots").mkdir(exist_ok=True)
    address = read_identity(old / "n1").address
    hold_addresses(old)
    with booted(tmp_path, "n1"), booted(tmp_path, "n2"), Client(address, timeout=60) as client:
        raftctl(tmp_path, "wait", "--up", "n2", "--timeout", "60s", "-e", address)
        assert client.call(GetStatus(0)).status.awaited_voters == ("n3",)
        own_request = MemberOperation(MemberAction.PROMOTE, read_identity(old / "n2").node_id, unless_demoted=True)
        assert not client.call(ChangeMembers(0, [own_request])).changed
        with booted(tmp_path, "n3"):
            client.put("first", "write")
            assert {m.name: m.kind for m in client.members()} == {"n1": "voter", "n2": "learner", "n3": "voter"}
            deadline = Deadline(60)
            while read_identity(tmp_path / "n3").wants_vote:
                assert deadline.pause(), "n3 has not recorded its vote"


@pytest.mark.parametrize("old", JOINED, indirect=True)
def test_a_node_that_has_joined_a_restored_cluster_knows_the_index_of_the_restore(old: Path, tmp_path: Path) -> None:
    shutil.copytree(old, tmp_path, dirs_exist_ok=True)
    restored_index = int(origin_of(read_identity(old / "n1").instance_id).partition("-")[0])
    address = read_identity(old / "n1").address
    hold_addresses(old)
    with booted(tmp_path, "n1"), booted(tmp_path, "n2"):
        raftctl(tmp_path, "wait", "--up", "n2", "--timeout", "60s", "-e", address)
        with Client(address, timeout=60) as client:
            assert [status.restored_index for status in client.status()] == [restored_index] * 2


async def go_on(node: Node[Inventory], state: Path) -> None:
    """Check that an embedded node starts with this state, and runs commands on it."""
    expected = json.loads(state.read_text())
    async with node:
        await node.refresh()
        assert state_of(node.machine) == expected
        assert await node.apply(Inventory.upgrade) == 2
        assert await node.apply(Inventory.sell, "item 3") == expected["sold"] + 1


@pytest.mark.parametrize("old", EMBEDDED, indirect=True)
def test_an_embedded_node_goes_on_with_what_it_had(old: Path, copy: Path) -> None:
    settings = {"node": {"listen": f"127.0.0.1:{free_ports(1)[0]}"}}
    hold_addresses(old)
    asyncio.run(go_on(Node(copy / "n1", Inventory(), name="n1", settings=settings), old / "state.json"))


@pytest.mark.parametrize("backup", find("*/embedded/*.snap"), indirect=True)
def test_a_backup_of_an_embedded_node_is_restored(backup: Path, tmp_path: Path) -> None:
    restore(backup, tmp_path)
    asyncio.run(go_on(Node(tmp_path / "n1", Inventory(), name="n1"), backup.with_suffix(".json")))


@pytest.fixture
def deployed(old: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a copy of the operator's directory, beside the node's. ssh reaches no machine."""
    shutil.copytree(old, tmp_path, dirs_exist_ok=True)
    (tmp_path / "ssh").write_text("#!/bin/sh\nexit 255\n")
    # The archives do not keep the modes of keys and their directories.
    for path in tmp_path.rglob("*"):
        path.chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "contexts.toml"))
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(tmp_path / "prod" / "pki" / "admin"))
    return tmp_path / "prod"


@pytest.mark.parametrize("old", DEPLOYMENTS, indirect=True)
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


def shared_in(data_dir: Path) -> tuple[str, ...]:
    return read_revocations(RealFilesystem(), str(data_dir)).revocations


@pytest.mark.parametrize("old", ["0.13.0/deployment"], indirect=True)
def test_status_says_how_to_share_the_revocations_of_a_cluster_that_had_no_list(
    old: Path, deployed: Path, capsys
) -> None:
    """That cluster has skipped 0.14.0."""
    address = json.loads((old / "inspect.json").read_text())["configuration"]["voters"][0]["address"]
    hold_addresses(old)
    with running(deployed.parent, address):
        raftctl(deployed, "status", "-e", address)
        raftctl(deployed, *shlex.split(capsys.readouterr().err.rpartition("raftctl ")[2]))
        raftctl(deployed, "status", "-e", address)
        assert "tls revoke" not in capsys.readouterr().err
    assert shared_in(deployed.parent / "n1") == ("name:intern",)


@pytest.mark.parametrize("old", ACCESS, indirect=True)
@pytest.mark.parametrize("is_restored", [False, True], ids=["directory", "backup"])
def test_credentials_keep_both_kinds_of_prefix_and_the_shared_revocations(
    old: Path, deployed: Path, is_restored: bool
) -> None:
    """shop and intern have certificates, and ci and script have tokens. The node's access.toml revokes nothing."""
    folder = deployed.parent
    if is_restored:
        (folder / "n1").rename(folder / "former")
        address = restore(old / "backup.snap", folder, name="prod")
        (folder / "former" / "tls").rename(folder / "n1" / "tls")
    else:
        address = read_identity(old / "n1").address
        hold_addresses(old)

    def codes(client: str) -> list[int]:
        lines = ("get config/color", "put config/color red", "put orders/1 paid", "get other")
        options = ("-e", address, "--credentials", f"{deployed}/pki/{client}", "--timeout=60s")
        return [run(["kv", *line.split(), *options]) for line in lines]

    with running(folder, address):
        assert list(map(codes, ("shop", "ci"))) == [[0, 9, 0, 9]] * 2
        assert list(map(codes, ("intern", "script"))) == [[9, 9, 9, 9]] * 2


@pytest.mark.parametrize("old", DEPLOYMENTS, indirect=True)
def test_deploy_reads_the_directory_and_misses_only_the_machine(old: Path, deployed: Path) -> None:
    """A file that it cannot read gives the exit code 2."""
    hold_addresses(old)
    assert run(["deploy", str(deployed / "cluster.toml"), "--dry-run"]) == 4


@pytest.fixture
def site(
    old: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[Loopback]:
    """Return a machine that runs the recorded node. The operator's directory is prod/ in the working directory."""
    monkeypatch.chdir(tmp_path)
    state = json.loads((old / "prod" / "deployed" / "state.json").read_text())
    site = Loopback(int(state["members"][0]["address"].rpartition(":")[2]), monkeypatch, capsys)
    for source, target in ((old / "prod", Path("prod")), (old / "n1", site.data(1))):
        shutil.copytree(source, target)
        # The archives do not keep the modes of keys and their directories.
        for path in (target, *target.rglob("*")):
            path.chmod(0o700)
    if (old / "backups").exists():
        shutil.copytree(old / "backups", site.root(1) / "var/lib/raftnode-backups")
    (site.root(1) / "etc/raftnode").mkdir(parents=True)
    shutil.copy("prod/cluster.toml", site.root(1) / "etc/raftnode")
    package = state["package"] if Path(state["package"]).exists() else site.package(state["package"])
    subprocess.run([f"{package}/install.sh"], env=os.environ | {"RAFT_ROOT": str(site.root(1))}, check=True)
    hold_addresses(old)
    try:
        site.systemctl(1, "enable")
        site.systemctl(1, "start")
        site.raftctl(f"wait --leader --timeout 30s -e 127.0.0.1:{site.port} --credentials prod/pki/admin")
        yield site
    finally:
        site.power_off(1)


def stamp_in(directory: Path) -> dict[str, Any]:
    """Return the lineage, the serial and the ancestors of an operator's directory."""
    stamp: dict[str, Any] = json.loads((directory / "deployed" / "state.json").read_text())["stamp"]
    return stamp


def upgrade(site: Loopback) -> None:
    """Take the steps that work from any release."""
    site.install_python(1)
    site.deploy("--retire --yes")
    site.deploy(f"--restart --upgrade --package {site.package(f'{__version__}+1')}")


@pytest.mark.parametrize("old", RECORDS, indirect=True)
def test_deploy_continues_the_record_on_a_machine(old: Path, site: Loopback) -> None:
    """After the upgrade, nothing is left to do, and the data is there. A change gets a serial."""
    before = stamp_in(old / "prod")
    upgrade(site)
    process, upgraded = site.process(1), stamp_in(Path("prod"))
    assert (site.deploy()["steps"], stamp_in(Path("prod"))) == ([], upgraded)
    assert site.raftctl("kv get billing/1")["value"] == "paid"
    assert shared_in(site.data(1)) == ("name:intern",)
    site.raftctl("tls revoke billing -f prod/cluster.toml")
    site.deploy()
    stamp = stamp_in(Path("prod"))
    assert stamp["lineage"] == before["lineage"]
    assert [stamp["ancestors"][each["id"]] for each in (before, upgraded)] == [before["serial"], upgraded["serial"]]
    assert json.loads((site.data(1) / "tls" / "deployment.json").read_text())["state"]["stamp"] == stamp
    assert site.process(1) == process


@pytest.mark.parametrize("old", RECORDS, indirect=True)
def test_the_record_on_a_machine_refuses_a_stale_directory_and_refreshes_it(old: Path, site: Loopback) -> None:
    shutil.copy(old / "stale-state.json", "prod/deployed/state.json")
    files = [file.relative_to(old) for pattern in ("*.toml", "pki/issued/*") for file in (old / "prod").glob(pattern)]
    for file in files:
        if file.name != "cluster.toml":
            file.unlink()
    refusal = site.deploy(code=8)
    assert refusal["code"] == "E_STALE"
    assert stamp_in(old / "prod")["at"] in refusal["why"]
    site.follow(refusal["next"])
    assert stamp_in(Path("prod")) == stamp_in(old / "prod")
    assert [file.read_bytes() for file in files] == [(old / file).read_bytes() for file in files]


@pytest.mark.parametrize("old", SPARE_RECORDS, indirect=True)
def test_the_record_beside_the_backups_refreshes_a_stale_directory_after_a_wipe(old: Path, site: Loopback) -> None:
    site.raftctl(f"snapshot save backup.snap -e 127.0.0.1:{site.port} --credentials prod/pki/admin")
    site.systemctl(1, "stop")
    shutil.rmtree(site.data(1))
    shutil.copy(old / "stale-state.json", "prod/deployed/state.json")
    refusal = site.deploy("--restore backup.snap --yes", code=8)
    assert refusal["code"] == "E_STALE"
    site.follow(refusal["next"])
    assert stamp_in(Path("prod")) == stamp_in(old / "prod")


@pytest.mark.parametrize("old", DRILLS, indirect=True)
def test_a_restored_cluster_keeps_its_folder_at_the_remote(old: Path, site: Loopback) -> None:
    """The folder is in the operator's state, and in the machine's record."""
    folder = json.loads((old / "prod" / "deployed" / "state.json").read_text())["backup_folder"]
    upgrade(site)
    job = json.loads((site.root(1) / "etc/raftnode-backup/job.json").read_text())
    assert job["remote"] == f"offsite:raft/{folder}"
    assert site.deploy("--list-backups")["remote_folder"] == folder
    assert json.loads((site.data(1) / "tls" / "deployment.json").read_text())["state"]["backup_folder"] == folder
