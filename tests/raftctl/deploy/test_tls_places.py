"""raftctl tls: the printed commands copy files to the machine and the directory of the node that they name."""

import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from raftnode.config.access_file import AccessList
from raftnode.config.cluster_file import ClusterNode, render
from raftnode.config.system import machine_id
from raftnode.daemon.tls.files import TlsFiles
from raftnode.storage.data_dir import DataDir
from raftnode.wire import client as wire
from raftnode.wire.details import NodeDetails
from raftnode.wire.tls import Credentials
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster
from tests.support.processes import free_ports

ELSEWHERE = "another machine"


@pytest.fixture
def nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """Have commands ask an address where nobody listens, and none of a cluster file."""
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", f"127.0.0.1:{free_ports(1)[0]}")


@pytest.fixture
def directory(cli: Cli, tmp_path: Path, nobody: None) -> Path:
    """A cluster of one node, which does not run, with an authority: "a b/$c" is hard to quote."""
    path = tmp_path / "a b" / "$c"
    assert cli(f"cluster init --tls --nodes 1 --name demo --base-port {free_ports(1)[0]}", str(path)).code == 0
    return path


def script(line: str) -> list[str]:
    """Return the words of the script that a printed line runs on a node's machine."""
    return shlex.split(shlex.split(shlex.split(line)[-1])[-1])


def write_file(path: Path, *nodes: ClusterNode) -> str:
    path.write_text(render("demo", "", nodes).replace('id = ""\n', ""))
    return str(path)


def test_on_this_machine_the_shell_does_all_of_it(cli: Cli, directory: Path) -> None:
    """Also if the directory has been lost."""
    file, tls = str(directory / "cluster.toml"), directory / "data" / "n1" / "tls"
    for _ in range(2):
        said = cli("tls renew n1 -f", file).err + cli("tls token ci --role reader --file - -f", file).err
        lines = [line for line in said.splitlines() if line.startswith("  install")]
        subprocess.run(["bash", "-ec", "\n".join(lines)], check=True)
        assert Credentials(tls).certificate.serial == Credentials(directory / "pki" / "n1").certificate.serial
        assert AccessList.load(tls / "access.toml").tokens != ()
        shutil.rmtree(directory / "data")


@pytest.mark.long
@pytest.mark.parametrize(
    ("data_dir", "expected"),
    [
        ("data/n2", "DATA_DIR"),
        ("~/raft", "DATA_DIR"),
        ("/srv/raft node", "/srv/raft node"),
        (None, "/var/lib/raftnode"),
    ],
)
def test_a_path_of_this_machine_is_not_used_on_another(
    cli: Cli, directory: Path, data_dir: str | None, expected: str
) -> None:
    file = write_file(directory / "cluster.toml", ClusterNode(2, "n2", "10.0.0.12:7001", Path(data_dir or "x")))
    if data_dir is None:
        Path(file).write_text(re.sub("data_dir = .*", "", Path(file).read_text()))
    assert "ssh" not in cli("tls node n2 -f", file).err, "a first certificate"
    said = cli("tls node n2 -f", file).err
    assert re.search(f"ssh 10.0.0.12 .*cd .*{expected}", said)
    assert ("replace DATA_DIR with the data directory of n2 there" in said) == (expected == "DATA_DIR")
    assert "replace HOST" not in said


def test_an_ipv6_address_has_no_brackets(cli: Cli, directory: Path) -> None:
    file = write_file(directory / "cluster.toml", ClusterNode(2, "n2", "[2001:db8::2]:7001", Path("/srv/n2")))
    assert "ssh" not in cli("tls node n2 -f", file).err, "a first certificate"
    said = cli("tls node n2 -f", file).err
    assert " | ssh 2001:db8::2 " in said


def test_another_nodes_directory_here_is_left_alone(cli: Cli, directory: Path, tmp_path: Path) -> None:
    """Each machine has its node at the same path, and this one is n1's: n2's key must not go there."""
    shared = (directory / "data" / "n1").rename(tmp_path / "raftnode")
    (tmp_path / "etc").mkdir()
    options = "-f", str(tmp_path / "etc" / "cluster.toml"), "--pki", str(directory / "pki")
    write_file(tmp_path / "etc" / "cluster.toml", ClusterNode(2, "n2", "10.0.0.12:7001", shared))
    cli("tls node n2", *options)
    assert f"""ssh 10.0.0.12 "sudo sh -ec 'cd {shared};""" in cli("tls node n2", *options).err
    write_file(tmp_path / "etc" / "cluster.toml", ClusterNode(2, "n2", "127.0.0.1:7001", shared))
    said = cli("tls node n2", *options).err
    assert str(shared) not in said
    assert "replace DATA_DIR" in said


@pytest.mark.parametrize("host", ["192.0.2.11", "m1.example.org"])
def test_a_copy_of_a_silent_nodes_directory_is_not_the_node(cli: Cli, directory: Path, host: str) -> None:
    """The plan of `recover` leaves one on the machine where it ran. Files that are installed there reach no node."""
    file = write_file(directory / "cluster.toml", ClusterNode(1, "n1", f"{host}:7001", Path("data/n1")))
    said = cli("tls renew n1 -f", file).err
    assert f"| ssh {host} " in said
    assert "  install" not in said


def test_what_is_not_known_is_asked_for_once(cli: Cli, directory: Path) -> None:
    """The file was named, and does not have the node."""
    cli("tls node n4 -f", str(directory / "cluster.toml"))
    said = cli("tls node n4 -f", str(directory / "cluster.toml")).err
    assert "replace HOST with the machine of n4" in said
    assert said.count("replace DATA_DIR") == 1
    assert "-f FILE" not in said
    assert "no node answers" in said


