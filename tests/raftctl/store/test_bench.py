"""raftctl cluster bench, against scripted nodes: its figures, what it leaves behind, and how it fails."""

import json
import signal
import threading
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.store import bench_load as load
from raftctl.store.bench_figures import Figures, histogram_lines
from raftnode.wire import client as wire
from raftnode.wire.kv import List as ListQuery
from raftnode.wire.kv import ListResult, decode_result
from raftnode.wire.kv import encode as encode_query
from tests.raftctl.conftest import Cli
from tests.support.fake_node import HANG_UP, FakeCluster, Reply
from tests.support.processes import free_ports
from tests.support.terminal import Terminal

BENCH = "cluster bench --connections 2 --depth 3 --value-bytes 8 --seconds 0.2"


@pytest.fixture(autouse=True)
def _each_operation_takes_a_millisecond(clock, monkeypatch: pytest.MonkeyPatch) -> None:
    """The load never waits, so the clock would hardly advance."""
    take = Figures.take

    def advance_and_take(*arguments):
        clock.advance(0.001)
        take(*arguments)

    monkeypatch.setattr(Figures, "take", advance_and_take)


def keys(cluster: FakeCluster) -> int:
    found = decode_result(cluster.machine.query(encode_query(ListQuery(b""))))
    assert isinstance(found, ListResult)
    return len(found.items)


@pytest.mark.parametrize("op", ["put", "get"])
def test_bench_measures_and_leaves_nothing_behind(cluster: FakeCluster, cli: Cli, op: str) -> None:
    """The JSON has the figures that scripts compare; the keys are gone afterwards."""
    record = cli(f"{BENCH} --op {op} -o json").json
    assert record["schema"] == "raftctl.cluster.bench/1"
    assert (record["op"], record["connections"], record["depth"], record["value_bytes"]) == (op, 2, 3, 8)
    assert record["operations"] > 5
    assert record["ops_per_second"] == pytest.approx(record["operations"] / record["seconds"], rel=0.01)
    assert 0 < record["p50_ms"] <= record["p99_ms"] <= record["max_ms"]
    assert record["errors"] == 0
    assert keys(cluster) == 0
    assert cluster.count(wire.OpenSession) == (2 if op == "put" else 0)
    assert cluster.count(wire.Read) == (record["operations"] if op == "get" else 0)


@pytest.mark.long
@pytest.mark.parametrize("is_forwarded", [False, True])
def test_the_leader_may_change(cluster: FakeCluster, cli: Cli, is_forwarded: bool) -> None:
    """The load goes on at the new one, whether the old one says so or is gone; what was lost is counted by kind."""

    def move(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Write) and request.sequence == 5 and cluster.leader == 1:
            cluster.leader = 2
        if isinstance(request, wire.Write) and request.sequence == 50 and cluster.leader == 2:
            cluster.leader = 3
            return HANG_UP
        return None

    if is_forwarded:
        closed = (f"127.0.0.1:{port}" for port in free_ports(len(cluster.members)))
        cluster.members = [replace(member, address=next(closed)) for member in cluster.members]
    cluster.leader = 1
    cluster.interfere = move
    record = cli("cluster bench --connections 1 --depth 2 --seconds 1 -o json").json
    assert set(record["errors_by_kind"]) == {"not_leader", "connection_lost"}
    assert sum(record["errors_by_kind"].values()) == record["errors"] <= 4
    assert cluster.count(wire.OpenSession) >= 3
    assert record["operations"] > 60
    assert record["longest_pause_ms"] >= 50


def test_local_gets_go_to_all_nodes(cluster: FakeCluster, cli: Cli) -> None:
    """So do the connections of two processes, whose figures are added."""
    line = "cluster bench --op get --consistency local --connections 6 --processes 2 --keys 10 --seconds 0.3 -o json"
    record = cli(line).json
    reads = [sum(isinstance(r, wire.Read) for r in node.requests) for node in cluster.nodes.values()]
    assert min(reads) > 0
    assert sum(reads) == record["operations"]
    assert sum(bucket["operations"] for bucket in record["histogram"]) == record["operations"]
    assert keys(cluster) == 0


def test_a_run_is_compared_with_an_earlier_one(cluster: FakeCluster, cli: Cli, tmp_path: Path) -> None:
    """By its own JSON."""
    file = tmp_path / "earlier.json"
    earlier = cli(f"{BENCH} -o json").json
    file.write_text(json.dumps(earlier | {"ops_per_second": 1.0, "p50_ms": 0.0}))
    record = cli(f"{BENCH} -o json --compare {file}").json
    assert record["ratios"]["ops_per_second"] == pytest.approx(record["ops_per_second"])
    assert record["ratios"]["p50_ms"] is None
    table = cli(f"{BENCH} --depth 1 --compare {file}")
    assert [line.split()[0] for line in table.out.splitlines()] == ["RUN", "this", "earlier", "ratio"]
    assert "the earlier run used different options" in table.err


