"""The raftnode command: exit codes, the three-line errors, and what may be repeated."""

import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftnode import __version__
from raftnode.cli_common.errors import (
    EXIT_FALSE,
    EXIT_INTERNAL,
    EXIT_NOT_ALLOWED,
    EXIT_STATUS,
    EXIT_USAGE,
    CommandError,
)
from raftnode.commands import COMMANDS
from raftnode.core.membership import Configuration
from raftnode.core.types import EntryKind, LogEntry
from raftnode.daemon.start_check import lost_while_running
from raftnode.daemon.startup import open_data_dir
from raftnode.storage.data_dir import DataDir, read_boots, read_identity
from raftnode.storage.guard import DataDirLost
from raftnode.storage.wal import Wal
from raftnode.testing.nodes import reserved_ports
from raftnode.wire.client import (
    Answer,
    AnyRequest,
    ChangeMembers,
    ErrorCode,
    Failed,
    GetStatus,
    MemberAction,
    MembersChanged,
    MemberStatus,
    NodeStatus,
    StatusResult,
    decode_request,
)
from raftnode.wire.frame import FrameDecoder, encode_frame
from raftnode.wire.hello import PROTOCOL_VERSION, Welcome
from tests.daemon.command import Command, assert_problem
from tests.support import fake_node
from tests.support.certificates import authority
from tests.support.paths import ROOT
from tests.support.permissions import deny
from tests.support.reference import reference, rows


