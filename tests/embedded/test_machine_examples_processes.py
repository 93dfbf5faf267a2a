"""The programs with which examples/embedded begins."""

import ast
import contextlib
import importlib
import select
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from subprocess import Popen

import pytest

from raftnode.testing import check_machine
from tests.core.tutorial import TUTORIAL
from tests.support.processes import READY_SECONDS, free_ports
from tests.support.programs import started

Start = Callable[[str, str], Popen[str]]


@contextlib.contextmanager
def programs(path: Path, names: str) -> Iterator[Start]:
    members = [f"{name}=127.0.0.1:{port}" for name, port in zip(names, free_ports(len(names)), strict=True)]
    for name in names:
        # On a busy machine, the others may take long to start.
        (path / name).mkdir()
        (path / name / "node.toml").write_text(f"[limits]\nrequest_timeout = {READY_SECONDS}\n")
    with contextlib.ExitStack() as stack:
        yield lambda file, name: stack.enter_context(
            started([sys.executable, TUTORIAL / file, path / name, name, *members], {})
        )


def line(process: Popen[str]) -> str:
    return process.stdout.readline().strip()


def test_three_counters_never_give_a_number_twice_and_survive_a_kill(tmp_path: Path) -> None:
    with programs(tmp_path, "abc") as start:
        a, b, c = (start("counter.py", name) for name in "abc")
        numbers = [int(line(process)) for process in (a, b, c)]
        a.kill()
        numbers += [int(line(process)) for process in (b, c, b, c)]
        assert len(set(numbers)) == len(numbers)


def test_the_dictionary_remembers_the_last_process(tmp_path: Path) -> None:
    with programs(tmp_path, "a") as start:
        first = start("dictionary.py", "a")
        assert line(first) == "this is my first start"
        assert ast.literal_eval(line(first)) == {"a": str(first.pid)}
        first.kill()
        first.wait()
        assert line(start("dictionary.py", "a")) == f"my last process was {first.pid}"


def test_jobs_are_finished_in_order(tmp_path: Path) -> None:
    with programs(tmp_path, "a") as start:
        worker = start("job_queue.py", "a")
        assert [line(worker), line(worker)] == ["finished job 1: greet a", "finished job 2: greet a"]


def test_a_background_job_runs_on_the_leader_and_moves_when_that_dies(tmp_path: Path) -> None:
    terms: list[str] = []

    def next_report() -> tuple[Popen[str], int]:
        while True:
            process = running[select.select(list(running), [], [], READY_SECONDS)[0][0]]
            *words, number = line(process).split()
            if words == ["report"]:
                return process, int(number)
            if words == ["leading", "in", "term"]:
                terms.append(number)

    with programs(tmp_path, "abc") as start:
        running = {process.stdout: process for process in (start("leader_job.py", name) for name in "abc")}
        leader, first = next_report()
        running.pop(leader.stdout).kill()
        assert next_report()[1] > first
        assert len(set(terms)) == len(terms) >= 2, "one node a term runs the job"


def test_a_job_goes_to_another_worker_after_its_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(TUTORIAL)
    jobs = importlib.import_module("job_queue")
    check_machine(jobs.Jobs, runs=10)
    queue = jobs.Jobs()
    number = queue.submit("task")
    assert [queue.take("a", 0.0).id, queue.take("b", 9.0), queue.take("b", 10.0).id] == [number, None, number]
    with pytest.raises(jobs.NotYours):
        queue.finish(number, "a")
