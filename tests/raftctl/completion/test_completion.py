"""Completion: what the shells are offered."""

import shlex
import subprocess
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftctl.cli import registry
from raftctl.completion.offer import CANDIDATES, FILES
from raftctl.completion.shells import read_line
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.raftctl.hard_names import KEYS, fill
from tests.raftctl.keys import put
from tests.support.certificates import authority
from tests.support.fake_node import SILENCE, FakeCluster


@pytest.fixture
def store(cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    fill(cluster, cli, monkeypatch)
    return cluster


def offers(cli: Cli, line: str) -> list[str]:
    """Return the words that bash would insert for the end of a line."""
    how, *words = cli("completion offer -- bash", line, " \t\n\"'><=;|&(:").out.splitlines()
    assert how in ("only", "files")
    return words or [how]


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("raftctl kv g", ["get"]),
        ("raftctl stat", ["status"]),
        ("raftctl kv get --ra", ["--raw"]),
        ("raftctl -o j", ["json", "jsonl"]),
        ("raftctl status --output=j", ["json", "jsonl"]),
        ("raftctl -o json log b", ["bisect"]),
        ("raftctl nothing ", ["only"]),
        ("raftctl kv put k --file ", ["files"]),
        ("raftctl completion b", ["bash"]),
        ("raftctl status n", ["n1", "n2"]),
        ("raftctl member can-stop n", ["n1", "n2"]),
        ("raftctl member replace w", ["with\\ space"]),
        ("raftctl member replace n1 ", ["only"]),
        ("raftctl log diff n1 n", ["n1", "n2"]),
        ("raftctl log diff ./", ["files"]),
        ("raftctl log range 1 9 --node n", ["n1", "n2"]),
        ("raftctl log range 1 9 --data-dir . --key ", ["only"]),
        ("raftctl kv get u", ["user:4"]),
        ("raftctl kv get user:", ["4"]),
        ("raftctl kv get --hex 7", [KEYS[2].encode().hex(), KEYS[0].encode().hex()]),
        ("raftctl kv get --hex 6", [KEYS[5].encode().hex(), KEYS[1].encode().hex()]),
        ("raftctl kv get --hex x", ["only"]),
        ("raftctl kv get u ", ["only"]),
        ("raftctl context use ", ["prod\\ \\[eu\\]"]),
        ("raftctl events tail --type snapshot.s", ["snapshot.saved", "snapshot.sending", "snapshot.sent"]),
        ("raftctl cluster down --node ", ["one", "two"]),
        ("raftctl tls renew ", ["alice"]),
        ("raftctl status >", ["files"]),
        ("raftnode ", ["config", "format", "gateway", "join", "run"]),
        ("raftnode format --cluster-file cluster.toml --name t", ["two"]),
    ],
)
def test_the_end_of_a_line_is_completed(
    store: FakeCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str, found: list[str]
) -> None:
    """By the commands' declarations, the cluster, the contexts and the files that the line names."""
    monkeypatch.chdir(tmp_path)
    nodes = "".join(f'[[node]]\nid = {i}\nname = "{name}"\naddress = "h:{i}"\n' for i, name in ((1, "one"), (2, "two")))
    (tmp_path / "cluster.toml").write_text(f'[cluster]\nname = "demo"\n{nodes}')
    (tmp_path / "pki" / "alice").mkdir(parents=True)
    (tmp_path / "pki" / "alice" / "client.crt").touch()
    (tmp_path / "pki" / "ca.key").touch()
    assert offers(cli, line) == found
    assert store.count(wire.Write) == 0