@pytest.fixture
def running(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """Three nodes with TLS on other machines; the cluster file beside the authority has only n1."""
    pki = str(tmp_path / "pki")
    assert cli("tls init --name demo --pki", pki).code == 0
    assert cli("tls node n1 n2 n3 --pki", pki).code == 0
    for name, role in (("admin", "admin"), ("billing", "writer")):
        assert cli("tls client", name, "--role", role, "--pki", pki).code == 0
    with FakeCluster(credentials={i: tmp_path / "pki" / f"n{i}" for i in (1, 2, 3)}) as nodes:
        for i in nodes.nodes:
            nodes.details[i] = NodeDetails(machine=ELSEWHERE, data_dir=f"/srv/it's {i}")
        write_file(tmp_path / "cluster.toml", ClusterNode(1, "n1", nodes.nodes[1].address, Path("data/n1")))
        yield nodes


@pytest.mark.long
def test_running_nodes_say_where_their_files_are(cli: Cli, running: FakeCluster, tmp_path: Path) -> None:
    """Members that joined later, too, and one that is down: the others remember what it said."""
    running.details[1] = msgspec.structs.replace(running.details[1], peer_data_dirs={3: running.details[3].data_dir})
    running.stop(3)
    for words in ("renew n1 n2 n3", "node n1 n2 n3", "token ci --role reader"):
        said = cli(f"tls {words} -f", str(tmp_path / "cluster.toml")).err
        assert [script(line)[1] for line in said.splitlines() if "| ssh" in line] == [
            f"/srv/it's {i};" for i in (1, 2, 3)
        ]
        assert "replace" not in said


def test_a_container_here_has_its_own_directories(cli: Cli, running: FakeCluster, tmp_path: Path) -> None:
    """It runs on the same kernel; its path may be another node's here."""
    running.details[2] = NodeDetails(machine=machine_id(), data_dir=str(tmp_path))
    assert f"""ssh 127.0.0.1 "sudo sh -ec 'cd {tmp_path};""" in cli("tls renew n2 -f", f"{tmp_path}/cluster.toml").err


@pytest.mark.long
@pytest.mark.parametrize("is_here", [True, False])
def test_a_node_on_this_kernel_is_here_only_if_its_address_is(
    cli: Cli, running: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_here: bool
) -> None:
    """In a container it may have a path at which this machine has a copy of its directory."""
    assert cli("cluster init --nodes 1 --name demo", str(tmp_path / "copy")).code == 0
    running.details[1] = NodeDetails(machine=machine_id(), data_dir=str(tmp_path / "copy" / "data" / "n1"))
    monkeypatch.setattr("raftctl.deploy.tls_places.is_of_this_machine", lambda address: is_here)
    said = cli("tls renew n1 -f", str(tmp_path / "cluster.toml")).err
    assert ("  install" in said, "| ssh" in said) == (is_here, not is_here)


def test_a_token_says_why_it_knows_only_the_nodes_of_the_file(cli: Cli, directory: Path) -> None:
    """The file may be that of the first day, and then the printed lines reach no member."""
    file = write_file(directory / "cluster.toml", ClusterNode(1, "n1", "127.0.0.1:1", None))
    got = cli("tls token ci --role reader --credentials nowhere -f", file)
    assert got.code == 0
    assert f"  these are the nodes of {file}, and the members may be others by now: " in got.err
    assert "there is no directory" in got.err


def embed(running: FakeCluster) -> None:
    """Have the nodes say that programs run them."""

    def answer(node: int, request: object) -> wire.StatusResult | None:
        if not isinstance(request, wire.GetStatus):
            return None
        return wire.StatusResult(0, msgspec.structs.replace(running.status(node), machine=("Counters", 1, (7,))))

    running.interfere = answer


def test_embedded_nodes_get_their_files_in_credentials(cli: Cli, running: FakeCluster, tmp_path: Path) -> None:
    """Only the copied files change. n2 runs 0.2.0 now, n3 is down, and n4 is new."""
    embed(running)
    running.details[1] = msgspec.structs.replace(
        running.details[1], tls_dir="/etc/my app", peer_data_dirs={3: "/srv/3"}, peer_tls_dirs={2: "/old", 3: "/etc/3"}
    )
    running.stop(3)
    cli("tls node n4 -f", str(tmp_path / "cluster.toml"))
    lines = cli("tls node n1 n2 n3 n4 -f", str(tmp_path / "cluster.toml")).err.splitlines()
    scripts = [script(line) for line in lines if "| ssh" in line]
    assert [words[-4] for words in scripts] == ["/etc/my app;", "TLS_DIR;", "/etc/3;", "TLS_DIR;"]
    assert [re.findall(r"\bn\d\b", line) for line in lines if "replace TLS_DIR" in line] == [["n2"], ["n4"]]


def test_without_an_answer_the_data_directory_says_where_the_files_are(cli: Cli, directory: Path) -> None:
    file, data_dir = str(directory / "cluster.toml"), directory / "data" / "n1"
    assert "if a program embeds a node with credentials=" in cli("tls renew n1 -f", file).err
    with closing(DataDir.open(data_dir)) as opened:
        opened.keep_machine(("Counters", 1, (7,)))
    assert " TLS_DIR/\n" in cli("tls renew n1 -f", file).err
    lost = directory / "line\nend"
    TlsFiles(data_dir, "demo", "n1", directory=lost).record_directory(in_use=True)
    _, command = cli("tls renew n1 -f", file).err.splitlines()
    subprocess.run(["bash", "-ec", command], check=True)
    assert Credentials(lost).certificate.serial == Credentials(directory / "pki" / "n1").certificate.serial
