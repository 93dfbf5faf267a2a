"""What each caller may do: by right, by key prefix, in whose session; and who is named for it afterwards."""

import re
from collections.abc import Callable
from typing import Any, get_args

import pytest
from msgspec.structs import replace

from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import KeyedMachine
from raftnode.replica.access import has_right
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.client import NOT_DONE, AnyRequest, ErrorCode, EventRecord, Failed
from raftnode.wire.identity import NODE, ROLES, Caller
from raftnode.wire.leases import ListAttached
from raftnode.wire.rights import includes
from raftnode.wire.usage import MeasureKeys
from tests.replica.access import ALL, ALLOWED, PUT, SAMPLES, advised_identity, caller, denied, join
from tests.support.recorder import Recorder
from tests.support.replicas import (
    Client,
    Cluster,
    add_learner,
    change,
    failed,
    get,
    increment,
    put,
    remove,
    value_of,
)


def open_session(client: Client, node: int = 1) -> int:
    answer = client.ask(node, wire.OpenSession(client.next_id()))
    assert isinstance(answer, wire.SessionOpened), answer
    return answer.session


def events(cluster: Cluster, kind: str, node: int = 1) -> list[EventRecord]:
    found, *_ = cluster.replica(node).events.after("", limit=100_000)
    return [record for record in found if record.type == kind]


def test_prefixes_hold_for_every_key_of_a_transaction_a_deletion_and_a_renewal() -> None:
    """A condition and a branch that is not taken count too. What is denied raises no feature level."""
    cluster = Cluster(1)
    cluster.leader()
    client = join(cluster, "app", "writer", prefixes=(b"app/",))
    own = kv.Put(b"app/a", b"")
    operations = [kv.GetKey(b"x"), kv.Put(b"x", b""), kv.Delete(b"x"), kv.Increment(b"x"), kv.PutExpiring(b"x", b"", 0)]
    conditions = [kv.ValueIs(b"x", None), kv.ModRevisionIs(b"x", 0), kv.CreateRevisionIs(b"x", 0)]
    conditions += [kv.RangeIs(b"app/", end, 0, 0) for end in (b"", b"app0\0", b"x")]
    for command in (
        *(kv.Transact([], [own, operation]) for operation in operations),
        *(kv.Transact([], [own], [operation]) for operation in operations),
        *(kv.Transact([condition], [own]) for condition in conditions),
        *(kv.DeletePrefix(prefix) for prefix in (b"", b"app", b"x")),
        kv.PutExpiring(b"x", b"", 6000),
    ):
        denied(client.ask(1, wire.Write(client.next_id(), 0, 1, 0, kv.encode(command))))
        denied(client.ask(1, wire.EvaluateWrite(client.next_id(), kv.encode(command))))
    denied(client.ask(1, wire.KeepAlive(client.next_id(), [(b"app/a", 1), (b"x", 1)])))
    denied(client.ask(1, wire.GetTtl(client.next_id(), b"x")))
    denied(client.ask(1, wire.GetLeases(client.next_id())))
    for query in (MeasureKeys(b"", b"app/"), ListAttached(1, b"app/")):
        denied(client.ask(1, wire.Read(client.next_id(), kv.encode(query))))
    assert isinstance(client.ask(1, wire.Read(client.next_id(), kv.encode(MeasureKeys(b"app/")))), wire.ReadResult)
    assert isinstance(client.ask(1, wire.GetTtl(client.next_id(), b"app/a")), wire.KeyTtl)
    assert not cluster.levels
    allowed = kv.encode(kv.DeletePrefix(b"app/"))
    assert isinstance(client.ask(1, wire.Write(client.next_id(), 0, 1, 0, allowed)), wire.Written)


