"""cluster up and down with nodes that are processes: the rarer cases."""

import re
import shlex
import socket
import subprocess
from pathlib import Path

import pytest

from raftctl.launcher.processes import raftnode_command
from raftctl.local.cluster_files import load_cluster_file
from tests.raftctl.conftest import Cli, interrupt_the_command
from tests.support.certificates import Authority, authority
from tests.support.fake_node import make_status
from tests.support.fake_raftnode import fixed_node

pytestmark = pytest.mark.usefixtures("fake_raftnode")


def test_a_running_cluster_keeps_a_file_that_cannot_form_one(cli: Cli, made: Path) -> None:
    """0.1.0 accepted keys of the operator's own, and addresses that only this machine can dial: they are warnings."""
    assert cli("cluster up -f", str(made)).code == 0
    text = made.read_text().replace("127.0.0.1", "0.0.0.0", 1)
    port = re.search(r"0\.0\.0\.0:(\d+)", text)
    assert port is not None
    made.write_text(f"{text}[site]\nroom = 'b12'\n")
    for command in ("up", "list", "down"):
        got = cli(f"cluster {command} -f", str(made))
        assert got.code == 0, got.err
        assert ": site: unknown key 'site'" in got.err
        assert "delete it, or comment it out" in got.err
        assert f'node[1].address = "0.0.0.0:{port[1]}"' in got.err
        assert f"raftctl member update n1 --address HOST:{port[1]}" in got.err
    assert cli("cluster list -o json -f", str(made)).err == ""
    assert cli("cluster init --if-not-exists", str(made.parent)).code == 0
    assert cli("tls init -f", str(made)).code == 0
    assert cli("cluster plan -f", str(made)).code == 3


