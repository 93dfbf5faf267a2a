"""kv export and snapshot save give the state of any moment that a member still has."""

import json
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.offline.data_dir import chunks_of
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.snapshot_file import read_head
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.machine.lease_commands import Commands
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import SEGMENT, flip, make_data_dir, middle
from tests.raftctl.past import LoggedCluster, at
from tests.support.fake_node import Reply


def saved_state(file: Path) -> list[bytes]:
    return list(chunks_of(read_head(str(file), RealFilesystem())))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_the_replayed_state_equals_the_recorded_one(logged: LoggedCluster, cli: Cli, tmp_path: Path, seed: int) -> None:
    """With sessions, leases, transactions, and the upgrade of the gateways' keys to feature level 4."""
    rng = Random(seed)
    commands, recorded = Commands(rng), {}
    chosen, snapshots = {100, *rng.sample(range(20, 300), 8)}, rng.sample(range(20, 300), 2)
    logged.raise_level(3)
    for second in range(300):
        logged.second = second
        if second == 100:
            logged.raise_level(4)
        logged.write(commands.old() if second < 100 else commands.new(len(logged.log)))
        if second in chosen:
            revision = cli("kv incr counter -o json").json["revision"]
            exported = cli(f"kv export --revision {revision}").out
            recorded[second] = revision, list(filter(None, logged.state.snapshot())), exported
        if second in snapshots:
            logged.take_snapshot()
    logged.write_at(300)
    logged.restart()
    for second, (revision, state, exported) in recorded.items():
        option = rng.choice([f"--revision {revision}", f"--at {at(second + 0.5)}"])
        saved = cli(f"snapshot save {tmp_path}/s --force {option} -o json").json
        assert (saved["revision"], saved["ts"], saved_state(tmp_path / "s")) == (revision, at(second), state)
        assert read_head(f"{tmp_path}/s", RealFilesystem()).created_at == at(second)
        got = cli(f"kv export {option}")
        assert got.out == exported != ""
        assert f"revision {revision} of {at(second)}" in got.err


@pytest.mark.parametrize(
    ("seconds", "second", "result"),
    [
        ([1, 3, 3, 5], 3, "3"),
        ([1, 3], 9, "2"),
        ([1, 3], 0, "E_NOT_FOUND"),
        ([1, 6, 3, 8], 4, "E_AMBIGUOUS"),
        ([1, 6, 3, 8], 7, "E_AMBIGUOUS"),
        ([1, 6, 3, 8], 2, "E_AMBIGUOUS"),
        ([1, 6, 3, 7, 9], 8, "4"),
        ([1, 3, 6, 4], 2, "1"),
        ([1, None, 5], 3, "E_AMBIGUOUS"),
        ([None, 1, 5, None], 3, "2"),
    ],
)
def test_a_time_names_one_revision_or_none(
    logged: LoggedCluster, cli: Cli, seconds: list[int], second: int, result: str
) -> None:
    logged.write_at(*seconds)
    got = cli(f"kv export --at {at(second)}")
    assert (got.error or got.lines[1]["value"]) == result


@pytest.mark.parametrize("trailing", [0, 2])
def test_a_moment_that_is_gone_is_refused_with_the_oldest_one(logged: LoggedCluster, cli: Cli, trailing: int) -> None:
    logged.write_at(1, 2, 3)
    logged.take_snapshot(trailing=trailing)
    logged.write_at(9)
    logged.restart()
    for line in (f"kv export --at {at(2)}", "kv export --revision 2", "snapshot save - --revision 2"):
        got = cli(line)
        assert (got.error, got.out, f"revision 3 of {at(3)}" in got.err) == ("E_COMPACTED", "", True)
    assert [cli(f"kv export --at {at(second)}").lines[1]["value"] for second in (3, 5)] == ["3", "3"]
    assert cli("snapshot save - --revision 5").error == "E_NOT_FOUND"