def test_each_request_is_allowed_to_the_roles_in_the_table_and_to_no_other() -> None:
    """Generated from all types of requests and all roles; nothing of what was denied is in the log."""
    assert set(ALLOWED) == set(get_args(AnyRequest))
    cluster = Cluster(1)
    cluster.leader()
    refused = 0
    for role in ROLES:
        client = join(cluster, f"a-{role}", role)
        for request, roles in ALLOWED.items():
            before = cluster.replica(1).node.last_log_index
            answer = client.ask(1, SAMPLES.get(request, request)(client.next_id()))
            is_denied = isinstance(answer, Failed) and answer.code is ErrorCode.DENIED
            assert is_denied is (role not in roles), (role, request, answer)
            if is_denied:
                refused += 1
                assert cluster.replica(1).node.last_log_index == before
                assert f"a-{role} may not " in denied(answer)
                (advice,) = re.findall(r"raftctl tls client (.*)", denied(answer))
                wanted = advised_identity(advice)
                assert has_right(wanted, request)
                if wanted.name == f"a-{role}":
                    assert {role, *wanted.roles} <= {"monitor", "reader", "writer"}, "it works with keys"
                    assert includes(wanted, client.caller.identity)
                else:
                    assert [wanted.name] == [f"a-{role}-{each}" for each in wanted.roles]
    assert refused == sum(len(ALL - roles) for roles in ALLOWED.values())


def test_a_request_that_names_no_right_is_denied_to_everybody() -> None:
    """Deny by default: also an admin and a node."""

    class Forgotten(wire.Request[Any], frozen=True, array_like=True, tag=99):
        pass

    for who in (caller("root", "admin"), caller("n1", kind=NODE)):
        assert not has_right(who.identity, Forgotten)


PREFIXED = (b"app/", b"logs/app/")


@pytest.mark.parametrize(("query", "allowed"), [
    (kv.Get(b"app/1"), True),
    (kv.Get(b"app/"), True),
    (kv.Get(b"logs/app/1"), True),
    (kv.Get(b"app"), False),
    (kv.Get(b"apple"), False),
    (kv.Get(b"App/1"), False),
    (kv.Get(b"logs/1"), False),
    (kv.List(b"app/"), True),
    (kv.List(b"app/1/", b"zebra"), True),
    (kv.List(b"app"), False),
    (kv.List(b""), False),
    (kv.List(b"", b"app/"), False),
    (kv.List(b"logs/", b"logs/app/"), False),
    (kv.Changes(b"app/", 0), True),
    (kv.Changes(b"", 0), False),
    (kv.Changes(b"ap", 0), False),
])  # fmt: skip
def test_a_query_must_lie_within_one_of_the_callers_prefixes(query: kv.KvQuery, *, allowed: bool) -> None:
    """A prefix that is shorter than the granted one would show other keys too."""
    keys = KvMachine().query_keys(kv.encode(query))
    assert all(key.startswith(PREFIXED) for key in keys) is allowed
    assert len(keys) == 1


def test_a_list_shows_nothing_outside_its_prefix_wherever_it_starts() -> None:
    """What is checked is the prefix alone."""
    machine = KvMachine()
    for index, key in enumerate([b"a", b"app/1", b"app/2", b"b", b"z"], 1):
        machine.apply(index, kv.encode(kv.Put(key, b"v")))
    for start in (b"", b"a", b"app/2", b"b", b"z"):
        found = kv.decode_result(machine.query(kv.encode(kv.List(b"app/", start))))
        assert isinstance(found, kv.ListResult)
        assert all(item.key.startswith(b"app/") for item in found.items)


