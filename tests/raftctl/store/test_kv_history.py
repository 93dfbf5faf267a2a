"""raftctl kv history and kv get --revision; kv delete --prefix; kv list --start and --count; kv watch --state."""

import io
import json
import sys
from pathlib import Path

import pytest

from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import apply, contents
from tests.support.fake_node import FakeCluster
from tests.support.shared_machine import SharedMachine

STORY = (kv.Put(b"k", b"one"), kv.Put(b"k2", b"other"), kv.Delete(b"k"), kv.Put(b"k", b"two"), kv.Put(b"z", b""))


def test_a_key_has_its_changes_and_its_earlier_values(cluster: FakeCluster, cli: Cli) -> None:
    apply(cluster, *STORY)
    assert " ".join(cli("kv history k").out.split()) == "REVISION OP VALUE 1 put one 3 delete - 4 put two"
    assert cli("kv history k -o jsonl").lines[1] == {
        "schema": "raftctl.kv.change/1",
        "revision": 3,
        "op": "delete",
        "key": "k",
        **dict.fromkeys(("ts", "by", "client", "cause")),
    }
    assert cli("kv history never").error == "E_NOT_FOUND"
    found = [cli(f"kv get k --revision {revision} --raw") for revision in range(7)]
    assert [got.out or got.code for got in found] == [3, "one", "one", 3, "two", "two", 3]
    earlier = cli("kv get k --revision 2 -o json").json
    assert (earlier["revision"], earlier["create_revision"], earlier["version"]) == (1, 1, 1)
    assert cli("kv get k --revision 5 -o json").json == cli("kv get k -o json").json


def test_what_is_forgotten_may_be_in_the_log(cluster: FakeCluster, cli: Cli) -> None:
    cluster.machine = SharedMachine(changes_max=2)
    apply(cluster, *STORY)
    for got in (cli("kv get k --revision 1"), cli("kv history never")):
        assert (got.code, got.error, got.advice[0].startswith("log tail --key ")) == (3, "E_COMPACTED", True)
    partial = cli("kv history k")
    assert (partial.code, partial.advice) == (0, ["log tail --key k"])
    assert cli("kv history k -o json").json["lost_before"] == 3


def test_keys_are_counted_and_deleted_by_prefix(cluster: FakeCluster, cli: Cli) -> None:
    cluster.machine.raise_level(2)
    apply(cluster, kv.Put(b"u", b""), *(kv.Put(b"t/%04d" % n, b"") for n in range(1002)))
    assert cli("kv list t/ --count").out == "1002\n"
    assert cli("kv list --count --start t/1000 -o json").json["count"] == 3
    assert cli("kv list t/ --start t/1000x -o name").out == "t/1001\n"
    assert cli("kv list v --count").out == "0\n"
    refused = cli("kv delete --prefix t/")
    assert (refused.code, refused.advice) == (2, ["kv delete --prefix --dry-run t/"])
    assert cli("kv delete --prefix t/ --dry-run -o json").json["count"] == 1002
    assert cli("kv delete --prefix '' --yes").code == 2
    assert len(cluster.log) == 1003
    assert cli("kv delete --prefix t/ --yes -o json").json == {
        "schema": "raftctl.kv.delete.prefix/1",
        "prefix": "t/",
        "changed": True,
        "count": 1002,
        "revision": 1005,
        "undo": "raftctl kv export t/ --revision 1003 --skip-leased | raftctl kv import - --if-absent",
        "warnings": ["this can be undone only for a short time or not at all, because the leader retains no past"],
    }
    assert cli("kv delete --prefix t/ --yes").out.startswith("changed: false  0 keys")
    assert (contents(cluster), len(cluster.log)) == ({b"u": b""}, 1005)
    assert cli("kv delete --prefix '' --all --yes -o json").json["count"] == 1


@pytest.mark.parametrize(("answer", "left"), [("y\n", 1), ("\n", 3)])
def test_a_terminal_is_asked_with_the_number_of_keys(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, answer: str, left: int
) -> None:
    cluster.machine.raise_level(2)
    apply(cluster, *STORY)
    terminal = io.StringIO(answer)
    monkeypatch.setattr(terminal, "isatty", lambda: True)
    monkeypatch.setattr(sys, "stdin", terminal)
    assert "Delete 2 keys with the prefix 'k' from cluster demo?" in cli("kv delete --prefix k").err
    assert len(contents(cluster)) == left


def test_a_state_belongs_to_one_cluster_and_one_prefix(cluster: FakeCluster, cli: Cli, tmp_path: Path) -> None:
    """It also passes the changes of other keys."""
    state = tmp_path / "state"
    assert cli(f"kv watch k --state {state} --once").out == ""
    apply(cluster, *STORY)
    assert [line["revision"] for line in cli(f"kv watch k --state {state} --once --after 3").lines] == [1, 2, 3, 4]
    saved = json.loads(state.read_text())
    assert saved == {"schema": "raftctl.kv.watch.state/1", "cluster_id": "c0ffee", "prefix": "k", "revision": 5}
    for change, code in (({"cluster_id": "x"}, 8), ({"prefix": ""}, 8), ({"revision": 6}, 8), ({"revision": ""}, 2)):
        state.write_text(text := json.dumps(saved | change))
        assert (cli(f"kv watch k --state {state} --once").code, state.read_text()) == (code, text)


@pytest.mark.parametrize(
    ("words", "code"),
    [("a/ b/", 2), ("a/ b/ -- true", 125), ("-- echo x", 125), ("a/ --latest", 2), ("a/ -- /no", 127)],
)
def test_a_watch_runs_only_what_follows_its_prefix_and_two_dashes(
    cluster: FakeCluster, cli: Cli, words: str, code: int
) -> None:
    assert cli(f"kv watch --once {words}").code == code
