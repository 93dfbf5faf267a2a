"""raftctl tls --install, with stand-ins for ssh and sudo that run the remote command here."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from raftctl.pki.directory import Pki
from raftnode.config.access_file import AccessList
from raftnode.wire import client as wire
from raftnode.wire.details import NodeDetails
from raftnode.wire.tls import Credentials
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster

PROGRAMS = {
    "ssh": 'echo "$*" >>logins; for last; do :; done; exec sh -c "$last"',
    "sudo": 'shift; exec "$@"',
}


def data(node: int) -> Path:
    return Path(f"it's $far/data/n{node}").absolute()


@pytest.fixture
def nodes(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """Three nodes on other machines, which use whatever files they have."""
    monkeypatch.chdir(tmp_path)
    for name, script in PROGRAMS.items():
        Path(name).write_text(f"#!/bin/sh\n{script}\n")
        Path(name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    for name in ("DATA_DIR", "OPT_DATA_DIRS"):
        monkeypatch.setattr(f"raftctl.deploy.tls_places.{name}", str(tmp_path / "none"))
    assert cli("cluster init --tls --name demo", "it's $far").code == 0
    Path("it's $far/pki").rename("pki")
    Path("contexts.toml").unlink()
    loaded: dict[tuple[bytes, ...], Credentials] = {}

    def answer(node: int, request: object) -> wire.StatusResult | None:
        if not isinstance(request, wire.GetStatus):
            return None
        access = AccessList.load(data(node) / "tls" / "access.toml")
        files = tuple((data(node) / "tls" / name).read_bytes() for name in ("ca.crt", "node.crt", "node.key"))
        if files not in loaded:
            loaded[files] = Credentials(data(node) / "tls")
        own = loaded[files]
        trusted = [ca.serial for ca in own.trusted]
        tls = wire.TlsStatus("required", access=access.digest, serial=own.certificate.serial, trusted=trusted)
        return wire.StatusResult(0, msgspec.structs.replace(cluster.status(node), tls=tls))

    with FakeCluster(credentials={i: data(i) / "tls" for i in (1, 2, 3)}) as cluster:
        for i in cluster.nodes:
            cluster.details[i] = NodeDetails(machine="another machine", data_dir=str(data(i)))
        cluster.interfere = answer
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", cluster.endpoints)
        yield cluster


def is_installed(node: int) -> bool:
    own, issued = ({f.name: f.read_bytes() for f in d.iterdir()} for d in (data(node) / "tls", Path(f"pki/n{node}")))
    return own == issued


@pytest.mark.parametrize("words", ["renew n1 n2 n3", "token ci --role reader", "init --rotate trust"])
def test_every_node_gets_its_files(cli: Cli, nodes: FakeCluster, words: str) -> None:
    done = cli(f"tls {words} --install --user deploy")
    assert done.code == 0, done.err
    assert all(map(is_installed, nodes.nodes))
    assert Path("logins").read_text().count(" -l deploy 127.0.0.1 ") == 3


@pytest.fixture
def gateway(cli: Cli, nodes: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory of the TLS files of n1's gateway, which is not running."""
    monkeypatch.setattr("raftctl.deploy.tls_places.GATEWAY_DIR", str(tmp_path / "gateway"))
    assert cli("tls gateway n1 --host etcd.test --credentials pki/admin").code == 0
    done = cli("tls gateway n1 --install")
    assert (done.error, done.advice) == ("E_NOT_COPIED", ["tls gateway n1 --install --pki pki"])
    Path("gateway").mkdir()
    assert cli(done.advice[0]).code == 0
    return Path("gateway/tls")


@pytest.mark.parametrize("words", ["renew --all", "token ci --role reader", "init --rotate trust"])
def test_a_gateway_gets_its_files_like_a_node(cli: Cli, gateway: Path, words: str) -> None:
    def files(directory: Path) -> dict[str, bytes]:
        return {file.name: file.read_bytes() for file in directory.iterdir()}

    before = files(gateway)
    done = cli(f"tls {words} --install")
    assert done.code == 0, done.err
    assert before != files(gateway) == files(Path("pki/n1-gateway"))
    assert Pki("pki").hosts_of("n1-gateway") == ["127.0.0.1", "etcd.test", "localhost"]


def test_a_revoked_gateway_gets_no_files_until_it_is_renewed(cli: Cli, gateway: Path) -> None:
    assert cli("tls revoke n1-gateway --offline").code == 0
    assert cli("tls token ci --role reader --install").code == 0
    assert not (gateway / "access.toml").exists()
    assert cli("tls gateway n1 --install").code == 0
    assert (gateway / "access.toml").exists()


