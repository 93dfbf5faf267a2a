"""raftctl log, snapshot and events against scripted nodes: they only read, and a stream reports its gaps."""

import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.cli.time_range import Range, parse_range
from raftctl.cluster.connection import Cluster
from raftctl.events.stream import EventStream
from raftnode.cli_common.errors import NoLeaderError, RefusedError, Unreachable, UsageError
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.storage.event_files import EventFiles, StoredEvent
from raftnode.storage.filesystem import RealFilesystem
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli, interrupt_the_command
from tests.raftctl.scripted import event, fill
from tests.support.fake_node import HANG_UP, SILENCE, FakeCluster, Reply


def test_what_a_node_has_escaped_is_not_escaped_again(cluster: FakeCluster, cli: Cli) -> None:
    """But a control character never reaches the terminal."""
    cluster.append(b"data", 'put "a\\nb" \x1b[2J')
    assert cli("log range 1 1").out.splitlines()[1].endswith('put "a\\nb" \\x1b[2J')
    assert 'put "a\\nb" \\x1b[2J' in cli("log stats").out


def test_range_shows_entries_and_never_reads_markup(cluster: FakeCluster, cli: Cli) -> None:
    """log range: both ends included, beyond the commit index it ends there; brackets stay."""
    fill(cluster, 5)
    got = cli("log range 4 20")
    assert got.out.splitlines()[1:] == [
        "4      7     command  4      put [bold]key4[/bold]",
        "5      7     command  4      put [bold]key5[/bold]",
    ]
    record = cli("log range 1 5 -o json").json
    assert [e["index"] for e in record["entries"]] == [1, 2, 3, 4, 5]
    assert record["commit_index"] == 5
    assert cli("log range 2 3 -o name --node n2").out == "2\n3\n"


def test_a_range_beyond_the_end_says_where_the_log_ends(cluster: FakeCluster, cli: Cli) -> None:
    """What is there does not look like all that was asked for."""
    fill(cluster, 5)
    for first in (4, 900):
        got = cli(f"log range {first} 990")
        assert (got.code, got.err) == (0, "the log ends at entry 5: nothing after it is committed\n")
    assert cli("log range 4 5").err == ""


def test_a_range_is_read_in_parts(cluster: FakeCluster, cli: Cli) -> None:
    """A node answers with as much as it wants to; the command asks for the rest."""
    fill(cluster, 9)

    def two_at_a_time(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetLog) and request.entries_max > 2:
            return cluster._answer(node, msgspec.structs.replace(request, entries_max=2))
        return None

    cluster.interfere = two_at_a_time
    assert cli("log range 1 9 -o name").out.split() == [str(n) for n in range(1, 10)]


def test_a_compacted_range_is_exit_3_with_the_first_available(cluster: FakeCluster, cli: Cli) -> None:
    """log range: the error has the number."""
    fill(cluster, 5)
    cluster.first_log_index = 4
    got = cli("log range 1 5")
    assert got.code == 3
    assert "E_COMPACTED" in got.err
    assert "the oldest available entry is 4" in got.err


@pytest.mark.parametrize("words", ["log range 0 3", "log range 5 3", "log range one 3"])
def test_a_range_that_is_none_is_exit_2(cluster: FakeCluster, cli: Cli, words: str) -> None:
    """Before anything is sent."""
    assert cli(words).code == 2


def test_tail_shows_the_last_entries(cluster: FakeCluster, cli: Cli) -> None:
    """log tail: the last ten, or -n; one JSON object a line when piped."""
    fill(cluster, 30)
    assert [r["index"] for r in cli("log tail").lines] == list(range(21, 31))
    assert [r["index"] for r in cli("log tail -n 2").lines] == [29, 30]
    assert [r["index"] for r in cli("log tail --from 28 -o jsonl").lines] == [28, 29, 30]


def test_tail_follows_and_reports_a_gap(cluster: FakeCluster, cli: Cli) -> None:
    """log tail -f: discarded entries are a record, never silence; control-c ends it with 130."""
    fill(cluster, 8)
    cluster.first_log_index = 7

    def interrupt_at_the_end(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetLog) and request.first == 9:
            interrupt_the_command()
            return SILENCE
        return None

    cluster.interfere = interrupt_at_the_end
    got = cli("log tail -f --from 3")
    assert got.code == 130
    assert got.lines[0] == {"schema": "raftctl.gap/1", "from": 3, "to": 6}
    assert [r["index"] for r in got.lines[1:]] == [7, 8]


