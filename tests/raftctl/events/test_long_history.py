"""Commands about the present read few events of a long history, and print the same as if they had read all."""

import time
from pathlib import Path

import pytest

from raftctl.cli.time_range import Range
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import fetch_view
from raftctl.diagnosis.event_reader import FEW, EventReader
from raftctl.events.stream import EventStream
from raftnode.client.deadline import Deadline
from raftnode.replica.reporting.events import EventLog
from raftnode.storage.event_files import EventFiles
from raftnode.storage.event_index import SELECTED_AT_ONCE, EventIndex
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.support.fake_node import SILENCE, FakeCluster

STEPS = 1500


class History:
    """Serves the events of real logs, and counts them. `is_old`: the nodes ignore `newest`."""

    def __init__(self) -> None:
        self.is_old = False
        self.sent = 0
        self.now = time.time() - STEPS * 1000
        self.logs = {n: EventLog(f"n{n}", n, 1, lambda: self.now, clock=lambda: self.now) for n in (1, 2, 3)}
        self.logs[2].keep("snapshot.saved", 1)
        self.logs[2].keep("storage.damaged", 1, file="a", kind="log", reason="checksum")
        for step in range(STEPS):
            for log in self.logs.values():
                log.keep("snapshot.taken", 1, index=step)
            if step % 20 == 0:
                self.logs[step % 3 + 1].keep("tls.reloaded", 1)
            self.now += 990

    def answer(self, node: int, request: object) -> wire.EventsResult | None:
        if not isinstance(request, wire.GetEvents):
            return None
        log, asked = self.logs[node], (request.cursor, request.types, request.limit)
        if self.is_old or request.newest is None:
            answer = wire.EventsResult(0, *log.after(*asked))
        else:
            *page, omitted = log.select(*asked, request.newest)
            answer = wire.EventsResult(0, *page, omitted_until=omitted)
        self.sent += len(answer.events)
        return answer


@pytest.fixture
def history(cluster: FakeCluster) -> History:
    made = History()
    cluster.interfere = made.answer
    return made


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "events_max"),
    [
        ("", 250),
        ("-n 0", 250),
        ("-n 100", 500),
        ("--type tls.*", 1200),
        ("--type member.*", 250),
        ("--level error --node n2", 100),
        ("--type snapshot.saved --node n2", 1),
        ("--level error", 5000),
    ],
)
def test_tail_prints_the_same_events_and_cursors(cli: Cli, history: History, options: str, events_max: int) -> None:
    got = cli(f"events tail -o jsonl {options}")
    assert got.code == 0
    assert history.sent <= events_max
    history.is_old = True
    assert got.out == cli(f"events tail -o jsonl {options}").out


def test_a_terminal_counts_the_same_routine_events(cli: Cli, history: History, monkeypatch) -> None:
    monkeypatch.setattr("raftctl.output.output.Output.is_terminal_table", True)
    got = cli("events tail").out
    assert "58 routine events" in got
    assert history.sent <= 1200
    history.is_old = True
    assert got == cli("events tail").out


@pytest.mark.long
@pytest.mark.parametrize("option", ["--type snapshot.saved", "--level error", "--type tls.* -n 70"])
def test_old_lines_do_not_need_the_history_after_them(cli: Cli, history: History, option: str) -> None:
    command = f"events tail -o jsonl {option}"
    first, *rest = cli(command).lines
    assert history.sent < 3 * STEPS / 2
    history.is_old = True
    assert without_cursors([first, *rest]) == without_cursors(cli(command).lines)
    assert without_cursors(rest) == without_cursors(cli(f"{command} --since {first['cursor']}").lines)


def without_cursors(events: list[dict]) -> list[dict]:
    return [event | {"cursor": ""} for event in events]


def test_a_terminal_says_if_it_has_not_counted_all_routine_events(cli: Cli, history: History, monkeypatch) -> None:
    monkeypatch.setattr("raftctl.output.output.Output.is_terminal_table", True)
    assert "too low" in cli("events tail -n 70").err
    assert history.sent < 3 * STEPS / 2
    assert "too low" not in cli("events tail").err + cli("events tail --level error").err


def test_old_damage_is_found_in_two_requests_to_each_node(cli: Cli, cluster: FakeCluster, history: History) -> None:
    got = cli("status n2 -o json").json
    assert "storage.damaged" in [finding["code"] for finding in got["findings"]]
    assert cluster.count(wire.GetEvents) == 6
    assert history.sent <= 250
    history.is_old = True
    whole = cli("status n2 -o json").json
    assert (got["findings"], got["events"]) == (whole["findings"], whole["events"])


