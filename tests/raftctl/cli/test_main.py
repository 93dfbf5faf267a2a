"""Exit codes and errors of the whole program."""

import ast
import json
import os
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.cli import registry
from raftctl.cluster.errors import explain
from raftctl.main import run
from raftnode import __version__
from raftnode.cli_common import errors
from raftnode.client.errors import failed_error
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.client import UNKNOWN, ErrorCode, Failed
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import make_data_dir
from tests.support.fake_node import FakeCluster, FakeNode
from tests.support.paths import ROOT
from tests.support.permissions import deny
from tests.support.reference import reference, rows


@pytest.mark.parametrize(
    ("code", "exit_code"),
    [
        (ErrorCode.NOT_LEADER, 5),
        (ErrorCode.NO_LEADER, 5),
        (ErrorCode.TIMED_OUT, 5),
        (ErrorCode.OVERWRITTEN, 5),
        (ErrorCode.BUSY, 5),
        (ErrorCode.BAD_REQUEST, 2),
        (ErrorCode.TOO_LARGE, 2),
        (ErrorCode.SESSION_EXPIRED, 7),
        (ErrorCode.REFUSED, 6),
        (ErrorCode.NOT_FOUND, 3),
        (ErrorCode.COMPACTED, 3),
        (ErrorCode.NO_SPACE, 6),
        (ErrorCode.SHUTTING_DOWN, 5),
        (ErrorCode.INTERNAL, 1),
    ],
)
def test_every_refusal_of_a_node_has_its_exit_code(code: ErrorCode, exit_code: int) -> None:
    """Nothing that failed exits 0."""
    assert explain(failed_error(Failed(1, code, "text"))).exit_code == exit_code


def test_every_code_of_the_protocol_is_covered() -> None:
    """A new code may not fall through."""
    assert all(explain(failed_error(Failed(1, code, "text"))).exit_code for code in ErrorCode)
    assert explain(failed_error(Failed(1, ErrorCode.TIMED_OUT, "text", UNKNOWN))).exit_code == 7


def test_an_error_is_three_lines(cli: Cli) -> None:
    """An error says what failed, why, and what to do next. Standard output stays empty."""
    got = cli("status -e 127.0.0.1:1")
    assert got.out == ""
    first, second, third = got.err.splitlines()
    assert first == "error: no node answers  [E_UNREACHABLE, exit 4]"
    assert second.startswith("  127.0.0.1:1: ")
    assert third.startswith("  check ")


@pytest.mark.parametrize("form", ["-o json", "-ojson", "--output=json", "--output jsonl"])
def test_with_json_the_error_is_json(cli: Cli, form: str) -> None:
    """This also holds for an invalid command line."""
    record = json.loads(cli(f"status -e 127.0.0.1:1 {form}").err)
    assert (record["schema"], record["code"], record["exit"]) == ("raftctl.error/1", "E_UNREACHABLE", 4)
    assert json.loads(cli(f"status --bogus {form}").err)["code"] == "E_USAGE"


@pytest.mark.parametrize(
    "line",
    [
        "",
        "kv",
        "kv fly",
        "fly",
        "kv get",
        "kv get k -o xml",
        "kv get k --timeout soon",
        "kv get k -e nonsense",
        "kv get k -e ::1:7001",
    ],
)
def test_a_command_line_that_makes_no_sense_is_exit_2(cli: Cli, line: str) -> None:
    """And says so on standard error only."""
    got = cli(line)
    assert (got.code, got.out) == (2, "")
    assert "E_USAGE, exit 2]" in got.err


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        (["kv", "put", "k", "-5"], "raftctl kv put -- k -5"),
        (["kv", "put", "k", "-x y", "--timeout", "3s"], "raftctl kv put --timeout 3s -- k '-x y'"),
        (["kv", "cas", "k", "-1", "-2", "-o", "json"], "raftctl kv cas -o json -- k -1 -2"),
        (["kv", "get", "--key"], "raftctl kv get --help; put -- before a value that begins with a dash\n"),
        (["kv", "put", "k", "--from-file"], "raftctl kv put --help; put -- before a value that begins with a dash\n"),
        (["kv", "put", "k", "--expires=5s"], "raftctl kv put --help; put -- before a value that begins with a dash\n"),
        (["kv", "delete", "-f"], "raftctl kv delete --help; put -- before a value that begins with a dash\n"),
        (["log", "range", "-5", "3"], "from 1 to"),
        (["kv", "get", "k", "--bogus"], "raftctl kv get --help"),
    ],
)
def test_a_value_that_begins_with_a_dash_gets_a_hint(
    cluster: FakeCluster, cli: Cli, words: list[str], hint: str
) -> None:
    """The printed command is the one that was meant."""
    got = cli("", *words)
    assert (got.code, hint in got.err) == (2, True), got.err


