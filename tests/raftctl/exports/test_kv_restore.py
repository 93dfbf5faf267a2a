"""raftctl kv restore: its messages, and the cases that test_kv_restore_random.py does not make."""

import io
import sys

import pytest

from raftnode.client.locks.fencing import fenced
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.gateway import MARK, OWN, member_key
from raftnode.wire.leases import Grant, Revoke, lease_key
from raftnode.wire.txn import Assign, DeleteRange, Txn
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import contents
from tests.raftctl.past import LoggedCluster, at

KEYS = {b"%d" % n: b"old" for n in range(5)}
BATCH = kv.DeletePrefix(b"a/", 2)
LOCK = kv.Transact(
    [kv.CreateRevisionIs(b"a/l", 0), kv.CreateRevisionIs(b"a/l/1", 0)], [kv.PutExpiring(b"a/l", b"", 9000)]
)


@pytest.fixture
def filled(logged: LoggedCluster, monkeypatch: pytest.MonkeyPatch) -> LoggedCluster:
    monkeypatch.setattr("raftnode.machine.kv.txn.DELETED_KEYS_MAX", 2)
    logged.raise_level(4)
    logged.write(*(kv.Put(b"a/" + key, value) for key, value in KEYS.items()))
    return logged


def test_the_report_names_the_deletion(filled: LoggedCluster, cli: Cli) -> None:
    last = filled.write(BATCH, BATCH, BATCH, by="n1-gateway", client="billing")
    deletion = {"ts": at(0), "by": "n1-gateway", "client": "billing", "first_revision": last - 2, "last_revision": last}
    plan = cli("kv restore a/ --dry-run -o json").json
    assert (plan["deletion"], plan["revision"], plan["other_deletions"]) == (deletion, last - 3, None)
    assert [cli("kv restore a/ --yes -o json").json["changed"] for _ in range(2)] == [True, False]


def test_a_range_comes_back_that_is_larger_than_the_batch_of_a_prefix(logged: LoggedCluster, cli: Cli) -> None:
    logged.raise_level(4)
    logged.write(*(kv.Put(b"a/%d" % n, b"") for n in range(kv.CHANGED_KEYS_MAX + 1)), DeleteRange(b"a", b"b"))
    cli("kv restore a/ --yes")
    assert len(logged.machine) == kv.CHANGED_KEYS_MAX + 1


@pytest.mark.parametrize(("sessions", "restored"), [((0, 0, 0), 5), ((0, 1, 1), 3), ((0, 1, 0), 3)])
def test_the_session_joins_batches_and_the_time_does_not(
    filled: LoggedCluster, cli: Cli, sessions: tuple[int, ...], restored: int
) -> None:
    opened = filled.open_session(), filled.open_session()
    for hours, session in enumerate(sessions):
        filled.second = 7200 * hours
        filled.write_in(opened[session], BATCH)
    assert cli("kv restore a/ --yes -o json").json["written"] == restored


def test_a_batch_that_finds_no_key_ends_its_deletion(filled: LoggedCluster, cli: Cli) -> None:
    filled.write(BATCH, kv.DeletePrefix(b"a"), BATCH, kv.Put(b"a/x", b""), BATCH)
    cli("kv restore a/ --yes")
    assert contents(filled) == {b"a/x": b""}


@pytest.mark.parametrize("option", ["", "--deletion {}"])
def test_transactions_are_not_joined_but_reported(logged: LoggedCluster, cli: Cli, option: str) -> None:
    """The undo that 0.5.0 printed names only the first transaction, and no single revision has all the keys."""
    logged.raise_level(3)
    session, revisions = logged.open_session(), []
    for part in range(3):
        keys = [b"a/%d/%d" % (part, n) for n in range(100)]
        logged.write(kv.Transact([], [kv.Put(key, b"") for key in keys]))
        revisions.append(logged.write_in(session, kv.Transact([], [*map(kv.Delete, keys)])))
        logged.take_snapshot()
    done = cli("kv restore a/ --yes -o json " + option.format(revisions[0]))
    others = done.json["other_deletions"]
    assert (done.code, done.json["written"], others["count"], others["key_count"]) == (0, 100, 2, 200)
    assert others["undo"].replace(" --yes", "") in done.err
    assert (cli(others["undo"].removeprefix("raftctl ")).err, len(contents(logged))) == ("", 300)


def release(cluster: LoggedCluster, key: bytes) -> int:
    """Delete a key as the end of a keep() or of a lock does."""
    return cluster.write(fenced(kv.Transact([], [kv.Delete(key)]), key, cluster.machine.revisions(key)[0]))


