"""Write data with the imported release, and keep what its raftctl prints about it: python record_data.py FOLDER

record.py runs this with the release's Python. FOLDER/data gets a key-value store, FOLDER/gateway a store with etcd
leases, FOLDER/past a store with a retained past, FOLDER/embedded an embedded node, FOLDER/boot a cluster that the boot
line has formed, FOLDER/deployment a deployment, FOLDER/access one with tokens and shared revocations, FOLDER/drill a
restored one, and FOLDER/joined a restored cluster that a node has joined. README.md lists the files.
"""

import asyncio
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, chdir, contextmanager, suppress
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from unittest.mock import patch
from zoneinfo import ZoneInfo

import tomli_w
from gateway import call, contents, running_gateway, tls_of
from inventory import Inventory, InventoryV1, Item, state_of
from record_deployment import record_access, record_deployment, record_drill

from raftnode.client import Absent, Client, Delete, Increment, Put
from raftnode.embedded import Node
from raftnode.storage.data_dir import read_identity

PORT = 17031
"""Below the ports that the system chooses, so that the tests of the data find it free."""
ADDRESS, OBSERVER = f"127.0.0.1:{PORT}", f"127.0.0.1:{PORT + 1}"
GATEWAY = f"127.0.0.1:{PORT + 2}"
BERLIN = ZoneInfo("Europe/Berlin")
SETTINGS = {"storage": {"segment_bytes": "64KiB"}, "snapshot": {"trailing_entries": 8}}
RETAINING = SETTINGS | {"snapshot": {"trailing_entries": 0, "retain": "11500d"}}
"""The setting's limit is 31 years. After that time, a node discards the recorded past when it starts."""
ADMIN, BILLING = "new/pki/admin", "new/pki/billing"
YEAR_S = 365 * 24 * 3600


def raftctl(line: str, file: str = os.devnull) -> None:
    """Run a command line that has to succeed, with its output in a file."""
    with open(file, "wb") as output:
        command = [sys.executable, "-m", "raftctl", *line.split()]
        subprocess.run(command, env=os.environ | {"RAFTCTL_ENDPOINTS": ADDRESS}, stdout=output, check=True)


@contextmanager
def running() -> Iterator[subprocess.Popen[bytes]]:
    """Run the node n1 until the end of the block."""
    with subprocess.Popen([sys.executable, "-m", "raftnode", "run", "--data-dir", "n1"]) as node:
        try:
            raftctl("wait --leader --timeout 30s")
            yield node
        finally:
            node.terminate()


def write_keys(client: Client, prefix: str) -> None:
    """Use each kind of command."""
    for number in range(5):
        client.put(f"{prefix}/{number}", f"value {number}")
    client.delete(f"{prefix}/3")
    client.put(f"{prefix}/1", "again")
    client.put(f"{prefix}/empty", "")
    client.put(f"{prefix}/expiring", "for a long time", ttl=50 * YEAR_S)
    client.put(prefix.encode() + b"/\xff\0", random.Random(prefix).randbytes(64))
    client.txn([Absent(f"{prefix}/9")], [Put(f"{prefix}/9", "new"), Delete(f"{prefix}/4"), Increment("visits", 2)])
    with client.lock(f"{prefix}/guard", value="recorder") as held:
        client.put(f"{prefix}/gone/1", "under a lock", locked=held)
    client.delete_prefix(f"{prefix}/gone/")
    client.incr("visits")


def format_node() -> None:
    raftctl(f"cluster init new --name old --nodes 1 --base-port {PORT} --no-tls")
    shutil.move("new/data/n1", "n1")
    shutil.rmtree("new")
    Path("n1/node.toml").write_text(tomli_w.dumps(SETTINGS))


def record_store() -> None:
    format_node()
    with running() as node, Client(ADDRESS) as client:
        write_keys(client, "colors")
        client.put("lock", "nobody")
        raftctl(f"member add obs --address {OBSERVER} --observer --no-wait")
        raftctl("snapshot save backup.snap")
        raftctl("kv export", "backup.jsonl")
        client.close()
        node.kill()
    with running(), Client(ADDRESS) as client:
        write_keys(client, "shapes")
        client.cas("lock", "nobody", "me")
        raftctl("kv list -o json", "keys.json")
        raftctl("kv export", "keys.jsonl")


def write_leases(first: int) -> None:
    """Grant four leases: with a short TTL, with a long one, a revoked one, and one without keys."""
    for lease, ttl in enumerate((600, YEAR_S, 600), first):
        call(GATEWAY, "lease/grant", ID=lease, TTL=ttl)
        for name in (b"a", b"\xff", b"detached"):
            call(GATEWAY, "kv/put", key=b"%d/%b" % (lease, name), value=b"leased", lease=lease)
        call(GATEWAY, "kv/put", key=b"%d/detached" % lease, value=b"permanent")
    call(GATEWAY, "lease/revoke", ID=first + 2)
    call(GATEWAY, "lease/grant", ID=first + 3, TTL=600)
    is_empty = {"key": b"x", "range_end": b"z", "target": "VERSION", "version": 0}
    call(GATEWAY, "kv/txn", compare=[is_empty], success=[{"request_put": {"key": b"last", "value": b"%d" % first}}])