@pytest.fixture
def raftnode(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Command:
    return Command(monkeypatch, capsys)


@pytest.fixture
def cluster_file(tmp_path: Path) -> Path:
    file = tmp_path / "cluster.toml"
    nodes = "".join(
        f'[[node]]\nid = {n}\nname = "n{n}"\naddress = "127.0.0.1:{7000 + n}"\ndata_dir = "data/n{n}"\n'
        for n in (1, 2, 3)
    )
    file.write_text(f'[cluster]\nname = "demo"\n{nodes}')
    return file


def test_of_two_values_of_an_option_the_last_one_counts_and_the_other_is_named(
    raftnode: Command, tmp_path: Path
) -> None:
    """The node would run on the second directory, and the first one be forgotten."""
    for words in (["run", "--data-dir", "a", f"--data-dir={tmp_path}"], ["format", "--name", "a", "--name", "b"]):
        assert raftnode(*words) != 0
        assert f"'{words[1]} a' is ignored" in raftnode.err


def test_format_writes_the_identity_and_a_commented_node_toml(
    raftnode: Command, cluster_file: Path, tmp_path: Path
) -> None:
    """The first configuration lists all nodes of the file as voters; the settings file changes nothing."""
    assert raftnode("format", "--cluster-file", cluster_file, "--name", "n2") == 0
    assert "changed: true" in raftnode.err
    identity = read_identity(tmp_path / "data" / "n2")
    assert (identity.node_id, identity.node_name, identity.capacity) == (2, "n2", "voter")
    assert identity.configuration.voters == (1, 2, 3)
    assert raftnode("config", "check", "--data-dir", tmp_path / "data" / "n2") == 0
    assert 'raft.heartbeat_interval = "100ms"  # default' in raftnode.out


def test_format_may_be_repeated(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """The same identity again succeeds, says so, and changes no byte; a missing node.toml comes back."""
    data_dir = tmp_path / "d"
    command = ("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", data_dir)
    assert raftnode(*command) == 0
    before = (data_dir / "identity.json").read_bytes()
    (data_dir / "node.toml").unlink()
    assert raftnode(*command) == 0
    assert "changed: false" in raftnode.err
    assert (data_dir / "identity.json").read_bytes() == before
    assert (data_dir / "node.toml").exists()


def test_format_keeps_a_node_toml_that_was_there_first(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """A machine's set-up may write settings and certificates before it formats: they stay as they are."""
    (tmp_path / "d" / "tls").mkdir(parents=True)
    (tmp_path / "d" / "node.toml").write_text('[log]\nformat = "json"\n')
    assert raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d") == 0
    assert (tmp_path / "d" / "node.toml").read_text() == '[log]\nformat = "json"\n'


def test_format_never_touches_another_nodes_directory(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """Another node's, another cluster's and a stranger's directory are refused by name."""
    data_dir = tmp_path / "d"
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", data_dir)
    assert raftnode("format", "--cluster-file", cluster_file, "--name", "n2", "--data-dir", data_dir) == 8
    assert_problem(raftnode, "E_DATA_DIR", str(data_dir), "voter 1 (n1")
    cluster_file.write_text(cluster_file.read_text().replace("demo", "other"))
    assert raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", data_dir) == 8
    stranger = tmp_path / "stranger"
    stranger.mkdir()
    (stranger / "letter.txt").write_text("dear")
    assert raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", stranger) == 8
    assert_problem(raftnode, "E_DATA_DIR", "letter.txt")


def test_format_names_what_is_missing(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """An unknown node, a missing file and a wrong key each get their own answer."""
    assert raftnode("format", "--cluster-file", cluster_file, "--name", "n9") == 3
    assert_problem(raftnode, "E_NO_NODE", "n1, n2, n3")
    assert raftnode("format", "--cluster-file", tmp_path / "none.toml", "--name", "n1") == 2
    assert_problem(raftnode, "E_SETTINGS", "none.toml", "the file does not exist")
    cluster_file.write_text(cluster_file.read_text().replace("id = 2", "id = 1"))
    assert raftnode("format", "--cluster-file", cluster_file, "--name", "n1") == 2
    assert_problem(raftnode, "E_SETTINGS", "node[2].id", "node[1] has the same")


def test_a_path_where_a_file_stands_is_refused(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """The data directory is a directory, and so is what it stands in."""
    (tmp_path / "file").write_text("")
    for path in (tmp_path / "file", tmp_path / "file" / "below"):
        assert raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", path) == 8
        assert_problem(raftnode, "E_DATA_DIR", str(path))


def test_config_check_names_file_key_value_and_rule(raftnode: Command, tmp_path: Path) -> None:
    """Exit 2 without a traceback."""
    file = tmp_path / "node.toml"
    file.write_text('[raft]\nheartbeat_interval = "3s"\n')
    assert raftnode("config", "check", "--config", file) == 2
    assert_problem(raftnode, "E_SETTINGS", str(file), 'raft.heartbeat_interval = "3s"', "at most half")
    file.write_text('[raft]\nheartbeat_interval = "30ms"\n')
    assert raftnode("config", "check", "--config", file) == 0
    assert f'raft.heartbeat_interval = "30ms"  # {file}' in raftnode.out
    assert raftnode("config", "check", "--config", tmp_path / "none.toml") == 2
    assert raftnode("config", "check") == 2


def test_version_and_help(raftnode: Command) -> None:
    """Both go to standard output and succeed."""
    assert raftnode("--version") == 0
    assert re.fullmatch(r"raftnode \d+\.\d+\.\d+\n", raftnode.out)
    for command in ((), ("format",), ("run",), ("join",), ("config", "check")):
        assert raftnode(*command, "--help") == 0
        assert not command or "Example: raftnode " in raftnode.out


def test_every_command_and_option_is_in_the_reference() -> None:
    """The table of each command has exactly the options of its command line."""
    for path, command in COMMANDS.items():
        listed = [row[0].split()[0] for row in rows(reference("raftnode", f"raftnode {path}"))]
        assert listed == [param.declaration.flags for param in command.params], path


def test_every_exit_code_is_in_the_reference() -> None:
    assert [int(code) for code, _ in rows(reference("raftnode", "Exit status"))] == sorted(EXIT_STATUS)


@pytest.mark.long
@pytest.mark.parametrize("line", ["--data-dir={0} --config {0}/node.toml", "--data-dir {0}"])
def test_a_running_node_has_loaded_neither_typer_nor_what_only_http_needs(tmp_path: Path, line: str) -> None:
    """It would keep them for as long as it runs. A command line that it cannot read gets typer's answer."""
    program = (
        "import atexit, sys; from raftnode.__main__ import main; "
        "atexit.register(lambda: print({'typer', 'h11', 'prometheus_client'} & {*sys.modules})); main()"
    )
    words = [sys.executable, "-c", program, "run", *line.format(tmp_path / "none").split()]
    assert subprocess.run(words, capture_output=True, text=True, check=False).stdout == "set()\n"
    assert "no such option: --bogus" in subprocess.run([*words, "--bogus"], capture_output=True, text=True).stderr


def test_a_node_that_has_lost_its_data_is_not_formatted_again(raftnode: Command, tmp_path: Path) -> None:
    """A member that answers has met it. If none has, the last machine of a new cluster is only late."""
    file, data = tmp_path / "cluster.toml", tmp_path / "n2"
    format_n2 = ("format", "--cluster-file", file, "--name", "n2", "--data-dir", data)
    met = ["instance"]

    def answer(request: AnyRequest) -> fake_node.Reply:
        members = [MemberStatus(n, f"n{n}", "", "voter", instance_id=met[0] if n == 2 else "") for n in (1, 2)]
        return StatusResult(request.id, fake_node.make_status(1, members, last_log_index=3))

    with fake_node.FakeNode(answer) as node:
        addresses = (node.address, "127.0.0.1:1")
        tables = "".join(f"[[node]]\nid={n}\nname='n{n}'\naddress='{a}'\n" for n, a in enumerate(addresses, 1))
        file.write_text(f"[cluster]\nname='demo'\nid='{fake_node.CLUSTER_ID}'\n{tables}")
        assert raftnode(*format_n2) == 6
        assert_problem(raftnode, "E_LOST_DATA", "n1 has the data of its cluster", "raftctl recover")
        assert not data.exists()
        met[0] = ""
        assert raftnode(*format_n2) == 0


def test_run_beside_the_data_of_another_member_knows_what_was_lost(
    raftnode: Command, cluster_file: Path, tmp_path: Path
) -> None:
    """Formatting is advised for a cluster that has never run, and only for that."""
    data = tmp_path / "data"
    assert raftnode("run", "--data-dir", data / "n2") == 3
    assert_problem(raftnode, "E_NO_DATA_DIR", "if the node had data there", "only for a cluster that has never run")
    assert raftnode("format", "--cluster-file", cluster_file, "--name", "n1") == 0
    assert raftnode("run", "--data-dir", data / "n2") == 3
    assert_problem(raftnode, "E_NO_DATA_DIR", "the cluster has never run, so format it: raftnode format", "--name n2")
    with contextlib.closing(DataDir.open(data / "n1")) as opened:
        opened.remember_instance(2, "instance")
    with contextlib.closing(Wal.open(data / "n1" / "wal")) as wal:
        wal.append([LogEntry(1, 1, b"", EntryKind.NOOP)])
        wal.sync()
    for _ in range(2):
        assert raftnode("run", "--data-dir", data / "n2") == 3
        assert "raftnode format" not in raftnode.err
        assert raftnode.err.endswith(f"raftctl recover {data / 'n1'}\n")
        (data / "n2").mkdir(exist_ok=True)


def test_a_node_that_lost_its_data_while_it_ran_is_never_told_to_format(raftnode: Command, tmp_path: Path) -> None:
    """It had data, whether another node shows that or not."""
    file, data = tmp_path / "cluster.toml", tmp_path / "data"
    with reserved_ports(2) as ports:
        tables = "".join(f"[[node]]\nid={n}\nname='n{n}'\naddress='127.0.0.1:{p}'\n" for n, p in enumerate(ports, 1))
        file.write_text(f"[cluster]\nname='demo'\n{tables}")
        assert raftnode("format", "--cluster-file", file, "--name", "n1", "--data-dir", data) == 0
        identity = read_identity(data)
        error = lost_while_running(DataDirLost(str(data), "the log is gone"), identity)
        assert (error.exit_code, error.code) == (EXIT_INTERNAL, "E_DATA_DIR")
        assert "put the original files back" in error.next_step
        shutil.rmtree(data)
        error = lost_while_running(DataDirLost(str(data), "it has no identity.json"), identity)
        assert (error.exit_code, error.code) == (EXIT_FALSE, "E_DATA_DIR")
        assert "was moved or deleted while n1 ran" in error.what
        assert "if the directory was moved, move it back" in error.next_step
        assert "it must come back as a new member" in error.next_step
        assert "raftnode format" not in error.next_step


def test_run_without_a_data_directory_says_how_to_make_one(raftnode: Command, tmp_path: Path) -> None:
    """Missing, empty, or a file: exit 3, after which systemd leaves it alone."""
    assert raftnode("run", "--data-dir", tmp_path / "none") == 3
    assert_problem(raftnode, "E_NO_DATA_DIR", "raftnode format")
    assert raftnode("run", "--data-dir", tmp_path) == 3
    assert_problem(raftnode, "E_DATA_DIR", "identity.json")
    (tmp_path / "file").write_text("")
    assert raftnode("run", "--data-dir", tmp_path / "file") == 3
    assert_problem(raftnode, "E_DATA_DIR", "it is not a directory")


@pytest.mark.parametrize("denied", ["", "identity.json", "node.toml", "wal", "LOCK"])
def test_permission_denied_is_neither_damage_nor_usage(
    raftnode: Command, cluster_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, denied: str
) -> None:
    """Whatever of the data directory may not be touched, the exit code is 9."""
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d")
    monkeypatch.setattr("os.access", lambda *_: False)
    deny(monkeypatch, tmp_path / "d" / denied)
    assert raftnode("run", "--data-dir", tmp_path / "d") == 9
    assert_problem(raftnode, "E_PERMISSION", "Permission denied")


def test_the_printed_unit_restarts_a_node_only_where_that_can_help() -> None:
    """What needs a person ends it for good: a failed disk, wrong settings, no data directory, no permission."""
    for file in ("docs/how-to/by-hand.md", "examples/clusters/systemd/raftnode.service"):
        (codes,) = re.findall(r"^RestartPreventExitStatus=(.*)$", (ROOT / file).read_text(), re.MULTILINE)
        assert [int(code) for code in codes.split()] == [EXIT_INTERNAL, EXIT_USAGE, EXIT_FALSE, EXIT_NOT_ALLOWED]


def test_run_refuses_a_data_directory_that_is_locked(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """Two processes on one directory would destroy it: the second one names the first."""
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d")
    held = DataDir.open(tmp_path / "d")
    try:
        with pytest.raises(CommandError) as caught:
            open_data_dir(tmp_path / "d")
        assert f"process {os.getpid()}" in caught.value.why
    finally:
        held.close()


@pytest.mark.parametrize("lost", ["wal", "wal/*", "snapshots"])
def test_a_directory_that_lost_something_is_damage(
    raftnode: Command, cluster_file: Path, tmp_path: Path, lost: str
) -> None:
    """Starting it again does not help: the exit code is that of a failed disk, after which systemd leaves it alone."""
    data_dir = tmp_path / "d1"
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", data_dir)
    for path in sorted(data_dir.glob(lost), reverse=True):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    assert raftnode("run", "--data-dir", data_dir) == 1
    assert_problem(raftnode, "E_DATA_DIR", "missing", "bring it back as a new member")


def test_run_refuses_a_wrong_setting(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """Nothing is opened before the settings are right."""
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d")
    (tmp_path / "d" / "node.toml").write_text("[snapshot]\nkeep = 0\n")
    assert raftnode("run", "--data-dir", tmp_path / "d") == 2
    assert_problem(raftnode, "E_SETTINGS", "snapshot.keep = 0", "from 1 to")


def test_run_refuses_a_settings_file_that_is_missing(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """With the defaults, the node could be somebody else's: open, or on another port. Only node.toml may be missing."""
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d")
    assert raftnode("run", "--data-dir", tmp_path / "d", "--config", tmp_path / "typo.toml") == 2
    assert_problem(raftnode, "E_SETTINGS", "typo.toml", "the file does not exist", "check the path")
    (tmp_path / "d" / "node.toml").unlink()
    (tmp_path / "d" / "identity.json").unlink()
    for config in ((), ("--config", tmp_path / "d" / "node.toml")):
        assert raftnode("run", "--data-dir", tmp_path / "d", *config) != 2


def test_config_check_warns_of_milliseconds(raftnode: Command, tmp_path: Path) -> None:
    """etcd's election timeout is a number of milliseconds."""
    (tmp_path / "node.toml").write_text("[raft]\nelection_timeout_min = 1000\nelection_timeout_max = 2000\n")
    assert raftnode("config", "check", "--config", tmp_path / "node.toml") == 0
    assert "raft.election_timeout_min is very long: a plain number means seconds" in raftnode.err
    assert 'write "1000ms"' in raftnode.err
    (tmp_path / "node.toml").write_text('[raft]\nelection_timeout_min = "10s"\nelection_timeout_max = "1m"\n')
    assert raftnode("config", "check", "--config", tmp_path / "node.toml") == 0
    assert raftnode.err == ""


def test_run_names_a_port_that_is_in_use(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """Exit 8 with the address."""
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d")
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        (tmp_path / "d" / "node.toml").write_text(f'[node]\nlisten = "{address}"\n')
        assert raftnode("run", "--data-dir", tmp_path / "d") == 8
    assert f"error: cannot listen on {address}  [E_ADDRESS_IN_USE, exit 8]" in raftnode.err
    assert "as after a recovery, leave it running" in raftnode.err
    assert read_boots(tmp_path / "d") == 0, "the next start is still the first"


def test_one_port_for_members_and_for_http_is_refused(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """The system would let the node start, and refuse its port only then."""
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d")
    (tmp_path / "d" / "node.toml").write_text('[http]\nlisten = "0.0.0.0:7001"\n')
    for command in (("run",), ("config", "check")):
        assert raftnode(*command, "--data-dir", tmp_path / "d") == 8
        assert_problem(raftnode, "E_ADDRESS_IN_USE", "on 0.0.0.0:7001 for HTTP", "set http.listen in node.toml")


def test_config_check_says_that_a_directory_has_no_node(raftnode: Command, tmp_path: Path) -> None:
    """Its settings may be right all the same: they may be there before the node."""
    assert raftnode("config", "check", "--data-dir", tmp_path) == 0
    assert f"{tmp_path} has no identity.json, so no node can run there" in raftnode.err


def test_config_check_says_what_run_would_say_about_tls(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """A node that strangers could reach does not start without TLS, unless node.toml says that it may."""
    cluster_file.write_text(cluster_file.read_text().replace("127.0.0.1:7001", "192.0.2.1:7001"))
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d")
    for command in (("run",), ("config", "check")):
        assert raftnode(*command, "--data-dir", tmp_path / "d") == 2
        assert_problem(raftnode, "E_TLS_MISSING", "refusing to listen on 192.0.2.1 without TLS", 'mode = "off"')
    (tmp_path / "d" / "node.toml").write_text('[tls]\nmode = "off"\n')
    assert raftnode("config", "check", "--data-dir", tmp_path / "d") == 0
    (tmp_path / "d" / "node.toml").write_text('[tls]\nmode = "optional"\n')
    for command in (("run",), ("config", "check")):
        assert raftnode(*command, "--data-dir", tmp_path / "d") == 2
        assert_problem(raftnode, "E_TLS_FILES", "node.crt")


def test_config_check_warns_of_a_revocation_that_fits_nobody(
    raftnode: Command, cluster_file: Path, tmp_path: Path
) -> None:
    """The node starts with it, so the check succeeds."""
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d")
    authority().issue(tmp_path / "d" / "tls", "raft://demo/node/n1")
    (tmp_path / "d" / "tls" / "access.toml").write_text('[[revoked]]\nname = "node/n3"\n')
    assert raftnode("config", "check", "--data-dir", tmp_path / "d") == 0, raftnode.err
    assert "revokes 'node/n3', but no client can have such a name" in raftnode.err


def test_run_names_an_address_of_another_machine(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """An address that is not this machine's cannot be listened at."""
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", tmp_path / "d")
    (tmp_path / "d" / "node.toml").write_text('[node]\nlisten = "192.0.2.1:7001"\n[tls]\nmode = "off"\n')
    assert raftnode("run", "--data-dir", tmp_path / "d") == 8
    assert "cannot listen on 192.0.2.1:7001  [E_LISTEN, exit 8]" in raftnode.err
    assert raftnode.err.count("192.0.2.1") == 1


def test_a_single_node_runs_leads_and_stops_on_sigterm(raftnode: Command, cluster_file: Path, tmp_path: Path) -> None:
    """The real program: listens, leads alone, exits 0, and its log says so."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    text = f'[cluster]\nname = "one"\n[[node]]\nid = 1\nname = "n1"\naddress = "127.0.0.1:{port}"\n'
    cluster_file.write_text(text)
    data_dir = tmp_path / "d"
    raftnode("format", "--cluster-file", cluster_file, "--name", "n1", "--data-dir", data_dir)
    log_file = tmp_path / "log"
    with log_file.open("w") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", "raftnode", "run", "--data-dir", str(data_dir)], cwd=ROOT, stderr=log
        )
    try:
        while "event=leader.changed" not in log_file.read_text() and process.poll() is None:
            time.sleep(0.01)
        process.send_signal(signal.SIGTERM)
        assert process.wait() == 0
    finally:
        process.kill()
        process.wait()
    assert [
        event
        for event in ("node.starting", "node.listening", "node.stopping", "node.stopped")
        if f"event={event}" not in log_file.read_text()
    ] == []
    (events,) = (data_dir / "events").iterdir()
    assert '"type":"node.stopped"' in events.read_text().splitlines()[-1]


class FakeCluster:
    """A leader that speaks the client protocol: node 1 of "demo", and whoever is added."""

    def __init__(self) -> None:
        self._socket = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._socket.getsockname()[1]}"
        self.cluster_id = "c1"
        self.role = "leader"
        self.leader_address = self.address
        self.members = [MemberStatus(1, "n1", self.address, "voter", 5, 6)]
        self.changes: list[ChangeMembers] = []
        self.fail_next: list[Failed] = []
        self.close_after_change = False
        self.role_after_change = "leader"
        self.configuration_index = 1
        self.on_change: Callable[[], None] = lambda: None
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._socket.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._socket.close()

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._socket.accept()
            except OSError:
                return
            with connection, contextlib.suppress(ConnectionError):
                self._talk(connection)

    def _talk(self, connection: socket.socket) -> None:
        decoder = FrameDecoder()
        welcomed = False
        while data := connection.recv(65536):
            for body in decoder.feed(data):
                if not welcomed:
                    welcomed = True
                    connection.sendall(
                        encode_frame(Welcome(PROTOCOL_VERSION, self.cluster_id, 1, "i1", "n1", version=__version__))
                    )
                    continue
                answer = self._answer(decode_request(body))
                if answer is None:
                    return
                connection.sendall(encode_frame(answer))

    def _answer(self, request: AnyRequest) -> Answer | None:
        if isinstance(request, GetStatus):
            return StatusResult(request.id, self._status())
        assert isinstance(request, ChangeMembers)
        if self.fail_next:
            return replace(self.fail_next.pop(0), id=request.id)
        self.changes.append(request)
        self.on_change()
        self.role = self.role_after_change
        (operation,) = request.operations
        kind = "observer" if operation.action is MemberAction.ADD_OBSERVER else "learner"
        if all(member.name != operation.name for member in self.members):
            self.members.append(MemberStatus(4, operation.name, operation.address, kind, 0, 1))
        if self.close_after_change:
            self.close_after_change = False
            return None
        return MembersChanged(request.id, True, 9, self.members, 1, 1, 1, 1, 0, 0)

    def _status(self) -> NodeStatus:
        return fake_node.make_status(
            1,
            self.members,
            cluster_id=self.cluster_id,
            address=self.address,
            role=self.role,
            leader_id=1,
            leader_address=self.leader_address,
            commit_index=5,
            applied_index=5,
            last_log_index=5,
            configuration_index=self.configuration_index,
        )


@pytest.fixture
def fake_cluster() -> Iterator[FakeCluster]:
    cluster = FakeCluster()
    yield cluster
    cluster.close()


@pytest.fixture
def join(raftnode: Command, fake_cluster: FakeCluster, tmp_path: Path) -> Callable[..., int]:
    """Run the usual join command with further options."""

    def run(*more: str) -> int:
        return raftnode(
            "join",
            "--cluster",
            fake_cluster.address,
            "--name",
            "n4",
            "--address",
            "127.0.0.1:7004",
            "--data-dir",
            tmp_path / "d4",
            "--timeout",
            "2",
            *more,
        )

    return run


def test_join_makes_a_learner_and_its_data_directory(
    raftnode: Command, join: Callable[..., int], fake_cluster: FakeCluster, tmp_path: Path
) -> None:
    """The id is the leader's choice; the configuration lists the members of its answer."""
    assert join() == 0
    assert "joined as node 4" in raftnode.err
    assert "if it replaces a member, " in raftnode.err, "member add would make one voter too many"
    assert "raftctl member replace OLD n4 --address " in raftnode.err
    assert "waiting" not in raftnode.err, "no command waits for this node"
    assert "changed: true" in raftnode.err
    identity = read_identity(tmp_path / "d4")
    assert (identity.cluster_id, identity.node_id, identity.capacity) == ("c1", 4, "learner")
    assert identity.configuration.voters == (1,)
    assert identity.configuration.learners == (4,)
    assert (tmp_path / "d4" / "node.toml").exists()


def test_join_as_an_observer(join: Callable[..., int], tmp_path: Path) -> None:
    """--observer asks for a permanent read-only copy."""
    assert join("--observer") == 0
    identity = read_identity(tmp_path / "d4")
    assert identity.capacity == "observer"
    assert isinstance(identity.configuration, Configuration)
    assert identity.configuration.observers == (4,)


def test_join_may_be_repeated_also_while_the_cluster_is_down(
    raftnode: Command, join: Callable[..., int], fake_cluster: FakeCluster, tmp_path: Path
) -> None:
    """A script that runs join before run at every boot works."""
    assert join() == 0
    assert join() == 0
    assert "n4 is already a member, as node 4" in raftnode.err
    assert "changed: false" in raftnode.err
    assert len(fake_cluster.changes) == 1
    assert (
        raftnode(
            "join",
            "--cluster",
            "127.0.0.1:1",
            "--name",
            "n4",
            "--address",
            "127.0.0.1:7004",
            "--data-dir",
            tmp_path / "d4",
        )
        == 0
    )
    assert "no leader answered, so it may have been removed since" in raftnode.err


def test_join_goes_on_after_a_crash_between_its_steps(
    join: Callable[..., int], fake_cluster: FakeCluster, tmp_path: Path
) -> None:
    """The cluster knows the member, the directory is not there: it gets the id that the member has."""
    fake_cluster.members.append(MemberStatus(6, "n4", "127.0.0.1:7004", "learner", 0, 1))
    assert join() == 0
    assert fake_cluster.changes == []
    assert read_identity(tmp_path / "d4").node_id == 6


def test_join_finds_out_what_became_of_a_change_whose_answer_was_lost(
    join: Callable[..., int], fake_cluster: FakeCluster, tmp_path: Path
) -> None:
    """The connection breaks after the change: the command looks, and does not add the member twice."""
    fake_cluster.close_after_change = True
    assert join() == 0
    assert len(fake_cluster.changes) == 1
    assert read_identity(tmp_path / "d4").node_id == 4


def test_join_whose_change_is_not_committed_asks_again(
    join: Callable[..., int], fake_cluster: FakeCluster, tmp_path: Path
) -> None:
    """Its addition may still be undone, and its id be given to another node."""
    fake_cluster.members.append(MemberStatus(4, "n4", "127.0.0.1:7004", "learner", 0, 1))
    fake_cluster.configuration_index = 6
    assert join() == 0
    assert len(fake_cluster.changes) == 1


def test_join_that_never_learns_what_became_of_it_is_exit_7(
    raftnode: Command, join: Callable[..., int], fake_cluster: FakeCluster, tmp_path: Path
) -> None:
    """The answer is lost, and then nobody leads: the node may be a member, and the same command goes on."""
    fake_cluster.close_after_change = True
    fake_cluster.role_after_change = "follower"
    assert join("--timeout", "0.5") == 7
    assert_problem(raftnode, "E_UNKNOWN", "n4 may have been added to the cluster", "repeat the command")
    assert not (tmp_path / "d4").exists()


def test_an_interrupted_join_says_what_it_may_have_left(
    raftnode: Command, join: Callable[..., int], fake_cluster: FakeCluster
) -> None:
    """A member without a data directory; the same command goes on."""
    fake_cluster.on_change = lambda: signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
    assert join() == 130
    assert_problem(raftnode, "E_INTERRUPTED", "n4 may already be a member", "repeat the command")


def test_join_waits_for_a_busy_leader_and_gives_up_on_a_refusal(
    raftnode: Command, join: Callable[..., int], fake_cluster: FakeCluster, tmp_path: Path
) -> None:
    """What may pass is tried again; what a safety check forbids is told at once."""
    fake_cluster.fail_next = [Failed(2, ErrorCode.BUSY, "another change is in progress")]
    assert join() == 0
    fake_cluster.members.pop()
    fake_cluster.fail_next = [Failed(2, ErrorCode.REFUSED, "nine members are enough")]
    assert (
        raftnode(
            "join",
            "--cluster",
            fake_cluster.address,
            "--name",
            "n5",
            "--address",
            "127.0.0.1:7005",
            "--data-dir",
            tmp_path / "d5",
        )
        == 6
    )
    assert_problem(raftnode, "E_REFUSED", "nine members are enough", "raftctl member list")


@pytest.mark.parametrize(
    ("member", "exit_code", "code"),
    [
        (MemberStatus(2, "n4", "127.0.0.1:7009", "voter", 0, 1), 8, "E_MEMBER_EXISTS"),
        (MemberStatus(2, "n2", "127.0.0.1:7004", "voter", 0, 1), 8, "E_MEMBER_EXISTS"),
        (MemberStatus(2, "n4", "127.0.0.1:7004", "voter", 5, 6), 6, "E_MEMBER_WIPED"),
        (MemberStatus(2, "n4", "127.0.0.1:7004", "voter", 0, 1), 6, "E_MEMBER_WIPED"),
        (MemberStatus(2, "n4", "127.0.0.1:7004", "learner", 3, 4), 6, "E_MEMBER_WIPED"),
        (MemberStatus(2, "n4", "127.0.0.1:7004", "observer", 0, 1), 6, "E_MEMBER_WIPED"),
    ],
)
def test_join_takes_over_nobodys_name_address_or_past(
    raftnode: Command,
    join: Callable[..., int],
    fake_cluster: FakeCluster,
    tmp_path: Path,
    member: MemberStatus,
    exit_code: int,
    code: str,
) -> None:
    """A wiped member comes back under a new id only: its old promises are lost."""
    fake_cluster.members.append(member)
    assert join() == exit_code
    assert_problem(raftnode, code)
    assert not (tmp_path / "d4").exists()


def test_join_refuses_a_directory_of_another_node_or_cluster(
    raftnode: Command, join: Callable[..., int], fake_cluster: FakeCluster, tmp_path: Path
) -> None:
    """A formatted directory belongs to one node of one cluster."""
    assert join() == 0
    assert (
        raftnode(
            "join",
            "--cluster",
            fake_cluster.address,
            "--name",
            "n5",
            "--address",
            "127.0.0.1:7005",
            "--data-dir",
            tmp_path / "d4",
        )
        == 8
    )
    assert_problem(raftnode, "E_DATA_DIR", "n4 at 127.0.0.1:7004")
    fake_cluster.cluster_id = "c2"
    assert join() == 8
    assert_problem(raftnode, "E_DATA_DIR", "c1", "c2")


def test_join_refuses_endpoints_of_two_clusters(raftnode: Command, tmp_path: Path) -> None:
    """Neither of them is asked to take the node in."""
    with fake_node.FakeCluster() as one, fake_node.FakeCluster(cluster_id="beef") as other:
        endpoints = f"{one.endpoints},{other.endpoints}"
        where = ("--name", "n9", "--address", "127.0.0.1:7009", "--data-dir", tmp_path / "d9")
        assert raftnode("join", "--cluster", endpoints, *where) == 2
        assert_problem(raftnode, "E_USAGE", "c0ffee", "beef")
        assert one.count(ChangeMembers) == other.count(ChangeMembers) == 0
    assert not (tmp_path / "d9").exists()


@pytest.mark.long
def test_join_without_a_leader_fails_in_time(
    raftnode: Command, join: Callable[..., int], fake_cluster: FakeCluster
) -> None:
    """Exit 5 where nodes answer and none leads; exit 4 where none answers."""
    fake_cluster.role, fake_cluster.leader_address = "follower", ""
    assert join("--timeout", "0.5") == 5
    assert_problem(raftnode, "E_NO_LEADER", fake_cluster.address)
    assert (
        raftnode(
            "join",
            "--cluster",
            "127.0.0.1:1,127.0.0.1:2",
            "--name",
            "n4",
            "--address",
            "127.0.0.1:7004",
            "--data-dir",
            "d",
            "--timeout",
            "0.5",
        )
        == 4
    )
    assert_problem(raftnode, "E_UNREACHABLE", "127.0.0.1:1, 127.0.0.1:2")


@pytest.mark.parametrize(
    ("option", "value"), [("--cluster", "here"), ("--cluster", ","), ("--address", "h"), ("--name", "a b")]
)
def test_join_checks_its_options(raftnode: Command, tmp_path: Path, option: str, value: str) -> None:
    """Exit 2 before anything is asked."""
    options = {"--cluster": "127.0.0.1:1", "--name": "n4", "--address": "127.0.0.1:7004"} | {option: value}
    flat = [part for pair in options.items() for part in pair]
    assert raftnode("join", *flat, "--data-dir", tmp_path / "d") == 2
    assert option in raftnode.err


@pytest.mark.parametrize(
    ("words", "what"),
    [
        ("", "a command is missing"),
        ("jion", "no such command 'jion'"),
        ("join", "missing option '--cluster'"),
        ("run --frob", "no such option: --frob"),
        ("config", "a command is missing"),
        ("join --cluster a:1 --name n4 --address a:2 --data-dir d --timeout 2x", "invalid value for --timeout: '2x'"),
    ],
)
def test_a_command_line_that_makes_no_sense_is_three_lines(raftnode: Command, words: str, what: str) -> None:
    """As every other error: what, why, and what to do next, with exit code 2."""
    assert raftnode(*words.split()) == 2
    first, second, third = raftnode.err.splitlines()[-3:]
    assert first.startswith(f"error: {what}")
    assert first.endswith("[E_USAGE, exit 2]")
    assert second.startswith("  usage: raftnode")
    assert third.startswith("  see: raftnode")


@pytest.mark.parametrize("words", ["-- config check", "config -- check", "-- config -- check"])
def test_two_dashes_before_the_command_mean_nothing(raftnode: Command, words: str) -> None:
    assert raftnode(*words.split(), "--config", os.devnull) == 0
    assert raftnode("run", "--", "--dev") == 2


def test_a_note_for_a_closed_standard_error_is_dropped(
    raftnode: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("raftnode.commands.start", lambda **options: 0)
        patch.setattr("sys.stderr", None)
        assert (raftnode("run", "--data-dir", "a", "--data-dir", tmp_path), raftnode.out) == (0, "")


@pytest.mark.parametrize(("group", "names"), [("", "format run join gateway config"), ("config", "check reload")])
def test_help_lists_the_commands(raftnode: Command, group: str, names: str) -> None:
    assert raftnode(*group.split(), "--help") == 0
    assert re.findall(r"^  (\w+) ", raftnode.out.partition("Commands:")[2], re.MULTILINE) == names.split()


def test_a_node_runs_without_a_standard_output(raftnode: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("raftnode.commands.start", lambda **options: 0)
        patch.setattr("sys.stdout", None)
        assert (raftnode("run", "--dev"), raftnode("run", "--help")) == (0, 1)


def test_help_may_be_asked_for_with_h(raftnode: Command) -> None:
    """As with raftctl."""
    assert raftnode("-h") == 0
    assert "Run one node" in raftnode.out
    assert raftnode("join", "-h") == 0


@pytest.mark.parametrize(
    ("words", "step"),
    [
        ("rnu --data-dir d", "did you mean: raftnode run --data-dir d"),
        ("run --datadir=d", "did you mean: raftnode run --data-dir=d"),
        ("config chekc --data-dir d", "did you mean: raftnode config check --data-dir d"),
        ("jion", "see: raftnode --help"),
        ("rnu --help", "see: raftnode --help"),
        ("reformat", "see: raftnode --help"),
        ("run --wal-dir d", "see: raftnode run --help"),
    ],
)
def test_only_a_typo_gets_a_suggestion_which_is_a_whole_command(raftnode: Command, words: str, step: str) -> None:
    assert raftnode(*words.split()) == 2
    what, _, last = raftnode.err.splitlines()
    assert ("mean" in what, "Possible" in what, last.strip()) == (False, False, step)