def write_and_end(cluster: LoggedCluster, how: str) -> None:
    """Write a/l, and remove it in a way that is not undone by default."""
    if how == "revocation":
        cluster.write(Grant(7, 9000), Txn([], [Assign(b"a/l", b"new", 7)]), Revoke(7))
    elif how == "lease expiry":
        granted = cluster.write(Grant(7, 9000))
        cluster.write(Txn([], [Assign(b"a/l", b"new", 7)]), kv.Expire([(lease_key(7), granted)]))
    elif how == "expiry":
        cluster.write(kv.Expire([(b"a/l", cluster.write(kv.PutExpiring(b"a/l", b"new", 9000)))]))
    else:
        cluster.write(LOCK if how == "lock" else kv.PutExpiring(b"a/l", b"new", 9000))
        release(cluster, b"a/l")
    assert b"a/l" not in contents(cluster)


ENDS = ["keep", "lock", "expiry", "lease expiry", "revocation"]
DELETES = [
    kv.Delete(b"k"),
    kv.Delete(b"k", 9),
    kv.DeletePrefix(b"k"),
    kv.Transact([], [kv.Delete(b"k")]),
    kv.Transact([kv.CreateRevisionIs(b"a/0", 2)], [kv.Delete(b"k")]),
    DeleteRange(b"k"),
    Txn([], [DeleteRange(b"k")]),
]


@pytest.mark.parametrize("delete", DELETES)
def test_the_deletion_of_a_key_with_a_ttl_is_undone(filled: LoggedCluster, cli: Cli, delete: kv.KvCommand) -> None:
    filled.write(kv.Put(b"k", b"old"), kv.Delete(b"k"), kv.PutExpiring(b"k", b"new", 9000), delete)
    assert b"k" not in contents(filled)
    assert (cli("kv restore k --yes").code, contents(filled)[b"k"], filled.ttl_ms(b"k")) == (0, b"new", 9000)


@pytest.mark.parametrize("delete", [kv.Delete(b"a/l"), kv.DeletePrefix(b"a/l"), DeleteRange(b"a/l")])
def test_the_deletion_of_a_leased_key_is_not_passed_over(filled: LoggedCluster, cli: Cli, delete: kv.KvCommand) -> None:
    filled.write(kv.Delete(b"a/0"), Grant(7, 9000), Txn([], [Assign(b"a/l", b"new", 7)]), delete)
    refused = cli("kv restore a/ --yes")
    assert (refused.error, len(contents(filled))) == ("E_NOT_FOUND", 4)
    export, undo = refused.advice
    assert cli(export).lines[-2]["value"] == "new"
    assert (cli(undo, "--yes").code, contents(filled, b"a/")) == (0, KEYS)


def test_the_release_of_a_lock_of_etcd_is_passed_over(filled: LoggedCluster, cli: Cli) -> None:
    filled.write(kv.Delete(b"a/0"), Grant(26, 9000), Txn([], [Assign(b"a/l/1a", b"", 26)]), DeleteRange(b"a/l/1a"))
    assert (cli("kv restore a/ --yes").code, contents(filled, b"a/")) == (0, KEYS)


@pytest.mark.parametrize("how", ENDS)
def test_a_key_that_ended_later_gets_an_older_value_only_on_request(filled: LoggedCluster, cli: Cli, how: str) -> None:
    filled.write(kv.Put(b"a/l", b"old"), kv.Delete(b"a/l"))
    write_and_end(filled, how)
    refused = cli("kv restore a/l --yes")
    assert (refused.error, contents(filled, b"a/")) == ("E_NOT_FOUND", KEYS)
    assert (cli(refused.advice[0], "--yes").code, contents(filled)[b"a/l"]) == (0, b"old")


@pytest.mark.parametrize("how", ENDS)
def test_a_prefix_comes_back_without_a_key_that_ended_later(filled: LoggedCluster, cli: Cli, how: str) -> None:
    filled.write(kv.Put(b"a/l", b"old"), kv.DeletePrefix(b"a/"), kv.Put(b"a/0", b"new"))
    filled.take_snapshot()
    write_and_end(filled, how)
    done = cli("kv restore a/ --yes -o json")
    outdated = done.json["outdated"]
    assert (done.code, done.json["written"], outdated["key_count"], "'a/l'" in done.err) == (0, 4, 1, True)
    (overwrite,) = (line for line in cli("kv restore a/ --yes").advice if "--overwrite" in line)
    assert (cli(overwrite, "--yes").code, contents(filled, b"a/")) == (0, KEYS)
    assert (cli(outdated["undo"].removeprefix("raftctl ")).code, contents(filled)[b"a/l"]) == (0, b"old")


