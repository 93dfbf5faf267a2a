"""The event log: cursors, gaps, filters; and the log lines that follow from it."""

import io
import json
import re

import pytest

from raftnode.config.event_types import EVENT_LEVELS
from raftnode.daemon.log import LogWriter
from raftnode.replica.reporting.events import EventLog
from raftnode.replica.reporting.rate_limiter import RateLimiter
from raftnode.storage.event_files import EVENTS_PER_BOOT, EventFiles
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import RoleCause
from tests.support.filesystem import SimulatedFilesystem
from tests.support.paths import ROOT
from tests.support.reference import reference, rows


def log_of(count: int, *, boot: int = 1, files: EventFiles | None = None) -> EventLog:
    """Return the log of node 7 with `count` more events of type "t.<n>"."""
    log = EventLog("n7", 7, boot, lambda: 1.5, files)
    for n in range(1, count + 1):
        log.emit(f"t.{n}", 3, n=n)
    return log


def types(events: list[EventRecord]) -> list[str]:
    return [event.type for event in events]


def test_an_empty_cursor_gives_all_and_each_cursor_resumes_after_its_event() -> None:
    """Reading in parts gives what reading at once gives."""
    log = log_of(5)
    events, cursor, lost = log.after("", "", 2)
    assert (types(events), lost) == (["t.1", "t.2"], 0)
    assert cursor == events[-1].cursor
    events, cursor, lost = log.after(cursor)
    assert (types(events), lost) == (["t.3", "t.4", "t.5"], 0)
    assert log.after(cursor) == ([], cursor, 0)
    log.emit("t.6", 3)
    assert types(log.after(cursor)[0]) == ["t.6"]


def test_a_record_has_time_node_type_term_and_data() -> None:
    """What an operator sees of an event."""
    (event,) = log_of(1, boot=2).after("")[0]
    cursor = f"7:{2 * EVENTS_PER_BOOT + 1}"
    assert event == EventRecord(cursor, "1970-01-01T00:00:01.500Z", "n7", "t.1", 3, {"n": 1})


def test_events_that_were_dropped_are_counted() -> None:
    """A gap is told, never silent; without a cursor nothing was promised, so nothing is lost."""
    log = log_of(10, files=EventFiles(file_bytes=300, files_max=2))
    first = f"7:{EVENTS_PER_BOOT + 2}"
    events, _, lost = log.after(first)
    assert (types(events), lost) == (["t.7", "t.8", "t.9", "t.10"], 4)
    assert log.after("")[2] == 0
    assert log.complete_since == "1970-01-01T00:00:01.500Z"
    assert log_of(10).complete_since == ""


def test_a_filter_moves_the_cursor_over_what_it_leaves_out() -> None:
    """The next read does not look again at events that the glob has refused."""
    log = log_of(12)
    events, cursor, _ = log.after("", "t.1*", 1000)
    assert types(events) == ["t.1", "t.10", "t.11", "t.12"]
    assert cursor == log.last_cursor
    events, cursor, _ = log.after("", "t.1?", 1)
    assert types(events) == ["t.10"]
    assert types(log.after(cursor, "t.1?")[0]) == ["t.11", "t.12"]


def test_a_cursor_of_an_earlier_run_goes_on_where_it_was() -> None:
    """The record outlives the process: the cursor of its last event misses nothing, nor does one before it."""
    fs = SimulatedFilesystem()
    first = log_of(3, files=EventFiles("/events", fs))
    cursor = first.last_cursor
    second = log_of(0, boot=2, files=EventFiles("/events", fs))
    assert second.after(cursor)[::2] == ([], 0)
    second.emit("t.4", 3)
    assert (types(second.after(cursor)[0]), second.after(cursor)[2]) == (["t.4"], 0)
    assert types(second.after(f"7:{EVENTS_PER_BOOT + 1}")[0]) == ["t.2", "t.3", "t.4"]
    assert second.after("")[0][:3] == first.after("")[0], "with their times and cursors"


def test_a_cursor_of_a_run_that_left_no_events_says_that_some_are_lost() -> None:
    """As after the upgrade from 0.1.0, whose events were in memory only, or where the disk was full."""
    earlier = log_of(3, boot=1).last_cursor
    events, _, lost = log_of(2, boot=2).after(earlier)
    assert (types(events), lost) == (["t.1", "t.2"], -1)


