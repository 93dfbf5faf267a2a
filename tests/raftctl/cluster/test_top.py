"""raftctl top and status --watch: the figures, which are pure, and the screen in a real terminal."""

import time

import msgspec

from raftctl.cluster.connection import Cluster
from raftctl.cluster.health import build_view
from raftctl.cluster.status_report import STATUS_COLUMNS
from raftctl.cluster.top_report import (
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
from raftctl.members.catch_up import progress_text
from raftctl.output.table import most_important
from raftnode.client.deadline import Deadline
from raftnode.wire.client import GetDetails, TlsStatus
from raftnode.wire.details import NodeDetails
from tests.raftctl.conftest import Cli
from tests.raftctl.facts import fsyncs
from tests.raftctl.scripted import FOLLOWER, LEADER
from tests.support.fake_node import FakeCluster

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
    """After a restart, for the first answer, without details, and without an fsync."""
    restarted = NOW.status.started_at.replace("2026", "2027")
    new = figures_of(BEFORE, NOW._replace(status=msgspec.structs.replace(NOW.status, started_at=restarted)))
    for figures in (new, figures_of(None, NOW), figures_of(NOW, NOW)):
        assert figures == TopFigures(clients=1, waiting=3, memory_bytes=5)
    assert figures_of(BEFORE, Answer(NOW.status)).cpu_percent is None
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
    assert cli("top --every 10ms --count 1 -o table").out.splitlines()[1] == "- commits/s  - reads/s  0 clients"


def test_catching_up_is_told_in_what_is_sent() -> None:
    """In entries, and while that is a snapshot, in bytes."""
    for sent, text in (
        (0, "n2 has 10484 of 10485 entries"),
        (512, "n2 has 512 B of a snapshot of 1.0 KiB"),
    ):
        members = [msgspec.structs.replace(m, snapshot_sent=sent, snapshot_bytes=2 * sent) for m in LEADER.members]
        view = build_view([msgspec.structs.replace(LEADER, members=members)])
        assert progress_text(view, view.members[1]) == text