def test_prefixes_limit_every_request_about_keys() -> None:
    """Reads at any consistency, watches, writes of each kind and their evaluation; the log and snapshots have all."""
    cluster = Cluster(1)
    cluster.leader()
    client = join(cluster, "app", "writer", "backup", prefixes=(b"app/",))
    commands: list[Callable[[bytes], kv.KvCommand]] = [
        lambda key: kv.Put(key, b"1"),
        lambda key: kv.CompareAndSet(key, b"1", b"2"),
        kv.Increment,
        kv.Delete,
    ]
    last = cluster.replica(1).node.last_log_index
    for make in commands:
        command = kv.encode(make(b"other"))
        assert 'write only keys that begin with "app/", and this request writes "other"' in denied(
            client.ask(1, wire.Write(client.next_id(), 0, 1, 0, command))
        )
        denied(client.ask(1, wire.EvaluateWrite(client.next_id(), command)))
    for consistency in wire.Consistency:
        denied(client.ask(1, get(client, b"other", consistency)))
        assert value_of(client.ask(1, get(client, b"app/1", consistency))) is None
    assert "all keys" in denied(client.ask(1, wire.Watch(client.next_id(), kv.encode(kv.Changes(b"", 0)), 0)))
    denied(client.ask(1, wire.GetLog(client.next_id(), 1, 9)))
    denied(client.ask(1, wire.ReadSnapshot(client.next_id())))
    assert cluster.replica(1).node.last_log_index == last
    for make in commands:
        assert isinstance(client.ask(1, wire.Write(client.next_id(), 0, 1, 0, kv.encode(make(b"app/1")))), wire.Written)
    garbage = failed(client.ask(1, wire.Write(client.next_id(), 0, 1, 0, b"garbage")))
    assert garbage.code is ErrorCode.BAD_REQUEST


def test_a_machine_that_cannot_name_its_keys_refuses_callers_with_prefixes() -> None:
    """Whatever they ask of it; a caller for all keys may use it."""

    assert isinstance(KvMachine(), KeyedMachine)
    assert not isinstance(Recorder(), KeyedMachine)
    cluster = Cluster(1)
    cluster.leader()
    cluster.replica(1).requests._access._keyed = None
    client = join(cluster, "app", "writer", prefixes=(b"app/",))
    assert "the state machine cannot tell which keys" in denied(client.ask(1, put(client, b"app/1")))
    free = join(cluster, "free", "writer")
    assert isinstance(free.ask(1, put(free, b"app/1")), wire.Written)


def test_a_session_belongs_to_who_opened_it_also_after_a_restart_and_a_change_of_the_leader() -> None:
    """Ids are log indexes, so they can be guessed. A refused write closes nothing of the session."""
    cluster = Cluster(3)
    leader = cluster.leader()
    alice, mallory = join(cluster, "alice", "writer"), join(cluster, "mallory", "writer")
    session = open_session(alice, leader)
    assert isinstance(alice.ask(leader, increment(alice, b"n", session, 1)), wire.Written)

    def check(leader: int, value: bytes) -> None:
        for sequence, acknowledged in ((1, 0), (2, 1), (900, 899)):
            message = denied(mallory.ask(leader, increment(mallory, b"n", session, sequence, acknowledged)))
            assert "not opened by mallory" in message
            assert "alice" not in message
        assert "not opened by mallory" in denied(mallory.ask(leader, wire.Acknowledge(mallory.next_id(), session, 1)))
        assert isinstance(alice.ask(leader, increment(alice, b"n", session, 1)), wire.Written), "its result is kept"
        assert value_of(alice.ask(leader, get(alice, b"n"))) == value

    check(leader, b"1")
    cluster.replica(leader).snapshots.take_at(cluster.replica(leader).node.last_applied)
    cluster.settle()
    for node in cluster.nodes:
        cluster.kill(node)
        cluster.restart(node)
    leader = cluster.leader()
    check(leader, b"1")
    cluster.kill(leader)
    check(cluster.leader(but=[leader]), b"1")


def test_a_plain_session_may_be_continued_by_anybody_and_a_plain_caller_may_use_any() -> None:
    """A cluster that moves to TLS, or back, loses no write."""
    cluster = Cluster(1)
    cluster.leader()
    client = cluster.client("mover")
    session = open_session(client)
    assert isinstance(client.ask(1, increment(client, b"n", session, 1)), wire.Written)
    client.caller = caller("mover", "writer")
    assert isinstance(client.ask(1, increment(client, b"n", session, 2, 1)), wire.Written)
    owned = open_session(client)
    client.caller = None
    assert isinstance(client.ask(1, increment(client, b"n", owned, 1)), wire.Written)
    assert value_of(client.ask(1, get(client, b"n"))) == b"3"