def test_the_largest_other_deletion_has_its_own_command(filled: LoggedCluster, cli: Cli) -> None:
    filled.write(kv.Put(b"ax", b""), kv.Delete(b"ax"))
    accident = filled.write(kv.DeletePrefix(b"a/"))
    filled.write(kv.Put(b"ay", b""), kv.Delete(b"ay"), kv.Put(b"az", b""), kv.Delete(b"az"))
    largest = cli("kv restore a --dry-run -o json").json["other_deletions"]["largest"]
    assert (largest["first_revision"], largest["key_count"]) == (accident, 5)
    for option in ("--dry-run", "--deletion 2 --yes"):
        assert f"kv restore --deletion {accident} a" in cli(f"kv restore a {option}").advice
    assert (cli(largest["undo"].removeprefix("raftctl ")).code, len(contents(filled))) == (0, 5)


def test_the_end_of_a_keep_is_undone_only_on_request(filled: LoggedCluster, cli: Cli) -> None:
    filled.write(kv.PutExpiring(b"a/worker", b"", 9000))
    release(filled, b"a/worker")
    refused = cli("kv restore a/ --yes")
    assert (refused.error, contents(filled, b"a/")) == ("E_NOT_FOUND", KEYS)
    assert (cli(refused.advice[0], "--yes").code, filled.ttl_ms(b"a/worker")) == (0, 9000)
    filled.write(kv.Delete(b"a/0"))
    release(filled, b"a/worker")
    assert (cli("kv restore a/ --yes").code, contents(filled, b"a/")) == (0, KEYS)


@pytest.mark.parametrize("source", ["", f"--at {at(1)}", "--revision 10", "--snapshot {}"])
def test_locks_and_leased_keys_never_come_back(filled: LoggedCluster, cli: Cli, source: str) -> None:
    filled.write(LOCK, Grant(7, 10**7), Txn([], [Assign(b"a/leased", b"", 7)]), kv.PutExpiring(b"a/ttl", b"", 9000))
    source, filled.second = source.format(filled.take_snapshot()), 2
    filled.write(kv.DeletePrefix(b"a/"))
    assert cli(f"kv restore a/ {source} --yes -o json").json["skipped"] == 2
    assert (contents(filled, b"a/"), filled.ttl_ms(b"a/ttl")) == ({**KEYS, b"ttl": b""}, 9000)


@pytest.mark.parametrize(("trailing", "options"), [(2, ""), (2, "-o json"), (0, "--deletion 7 --through 9")])
def test_a_deletion_whose_beginning_is_gone_is_not_called_undone(
    filled: LoggedCluster, cli: Cli, trailing: int, options: str
) -> None:
    filled.write(BATCH)
    filled.take_snapshot(trailing=trailing)
    filled.write(BATCH, BATCH)
    assert (cli(f"kv restore a/ --yes {options}").error, len(contents(filled))) == ("E_INCOMPLETE", 3)


