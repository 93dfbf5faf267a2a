"""The standard input of raftctl kv txn is read correctly, or refused."""

import io
import os
import shlex
import subprocess
import sys
from random import Random

import pytest

from raftctl.commands.kv.txn_lines import INPUT_BYTES_MAX, words_of
from raftctl.commands.kv.txn_words import transaction
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import quote
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.support.endless import feed_endlessly
from tests.support.fake_node import FakeCluster

PIECES = [
    *(each.encode() for each in " \t\n\r'\"\\$`#!~*;&an0x7\a\x1b\x7f\x85\u00a0\u2028\u3000\ufeffé€😀"),
    *(b"\xff", b"\xc3", b"\x01", b"\r\n", b"$'", b"\\n", b" delete b", b"\ndelete b\n"),
]


def read(data: bytes) -> kv.Transact:
    return transaction(words_of(io.BytesIO(data)), hex_=False)


def random_values(seed: int) -> list[bytes]:
    random = Random(seed)
    return [b"".join(random.choices(PIECES, k=random.randrange(6))) for _ in range(400)]


def test_a_value_without_quotes_deletes_nothing(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"put notes/1 please delete users/17\n")))
    assert (cli("kv txn -").code, cluster.count(wire.Write)) == (2, 0)


@pytest.mark.parametrize(
    ("text", "what"),
    [
        (b"get a\nput b please delete c", "line 2: 'delete' follows"),
        (b"get a\nput b it's\nput c it's", "line 2: ' is not closed"),
        (b"put a 1\\\r\nput b 2", "line 1: \\ is not closed"),
        (b"put a $'1\\'", "line 1: $' is not closed"),
        (rb"put a C:\new", r"line 1: \n is ambiguous"),
        (rb"put a $'\M-a'", r"line 1: there is no escape \M"),
        (rb"put a $'\400'", r"line 1: there is no escape \400"),
        (rb"put a $'\ud800'", r"line 1: there is no escape \ud800"),
        (rb"put a $'\Uffffffff'", r"line 1: there is no escape \Uffffffff"),
        (b"get a\n#\rdelete b", "line 2: a carriage return"),
    ],
)
def test_what_could_be_misread_is_refused(text: bytes, what: str) -> None:
    with pytest.raises(UsageError) as caught:
        read(text)
    assert caught.value.what.startswith(what)


@pytest.mark.parametrize(
    ("text", "clear"),
    [
        (b"put a 1 put b 2", b"put a 1\nput b 2"),
        (b"put a '1' delete b delete c", b"put a 1\ndelete b\ndelete c"),
        (b"if a = 1 and b absent then delete c", b"if a = 1\nand b absent\nthen delete c"),
        (b"if a absent then put a 1 else delete a", b"if a absent\nthen put a 1\nelse delete a"),
        (b'put a $"1"', rb'put a \$"1"'),
        (b"put a 1\r2", rb"put a $'1\r2'"),
    ],
)
def test_doubtful_input_is_refused_and_its_clear_form_is_read(text: bytes, clear: bytes) -> None:
    with pytest.raises(UsageError) as caught:
        read(text)
    assert caught.value.what.startswith("line 1: ")
    assert read(clear).then


def test_then_and_else_may_share_a_line_with_one_condition_or_operation() -> None:
    expected = kv.Transact([kv.ValueIs(b"a", None)], [kv.Put(b"b", b"#$x")], [kv.Delete(b"c")])
    assert read(b"if a absent then\nput b #$x\nelse delete c") == expected
    assert read(b"if a absent\nthen put b #$x\nelse\ndelete c") == expected


def test_the_escapes_of_other_shells_are_read() -> None:
    assert read(rb"put k a$'\0'$'\x41\u20ac\U0001F600\e\?'").then == [kv.Put(b"k", "a\0A€😀\x1b?".encode())]


@pytest.mark.parametrize("locale", ["C", "C.UTF-8"])
@pytest.mark.parametrize("quoting", ['printf "%q\\0" "$@"', 'printf "%s\\0" "${@@Q}"'])
def test_all_that_bash_quotes_is_read(quoting: str, locale: str) -> None:
    values = random_values(1)
    environment = {"PATH": os.environ["PATH"], "LC_ALL": locale}
    printed = subprocess.run(["bash", "-c", quoting, "-", *values], env=environment, capture_output=True, check=True)
    for value, word in zip(values, printed.stdout.split(b"\0")[:-1], strict=True):
        assert read(b"put k %s\r\n" % word).then == [kv.Put(b"k", value)], word


def test_the_words_that_raftctl_prints_are_read() -> None:
    for value in random_values(2):
        word = quote(value.decode("utf-8", "surrogateescape")).encode()
        assert read(b"put k " + word).then == [kv.Put(b"k", value)], word


def test_posix_quoting_is_read_unless_it_spans_lines() -> None:
    for value in random_values(3):
        single = shlex.quote(value.decode("latin-1")).encode("latin-1")
        double = b'"%s"' % b"".join(b"\\" * (byte in b'"\\$`') + bytes([byte]) for byte in value)
        for word in (single, double):
            if b"\n" in value:
                with pytest.raises(UsageError, match="is not closed"):
                    read(b"put k " + word)
            else:
                assert read(b"put k " + word).then == [kv.Put(b"k", value)], word


@pytest.mark.parametrize(
    ("begin", "repeated", "code"),
    [
        (b"", b"y\n", "E_USAGE"),
        (b"", b"put a 1\n", "E_TOO_LARGE"),
        (b"if a absent\n", b"and a absent\n", "E_TOO_LARGE"),
        (b"", b"\n", "E_TOO_LARGE"),
    ],
)
def test_endless_lines_are_refused_at_once(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, begin: bytes, repeated: bytes, code: str
) -> None:
    feed_endlessly(monkeypatch, begin, repeated)
    assert cli("kv txn -").error == code


def test_an_endless_line_is_refused_at_the_limit(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    feed_endlessly(monkeypatch, b"put a ", b"\0", INPUT_BYTES_MAX + 65536)
    assert cli("kv txn -").error == "E_TOO_LARGE"


@pytest.mark.parametrize("word", [b'{"a":"b"}', b'["a"]', b"{'a':1}", b'{"a": "b c"}', b'[1,{"a":2}]'])
def test_json_does_not_lose_its_quotes(word: bytes) -> None:
    with pytest.raises(UsageError) as caught:
        read(b"put k " + word)
    assert "single quotes" in caught.value.next_step


def test_quoted_json_and_json_without_quotes_are_read() -> None:
    assert read(b"""put {k} '{"a":"b"}'\nput 'l' [1,2]""").then == [
        kv.Put(b"{k}", b'{"a":"b"}'),
        kv.Put(b"l", b"[1,2]"),
    ]
