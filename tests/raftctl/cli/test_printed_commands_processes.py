"""Commands that raftctl prints do what it says when a shell runs them, on real nodes."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.client import Client, NotAllowed
from tests.raftctl.command_lines import ARGUMENTS
from tests.raftctl.conftest import Cli
from tests.support.processes import neighboring_ports


def shell(script: str) -> None:
    """Run a script as somebody would who pastes it, with this checkout's programs."""
    path = os.pathsep.join((os.path.dirname(sys.executable), os.environ["PATH"]))
    done = subprocess.run(
        ["sh", "-e"], input=script, env=os.environ | {"PATH": path}, capture_output=True, text=True, timeout=120
    )
    assert done.returncode == 0, done.stderr


@pytest.fixture
def cluster(tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Three nodes with TLS, two clients, and one key, in a directory whose name is hard to quote."""
    monkeypatch.chdir(tmp_path)
    directory = Path("grüße, it's $HOME")
    file = str(directory / "cluster.toml")
    base = str(neighboring_ports(3))
    assert cli("cluster init --tls --name demo --base-port", base, str(directory)).code == 0
    for name in ("billing", "eve"):
        assert cli(f"tls client {name} --role writer --pki", str(directory / "pki")).code == 0
    assert cli("cluster up -f", file).code == 0
    assert cli("kv put greeting hello").code == 0
    try:
        yield directory
    finally:
        for each in (file, "demo-recovered/cluster.toml"):
            if os.path.exists(each):
                assert cli("cluster down --kill -f", each).code == 0


def endpoints(cli: Cli) -> list[str]:
    return cli("config explain -o json").json["endpoints"]


def test_a_revoked_client_is_out_after_the_printed_command(cluster: Path, cli: Cli) -> None:
    said = cli("tls revoke eve --offline -f", str(cluster / "cluster.toml")).err
    done = cli(said.partition("raftctl ")[2])
    assert (done.code, done.err) == (0, "in effect on n1, n2 and n3\n")
    for endpoint in endpoints(cli):
        with pytest.raises(NotAllowed), Client(endpoint, credentials=cluster / "pki" / "eve") as client:
            client.get("greeting")
        with Client(endpoint, credentials=cluster / "pki" / "billing") as client:
            client.get("greeting")


def test_what_a_denial_recommends_makes_the_whole_command_work(cluster: Path, cli: Cli) -> None:
    """At once, and without a right over the cluster for a client that works with keys, or the reverse."""
    pki = cluster / "pki"
    skipped = ("top", "clients", "kv watch", "snapshot rehearse", "cluster plan", "cluster apply", "cluster bench")
    lines = [f"{path} {words}" for path, words in ARGUMENTS.items() if path not in skipped and path[:4] != "tls "]
    for name, roles in (("dev", "--role writer --prefix app/"), ("night", "--role backup")):
        denied = 0
        # In a table of clients, the program "raftctl clients" would look like a command.
        for line in [*lines, "clients -o name", "snapshot save --to ."]:
            cli(f"tls client {name} --replace {roles} --pki", str(pki))
            first = cli(f"{line} --credentials", str(pki / name))
            if first.code != 9:
                continue
            denied += 1
            found = re.search(r"raftctl (tls client (\S+) .*)", first.err)
            assert found is not None, first.err
            assert found[2] != name or not re.search("--role (operator|backup|admin)", found[1])
            assert cli(found[1]).code == 0, (line, first.err)
            second = cli(f"{line} --credentials", str(pki / found[2]))
            assert second.code != 9, (line, found[1], second.err)
        assert denied > 10


def test_recover_can_be_piped_into_a_shell(cluster: Path, cli: Cli) -> None:
    """Two of three nodes are lost. The new cluster has the keys, and refuses whom the old one refused."""
    assert cli("tls revoke eve -f", str(cluster / "cluster.toml")).code == 0
    known = endpoints(cli)
    healthy = cli("recover", *(str(cluster / "data" / f"n{i}") for i in (1, 2)))
    assert all(line.startswith("#") for line in healthy.out.splitlines() if line)
    for name in ("n2", "n3"):
        assert cli(f"cluster down --kill --node {name} -f", str(cluster / "cluster.toml")).code == 0
        shutil.rmtree(cluster / "data" / name)
    shell(cli("recover", str(cluster / "data" / "n1")).out)
    for endpoint in known:
        with Client(endpoint, credentials=cluster / "pki" / "billing") as client:
            found = client.get("greeting")
            assert found is not None
            assert found.value == b"hello"
        for credentials in (None, cluster / "pki" / "eve"):
            with pytest.raises(NotAllowed), Client(endpoint, credentials=credentials) as client:
                client.get("greeting")
