"""If a program fails, a script exits with an error or reaches the right result, and does no harm either way.

A first run of each case shows which programs its script calls. Each of them then fails at every call, as if it were
broken. The deep run also fails each single call, and has the slow cases.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.scripts import cluster_cases, node_cases, system_cases  # noqa: F401 - they fill the table
from tests.scripts.cases import CASES, Case, Run
from tests.scripts.machine import Machine
from tests.support.processes import releasing_ports
from tests.support.scale import DEEP


def prepared(case: Case, folder: Path, stubs: Path) -> Iterator[tuple[Machine, Run]]:
    """Give a machine in the case's first state, as often as it is asked."""
    while True:
        with releasing_ports(), Machine(folder, stubs) as machine:
            run = case.prepare(machine)
            if case.live:
                yield machine, run
                continue
            machine.save()
            while True:
                yield machine, run
                machine.restore()


def faults_of(case: Case, calls: Counter[str]) -> list[str]:
    faults = list(calls)
    for program, count in calls.items():
        if DEEP and count > 1 and not case.tour:
            faults += [f"{program}:{number}" for number in range(1, count + 1)]
    return faults


@pytest.mark.parametrize("case", [case for case in CASES if DEEP or not case.slow], ids=lambda case: case.name)
def test_a_script_stops_at_a_failure_or_reaches_the_right_result(case: Case, tmp_path: Path, stubs: Path) -> None:
    with closing(prepared(case, tmp_path / "machine", stubs)) as machines:
        machine, run = next(machines)
        done = machine.run(*run.words)
        assert (done.returncode == 0) == (run.result is not None), done.stderr
        right = run.result and run.result(done)
        assert run.expected in (None, right), done.stderr
        assert run.is_unharmed(), done.stderr
        faults = faults_of(case, machine.calls)
        assert faults

        wrong, tried = [], set()
        for fault in faults:
            if fault in tried:
                continue
            machine, run = next(machines)
            done = machine.run(*run.words, failing=fault)
            if machine.calls[fault] == 1:
                tried.add(f"{fault}:1")
            if not run.is_unharmed():
                wrong.append(f"with a failing {fault}, it did harm, and exited with {done.returncode}")
            elif done.returncode == 0 and (run.result is None or run.result(done) != right):
                wrong.append(f"with a failing {fault}, it reported a false success")
    print(f"{case.name}: {len(faults)} faults")
    assert not wrong, "\n".join(wrong)
