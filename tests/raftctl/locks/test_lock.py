"""raftctl lock without a command, and what kv put has to do with locks."""

from pathlib import Path

import pytest

from raftctl.local.programs import explained
from raftctl.output.text import escape_key
from raftnode.cli_common.errors import NoProgramError
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import Grant
from raftnode.wire.txn import Assign, Txn
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import apply
from tests.raftctl.locks.support import DENIED, KEY, is_waiting, take
from tests.raftctl.locks.support import cluster as cluster
from tests.support.fake_node import SILENCE, FakeCluster


@pytest.fixture
def token(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> int:
    """The token of the lock under which the test runs."""
    found = take(cluster, b"h1")
    monkeypatch.setenv("RAFT_LOCK_KEY", escape_key(KEY))
    monkeypatch.setenv("RAFT_LOCK_TOKEN", str(found))
    return found


def test_lock_shows_who_has_it(cluster: FakeCluster, cli: Cli) -> None:
    """If the lock is free, the exit code is 3."""
    free = cli("lock cron/report")
    assert (free.code, free.out) == (3, "")
    assert "error: cron/report is free" in free.err
    token = take(cluster, b"h2")
    assert cli("lock cron/report").out == f"cron/report is held by h2, with token {token}\n"
    assert cli("lock cron/report -o name").out == "h2\n"
    assert cli("lock cron/report -o json").json == {
        "schema": "raftctl.lock/1",
        "key": "cron/report",
        "holder": "h2",
        "token": token,
    }


def lease(cluster: FakeCluster, *keys: bytes) -> None:
    """Write keys as the candidates for one of etcd's locks do."""
    cluster.machine.raise_level(4)
    apply(cluster, Grant(7, 60_000), *(Txn([], [Assign(key, b"", 7)]) for key in keys))


@pytest.mark.parametrize("options", ["", "--slots 3"])
@pytest.mark.parametrize(
    ("count", "named"), [(1, "/f, cron/report/00, cron/report/01 and more"), (4, "/e, cron/report/d and more")]
)
def test_lock_names_the_keys_of_etcds_lock_and_advises_no_command(cluster, cli: Cli, options, count, named) -> None:
    """They follow a page of newer keys."""
    lease(cluster, *(KEY + b"/%x" % (15 - number) for number in range(count)))
    apply(cluster, *(kv.Put(KEY + b"/0%d" % number, b"") for number in range(1001)))
    got = cli(f"lock cron/report {options}")
    assert (got.code, got.out, got.advice) == (3, "", ["kv list cron/report/ --keys-only"])
    assert ("first: cron/report/f" in got.err, named in got.err, "is free" in got.err) == (True, True, False)


@pytest.mark.parametrize("options", ["", "--slots 3"])
@pytest.mark.parametrize("waiters", [[], [KEY + b"/7"]])
def test_a_key_without_a_lease_blocks_etcds_lock(cluster: FakeCluster, cli: Cli, options, waiters) -> None:
    cli("kv put cron/report/owner hunter2")
    lease(cluster, *waiters)
    got = cli(f"lock cron/report {options}")
    assert (got.code, got.advice) == (3, ["kv list cron/report/ --keys-only"])
    assert "a key without a lease blocks etcd's lock" in got.err
    assert ("first: cron/report/owner" in got.err, "free" in got.err, "hunter2" in got.err) == (True, False, False)


def test_other_keys_do_not_look_like_etcds_lock(cluster: FakeCluster, cli: Cli) -> None:
    lease(cluster, KEY + b"s/7", KEY + b"0")
    got = cli("lock cron/report")
    assert (got.code, got.advice, "etcd" in got.err) == (3, ["lock cron/report -- COMMAND"], False)


@pytest.mark.parametrize(("reply", "reason"), [(SILENCE, "in time"), (DENIED, "allowed")])
def test_lock_says_if_it_cannot_look_for_etcds_lock(cluster: FakeCluster, cli: Cli, reply, reason) -> None:
    def interfere(_node: int, request: object) -> object:
        return reply if isinstance(request, wire.Read) and KEY + b"/" in request.query else None

    cluster.interfere = interfere
    got = cli("lock cron/report")
    assert (got.code, "cannot check" in got.err, reason in got.err) == (3, True, True), got.err


def test_lock_says_if_it_has_not_read_all_keys_of_etcds_lock(cluster: FakeCluster, cli: Cli) -> None:
    """The oldest key is on the second page, which does not come."""
    lease(cluster, KEY + b"/f")
    apply(cluster, *(kv.Put(KEY + b"/0%d" % number, b"") for number in range(1001)))
    assert "may be older" not in cli("lock cron/report").err

    def interfere(_node: int, request: object) -> object:
        return DENIED if isinstance(request, wire.Read) and KEY + b"/0" in request.query else None

    cluster.interfere = interfere
    got = cli("lock cron/report")
    assert (got.code, "others may be older" in got.err, "allowed" in got.err) == (3, True, True), got.err


def test_lock_shows_who_has_its_slots(cluster: FakeCluster, cli: Cli) -> None:
    assert cli("lock cron/report --slots 3").code == 3
    first, third = take(cluster, b"h1", KEY + b"/1"), take(cluster, b"h2", KEY + b"/3")
    assert cli("lock cron/report --slots 3 -o name").out == "h1\nh2\n"
    assert cli("lock cron/report --slots 3 -o json").json["held"] == [
        {"key": "cron/report/1", "holder": "h1", "token": first},
        {"key": "cron/report/3", "holder": "h2", "token": third},
    ]


@pytest.mark.long
def test_an_outage_is_not_taken_for_another_holder(cluster: FakeCluster, cli: Cli) -> None:
    """The lock became free, and then no write succeeded: --busy-exit 0 must not hide that the job did not run."""
    take(cluster, b"h2")

    def interfere(_node: int, request: object) -> wire.Failed | None:
        if is_waiting(request) and cluster.machine.record(KEY) is not None:
            cluster.expire(KEY)
        is_broken = isinstance(request, wire.Write) and cluster.machine.record(KEY) is None
        return wire.Failed(0, wire.ErrorCode.INTERNAL, "broken") if is_broken else None

    cluster.interfere = interfere
    assert cli("lock cron/report --wait 1s --busy-exit 0 -- true").code == 125


def test_an_empty_command_is_no_success(cluster: FakeCluster, cli: Cli) -> None:
    """`-- $JOB` with an empty variable must not just show the holder."""
    take(cluster, b"h2")
    result = cli("lock cron/report --wait 0 --")
    assert (result.code, result.out) == (2, "")


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("--ttl 20m", "a lock's TTL is at most 600s"),
        ("--ttl 6s --grace 2s", "60% of the TTL minus an election timeout: 1.6s"),
        ("--grace 17s", "60% of the TTL minus an election timeout: 16s"),
        ("--slots 0", "an integer from 1 to 100"),
    ],
)
def test_wrong_times_are_refused_with_the_calculation(cluster: FakeCluster, cli: Cli, options: str, text: str) -> None:
    """Before anything is asked, so no program runs."""
    words = f"cron/report {options} -- true"
    for result in (cli(f"lock {words}"), cli(f"elect {words}")):
        assert result.code == 125
        assert text in result.err
    assert cluster.machine.record(KEY) is None