def test_info_shows_every_log(cluster: FakeCluster, cli: Cli) -> None:
    """log info: a member that is down has no numbers."""
    fill(cluster, 3)
    cluster.stop(2)
    logs = cli("log info -o json").json["logs"]
    assert [log.get("last_index") for log in logs] == [3, None, 3]
    assert cli("log info").code == 0


def test_snapshots_are_taken_and_listed(cluster: FakeCluster, cli: Cli) -> None:
    """snapshot trigger: changed false where nothing is new; snapshot list: of all members."""
    fill(cluster, 3)
    assert cli("snapshot trigger -o json").json["changed"] is True
    assert cli("snapshot trigger -o json").json["changed"] is False
    assert cli("snapshot trigger --node n2 --node n3 -o name").out == "n2:3\nn3:3\n"
    assert cli("snapshot trigger --all -o json").json["changed"] is False
    assert [s["node"] for s in cli("snapshot list -o json").json["snapshots"]] == ["n1", "n2", "n3"]
    assert cli("snapshot list --node n2").out.splitlines()[1].split()[:3] == ["n2", "3", "7"]


@pytest.mark.long
@pytest.mark.parametrize("reply", [SILENCE, HANG_UP])
@pytest.mark.parametrize("which", ["--all", "--node n1 --node n2 --node n3"])
def test_a_member_that_falls_silent_does_not_hide_the_snapshots_of_the_others(
    cluster: FakeCluster, cli: Cli, which: str, reply: Reply
) -> None:
    """snapshot trigger: exit 7, because it may still take one. Another reason has its own exit code."""
    fill(cluster, 3)
    fallen: list[int] = []

    def fall_silent(node: int, request: object) -> Reply | None:
        if node == 2 and isinstance(request, wire.TriggerSnapshot):
            fallen.append(node)
        return reply if node in fallen else None

    cluster.interfere = fall_silent
    got = cli(f"snapshot trigger {which} -o name --timeout 600ms")
    assert (got.code, got.out) == (7, "n1:3\nn3:3\n")
    assert "error: n2 may have taken a snapshot, or may still take one: no response arrived" in got.err
    full = wire.Failed(0, wire.ErrorCode.NO_SPACE, "the disk is full")
    cluster.interfere = lambda node, request: full if node == 2 and isinstance(request, wire.TriggerSnapshot) else None
    got = cli(f"snapshot trigger {which} -o name")
    assert (got.code, got.out, "the disk is full" in got.err) == (6, "n1:3\nn3:3\n", True)


def test_a_member_that_is_stopping_does_not_hide_the_snapshots_of_the_others(cluster: FakeCluster, cli: Cli) -> None:
    """snapshot list: a line says why its own are missing. If every member refuses, it is an error."""
    fill(cluster, 3)
    cli("snapshot trigger --all")
    stopping = wire.Failed(0, wire.ErrorCode.SHUTTING_DOWN, "the node is stopping")
    cluster.interfere = lambda node, request: (
        stopping if node == 2 and isinstance(request, wire.ListSnapshots) else None
    )
    got = cli("snapshot list -o name")
    assert (got.code, got.out) == (0, "n1:3\nn3:3\n")
    cluster.interfere = lambda node, request: stopping if isinstance(request, wire.ListSnapshots) else None
    assert cli("snapshot list --timeout 300ms").code != 0


def test_a_snapshot_on_a_dead_member_is_exit_4(cluster: FakeCluster, cli: Cli) -> None:
    cluster.stop(2)
    assert cli("snapshot trigger --node n2").code == 4


def test_events_of_all_nodes_are_merged_by_time(cluster: FakeCluster, cli: Cli) -> None:
    """events list: oldest first, each with a cursor of the whole list; of one node, it is the event's own."""
    cluster.events = [event(1, 1), event(2, 2), event(1, 3)]
    assert [e["cursor"] for e in cli("events list -o jsonl").lines] == ["1:1,2:1,3:0", "1:1,2:2,3:0", "1:3,2:2,3:0"]
    assert cli("events list -n 1").out.splitlines()[1] == (
        "2026-11-23T03:10:03.000Z  n1    7     leader.changed  from=null to=[n1]"
    )
    assert cli("events list --since 2026-11-23T03:10:02Z -o name").out == "1:1,2:2,3:0\n1:3,2:2,3:0\n"
    assert cli("events list --since 1:1 --node n1 -o name").out == "1:3\n"