def record_gateway() -> None:
    format_node()
    with running(), running_gateway(ADDRESS, GATEWAY):
        write_leases(1)
        raftctl("snapshot save backup.snap")
        Path("backup.json").write_text(json.dumps(contents(GATEWAY)) + "\n")
    with running(), running_gateway(ADDRESS, GATEWAY):
        write_leases(5)
        Path("state.json").write_text(json.dumps(contents(GATEWAY)) + "\n")


def fill_segment(client: Client) -> None:
    """Make the log begin a new segment, without making a snapshot larger."""
    client.put("filler", "x" * 64 * 1024)
    client.delete("filler")


def keep_moment(client: Client, name: str) -> None:
    """Keep the present keys in a file that is named after their revision."""
    revision = client.put("app/phase", name).revision
    raftctl("kv export", f"moments/{revision}.jsonl")


def write_past(admin: Client, billing: Client) -> None:
    """Write moments in old segments, between snapshots, and after the newest snapshot."""
    keep_moment(admin, "before the changes")
    write_keys(admin, "app/shapes")
    billing.put("app/colors/1", "changed by billing")
    keep_moment(admin, "before the deletion")
    raftctl("snapshot trigger")
    billing.delete_prefix("app/colors/")
    fill_segment(admin)
    raftctl("snapshot trigger")
    with running_gateway(ADDRESS, GATEWAY, credentials="new/pki/n1-gateway"):
        call(GATEWAY, "kv/put", tls_of(BILLING), key=b"app/colors/1", value=b"written again")
    raftctl(f"member add obs --address {OBSERVER} --observer --no-wait")
    raftctl("member remove obs --yes")
    keep_moment(admin, "after the deletion")
    raftctl("snapshot trigger")
    keep_moment(admin, "at the end")


def record_past() -> None:
    """Only TLS gives the entries an author. The certificates are left out, so the node later runs without it."""
    raftctl(f"cluster init new --name old --nodes 1 --base-port {PORT} --tls")
    raftctl("tls client billing --role writer -f new/cluster.toml")
    raftctl("tls gateway n1 -f new/cluster.toml")
    shutil.move("new/data/n1", "n1")
    Path("moments").mkdir()
    with patch.dict(os.environ, RAFTCTL_CREDENTIALS=ADMIN):
        # The first run discards its log, so that the past begins with a snapshot.
        Path("n1/node.toml").write_text(tomli_w.dumps(SETTINGS))
        with running(), Client(ADDRESS, credentials=ADMIN) as admin:
            fill_segment(admin)
            write_keys(admin, "app/colors")
            raftctl("snapshot trigger")
        Path("n1/node.toml").write_text(tomli_w.dumps(RETAINING))
        with running(), Client(ADDRESS, credentials=ADMIN) as admin, Client(ADDRESS, credentials=BILLING) as billing:
            write_past(admin, billing)
            raftctl("kv restore app/colors/ --dry-run -o json", "restore.json")
            raftctl("tls revoke former --unknown -f new/cluster.toml")
    shutil.rmtree("new")
    shutil.rmtree("n1/tls")


async def record_embedded() -> None:
    async with Node("n1", InventoryV1(), name="n1", members={"n1": ADDRESS}, settings=SETTINGS) as first:
        for number in range(12):
            item = Item(10, Decimal(f"{number}.50"), random.Random(number).randbytes(4))
            await first.apply(InventoryV1.stock, f"item {number}", item)
        await first.apply(InventoryV1.sell, "item 1", count=3)
        await asyncio.to_thread(raftctl, "snapshot save before-upgrade.snap")
    async with Node("n1", Inventory(), name="n1", settings=SETTINGS) as node:
        await node.refresh()
        Path("before-upgrade.json").write_text(json.dumps(state_of(node.machine)) + "\n")
        await node.apply(Inventory.upgrade)
        await node.apply(Inventory.audit, datetime(2026, 1, 2, tzinfo=BERLIN), "complete")
        await asyncio.to_thread(raftctl, "snapshot save backup.snap")
        Path("backup.json").write_text(json.dumps(state_of(node.machine)) + "\n")
        await node.apply(Inventory.sell, "item 2")
        # A command that has raised an exception is in the log too.
        with suppress(KeyError):
            await node.apply(Inventory.sell, "no such item")
        await node.apply(Inventory.audit, datetime(2026, 3, 4, tzinfo=BERLIN))
        Path("state.json").write_text(json.dumps(state_of(node.machine)) + "\n")


