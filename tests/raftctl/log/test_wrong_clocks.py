"""--at, --since and --until after a leader's clock was wrong once."""

from pathlib import Path
from random import Random
from typing import Any

import pytest

from raftctl.log.replay import replay_to
from raftnode.core.types import HardState
from raftnode.storage.wal import Wal
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import make_data_dir
from tests.raftctl.past import LoggedCluster, at, shorten_spans
from tests.support.scale import CLOCK_SEEDS

DAY, YEAR = 86_400, 365 * 86_400
FUTURE = 100 * YEAR


@pytest.fixture(autouse=True)
def short_spans(monkeypatch: pytest.MonkeyPatch) -> None:
    shorten_spans(monkeypatch, 2)


def state_at(cli: Cli, second: float) -> str:
    got = cli(f"kv export --at {at(second)}")
    return got.error or got.lines[1]["value"]


def shown(cli: Cli, options: str) -> list[int]:
    return [line["index"] for line in cli(f"log range {options} -o jsonl").lines]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(CLOCK_SEEDS))
def test_a_wrong_clock_gives_no_wrong_state_and_hides_no_entry(logged: LoggedCluster, cli: Cli, seed: int) -> None:
    """Entry n is written at second 10 n. Some in the middle have a wrong time, and so may their snapshots."""
    rng = Random(seed)
    offset = (-YEAR, FUTURE, DAY, -DAY)[seed % 4]
    wrong = range(begin := rng.randint(2, 8), begin + rng.randint(1, 3))
    for index in range(1, 13):
        logged.write_at(10 * index + offset * (index in wrong))
        if rng.random() < 0.3:
            logged.take_snapshot()
    for index in range(1, 13):
        found = state_at(cli, 10 * index + 5)
        is_clear = index >= wrong.stop if offset < 0 else offset == FUTURE and not wrong.start - 1 <= index < wrong.stop
        assert found in ((str(index),) if is_clear else (str(index), "E_AMBIGUOUS")), (index, wrong)
        entries = shown(cli, f"--since {at(10 * index - 1)} --until {at(10 * index + 1)}")
        assert index in entries, (index, wrong)
        assert entries == [index] or offset != FUTURE or index in wrong or index in (wrong.start - 1, wrong.stop)


@pytest.mark.parametrize("snapshots", [(), (100,), (50,), (100, 50)])
def test_the_last_write_came_after_the_clock_was_set_back(logged: LoggedCluster, cli: Cli, snapshots: tuple) -> None:
    for second in (10, 100, 50):
        logged.write_at(second)
        if second in snapshots:
            logged.take_snapshot()
    got = cli(f"kv export --at {at(120)}")
    assert (got.error, "machine's, so it lies between the revisions 2 and 3" in got.err) == ("E_AMBIGUOUS", True)
    assert shown(cli, f"--since {at(120)}") == [3]
    assert "may lie outside the period: a clock was wrong" in cli(f"log range --since {at(120)}").err


@pytest.mark.parametrize(
    ("times", "warns"),
    [((10, 100, 50, 110, 200), True), ((10, 100, 190, 110, 200), True), ((10, 100, 105, 110, 200), False)],
)
def test_a_time_outside_the_period_between_its_entries_is_pointed_out(
    logged: LoggedCluster, cli: Cli, times, warns
) -> None:
    logged.write_at(*times)
    period = f"--since {at(90)} --until {at(120)}"
    assert (shown(cli, period), "a clock was wrong" in cli(f"log range {period}").err) == ([2, 3, 4], warns)


@pytest.mark.parametrize("others", [1, 2])
def test_other_entries_do_not_hide_a_write_of_unknown_time(logged: LoggedCluster, cli: Cli, others: int) -> None:
    logged.write_at(100, 50)
    logged.second = 50
    for _ in range(others):
        logged.change_members()
    logged.write_at(200)
    assert state_at(cli, 120) == "E_AMBIGUOUS"


def test_clocks_that_differ_a_little_leave_later_times_clear(logged: LoggedCluster, cli: Cli) -> None:
    logged.write_at(100, 99.5)
    assert (state_at(cli, 120), shown(cli, f"--since {at(120)}")) == ("2", [])


def test_a_clock_that_falls_in_small_steps_is_wrong_too(logged: LoggedCluster, cli: Cli) -> None:
    logged.write_at(100, 99.4, 98.8)
    assert state_at(cli, 120) == "E_AMBIGUOUS"