def test_a_session_whose_opening_is_under_way_cannot_be_taken() -> None:
    """Who guesses the next index is not let in before its owner is known."""
    cluster = Cluster(3)
    leader = cluster.leader()
    alice, mallory = join(cluster, "alice", "writer"), join(cluster, "mallory", "writer")
    following = cluster.replica(leader).node.last_log_index + 1
    early = mallory.send(leader, increment(mallory, b"n", following, 1))
    opening = alice.send(leader, wire.OpenSession(alice.next_id()))
    cluster.run_until(lambda: cluster.replica(leader).node.last_log_index >= following)
    late = mallory.send(leader, increment(mallory, b"n", following, 1))
    cluster.run_until(lambda: alice.answer(opening) and mallory.answer(late))
    assert alice.answer(opening) == wire.SessionOpened(opening, following)
    for request in (early, late):
        answer = failed(mallory.answer(request))
        assert (answer.code, answer.outcome) == (ErrorCode.BUSY, NOT_DONE)
    denied(mallory.ask(leader, increment(mallory, b"n", following, 1)))
    assert value_of(alice.ask(leader, get(alice, b"n"))) is None


def test_the_log_says_who_wrote_an_entry() -> None:
    """In a session and outside; a plain caller's entries say nothing."""
    cluster = Cluster(1)
    cluster.leader()
    alice, plain = join(cluster, "alice", "admin"), cluster.client("plain")
    first = cluster.replica(1).node.last_log_index + 1
    session = open_session(alice)
    alice.ask(1, wire.Write(alice.next_id(), session, 1, 0, kv.encode(kv.Delete(b"orders/17"))))
    alice.ask(1, wire.Write(alice.next_id(), 0, 1, 0, kv.encode(kv.Delete(b"orders/17"))))
    plain.ask(1, wire.Write(plain.next_id(), 0, 1, 0, kv.encode(kv.Delete(b"orders/17"))))
    answer = alice.ask(1, wire.GetLog(alice.next_id(), first, first + 3))
    assert isinstance(answer, wire.LogResult)
    assert [view.summary for view in answer.entries] == [
        "open session by alice",
        f'delete "orders/17" by alice [session {session} #1]',
        'delete "orders/17" by alice',
        'delete "orders/17"',
    ]


def test_everybody_may_ask_who_they_are_also_without_a_leader() -> None:
    """The answer has the identity as it stands in the certificate."""
    cluster = Cluster(3)
    for node in (2, 3):
        cluster.kill(node)
    app, plain = join(cluster, "app", "reader", prefixes=(b"a b",)), cluster.client("plain")
    assert app.ask(1, wire.GetCaller(7)) == wire.CallerResult(
        7, "raft://demo/client/app?role=reader&prefix=a%20b", "certificate", "2027-01-15T08:00:00.000Z", "7EAC"
    )
    assert plain.ask(1, wire.GetCaller(8)) == wire.CallerResult(8)


def test_a_write_that_waits_for_a_leader_is_denied_if_its_caller_is_revoked_meanwhile() -> None:
    """It arrived when it was allowed, but has not begun. One that the caller had begun is answered as ever."""
    cluster = Cluster(3)
    for node in (2, 3):
        cluster.kill(node)
    app = join(cluster, "app", "writer")
    waiting = app.send(1, wire.Write(app.next_id(), 0, 1, 0, PUT))
    cluster.run_for(0.1)
    assert len(cluster.replica(1).requests.awaiting_leader) == 1
    app.caller = replace(caller("app", "writer"), refusal="the certificate of app was revoked")
    for node in (2, 3):
        cluster.restart(node)
    cluster.run_until(lambda: app.answer(waiting))
    assert denied(app.answer(waiting)) == "the certificate of app was revoked"