def test_the_gateway_of_a_removed_node_is_to_be_revoked(cli: Cli, nodes: FakeCluster, gateway: Path) -> None:
    """The advice was to install its files again, which failed in the same way."""
    assert cli("tls gateway n4 --host etcd.test").code == 0
    done = cli("tls token ci --role reader --install")
    assert done.advice == ["--credentials pki/admin tls revoke n4-gateway --pki pki"]
    assert cli(done.advice[0]).code == 0


def test_a_client_is_no_gateway_whatever_its_name(cli: Cli, nodes: FakeCluster) -> None:
    assert cli("tls client n1-gateway --role writer").code == 0
    assert cli("tls gateway n1").error == "E_EXISTS"
    assert cli("tls renew --all --install").code == 0
    assert not Pki("pki").gateways


@pytest.mark.parametrize("words", ["n9", "n1 --host https://etcd", "n1 --host etcd:2379", "n1 --host bücher.test"])
def test_a_gateway_needs_valid_hosts(cli: Cli, nodes: FakeCluster, words: str) -> None:
    assert cli(f"tls gateway {words}").code == 2
    assert not Pki("pki").gateways


def test_a_key_never_goes_into_another_nodes_directory(cli: Cli, nodes: FakeCluster) -> None:
    """The other nodes still get their files."""
    shutil.copy(data(1) / "identity.json", data(2))
    done = cli("tls renew n1 n2 n3 --install")
    assert (done.error, done.advice) == ("E_NOT_COPIED", ["tls node n2 --install --pki pki"])
    assert list(map(is_installed, nodes.nodes)) == [True, False, True]


@pytest.mark.parametrize("words", ["token ci --role reader", "node n1", "renew n2"])
def test_an_earlier_revocation_of_members_is_not_installed(cli: Cli, nodes: FakeCluster, words: str) -> None:
    for name in ("n2", "n3"):
        assert cli(f"tls revoke {name} --offline").code == 0
    done = cli(f"tls {words} --install")
    assert (done.code, Path("logins").exists()) == (6, False)
    assert cli(done.advice[-1]).code == 0
    assert (is_installed(2), is_installed(3)) == (True, True)


def test_a_node_that_keeps_its_old_files_is_an_error(cli: Cli, nodes: FakeCluster) -> None:
    """And the rotation does not continue."""
    assert cli("tls init --rotate trust").code == 0
    stale = wire.TlsStatus("required", serial="01", trusted=[Pki("pki").authorities[0].serial])
    answer = nodes.interfere
    nodes.interfere = lambda node, request: (
        wire.StatusResult(0, msgspec.structs.replace(nodes.status(node), tls=stale))
        if node == 3 and isinstance(request, wire.GetStatus)
        else answer(node, request)
    )
    done = cli("tls init --rotate sign --install --timeout 3s")
    assert (done.error, done.advice) == ("E_NOT_COPIED", ["tls node n3 --install --pki pki"])
    assert Path("pki/next.key").exists()


def test_nodes_without_tls_get_their_files_for_later(cli: Cli, nodes: FakeCluster) -> None:
    """But a token has no effect there."""
    with FakeCluster() as plain:
        plain.details.update(nodes.details)
        done = cli("tls renew n1 --install -e", plain.endpoints)
        assert (done.code, is_installed(1), "TLS is off on n1" in done.err) == (0, True, True), done.err
        assert cli("tls token ci --role reader --install -e", plain.endpoints).error == "E_NOT_COPIED"


def test_a_dry_run_reaches_no_machine(cli: Cli, nodes: FakeCluster) -> None:
    for words in ("renew n1", "node n1", "token ci --role reader", "init --rotate trust"):
        assert cli(f"tls {words} --install --dry-run").code == 0
    assert not Path("logins").exists()


def test_a_renewal_keeps_the_host_if_no_address_is_known(cli: Cli, nodes: FakeCluster) -> None:
    for node in nodes.nodes:
        nodes.stop(node)
    assert cli("tls renew n1 --timeout 0.2s").code == 0
    assert Pki("pki").hosts_of("n1") == ["127.0.0.1"]


def test_nodes_without_tls_take_no_revocation(cli: Cli, nodes: FakeCluster) -> None:
    with FakeCluster() as plain:
        assert cli("tls revoke 0123456789 -e", plain.endpoints).error == "E_TLS_PLAIN"
        Path("pki").rename("elsewhere")
        assert cli("tls revoke 0123456789 -e", plain.endpoints).error == "E_REFUSED"
        assert (plain.revocations, Pki("elsewhere").access.revocations) == (set(), set())