def test_a_restore_that_stops_names_the_command_for_the_same_deletion(
    filled: LoggedCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftctl.exports.import_selection.BATCH_KEYS", 2)
    filled.write(kv.DeletePrefix(b"a/"))
    filled.quota_bytes = 1
    assert (cli("kv restore a/ --yes").error, contents(filled)) == ("E_QUOTA", {})
    filled.quota_bytes, full = 1 << 20, wire.Failed(0, wire.ErrorCode.NO_SPACE, "full")
    filled.interfere = lambda _, request: full if isinstance(request, wire.Write) and contents(filled) else None
    again = cli("kv restore a/ --yes").advice[-1]
    filled.interfere = lambda _, request: None
    filled.write(kv.Put(b"a/x", b""), kv.Delete(b"a/x"))
    assert (cli(again).code, contents(filled, b"a/")) == (0, KEYS)


@pytest.mark.parametrize("prefix", [b"", b"-a", b"it's $x\n"])
def test_a_deletion_prints_the_command_that_undoes_it(logged: LoggedCluster, cli: Cli, prefix: bytes) -> None:
    """A gateway of 0.3.0 has marked its leased keys. To spare its own keys, the deletion raises the level."""

    def raise_level(_node: int, request: object) -> None:
        if isinstance(request, wire.Write) and prefix == b"" and logged.machine.level == 3:
            logged.raise_level(4)

    logged.raise_level(3)
    logged.write(kv.Put(member_key(1, 3), b""), *(kv.Put(prefix + b"%d" % n, b"") for n in range(150)))
    logged.write(kv.Transact([], [kv.Put(leased := prefix + b"leased", b""), kv.Put(MARK + b"7/" + leased, b"")]))
    before, logged.interfere = contents(logged), raise_level
    done = cli("kv delete --prefix --all --yes --hex", prefix.hex())
    assert "warning" not in done.err
    assert cli(done.err.partition("raftctl ")[2], "--yes").code == 0
    assert {key for key in contents(logged).keys() ^ before.keys() if not key.startswith(OWN)} == {leased}


@pytest.mark.parametrize("options", ["", "--dry-run", "-o json", "--yes -o json"])
def test_a_deletion_warns_beforehand_if_no_past_is_retained(
    filled: LoggedCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, options: str
) -> None:
    filled.retains_past = False
    monkeypatch.setattr(sys, "stdin", io.StringIO("n"))
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    assert "snapshot.retain_bytes" in cli(f"kv delete --prefix a/ {options}").err.partition("[y/N]")[0]


def test_a_script_gets_the_warning_in_json_and_an_error_alone(filled: LoggedCluster, cli: Cli) -> None:
    assert cli("kv delete --prefix a/0 --yes -o json").json["warnings"] == []
    filled.retains_past = False
    (warning,) = cli("kv delete --prefix a/1 --yes -o json").json["warnings"]
    assert "next snapshot" in warning
    full = wire.Failed(0, wire.ErrorCode.NO_SPACE, "full")
    filled.interfere = lambda _, request: full if isinstance(request, wire.Write) else None
    assert cli("kv delete --prefix a/ --yes -o json").err.startswith("{")


@pytest.mark.parametrize(("answer", "restored"), [("y", KEYS), ("n", {})])
def test_a_restore_asks(
    filled: LoggedCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, answer: str, restored: dict[bytes, bytes]
) -> None:
    filled.write(kv.Put(b"a/x", b""), kv.Delete(b"a/x"))
    filled.write(kv.DeletePrefix(b"a/"), by="alice")
    assert cli("kv restore a/").code == 2
    monkeypatch.setattr(sys, "stdin", io.StringIO(answer))
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    before, _, question = cli("kv restore a/").err.partition(f"alice deleted 5 keys at {at(0)}")
    assert ("1 other deletion" in before, "[y/N]" in question) == (True, True)
    assert contents(filled, b"a/") == restored


@pytest.mark.parametrize("source", ["", "--deletion 7", f"--at {at(0)}", "--revision 6", "--snapshot {}"])
def test_an_empty_prefix_overwrites_only_with_all(filled: LoggedCluster, cli: Cli, source: str) -> None:
    line, filled.second = "kv restore '' --yes " + source.format(filled.take_snapshot()), 1
    filled.write(kv.DeletePrefix(b""), kv.Put(b"a/0", b"new"))
    assert (cli(line, "--overwrite").code, contents(filled)) == (2, {b"a/0": b"new"})
    assert (cli(line).code, contents(filled, b"a/")) == (0, {**KEYS, b"0": b"new"})
    assert (cli(line, "--overwrite", "--all").code, contents(filled, b"a/")) == (0, KEYS)


@pytest.mark.parametrize("words", ["--through 9", "--deletion 9 --through 8", "--revision 8 --through 9"])
def test_through_needs_an_earlier_deletion(filled: LoggedCluster, cli: Cli, words: str) -> None:
    assert cli(f"kv restore a/ --yes {words}").code == 2


def test_a_newer_value_is_told_from_an_equal_one(filled: LoggedCluster, cli: Cli) -> None:
    filled.write(kv.DeletePrefix(b"a/"), kv.Put(b"a/0", b"old"), kv.Put(b"a/1", b"new"))
    plan = cli("kv restore a/ --dry-run -o json").json
    assert (plan["written"], plan["unchanged"], plan["kept_newer"]) == (3, 2, 1)
    (overwrite,) = cli("kv restore a/ --yes").advice
    filled.write(kv.Put(b"a/x", b""), kv.Delete(b"a/x"))
    assert (cli(overwrite, "--yes").code, contents(filled, b"a/")) == (0, KEYS)


def test_an_undo_that_has_expired_says_so(logged: LoggedCluster, cli: Cli) -> None:
    revision = logged.write(kv.Put(b"gone/1", b""), kv.Delete(b"gone/1"))
    logged.take_snapshot(trailing=0)
    done = cli(f"kv restore gone/ --deletion {revision} --yes")
    assert (done.error, "no longer available" in done.err.splitlines()[0]) == ("E_NOT_FOUND", True)