def test_a_leader_that_was_silent_for_a_while_has_no_other_clock(cluster: FakeCluster) -> None:
    """Its voters followed it at once, and again when it came back. Of the first time it tells only now."""
    said: list[str] = []
    with Cluster(cluster.endpoints.split(","), Deadline(5.0)) as asked:
        stream = EventStream(asked, "", None, Range(), say=said.append)
        cluster.events = [event(2, 1, to="n3")]
        stream.find_members()
        stream.read_all()
        elected = {"now": "leader", "reason": "elected: by node 2, 3"}
        cluster.events += [event(2, 9, to="n3"), msgspec.structs.replace(event(3, 1, "role.changed"), data=elected)]
        found = list(stream.wait(0.0)[0])
        # It returns as soon as any node has new events.
        while len(found) < 2:
            found += stream.wait(0.0)[0]
    assert (len(found), said) == (2, [])


def test_a_quiet_period_is_told_as_such(cluster: FakeCluster, cli: Cli) -> None:
    """events explain: a line for people, an empty list for programs, and exit code 0."""
    cluster.events = [event(1, 1, "snapshot.taken")]
    got = cli("events explain --since 2026-11-23T03:10:00Z")
    assert (got.code, got.out, got.err) == (0, "no incident was recorded since 2026-11-23T03:10:00.000Z\n", "")
    assert cli("events explain").out == "no incident was recorded since 2026-11-23T03:10:01.000Z\n"
    assert cli("events explain -o json").json == {"schema": "raftctl.events.explain/1", "incidents": [], "gaps": []}
    assert cli("events explain -o jsonl").out == cli("events explain -o name").out == ""


def test_an_incident_that_began_before_the_period_is_told_whole(cluster: FakeCluster, cli: Cli) -> None:
    """An incident that ended before is left out, and one that may still last is not."""
    cluster.events = [event(1, 2, "node.stopped"), event(1, 6, "node.started")]
    cluster.events += [event(2, 1, "node.stopped"), event(2, 3, "node.started"), event(3, 1, "node.stopped")]
    cluster.events[1].data["after"] = cluster.events[3].data["after"] = "stop"
    got = cli("events explain --since 2026-11-23T03:10:05Z -o jsonl").lines
    assert [(told["start"], told["text"]) for told in got] == [
        ("2026-11-23T03:10:01.000Z", "n3 was stopped; this may still be ongoing"),
        ("2026-11-23T03:10:02.000Z", "n1 was restarted; n1 was unavailable for 4.0s"),
    ]
    assert [e["type"] for e in got[1]["events"]] == ["node.stopped", "node.started"]


def test_explain_draws_a_picture_for_people_only(cluster: FakeCluster, cli: Cli) -> None:
    """It stands above the sentences, within 80 columns. Programs get the times without writes with each incident."""
    cluster.events = [
        event(1, 2, "node.stopped"),
        event(1, 6, "node.started"),
        event(1, 7, "leader.ready"),
        event(1, 9, "node.stopped"),
    ]
    period = "--since 2026-11-23T03:10:00Z --until 2026-11-23T03:11:00Z"
    picture, _, sentences = cli(f"events explain --timeline {period}").out.partition("\n\n")
    assert picture.startswith("2026-11-23T03:10:00.000Z to 2026-11-23T03:11:00.000Z, ")
    assert max(map(len, picture.splitlines())) <= 80
    assert sentences == cli(f"events explain {period}").out
    told = cli(f"events explain --timeline {period} -o json").json
    assert told == cli(f"events explain {period} -o json").json
    (outage,) = [outage for incident in told["incidents"] for outage in incident["outages"]]
    assert (outage["start"], outage["end"], outage["over"]) == ("2026-11-23T03:10:09.000Z", None, False)


