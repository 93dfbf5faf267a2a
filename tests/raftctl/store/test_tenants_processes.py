"""Leases and the undo for clients that may use only a prefix, with a real node."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.exports.export_file import Item
from raftnode.client import Client, NotAllowed
from raftnode.wire import kv
from raftnode.wire.client import KeepAlive, Write
from raftnode.wire.leases import FOREIGN, Grant, Revoke
from raftnode.wire.txn import Aborted, Assign, Cause, Txn
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import export_of
from tests.support.processes import free_ports
from tests.support.waiting import wait_until


@pytest.fixture
def endpoint(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A node with TLS. The writers a and b may use a/ and b/."""
    (port,) = free_ports(1)
    assert cli(f"cluster init --tls --nodes 1 --base-port {port}", str(tmp_path / "c")).code == 0
    monkeypatch.chdir(tmp_path / "c")
    try:
        assert cli("cluster up").code == 0
        for name in "ab":
            assert cli(f"tls client {name} --role writer --prefix {name}/").code == 0
        yield f"127.0.0.1:{port}"
    finally:
        assert cli("cluster down").code == 0


def test_a_tenant_can_use_only_its_own_leases(endpoint: str) -> None:
    with Client(endpoint, credentials="pki/a", timeout=30) as a, Client(endpoint, credentials="pki/b", timeout=30) as b:
        with a.lease() as lease:
            granted_until = lease._holding().lease.until
            a.put("a/k", "v", lease=lease)
            for client in (a, b):
                with pytest.raises(NotAllowed):
                    client.put("b/k", "v", lease=lease.id)
            assert b.call(KeepAlive(0, [], [(lease.id, "b")])).ttls_ms == [FOREIGN]
            revoked = b.call(Write(0, 0, 0, 0, kv.encode(Revoke(lease.id, "b"))))
            assert kv.decode_result(revoked.result) == Aborted(Cause.FOREIGN_LEASE)
            for owner in ("a", None):
                attach = Txn([], [Assign(b"b/k", b"", lease.id)], [], owner)
                for command in (attach, Revoke(lease.id, owner), Grant(7, 9000, owner or "")):
                    with pytest.raises(NotAllowed):
                        b.call(Write(0, 0, 0, 0, kv.encode(command)))
                with pytest.raises(NotAllowed):
                    b.call(KeepAlive(0, [], [(lease.id, owner)]))
            wait_until(lambda: lease._holding().lease.until > granted_until)
            assert a.get("a/k")
        assert a.get("a/k") is None


def test_a_shell_runs_the_undo_with_the_same_credentials(endpoint: str, tmp_path: Path) -> None:
    environment = {**os.environ, "PYTHON": sys.executable, "RAFTCTL_CONFIG": str(tmp_path / "none.toml")}

    def shell(line: str) -> str:
        script = f'raftctl() {{ "$PYTHON" -m raftctl "$@"; }}; {line}'
        return subprocess.run(
            ["bash", "-c", script], env=environment, check=True, capture_output=True, text=True
        ).stderr

    for key in (b"a/it's $HOME | *", b"a/\0\xff"):
        with Client(endpoint, credentials="pki/a", timeout=30) as client:
            client.put(key, "v")
            message = shell(f"raftctl kv delete --prefix --yes -e {endpoint} --credentials pki/a --hex {key.hex()}")
            assert client.get(key) is None
            shell(message.splitlines()[-1].partition(": ")[2])
            assert client.get(key).value == b"v"


def test_each_role_reads_the_past_as_far_as_it_may_without_a_denial(endpoint: str, cli: Cli) -> None:
    cli("tls client keeper --role backup")
    tenant, keeper, admin = (
        f"-e {endpoint} --credentials pki/{name} --timeout 60s" for name in ("a", "keeper", "admin")
    )
    file = export_of(Path("keys"), (Item(b"a/%d" % n, b"") for n in range(1500)))
    cli(f"kv import {file} {tenant}")
    last = cli(f"kv delete --prefix a/ --yes {tenant} -o json").json["revision"]
    assert "warning" in cli(f"kv export a/ --revision {last - 1} {tenant}").err
    assert cli(f"kv export a/ --revision {last - 2} {keeper}").lines[-1]["keys"] == 1500
    assert [cli(f"kv history a/1 {who} -o jsonl").lines[-1]["by"] for who in (tenant, admin)] == [None, "a"]
    assert cli(f"kv restore a/ --yes {tenant}").code == 9
    assert cli(f"kv restore a/ --revision {last - 2} --yes {tenant} -o json").json["written"] == 1500
    assert cli(f"events list --type access.denied {admin} -o jsonl").out == ""

    with Client(endpoint, credentials="pki/a", timeout=30) as client:
        client.call(Write(0, 0, 0, 0, kv.encode(kv.Delete(b"a/1")), "billing"))
    for command in ("snapshot trigger", "kv put b 1") * 3:
        assert cli(f"{command} {admin}").code == 0
    assert cli("cluster down").code == cli("cluster up").code == 0
    assert cli(f"kv restore a/ --yes {admin}").out.startswith("billing via a deleted 1 key")