def test_what_is_denied_is_recorded_once_a_minute_with_its_key_and_without_values() -> None:
    """A flood of refused requests does not drive the other events out."""
    cluster = Cluster(1)
    cluster.leader()
    client = join(cluster, "app", "writer", prefixes=(b"app/",))
    for number in range(20):
        client.ask(1, put(client, b"orders/%d" % number, b"secret"))
    client.ask(1, wire.GetLog(client.next_id(), 1, 1))
    cluster.run_for(61.0)
    client.ask(1, put(client, b"orders/20", b"secret"))
    common = {"caller": "app", "host": "app"}
    write = {**common, "request": "Write", "right": "write"}
    assert [record.data for record in events(cluster, "access.denied")] == [
        {**write, "key": '"orders/0"'},
        {**common, "request": "GetLog", "right": "dump"},
        {**write, "key": '"orders/20"', "repeated": 19},
    ]


def test_a_key_that_was_denied_is_shown_only_to_who_may_read_it() -> None:
    """A monitor learns who was refused, and nothing of the data; also if it waits for the event."""
    cluster = Cluster(1)
    cluster.leader()
    app = join(cluster, "app", "writer", prefixes=(b"app/",))
    monitor = join(cluster, "monitor", "monitor")
    start = monitor.ask(1, wire.GetEvents(monitor.next_id()))
    assert isinstance(start, wire.EventsResult)
    waiting = monitor.send(1, wire.GetEvents(monitor.next_id(), start.cursor, "access.*", wait_ms=5000))
    app.ask(1, put(app, b'orders/"1', b"secret"))
    cluster.run_until(lambda: monitor.answer(waiting))

    def keys(*roles: str, prefixes: tuple[bytes, ...] = ()) -> set[object]:
        client = join(cluster, "-".join(roles) + str(len(prefixes)) + str(prefixes), *roles, prefixes=prefixes)
        answer = client.ask(1, wire.GetEvents(client.next_id(), types="access.denied"))
        assert isinstance(answer, wire.EventsResult)
        return {event.data.get("key") for event in answer.events}

    awaited = monitor.answer(waiting)
    assert isinstance(awaited, wire.EventsResult)
    assert [event.data for event in awaited.events] == [
        {"caller": "app", "host": "app", "request": "Write", "right": "write"}
    ]
    assert keys("monitor") == keys("operator") == keys("monitor", "reader", prefixes=(b"order/",)) == {None}
    shown = {'"orders/\\"1"'}
    assert keys("backup") == keys("admin") == keys("monitor", "reader") == shown
    assert keys("monitor", "reader", prefixes=(b"a", b'orders/"')) == shown


def test_requests_for_changes_of_the_cluster_are_recorded_with_caller_and_outcome() -> None:
    """Done, failed and denied ones; a plain caller is named by its host."""
    cluster = Cluster(1)
    cluster.leader()
    alice, bob, plain = (
        join(cluster, "alice", "operator"),
        join(cluster, "bob", "reader"),
        cluster.client("10.0.0.9:4711"),
    )
    alice.ask(1, change(alice, add_learner(2)))
    # The commands that wait for a learner evaluate their change as if it had caught up.
    alice.ask(1, wire.ChangeMembers(alice.next_id(), [remove(2)], dry_run=True, force=True, wait_ms=1))
    for _ in range(3):
        bob.ask(1, change(bob, remove(2)))
    plain.ask(1, change(plain, remove(2)))
    plain.ask(1, wire.TransferLeadership(plain.next_id(), 7))
    alice.ask(1, wire.TriggerSnapshot(alice.next_id()))
    found = [dict(record.data) for record in events(cluster, "admin.request")]
    reasons = [str(data.pop("reason", "")) for data in found]
    assert found == [
        {"caller": "alice", "request": "add learner n2 at 10.0.0.2:7000", "outcome": "done"},
        {"caller": "alice", "request": "remove n2 (dry run)", "outcome": "done"},
        {"caller": "bob", "request": "remove n2", "outcome": "denied"},
        {"caller": "10.0.0.9", "request": "remove n2", "outcome": "done"},
        {"caller": "10.0.0.9", "request": "transfer the leadership to 7", "outcome": "failed"},
        {"caller": "alice", "request": "take a snapshot", "outcome": "done"},
    ]
    assert [bool(reason) for reason in reasons] == [False, False, True, False, True, False]