@pytest.mark.parametrize(
    ("text", "why"), [(None, "No such file"), ("{}", "missing required field"), ("x", "malformed")], ids=str
)
def test_what_is_no_earlier_run_is_exit_2(
    cluster: FakeCluster, cli: Cli, tmp_path: Path, text: str | None, why: str
) -> None:
    """Before anything is sent."""
    if text is not None:
        (tmp_path / "earlier").write_text(text)
    got = cli(f"{BENCH} --compare {tmp_path}/earlier")
    assert (got.code, why in got.err) == (2, True), got.err
    assert all(not node.requests for node in cluster.nodes.values())


@pytest.mark.long
def test_a_terminal_shows_a_bar_and_then_the_histogram(cluster: FakeCluster) -> None:
    """In 80 columns."""
    with Terminal(*BENCH.replace("0.2", "1").split()) as terminal:
        terminal.wait_for(" requests answered, 0 failed")
        assert terminal.end() == 0
        header, figures, *buckets = terminal.text.splitlines()
    assert (header[:14], header[-6:], len(figures.split())) == ("OPS PER SECOND", "ERRORS", 6)
    assert buckets
    assert all(line.lstrip().startswith("up to ") for line in buckets)


def test_the_histogram_has_every_latency() -> None:
    """Each bucket ends at twice the latency of the one before."""
    figures = Figures([0.00001, 0.0002, 0.0002, 0.003])
    assert figures.histogram() == [(0.125, 1), (0.25, 2), (0.5, 0), (1.0, 0), (2.0, 0), (4.0, 1)]
    assert histogram_lines(figures.histogram(), 80)[1] == f"  up to  0.25 ms  50.00%  {'#' * 40}"
    assert max(map(len, histogram_lines(figures.histogram(), 40))) == 40
    assert histogram_lines([], 80) == []


def test_a_connection_that_breaks_is_counted_and_the_others_go_on(cluster: FakeCluster, cli: Cli) -> None:
    """What was on its way there failed."""
    broken: list[int] = []

    def hang_up_once(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Write) and request.session and request.sequence == 5 and not broken:
            broken.append(request.session)
            return HANG_UP
        return None

    cluster.interfere = hang_up_once
    record = cli(f"{BENCH} -o json").json
    assert 1 <= record["errors"] <= 3
    assert record["operations"] > 5


@pytest.mark.parametrize("op", ["put", "get", "put --processes 2"])
def test_an_interrupted_benchmark_removes_its_keys(cluster: FakeCluster, cli: Cli, op: str) -> None:
    """By SIGTERM too, which timeout(1) sends twice; those as well that were on their way when it came."""

    def terminate(_node: int, request: Any) -> Reply | None:
        if cluster.count(wire.Write) == 30:
            for _ in range(2):
                signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
        return None

    cluster.interfere = terminate
    got = cli(f"cluster bench --connections 2 --depth 3 --seconds 20 --op {op}")
    assert (got.code, keys(cluster)) == (130, 0)
    assert "its keys were removed" in got.err


def test_a_process_that_has_just_begun_ends_with_the_benchmark(monkeypatch: pytest.MonkeyPatch) -> None:
    """It still has the handlers of the first one, which ignore the second of two signals."""

    def begin(_load: Any, _share: range, _nodes: Any, pipe: Any) -> None:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        pipe.send("begun")
        signal.pause()

    monkeypatch.setattr(load, "_work", begin)
    with load._other_processes(None, [range(1)], None) as pipes:  # type: ignore[arg-type]
        assert pipes[0].recv() == "begun"


@pytest.mark.long
def test_refusals_are_errors_and_nothing_but_errors_is_a_failure(cluster: FakeCluster, cli: Cli) -> None:
    """Nothing that failed exits 0."""

    def refuse(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Write) and request.session:
            return wire.Failed(0, wire.ErrorCode.BUSY, "too much")
        return None

    cluster.interfere = refuse
    got = cli(BENCH)
    assert got.code == 4
    assert "0 were answered" in got.err


@pytest.mark.parametrize("words", ["--connections 0", "--depth 0", "--value-bytes -1", "--seconds 0", "--op other"])
def test_numbers_that_make_no_sense_are_exit_2(cluster: FakeCluster, cli: Cli, words: str) -> None:
    """Before anything is sent."""
    assert cli(f"cluster bench {words}").code == 2
    assert all(not node.requests for node in cluster.nodes.values())


def test_without_a_leader_it_is_exit_5(cluster: FakeCluster, cli: Cli) -> None:
    """There is nothing to measure."""
    cluster.leader = 0
    assert cli("cluster bench --timeout 0.3s").code == 5


def test_a_percentile_is_a_latency_that_occurred() -> None:
    """Also of few, and of none."""
    assert Figures([0.001, 0.002, 0.003, 0.004]).percentile_ms(0.5) == 3.0
    assert Figures([0.001]).percentile_ms(0.99) == 1.0
    assert (Figures().percentile_ms(0.5), Figures().per_second) == (0.0, 0.0)
