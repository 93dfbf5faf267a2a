"""cluster up and down with real nodes whose addresses are taken, or that were removed."""

import json
import re
import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.launcher.processes import lock_held
from raftctl.local.cluster_files import load_cluster_file
from raftnode import commands
from raftnode.client.deadline import Deadline
from raftnode.testing.nodes import READY_SECONDS
from tests.raftctl.conftest import Cli
from tests.support.processes import free_ports, neighboring_ports


def running(file: Path) -> list[str]:
    return [path.name for path in sorted(file.parent.glob("data/*")) if lock_held(str(path))]


def endpoints(file: Path) -> str:
    return ",".join(node.address for node in load_cluster_file(str(file)).nodes)


def delete_n3(file: Path) -> None:
    file.write_text(file.read_text().rpartition("[[node]]")[0])


def test_the_advice_for_a_taken_port_moves_the_node(cli: Cli, made: Path) -> None:
    """Editing the file alone does not, and the other nodes keep running. Only they have the data."""
    old, new = load_cluster_file(str(made)).nodes[0].address, f"127.0.0.1:{free_ports(1)[0]}"
    assert cli("cluster up --node n2 --node n3", str(made)).code == 0
    assert cli("kv put k v -e", endpoints(made)).code == 0
    assert cli("cluster down", str(made)).code == 0
    with socket.create_server(("127.0.0.1", int(old.rpartition(":")[2]))):
        got = cli("cluster up -f", str(made))
        assert (got.code, running(made), "started and running: n2, n3;" in got.err) == (7, ["n2", "n3"], True), got
        assert "member update n1 --address HOST:PORT --data-dir" in got.err
        made.write_text(made.read_text().replace(old, new))
        got = cli("cluster up -o json -f", str(made))
        assert (got.code, old in got.err) == (8, True), got
        for command in json.loads(got.err)["next"].partition("does not: ")[2].split("; then: "):
            assert cli("", *shlex.split(command)[1:]).code == 0
        got = cli("cluster up -f", str(made))
        assert (got.code, running(made)) == (0, ["n1", "n2", "n3"]), got
        assert cli("wait --health healthy -e", new).code == 0


@pytest.mark.parametrize(("options", "leads"), [("--nodes 1 --tls", False), ("--nodes 3", True)])
def test_an_unused_cluster_is_created_again_on_free_ports(
    cli: Cli, made: Path, monkeypatch: pytest.MonkeyPatch, options: str, leads: bool
) -> None:
    """The other nodes may elect a leader after the first attempt, but that stores no data."""
    monkeypatch.chdir(made.parent)
    Path("trial-2").mkdir()
    port = neighboring_ports(3)
    assert cli(f"cluster init trial {options} --base-port {port}").code == 0
    with socket.create_server(("127.0.0.1", port)):
        first = cli("cluster up trial")
        if leads:
            assert cli(f"wait --leader -e 127.0.0.1:{port + 1}").code == 0
        second = cli("cluster up trial")
    for got in first, second:
        assert re.fullmatch(rf"cluster init trial-3 {options} --base-port \d+", got.advice[-1]), got
    assert (second.code, len(second.err.splitlines())) == (8, 3)
    for command in second.advice:
        assert cli(command).code == 0
    assert running(Path("trial/cluster.toml")) == []
    assert f"127.0.0.1:{port}" not in endpoints(Path("trial-3/cluster.toml")).split(",")


def test_a_gateway_needs_a_free_port_and_etcdctl_an_endpoint_without_http(cli: Cli, made: Path) -> None:
    (port,) = free_ports(1)
    up = f"cluster up --node n1 --gateway --gateway-port {port}"
    assert cli("cluster up", str(made)).code == 0
    with socket.create_server(("127.0.0.1", port)):
        got = cli(up, str(made))
    assert (got.code, "--gateway-port" in got.err, "--listen" in got.err) == (8, True, False), got
    assert "already in use" in got.err
    try:
        assert f"export ETCDCTL_ENDPOINTS=127.0.0.1:{port}\n" in cli(up, str(made)).err
    finally:
        assert cli("cluster down", str(made)).code == 0


def test_a_node_that_is_only_in_the_file_is_first_advised_to_join(cli: Cli, made: Path) -> None:
    assert cli("cluster up", str(made)).code == 0
    n4 = f'[[node]]\nid = 4\nname = "n4"\naddress = "127.0.0.1:{free_ports(1)[0]}"\ndata_dir = "data/n4"\n'
    made.write_text(made.read_text() + n4)
    said = cli("cluster up", str(made)).err
    assert said.index("cluster add") < said.index("delete n4")


def test_exit_code_8_means_that_nothing_runs(cli: Cli, made: Path, tmp_path: Path) -> None:
    """Another cluster with the same names has all ports, and its file has no id either."""
    other = tmp_path / "other" / "cluster.toml"
    port = load_cluster_file(str(made)).nodes[0].address.rpartition(":")[2]
    assert cli("cluster init --name demo --base-port", port, str(other.parent)).code == 0
    other.write_text(other.read_text().replace(f'id = "{load_cluster_file(str(other)).id}"', ""))
    assert cli("cluster up -f", str(made)).code == 0
    got = cli("cluster up -f", str(other))
    assert (got.code, running(other), "started and running" in got.err) == (8, [], False), got


@pytest.mark.parametrize("option", ["--wait", "--no-wait"])
def test_a_node_is_found_although_the_file_has_another_address(cli: Cli, made: Path, option: str) -> None:
    old, new = load_cluster_file(str(made)).nodes[0].address, f"127.0.0.1:{free_ports(1)[0]}"
    made.write_text(made.read_text().replace(old, new))
    got = cli("cluster up", option, "-f", str(made))
    assert (got.code, f"n1 is at {old}, not at {new}" in got.err) == (0, True), got


