"""The TTL that a key has after an import or a restore, for each source and each state of the key in the cluster."""

import json
from itertools import product
from pathlib import Path

import pytest

from raftnode.wire import kv
from raftnode.wire.leases import Grant
from raftnode.wire.slots import rivals
from raftnode.wire.txn import Assign, Txn
from tests.compatibility.stored import find, unpack
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import contents
from tests.raftctl.past import LoggedCluster, at

SOURCE_TTL_MS = 60_000
TTLS_MS = {"permanent": 0, "shorter": 9000, "equal": SOURCE_TTL_MS, "longer": 300_000, "long": 3_600_000}
STATES = ("absent", *TTLS_MS, "lock", "leased")

RECORDING = ("export", "edited export", "explicit jsonl", "export of a snapshot")
RESTORES = ("history", "replay", "time", "snapshot", "deletion")
OTHERS = ("jsonl", "list", "json", "consul", "etcd")


def set_state(logged: LoggedCluster, key: bytes, state: str, value: bytes) -> None:
    if state == "lock":
        guards = [kv.CreateRevisionIs(key, 0), kv.CreateRevisionIs(rivals(key, key)[0], 0)]
        logged.write(kv.Transact(list(guards), [kv.PutExpiring(key, value, 15_000)]))
    elif state == "leased":
        logged.write(Txn([], [Assign(key, value, 7)]))
    elif state != "absent":
        logged.write(kv.PutExpiring(key, value, TTLS_MS[state]))


def prepare(logged: LoggedCluster, cli: Cli, file: Path, source: str, ttl_ms: int) -> str:
    """Let a source have the key k with the value "old", delete that key, and return the command that brings it back."""
    logged.raise_level(4)
    logged.write(Grant(7, 20_000))
    revision = logged.write(kv.PutExpiring(b"k", b"old", ttl_ms))
    snapshot, export = logged.take_snapshot(), cli("kv export k").out
    files = {
        "export": ("export", export),
        "edited export": ("jsonl", export.replace('"crc":"', '"crc":"x')),
        "explicit jsonl": ("jsonl", json.dumps({"key": "k", "value": "old", "ttl_ms": ttl_ms})),
        "export of a snapshot": ("export", cli(f"kv export k --snapshot {snapshot}").out),
        "jsonl": ("jsonl", '{"key":"k","value":"old"}'),
        "list": ("json", cli("kv list k -o json").out),
        "json": ("json", '{"k":"old"}'),
        "consul": ("consul", '[{"key":"k","flags":0,"value":"b2xk"}]'),
        "etcd": ("etcd", '{"kvs":[{"key":"aw==","value":"b2xk"}]}'),
    }
    logged.second = 10
    deletion = logged.write(kv.Delete(b"k"))
    if source in files:
        format_, text = files[source]
        file.write_text(text)
        return f"kv import {file} --format {format_}"
    if source == "replay":
        logged.restart()
    options = {"time": f"--at {at(5)}", "snapshot": f"--snapshot {snapshot}", "deletion": f"--deletion {deletion}"}
    return f"kv restore k --overwrite --yes {options.get(source, f'--revision {revision}')}"


@pytest.mark.long
@pytest.mark.parametrize(
    ("source", "ttl_ms"), [*product(RECORDING + RESTORES, (0, SOURCE_TTL_MS)), *product(OTHERS, [0])]
)
def test_a_key_gets_the_ttl_that_its_source_records(
    logged: LoggedCluster, cli: Cli, tmp_path: Path, source: str, ttl_ms: int
) -> None:
    command = prepare(logged, cli, tmp_path / "file", source, ttl_ms)
    for state, value in product(STATES, (b"old", b"new")):
        logged.write(kv.Delete(b"k"))
        set_state(logged, b"k", state, value)
        before = logged.machine.record(b"k")
        present_ms = TTLS_MS.get(state, 0)
        wanted_ms = present_ms if source in OTHERS else ttl_ms
        is_protected = state in ("lock", "leased")
        is_equal = state != "absent" and (value, present_ms) == (b"old", wanted_ms)
        # A TTL in the source starts again.
        written = int(not is_protected and (ttl_ms > 0 or not is_equal))
        is_stale = state == "leased" and (value == b"new" or (source not in OTHERS and not ttl_ms))
        skipped = int(state == "lock" or (is_stale and source in RESTORES))
        code = 8 if is_stale and source not in RESTORES else 0
        for dry_run in ("--dry-run", ""):
            got = cli(f"{command} {dry_run} -o json")
            report = json.loads(got.out)
            counts = got.code, report["written"], report["unchanged"], report["skipped"]
            assert counts == (code, written, 1 - written - skipped, skipped), (state, value, dry_run)
            assert report.get("still_expiring", 0) == (source in OTHERS and present_ms > 0), (state, value)
            assert is_protected or "warnings" not in report, (state, value)
            if dry_run or not written:
                assert logged.machine.record(b"k") == before, (state, value)
        if not is_protected:
            assert (contents(logged)[b"k"], logged.ttl_ms(b"k")) == (b"old", wanted_ms), (state, value)


def test_a_restore_without_overwrite_names_a_key_whose_only_change_is_a_ttl(logged: LoggedCluster, cli: Cli) -> None:
    logged.raise_level(2)
    revision = logged.write(kv.Put(b"k", b"v"))
    logged.write(kv.PutExpiring(b"k", b"v", 9000))
    got = cli(f"kv restore k --revision {revision} --yes")
    assert ("1 with a newer value or TTL" in got.out, logged.ttl_ms(b"k")) == (True, 9000)
    assert (cli(*got.advice, "--yes").code, logged.ttl_ms(b"k")) == (0, 0)


def test_the_advice_makes_a_leased_key_permanent(logged: LoggedCluster, cli: Cli, tmp_path: Path) -> None:
    command = prepare(logged, cli, tmp_path / "file", "export", 0)
    set_state(logged, b"k", "leased", b"old")
    assert cli(*cli(command).advice).code == 0
    assert cli("kv get k -o json").json["ttl_ms"] == 0


@pytest.mark.parametrize("name", find("*/data/keys.jsonl"))
def test_the_export_of_each_release_records_ttls(logged: LoggedCluster, cli: Cli, tmp_path: Path, name: str) -> None:
    folder, _, file = name.rpartition("/")
    export = unpack(folder, tmp_path) / file
    logged.raise_level(4)
    assert cli(f"kv import {export}").code == 0
    wanted = {key: logged.ttl_ms(key) for key in contents(logged)}
    assert min(wanted.values()) == 0 < max(wanted.values())
    logged.write(*(kv.PutExpiring(key, b"oops", 9999) for key in wanted))
    assert cli(f"kv import {export}").code == 0
    assert {key: logged.ttl_ms(key) for key in wanted} == wanted