def boot(stack: ExitStack, name: str) -> subprocess.Popen[bytes]:
    """Run a node from the boot line until `stack` closes."""
    line = f"run --cluster-file cluster.toml --name {name} --data-dir {name}"
    node = stack.enter_context(subprocess.Popen([sys.executable, "-m", "raftnode", *line.split()]))
    stack.callback(node.terminate)
    return node


def record_boot() -> None:
    """n1 forms the cluster, n2 is demoted after its join, and n3 is killed before it asks for its vote."""
    nodes = [{"id": number, "name": f"n{number}", "address": f"127.0.0.1:{PORT + number - 1}"} for number in (1, 2, 3)]
    Path("cluster.toml").write_text(tomli_w.dumps({"cluster": {"name": "old"}, "node": nodes}))
    for name in ("n1", "n2", "n3"):
        Path(name).mkdir()
        Path(name, "node.toml").write_text(tomli_w.dumps(SETTINGS | {"tls": {"mode": "off"}}))
    with ExitStack() as stack:
        boot(stack, "n1")
        boot(stack, "n2")
        last = boot(stack, "n3")
        while not Path("n3/identity.json").exists():
            assert last.poll() is None, "n3 has exited"
            time.sleep(0.005)
        last.kill()
        raftctl("wait --voters 2 --timeout 30s")
        raftctl("member demote n2 --yes")
        raftctl("snapshot trigger")
    assert read_identity("n3").wants_vote, "n3 has had its vote"
    for name in ("n2", "n3"):
        Path(name, "LOCK").unlink(missing_ok=True)


def record_joined(backup: Path) -> None:
    """n1 is restored from a backup, and n2 joins it after a write."""
    cluster = {"name": "old", "id": f"old@{datetime.now(UTC):%Y%m%dT%H%M%SZ}"}
    nodes = [{"id": number, "name": f"n{number}", "address": f"127.0.0.1:{PORT + number - 1}"} for number in (1, 2)]
    Path("cluster.toml").write_text(tomli_w.dumps({"cluster": cluster, "node": nodes[:1]}))
    raftctl(f"snapshot restore {backup} -f cluster.toml --name n1 --data-dir n1")
    Path("cluster.toml").write_text(tomli_w.dumps({"cluster": cluster, "node": nodes}))
    for name in ("n1", "n2"):
        Path(name).mkdir(exist_ok=True)
        Path(name, "node.toml").write_text(tomli_w.dumps(SETTINGS | {"tls": {"mode": "off"}}))
    with running(), ExitStack() as stack:
        raftctl("kv put after restore")
        boot(stack, "n2")
        raftctl("wait --voters 2 --health healthy --timeout 30s")
        raftctl("member demote n2 --yes")
        raftctl("snapshot trigger")
    Path("n2/LOCK").unlink()


def record_directory() -> None:
    """Keep what raftctl prints about the directory of the stopped node."""
    raftctl("log verify --data-dir n1 -o json", "verify.json")
    log = json.loads(Path("verify.json").read_text())["log"]
    raftctl(f"log export {log['first_index']} {log['last_index']} --data-dir n1", "export.jsonl")
    raftctl("snapshot inspect --data-dir n1 -o json", "inspect.json")
    raftctl("events list --data-dir n1 -o json", "events.json")
    Path("n1/LOCK").unlink()


@contextmanager
def recording(target: Path) -> Iterator[None]:
    """Run the block in an empty directory, which then becomes `target`. Exit if a file has that directory's path.

    The contexts that raftctl saves in the block are discarded.
    """
    with (
        tempfile.TemporaryDirectory() as folder,
        tempfile.TemporaryDirectory() as home,
        chdir(folder),
        patch.dict(os.environ, RAFTCTL_CONFIG=f"{home}/contexts.toml"),
    ):
        yield
        record_directory()
        for file in Path().rglob("*"):
            if file.is_file() and os.fsencode(folder) in file.read_bytes():
                sys.exit(f"{file} has a path of this machine")
        shutil.copytree(folder, target)


def main() -> None:
    folder = Path(sys.argv[1]).resolve()
    with recording(folder / "data"):
        record_store()
    with recording(folder / "gateway"):
        record_gateway()
    with recording(folder / "past"):
        record_past()
    with recording(folder / "embedded"):
        asyncio.run(record_embedded())
    with recording(folder / "boot"):
        record_boot()
    with recording(folder / "deployment"):
        record_deployment(ADDRESS)
    with recording(folder / "access"):
        record_access(ADDRESS)
    with recording(folder / "drill"):
        record_drill(ADDRESS, folder / "data" / "backup.snap")
    with recording(folder / "joined"):
        record_joined(folder / "data" / "backup.snap")


if __name__ == "__main__":
    main()
