"""raftctl cluster on this machine, with a small program in raftnode's place."""

import contextlib
import errno
import fcntl
import os
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from raftctl.launcher import processes
from raftctl.local.cluster_files import chosen_credentials, load_cluster_file
from raftnode.cli_common.errors import UsageError
from raftnode.client.dispatch.fanout import Answers
from raftnode.core.types import EntryKind, LogEntry
from raftnode.provisioning.format import format_node
from raftnode.storage.data_dir import DataDir
from raftnode.storage.wal import Wal
from raftnode.wire.client import MemberStatus, StatusResult
from tests.raftctl.conftest import Cli
from tests.support.certificates import authority
from tests.support.fake_node import make_status
from tests.support.fake_raftnode import fixed_node

pytestmark = pytest.mark.usefixtures("fake_raftnode")


def answer_with(monkeypatch: pytest.MonkeyPatch, answers: Answers[StatusResult]) -> None:
    """Stand in for the nodes on other machines."""
    for module in ("raftctl.local.cluster_files", "raftnode.client.dispatch.leader_search"):
        monkeypatch.setattr(f"{module}.ask_all", lambda *_, **__: answers)
    monkeypatch.setattr("raftnode.provisioning.peer_query.run_round", lambda *_, **__: answers)


def test_init_writes_the_file_and_formats_the_directories(made: Path) -> None:
    """cluster init: a random id, the names n1.., consecutive ports, data directories beside the file."""
    file = load_cluster_file(str(made))
    assert (file.name, len(file.id), [n.name for n in file.nodes]) == ("demo", 32, ["n1", "n2", "n3"])
    assert all(Path(n.data_path, "identity.json").exists() for n in file.nodes)
    assert not made.with_name("cluster.toml.part").exists()


@pytest.mark.parametrize(
    ("existing", "wanted", "differs"),
    [
        ("", "--tls", "--tls"),
        ("--no-tls", "--tls --dry-run", "--tls"),
        ("--tls", "--no-tls", "--no-tls"),
        ("--host 192.0.2.1 --no-tls", "--host 192.0.2.1", "--tls"),
        ("", "--name other", "--name"),
        ("--nodes 1", "--nodes 3", "--nodes"),
        ("--base-port 7101", "--base-port 7001", "--base-port"),
        ("--host 127.0.0.2", "--host 127.0.0.1", "--host"),
        ("--tls --name other --nodes 1 --base-port 7101 --host 127.0.0.2", "", ""),
        ("--tls --nodes 2 --base-port 7101 --host ::1", "--tls --nodes 2 --base-port 7101 --host ::1 --name c", ""),
        ("", "--no-tls --nodes 3 --base-port 7001 --host 127.0.0.1", ""),
    ],
)
def test_init_accepts_an_existing_cluster_only_if_it_fits_the_given_options(
    cli: Cli, tmp_path: Path, existing: str, wanted: str, differs: str
) -> None:
    directory = str(tmp_path / "c")
    assert cli(f"cluster init {existing}", directory).code == 0
    got = cli(f"cluster init --if-not-exists {wanted}", directory)
    assert (got.code, got.error) == ((6, "E_EXISTS") if differs else (0, ""))
    assert differs in got.err


def test_init_accepts_the_options_that_have_made_a_cluster_which_has_changed_since(cli: Cli, tmp_path: Path) -> None:
    init = f"cluster init {tmp_path}/c --if-not-exists"
    assert cli(f"{init} --nodes 3 --base-port 7101").code == 0
    file = tmp_path / "c/cluster.toml"
    head, _, *others = file.read_text().split("[[node]]")
    file.write_text("[[node]]".join([head, *others]))
    options = ["--nodes 3 --base-port 7101", "--nodes 2 --base-port 7102", "--nodes 5"]
    assert [cli(f"{init} {each}").code for each in options] == [0, 0, 6]


@pytest.mark.parametrize("mode", ["optional", "off"])
def test_init_with_tls_refuses_a_cluster_that_also_admits_plain_clients(cli: Cli, tmp_path: Path, mode: str) -> None:
    cli("cluster init --tls", str(tmp_path / "c"))
    (tmp_path / "c/data/n2/node.toml").write_text(f'[tls]\nmode = "{mode}"\n')
    got = cli("cluster init --tls --if-not-exists", str(tmp_path / "c"))
    assert (got.code, "TLS is not required on n2" in got.err) == (6, True)