def test_help_is_exit_0_on_standard_output(cli: Cli) -> None:
    """Asked for, help is data."""
    got = cli("kv get --help")
    assert got.code == 0
    assert "Example: raftctl kv get greeting" in got.out


def test_an_unexpected_exception_is_one_short_error(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """Exit 1 and no traceback; RAFTCTL_DEBUG=1 shows it."""

    def fail(*_: object) -> None:
        raise RuntimeError("boom")

    monkeypatch.setattr("raftctl.main.run_command", fail)
    got = cli("version")
    assert got.code == 1
    assert got.err.startswith("error: unexpected RuntimeError: boom  [E_INTERNAL, exit 1]")
    monkeypatch.setenv("RAFTCTL_DEBUG", "1")
    with pytest.raises(RuntimeError):
        run(["version"])


def test_a_refused_connection_names_the_reason(cli: Cli) -> None:
    """A node that rejects the Hello says why."""
    with FakeNode(lambda _request: "", rejects="wrong cluster") as node:
        got = cli("status -e", node.address)
    assert got.code == 4
    assert "refused the connection: wrong cluster" in got.err


def test_a_closed_pipe_ends_quietly() -> None:
    """`raftctl ... | head -1` leaves no message."""
    script = f"{shlex.quote(sys.executable)} -c 'from raftctl.main import main; main()' completion bash | true"
    done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True)
    assert (done.stdout, done.stderr) == ("", "")


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="this system has no /dev/full")
def test_output_that_cannot_be_written_is_not_exit_0() -> None:
    """A full disk under standard output is a failure."""
    with open("/dev/full", "w", encoding="utf-8") as full:
        done = subprocess.run(
            [sys.executable, "-m", "raftctl.main", "version"],
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            check=False,
        )
    assert done.returncode == 1
    assert done.stderr.splitlines()[:2] == [
        "error: cannot write to standard output  [E_OUTPUT, exit 1]",
        "  No space left on device",
    ]


@pytest.mark.long
def test_a_closed_standard_output_is_a_plain_error() -> None:
    """Nothing is done: the first socket would take the closed descriptor's place."""
    script = f"{shlex.quote(sys.executable)} -m raftctl.main version >&-"
    done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith("error: standard output is closed  [E_OUTPUT, exit 1]")
    script = f"{shlex.quote(sys.executable)} -m raftctl.main lock job -- true >&-"
    assert subprocess.run(["sh", "-c", script], capture_output=True, check=False).returncode == 125


@pytest.mark.parametrize(
    ("line", "plain"),
    [
        ("--version", "version"),
        ("-h", "--help"),
        ("help", "--help"),
        ("help kv get", "kv get --help"),
        ("kv get -h", "kv get --help"),
        ("kv -h", "kv --help"),
        ("-o json --version", "version -o json"),
    ],
)
def test_help_and_version_may_be_asked_for_as_elsewhere(cli: Cli, line: str, plain: str) -> None:
    """What other tools take is not an error here."""
    got = cli(line)
    assert got == cli(plain)
    assert got.code == 0
    assert got.out


def test_version_says_the_protocol_too(cli: Cli) -> None:
    """version -o json, and -o name for the number alone."""
    record = cli("version -o json").json
    assert record["schema"] == "raftctl.version/1"
    assert record["protocol"] == 1
    assert cli("version -o name").out.strip() == record["version"]


def test_version_shows_which_nodes_are_new(cluster: FakeCluster, cli: Cli) -> None:
    """Between two upgrades of nodes; without a named cluster none is asked, and none need answer."""

    def upgraded(node_id: int, request: Any) -> wire.StatusResult | None:
        if (node_id, type(request)) != (2, wire.GetStatus):
            return None
        return wire.StatusResult(0, msgspec.structs.replace(cluster.status(2), version="9.0.0"))

    cluster.interfere = upgraded
    got = cli("version")
    assert [line.split() for line in got.out.splitlines()[1:]] == [
        ["NAME", "ID", "VERSION"],
        ["n1", "1", __version__],
        ["n2", "2", "9.0.0"],
        ["n3", "3", __version__],
    ]
    alone = cli("version -e 127.0.0.1:1")
    assert (alone.code, alone.out) == (0, got.out.splitlines(keepends=True)[0])
    assert alone.err == "the nodes' versions are not known: no node answers: 127.0.0.1:1: connection refused\n"


def test_version_does_not_wait_for_the_leader_to_check_its_members(cli: Cli, cluster: FakeCluster) -> None:
    """While a member hangs, that takes all the time of this command. The member is named: it may be the old one."""
    cluster.stop(3)
    probes: list[bool] = []
    cluster.interfere = lambda _, request: probes.append(request.probe)
    got = cli("version")
    assert (got.err, any(probes)) == ("n3 does not answer: its version is not known\n", False)