def test_doctor_counts_all_recent_elections(cli: Cli, history: History) -> None:
    history.now = time.time() - 3000
    for term in range(2, 3 * FEW):
        history.now += 20
        for log in history.logs.values():
            log.keep("leader.changed", term, to=None, silent_seconds=1.0, **{"from": f"n{(term - 1) % 3 + 1}"})
        history.now += 1
        for log in history.logs.values():
            log.keep("leader.changed", term, to=f"n{term % 3 + 1}")
        history.logs[term % 3 + 1].keep("leader.ready", term)
    got = cli("doctor -o json").json["findings"]
    assert "leader.flapping" in [finding["code"] for finding in got]
    history.is_old = True
    assert got == cli("doctor -o json").json["findings"]


@pytest.mark.long
def test_nothing_follows_from_events_that_were_not_read(cli: Cli, cluster: FakeCluster, history: History) -> None:
    history.is_old = True
    history.logs[2].keep("storage.healed", 1, file="a")
    cluster.interfere = lambda node, request: (
        SILENCE if isinstance(request, wire.GetEvents) and request.cursor else history.answer(node, request)
    )
    got = cli("status n2 -o json").json
    assert got["events"] == []
    for findings in (got["findings"], cli("doctor -o json").json["findings"]):
        codes = {finding["code"] for finding in findings}
        assert codes & {"events.unread", "storage.damaged", "backup.old"} == {"events.unread"}


def test_top_reads_and_keeps_a_bounded_number(cluster: FakeCluster, history: History) -> None:
    with Cluster(cluster.endpoints.split(","), Deadline(30)) as connection:
        view, reader, stream = fetch_view(connection), EventReader(), EventStream(connection, "", None, Range())
        stream.find_members(view)
        assert 300 <= len(stream.read_newest(100)) <= 450
        history.is_old = True
        reader.read(connection, view)
        assert max(map(len, reader.read(connection, view))) <= 2 * FEW


@pytest.mark.usefixtures("history")
def test_a_bundle_selects_like_the_nodes(cli: Cli, tmp_path: Path) -> None:
    assert cli(f"bundle create {tmp_path}/b.zip").code == 0
    command = "events tail -o jsonl --type tls.*"
    assert cli(f"{command} --bundle {tmp_path}/b.zip").lines == cli(command).lines


def test_a_page_is_bounded_and_ends_before_a_gap() -> None:
    index = EventIndex()
    for sequence in (*range(1, 2001), *range(2005, 3000)):
        index.add(sequence, "a", follows_gap=sequence == 2005)
    assert len(index.select({"*": 10**9}, 0, 10**9).sequences) == SELECTED_AT_ONCE
    assert index.select({"*": 1}, 0, 100)[1:] == (2000, 2998)
    assert index.select({"*": 1}, 2000, 100).position == 2999


@pytest.mark.parametrize("files_max", [1, 3])
def test_rotated_events_leave_the_index(files_max: int) -> None:
    files = EventFiles(file_bytes=1000, files_max=files_max)
    log = EventLog("n1", 1, 1, time.time, files)
    for number in range(100):
        log.keep(f"type.{number % 3}", 1)
    assert files.index.select({"*": 100}, 0, 100).sequences == [event.sequence for event in files.after(0)]
    assert log.select("1:5", "", 100, {"*": 100}) == (*log.after("1:5"), "")


@pytest.mark.parametrize("error_s", [1e8, -1e8])
def test_a_clock_that_was_wrong_does_not_change_the_tail(
    cli: Cli, history: History, error_s: float, monkeypatch
) -> None:
    """Such events follow their predecessor at once, so their place is unknown while that is omitted."""
    monkeypatch.setattr("raftctl.events.stream.clocks_ahead", lambda _, nodes: dict.fromkeys(nodes, 0.0))
    for step in range(130):
        history.now += 10
        if step == 78:
            history.logs[1].keep("member.drained", 1)
        wrong_s = error_s if step >= 80 else 0.0
        history.now += wrong_s
        history.logs[2].keep("snapshot.taken", 1)
        history.now -= wrong_s
    command = "events tail -o jsonl --type member.*"
    got = cli(command).lines
    history.is_old = True
    assert got == cli(command).lines