def test_a_node_may_add_itself_and_only_the_leader_records_it() -> None:
    """As `raftnode join` does with the certificate of the new node; a follower only says who leads."""
    cluster = Cluster(3)
    leader = cluster.leader()
    joining = cluster.client("10.0.0.4:4711")
    joining.caller = caller("n4", kind=NODE)
    follower = cluster.followers(leader)[0]
    assert failed(joining.ask(follower, change(joining, add_learner(4)))).code is ErrorCode.NOT_LEADER
    assert isinstance(joining.ask(leader, change(joining, add_learner(4))), wire.MembersChanged)
    assert events(cluster, "admin.request", follower) == []
    (record,) = events(cluster, "admin.request", leader)
    assert (record.data["caller"], record.data["outcome"]) == ("node n4", "done")


def test_a_change_whose_caller_hangs_up_has_an_unknown_outcome() -> None:
    """It is recorded all the same, and once."""
    cluster = Cluster(3)
    leader = cluster.leader()
    for node in cluster.followers(leader):
        cluster.kill(node)
    client = join(cluster, "alice", "operator")
    client.send(leader, change(client, add_learner(4), force=True))
    cluster.run_for(0.01)
    client.hang_up()
    (record,) = events(cluster, "admin.request", leader)
    assert record.data["outcome"] == "unknown"


def test_a_refusal_names_the_command_that_grants_what_is_missing() -> None:
    """With all that the caller has: a command that left out its prefixes would give it every key."""
    cluster = Cluster(1)
    cluster.leader()
    app = join(cluster, "app", "reader", prefixes=(b"app/", b"it's", b"\xff", b"more"))
    assert denied(app.ask(1, put(app, b"app/1"))) == (
        "app may not write keys: that needs the right write, which the roles writer and admin have, and app has "
        "reader; to allow it: raftctl tls client app --replace --keep-rights "
        "--read app/ --read 'it'\"'\"'s' --read more --read $'\\377' --write app/1"
    )
    assert denied(app.ask(1, get(app, b"b"))).count("--read app/ --read b --read ") == 1
    everything = app.ask(1, wire.Read(app.next_id(), kv.encode(kv.List(b""))))
    assert denied(everything).endswith("raftctl tls client app-reader --replace --keep-rights --role reader")
    assert everything.advice[1:] == ("tls", "client", "app-reader", "--replace", "--keep-rights", "--role", "reader")
    for request in (wire.GetLog(app.next_id(), 1, 1), wire.TriggerSnapshot(app.next_id())):
        # A snapshot is taken to be copied, which an operator may not do.
        assert denied(app.ask(1, request)).endswith(
            "use another client for that, with the role backup, which may copy all data, and change nothing: "
            "raftctl tls client app-backup --role backup"
        )
    night = join(cluster, "night", "backup")
    assert denied(night.ask(1, change(night, remove(9)))).endswith("raftctl tls client night-operator --role operator")
    ci = join(cluster, "ci", "reader", "backup", prefixes=(b"ci/",))
    ci.caller = caller("ci", "reader", "backup", prefixes=(b"ci/",), by="token")
    assert denied(ci.ask(1, wire.GetLog(ci.next_id(), 1, 1))) == (
        'ci may read only keys that begin with "ci/", and this request reads all keys; '
        "use another client for that, with the role backup, which may copy all data, and change nothing: "
        "raftctl tls token ci-backup --role backup"
    )
    ci.caller = caller("ci", "reader", prefixes=(b"ci/",), by="token")
    wanted = "raftctl tls token ci-more --read ci/ --write ci/1"
    assert denied(ci.ask(1, put(ci, b"ci/1"))).endswith(wanted)


