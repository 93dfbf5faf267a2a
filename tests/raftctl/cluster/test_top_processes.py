"""top on a terminal, as a program of its own."""

import re
import shlex
import signal
import threading

import pytest
from msgspec.structs import replace

from raftctl.events.sentences import sentence
from raftnode.wire.client import GetDetails, GetEvents, GetStatus, QuotaStatus, StatusResult, TriggerSnapshot
from tests.raftctl.scripted import event
from tests.support.fake_node import HANG_UP, FakeCluster
from tests.support.processes import READY_SECONDS, python_module
from tests.support.terminal import Terminal


@pytest.mark.parametrize(
    ("columns", "command", "header"),
    [
        (40, "top", "NAME  ROLE    STATE    LAG  FSYNC  AGE"),
        (80, "status --watch", "NAME  ROLE    STATE    COMMIT  LAG  READS/S  FSYNC  RTT  CLIENTS  AGE"),
        (200, "top", "NAME  ID  ROLE    STATE    TERM  COMMIT  APPLIED  LAG  SEEN"),
    ],
)
def test_the_screen_fits_its_terminal(cluster: FakeCluster, columns: int, command: str, header: str) -> None:
    """No line is broken, the most important figures are there, and the newest event is the first."""
    cluster.events = [event(1, 1), event(2, 2, "storage.news", to="a long text " * 10)]
    with Terminal(*command.split(), columns=columns, environment={"TZ": "UTC"}) as terminal:
        lines = terminal.wait_for("term 7").splitlines()
        at = next(at for at, line in enumerate(lines) if line.startswith("NAME"))
        assert lines[at].startswith(header)
        assert [line.split()[:1] for line in lines[at + 1 : at + 5]] == [["n1"], ["n2"], ["n3"], []]
        assert " ".join(lines[at + 5 :]).split() == [
            *f"2026-11-23 n2 - storage.news from=null to={'a long text ' * 10}".split(),
            *f"2026-11-23 n1 info {sentence(cluster.events[0])}".split(),
        ]
        terminal.type("q")
        assert terminal.end() == 0


def test_the_age_of_the_figures_is_not_wrapped(cluster: FakeCluster) -> None:
    """It has no room beside the rates and the quota."""
    quota = QuotaStatus(data_bytes=5, quota_bytes=1 << 29, member="n1", own_quota_bytes=0, memory_limit_bytes=0)
    cluster.interfere = lambda node, request: (
        StatusResult(0, replace(cluster.status(node), quota=quota)) if isinstance(request, GetStatus) else None
    )
    with Terminal("top") as terminal:
        lines = terminal.wait_for("NAME").splitlines()
    assert lines[1].endswith("quota 0% of 512.0 MiB")
    assert re.match(r"\d\d:\d\d:\d\d  answered \S+ ago  q quit", lines[2])


def test_long_indexes_cost_no_column(cluster: FakeCluster) -> None:
    """After a restore, an index has 16 digits."""
    headers = []
    for index in (7, 1798308436000034):

        def answer(node: int, request: object, index: int = index) -> StatusResult | None:
            status = replace(cluster.status(node), commit_index=index, applied_index=index)
            members = [replace(member, match_index=index) for member in status.members]
            return StatusResult(0, replace(status, members=members)) if isinstance(request, GetStatus) else None

        cluster.interfere = answer
        with Terminal("top") as terminal:
            lines = terminal.wait_for(lambda text: re.search(r"^n3 .*\ds$", text, re.MULTILINE)).splitlines()
        headers.append(lines[4].split())
        assert str(index) in lines[5].split()
    assert headers[0] == headers[1]


@pytest.mark.parametrize(("form", "shown"), [("table", 0), ("wide", 9)])
def test_routine_events_do_not_displace_an_error(cluster: FakeCluster, form: str, shown: int) -> None:
    """Only -o wide shows them."""
    cluster.events = [event(1, 1, "quorum.lost"), *(event(2, n, "peer.connected") for n in range(1, 10))]
    with Terminal("top", "-o", form) as terminal:
        assert terminal.wait_for("n1  error").count("peer.connected") == shown


def test_keys_and_another_size_are_followed_at_once(cluster: FakeCluster) -> None:
    """While it pauses, it asks no node."""
    with Terminal("top", "--every", "50ms") as terminal:
        terminal.wait_for("NAME")
        terminal.type("s")
        terminal.wait_for("sort: state")
        terminal.type("p")
        terminal.wait_for("PAUSED")
        terminal.wait_for(lambda text: re.search(r"answered (0\.[5-9]|[1-9])", text))
        asked = cluster.count(GetStatus)
        terminal.resize(120, 10)
        terminal.wait_for("MEMORY")
        terminal.resize(120, 5)
        assert terminal.wait_for("2 more").splitlines()[2].startswith("NAME")
        assert cluster.count(GetStatus) == asked
        terminal.type("pq")
        assert terminal.end() == 0


