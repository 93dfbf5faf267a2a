"""raftctl kv import --format, and input that is not what the command expects."""

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from raftctl.commands.kv import import_
from raftctl.exports import input_file, json_stream
from raftctl.exports.export_file import Item
from raftnode.wire import kv
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import FIVE, apply, contents, export_of, feed
from tests.support.endless import feed_endlessly
from tests.support.fake_node import FakeCluster
from tests.support.import_samples import KEYS, SAMPLES


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "keys"


def expected(form: str) -> dict[bytes, bytes]:
    return KEYS | ({b"a/bin": '"}\\é'.encode()} if form == "json" else {})


def pretty(data: bytes) -> bytes:
    """Return what `jq -S .` makes of it, as an editor on Windows saves that."""
    documents = data.splitlines() if data.startswith(b"{") else [data]
    text = "".join(json.dumps(json.loads(each), indent=2, sort_keys=True) + "\n" for each in documents)
    return text.replace("\n", "\r\n").encode("utf-8-sig")


@pytest.mark.parametrize("saved", [bytes, pretty])
@pytest.mark.parametrize("form", SAMPLES)
def test_the_error_names_the_format_in_a_command_that_works(
    cluster: FakeCluster, cli: Cli, file: Path, form: str, saved: Callable[[bytes], bytes]
) -> None:
    file.write_bytes(saved(SAMPLES[form]))
    refused = cli(f"kv import {file}")
    assert (refused.code, refused.error, refused.advice[-1]) == (3, "E_FORMAT", f"kv import --format {form} {file}")
    wrong = cli(f"kv import {file} --format {'etcd' if form == 'consul' else 'consul'}")
    assert (wrong.code, wrong.advice[-1], cluster.log) == (3, refused.advice[-1], [])
    assert cli(refused.advice[-1], "-o", "json").json["written"] == 3
    assert contents(cluster) == expected(form)


@pytest.mark.parametrize("form", SAMPLES)
def test_a_pipe_may_give_its_bytes_one_by_one(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, form: str
) -> None:
    monkeypatch.setattr(input_file, "CHUNK_BYTES", 1)
    feed(monkeypatch, SAMPLES[form])
    assert cli(f"kv import - --format {form} --from a/ --to b/").code == 0
    assert contents(cluster, b"b/") == {key[2:]: value for key, value in expected(form).items()}


@pytest.mark.parametrize("form", ["json", "jsonl"])
def test_a_list_comes_back(cluster: FakeCluster, cli: Cli, file: Path, form: str) -> None:
    keys = {b"a/empty": b"", b'a/"{\0': "é\u2028\x7f\r\n}".encode()}
    apply(cluster, *(kv.Put(*pair) for pair in keys.items()))
    file.write_text(cli(f"kv list a/ -o {form}").out)
    assert cli(cli(f"kv import {file} --to b/").advice[-1]).code == 0
    assert contents(cluster, b"b/") == keys


RANGE = (
    b'{"header":{"cluster_id":"14841639068965178418","revision":"3"},"kvs":[{"key":"YQ==","create_revision":"2",'
    b'"mod_revision":"2","version":"1","value":"MQ=="},{"key":"Yg==","mod_revision":"3"}],"count":"2"}'
)


@pytest.mark.parametrize("saved", [bytes, pretty])
def test_a_response_of_etcds_http_api_has_its_numbers_as_strings(
    cluster: FakeCluster, cli: Cli, file: Path, saved: Callable[[bytes], bytes]
) -> None:
    file.write_bytes(saved(RANGE))
    assert cli(cli(f"kv import {file}").advice[-1]).code == 0
    assert contents(cluster) == {b"a": b"1", b"b": b""}