def test_the_write_after_a_snapshot_shows_that_the_clock_was_ahead(logged: LoggedCluster, cli: Cli) -> None:
    logged.write_at(10, 100)
    logged.take_snapshot()
    logged.write_at(30, 200)
    assert state_at(cli, 50) == "E_AMBIGUOUS"


def test_a_time_in_the_future_finds_the_entries_that_have_it(logged: LoggedCluster, cli: Cli) -> None:
    logged.write_at(1, FUTURE, FUTURE + 10)
    assert shown(cli, f"--since {at(FUTURE + 5)}") == [3]


@pytest.mark.parametrize("code", [wire.ErrorCode.COMPACTED, wire.ErrorCode.REFUSED])
def test_a_finished_replay_needs_the_log_no_more(
    logged: LoggedCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: wire.ErrorCode
) -> None:
    def replay_and_lose_the_log(*arguments: Any) -> Any:
        replay = replay_to(*arguments)
        logged.interfere = lambda _, request: wire.Failed(0, code, "gone") if isinstance(request, wire.GetLog) else None
        return replay

    logged.write_at(1, 2, 3)
    monkeypatch.setattr("raftctl.log.rebuilt_snapshot.replay_to", replay_and_lose_the_log)
    saved = cli(f"snapshot save {tmp_path}/s --revision 2 -o json").json
    assert (saved["revision"], saved["ts"], saved["created_at"]) == (2, at(2), at(2))


def test_a_wrong_time_at_a_snapshot_hides_no_earlier_entry(logged: LoggedCluster, cli: Cli) -> None:
    logged.write_at(1, 2, 3, 100, 101, 5)
    logged.take_snapshot()
    logged.write_at(103)
    assert shown(cli, f"--since {at(50)}") == [4, 5, 6, 7]


@pytest.mark.parametrize("remembers_times", [True, False])
def test_a_slow_clock_hides_no_entry_between_two_snapshots(
    logged: LoggedCluster, cli: Cli, tmp_path: Path, remembers_times: bool
) -> None:
    logged.remembers_times = remembers_times
    logged.write_at(1, 2, 3, 1000, *range(100, 110))
    logged.take_snapshot()
    for command in ("kv export", "kv restore k --overwrite --yes", "snapshot save -"):
        assert cli(f"{command} --at {at(400)} -o json").error == "E_AMBIGUOUS"
    assert cli(f"bundle create {tmp_path}/b.zip").code == 0
    for place in ("", f"--bundle {tmp_path}/b.zip"):
        assert shown(cli, f"--since {at(400)} {place}") == list(range(4, 15))
        assert shown(cli, f"12 --since {at(400)} {place}") == [12, 13, 14]


@pytest.mark.parametrize("seconds", [(1, 1000, 100, 101), (1000, 100, 101, 102), (1000, None, None, 100)])
def test_entries_before_the_oldest_snapshot_show_its_wrong_time(
    logged: LoggedCluster, cli: Cli, seconds: tuple
) -> None:
    logged.write_at(0, *seconds)
    logged.second = 102
    logged.take_snapshot(trailing=4)
    assert state_at(cli, 400) == "E_AMBIGUOUS"


def test_a_data_directory_is_searched_completely(logged: LoggedCluster, cli: Cli, tmp_path: Path) -> None:
    logged.write_at(1, 2, 3, 1000, *range(100, 110))
    data_dir = make_data_dir(tmp_path / "n1", entries=0, snapshot=0)
    wal = Wal.open(data_dir / "wal")
    wal.save_hard_state(HardState(logged.term, 1))
    wal.append([view.entry for view in logged.log])
    wal.note_commit(wal.last_index)
    wal.sync()
    wal.close()
    assert shown(cli, f"12 --since {at(400)} --data-dir {data_dir}") == [12, 13, 14]
    assert cli(f"snapshot save {tmp_path}/s --at {at(400)} --data-dir {data_dir} -o json").error == "E_AMBIGUOUS"
    assert cli(f"snapshot save {tmp_path}/s --at {at(2)} --data-dir {data_dir} -o json").json["revision"] == 2


def test_a_long_search_shows_progress(logged: LoggedCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftctl.log.times.PROGRESS_ENTRIES", 1)
    monkeypatch.setattr("raftctl.output.progress.LINE_EVERY_S", 0)
    logged.remembers_times = False
    logged.write_at(*range(1, 9))
    for line in ("kv export --at", "log range --since", "log tail --until"):
        assert "looking for the time: 25%" in cli(line, at(4)).err
