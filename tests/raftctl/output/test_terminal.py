"""What others chose (names, keys, reasons, files) never steers a terminal, and can be pasted into a shell."""

import ast
import json
import re
import subprocess
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftctl.output.formats import json_text, yaml_text
from raftctl.output.output import Output
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import printable, quote
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.raftctl.scripted import event, fill
from tests.support.fake_node import FakeCluster, Reply
from tests.support.paths import ROOT

STEERING = "\x1b[2J\x9b31m\u202e\x7f\x07\r\nFORGED"
"""Escape and control sequences, also in C1; a change of direction; a line that looks like the program's own."""

GRAMMAR = {"address", "leader_address", "cluster_id", "role", "kind", "state", "storage_state", "progress"}
GRAMMAR |= {"cursor", "omitted_until"}
"""Fields that the program compares or dials."""


def steering(value: Any, field: str = "") -> Any:
    """Return a node's answer with every free text in it followed by STEERING."""
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.replace(value, **{f: steering(getattr(value, f), f) for f in value.__struct_fields__})
    if isinstance(value, list | tuple):
        return type(value)(steering(item, field) for item in value)
    if isinstance(value, dict):
        return {key: steering(item, field) for key, item in value.items()}
    return value + STEERING if type(value) is str and field not in GRAMMAR else value


LINES = (
    "status",
    "status -o wide",
    "status --color always",
    "top --every 10ms --count 1 -o table",
    "cluster health",
    "doctor",
    "doctor --check",
    "member list",
    "member remove 2 --dry-run",
    "member remove 2 --yes --timeout 0.1s",
    "member transfer 2 --dry-run",
    "member replace 2 n9 --address 127.0.0.1:7009 --dry-run",
    "snapshot trigger --all",
    "snapshot list",
    "log info",
    "log range 1 2",
    "log tail",
    "log stats",
    "log diff 1 2",
    "log bisect 1 2",
    "log export 1 2 --dry-run",
    "events list",
    "events tail",
    "events list -o name",
    "kv list",
    "kv list -o name",
    "kv get $KEY",
    "kv cas $KEY a b",
    "wait --members 4 --timeout 0.1s",
    "wait --leader -o name",
    "bundle create b.zip --force",
    "status --bundle b.zip",
    "log tail --bundle b.zip",
    "events list --bundle b.zip",
    "member can-stop 2",
)


