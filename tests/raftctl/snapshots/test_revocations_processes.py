"""The revocations of a real cluster survive its backup and a restore."""

import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.recovery.dated_id import dated_id
from raftnode.config.access_file import render_revocations
from raftnode.config.cluster_file import ClusterFile, ClusterNode, render
from tests.raftctl.conftest import Cli
from tests.support.processes import neighboring_ports


def run(cli: Cli, *lines: str) -> None:
    for line in lines:
        got = cli(line)
        assert got.code == 0, got.err


@pytest.fixture
def revoked(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Run a cluster whose list has admin, and whose node's file has billing."""
    monkeypatch.chdir(tmp_path)
    run(cli, f"cluster init old --name demo --tls --nodes 1 --base-port {neighboring_ports(1)}")
    Path("old/data/n1/tls/access.toml").write_text(render_revocations(["name:billing"]))
    try:
        run(cli, "cluster up old", "kv put key value")
        run(cli, "tls client boss --role admin -f old", "tls client timer --role backup -f old")
        run(cli, "tls revoke admin -f old --credentials old/pki/boss")
        yield
    finally:
        run(cli, "cluster down old --kill")


@pytest.mark.usefixtures("revoked")
def test_every_backup_has_the_present_revocations_and_can_be_rehearsed(cli: Cli) -> None:
    sources = ["--credentials old/pki/timer", "--revision 2 --credentials old/pki/boss", "--data-dir old/data/n1"]
    for source in (*sources, "--existing --credentials old/pki/timer"):
        run(cli, f"snapshot save backup.snap --force {source}")
        assert cli("snapshot inspect backup.snap -o json").json["revoked"] == ["name:admin", "name:billing"], source
    run(cli, "snapshot rehearse backup.snap --no-compare")


@pytest.mark.usefixtures("revoked")
def test_a_restore_with_a_new_ca_refuses_the_revoked_names_and_admits_its_new_admin(cli: Cli) -> None:
    run(cli, "snapshot save backup.snap --credentials old/pki/timer", "cluster down old --kill")
    Path("contexts.toml").unlink()
    address = ClusterFile.load(Path("old/cluster.toml")).nodes[0].address
    Path("cluster.toml").write_text(render("demo", dated_id(time.time()), [ClusterNode(1, "n1", address, Path("n1"))]))
    run(cli, "tls init", "tls node n1", "tls client admin --role admin", "tls client billing --role reader")
    shutil.copytree("pki/n1", "n1/tls")
    run(cli, "snapshot restore backup.snap -f cluster.toml --name n1")
    try:
        started = cli("cluster up")
        assert "pki/admin2" in started.out + started.err
        read = f"kv get key -e {address} --credentials pki/"
        assert [cli(read + name).code for name in ("admin2", "admin", "billing")] == [0, 9, 9]
    finally:
        run(cli, "cluster down --kill")