def test_a_since_that_is_none_of_these_says_what_it_may_be(cluster: FakeCluster, cli: Cli) -> None:
    """A duration, a time or a cursor."""
    got = cli("events list --since soon")
    assert got.code == 2
    assert "write 10m, 03:10, yesterday, 2026-11-23T03:10:00Z, or the cursor of an event" in got.err


@pytest.mark.parametrize("words", ["events explain --since 5 --until", "kv get a --file", "status -o"])
def test_an_option_without_its_value_is_not_advised_again(cluster: FakeCluster, cli: Cli, words: str) -> None:
    """`--` after it would be its value."""
    got = cli(words)
    assert got.code == 2
    assert "put -- before" not in got.err


@pytest.mark.parametrize("form", ["-o table", "-o wide"])
def test_a_form_that_was_asked_for_is_kept_when_piped(cluster: FakeCluster, cli: Cli, form: str) -> None:
    """JSON is what a pipe gets unless -o says something else; a table has its header."""
    fill(cluster, 2)
    cluster.events = [event(1, 1), event(2, 2)]
    lines = cli(f"log tail {form}").out.splitlines()
    assert lines[-1].split() == ["2", "7", "command", "4", "put", "[bold]key2[/bold]"]
    assert cli(f"events tail {form}").out.splitlines() == [
        "TIME                      NODE  TERM  TYPE            DATA",
        "2026-11-23T03:10:01.000Z  n1    7     leader.changed  from=null to=[n1]",
        "2026-11-23T03:10:02.000Z  n2    7     leader.changed  from=null to=[n1]",
    ]
    assert cli(f"status {form}").out.startswith("cluster demo  HEALTHY")
    assert cli("log tail -o name").out == "1\n2\n"
    assert cli("events tail -o name").out == "1:1,2:1,3:0\n1:1,2:2,3:0\n"