def test_a_cursor_from_ahead_of_the_last_event_says_that_some_are_lost() -> None:
    """The directory was replaced by an older copy: whoever follows this node goes on from its oldest event."""
    events, cursor, lost = log_of(2).after(f"7:{EVENTS_PER_BOOT + 9}")
    assert (types(events), cursor, lost) == (["t.1", "t.2"], f"7:{EVENTS_PER_BOOT + 2}", -1)


@pytest.mark.parametrize(
    ("last", "boot", "end"),
    [
        ("node.stopped", 2, "stop"),
        ("node.failed", 2, "failure"),
        ("leader.changed", 2, "crash"),
        ("", 2, "unknown"),
        ("", 1, "first"),
    ],
)
def test_a_start_knows_how_the_run_before_it_ended(last: str, boot: int, end: str) -> None:
    """A run that stops in order says so in its last event."""
    files = EventFiles()
    if last:
        EventLog("n7", 7, 1, lambda: 1.5, files).emit(last, 3)
    assert EventLog("n7", 7, boot, lambda: 1.5, files).previous_end == end


def test_a_full_disk_is_an_event_and_costs_none_that_the_process_outlives() -> None:
    """What could not be written is written later, in order, with its true time."""
    fs = SimulatedFilesystem()
    log = log_of(2, files=EventFiles("/events", fs))
    fs.capacity_bytes = sum(len(fs.contents(path)) for path in fs.files()) + 20
    # About an entry of an old term: the next event has the present one again.
    log.emit("t.3", 0)
    log.emit("t.4", 3)
    events = log.after("")[0]
    assert types(events) == ["t.1", "t.2", "t.3", "events.not_saved", "t.4"]
    assert events[3].term == events[1].term > 0
    assert types(log_of(0, files=EventFiles("/events", fs)).after("")[0]) == ["t.1", "t.2"]
    fs.capacity_bytes = None
    log.save()
    assert log_of(0, files=EventFiles("/events", fs)).after("") == log.after("")
    log.emit("t.5", 3)
    assert log_of(0, files=EventFiles("/events", fs)).after("") == log.after("")
    assert types(log.after("")[0])[-2:] == ["t.4", "t.5"]


@pytest.mark.parametrize(
    ("cursor", "said"),
    [
        ("x", "not an event cursor"),
        ("7:", "not an event cursor"),
        ("7:-1", "not an event cursor"),
        ("7:²", "not an event cursor"),
        ("7:" + "1" * 5000, "not an event cursor"),
        ("8:1", "node 8; this is node 7"),
    ],
)
def test_a_cursor_that_this_node_did_not_give_is_refused(cursor: str, said: str) -> None:
    """Malformed, or another node's: ValueError says which."""
    with pytest.raises(ValueError, match=said):
        log_of(3).after(cursor)


def test_each_event_is_one_log_line() -> None:
    """The sink writes what the event log keeps."""
    stream = io.StringIO()
    writer = LogWriter("n7", wall_clock=lambda: 0.0, stream=stream)
    log = EventLog("n7", 7, 1, lambda: 0.0, sink=writer.record)
    log.emit("member.added", 3, node=4, voters=[1, 2, 3], reason='say "hi"', ok=True, leader=None)
    assert stream.getvalue() == (
        "ts=1970-01-01T00:00:00.000Z level=info node=n7 event=member.added term=3 about_node=4 "
        'voters=1,2,3 reason="say \\"hi\\"" ok=true leader=\n'
    )


def test_a_line_break_in_a_value_stays_inside_its_line() -> None:
    """Nobody can forge a log line through a name or an error text, in either format."""
    for format in ("logfmt", "json"):
        stream = io.StringIO()
        writer = LogWriter("n7", format=format, wall_clock=lambda: 0.0, stream=stream)
        writer.line("error", "x", text="a\nts=forged level=info", other="\u2028")
        assert stream.getvalue().count("\n") == 1
        assert len(stream.getvalue().splitlines()) == 1