@pytest.mark.parametrize("witness", ["the leader", "its own events", "the logs of the others", "no data"])
def test_a_removed_node_is_not_started(cli: Cli, made: Path, witness: str) -> None:
    assert cli("cluster up -f", str(made)).code == 0
    if witness != "its own events":
        assert cli("cluster down --node n3 -f", str(made)).code == 0
    assert cli("member remove n3 --yes -e", endpoints(made)).code == 0
    if witness == "its own events":
        deadline = Deadline(READY_SECONDS)
        while "node.removed" not in (made.parent / "data" / "n3" / "raftnode.log").read_text():
            assert deadline.pause()
        assert "n3 was removed from the cluster, but runs\nclean up after n3" in cli("cluster up -f", str(made)).err
    if witness != "the leader":
        assert cli("cluster down -f", str(made)).code == 0
    if witness == "no data":
        shutil.rmtree(made.parent / "data" / "n3")
    if witness in ("its own events", "the leader"):
        # As on a machine without the directories of the others.
        (made.parent / "data" / "n3").rename(alone := made.parent / "n3")
        file = made.parent / "alone.toml"
        file.write_text(made.read_text().replace("data/n3", alone.name).replace("data/", "elsewhere/"))
        assert cli("cluster up --node n3 -f", str(file)).error == "E_MEMBER_REMOVED"
        alone.rename(made.parent / "data" / "n3")
    got = cli("cluster up --node n3 -f", str(made))
    assert (got.code, got.error) == (6, "E_MEMBER_REMOVED"), got
    got = cli("cluster up -f", str(made))
    assert (got.code, running(made), ", and is not started" in got.err) == (0, ["n1", "n2"], True), got
    assert cli("cluster up --dry-run -o json -f", str(made)).json["not_members"] == ["n3"]


def test_down_stops_a_node_that_apply_has_removed(cli: Cli, made: Path) -> None:
    """While it is a member, it may belong to another copy of the file."""
    assert cli("cluster up -f", str(made)).code == 0
    delete_n3(made)
    got = cli("cluster down --dry-run -f", str(made))
    assert ("would stop: n1, n2\n" in got.out, "n3 is not in" in got.err) == (True, True), got
    got = cli("cluster apply --yes -f", str(made))
    assert f"to stop n3, and clean up after it: raftctl cluster remove '{made.parent}' n3\n" in got.err
    assert "n3 was removed from the cluster, but runs" in cli("cluster up -f", str(made)).err
    assert cli("cluster down --dry-run -o json --node n3 -f", str(made)).json["would_stop"] == ["n3"]
    assert cli("cluster down -o json --node n1 --node n2 -f", str(made)).json["stopped"] == ["n1", "n2"]
    assert cli("cluster down -o json -f", str(made)).json["stopped"] == ["n3"]
    assert running(made) == []


def test_apply_does_not_advise_stopping_a_node_that_exits(cli: Cli, made: Path) -> None:
    assert cli("cluster up --node n1 --node n2 -f", str(made)).code == 0
    boot_line = [sys.executable, "-m", "raftnode", "run", "--cluster-file", str(made), "--name", "n3"]
    with subprocess.Popen(boot_line, stderr=subprocess.DEVNULL) as node:
        try:
            assert cli("wait --up n3 -e", endpoints(made)).code == 0
            delete_n3(made)
            got = cli("cluster apply --yes -f", str(made))
            assert (got.code, "stop it" in got.err, node.wait(READY_SECONDS)) == (0, False, 6), got
        finally:
            node.kill()


def test_down_spares_a_removed_node_of_another_cluster(cli: Cli, made: Path, tmp_path: Path) -> None:
    other = tmp_path / "other" / "cluster.toml"
    assert cli("cluster init --name demo --nodes 1 --base-port", str(free_ports(1)[0]), str(other.parent)).code == 0
    other.write_text(other.read_text().replace(f'id = "{load_cluster_file(str(other)).id}"', ""))
    assert cli("cluster up -f", str(made)).code == 0
    assert cli("member remove n3 --yes -e", endpoints(made)).code == 0
    for _ in range(2):
        got = cli("cluster down -f", str(other))
        assert (got.code, got.err, running(made)) == (0, "", ["n1", "n2", "n3"])
        # Then only the name is left to go by.
        shutil.rmtree(other.parent / "data", ignore_errors=True)


def test_a_node_that_joined_after_the_last_known_change_is_a_member(cli: Cli, made: Path) -> None:
    """n4 has never run, and only n3 is on its machine, whose log ends before n4 was added."""
    assert cli("cluster up -f", str(made)).code == 0
    assert cli("member drain n2 -e", endpoints(made)).code == 0
    assert cli("member undrain n2 -e", endpoints(made)).code == 0
    assert cli("cluster down --node n3 -f", str(made)).code == 0
    address = f"127.0.0.1:{free_ports(1)[0]}"
    commands.join.function(endpoints(made), "n4", address, made.parent / "data" / "n4", timeout=f"{READY_SECONDS}s")
    assert cli("cluster down -f", str(made)).code == 0
    text = made.read_text().replace("data/n1", "elsewhere/n1").replace("data/n2", "elsewhere/n2")
    made.write_text(f'{text}[[node]]\nid = 4\nname = "n4"\naddress = "{address}"\ndata_dir = "data/n4"\n')
    assert cli("cluster up --dry-run -o json --node n4 -f", str(made)).json["would_start"] == ["n4"]