@pytest.mark.parametrize(
    "text", ['{"header":{"revision":%d}}', '{"kvs":[{"key":"YQ==","value":"","mod_revision":"%d"}],"header":{}}']
)
def test_an_import_warns_if_etcds_revision_would_fall(cluster: FakeCluster, cli: Cli, file: Path, text: str) -> None:
    command = f"kv import {file} --format etcd"
    file.write_text(text % 5_000_000)
    assert cli(f"{command} --dry-run -o json").json["revision_falls_from"] == 5_000_000
    assert cli(command).advice == [
        "snapshot save moved.snap",
        "deploy cluster.toml --restore moved.snap",
        "cluster init from-etcd --restore moved.snap",
    ]
    file.write_text(text % 10**15)
    assert f"--skip-indexes {10**15}" in cli(command).err
    file.write_text(text % cli("kv put b 1 -o json").json["revision"])
    assert cli(command).err == ""


def test_numbers_stay_as_they_are_written(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    file.write_text('{"a": 1.10, "b": -12345678901234567890123, "c": true, "schema": "1e3", "items": 1E3}')
    assert cli(f"kv import {file} --format json").code == 0
    assert list(contents(cluster).values()) == [b"1.10", b"-12345678901234567890123", b"true", b"1E3", b"1e3"]


EDITS: dict[str, tuple[Callable[[bytes], bytes], dict[bytes, bytes]]] = {
    "a value": (lambda data: data.replace(b'"one"', b'"two"'), {b"a": b"two", b"b": b"new"}),
    "a line less": (lambda data: re.sub(rb'.*"one".*\n', b"", data), {b"b": b"new"}),
    "a line more": (lambda data: data + b'{"key": "z", "value": "1"}', {b"a": b"one", b"b": b"new", b"z": b"1"}),
    "grep": (lambda data: b"".join(re.findall(rb'.*"key":"b".*\n', data)), {b"b": b"new"}),
    "jq": (pretty, {b"a": b"one", b"b": b"new"}),
}


@pytest.mark.parametrize("name", EDITS)
def test_an_edited_export_is_imported_only_on_request(cluster: FakeCluster, cli: Cli, file: Path, name: str) -> None:
    """Its changes still count."""
    edit, wanted = EDITS[name]
    changes = [Item(b"b", b"new", 0, 7), Item(b"c", None, 0, 8)]
    export_of(file, [Item(b"a", b"one"), Item(b"b", b"old"), Item(b"c", b"old"), *changes])
    file.write_bytes(edit(file.read_bytes()))
    refused = cli(f"kv import {file}")
    assert (refused.code, refused.error, cluster.log) == (3, "E_DAMAGED", [])
    done = cli(refused.advice[-1])
    assert (contents(cluster), done.err) == (wanted, "")


def test_an_export_without_its_last_line_is_refused_in_any_format(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    """A failed export ends like this, also in a pipe through sed."""
    data = export_of(file, [Item(b"a", b"one")]).read_bytes()
    file.write_bytes(data[: data.rindex(b"{")])
    for format_ in ("export", "jsonl"):
        refused = cli(f"kv import {file} --format {format_}")
        assert (refused.code, "truncated" in refused.err, cluster.log) == (3, True, [])
    file.write_text(file.read_text() + refused.err.partition("append the line ")[2])
    assert (cli(f"kv import {file} --format jsonl").code, contents(cluster)) == (0, {b"a": b"one"})


def test_a_key_outside_of_an_exports_prefix_is_not_dropped(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    apply(cluster, kv.Put(b"a/1", b"x"))
    file.write_text(cli("kv export a/").out + '{"key":"z","value":"y"}\n')
    assert (cli(f"kv import {file} --format jsonl --to b/").code, len(cluster.log)) == (2, 1)
    assert cli(f"kv import {file} --format jsonl").code == 0
    assert contents(cluster) == {b"a/1": b"x", b"z": b"y"}


def test_a_time_to_live_in_a_line_is_kept(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    cluster.machine.raise_level(2)
    file.write_text('{"key":"a","value":"","ttl_ms":9000}')
    assert (cli(f"kv import {file} --format jsonl").code, cluster.ttl_ms(b"a")) == (0, 9000)


@pytest.mark.parametrize(
    ("form", "text"),
    [
        ("etcd", '{"kvs":[{"key":"YQ==","value":"MQ=="},{"key":"Yg==","lease":3566466846910851592}]}'),
        ("etcd", '{"kvs":[{"key":"YQ==","value":"MQ==","lease":"0"},{"key":"Yg==","lease":"-35"}],"more":false}'),
        ("consul", '[{"key":"a","flags":0,"value":"MQ=="},{"key":"b","flags":3304740253564472344,"value":""}]'),
        ("consul", '[{"Key":"a","Flags":0,"Value":"MQ=="},{"Key":"b","Flags":0,"Value":null,"Session":"5f"}]'),
    ],
)
def test_a_lease_does_not_become_permanent_unasked(
    cluster: FakeCluster, cli: Cli, file: Path, form: str, text: str
) -> None:
    file.write_text(text)
    refused = cli(f"kv import {file} --format {form}")
    assert (refused.code, cluster.log) == (2, [])
    assert cli(*refused.advice, "-o", "json").json["skipped"] == 1
    assert contents(cluster) == {b"a": b"1"}
    assert cli(f"kv import {file} --format {form} --expiring permanent").code == 0
    assert (contents(cluster), cluster.ttl_ms(b"b")) == ({b"a": b"1", b"b": b""}, 0)


def test_a_folder_of_consul_is_a_key_and_flags_are_reported(cluster: FakeCluster, cli: Cli, file: Path) -> None:
    file.write_text('[{"key":"a/","flags":0,"value":""},{"key":"a/1","flags":42,"value":"MQ=="}]')
    assert "the flags of 1 key " in cli(f"kv import {file} --format consul").err
    assert contents(cluster) == {b"a/": b"", b"a/1": b"1"}


@pytest.mark.parametrize(("form", "text"), [("consul", "[]"), ("etcd", '{"header":{"cluster_id":1}}'), ("json", "{}")])
def test_a_file_may_have_no_keys(cluster: FakeCluster, cli: Cli, file: Path, form: str, text: str) -> None:
    file.write_text(text)
    assert cli(f"kv import {file} --format {form} -o json").json["written"] == 0


GOOD = b'{"key":"a","value":"1"}\n'
REFUSED = [
    ("json", b" \n", "it is empty"),
    ("json", b'{"a":"1",\n"\\u0061":"2"}', "line 2  [E_FORMAT, exit 3]\n  the key 'a' appears twice"),
    ("json", b'{"a":"1","b":null}', "'b' has the value null"),
    ("json", b'{"a":"1","b":{"c":"2"}}', "'b' has an object"),
    ("json", b'{"a":"1","b":NaN}', "not 'NaN}'"),
    ("json", b'{"a":007}', "not '007}'"),
    ("json", b'{"a":"1",}', "a name in double quotes is expected"),
    ("json", b'{"a":"1"}{"b":"2"}', "extra data after"),
    ("json", b'{"a":"\\ud83d"}', "half of a UTF-16 character"),
    ("json", b'{"a":"\xe9"}', "not UTF-8"),
    ("json", b'{"":"1"}', "a key has 0 bytes"),
    ("json", b'{"a":"%s"}' % (b"x" * (kv.VALUE_BYTES_MAX + 1)), "has a value of 8388609 bytes"),
    ("json", b'{"schema":"raftctl.error/1","code":"E_TIMEOUT"}', "the output of raftctl"),
    ("json", b'{"schema":"raftctl.kv.list/1","items":[{"key":"a","revision":3}]}', "--keys-only"),
    ("jsonl", GOOD * 2, "appears twice"),
    ("jsonl", b'{"op":"put","revision":8,"key":"a","value":"2"}\n' + GOOD, "appears twice"),
    ("jsonl", GOOD + b'{"key":"b","key":"c","value":""}', "a field appears twice"),
    ("jsonl", GOOD + b'{"key":"b","value":"","value_b64":"MQ=="}', "both value and value_b64"),
    ("jsonl", GOOD + b'{"key":"b","value":"","ttl":5}', "unknown field `ttl`"),
    ("jsonl", GOOD + b'{"key":"b","value":5}', "got `int`"),
    ("jsonl", GOOD + b'{"key":"b","value":[5]}', "not '[5]}'"),
    ("jsonl", GOOD + b'{"op":"delete","key":"b"}', "never deletes"),
    ("jsonl", GOOD + b'{"schema":"raftctl.kv.export/2"}', "has the schema"),
    ("jsonl", b'{"schema":"raftctl.kv.export/1"}\n' * 2, "more than one export"),
    ("consul", b'[{"key":"a","flags":0,"value":"not base64"}]', "base64"),
    ("consul", b'[{"key":"a","flags":0}]', "`value`"),
    ("etcd", SAMPLES["etcd"].replace(b'"count"', b'"more":true,"count"'), "--limit"),
    ("etcd", re.sub(rb',"value":"[^"]*"', b"", SAMPLES["etcd"]), "--keys-only"),
    ("etcd", RANGE.replace(b'"count"', b'"more":true,"count"'), '"limit"'),
    ("etcd", RANGE.replace(b'"version":"1"', b'"lease":"x"'), "`lease`"),
    ("etcd", b'{"header":{},"count":"4"}', "only the number"),
    ("etcd", b'{"error":"etcdserver: key is not provided","code":3}', "an error response"),
    ("etcd", b'{"header":{},"count":4}', "--count-only"),
    ("etcd", b'{"header":{},"members":[]}', "'members' is not expected"),
]


@pytest.mark.parametrize(("form", "data", "text"), REFUSED, ids=[text[-30:] for _, _, text in REFUSED])
def test_a_doubtful_file_is_refused_before_any_node_is_asked(
    cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch, form: str, data: bytes, text: str
) -> None:
    monkeypatch.setattr(import_, "Pipeline", None)
    file.write_bytes(data)
    got = cli(f"kv import {file} --format {form}")
    assert (got.code, got.error, text in got.err) == (3, "E_FORMAT", True), got.err


@pytest.mark.parametrize("form", ["consul", "etcd", "json"])
def test_a_document_that_is_cut_anywhere_is_refused(cli: Cli, file: Path, form: str) -> None:
    whole = SAMPLES[form].rstrip()
    for size in range(len(whole) - 1, -1, -7):
        file.write_bytes(whole[:size])
        assert cli(f"kv import {file} --format {form}").error == "E_FORMAT", size


@pytest.mark.parametrize(
    ("command", "begin", "repeated"),
    [
        ("kv import -", b"", b"y\n"),
        ("kv import -", b"", b"\n"),
        ("kv import -", b"", GOOD),
        ("kv import - --format jsonl", b"", GOOD),
        ("kv import - --format jsonl", b"{", b'"a":1,'),
        ("kv import - --format json", b"", b"\0"),
        ("kv import - --format json", b'{"a":"', b"x"),
        ("kv import - --format consul", b"", b"["),
        ("kv import - --format etcd", b"", b"\n"),
        ("kv export --snapshot -", b"", b"y\n"),
        ("snapshot verify -", b"", b"\0"),
    ],
)
def test_an_endless_pipe_is_refused(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, command: str, begin: bytes, repeated: bytes
) -> None:
    monkeypatch.setattr(json_stream, "LINE_BYTES_MAX", 100_000)
    feed_endlessly(monkeypatch, begin, repeated)
    assert cli(command).code == 3


def test_a_pipe_is_not_read_beyond_the_first_wrong_line(cli: Cli, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    feed_endlessly(monkeypatch, export_of(file, FIVE).read_bytes(), b"y\n")
    assert "damaged at line 8" in cli("kv import -").err