@pytest.mark.parametrize("refuse", [False, True])
def test_no_text_of_a_node_steers_the_terminal(
    cluster: FakeCluster, cli: Cli, refuse: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In tables, titles, names, errors and notes: only line ends and what was asked for with --color get through."""
    monkeypatch.chdir(tmp_path)
    fill(cluster, 2)
    cli("kv put", f"k{STEERING}", f"v{STEERING}")
    cluster.events = [event(1, 1), event(2, 2)]

    def answer(node: int, request: Any) -> Reply:
        if refuse and not isinstance(request, wire.GetStatus):
            return wire.Failed(0, wire.ErrorCode.REFUSED, f"no{STEERING}")
        return steering(cluster._answer(node, request))

    cluster.interfere = answer
    for line in LINES:
        words = [f"k{STEERING}" if word == "$KEY" else word for word in line.split()]
        got = cli("", *words)
        assert "this is a bug in raftctl" not in got.err, line
        for text in (re.sub(r"\x1b\[[0-9;]*m", "", got.out) if "color" in line else got.out, got.err):
            assert printable(text, keep="\n") == text, line
            assert not re.search(r"^\s*FORGED", text, re.MULTILINE), line


@given(st.text(st.characters(max_codepoint=0xFFFF, exclude_categories=[])))
def test_json_and_yaml_escape_what_is_not_printable(text: str) -> None:
    """C1 and changes of direction too; and it is still the same text."""
    assert json_text(text).isprintable()
    assert json.loads(json_text(text)) == text or any("\ud800" <= c <= "\udfff" for c in text)
    assert yaml_text({"text": text}) == f"text: {json_text(text)}"


def test_no_record_of_a_stream_steers_the_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    """Each is one line."""
    for form in ("table", "name", "jsonl"):
        Output(form).emit_record("thing", {"name": STEERING}, STEERING, STEERING)
    assert [line.isprintable() for line in capsys.readouterr().out.split("\n")[:-1]] == [True] * 3


def test_quoted_words_come_back_from_the_shell() -> None:
    """Byte for byte, and nothing in them steers the terminal."""
    words = ["", "a b", "$(id)", "it's", "[::1]:7001", "\x1b[2J'\\", "a\nb", "\udcff\udce9", "é", "\x9b1"]
    line = " ".join(map(quote, words))
    assert line.isprintable()
    done = subprocess.run(["bash", "-c", f"printf '%s\\0' {line}"], stdout=subprocess.PIPE, check=True)
    assert done.stdout.split(b"\0")[:-1] == [word.encode("utf-8", "surrogateescape") for word in words]


NUMBERS = {
    "error.detail",
    "index",
    "log.first_index",
    "SKIP_INDEXES",
    "skip",
    "gap",
    "f' --slots {slots}' * (slots > 1)",
    "node",
    "process.process",
    "details.process",
    "pid",
}
QUOTED = {"' '.join(options)", "addresses", "directory", "holder", "reach", "told", "used", "where"}
PLAIN = {
    *NUMBERS,
    *QUOTED,
    # Pki.option
    *("option", "self.option", "pki.option", "authority.option"),
    "key.hex()",
    "os.getpid()",
    "' '.join(map(str, places.processes))",
    "' '.join(map(str, processes))",
    "' '.join(directories)",
    "_at([m.address for m in node.others])",
    "_at(others)",
    "_reach(node)",
    "_with(node)",
    "_with(occupant)",
    "asked",
    "chosen",
    "request.options",
    "self._options(members)",
    "self._options(self.others)",
    "kind",
    "names_gone",
    "old.serial",
    "role",
    "role or 'more'",
    "self.owner",
}
"""What stands in printed commands and needs no quotes, or has them already."""

COMMAND = r"(?:raftctl (?!cannot)(?=[a-z-])|raftnode (?=[a-z-])|export RAFT|kill )([^;:,`()&|\n]*)"


def test_every_value_in_a_printed_command_is_quoted() -> None:
    """Names, paths and addresses may hold anything that a shell acts on."""
    found = []
    for file in (*sorted((ROOT / "raftctl").rglob("*.py")), *sorted((ROOT / "raftnode").rglob("*.py"))):
        source = file.read_text(encoding="utf-8")
        if not re.search(r"""f"[^"\n]*\b(raftctl|raftnode|export|kill) [^"\n]*{""", source):
            continue
        for node in ast.walk(ast.parse(source)):
            if not isinstance(node, ast.JoinedStr):
                continue
            values = [v.value for v in node.values if isinstance(v, ast.FormattedValue)]
            numbers = iter(range(len(values)))
            text = "".join(str(v.value) if isinstance(v, ast.Constant) else f"\0{next(numbers)}\0" for v in node.values)
            for command in re.findall(COMMAND, text):
                found += [
                    (file.name, node.lineno, ast.unparse(values[int(n)])) for n in re.findall("\0(\\d+)\0", command)
                ]
    assert len(found) > 40
    assert [
        (f, line, v)
        for f, line, v in found
        if not v.startswith(("quote(", "quote_path(", "' '.join(map(quote, ", "' '.join((quote(", "foreign_options("))
        and v not in PLAIN
    ] == []


def test_an_error_has_three_lines_whatever_it_quotes() -> None:
    """A line end in a name does not make a fourth."""
    lines = UsageError("a\nb", "c\x1b[1m", "d\r").lines()
    assert lines == ["error: a\\nb  [E_USAGE, exit 2]", "  c\\x1b[1m", "  d\\r"]
