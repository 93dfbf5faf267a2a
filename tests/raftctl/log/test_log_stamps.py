"""The log says who changed a key, when and why."""

from pathlib import Path

import pytest

from raftnode.storage.wal import Wal
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import Grant, Revoke, lease_key
from raftnode.wire.txn import Assign, DeleteRange, Txn
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import make_data_dir
from tests.raftctl.past import LoggedCluster, at


def indexes(cli: Cli, line: str) -> list[int]:
    got = cli(f"log {line} -o jsonl")
    assert got.code == 0, got.err
    return [record["index"] for record in got.lines if "index" in record]


@pytest.mark.long
@pytest.mark.parametrize(
    ("seconds", "options", "found"),
    [
        ([1, 2, 3, 4], f"--since {at(2)} --until {at(4)}", [2, 3]),
        ([1, 2], f"--since {at(3)}", []),
        ([1, 2], f"--until {at(1)}", []),
        (range(12), f"--since {at(0)}", list(range(1, 13))),
        ([1, 8, 2, 3], f"--since {at(7)}", [2, 3, 4]),
        ([1, 8, 2, 9], f"--until {at(3)}", [1, 2, 3]),
        ([9, 1, 2, None, 3, 9], f"--since {at(2)} --until {at(4)}", [1, 2, 3, 4, 5]),
        ([1, None], f"--since {at(2)}", [2]),
        ([1, None], "--since 9000-01-01", []),
        ([None, 1, None, None, 5], f"--since {at(2)}", [3, 4, 5]),
        ([1, None, None, 5, None], f"--until {at(2)}", [1, 2, 3]),
        ([None, 1, None, 5, None], f"--since {at(2)} --until {at(4)}", [3]),
        ([5, None, 1], f"--since {at(2)} --until {at(4)}", [1, 2, 3]),
        ([None, None], f"--since {at(2)} --until {at(4)}", [1, 2]),
    ],
)
def test_a_period_has_its_entries_whatever_the_clock_did(
    logged: LoggedCluster,
    cli: Cli,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    seconds: list[int],
    options: str,
    found: list[int],
) -> None:
    monkeypatch.setattr("raftctl.log.source.PART_ENTRIES", 2)
    logged.write_at(*seconds)
    wal = Wal.open(make_data_dir(tmp_path / "n1", entries=0, snapshot=0) / "wal")
    wal.append([view.entry for view in logged.log])
    wal.sync()
    wal.close()
    for command in ("range", "tail", "export 1 99"):
        assert indexes(cli, f"{command} {options}") == found
        assert indexes(cli, f"{command} {options} --data-dir {tmp_path}/n1") == found
    assert indexes(cli, f"tail -n 10 {options}") == found[-10:]


def test_an_entry_without_a_time_shows_none_and_a_period_warns_of_it(logged: LoggedCluster, cli: Cli) -> None:
    logged.write_at(None, 1, 5, 10**12)
    assert [line["ts"] for line in cli("log tail").lines] == [None, at(1), at(5), None]
    assert cli("log range 2 2").out.split()[-1] == at(1)
    assert "recorded no times" in cli(f"log range --since {at(0)} --until {at(2)}").err
    assert "recorded no times" in cli(f"log range --since {at(2)} --until {at(9)}").err
    assert cli(f"log range --since {at(2)}").err == ""


def test_a_change_of_members_is_found_by_its_time_author_and_kind(
    logged: LoggedCluster, cli: Cli, tmp_path: Path
) -> None:
    logged.write_at(1)
    for logged.second, by in ((2, "bob"), (5, "alice"), (None, "")):
        logged.change_members(by)
    cli(f"bundle create {tmp_path}/b.zip")
    for command in ("range", "tail", "export", f"range --bundle {tmp_path}/b.zip"):
        assert indexes(cli, f"{command} --since {at(3)}") == [3, 4]
        assert indexes(cli, f"{command} --where kind=config") == [2, 3, 4]
        assert indexes(cli, f"{command} --where kind=configuration --by alice") == [3]
    assert [(line["ts"], line["by"]) for line in cli("log tail -n 2").lines] == [(at(5), "alice"), (None, None)]
    assert cli(f"log range --since {at(3)}").err == ""


def test_a_change_of_members_is_no_write_for_the_state_of_a_time(logged: LoggedCluster, cli: Cli) -> None:
    logged.change_members()
    logged.write_at(5)
    assert cli(f"kv export --at {at(2)}").code == 3