def test_a_log_that_is_read_in_parts_is_applied_once(
    logged: LoggedCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftctl.log.replay.PART_ENTRIES", 3)
    revision = logged.write(*[kv.Increment(b"k", 1)] * 10)
    logged.write_at(1)
    logged.restart()
    assert cli(f"kv export --revision {revision}").lines[1]["value"] == "10"


@pytest.mark.long
def test_without_a_leader_a_time_needs_a_later_entry(logged: LoggedCluster, cli: Cli, tmp_path: Path) -> None:
    """The newest entry is no command, so it has the time of the one before."""
    logged.write_at(1, 2)
    logged.raise_level(2)
    logged.stop(1)
    logged.stop(2)
    save = f"snapshot save {tmp_path}/s --force -o json --timeout 2s"
    assert cli(f"{save} --at {at(1.5)}").json["revision"] == 1
    refused = cli(f"{save} --at {at(5)}")
    assert refused.error == "E_NO_LEADER"
    got = cli(json.loads(refused.err)["next"].partition("raftctl ")[2])
    assert (got.json["revision"], got.json["ts"], got.err) == (3, at(2), "")


def test_a_member_that_lags_gives_no_state_for_a_later_time(logged: LoggedCluster, cli: Cli) -> None:
    """It is asked first, because it reaches back furthest."""

    def lag(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetStatus):
            fields = {"past_index": 0, "commit_index": 1} if node == 2 else {"past_index": 1}
            return wire.StatusResult(0, replace(logged.status(node), **fields))
        if node == 2 and isinstance(request, wire.GetLog):
            return wire.LogResult(0, logged.log[request.first - 1 : 1], 1, 1)
        return None

    logged.write_at(1, 2, 3)
    logged.interfere = lag
    got = cli(f"kv export --at {at(2)}")
    assert (got.lines[1]["value"], "n2" in got.err) == ("2", True)


@pytest.mark.parametrize("restarts", [False, True])
def test_an_export_inside_a_deletion_names_the_revision_before_it(
    logged: LoggedCluster, cli: Cli, restarts: bool
) -> None:
    logged.raise_level(2)
    batch = kv.DeletePrefix(b"a/", 2)
    before = logged.write(batch, *(kv.Put(b"a/%d" % n, b"") for n in range(5)))
    inside = logged.write(batch, kv.Put(b"a/0", b"new"), batch, kv.Put(b"other", b""))
    after = logged.write(batch, kv.Put(b"a/9", b""))
    if restarts:
        logged.restart()
    assert f"--revision {before}\n" in cli(f"kv export a/ --revision {inside}").err
    assert not any("warning" in cli(f"kv export a/ --revision {revision}").err for revision in (before, after))
    assert cli(f"kv export a/ --revision {before} --through {inside}").lines[-2]["value"] == "new"


def test_a_data_directory_gives_its_past(cli: Cli, tmp_path: Path) -> None:
    long = make_data_dir(tmp_path / "long", commit=10)
    for revision in (4, 8):
        short = make_data_dir(tmp_path / str(revision), snapshot=revision)
        assert cli(f"snapshot save {tmp_path}/s --force --data-dir {long} --revision {revision}").code == 0
        assert saved_state(tmp_path / "s") == saved_state(next(short.glob("snapshots/*")))
    for options in ("--revision 11 --entries committed", "--revision 13"):
        assert cli(f"snapshot save - --data-dir {long} {options}").error == "E_NOT_FOUND"
    flip(long / SEGMENT, middle(long))
    assert cli(f"snapshot save - --data-dir {long} --at 1s").error == "E_DAMAGED"


@pytest.mark.parametrize(
    "line",
    [
        "kv export --at 1042",
        "kv export --at 2999-01-01",
        "kv export --at soon",
        "kv export --at 1m --revision 1",
        "snapshot save --to . --at 1m",
        "snapshot save - --existing --revision 1",
    ],
)
def test_options_that_name_no_moment_are_refused(logged: LoggedCluster, cli: Cli, line: str) -> None:
    assert cli(line).code == 2


def test_damage_in_the_past_costs_a_rescue_no_write(cli: Cli, tmp_path: Path) -> None:
    data_dir = make_data_dir(tmp_path / "n1", entries=40, snapshot=30, commit=40, segment_bytes=1024)
    intact = cli(f"recover {data_dir} -o json").json["directories"]
    flip(data_dir / SEGMENT, middle(data_dir))
    assert cli(f"snapshot save {tmp_path}/s --data-dir {data_dir} -o json").json["index"] == 40
    assert cli(f"recover {data_dir} -o json").json["directories"] == intact
    assert cli(f"log verify --data-dir {data_dir}").error == "E_DAMAGED"