def test_put_can_set_a_time_to_live(cluster: FakeCluster, cli: Cli) -> None:
    """Another write keeps it, and 0 removes it."""
    assert cli("kv put session/17 alice --ttl 30d").code == 0
    assert cli("kv put session/17 bob").code == 0
    assert cluster.ttl_ms(b"session/17") == 30 * 86_400_000
    assert cli("kv put session/17 bob --ttl 0").code == 0
    assert cluster.ttl_ms(b"session/17") == 0


def test_a_tiny_time_to_live_is_not_taken_for_none(cluster: FakeCluster, cli: Cli) -> None:
    """The key would stay for ever. Unlike a real leader, the scripted one has no minimum."""
    assert cli("kv put a alice --ttl 0.1ms").code == 0
    assert cli("kv txn if b absent then put-ttl b bob 0.1ms").code == 0
    assert (cluster.ttl_ms(b"a"), cluster.ttl_ms(b"b")) == (1, 1)


def test_put_locked_writes_for_the_holder_only(cluster: FakeCluster, cli: Cli, token: int) -> None:
    """After the lock has another holder, nothing is written."""
    assert cli("kv put report/last monday --locked --dry-run -o json").json["would_change"]
    assert cluster.machine.record(b"report/last") is None
    written = cli("kv put report/last monday --locked -o json").json
    assert written["revision"] > token
    assert cli("kv put report/last tuesday --locked --ttl 1h").code == 0
    assert cluster.ttl_ms(b"report/last") == 3_600_000
    cluster.expire(KEY)
    free = cli("kv put report/last friday --locked")
    assert free.code == 8
    assert "nothing was written: cron/report was lost  [E_LOCK_LOST, exit 8]\n  it is free\n" in free.err
    take(cluster, b"h2")
    assert "  held by h2\n" in cli("kv put report/last friday --locked").err
    record = cluster.machine.record(b"report/last")
    assert record is not None
    assert record.value == b"tuesday"


