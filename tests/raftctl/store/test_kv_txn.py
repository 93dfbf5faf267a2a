"""raftctl kv txn."""

import io
import sys

import pytest

from raftctl.commands.kv.txn_lines import words_of
from raftctl.commands.kv.txn_words import transaction
from raftnode.cli_common.errors import UsageError
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster

ORDER = "if order = new and owner absent then put order taken incr taken delete queue else get order get owner"


def test_then_is_one_revision_and_else_is_exit_8(cluster: FakeCluster, cli: Cli) -> None:
    """A dry run says the same, and writes nothing."""
    cluster.machine.raise_level(2)
    cli("kv put order new")
    dry = cli(f"kv txn {ORDER} --dry-run -o json").json
    assert (dry["changed"], dry["would_change"], len(cluster.log)) == (False, True, 1)
    assert cli(f"kv txn {ORDER} -o json").json == {
        "schema": "raftctl.kv.txn/1",
        "changed": True,
        "held": True,
        "revision": 2,
        "results": dry["results"],
    }
    assert dry["results"] == [
        {"op": "put", "key": "order", "previous_revision": 1},
        {"op": "incr", "key": "taken", "value": 1},
        {"op": "delete", "key": "queue", "deleted": False},
    ]
    again = cli(f"kv txn {ORDER}")
    assert (again.code, again.error) == (8, "E_CONFLICT")
    assert [line.split() for line in again.out.splitlines()] == [
        ["changed:", "false", "held:", "false", "revision", "2"],
        ["OP", "KEY", "RESULT"],
        ["get", "order", "taken"],
        ["get", "owner", "-"],
    ]
    assert cli("kv txn put a 1 incr order").code == 2
    assert cluster.machine.record(b"a") is None


def test_keywords_can_be_keys_and_values(cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also from standard input, as an editor on Windows saves it."""
    cluster.machine.raise_level(2)
    assert cli("kv txn -- if then absent then put then else add and -5 put-ttl if '' 1m").code == 0
    assert cluster.ttl_ms(b"if") == 60_000
    lines = ["\ufeff# it's a comment", "if then revision 1", "and and created 1", "and and = -5", "", "then"]
    text = "\r\n".join([*lines, r"""put 'a b' "x \"y\" \n"\ 'z' """]).encode()
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text)))
    assert cli("kv txn -").code == 0
    assert cli("kv get 'a b' --raw").out == r'x "y" \n z'
    assert cli("kv txn --hex put ff00 fe get ff00 -o json").json["results"][0]["key_b64"] == "/wA="


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("", "the transaction is empty"),
        ("put a\nget b", "line 1: put lacks its VALUE"),
        ("get a\nput a two words", "line 2: unknown operation 'words'"),
        ("put a 'b", "line 1: ' is not closed"),
        ("if a != 1", "line 1: unknown condition '!='"),
        ("if a = 1 b = 2", "line 1: 'b' follows a condition"),
        ("if a revision x", "line 1: N cannot be 'x'"),
        ("get a else get b", "line 1: else has no matching if"),
        ("get ''", "line 1: the key is empty"),
    ],
)
def test_a_mistake_is_named_with_its_line(text: str, what: str) -> None:
    with pytest.raises(UsageError) as caught:
        transaction(words_of(io.BytesIO(text.encode())), hex_=False)
    assert caught.value.what == what


def test_the_largest_value_is_read_at_once() -> None:
    value = b"\xff " * (kv.VALUE_BYTES_MAX // 2)
    assert transaction(words_of(io.BytesIO(b"put k '%s'" % value)), hex_=False).then == [kv.Put(b"k", value)]


def test_nothing_is_sent_after_a_mistake(cluster: FakeCluster, cli: Cli) -> None:
    assert (cli("kv txn put a 1 del b").code, cluster.count(wire.Write)) == (2, 0)


def test_utf16_is_named() -> None:
    """PowerShell writes it."""
    with pytest.raises(UsageError, match="UTF-16"):
        list(words_of(io.BytesIO("put a 1\r\n".encode("utf-16"))))


def test_the_hint_shows_the_keys_of_all_conditions(cluster: FakeCluster, cli: Cli) -> None:
    """The answer does not say which condition failed."""
    cluster.machine.raise_level(2)
    got = cli("kv txn if a absent and b = 1 and a absent then put c 1")
    assert got.advice == ["kv get a -o json", "kv get b -o json"]