def test_version_leaves_out_a_removed_node(cli: Cli, cluster: FakeCluster) -> None:
    """It still runs at one of the endpoints."""

    def removed(node_id: int, request: Any) -> wire.StatusResult:
        status = cluster.status(node_id)
        return wire.StatusResult(0, msgspec.structs.replace(status, members=status.members[:2]))

    cluster.interfere = removed
    assert [node["name"] for node in cli("version -o json -e", cluster.endpoints).json["nodes"]] == ["n1", "n2"]


def test_completion_gives_a_script_for_each_shell(cli: Cli) -> None:
    """The scripts ask raftctl itself for words."""
    for shell in ("bash", "zsh", "fish"):
        assert "raftctl completion offer" in cli(f"completion {shell}").out
    assert cli("completion csh").code == 2


def test_arguments_are_bytes_and_output_is_utf8_in_every_locale(cluster: FakeCluster) -> None:
    """The locale decides neither which key is meant nor how the answer is written."""
    locale = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONIOENCODING": "latin-1"}
    line: list[str | bytes] = [
        sys.executable,
        "-m",
        "raftctl.main",
        "kv",
        "cas",
        "é".encode(),
        "--absent",
        b"\xff",
        "-o",
        "name",
    ]
    done = subprocess.run(line, env=os.environ | locale, capture_output=True, check=True)
    assert done.stdout == "é\n".encode()
    found = cluster.machine.query(kv.encode(kv.Get("é".encode())))
    assert kv.decode_result(found).item.value == b"\xff"


@pytest.mark.parametrize("line", ["status --cluster-id", "events list --node n1 --type", "context set -e h:1"])
def test_a_name_that_is_not_utf8_is_exit_2(cluster: FakeCluster, cli: Cli, line: str) -> None:
    """Nothing can be called that; keys and values may hold any bytes."""
    got = cli(line, "caf\udce9")
    assert (got.code, "caf\\udce9' is not UTF-8" in got.err) == (2, True)


def test_every_error_class_has_a_documented_exit_code() -> None:
    """The tree and the table of codes agree. Only commands that run a program have the codes after 122."""
    classes = [c for c in vars(errors).values() if isinstance(c, type) and issubclass(c, errors.CommandError)]
    codes = {c.exit_code for c in classes}
    of_programs = {code for code in codes if code >= errors.EXIT_LOCK_LOST}
    assert codes - of_programs | {0, 9, 130} == errors.EXIT_STATUS
    assert all(f"- {code}: " in registry.load("lock").function.__doc__ for code in of_programs)
    assert [int(code) for code, _ in rows(reference("conventions", "Exit status"))] == sorted(errors.EXIT_STATUS)


def test_permission_denied_is_neither_damage_nor_usage(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Exit code 9, whichever command meets the file."""
    data_dir = make_data_dir(tmp_path / "n1")
    file = tmp_path / "file"
    file.write_text("text")
    deny(monkeypatch, file)
    monkeypatch.setenv("RAFTCTL_CONFIG", str(file))
    for line in (
        f"kv put k --file {file}",
        f"snapshot verify {file}",
        f"snapshot inspect {file}",
        f"cluster list -f {file}",
        "context list",
        "status",
    ):
        got = cli(line)
        assert (got.code, "E_PERMISSION, exit 9]" in got.err) == (9, True), line
    for name in ("identity.json", "wal", "snapshots"):
        with monkeypatch.context() as patched:
            deny(patched, data_dir / name)
            for line in ("log info", "log verify", "log tail"):
                got = cli(f"{line} --data-dir {data_dir}")
                assert (got.code, "E_PERMISSION, exit 9]" in got.err) == (9, True), f"{line} without {name}"


def test_reads_go_on_while_a_node_is_down(cluster: FakeCluster, cli: Cli) -> None:
    """A dead endpoint in the list costs nothing."""
    cli("kv put k v")
    cluster.stop(2)
    assert cli("kv get k").out == "v\n"


ERRORS = {name for name, c in vars(errors).items() if isinstance(c, type) and issubclass(c, errors.CommandError)}


def told(call: ast.Call) -> list[bool]:
    """Return which of what, why and next step an error in the source has: each is given, and is not empty."""
    return [not (isinstance(given, ast.Constant) and not given.value) for given in call.args]


@pytest.mark.long
def test_every_error_says_what_why_and_what_to_do_next() -> None:
    """The constructor asks for all three, and none of them is the empty text."""
    calls = [
        (file.name, node)
        for file in sorted((ROOT / "raftctl").rglob("*.py"))
        if any(f"{name}(" in file.read_text(encoding="utf-8") for name in (*ERRORS, "SessionLost"))
        for node in ast.walk(ast.parse(file.read_bytes()))
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in {*ERRORS, "SessionLost"}
    ]
    assert len(calls) > 100
    assert [(name, call.lineno) for name, call in calls if told(call) != [True] * 3] == []