def test_the_nodes_that_the_line_names_are_asked(
    store: FakeCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """--endpoint, --context and --credentials may stand anywhere before; a client sees the keys that it may read."""
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", "127.0.0.1:1")
    credentials = authority().issue(tmp_path / "alice", "raft://demo/client/alice?role=reader&prefix=user&prefix=x")
    assert offers(cli, "raftctl --context 'prod [eu]' kv get u") == ["user:4"]
    assert offers(cli, f"raftctl kv get -e {store.endpoints} u") == ["user:4"]
    with FakeCluster(1, credentials={1: authority().issue(tmp_path / "n1", "raft://demo/node/n1")}) as secured:
        put(secured, *KEYS)
        secured.caller = wire.CallerResult(0, "raft://demo/client/alice?role=reader&prefix=user&prefix=x")
        with_tls = f"raftctl -e {secured.endpoints} --credentials {credentials}"
        assert offers(cli, f"{with_tls} member drain ") == ["n1"]
        assert offers(cli, f"{with_tls} kv get ") == ["user:4"]
        assert offers(cli, f"{with_tls} kv get i") == ["only"]
        asked = [kv.decode_query(r.query) for r in secured.nodes[1].requests if isinstance(r, wire.Read)]
        prefixes = {query.prefix for query in asked if isinstance(query, kv.List)}
        assert prefixes == {b"user", b"x"}, "another would be denied, and recorded"


def test_what_all_offered_keys_begin_with_is_true_of_all_keys(store: FakeCluster, cli: Cli) -> None:
    """A shell inserts that part; only the first keys are offered."""
    put(store, *(f"many/a{number:03}" for number in range(200)), "many/b")
    found = offers(cli, "raftctl kv get m")
    assert len(found) < 60
    assert {word[:6] for word in found} == {"many/a", "many/b"}


def test_a_silent_cluster_offers_nothing_and_costs_no_time(
    store: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command itself would wait for five seconds."""
    monkeypatch.delenv("RAFTCTL_COMPLETION_TIMEOUT")
    store.interfere = lambda _node, _request: SILENCE
    begin = time.monotonic()
    done = cli("completion offer -- zsh raftctl kv get", "u")
    assert (done.code, done.out, done.err) == (0, "only\n", "")
    assert time.monotonic() - begin < 2


def test_bash_reads_what_is_inserted_as_the_word() -> None:
    """Whatever the word, wherever the cursor is, with and without an open quote."""
    words = [*KEYS[:5], "a=b:c@d", "~", "#", "{a,b}", "x&y|z;(<>)", "$HOME", "\\", "''", "^a^b", "-n 漢"]
    lines, expected = [], []
    for word in words:
        for begun in ("", "'", '"', "''", '""'):
            line = read_line(f"raftctl {begun}", "=:@")
            if (inserted := line.insert(word)) is not None:
                lines.append(f"printf '%s\\0' {begun}{inserted}{line.quote}")
                expected.append(word)
    done = subprocess.run(["bash", "-c", "\n".join(lines)], capture_output=True, text=True, check=True)
    assert done.stdout.split("\0")[:-1] == expected
    assert len(lines) > 4 * len(words)


@given(st.lists(st.text("a \t'\"\\<>=:@$`!é")))
def test_a_line_is_split_as_it_was_quoted(words: list[str]) -> None:
    """Whatever stands in it."""
    assert read_line(f"{shlex.join(words)} ", "=:@").words == [*words, ""]


def test_each_value_can_be_offered_or_cannot_be_known() -> None:
    """A new metavar belongs into CANDIDATES, FILES, or here."""
    known = {*CANDIDATES, *FILES}
    others = {
        param.declaration.metavar
        for path in registry.COMMANDS
        for param in registry.load(path).params
        if param.kind is not bool and not param.declaration.choices and param.declaration.metavar not in known
    }
    numbers = {"N", "I", "LO", "HI", "INDEX", "TERM", "REVISION", "PORT", "COMPARISON"}
    assert others == numbers | {"NEW", "ID", "LOGIN", "HOST", "HOST:PORT", "DURATION", "WHEN"} | {
        "CLUSTER",
        "VALUE",
        "EXPECTED",
        "TEXT",
        "WORD",
        "WORDS",
        "COMMAND",
    }
