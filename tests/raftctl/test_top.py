"""raftctl top and status --watch: the figures, which are pure, and the screen in a real terminal."""

import re
import shlex
import signal
import threading
import time

import msgspec
import pytest

from raftctl.cluster import Cluster
from raftctl.commands.member.catch_up import progress_text
from raftctl.output.table import most_important
from raftctl.view.cluster_view import STATUS_COLUMNS, build_view
from raftctl.view.top import (
    AGE,
    FIGURES,
    IMPORTANCE,
    ORDERS,
    Answer,
    Sample,
    Sampler,
    TopFigures,
    figures_of,
    headline,
    top_report,
)
from raftnode.client.transport import Deadline
from raftnode.wire.client import GetDetails, GetStatus, TlsStatus, TriggerSnapshot
from raftnode.wire.details import Durations, NodeDetails
from tests.raftctl.conftest import Cli
from tests.raftctl.test_status import FOLLOWER, LEADER
from tests.raftctl.test_streams import event
from tests.support.fake_node import HANG_UP, FakeCluster
from tests.support.processes import READY_SECONDS, python_module
from tests.support.terminal import Terminal


def fsyncs(*milliseconds: int) -> Durations:
    """Return the count of fsyncs that took so long."""
    found = Durations.none()
    for each in milliseconds:
        found.add(each / 1000)
    return found


BEFORE = Answer(
    msgspec.structs.replace(LEADER, uptime_ms=10_000, commit_index=100, counters={"reads": 7}),
    NodeDetails(cpu_ms=500, sync=fsyncs(900)),
)
NOW = Answer(
    msgspec.structs.replace(
        LEADER, uptime_ms=12_000, commit_index=300, counters={"reads": 8}, tls=TlsStatus("off", clients=1)
    ),
    NodeDetails(cpu_ms=1500, sync=fsyncs(900, 1, 3), waiting={"a": 1, "b": 2}, memory_bytes=5),
)


def test_rates_are_those_between_two_answers_by_the_nodes_own_clock() -> None:
    """The fsync of 900 ms was before. 3 ms are rounded up to a power of two."""
    assert figures_of(BEFORE, NOW, 250) == TopFigures(
        commits_per_second=100.0,
        reads_per_second=0.5,
        fsync_ms=2.0,
        fsync_p99_ms=4.096,
        cpu_percent=50.0,
        round_trip_ms=0.25,
        clients=1,
        waiting=3,
        memory_bytes=5,
    )


def test_a_rate_that_is_not_known_is_not_0() -> None:
    """After a restart, for the first answer, without details, from a node that does not count, and without an fsync."""
    restarted = NOW.status.started_at.replace("2026", "2027")
    new = figures_of(BEFORE, NOW._replace(status=msgspec.structs.replace(NOW.status, started_at=restarted)))
    for figures in (new, figures_of(None, NOW), figures_of(NOW, NOW)):
        assert figures == TopFigures(clients=1, waiting=3, memory_bytes=5)
    old = msgspec.structs.replace(NOW.status, counters={}, tls=None)
    assert figures_of(BEFORE, Answer(old)) == TopFigures(commits_per_second=100.0)
    idle = figures_of(BEFORE, NOW._replace(details=BEFORE.details))
    assert (idle.fsync_ms, idle.fsync_p99_ms, idle.cpu_percent) == (None, None, 0.0)


SAMPLE = Sample(build_view([LEADER, FOLLOWER]), {1: figures_of(BEFORE, NOW), 2: TopFigures()}, {1: 0.5, 2: 0.5}, "now")


def test_a_silent_members_figures_are_not_known() -> None:
    """And the cluster's commits are the leader's, not three times as many."""
    assert headline(SAMPLE) == "100 commits/s  0.5 reads/s  1 client"
    record = SAMPLE.older(1).record()
    assert [member["answered_ms"] for member in record["members"]] == [1500, 1500, None]
    assert [member["commits_per_second"] for member in record["members"]] == [100.0, None, None]
    assert (record["ts"], record["commits_per_second"], record["health"]) == ("now", 100.0, "degraded")