@pytest.mark.parametrize("by", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_an_interruption_leaves_the_terminal_as_it_was(cluster: FakeCluster, by: signal.Signals) -> None:
    """Also while it is taking the terminal."""
    with Terminal("top") as terminal:
        terminal.wait_for(lambda _: b"\x1b[?1049h" in terminal.output)
        terminal.process.send_signal(by)
        assert terminal.end() == (-by if by == signal.SIGINT else 130)
        assert terminal.output.endswith(b"interrupted\r\n")


def test_a_shell_can_stop_it_and_go_on(cluster: FakeCluster) -> None:
    """Ctrl-Z and fg. Where no shell could have it go on, it does not stop."""
    with Terminal(program=["bash", "--norc", "--noprofile", "-i"], environment={"PS1": "$ "}) as terminal:
        terminal.type(shlex.join(python_module("raftctl", "top")) + "\r")
        terminal.wait_for("NAME")
        terminal.type("\x1a")
        terminal.wait_for("Stopped")
        assert not terminal.is_full_screen
        terminal.type("clear; fg\r")
        terminal.wait_for("NAME")
        terminal.type("q")
        terminal.wait_for(lambda _: not terminal.is_full_screen)
        terminal.type("exit $?\r")
        assert terminal.end() == 0
    with Terminal("top") as terminal:
        terminal.wait_for("NAME")
        terminal.type("\x1a")
        terminal.wait_for(lambda _: terminal.output.count(b"\x1b[?1049h") == 2)
        terminal.type("s")
        terminal.wait_for("sort: state")


def test_a_silent_cluster_is_said_and_asked_again(cluster: FakeCluster) -> None:
    """The last figures stay. An error that trying again does not mend ends it, on a terminal that is as it was."""
    with Terminal("top", "--every", "50ms", "--timeout", "300ms") as terminal:
        terminal.wait_for("NAME")
        cluster.interfere = lambda _node, _request: HANG_UP
        text = terminal.wait_for("SILENT")
        assert text.startswith("all nodes  SILENT  for ")
        assert "\nn1 " in text
        cluster.interfere = lambda _node, _request: None
        terminal.wait_for(lambda text: "SILENT" not in text)
    with Terminal("top", "--cluster-id", "another") as terminal:
        assert terminal.end() > 0
        assert b"\x1b[?1049l" in terminal.output.partition(b"error: ")[0]


def test_progress_stands_in_one_line_that_what_follows_wipes(cluster: FakeCluster) -> None:
    """Progress is one line, here cut to the terminal's width. Without a terminal it is a line every five seconds."""
    with Terminal("wait", "--members", "4", "--timeout", "500ms", columns=30) as terminal:
        assert terminal.end() == 3
        first, *lines, last = terminal.output.split(b"\r\x1b[K")
    assert (first, {len(line) for line in lines}) == (b"", {29})
    assert last.startswith(b"error: ")


def test_a_request_that_takes_long_shows_for_how_long(cluster: FakeCluster) -> None:
    """An older node gives no news of a snapshot before it is taken."""
    seen = threading.Event()

    def answer(_node: int, request: object) -> None:
        assert not isinstance(request, TriggerSnapshot) or seen.wait(READY_SECONDS)

    cluster.interfere = answer
    with Terminal("snapshot", "trigger") as terminal:
        terminal.wait_for("n1 is taking a snapshot: ")
        seen.set()
        assert terminal.end() == 0
        assert terminal.text.startswith("changed: true")


UP, DOWN, ESCAPE = "\x1b[A", "\x1bOB", "\x1b"


def test_the_arrows_select_a_member_enter_shows_it_and_escape_returns(cluster: FakeCluster) -> None:
    """The interval is long, so each page is asked for at once, even during a pause."""
    with Terminal("top", "--every", "1h") as terminal:
        assert "> n" not in terminal.wait_for("NAME")
        terminal.type(DOWN * 5)
        terminal.wait_for("> n3")
        terminal.type(f"p{UP}\r")
        assert "NAME" not in terminal.wait_for("member n2  HEALTHY")
        terminal.type(f"s{DOWN}\x1b[15~{ESCAPE}")
        assert "sort: id" in terminal.wait_for("> n2")
        terminal.type(f"{UP * 5}\r")
        terminal.wait_for("member n1  HEALTHY  leader")
        terminal.type("q")
        assert terminal.end() == 0
    assert {type(r) for node in cluster.nodes.values() for r in node.requests} == {GetStatus, GetDetails, GetEvents}
    # Each of the four pages asks once, and the two with all members may also ask for the clocks.
    assert cluster.count(GetDetails) <= 6 * len(cluster.nodes)


def test_the_selection_follows_its_member_and_stays_on_a_small_screen(cluster: FakeCluster) -> None:
    cluster.stop(3)
    with Terminal("top") as terminal:
        terminal.wait_for("NAME")
        terminal.type(f"{DOWN}s")
        terminal.wait_for(lambda text: "sort: state" in text and re.search(r"^n3 .*\n> n1 ", text, re.MULTILINE))
        terminal.resize(120, 5)
        terminal.type(DOWN)
        terminal.wait_for(lambda text: "> n2" in text and "2 more" in text)


def test_a_watched_member_may_go_down_and_leave(cluster: FakeCluster) -> None:
    with Terminal("status", "3", "--watch=50ms") as terminal:
        terminal.wait_for("member n3  HEALTHY")
        member = cluster.members.pop()
        terminal.wait_for("there is no member '3'")
        cluster.members.append(replace(member, state="down"))
        cluster.stop(3)
        terminal.wait_for("member n3  DOWN")
        terminal.type(ESCAPE)
        terminal.wait_for("> n3")


def test_watching_an_unknown_member_ends_with_its_error(cluster: FakeCluster) -> None:
    with Terminal("status", "n22", "--watch") as terminal:
        assert terminal.end() == 3
        assert b"there is no member 'n22'" in terminal.output


def test_a_stream_about_a_member_waits_while_it_joins_again(cluster: FakeCluster) -> None:
    with Terminal("status", "n3", "--watch=50ms", "-o", "name") as terminal:
        terminal.wait_for("n3")
        member = cluster.members.pop()
        terminal.wait_for("still trying")
        cluster.members.append(member)
        terminal.wait_for(lambda _: b"n3\r\n" in terminal.output.partition(b"still trying")[2])
        assert terminal.output.count(b"still trying") == 1