@pytest.mark.long
@pytest.mark.parametrize(
    "words", ["kv watch", "events tail -f", "log tail -f", "top --every 60s", "status --watch=60s"]
)
def test_a_stream_ends_when_nobody_reads_it_any_more(cluster: FakeCluster, words: str) -> None:
    """At once and quietly, not with the next change, which may never come."""
    program = "import sys; from raftctl.main import main; sys.argv[1:] = sys.argv[1:]; main()"
    with subprocess.Popen(
        [sys.executable, "-c", program, *words.split()], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as stream:
        assert stream.stdout is not None
        assert stream.stderr is not None
        stream.stdout.close()
        try:
            assert stream.wait(50) == 0
        finally:
            stream.kill()
        assert stream.stderr.read() == b""


@pytest.mark.parametrize(
    ("line", "resume"),
    [
        ("kv watch 'a b' --after 0 -o table", "raftctl kv watch --after 1 --cluster-id c0ffee --output table 'a b'"),
        ("log tail -f --from 1", "raftctl log tail --follow --from 2 --cluster-id c0ffee"),
    ],
)
def test_a_stream_outlives_the_clusters_absence(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch, line: str, resume: str
) -> None:
    """It goes on with a note; if it has to end, it says from where to resume."""
    away = [Unreachable("no node answers", "refused", "look"), NoLeaderError("no leader", "none", "look")]
    answers = iter([away[1], None, *away, RefusedError("refused", "for the test", "look")])
    call_any = Dispatcher.call_any

    def call(self: Dispatcher, *arguments: Any, **options: Any) -> Any:
        if error := next(answers):
            raise error
        return call_any(self, *arguments, **options)

    cli("kv put", "a b", "1")
    monkeypatch.setattr("raftctl.cli.reconnect.RETRY_S", 0.0)
    monkeypatch.setattr(Dispatcher, "call_any", call)
    got = cli(line)
    assert (got.code, len(got.out.splitlines())) == (6, 1)
    assert got.err.splitlines() == [
        "no leader; still trying. Check which nodes are up: raftctl status",
        "the cluster answers again: resuming",
        "no node answers; still trying. Check which nodes are up: raftctl status",
        "error: refused  [E_REFUSED, exit 6]",
        "  for the test",
        f"  resume from there: {resume}",
    ]


def test_a_narrow_terminal_breaks_no_time(cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """What a person copies stays in one piece, and the terminal breaks the line."""
    monkeypatch.setenv("COLUMNS", "40")
    cluster.events = [event(1, 1)]
    assert "2026-11-23T03:10:01.000Z" in cli("events list --color always").out


def patch_waits(patch: pytest.MonkeyPatch) -> None:
    """Let `events tail -f` look for members often: a scripted node is silent where a real one answers in the end."""
    patch.setattr("raftctl.commands.events.commands.POLL_S", 0.1)
    patch.setattr("raftctl.events.stream.GRACE_S", 0.1)


def test_events_tail_follows_every_node(cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """events tail -f: what comes is printed as it comes; control-c ends it."""
    cluster.events = [event(1, 1)]
    once = iter([True])  # a second interruption would meet the command while it closes its connections
    shown: set[int] = set()

    def grow_then_interrupt(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetEvents) and request.wait_ms:
            if len(cluster.events) == 1:
                cluster.events.append(event(2, 2))
            elif request.cursor == "2:2" or shown:
                # Not before every node has its connection: an interrupted dial leaves a socket to the collector.
                shown.add(node)
                if len(shown) == 3 and next(once, False):
                    interrupt_the_command()
        return None

    patch_waits(monkeypatch)
    cluster.interfere = grow_then_interrupt
    got = cli("events tail -f")
    assert got.code == 130
    assert [(r["schema"], r["cursor"]) for r in got.lines] == [
        ("raftctl.event/1", "1:1,2:0,3:0"),
        ("raftctl.event/1", "1:1,2:2,3:0"),
    ]


def test_the_events_of_a_member_that_is_down_are_exit_4_or_missing(cluster: FakeCluster, cli: Cli) -> None:
    """What was asked for by name is an error; of all members, the others' are shown, and a message says so."""
    cluster.events = [event(1, 1), event(2, 2)]
    cluster.stop(2)
    got = cli("events list --node n2")
    assert (got.code, got.out) == (4, "")
    assert "raftctl events list --data-dir DIR" in got.err
    got = cli("events list -o name")
    assert (got.code, got.out) == (0, "1:1,3:0\n")
    assert "n2 does not answer: its events are missing" in got.err


@pytest.mark.parametrize(
    ("command", "offline"),
    [
        ("events explain --since 1h --timeline", "events explain --since 1h --data-dir DIR --timeline"),
        ("events list --since 1h", "events list --since 1h --data-dir DIR"),
        ("events tail -f", "events list --data-dir DIR"),
    ],
)
def test_if_no_node_runs_the_events_are_read_from_a_directory(
    cluster: FakeCluster, cli: Cli, command: str, offline: str
) -> None:
    """The error has the command for it, with the same options."""
    for node in (1, 2, 3):
        cluster.stop(node)
    for asked in (command, f"{command} --node n2 --timeout 1s"):
        got = cli(asked)
        assert (got.code, got.out) == (4, "")
        assert got.err.rstrip().endswith(f"; or read the events of a stopped node on its machine: raftctl {offline}")


@pytest.mark.long
def test_events_tail_outlives_an_absence_that_is_longer_than_its_timeout(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All nodes are away, and come back: it says so once, and goes on where it was."""
    patch_waits(monkeypatch)
    cluster.events = [event(1, 1)]
    back_at = 0.0

    def go_away(_node: int, request: Any) -> Reply | None:
        nonlocal back_at
        if not back_at and isinstance(request, wire.GetEvents) and request.wait_ms:
            back_at = time.monotonic() + 1.0
            cluster.events.append(event(2, 2))
        return HANG_UP if time.monotonic() < back_at else None

    def print_two(self: object, schema: str, record: dict[str, Any], *_: object) -> None:
        lines.append(record["node"])
        if len(lines) == 2:
            raise KeyboardInterrupt

    lines: list[str] = []
    cluster.interfere = go_away
    monkeypatch.setattr("raftctl.output.output.Output.emit_row", print_two)
    got = cli("events tail -f --timeout 400ms")
    assert (got.code, lines) == (130, ["n1", "n2"])
    assert got.err.count("still trying") == 1


def test_a_followed_stream_ends_with_its_last_moment(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """events tail -f --until: what comes later is not shown, and nobody waits for it."""
    patch_waits(monkeypatch)
    cluster.events = [event(1, 1)]
    end = datetime.fromtimestamp(time.time() + 0.3).isoformat()
    got = cli(f"events tail -f --until {end}")
    assert (got.code, len(got.lines)) == (0, 1)


def test_lost_events_are_a_record(cluster: FakeCluster, cli: Cli) -> None:
    """A gap is reported, never silent."""

    def lose(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetEvents):
            return wire.EventsResult(0, [], request.cursor, 4)
        return None

    cluster.interfere = lose
    assert cli("events tail --since 1:1 --node n1").lines == [{"schema": "raftctl.gap/1", "node": "n1", "lost": 4}]
    assert cli("events list --since 1:1 --node n1 -o json").json["gaps"] == [{"node": "n1", "lost": 4}]


@pytest.fixture
def tokyo(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Local time is nine hours ahead of UTC, and it is 03:10:30 there."""
    monkeypatch.setenv("TZ", "JST-9")
    time.tzset()
    now = datetime(2026, 11, 23, 3, 10, 30)

    class Clock(datetime):
        @classmethod
        def now(cls, tz: Any = None) -> Any:
            return now

    monkeypatch.setattr("raftctl.cli.time_range.datetime", Clock)
    monkeypatch.setattr(time, "time", now.timestamp)
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("text", "moment"),
    [
        ("2026-11-22T18:10:00Z", "2026-11-22T18:10:00"),
        ("2026-11-23T04:10:00+10:00", "2026-11-22T18:10:00"),
        ("2026-11-22t18:10:00z", "2026-11-22T18:10:00"),
        ("2026-11-23T03:10:00", "2026-11-22T18:10:00"),
        ("2026-11-23 03:10", "2026-11-22T18:10:00"),
        ("2026-11-23", "2026-11-22T15:00:00"),
        ("03:10", "2026-11-22T18:10:00"),
        ("03:10:29", "2026-11-22T18:10:29"),
        ("today", "2026-11-22T15:00:00"),
        ("yesterday", "2026-11-21T15:00:00"),
        ("Yesterday 22:00", "2026-11-22T13:00:00"),
        ("04:11", "2026-11-21T19:11:00"),
        ("3:10", "2026-11-22T18:10:00"),
        ("20261123", "2026-11-22T15:00:00"),
        ("20261123T0310", "2026-11-22T18:10:00"),
        ("3600", "2026-11-22T17:10:30"),
        ("30s", "2026-11-22T18:10:00"),
        ("1h30s", "2026-11-22T17:10:00"),
    ],
)
def test_since_and_until_take_a_duration_or_a_time(tokyo: None, text: str, moment: str) -> None:
    """Without a zone it is local, and without a date it is the last one that has passed."""
    expected = datetime.fromisoformat(moment + "+00:00").timestamp()
    assert parse_range(text, None, time.time()) == Range({}, expected)
    assert parse_range(None, text, time.time()) == Range({}, None, expected)


@pytest.mark.parametrize(
    ("since", "until", "moment"),
    [
        (None, "03:10:32", "2026-11-22T18:10:32"),
        (None, "04:10", "2026-11-22T19:10:00"),
        ("22:00", "23:00", "2026-11-22T14:00:00"),
        ("22:00", "06:00", "2026-11-22T21:00:00"),
        ("10m", "06:00", "2026-11-22T21:00:00"),
        ("yesterday", "today", "2026-11-22T15:00:00"),
    ],
)
def test_until_a_time_of_day_that_is_near_or_follows_since(
    tokyo: None, since: str | None, until: str, moment: str
) -> None:
    """Two seconds ahead is not yesterday: nothing of the last day would be shown."""
    expected = datetime.fromisoformat(moment + "+00:00").timestamp()
    assert parse_range(since, until, time.time()).until == expected


def test_since_a_time_of_day_is_never_in_the_future(tokyo: None) -> None:
    """Also if it is near: nothing can have happened since."""
    yesterday = datetime.fromisoformat("2026-11-21T18:11:00+00:00").timestamp()
    assert parse_range("03:11", None, time.time()).since == yesterday


@pytest.mark.parametrize("command", ["list -o json", "tail", "explain"])
@pytest.mark.parametrize("option", ["--since", "--until"])
def test_a_time_without_a_zone_is_said_to_be_local(
    tokyo: None, cluster: FakeCluster, cli: Cli, command: str, option: str
) -> None:
    """0.1.0 took it as UTC: the message shows how to write that."""
    got = cli(f"events {command} {option} 2026-12-22T03:00:00")
    assert got.code == 0
    assert got.err.splitlines()[0] == (
        f"{option} 2026-12-22T03:00:00 is local time (UTC+09:00); for UTC, write 2026-12-22T03:00:00Z"
    )
    for clear in ("2026-12-22T03:00:00Z", "2026-12-22T03:00:00+09:00", "10m"):
        assert "local time" not in cli(f"events {command} {option} {clear}").err


def test_no_zone_is_named_where_local_time_is_utc(
    tokyo: None, monkeypatch: pytest.MonkeyPatch, cluster: FakeCluster, cli: Cli
) -> None:
    """Both readings are the same time. (The fixture puts the zone back.)"""
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    assert cli("events list --since 2026-12-22T03:00:00").err == ""


def test_a_date_without_dashes_is_a_date() -> None:
    """20261222 was 234 days ago; 0310 is refused, because it may be a time; a number of seconds stays one."""
    now = datetime(2026, 12, 23, 12).timestamp()
    assert parse_range("20261222", None, now) == Range({}, datetime(2026, 12, 22).timestamp())
    assert parse_range(None, "20261222T0310", now).until == datetime(2026, 12, 22, 3, 10).timestamp()
    assert parse_range("3600", None, now).since == now - 3600
    with pytest.raises(UsageError, match="may be a time or a number of seconds") as error:
        parse_range("0310", None, now)
    assert error.value.next_step == "write --since 03:10, or --since 310s"


def test_since_takes_the_cursor_of_an_event() -> None:
    """Of one node, or of all. --until takes none."""
    assert parse_range("1:1000000044", None, time.time()) == Range({1: 1000000044})
    assert parse_range("1:4000000001,12:17", None, time.time()) == Range({1: 4000000001, 12: 17})
    for wrong in ("2026-99-99T00", "soon", "25:00", "1:2:3", "1:44,", "9999999999d"):
        with pytest.raises(UsageError):
            parse_range(None, wrong, time.time())
    with pytest.raises(UsageError, match="--since is after --until"):
        parse_range("10m", "1h", time.time())


def test_one_cursor_resumes_the_stream_of_all_nodes(cluster: FakeCluster, cli: Cli) -> None:
    """After any event: nothing twice and nothing left out, whichever node it is of."""
    cluster.events = [event(1, 1), event(2, 2), event(1, 3), event(3, 4), event(2, 5)]
    whole = cli("events list -o jsonl").lines
    assert [e["node"] for e in whole] == ["n1", "n2", "n1", "n3", "n2"]
    for at, after in enumerate(whole):
        rest = cli(f"events tail --since {after['cursor']}").lines
        assert [e["ts"] for e in rest] == [e["ts"] for e in whole[at + 1 :]], after["cursor"]
    assert cli("events list --until 2026-11-23T03:10:02.000Z -o json").json["events"] == [
        {key: value for key, value in e.items() if key != "schema"} for e in whole[:2]
    ]


@pytest.mark.parametrize(
    ("bound", "is_past"),
    [("9999-12-31T23:59:59-05:00", False), ("9999-12-31T23:59:59.999999", False), ("0300-01-01", True)],
)
def test_a_bound_beyond_the_years_of_four_digits_keeps_its_order(
    cluster: FakeCluster, cli: Cli, bound: str, is_past: bool
) -> None:
    """The times of events are compared as text, in which the year 10000 comes before 2026, and 300 after it."""
    cluster.events = [event(1, 1), event(2, 2)]
    counts = [len(cli(f"events list {option} {bound} -o json").json["events"]) for option in ("--since", "--until")]
    assert counts == ([2, 0] if is_past else [0, 2])


def test_a_cursor_may_name_members_that_were_removed(cluster: FakeCluster, cli: Cli) -> None:
    """A message says that their later events are missing. One that names no member is refused."""
    cluster.events = [event(1, 1), event(2, 2), event(1, 3)]
    got = cli("events tail --since 1:1,2:2,3:0,7:5")
    assert [e["cursor"] for e in got.lines] == ["1:3,2:2,3:0"]
    assert "node 7 is no longer a member" in got.err
    got = cli("events tail --since 9:1000000005")
    assert (got.code, got.out) == (2, "")
    assert "use a time instead, such as 09:05" in got.err


def test_a_time_before_which_a_node_has_no_events_is_a_gap(cluster: FakeCluster, cli: Cli) -> None:
    """With a time for --since: what a node has dropped since then is missing, and the command says so."""

    def forget(node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.GetEvents) and node == 2:
            return wire.EventsResult(0, [], "2:9", 0, "2026-11-23T03:10:05.000Z")
        return None

    cluster.interfere = forget
    gap = {"node": "n2", "lost": -1, "before": "2026-11-23T03:10:05.000Z"}
    assert cli("events tail --since 2026-11-23T03:10:04Z").lines == [{"schema": "raftctl.gap/1", **gap}]
    assert cli("events list --since 2026-11-23T03:10:04Z -o json").json["gaps"] == [gap]
    assert cli("events list --since 2026-11-23T03:10:05Z -o json").json["gaps"] == []
    assert cli("events tail").lines == []


def test_the_events_of_a_dead_node_are_read_from_its_directory(tmp_path: Path, cli: Cli) -> None:
    """With the same options; a directory of 0.1.0 has none, and another one is an error."""
    files = EventFiles(str(tmp_path / "events"), RealFilesystem())
    for number in range(1, 5):
        kind = "node.stopped" if number == 4 else "leader.changed"
        files.append(StoredEvent(f"1:{number}", f"2026-11-23T03:10:0{number}.000Z", "n1", kind, 7, {"to": "n1"}))
    read = f"events list --data-dir {tmp_path} -o name"
    assert cli(read).out.split() == ["1:1", "1:2", "1:3", "1:4"]
    assert cli(f"{read} --type node.*").out == "1:4\n"
    assert cli(f"{read} --since 1:2 --until 2026-11-23T03:10:03Z").out == "1:3\n"
    assert cli(f"{read} --node n1").code == 2
    assert cli(f"events list --data-dir {tmp_path / 'events'}").code == 2


@pytest.mark.long
def test_events_tail_goes_on_through_members_that_change(cluster: FakeCluster, cli: Cli) -> None:
    """One comes back, and another node takes the place of a member, at its address: nothing ends the stream."""
    cluster.events = [event(1, 1), event(2, 2)]
    own_of, away, polls = {1: 1, 2: 2, 3: 3}, {3}, 0

    def change_members(node: int, request: Any) -> Reply | None:
        nonlocal polls
        if node in away:
            return HANG_UP
        if isinstance(request, wire.GetEvents) and request.wait_ms:
            polls += 1
            if polls == 1:
                # n5 replaces n2 at its address, and n3 is back.
                away.clear()
                own_of[2] = 5
                cluster.nodes[2].become(5)
                first, place, last = cluster.members
                cluster.members = [first, last, msgspec.structs.replace(place, id=5, name="n5")]
                cluster.events += [event(5, 3), event(3, 4)]
        if isinstance(request, wire.GetEvents):
            own = own_of[node]
            if request.cursor and not request.cursor.startswith(f"{own}:"):
                return wire.Failed(0, wire.ErrorCode.BAD_REQUEST, f"the cursor is of another node; this is node {own}")
            return cluster._read_events(own, request)
        if isinstance(request, wire.GetStatus) and node == 2:
            return wire.StatusResult(0, msgspec.structs.replace(cluster.status(2), node_id=own_of[2]))
        return None

    cluster.interfere = change_members
    lines: list[Any] = []

    def stop_at_the_end(*args: Any) -> None:
        lines.append(args[1])
        if len(lines) == 4:
            raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch_waits(patch)
        patch.setattr("raftctl.output.output.Output.emit_row", lambda self, *args: stop_at_the_end(*args))
        got = cli("events tail -f")
    assert got.code == 130
    # The two are found in either order.
    assert [record["node"] for record in lines[:2]] + sorted(r["node"] for r in lines[2:]) == ["n1", "n2", "n3", "n5"]
    assert lines[-1]["cursor"] == "1:1,2:2,3:4,5:3"
    assert "n3 does not answer" in got.err