@pytest.mark.parametrize("command", ["range", "export"])
def test_a_range_is_open_at_both_ends(logged: LoggedCluster, cli: Cli, command: str) -> None:
    logged.write_at(1, 2, 3, 4)
    logged.first_log_index = 2
    assert indexes(cli, command) == [2, 3, 4]
    assert indexes(cli, f"{command} 3") == indexes(cli, f"{command} 3 {2**64 - 1}") == [3, 4]
    assert cli(f"log {command} 5").code == cli(f"log {command} 5 9").code


def test_an_entry_is_found_by_its_caller_and_by_the_gateways_client(
    logged: LoggedCluster, cli: Cli, tmp_path: Path
) -> None:
    logged.write(kv.Put(b"k", b""), by="alice")
    logged.write(kv.Delete(b"k"), by="n1-gateway", client="billing")
    cli(f"bundle create {tmp_path}/b.zip")
    for source in ("", f"--bundle {tmp_path}/b.zip"):
        for name in ("billing", "n1-gateway", "billing via n1-gateway"):
            (line,) = cli(f"log tail {source} --by", name).lines
            assert (line["ts"], line["by"], line["client"]) == (at(0), "n1-gateway", "billing")
            assert line["summary"].endswith("by billing via n1-gateway")


def test_a_prefix_has_the_deletions_that_overlap_it(logged: LoggedCluster, cli: Cli) -> None:
    logged.write(kv.Put(b"b/1", b""), kv.DeletePrefix(b"b"), kv.DeletePrefix(b"b/1/"), DeleteRange(b"a", b""))
    logged.write(kv.Put(b"b", b""), DeleteRange(b"a", b"b/"), DeleteRange(b"b0", b""), DeleteRange(b"b/2", b"b/1"))
    assert indexes(cli, "tail --prefix b/") == [1, 2, 3, 4]


@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_key_has_the_end_of_its_lease_and_of_no_other(logged: LoggedCluster, cli: Cli, is_compacted: bool) -> None:
    logged.raise_level(4)
    for lease, key in enumerate((b"expired", b"revoked", b"detached"), 1):
        logged.write(Grant(lease, 9000), Txn([], [Assign(key, b"", lease)]))
    logged.take_snapshot(trailing=0 if is_compacted else None)
    first = logged.write(kv.Put(b"detached", b""))
    logged.write(kv.Expire([(lease_key(1), 2)]), Revoke(2), Revoke(3), Grant(2, 9000), Revoke(2))
    for index, key in enumerate(("detached", "expired", "revoked"), first):
        assert indexes(cli, f"range {first} 99 --key {key}") == indexes(cli, f"tail -n 1 --prefix {key[0]}") == [index]


def test_the_history_has_each_cause_if_the_log_can_be_read(logged: LoggedCluster, cli: Cli) -> None:
    logged.raise_level(4)
    logged.write(Grant(7, 9000), Txn([], [Assign(b"k", b"", 7)]), kv.Expire([(lease_key(7), 2)]))
    logged.write(kv.Expire([(b"k", logged.write(kv.PutExpiring(b"k", b"", 9000)))]))
    logged.write(kv.Transact([], [kv.Put(b"k", b"")]), DeleteRange(b"k"), kv.Increment(b"k"))
    logged.write(kv.DeletePrefix(b""), by="n1-gateway", client="billing")
    causes = ["put", "lease", "put", "TTL", "transaction", "delete", "put", "prefix deletion"]
    assert [line["cause"] for line in cli("kv history k -o jsonl").lines] == causes
    assert " ".join(cli("kv history k").out.split()).endswith(f"delete - {at(0)} billing via n1-gateway {causes[-1]}")
    logged.first_log_index = 4
    assert [line["cause"] for line in cli("kv history k -o jsonl").lines] == [None, *causes[1:]]
    denied = wire.Failed(0, wire.ErrorCode.DENIED, "no")
    logged.interfere = lambda _, request: denied if isinstance(request, wire.GetLog) else None
    assert [line["cause"] for line in cli("kv history k -o jsonl").lines] == [None] * len(causes)


@pytest.mark.parametrize(
    "words",
    ["range 2 1", "tail --since 1:4411", "tail --by ''", "tail --key a --prefix a", "tail -f --until 1m"],
)
def test_conditions_that_cannot_work_are_refused(logged: LoggedCluster, cli: Cli, words: str) -> None:
    assert cli(f"log {words}").code == 2


def test_a_search_in_a_bundle_begins_at_its_first_entry(logged: LoggedCluster, cli: Cli, tmp_path: Path) -> None:
    logged.write_at(1, 2, 3)
    assert cli(f"bundle create {tmp_path}/b.zip --lines 2").code == 0
    for line in ("tail --where kind=command", f"range --since {at(0)}"):
        assert indexes(cli, f"{line} --bundle {tmp_path}/b.zip") == [2, 3]
