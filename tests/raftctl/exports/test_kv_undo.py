"""Past revisions in raftctl kv, and the line that undoes kv delete --prefix."""

from collections.abc import Callable

import pytest

from raftctl.commands.kv.delete_prefix import _undo_line
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.gateway import COMPACTED, member_key
from raftnode.wire.leases import Grant
from raftnode.wire.txn import Assign, Txn
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import apply, contents, feed
from tests.support.fake_node import FakeCluster
from tests.support.shared_machine import SharedMachine

Paste = Callable[[str], None]


@pytest.fixture(autouse=True)
def small_batches(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.machine.raise_level(4)
    monkeypatch.setattr("raftnode.machine.kv.plans.CHANGED_KEYS_MAX", 2)
    monkeypatch.setattr("raftctl.exports.export_sources.PART_KEYS", 2)


@pytest.fixture
def paste(cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> Paste:
    """Runs the pipeline at the end of a message."""

    def run(message: str) -> None:
        cluster.interfere = lambda _node, _request: None
        *_, export, import_ = message.split("raftctl ")
        feed(monkeypatch, cli(export.removesuffix("| ")).out.encode())
        assert (done := cli(import_)).code == 0, done.err

    return run


@pytest.mark.parametrize("prefix", [b"a/", b"", b"-a", b"it's $x | *", b"\t\n", b"a\\n", "é".encode()])
def test_the_printed_line_brings_any_prefix_back(cluster: FakeCluster, cli: Cli, paste: Paste, prefix: bytes) -> None:
    apply(cluster, kv.Put(b"a\n", b""), *(kv.Put(prefix + b"%d" % n, b"%d" % n) for n in range(5)))
    before = contents(cluster)
    done = cli(f"kv delete --prefix --all --yes -e {cluster.endpoints} --hex", prefix.hex())
    assert (contents(cluster, prefix), done.err.count(cluster.endpoints)) == ({}, 2)
    paste(done.err)
    assert contents(cluster) == before


def test_an_undo_makes_no_key_permanent_and_takes_no_lock(cluster: FakeCluster, cli: Cli, paste: Paste) -> None:
    apply(cluster, Grant(7, 8000), Txn([], [Assign(b"a/leased", b"", 7)]))
    apply(cluster, kv.PutExpiring(b"a/lock", b"old", 9000), kv.PutExpiring(b"a/ttl", b"v", 7000))
    done = cli("kv delete --prefix a/ --yes")
    apply(cluster, kv.PutExpiring(b"a/lock", b"new", 6000))
    paste(done.err)
    assert contents(cluster, b"a/") == {b"lock": b"new", b"ttl": b"v"}
    assert (cluster.ttl_ms(b"a/lock"), cluster.ttl_ms(b"a/ttl")) == (6000, 7000)
    assert [line["ttl_ms"] for line in cli("kv export a/ --revision 4").lines[1:-1]] == [8000, 9000, 7000]


def test_an_undo_has_what_was_written_between_the_batches(cluster: FakeCluster, cli: Cli, paste: Paste) -> None:
    apply(cluster, Grant(7, 8000), *(kv.Put(b"a/%d" % n, b"old") for n in range(5)))
    between = [kv.Put(b"a/0", b"new"), kv.PutExpiring(b"a/5", b"new", 9000), Txn([], [Assign(b"a/4", b"", 7)])]
    cluster.interfere = lambda _node, request: (
        apply(cluster, *between) if isinstance(request, wire.Write) and request.sequence == 2 else None
    )
    paste(cli("kv delete --prefix a/ --yes -o json").json["undo"])
    assert contents(cluster, b"a/") == {b"0": b"new", b"1": b"old", b"2": b"old", b"3": b"old", b"5": b"new"}
    assert cluster.ttl_ms(b"a/5") == 9000


def test_a_deletion_that_stops_halfway_can_be_undone(cluster: FakeCluster, cli: Cli, paste: Paste) -> None:
    apply(cluster, *(kv.Put(b"a/%d" % n, b"") for n in range(5)))
    full = wire.Failed(0, wire.ErrorCode.NO_SPACE, "full")
    cluster.interfere = lambda _, request: full if isinstance(request, wire.Write) and request.sequence == 2 else None
    done = cli("kv delete --prefix a/ --yes")
    assert (done.code, len(contents(cluster))) == (7, 3)
    paste(done.err)
    assert len(contents(cluster)) == 5


def test_a_deletion_that_the_history_cannot_hold_offers_no_undo(cluster: FakeCluster, cli: Cli) -> None:
    cluster.machine = SharedMachine(changes_bytes_max=4000)
    cluster.machine.raise_level(2)
    apply(cluster, kv.Put(b"a", bytes(3000)), kv.Put(b"b", bytes(3000)))
    assert cli("kv delete --prefix a --yes").advice == ["kv export --snapshot SNAPSHOT"]
    assert cli("kv delete --prefix b --yes -o json").json["undo"] is None


@pytest.mark.parametrize("command", ["kv export", "kv list", "kv list --count", "kv list --limit 1", "kv get"])
def test_a_revision_is_shown_as_it_was_or_not_at_all(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """The write is older than the history. The key is typed as a list prints it."""
    apply(cluster, kv.Put(b"k\n", b"1"), kv.Put(b"k\n", b"2"))
    cluster.machine.restore(list(cluster.machine.snapshot()))
    then = cli(command, r"k\n")
    apply(cluster, kv.Delete(b"k\n"))
    cluster.first_log_index = 3
    assert cli(command, r"k\n", "--revision", "2").out == then.out != ""
    for revision, error in ((1, "E_COMPACTED"), (4, "E_NOT_FOUND")):
        got = cli(f"{command} --hex 6b0a --revision {revision}")
        assert (got.code, got.error, got.out) == (3, error, "")


@pytest.mark.parametrize(
    "words",
    [
        "export --revision 0",
        "export --through 3",
        "export --revision 4 --through 3",
        "export --revision 1 --snapshot x",
        "list --revision 0",
        "list --revision 1 --consistency local",
    ],
)
def test_options_that_name_no_revision_are_refused(cluster: FakeCluster, cli: Cli, words: str) -> None:
    assert (cli(f"kv {words}").code, cluster.count(wire.Read)) == (2, 0)


@pytest.mark.parametrize("prefix", [b"", b"\0"])
def test_deleting_all_keys_spares_those_of_the_gateways(
    cluster: FakeCluster, cli: Cli, paste: Paste, prefix: bytes
) -> None:
    cluster.machine.level = 4
    own = {member_key(1, 4): b"http://g1", COMPACTED: b"1"}
    before = own | {b"\0" + bytes([byte]): b"" for byte in range(200)}
    apply(cluster, *(kv.Put(key, value) for key, value in before.items()))
    line = "kv delete --prefix --all --yes -o json --hex"
    planned, done, again = [cli(line, prefix.hex(), *more).json for more in (["--dry-run"], [], [])]
    assert (planned["count"], done["count"], again["changed"], contents(cluster)) == (200, 200, False, own)
    paste(done["undo"])
    assert contents(cluster) == before


@pytest.mark.parametrize(("batches", "options"), [([5, 6], "--revision 4"), ([5, 7], "--revision 4 --through 6")])
def test_the_undo_has_what_was_written_between_the_batches(batches: list[int], options: str) -> None:
    assert _undo_line(b"a/", batches).startswith(f"raftctl kv export a/ {options} --skip-leased")
