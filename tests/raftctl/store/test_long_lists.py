"""Lists that are printed while they are read: the same text as at once, early, and with time for each part."""

import os
import sys
import time
from typing import Any

import msgspec
import pytest

from raftctl.output.output import Output
from raftctl.output.report import Column, Report, StreamedList
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.support.fake_node import SILENCE, FakeCluster, Reply

NUMBERS = ["1", "2", "3"]


@pytest.fixture(autouse=True)
def fast_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    """These tests count requests, and a slow reader sends more. Their lists are longer than what is read ahead."""
    monkeypatch.setattr("raftnode.client.keys.paging.READ_AHEAD_BYTES", 0)
    monkeypatch.setattr("raftnode.client.keys.paging.KEEP_ALIVE_S", float("inf"))


def around(**fields: Any) -> Report:
    """Return what stands around a list of numbers."""
    return Report("numbers", fields, columns=[Column("NUMBER")], items="items", item_schema="number")


@pytest.mark.parametrize("form", ["table", "wide", "json", "jsonl", "yaml", "name"])
@pytest.mark.parametrize("numbers", [[], NUMBERS])
@pytest.mark.parametrize("fields", [{"items": []}, {"first": 1, "items": [], "gaps": [], "more": {"a": 1}}])
def test_a_list_in_parts_is_the_text_of_the_whole_report(
    form: str, numbers: list[str], fields: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    """JSON and YAML stay one document, with the same fields in the same order."""
    output = Output(form)
    output.origin = {"as_of": "2026-11-23T03:10:12.677Z"}
    records = [{"number": int(number)} for number in numbers]
    output.emit(around(**{**fields, "items": records})._replace(rows=[[n] for n in numbers], names=numbers))
    whole = capsys.readouterr().out
    listing = StreamedList[str](around(**fields), lambda n: {"number": int(n)}, lambda n: [n], str)
    output.emit_list(listing, [numbers[:2], [], numbers[2:]])
    assert capsys.readouterr().out == whole


def fill(cluster: FakeCluster, count: int) -> None:
    """Put keys into the store, whose names do not need another width."""
    for index in range(1, count + 1):
        cluster.append(b"", "")
        cluster.machine.apply(index, kv.encode(kv.Put(b"key/%05d" % index, b"v")))


@pytest.mark.long
def test_keys_are_printed_before_the_next_ones_are_read(cluster: FakeCluster, cli: Cli) -> None:
    """Each format: the first thousand keys are there when the second thousand is asked for."""
    fill(cluster, 2500)
    printed: list[str] = []

    def look(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Read):
            printed.append(sys.stdout.getvalue())  # type: ignore[attr-defined]  # pytest's
        return None

    cluster.interfere = look
    for form in ("table", "json", "jsonl", "yaml", "name"):
        printed.clear()
        assert "key/02500" in cli(f"kv list -o {form}").out
        assert [text.count("key/") for text in printed] == [0, 1000, 2000], form
    assert len(cli("kv list -o json").json["items"]) == 2500


@pytest.mark.parametrize("form", ["table", "jsonl", "name"])
@pytest.mark.parametrize("is_head", [True, False])
def test_a_pipe_gets_its_first_keys_after_three_pages(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, form: str, is_head: bool
) -> None:
    """`head` ends the list there. For any other reader, the rest is read before a full pipe can block the command."""
    monkeypatch.setattr("raftnode.client.keys.paging.READ_AHEAD_BYTES", 32 << 20)
    fill(cluster, 5500)
    printed: list[str] = []

    def look(_node: int, request: Any) -> None:
        if isinstance(request, wire.Read):
            printed.append(sys.stdout.getvalue())  # type: ignore[attr-defined]  # pytest's

    cluster.interfere = look
    reading, writing = os.pipe()
    with open(reading, "rb") as reader, open(writing, "wb"):
        monkeypatch.setattr(Output, "pipe", writing)
        if is_head:
            reader.close()
        got = cli(f"kv list -o {form}")
    assert (got.code, got.err, printed[:3]) == (0, "", ["", "", ""])
    if is_head:
        assert (len(printed), "key/00100" in got.out) == (3, True)
    else:
        assert (len(printed), got.out.count("key/")) == (6, 5500)
        assert 0 < len(printed[-1]) < 65536


@pytest.mark.long
def test_the_time_limit_is_that_of_each_part(cluster: FakeCluster, cli: Cli) -> None:
    """A busy cluster with many keys ended with "no leader took the request". A part without an answer still does."""
    fill(cluster, 2500)
    asked: list[Any] = []

    def delay(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Read):
            asked.append(request)
            time.sleep(0.3)
        return None

    cluster.interfere = delay
    got = cli("kv list -o name --timeout 0.7s")
    assert (got.code, got.out.count("\n"), len(asked)) == (0, 2500, 3)

    cluster.interfere = lambda _node, request: SILENCE if isinstance(request, wire.Read) and asked.pop() else None
    asked = [True, True, False]
    got = cli("kv list -o name --timeout 0.3s")
    assert (got.code, got.out.count("\n")) == (5, 1000)


@pytest.mark.parametrize("form", ["json", "name"])
def test_a_list_in_parts_shows_one_state(cluster: FakeCluster, cli: Cli, form: str) -> None:
    """A key that is written, removed or added while the list is read is shown as it was."""
    fill(cluster, 2500)

    def change(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Read):
            index = cluster.append(b"", "")
            changes = [kv.Put(b"key/02200", b"new"), kv.Delete(b"key/02300"), kv.Put(b"key/01500x", b"")]
            if index > 2501:
                cluster.machine.apply(index, kv.encode(changes[index % 3]))
        return None

    before = cli(f"kv list -o {form}")
    cluster.interfere = change
    got = cli(f"kv list -o {form}")
    assert (got.code, got.out, got.err) == (0, before.out, "")


def test_a_list_never_shows_several_states(cluster: FakeCluster, cli: Cli) -> None:
    """A node that is new in its lead, or of an earlier release, has only the present state."""
    fill(cluster, 2500)
    written = b"key/02200"

    def forget(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Read) and isinstance(query := kv.decode_query(request.query), kv.List):
            index = cluster.append(b"", "")
            cluster.machine.apply(index, kv.encode(kv.Put(written, b"new")))
            present = msgspec.structs.replace(query, revision=None)
            return wire.ReadResult(0, index, cluster.machine.query(kv.encode(present)))
        return None

    cluster.interfere = forget
    got = cli("kv list key/ -o name")
    assert (got.code, got.error, got.out.count("\n")) == (3, "E_INCOMPLETE", 1000)
    assert cli("kv list key/ --count").error == "E_INCOMPLETE"
    written = b"another key"
    assert cli("kv list key/ -o json").err == "", "what does not concern the list does not matter"


def test_a_limit_of_0_claims_nothing(cluster: FakeCluster, cli: Cli) -> None:
    """It said that no key begins so, though there were some."""
    fill(cluster, 1)
    got = cli("kv list ke --limit 0")
    assert (got.code, got.out, got.err) == (0, "KEY  VALUE  REVISION\n", "")
    assert cli("kv list ke --limit 0 -o json").json["items"] == []