def test_a_figure_is_as_old_as_its_question(cluster: FakeCluster) -> None:
    """One node that is slow to answer does not make the others' answers younger."""

    def answer(_node: int, request: object) -> None:
        time.sleep(0.1 if isinstance(request, GetDetails) else 0)

    cluster.interfere = answer
    with Cluster(cluster.endpoints.split(","), Deadline(5.0)) as asked:
        sample = Sampler(asked, 5.0).take()
    assert set(sample.ages) == {1, 2, 3}
    assert sample.age >= 0.1


def test_members_are_sorted_with_the_unknown_last() -> None:
    """By each order that the key `s` offers."""
    orders = {order: "".join(str(row[1]) for row in top_report(SAMPLE, order).rows) for order in ORDERS}
    assert orders == {"id": "123", "state": "312", "lag": "213", "fsync": "123", "reads": "123", "round trip": "123"}


def test_every_column_has_its_place() -> None:
    """Whatever fits is shown in the table's order; the name always is."""
    names = [column.name for column in STATUS_COLUMNS] + [*FIGURES, AGE]
    assert sorted(IMPORTANCE) == sorted(names)
    widths = [len(name) for name in names]
    assert [names[at] for at in most_important(names, widths, IMPORTANCE, 25)] == ["NAME", "ROLE", "STATE", "LAG"]
    assert most_important(names, widths, IMPORTANCE, 1) == [0]
    assert len(most_important(names, widths, IMPORTANCE, 500)) == len(names)


def test_piped_it_gives_one_object_a_line(cluster: FakeCluster, cli: Cli) -> None:
    """After a first round, with which the next is compared; --count ends it."""
    got = cli("top --every 10ms --count 2")
    assert [line["schema"] for line in got.lines] == ["raftctl.top/1"] * 2
    assert cluster.nodes[1].connections == 1
    assert cli("top --every 10ms --count 1 -o table").out.splitlines()[1] == "- commits/s  - reads/s  - clients"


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
    cluster.events = [event(1, 1), event(2, 2, "role.changed", to="x" * 300)]
    with Terminal(*command.split(), columns=columns) as terminal:
        lines = terminal.wait_for("role.changed").splitlines()
        at = next(at for at, line in enumerate(lines) if line.startswith("NAME"))
        assert lines[at].startswith(header)
        assert [line.split()[:1] for line in lines[at + 1 : at + 5]] == [["n1"], ["n2"], ["n3"], []]
        assert [line.split()[2] for line in lines[at + 5 :]] == ["role.changed", "leader.changed"]
        terminal.type("q")
        assert terminal.end() == 0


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
        assert terminal.end() == 130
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
    """Rule 15, here cut to the terminal's width. Without a terminal it is a line every five seconds."""
    with Terminal("wait", "--members", "4", "--timeout", "500ms", columns=30) as terminal:
        assert terminal.end() == 3
        first, *lines, last = terminal.output.split(b"\r\x1b[K")
    assert (first, {len(line) for line in lines}) == (b"", {29})
    assert last.startswith(b"error: ")


def test_a_request_that_takes_long_shows_for_how_long(cluster: FakeCluster) -> None:
    """A node gives no news of a snapshot before it is taken."""
    seen = threading.Event()

    def answer(_node: int, request: object) -> None:
        assert not isinstance(request, TriggerSnapshot) or seen.wait(READY_SECONDS)

    cluster.interfere = answer
    with Terminal("snapshot", "trigger") as terminal:
        terminal.wait_for("n1 is taking a snapshot: ")
        seen.set()
        assert terminal.end() == 0
        assert terminal.text.startswith("changed: true")


def test_catching_up_is_told_in_what_is_sent() -> None:
    """In entries, and while that is a snapshot, in bytes."""
    for sent, text in (
        (0, "n2 has 10484 of 10485 entries"),
        (512, "n2 has 512 B of a snapshot of 1.0 KiB"),
    ):
        members = [msgspec.structs.replace(m, snapshot_sent=sent, snapshot_bytes=2 * sent) for m in LEADER.members]
        view = build_view([msgspec.structs.replace(LEADER, members=members)])
        assert progress_text(view, view.members[1]) == text