def test_up_leaves_out_who_has_not_joined_yet(cli: Cli, made: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Learners and observers join a cluster that runs: the command for that is printed."""
    with made.open("a") as file:
        file.write('[[node]]\nid = 4\nname = "n4"\naddress = "127.0.0.1:9"\ndata_dir = "d 4"\nkind = "observer"\n')
    up = cli("cluster up -f", str(made))
    add = f"raftctl cluster add '{made.parent}' n4 --observer"
    assert (up.code, up.err.splitlines()[0]) == (0, f"n4 has not joined yet: {add}")

    (made.parent / "deployed").mkdir()
    (made.parent / "deployed" / "state.json").write_text("{}")
    assert cli("cluster up -f", str(made)).err.splitlines()[0] == f"n4 has not joined yet: raftctl deploy '{made}'"

    (made.parent / "deployed" / "state.json").unlink()
    monkeypatch.setattr("raftctl.launcher.file_advice.is_local", lambda _, address: address != "127.0.0.1:9")
    voters = ",".join(n.address for n in load_cluster_file(str(made)).voters)
    join = f"raftnode join --cluster {voters} --name n4 --address 127.0.0.1:9 --data-dir '{made.parent}/d 4' --observer"
    assert cli("cluster up -f", str(made)).err.splitlines()[0] == f"n4 has not joined yet: {join}"
    assert cli("cluster down -f", str(made)).code == 0


def test_up_and_the_commands_after_it_use_a_nodes_own_certificate(cli: Cli, made: Path) -> None:
    """On the machine of the data directories nobody needs other credentials."""
    nodes = load_cluster_file(str(made)).nodes
    for node in nodes:
        authority().issue(Path(node.data_path, "tls"), f"raft://demo/node/{node.name}")
    up = cli("cluster up -f", str(made))
    assert (up.code, "HEALTHY" in up.out) == (0, True)
    variables = dict(word.split("=", 1) for word in shlex.split(up.err)[1:])
    assert variables["RAFTCTL_CREDENTIALS"] == str(Path(nodes[0].data_path, "tls"))
    endpoints, credentials = variables["RAFTCTL_ENDPOINTS"], variables["RAFTCTL_CREDENTIALS"]
    assert cli("status -e", endpoints, "--credentials", credentials).code == 0
    assert cli("cluster down -f", str(made)).code == 0


def test_a_node_that_ends_at_start_is_reported_with_its_log(cli: Cli, made: Path) -> None:
    """The last lines of raftnode.log are the reason. The other nodes keep running, which must not be a secret."""
    (made.parent / "data" / "n2" / "broken").touch()
    got = cli("cluster up -f", str(made))
    assert got.code == 7
    assert "n2 exited with code 1" in got.err
    assert "the disk is on fire" in got.err
    assert f"started and running: n1, n3; to stop: raftctl cluster down -f '{made}'" in got.err
    assert cli("cluster up -f", str(made)).code == 1, "this run started nothing that keeps running"


def test_nodes_that_elect_nobody_in_time_are_exit_7(cli: Cli, made: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """They keep running and may still do it. So they do after an interruption, which says how to stop them."""
    for name in ("n1", "n2", "n3"):
        (made.parent / "data" / name / "leaderless").touch()
    while re.search("did not answer|no node answers", (got := cli("cluster up --timeout 0.3s -f", str(made))).err):
        assert got.code == 7
    assert got.code == 7, got.err
    assert "no leader was found within 0.3 s" in got.err
    assert "last known: there is no leader" in got.err
    assert f"raftctl wait --leader -e {load_cluster_file(str(made)).nodes[0].address}," in got.err
    monkeypatch.setattr("raftctl.launcher.waiting._pause", lambda *_: interrupt_the_command())
    got = cli("cluster up --timeout 20s -f", str(made))
    assert got.code == 130
    assert f"raftctl cluster down -f '{made}'" in got.err


def test_a_node_whose_address_is_taken_says_so_itself(cli: Cli, made: Path, tmp_path: Path) -> None:
    """Who has taken it may refuse the command before the node has ended, and that is not what is wrong."""
    own = load_cluster_file(str(made)).nodes[0]
    authority().issue(Path(own.data_path, "tls"), f"raft://demo/node/{own.name}")
    stranger = Authority.create("other CA").issue(tmp_path / "other", "raft://other/node/n1")
    with fixed_node(own.address, make_status(own.id, [], cluster_name="other"), stranger):
        got = cli("cluster up --node n1 -f", str(made))
    assert "n1 exited with code 1" in got.err


def test_a_node_that_ends_at_once_was_not_started(cli: Cli, made: Path) -> None:
    """Also with --no-wait: a script would wait for it for minutes."""
    (made.parent / "data" / "n1" / "broken").touch()
    got = cli("cluster up --no-wait -f", str(made))
    assert (got.code, got.out) == (7, "")
    assert "n1 exited with code 1" in got.err
    assert "the disk is on fire" in got.err
    assert cli("cluster up --no-wait --node n2 -f", str(made)).code == 0, "one node at fault stops no other"


def test_a_node_is_awaited_where_it_listens(cli: Cli, made: Path) -> None:
    """After `member update`, the cluster file has its old address."""
    # A port that is free on 127.0.0.1 may be in use on another address.
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("0.0.0.0", 0))
        port = holder.getsockname()[1]
        (made.parent / "data" / "n2" / "node.toml").write_text(f'[node]\nlisten = "0.0.0.0:{port}"\n')
        got = cli("cluster up --timeout 10s -f", str(made))
    assert got.code == 0, got.err
    assert f",127.0.0.1:{port}," in got.err


def test_credentials_of_another_cluster_in_the_variable_are_no_riddle(
    cli: Cli, made: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They win, and may be left in the shell by an earlier command."""
    nodes = load_cluster_file(str(made)).nodes
    for node in nodes:
        authority().issue(Path(node.data_path, "tls"), f"raft://demo/node/{node.name}")
    other = Authority.create("other CA").issue(tmp_path / "other", "raft://demo/client/anna?role=admin")
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(other))
    got = cli("cluster up -f", str(made))
    assert (got.code, got.error) == (7, "E_TLS_CA")
    assert cli("cluster up -f", str(made)).code == 9, "the nodes run already"
    assert (
        f"use the credentials next to the cluster file: --credentials {shlex.quote(f'{nodes[0].data_path}/tls')}; or"
        in got.err
    )
    monkeypatch.delenv("RAFTCTL_CREDENTIALS")
    assert cli("cluster up -f", str(made)).code == 0


def test_a_started_node_imports_nothing_from_the_current_directory(tmp_path: Path) -> None:
    """There may be a program called uuid.py, which is the user's own."""
    (tmp_path / "uuid.py").write_text("raise SystemExit('executed')")
    assert b"raftnode" in subprocess.check_output(raftnode_command("--version"), cwd=tmp_path)
