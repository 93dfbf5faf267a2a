"""How much of a long past the commands read. The tests count entries and snapshots."""

from itertools import count
from typing import Any

import pytest
from msgspec.structs import replace

from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.txn import Assign, Txn
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import contents
from tests.raftctl.past import LoggedCluster, at, shorten_spans
from tests.support.fake_node import Reply

INTERVAL = 100
GAP = 10
PAGE = 5
BATCH = kv.DeletePrefix(b"a/", 2)


@pytest.fixture(autouse=True)
def keys(logged: LoggedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftctl.log.batches.GAP_MAX", GAP)
    monkeypatch.setattr("raftctl.exports.deletion_search.GAP_MAX", GAP)
    shorten_spans(monkeypatch, PAGE)
    for module in ("exports.deletion_search", "log.source", "log.key_ranges"):
        monkeypatch.setattr(f"raftctl.{module}.PART_ENTRIES", PAGE)
    logged.raise_level(4)
    logged.write(*(kv.Put(b"a/%d" % n, b"") for n in range(6)))


def fill(logged: LoggedCluster, intervals: int, *, skew: int = 0) -> None:
    """Write up to each next snapshot, and take it. An entry's time is its index, and a snapshot's differs by `skew`."""
    for _ in range(intervals):
        first = len(logged.log) + 1
        logged.write_at(*range(first, first + INTERVAL - len(logged.log) % INTERVAL))
        logged.second = len(logged.log) + skew
        logged.take_snapshot()


def test_the_latest_deletion_costs_the_entries_since_its_snapshot(logged: LoggedCluster, cli: Cli) -> None:
    fill(logged, 3)
    logged.write(kv.Delete(b"a/0"))
    fill(logged, 5)
    logged.write_in(logged.open_session(), BATCH, BATCH, BATCH)
    fill(logged, 2)
    done = cli("kv restore a/ --dry-run -o json").json
    assert (done["written"], done["searched"]) == (5, {"first_revision": 801 - GAP, "last_revision": 1000})
    assert (logged.entries_read <= 2 * INTERVAL + GAP + PAGE, logged.snapshots_read) == (True, 1)
    assert f"{801 - GAP} to 1000" in cli("kv restore a/ --yes").err


def test_a_named_deletion_costs_its_interval(logged: LoggedCluster, cli: Cli) -> None:
    fill(logged, 3)
    revision = logged.write(kv.Delete(b"a/0"))
    fill(logged, 7)
    assert cli(f"kv restore a/ --deletion {revision} --yes -o json").json["written"] == 1
    assert (logged.entries_read <= INTERVAL + 2 * GAP + PAGE, logged.snapshots_read) == (True, 1)


def test_without_a_deletion_each_entry_is_read_once_and_no_snapshot(logged: LoggedCluster, cli: Cli) -> None:
    fill(logged, 5)
    assert (cli("kv restore a/ --yes").error, logged.entries_read, logged.snapshots_read) == ("E_NOT_FOUND", 500, 0)


@pytest.mark.parametrize("named", [None, 0, 1, 2])
def test_batches_are_found_across_snapshots(logged: LoggedCluster, cli: Cli, named: int | None) -> None:
    session, revisions = logged.open_session(), []
    for _ in range(3):
        fill(logged, 1)
        revisions.append(logged.write_in(session, BATCH))
    fill(logged, 1)
    option = "" if named is None else f"--deletion {revisions[named]}"
    assert cli(f"kv restore a/ {option} --yes -o json").json["written"] == 6


@pytest.mark.parametrize(("named", "key"), [(0, "a/5"), (2, "a/0")])
def test_a_named_batch_need_not_have_a_key_of_the_prefix(logged: LoggedCluster, cli: Cli, named: int, key: str) -> None:
    revisions = []
    for _ in range(3):
        fill(logged, 1)
        logged.write_at(*range(2 * GAP))
        revisions.append(logged.write(BATCH))
    assert cli(f"kv restore {key} --deletion {revisions[named]} --yes -o json").json["written"] == 1


def test_a_bad_older_snapshot_does_not_stop_an_undo(logged: LoggedCluster, cli: Cli) -> None:
    def fail(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.ReadSnapshot) and request.index == INTERVAL:
            return wire.Failed(0, wire.ErrorCode.REFUSED, "the snapshot is damaged")
        return None

    fill(logged, 1)
    logged.write(kv.Delete(b"a/0"))
    logged.take_snapshot()
    logged.write(kv.Delete(b"a/1"))
    logged.interfere = fail
    done = cli("kv restore a/ --yes")
    assert (done.code, "warning" in done.err, b"a/1" in contents(logged)) == (0, True, True)


@pytest.mark.long
@pytest.mark.parametrize("second", [50, 450, 500, 501, 1000, 2000])
@pytest.mark.parametrize("skew", [0, 150, -150])
def test_a_time_costs_its_interval_whatever_the_members_clock_says(
    logged: LoggedCluster, cli: Cli, second: int, skew: int
) -> None:
    """The leader's history has the keys, so nothing is replayed."""
    fill(logged, 10, skew=skew)
    assert cli(f"kv export k --at {at(second)}").lines[1]["value"] == str(min(second, 1000))
    assert logged.entries_read <= INTERVAL + 3 * GAP + 2 * PAGE


@pytest.mark.parametrize("before_snapshot", [[], [300], [300, 150]])
def test_a_time_that_comes_again_after_a_snapshot_is_ambiguous(
    logged: LoggedCluster, cli: Cli, before_snapshot: list[int]
) -> None:
    fill(logged, 2)
    logged.write_at(*before_snapshot)
    logged.take_snapshot()
    logged.write_at(140)
    logged.take_snapshot()
    fill(logged, 2)
    assert cli(f"kv export k --at {at(160)}").error == "E_AMBIGUOUS"


def test_the_end_of_a_lease_costs_the_entries_since_its_snapshot(logged: LoggedCluster, cli: Cli) -> None:
    def ends(words: str) -> list[int]:
        logged.entries_read = 0
        return [line["index"] for line in cli(f"log {words} --prefix leased/ -o jsonl").lines]

    for lease in (1, 2):
        logged.write(Grant(lease, 9000), Txn([], [Assign(b"leased/%d" % lease, b"", lease)]))
    fill(logged, 1)
    first = logged.write(Revoke(1))
    fill(logged, 9)
    second = logged.write(Revoke(2))
    assert (ends("tail -n 1"), logged.entries_read < INTERVAL) == ([second], True)
    assert (ends(f"range {first} {first}"), logged.entries_read < INTERVAL) == ([first], True)
    assert ends("tail -n 2") == [first, second]


def indexes(cli: Cli, line: str) -> list[int]:
    done = cli(line if line.startswith("log export") else f"{line} -o jsonl")
    assert done.code == 0, done.err
    return [each["index"] for each in done.lines if "index" in each]


@pytest.mark.long
@pytest.mark.parametrize("command", ["range", "tail", "export"])
@pytest.mark.parametrize(("since", "until"), [(995, 2000), (450, 455), (500, 502), (20, 23)])
def test_a_period_costs_its_intervals(logged: LoggedCluster, cli: Cli, command: str, since: int, until: int) -> None:
    def short_pages(_node: int, request: Any) -> Reply | None:
        return logged._read_log(replace(request, entries_max=PAGE)) if isinstance(request, wire.GetLog) else None

    fill(logged, 10)
    logged.interfere = short_pages
    found = indexes(cli, f"log {command} --since {at(since)} --until {at(until)}")
    assert found == list(range(since, min(until, 1001)))
    assert logged.entries_read <= 2 * INTERVAL + 6 * PAGE


@pytest.mark.parametrize("command", ["range", "tail", "export"])
@pytest.mark.parametrize(("requests", "remembers_times"), [(0, True), (1, True), (0, False), (1, False), (5, False)])
def test_a_search_outlasts_the_loss_of_the_oldest_entries(
    logged: LoggedCluster, cli: Cli, command: str, requests: int, remembers_times: bool
) -> None:
    def discard(_node: int, request: Any) -> None:
        if isinstance(request, wire.GetLog) and request.first <= 1000 and next(asked) == requests:
            logged.first_log_index = 801

    fill(logged, 10)
    asked, logged.interfere, logged.remembers_times = count(), discard, remembers_times
    assert indexes(cli, f"log {command} --since {at(997)}") == [997, 998, 999, 1000]
    assert logged.first_log_index == 801


def test_a_named_entry_that_is_discarded_during_a_search_is_not_skipped(logged: LoggedCluster, cli: Cli) -> None:
    def discard(_node: int, request: Any) -> None:
        if isinstance(request, wire.GetLog):
            logged.first_log_index = 101

    fill(logged, 3)
    logged.interfere = discard
    assert cli(f"log range 50 --until {at(200)}").error == "E_COMPACTED"


def test_the_timeout_begins_again_while_the_node_is_indexing(
    logged: LoggedCluster, cli: Cli, clock, monkeypatch
) -> None:
    def index_slowly(_node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.GetLog) or next(asked) >= 10:
            return None
        clock.advance(1.0)
        return wire.LogResult(0, [], 100, 1, is_indexing=request.may_pause)

    fill(logged, 1)
    monkeypatch.setattr("raftctl.output.progress._is_terminal", lambda: True)
    monkeypatch.setattr("raftctl.output.progress._draw", lambda text, share: drawn.append(text))
    drawn, asked, logged.interfere = [], count(), index_slowly
    assert indexes(cli, "log range 50 50 --timeout 5s") == [50]
    assert "indexing" in drawn[0]