def test_put_locked_can_have_another_condition(cluster: FakeCluster, cli: Cli, token: int) -> None:
    """The error says which one does not hold."""
    assert cli("kv put report/last monday --locked --expected-revision 0").code == 0
    again = cli("kv put report/last monday --locked --expected-revision 0")
    assert again.code == 8
    assert "E_CONFLICT" in again.err
    assert "  the key is at revision 2\n" in again.err


def test_the_other_writes_can_be_locked(cluster: FakeCluster, cli: Cli, token: int) -> None:
    """A deletion by prefix cannot."""
    assert cli("kv incr n --locked").out == "1\n"
    assert [cli("kv cas n 1 2 --locked").code for _ in range(2)] == [0, 8]
    assert cli("kv delete n --prefix --yes --locked").code == 2
    assert cli("kv delete n --locked --dry-run -o json").json["would_change"]
    assert [cli("kv delete n --locked").code for _ in range(2)] == [0, 3]
    assert cli("kv put n 1").code == 0
    cluster.expire(KEY)
    assert {cli(f"kv {words} --locked").error for words in ("delete n", "incr n", "cas n 1 2")} == {"E_LOCK_LOST"}
    assert cli("kv get n").out.strip() == "1"


def test_large_values_do_not_change_the_errors_of_locked(cluster: FakeCluster, cli: Cli, token: int) -> None:
    """A transaction cannot read them."""
    large = b"x" * (kv.TRANSACT_READ_BYTES_MAX + 1)
    take(cluster, large, b"a")
    assert cli("kv put a 1 --locked --expected-revision 0").error == "E_CONFLICT"
    cluster.expire(KEY)
    take(cluster, large)
    lost = cli("kv put a 1 --locked")
    assert lost.error == "E_LOCK_LOST"
    assert len(lost.err) < 1000


@pytest.mark.parametrize("given", ["", "0", "-1", "9" * 20, "9" * 5000], ids=lambda given: given[:21])
def test_put_locked_needs_a_lock(cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, given: str) -> None:
    """A free lock has the revision 0, so that token would write."""
    monkeypatch.setenv("RAFT_LOCK_KEY", escape_key(KEY))
    monkeypatch.setenv("RAFT_LOCK_TOKEN", given)
    result = cli("kv put report/last monday --locked")
    assert result.code == 2
    assert "--locked needs a lock" in result.err
    assert cluster.log == []


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("lock --wait 0 -- nice true", 125),
        ("elect --wait 0 -- nice true", 125),
        ("lock -- nice", 2),
        ("lock nice --", 2),
    ],
)
def test_an_empty_variable_does_not_shift_the_words(cluster: FakeCluster, cli: Cli, line: str, code: int) -> None:
    """In `lock $KEY -- $JOB`, the program's name must not become the lock, and a job that did not run is no success."""
    take(cluster, b"h2", b"nice")
    result = cli(line)
    assert (result.code, result.error, result.out) == (code, "E_USAGE", "")


def test_the_advice_works_for_a_key_that_begins_with_a_dash(cluster: FakeCluster, cli: Cli) -> None:
    assert "raftctl lock -- -k -- COMMAND" in cli("lock -- -k").err
    take(cluster, b"h2", b"-k")
    assert cli("lock --wait 0 -- -k -- true").code == 124


def test_a_lock_whose_slots_are_held_is_not_just_called_free(cluster: FakeCluster, cli: Cli) -> None:
    cli("kv put cron/report/7 'not a lock'")
    take(cluster, b"h2", KEY + b"/2")
    result = cli("lock cron/report")
    assert (result.code, result.advice) == (3, ["lock cron/report --slots 2"])


def test_a_key_that_never_expires_is_named(cluster: FakeCluster, cli: Cli) -> None:
    """Waiting longer would not help."""
    cli("kv put cron/report oops")
    taken = cli("lock cron/report --wait 0 -- true")
    assert (taken.code, taken.advice) == (124, ["kv delete cron/report"])
    assert "never expires" in cli("lock cron/report").err
    cli(taken.advice[0])
    take(cluster, b"h2")
    assert cli("lock cron/report").err == ""


@pytest.mark.parametrize("program", ["no-such-program", "./no/such/program"])
def test_a_program_that_is_gone_does_not_lack_an_interpreter(program: str) -> None:
    """It may be removed while the command waits for the lock, or for a change."""
    with pytest.raises(NoProgramError) as caught, explained(program):
        raise FileNotFoundError
    assert caught.value.what == f"there is no program {program}"


def test_a_script_with_line_ends_of_windows_is_named(tmp_path: Path) -> None:
    """Its first line looks right in an editor."""
    script = tmp_path / "job"
    script.write_bytes(b"#!/bin/sh\r\ntrue\r\n")
    script.chmod(0o755)
    with pytest.raises(NoProgramError) as caught, explained(str(script)):
        raise FileNotFoundError
    assert "Windows" in caught.value.why
