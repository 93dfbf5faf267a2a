"""The table of figures is printed to its end, whatever fails."""

import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.store.bench_figures import Figures
from raftctl.store.bench_load import Load, Nodes
from tests.benchmarks import __main__ as table
from tests.benchmarks import costs
from tests.benchmarks.costs import once


def _fail() -> float:
    raise AssertionError("no leader | in\n30 s")


def test_a_row_that_fails_says_so_and_the_others_are_measured(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The exit code is 1 then."""
    target = table.Target("≤", 2)
    rows = (table.Cost("first", _fail, " s", target), table.Cost("second", lambda: 1.5, " s", target))
    monkeypatch.setattr(table, "COSTS", rows)
    monkeypatch.setattr(table, "COMPARED", ())
    monkeypatch.setattr(sys, "argv", ["benchmarks"])
    assert table.main() == 1
    assert capsys.readouterr().out.splitlines()[-2:] == [
        "| first | failed: AssertionError no leader / in 30 s | ≤ 2 |",
        "| second | 1.5 s | ≤ 2 |",
    ]
    monkeypatch.setattr(table, "COSTS", rows[1:])
    assert table.main() == 0


def test_the_machine_is_described_without_git(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "unknown commit" in table.describe_machine("")


def test_the_commit_of_a_surrounding_repository_is_not_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.support.git.ROOT", Path(__file__).parent)
    assert "unknown commit" in table.describe_machine("")


def test_what_several_rows_need_fails_once() -> None:
    """Each says why, and none of them measures it again."""
    tries = []

    @once
    def measure() -> float:
        tries.append(1)
        return _fail()

    for _ in range(3):
        with pytest.raises(AssertionError, match="no leader"):
            measure()
    assert len(tries) == 1


def test_a_load_with_errors_spoils_only_its_own_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is not measured again, in whatever round it failed."""
    seen = []

    def run(load: Load, nodes: Nodes, pids: list[int]) -> table.Run:
        seen.append(load.op)
        if load.op == "put":
            raise AssertionError("3 timed_out")
        return table.Run(Figures([0.002]), 40.0)

    monkeypatch.setattr(costs, "cluster_of", lambda: nullcontext(SimpleNamespace(names=[])))
    monkeypatch.setattr(costs, "nodes_of", lambda cluster: None)
    monkeypatch.setattr(table, "_run", run)
    rows = [table.Compared(op, Load(op), "p50_ms") for op in ("put", "get")]
    assert list(table.compare(rows, 2, 1.0, "")) == [
        ["put", "failed: AssertionError 3 timed_out", "-", "-", "-", "-"],
        ["get", "2.00 ms", "-", "-", "40 µs", "-"],
    ]
    assert seen == ["put", "get", "get"]