def test_json_lines_are_json() -> None:
    """One object a line."""
    stream = io.StringIO()
    LogWriter("n7", format="json", wall_clock=lambda: 0.0, stream=stream).line("warn", "x", a=1, b=[1, 2])
    assert json.loads(stream.getvalue()) == {
        "ts": "1970-01-01T00:00:00.000Z",
        "level": "warn",
        "node": "n7",
        "event": "x",
        "a": 1,
        "b": [1, 2],
    }


def test_lines_below_the_level_are_left_out() -> None:
    """log.level is the least important one that is written."""
    stream = io.StringIO()
    writer = LogWriter("n7", level="warn", wall_clock=lambda: 0.0, stream=stream)
    for level in ("debug", "info", "warn", "error"):
        writer.line(level, level)
    assert [line.split("event=")[1] for line in stream.getvalue().splitlines()] == ["warn", "error"]


def test_a_log_that_nobody_reads_does_not_stop_the_node() -> None:
    """A closed standard error is no reason to lose a replica."""
    stream = io.StringIO()
    stream.close()
    LogWriter("n7", wall_clock=lambda: 0.0, stream=stream).line("info", "x")


def test_a_repeated_trouble_passes_once_in_an_interval_with_the_number_held_back() -> None:
    """A flood of one kind leaves one line a minute, and says how many there were."""
    now = 0.0
    repeats: RateLimiter[object] = RateLimiter(lambda: now, interval=60.0, keys_max=2)
    assert [repeats.allow(key) for key in ("a", "a", "b", "a")] == [0, None, 0, None]
    now = 60.0
    assert repeats.allow("a") == 2


def test_a_flood_under_many_names_is_one_trouble() -> None:
    """Hosts are cheap: once too many are told apart, the others share one line a minute."""
    now = 0.0
    repeats: RateLimiter[object] = RateLimiter(lambda: now, interval=60.0, keys_max=2)
    assert [repeats.allow(key) for key in range(6)] == [0, 0, 0, None, None, None]
    now = 61.0
    assert [repeats.allow(key) for key in range(10, 13)] == [0, 0, 3]
    assert len(repeats._seen) <= 3


def test_an_event_has_the_level_of_its_type() -> None:
    """A full disk is an error in the log, and not lost between the connections of the peers."""
    stream = io.StringIO()
    log = EventLog("n7", 7, 1, lambda: 0.0, sink=LogWriter("n7", wall_clock=lambda: 0.0, stream=stream).record)
    log.emit("storage.full", 3, reason="no space")
    log.emit("storage.recovered", 3)
    assert [line.split()[1] for line in stream.getvalue().splitlines()] == ["level=error", "level=info"]


def on_the_page(heading: str) -> set[str]:
    """Return the names in the subheadings of a section of events.md."""
    titles = re.findall(r"^### (.*)$", reference("events", heading), re.MULTILINE)
    return {name.strip("`") for title in titles for name in title.split(", ")}


def names_in(*parts: str) -> set[str]:
    """Return the dotted names in the code of some packages, without the table of events itself and names of files."""
    paths = [path for part in parts for path in (ROOT / "raftnode" / part).rglob("*.py") if path.stem != "event_types"]
    return {name for path in paths for name in re.findall(r'"([a-z]+\.(?!(?:crt|key|cfg)")[a-z_]+)"', path.read_text())}


def test_every_event_and_log_line_is_in_the_reference() -> None:
    """An operator looks them up by name; the program has no others, and the table has all events."""
    assert on_the_page("Events") == set(EVENT_LEVELS)
    assert on_the_page("Other log lines") == names_in("replica", "daemon", "gateway") - set(EVENT_LEVELS)
    assert names_in("replica", "daemon") >= set(EVENT_LEVELS)


def test_the_reference_has_every_cause_of_a_role_change() -> None:
    assert {code for code, _ in rows(reference("events", "`role.changed`"))} == set(RoleCause)


def test_the_reference_has_the_level_of_every_event() -> None:
    """It lists the events that are not logged at the level info."""
    lists = re.findall(r"^- `(error|warn)`: (.*?)\.$", reference("events", "Events"), re.MULTILINE | re.DOTALL)
    listed = {name: level for level, names in lists for name in re.findall(r"`(.*?)`", names)}
    assert listed == {name: level for name, level in EVENT_LEVELS.items() if level != "info"}