def test_the_events_of_a_change_name_who_proved_to_have_asked_for_it() -> None:
    """An address says little: by the next day, another client has it."""
    cluster = Cluster()
    leader = cluster.leader()
    root = join(cluster, "root", "admin")
    assert isinstance(root.ask(leader, change(root, remove(cluster.followers(leader)[0]))), wire.MembersChanged)
    root.ask(leader, wire.TransferLeadership(root.next_id()))
    for kind in ("member.removed", "transfer.begun"):
        (record,) = events(cluster, kind, leader)
        assert record.data["caller"] == "root"


def advice_for(identity_options: str, request: AnyRequest) -> str:
    cluster = Cluster(1)
    cluster.leader()
    client = cluster.client("app")
    client.caller = Caller(advised_identity(f"app {identity_options}"))
    return denied(client.ask(1, request)).rpartition("; ")[2]


@pytest.mark.parametrize(("options", "request_", "advice"), [
    ("--read a/", wire.OpenSession(1), "--keep-rights --read a/ --write PREFIX"),
    ("--role monitor", wire.Read(1, b"garbage"), "--keep-rights --role monitor --read PREFIX"),
    ("--role monitor", wire.Read(1, kv.encode(kv.List(b""))), "--keep-rights --role monitor --role reader"),
    ("--read a/ --write b/", wire.GetEvents(1), "--keep-rights --role monitor --read a/ --write b/"),
    ("--write a/", wire.AwaitLock(1, b"job", 2, 6000), "--keep-rights --write a/ --write job/1 --write job/2"),
    ("--write a/", wire.AwaitLock(1, b"job", 21, 6000), "--keep-rights --write a/ --write job/"),
    ("--write a/", wire.GetTtl(1, b"b/\0x"), "--keep-rights --read b/ --write a/"),
    ("--write a/", wire.GetTtl(1, b"b" * 2000), f"--keep-rights --read {'b' * 1024} --write a/"),
    ("--role operator --read a/", wire.GetTtl(1, b"b"), "--keep-rights --role operator --read a/ --read b"),
    ("--role operator", wire.GetTtl(1, b"b"), "app-reader --replace --keep-rights --read b"),
    ("--role backup --role reader", wire.EvaluateWrite(1, PUT), "app-writer --replace --keep-rights --write k"),
    (" ".join(f"--read {n}/" for n in range(99)), wire.GetTtl(1, b"b"), "--read 98/ --read b"),
    (" ".join(f"--read {n}/" for n in range(100)), wire.GetTtl(1, b"b"), "so give it shorter ones"),
], ids=lambda value: str(value)[:30])  # fmt: skip
def test_the_advice_in_corner_cases(options: str, request_: AnyRequest, advice: str) -> None:
    assert advice_for(options, request_).endswith(advice)


@pytest.mark.parametrize("prefixes", [(), (b"k",)])
def test_a_reader_may_not_evaluate_a_change(prefixes: tuple[bytes, ...]) -> None:
    cluster = Cluster(1)
    cluster.leader()
    reader = join(cluster, "app", "reader", prefixes=prefixes)
    assert denied(reader.ask(1, wire.EvaluateWrite(1, PUT))).startswith("app may not write keys: ")
    writer = join(cluster, "other", "writer", prefixes=(b"x",))
    denied(writer.ask(1, wire.EvaluateWrite(1, PUT)))
    assert [record.data["right"] for record in events(cluster, "access.denied")] == ["write", "write"]
