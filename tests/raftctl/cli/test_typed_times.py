"""A typed time with two meanings is refused by --at. --since and --until take one, and warn."""

import re
import shlex
import time
from collections.abc import Iterator
from datetime import datetime

import pytest

from raftctl.cli.time_range import parse_range
from tests.raftctl.conftest import Cli
from tests.raftctl.past import LoggedCluster

NIGHT = datetime.fromisoformat("2026-10-25T05:00:00+01:00").timestamp()
"""Summer time has ended at 03:00."""


@pytest.fixture(autouse=True)
def berlin(monkeypatch: pytest.MonkeyPatch, logged: LoggedCluster) -> Iterator[None]:
    logged.write_at(1)
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        patch.setattr(time, "time", lambda: NIGHT)
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "spellings"),
    [
        ("14.30", ["14.3s", "14:30"]),
        ("3.10", ["3.1s", "3:10"]),
        ("24.10", ["24.1s", "2026-10-24"]),
        ("2026-10-24 14.30", ["2026-10-24T14:00:00.300000", "2026-10-24 14:30"]),
        ("2026-10-24T14,30Z", ["2026-10-24T14:00:00.300000+00:00", "2026-10-24T14:30Z"]),
        ("2026-10-24 14:30.15", ["2026-10-24T14:30:00.150000", "2026-10-24 14:30:15"]),
        ("2026-10-23_14-15", ["2026-10-23T14:00:00-15:00", "2026-10-23_14:15"]),
        ("24.00", ["24s", "0:00"]),
        ("2026-10-24 14.3", ["2026-10-24T14:00:00.300000", "2026-10-24 14:30"]),
        ("2026-10-24+01:00", ["2026-10-24T01:00:00", "2026-10-24T00:00+01:00"]),
        ("02:30", ["2026-10-25T02:30:00+02:00", "2026-10-25T02:30:00+01:00"]),
        ("today 02:00", ["2026-10-25T02:00:00+02:00", "2026-10-25T02:00:00+01:00"]),
        ("2026-10-25 02:59:59", ["2026-10-25T02:59:59+02:00", "2026-10-25T02:59:59+01:00"]),
        ("2026-03-29 02:30", ["2026-03-29T03:30:00+02:00", "2026-03-29T01:30:00+01:00"]),
    ],
)
def test_both_readings_are_named_with_a_spelling_that_works(cli: Cli, text: str, spellings: list[str]) -> None:
    for command in ("kv export", "kv restore k --overwrite --yes", "snapshot save -"):
        got = cli(f"{command} -o json --at", text)
        assert (got.code, got.out, got.error) == (2, "", "E_AMBIGUOUS")
    assert [shlex.split(found)[0] for found in re.findall(r"write --at ([^;\"]+)", got.err)] == spellings
    assert [cli("kv export --at", spelling).code for spelling in spellings] == [0, 0]
    for option in ("--since", "--until"):
        for command in ("log range", "log tail", "log export", "events list", "events tail", "events explain"):
            got = cli(command, option, text)
            assert (got.code, got.out, "is ambiguous" in got.err) == (2, "", True)
            assert [shlex.split(found)[0] for found in re.findall(rf"write {option} ([^;\n]+)", got.err)] == spellings
        assert [cli("log range", option, spelling).code for spelling in spellings] == [0, 0]


def test_an_ambiguous_time_is_refused_before_it_is_compared_with_the_other(cli: Cli) -> None:
    assert cli("log range --since 14.30 --until 15:00 -o json").error == "E_AMBIGUOUS"
    assert cli("events list --since 1:4411 --until 14.30 -o json").error == "E_AMBIGUOUS"


@pytest.mark.parametrize(
    "text",
    ["0.5", "1.5h", "03:00", "01:59:59", "today", "2026-10-25", "2026-10-24 14:30:15.25", "2026-10-24T14:30-05:00"],
)
def test_other_times_have_one_meaning(cli: Cli, text: str) -> None:
    assert cli("kv export --at", text).code == 0
    assert cli("log range --since", text).code == 0


@pytest.mark.parametrize(
    ("text", "age_s"),
    [
        ("0.25h", 900),
        ("1.50h", 5400),
        ("12.25h", 44100),
        ("0.25m", 15),
        ("2026-10-24T22-05:00", 3600),
        ("2026-10-24T23-03:30", 5400),
        ("2026-10-25T03+00:00", 3600),
        ("2026-10-24T22:30-05:00", 1800),
        ("2026-10-24T22:59:59,500000000-05:00", 0.5),
    ],
)
def test_a_unit_or_a_whole_zone_leaves_one_meaning(cli: Cli, text: str, age_s: float) -> None:
    """`date -I` prints such times."""
    assert parse_range(text, None, NIGHT).since == NIGHT - age_s
    assert cli("kv export --at", text).code == 0
    assert cli("log range --since", text).code == 0


@pytest.mark.parametrize(
    ("text", "age_s"),
    [
        ("10 minutes ago", 600),
        ("1 hour ago", 3600),
        ("1.5 Hours ago", 5400),
        ("10min ago", 600),
        ("2 days ago", 172800),
        ("1 hour 30 seconds ago", 3630),
        ("4m2s ago", 242),
        ("500ms ago", 0.5),
    ],
)
def test_an_age_may_be_written_in_words(cli: Cli, text: str, age_s: float) -> None:
    assert parse_range(text, None, NIGHT).since == parse_range(None, text, NIGHT).until == NIGHT - age_s
    assert cli("log range --since", text).code == 0


@pytest.mark.parametrize("text", ["10 ago", "1 month ago", "1 5 minutes ago", "ago", "10 minutes", "1 m s ago"])
def test_words_that_name_no_exact_age_are_refused(cli: Cli, text: str) -> None:
    assert cli("log range --since", text).code == cli("kv export --at", text).code == 2


@pytest.mark.parametrize("zone", ["UTC0", "CET-1CEST,M3.5.0,M10.5.0/3", "EST5EDT,M3.2.0,M11.1.0", "<+14>-14"])
@pytest.mark.parametrize("end", ["9999-12-31", "9999-12-31 23:59:59", "9999-12-31T23:59:59Z", "9999-12-31T23:59-12:00"])
def test_the_last_day_is_a_time_like_any_other(cli: Cli, monkeypatch: pytest.MonkeyPatch, zone: str, end: str) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("TZ", zone)
        time.tzset()
        everything = cli("log range -o jsonl").out
        got = cli("log range -o jsonl --since 0001-01-01 --until", end)
        assert (got.code, got.out) == (0, everything)
        assert cli("log range --until 1h --since", end).code == cli("kv export --at", end).code == 2


def test_an_hour_that_is_being_repeated_means_today() -> None:
    """At 02:10 of the second pass, 02:30 was 40 minutes ago, and not yesterday."""
    now = datetime.fromisoformat("2026-10-25T02:10:00+01:00").timestamp()
    assert parse_range("02:30", None, now).since == now - 40 * 60
