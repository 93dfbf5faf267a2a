"""All commands that read a data directory agree with its node: damage in the retained past costs only that past."""

import pytest

from tests.raftctl.data_dirs import flip, log_entries, make_data_dir, make_snapshot

ENTRIES, MIDDLE, NEWEST = 60, 30, 50


@pytest.fixture
def data_dir(tmp_path):
    path = make_data_dir(tmp_path / "n1", entries=ENTRIES, snapshot=NEWEST, commit=ENTRIES, segment_bytes=1024)
    make_snapshot(path / "snapshots", log_entries(ENTRIES)[:MIDDLE])
    return path


def segments(data_dir):
    return sorted((data_dir / "wal").glob("segment-*"))


@pytest.mark.parametrize("offset", [20, 600], ids=["head", "batch"])
def test_a_damaged_old_segment_is_reported_as_damage_of_the_past(cli, data_dir, tmp_path, offset):
    flip(damaged := segments(data_dir)[1], offset)

    verify = cli(f"log verify --data-dir {data_dir} -o json")
    assert (verify.code, verify.json["ok"]) == (3, False)
    assert [(each["file"], each["only_past"]) for each in verify.json["damage"]] == [(str(damaged), True)]
    assert "remove the node" not in verify.err
    assert "ONLY ITS PAST" in cli(f"log verify --data-dir {data_dir}").out

    info = cli(f"log info --data-dir {data_dir} -o json")
    (log,) = info.json["logs"]
    assert (info.code, log["damage"], len(log["past_damage"]), log["past_index"]) == (0, [], 1, MIDDLE)
    assert 1 < log["first_index"] == verify.json["log"]["first_index"] <= MIDDLE

    codes = [finding["code"] for finding in cli(f"doctor --data-dir {data_dir} -o json").json["findings"]]
    assert ("past.damaged" in codes, "directory.damaged" in codes) == (True, False)
    (survivor,) = cli(f"recover {data_dir} -o json").json["directories"]
    assert (survivor["state"], survivor["last_index"]) == ("whole", ENTRIES)

    save = f"snapshot save {tmp_path}/backup --force --data-dir {data_dir}"
    assert cli(f"{save} -o json").json["index"] == ENTRIES
    assert [cli(f"{save} --revision {revision}").code for revision in (ENTRIES, MIDDLE + 1)] == [0, 0]
    assert cli(f"{save} --revision {MIDDLE - 1}").error == "E_COMPACTED"


def test_a_damaged_old_snapshot_is_too(cli, data_dir):
    old = min((data_dir / "snapshots").iterdir())
    flip(old, old.stat().st_size // 2)
    (damage,) = cli(f"log verify --data-dir {data_dir} -o json").json["damage"]
    assert (damage["file"], damage["only_past"]) == (str(old), True)
    info = cli(f"log info --data-dir {data_dir} -o json")
    assert (info.code, len(info.json["logs"][0]["past_damage"])) == (0, 1)
    assert cli(f"recover {data_dir} -o json").json["directories"][0]["state"] == "whole"


def test_a_missing_old_segment_is_not_said_to_be_needed(cli, data_dir):
    segments(data_dir)[1].unlink()
    (damage,) = cli(f"log verify --data-dir {data_dir} -o json").json["damage"]
    assert (damage["reason"], damage["index"], damage["only_past"]) == ("the segment is missing", 0, True)


def test_segments_that_were_freed_are_no_damage(cli, data_dir):
    segments(data_dir)[0].unlink()
    verify = cli(f"log verify --data-dir {data_dir} -o json")
    assert (verify.code, verify.json["log"]["first_index"] > 1) == (0, True)


def test_a_damaged_segment_after_the_snapshot_is_not_damage_of_the_past(cli, tmp_path):
    data_dir = make_data_dir(tmp_path / "n1", entries=ENTRIES, snapshot=5, commit=ENTRIES, segment_bytes=1024)
    flip(damaged := segments(data_dir)[1], 600)
    verify = cli(f"log verify --data-dir {data_dir} -o json")
    assert [(each["file"], each["only_past"]) for each in verify.json["damage"]] == [(str(damaged), False)]


def test_damage_in_the_past_does_not_hide_the_entries_before_other_damage(cli, data_dir):
    last = next(path for path in reversed(segments(data_dir)) if path.stat().st_size > 600)
    flip(segments(data_dir)[1], 600)
    flip(last, last.stat().st_size - 5)
    (survivor,) = cli(f"recover {data_dir} -o json").json["directories"]
    assert (survivor["state"], survivor["last_index"]) == ("damaged", ENTRIES - 1)


def test_an_older_snapshot_and_the_archive_stand_in_for_a_damaged_newest_snapshot(cli, data_dir):
    newest = max((data_dir / "snapshots").iterdir())
    flip(newest, newest.stat().st_size // 2)
    (survivor,) = cli(f"recover {data_dir} -o json").json["directories"]
    assert (survivor["state"], survivor["last_index"]) == ("damaged", ENTRIES)
    assert cli(f"log info --data-dir {data_dir}").error == "E_DAMAGED"


def test_recovery_does_not_read_the_archive(cli, data_dir, tmp_path, monkeypatch):
    monkeypatch.delattr("raftnode.storage.archive.read_batches")
    assert cli(f"recover {data_dir} -o json").json["directories"][0]["last_index"] == ENTRIES
    assert cli(f"snapshot save {tmp_path}/backup --data-dir {data_dir}").code == 0