def test_init_never_replaces_a_cluster(cli: Cli, made: Path) -> None:
    """Exit 6; with --if-not-exists it is changed false; data without a file is not touched either."""
    before = made.read_bytes()
    refused = cli("cluster init", str(made.parent))
    assert (refused.code, f"raftctl cluster up {shlex.quote(str(made.parent))};" in refused.err) == (6, True)
    assert cli("cluster init --if-not-exists -o json", str(made.parent)).json["changed"] is False
    assert cli("cluster init --if-not-exists --dry-run -o json", str(made.parent)).json["would_change"] is False
    assert made.read_bytes() == before
    made.unlink()
    assert cli("cluster init", str(made.parent)).code == 6
    made.write_bytes(before)


def test_init_shows_first_what_it_would_do(cli: Cli, tmp_path: Path) -> None:
    """--dry-run makes nothing."""
    assert cli("cluster init --dry-run -o json", str(tmp_path / "new")).json["would_change"] is True
    assert not (tmp_path / "new").exists()


def test_init_takes_an_empty_disk_and_the_last_ports(cli: Cli, tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    assert cli("cluster init --base-port 65533", str(tmp_path)).code == 0


@pytest.mark.parametrize(
    "arguments", ["--nodes 0", "--nodes three", "--base-port 65534", "--name 'a b'", "--host 0.0.0.0"]
)
def test_init_refuses_numbers_and_names_that_cannot_be(cli: Cli, tmp_path: Path, arguments: str) -> None:
    """Exit 2, and nothing was made."""
    assert cli(f"cluster init {arguments}", str(tmp_path / "new")).code == 2
    assert not (tmp_path / "new").exists()


def test_init_needs_a_directory(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An unset variable in a script is not the current directory."""
    monkeypatch.chdir(tmp_path)
    assert cli("cluster init ''").code == 2
    assert os.listdir(tmp_path) == []


def test_init_refuses_several_hosts(cli: Cli, tmp_path: Path) -> None:
    """All nodes were put on the last one. The same host twice is fine."""
    got = cli("cluster init --dry-run --host 127.0.0.1 --host 127.0.0.2", str(tmp_path / "new"))
    assert (got.code, "--host is given twice" in got.err) == (2, True)
    assert cli("cluster init --dry-run --host 127.0.0.1 --host 127.0.0.1", str(tmp_path / "new")).code == 0


def test_init_that_fails_leaves_nothing_behind(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Why the disk refused is in the error, and the command can be repeated."""

    def refuse(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, "no space")

    monkeypatch.setattr("raftnode.provisioning.format.format_data_dir", refuse)
    got = cli("cluster init", str(tmp_path / "new"))
    assert got.code == 6
    assert "no space" in got.err
    assert os.listdir(tmp_path) == []


def test_up_starts_what_does_not_run_and_down_stops_it(cli: Cli, made: Path) -> None:
    """Both are idempotent: a second time is changed false."""
    up = cli("cluster up -o json -f", str(made)).json
    assert (up["changed"], up["started"], up["status"]["health"]) == (True, ["n1", "n2", "n3"], "healthy")
    assert up["status"]["quota"] == {"data_bytes": 0, "quota_bytes": 1 << 28, "member": "n1", "exceeded": False}
    again = cli("cluster up -o json -f", str(made)).json
    assert (again["changed"], again["running"]) == (False, ["n1", "n2", "n3"])
    endpoints = ",".join(n.address for n in load_cluster_file(str(made)).nodes)
    assert cli("cluster up -f", str(made)).err == f"export RAFTCTL_ENDPOINTS={endpoints}\n"
    listed = cli("cluster list -o json -f", str(made)).json["nodes"]
    assert all(n["running"] for n in listed)
    assert cli("cluster down --dry-run -o json -f", str(made)).json["would_stop"] == ["n1", "n2", "n3"]
    assert cli("cluster down -o json --node n2 -f", str(made)).json["stopped"] == ["n2"]
    assert cli("cluster up --dry-run -o json -f", str(made)).json["would_start"] == ["n2"]
    assert cli("cluster down -o json -f", str(made)).json["stopped"] == ["n1", "n3"]
    assert cli("cluster down -o json -f", str(made)).json["changed"] is False


def test_up_names_a_node_that_has_recorded_its_removal(cli: Cli, made: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftctl.launcher.removed_nodes.has_recorded_removal", lambda path: path.endswith("n3"))
    planned = cli("cluster up --dry-run -o json -f", str(made)).json
    assert (planned["would_start"], planned["not_members"]) == (["n1", "n2"], ["n3"])


@pytest.mark.parametrize("is_member", [False, True])
def test_a_stranger_at_a_nodes_address_is_reported(cli: Cli, made: Path, is_member: bool) -> None:
    """Neither the same node id in another cluster, nor another member, is the node."""
    file = load_cluster_file(str(made))
    own = file.nodes[0]
    status = make_status(2, [], cluster_id=file.id) if is_member else make_status(own.id, [], cluster_name="other")
    with fixed_node(own.address, status):
        got = cli("cluster up --node n1 --timeout 5s -f", str(made))
    assert got.code == 8
    assert f"node {status.node_id} of cluster {status.cluster_name}" in got.err or "n1 exited with code" in got.err


def test_a_node_without_its_data_is_not_started_nor_formatted_again(cli: Cli, made: Path) -> None:
    """Before its first start it is formatted. After that it comes back as a new member, and nothing is started."""
    data = made.parent / "data"
    shutil.rmtree(data / "n3")
    got = cli("cluster up -f", str(made))
    assert (got.code, f"format it: raftnode format --cluster-file {shlex.quote(str(made))} --name n3" in got.err) == (
        3,
        True,
    )
    for node in (1, 2):
        with contextlib.closing(DataDir.open(data / f"n{node}")) as opened:
            opened.remember_instance(3, "instance")
        with contextlib.closing(Wal.open(data / f"n{node}" / "wal")) as wal:
            wal.append([LogEntry(1, 1, b"", EntryKind.NOOP)])
            wal.sync()
    got = cli("cluster up -f", str(made))
    assert (got.code, "raftnode format" in got.err) == (3, False)
    assert f"cluster up -f {shlex.quote(str(made))} --node n1 --node n2" in got.advice
    assert not any(node["running"] for node in cli("cluster list -o json -f", str(made)).json["nodes"])


@pytest.mark.parametrize("path", ["raftnode", "data/{}"])
def test_only_the_node_of_this_machine_is_started(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    """Nodes on several machines may have the same path: here it belongs to the one that was formatted in it."""
    answers: Answers[StatusResult] = Answers()
    answer_with(monkeypatch, answers)
    file, data = tmp_path / "cluster.toml", tmp_path / path.format(2)
    nodes = (f"[[node]]\nid={i}\nname='n{i}'\naddress='h{i}:1'\ndata_dir='{path.format(i)}'\n" for i in (1, 2, 3))
    file.write_text("[cluster]\nname='demo'\n" + "".join(nodes))
    got = cli("cluster up --dry-run -f", str(file))
    assert got.code == 3
    assert (
        "if this is the machine of n1 and the cluster has never run, first: raftnode format --cluster-file" in got.err
    )
    members = [MemberStatus(n, f"n{n}", "", "voter", instance_id=f"instance-{n}") for n in (1, 2, 3)]
    for node in (2, 3):
        status = make_status(node, members, cluster_id=load_cluster_file(str(file)).id, last_log_index=9)
        answers.answers[f"h{node}:1"] = StatusResult(0, status)
    got = cli("cluster up --dry-run -f", str(file))
    assert "if this is the machine of n1, mount its disk; if that is impossible, bring it back" in got.err
    assert "raftnode format" not in got.err
    assert cli("cluster up --dry-run --node n2 -f", str(file)).err.endswith("on its own machine; n2 runs at h2:1\n")
    del answers.answers["h2:1"]
    format_node(load_cluster_file(str(file)), "n2", None)
    got = cli("cluster up --dry-run -f", str(file))
    assert got.out == "changed: false  would start: n2\n"
    assert got.err == "not on this machine: n1, n3\n"
    assert cli("cluster up --dry-run --node n3 -f", str(file)).code == 3
    assert cli("cluster up --dry-run --node n2 --node n3 -f", str(file)).code == 3
    file.write_text(file.read_text() + "kind='observer'\n")
    assert "first: raftnode join --cluster h1:1,h2:1 --name n3" in cli("cluster up --node n3 -f", str(file)).err
    with (data / "LOCK").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        listed = cli("cluster list -o json -f", str(file)).json["nodes"]
        assert [node["running"] for node in listed] == [False, True, False]
        assert cli("cluster down --dry-run -o json -f", str(file)).json["would_stop"] == ["n2"]


def test_a_node_of_this_machine_that_has_lost_its_data_is_named(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its address shows which one it is, and nobody says whether the cluster has run: it may be a dead disk."""
    answer_with(monkeypatch, Answers())
    file = tmp_path / "cluster.toml"
    for module in ("launcher.startable", "commands.cluster.local"):
        monkeypatch.setattr(f"raftctl.{module}.is_surely_here", lambda address: address == "h3:1")
    nodes = (f"[[node]]\nid={i}\nname='n{i}'\naddress='h{i}:1'\ndata_dir='n{i}'\n" for i in (1, 2, 3))
    file.write_text("[cluster]\nname='demo'\n" + "".join(nodes))
    got = cli("cluster up -f", str(file))
    assert (got.code, f"n3 cannot start: there is no data in {tmp_path}/n3" in got.err) == (3, True), got.err
    assert "mount it; " in got.err
    assert "RECOVER FROM A DEAD DISK" in got.err
    assert "--name n3" in got.err
    assert [line.split()[3] for line in cli("cluster list -f", str(file)).out.splitlines()] == ["RUNS", "-", "-", "no"]
    format_node(load_cluster_file(str(file)), "n2", None)
    got = cli("cluster up --dry-run -f", str(file))
    assert got.out == "changed: false  would start: n2\n"
    assert f"n3 belongs to this machine, but {tmp_path}/n3 has no data for it" in got.err
    assert cli("cluster up --dry-run --node n2 --node n3 -f", str(file)).error == "E_NO_DATA_DIR"
    # A copy of another node's data must not be started in its place.
    (tmp_path / "n2").rename(tmp_path / "n3")
    got = cli("cluster up --dry-run -f", str(file))
    assert (got.code, "[E_NO_NODE, " in got.err) == (3, True), got


def test_the_variable_with_credentials_wins_over_files_beside_the_cluster_file(
    cli: Cli, made: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They may be of another authority. Nodes without TLS need none, and the shell is set up so."""
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", "/own")
    got = cli("cluster up --node n2 -f", str(made))
    assert (got.code, got.err.splitlines()[-1].endswith(" RAFTCTL_CREDENTIALS=")) == (0, True), got.err
    file = load_cluster_file(str(made))
    authority().issue(Path(file.nodes[0].data_path, "tls"), "raft://demo/node/n1")
    assert chosen_credentials(file) == "/own"
    monkeypatch.delenv("RAFTCTL_CREDENTIALS")
    assert chosen_credentials(file) == f"{file.nodes[0].data_path}/tls"


def test_a_node_that_does_not_stop_is_killed_only_on_request(cli: Cli, made: Path) -> None:
    """cluster down: exit 7 at the timeout; --kill is explicit."""
    (made.parent / "data" / "n1" / "stubborn").touch()
    assert cli("cluster up -f", str(made), "--node", "n1").code == 0
    got = cli("cluster down --timeout 0.2s -f", str(made))
    assert got.code == 7
    assert "n1" in got.err
    assert cli("cluster down --timeout 0.1s --kill -o json -f", str(made)).json["killed"] == ["n1"]


@pytest.mark.parametrize("has_other_device", [False, True], ids=["ext4", "btrfs"])
@pytest.mark.parametrize(
    ("lock", "kind", "name", "is_node"),
    [
        (fcntl.flock, fcntl.LOCK_EX, "LOCK", True),
        (fcntl.flock, fcntl.LOCK_SH, "LOCK", False),
        (fcntl.lockf, fcntl.LOCK_EX, "LOCK", False),
        (fcntl.flock, fcntl.LOCK_EX, "other", False),
    ],
    ids=["a node", "a probe", "a backup program", "another file"],
)
def test_only_the_exclusive_flock_shows_a_node(tmp_path, monkeypatch, lock, kind, name, is_node, has_other_device):
    """Any other process that has the file open would get the node's SIGTERM."""
    if has_other_device:
        monkeypatch.setattr("os.major", lambda _: 0xFFF)
    with contextlib.ExitStack() as stack:
        files = {each: stack.enter_context((tmp_path / each).open("w+")) for each in ("LOCK", "other")}
        lock(files[name], kind)
        assert processes.locked_by(str(tmp_path)) == (os.getpid() if is_node else None)
        assert (str(tmp_path) in processes.locked_directories()) == is_node


def test_a_process_that_has_got_the_id_of_an_ended_node_is_not_signalled(monkeypatch: pytest.MonkeyPatch) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        monkeypatch.setattr(processes, "locked_by", Mock(side_effect=[other.pid, None]))
        processes.send_signal("data", signal.SIGKILL)
    assert other.returncode == 0


@pytest.mark.parametrize("has_pidfd", [True, False])
def test_only_the_holder_of_the_lock_is_signalled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_pidfd: bool
) -> None:
    """The number in LOCK may be stale, or that of a node in a container: here it belongs to another process."""
    if not has_pidfd:
        monkeypatch.setattr("os.pidfd_open", Mock(side_effect=OSError(errno.ENOSYS, "old kernel")), raising=False)
    (tmp_path / "LOCK").write_text(f"{os.getpid()}\n", encoding="utf-8")
    processes.send_signal(str(tmp_path), signal.SIGKILL)
    lock = "import fcntl, time; f = open('LOCK'); fcntl.flock(f, fcntl.LOCK_EX); print(flush=True); time.sleep(99)"
    with subprocess.Popen([sys.executable, "-ISc", lock], cwd=tmp_path, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        assert processes.lock_held(str(tmp_path))
        assert processes.locked_by(str(tmp_path)) == holder.pid
        processes.send_signal(str(tmp_path), signal.SIGKILL)
    assert holder.returncode == -signal.SIGKILL
    assert not processes.lock_held(str(tmp_path))


def test_down_stops_nothing_if_a_process_cannot_be_seen(cli: Cli, made: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As that of a node in another container, which has the same data directory: exit 6."""
    monkeypatch.setattr("raftctl.launcher.stopping.locked_by", lambda _: None)
    with (made.parent / "data" / "n2" / "LOCK").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        got = cli("cluster down -f", str(made))
    assert got.code == 6
    assert "cannot stop n2" in got.err


@pytest.mark.parametrize("can_begin_session", [True, False])
def test_a_started_node_gets_nothing_of_the_command_that_started_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, can_begin_session: bool
) -> None:
    """No open file, such as the lock of a cron job; not its directory, its session, or a signal that it blocks.

    This also holds if Python was built for an old C library, whose posix_spawn cannot begin a session.
    """
    spawn = os.posix_spawn

    def old_spawn(*arguments: Any, setsid: bool = False, **options: Any) -> int:
        if setsid:
            raise NotImplementedError("posix_spawn: setsid unavailable on this platform")
        return spawn(*arguments, **options)

    if not can_begin_session:
        monkeypatch.setattr(os, "posix_spawn", old_spawn)
    say = """import os, signal
    print(sorted(map(int, os.listdir("/proc/self/fd")))[:-1], os.getcwd(), os.getsid(0) == os.getpid())
    print(signal.pthread_sigmask(signal.SIG_BLOCK, ()), signal.getsignal(signal.SIGHUP))""".replace("\n    ", "\n")
    read, write = os.pipe()
    os.set_inheritable(write, True)
    # flock(1) leaves its lock on descriptor 3. If that was free, the pipe has it now.
    was_inheritable = os.get_inheritable(3)
    os.set_inheritable(3, True)
    ignored = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    monkeypatch.chdir("/")
    try:
        child = processes.launch("n1", str(tmp_path), [sys.executable, "-ISc", say])
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        signal.signal(signal.SIGHUP, ignored)
        os.set_inheritable(3, was_inheritable)
    os.close(write)
    assert os.read(read, 1) == b"", "the child has the pipe open"
    os.close(read)
    os.waitpid(child.pid, 0)
    assert child.log_tail() == [f"[0, 1, 2] {tmp_path} True", "set() 0"]
    assert os.getcwd() == "/"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "must be a section [cluster]"),
        ("[cluster]\nname = 'a'", "at least one [[node]]"),
        ("[cluster]\nname = 1\n[[node]]\nid = 1\nname = 'a'\naddress = 'h:1'\ndata_dir = 'd'", "cluster.name"),
        ("[cluster]\nname = 'a'\n[[node]]\nid = 'x'\nname = 'a'\naddress = 'h:1'\ndata_dir = 'd'", "node[1].id"),
        ("[cluster]\nname = 'a'\n[[node]]\nid = 1\nname = 'a'\naddress = 'h'\ndata_dir = 'd'", "node[1].address"),
        ("[cluster]\nname = 'a'\n[[node]]\nid = 1\nname = 'a'\naddress = 'h:1'", "node[1].data_dir"),
        ("not toml", "is not TOML"),
    ],
)
def test_a_bad_cluster_file_names_the_file_and_the_key(tmp_path: Path, text: str, reason: str) -> None:
    """Exit 2 and no traceback."""
    path = tmp_path / "cluster.toml"
    path.write_text(text, encoding="utf-8")
    with pytest.raises(UsageError) as caught:
        load_cluster_file(str(path))
    assert str(path) in caught.value.what
    assert reason in f"{caught.value.what} {caught.value.why}"


def test_a_cluster_file_that_is_not_there(cli: Cli, tmp_path: Path) -> None:
    """And a node that is not in it."""
    assert cli("cluster up -f", str(tmp_path / "cluster.toml")).code == 2


def formatted_here(file: Path, *hosts: str) -> None:
    """Write a cluster file with a node at each host, and make all data directories here, as `recover` does."""
    nodes = (f"[[node]]\nid={i}\nname='n{i}'\naddress='{h}:{i}'\ndata_dir='n{i}'\n" for i, h in enumerate(hosts, 1))
    file.write_text("[cluster]\nname='demo'\n" + "".join(nodes))
    for number in range(1, len(hosts) + 1):
        format_node(load_cluster_file(str(file)), f"n{number}", None)


def test_directories_that_were_made_for_other_machines_are_not_started(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node that listens at all addresses would run on the copy, and could vote twice in a term."""
    own: set[str] = set()
    answer_with(monkeypatch, Answers())
    monkeypatch.setattr("raftctl.local.cluster_files.is_of_this_machine", own.__contains__)
    file = tmp_path / "cluster.toml"
    formatted_here(file, "h1", "h2", "h3")
    got = cli("cluster up --dry-run -f", str(file))
    assert (got.code, got.error, "has no data" in got.err) == (3, "E_NO_NODE", False), got
    own.add("h2:2")
    got = cli("cluster up --dry-run -f", str(file))
    assert (got.out, got.err) == ("changed: false  would start: n2\n", "not on this machine: n1, n3\n")
    assert cli("cluster up --dry-run --node n1 -f", str(file)).error == "E_NO_NODE"
    (tmp_path / "n3" / "identity.json").write_text("damaged")
    assert cli("cluster up --dry-run --node n2 -f", str(file)).code == 0
    assert cli("cluster up --dry-run --node n1 -f", str(file)).error == "E_NO_NODE"
    # Behind NAT, a machine does not have the address of its node.
    for name in ("n2", "n3"):
        shutil.rmtree(tmp_path / name)
    assert cli("cluster up --dry-run -f", str(file)).out == "changed: false  would start: n1\n"


def test_a_copy_of_a_running_node_is_not_started(cli: Cli, made: Path) -> None:
    """The answers of the running node would count as proof that the copy has started."""
    file = load_cluster_file(str(made))
    node = file.nodes[1]
    with fixed_node(node.address, make_status(node.id, [], cluster_id=file.id)):
        for options in ("--dry-run", "--no-wait"):
            got = cli(f"cluster up {options} -f", str(made))
            assert (got.code, got.error, "n2 is already running" in got.err) == (8, "E_ADDRESS_TAKEN", True), got
    assert not list(made.parent.glob("data/*/raftnode.log"))
