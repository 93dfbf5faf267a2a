"""How much of a long past the commands read. The tests count entries and snapshots."""

from typing import Any

import pytest

from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.txn import Assign, Txn
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import contents
from tests.raftctl.past import LoggedCluster, at
from tests.support.fake_node import Reply

INTERVAL = 100
GAP = 10
PAGE = 5
BATCH = kv.DeletePrefix(b"a/", 2)


@pytest.fixture(autouse=True)
def keys(logged: LoggedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftctl.log.batches.GAP_MAX", GAP)
    monkeypatch.setattr("raftctl.exports.deletion_search.GAP_MAX", GAP)
    monkeypatch.setattr("raftctl.log.moment.NEIGHBORS", PAGE)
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
