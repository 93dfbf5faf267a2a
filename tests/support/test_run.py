"""Which tests `tests/run` selects, and what it says about the others."""

import os
import shutil
import subprocess

import pytest

from tests.support.durations import unmarked_long_tests
from tests.support.paths import ROOT

RECORDER = """#!/bin/sh
echo "$*" >>calls
[ "$2" != "$FAILING" ]
"""


@pytest.fixture
def run(tmp_path):
    """Runs the script with programs that only record their arguments. Returns its result, and its runs of tests."""
    for folder in (".ci", ".venv/bin", "docs", "examples", "packaging", "raftctl", "tests"):
        (tmp_path / folder).mkdir(parents=True)
    for name in ("python", "pip", "shellcheck"):
        (tmp_path / ".venv/bin" / name).write_text(RECORDER)
        (tmp_path / ".venv/bin" / name).chmod(0o755)
    (tmp_path / "packaging/venv.sh").write_text("#!/bin/sh\necho .venv\n")
    (tmp_path / "packaging/venv.sh").chmod(0o755)
    script = shutil.copy(ROOT / "tests/run", tmp_path / "tests")

    def run(arguments="", failing="nothing"):
        environment = {"PATH": os.environ["PATH"], "FAILING": failing}
        done = subprocess.run(["bash", script, *arguments.split()], env=environment, capture_output=True, text=True)
        calls = (tmp_path / "calls").read_text().splitlines()
        return done, [call for call in calls if call.startswith("-m pytest") and "--collect-only" not in call]

    return run


@pytest.mark.parametrize(("failing", "code"), [("nothing", 0), ("pytest", 1)])
def test_the_plain_run_leaves_out_the_long_tests_and_says_so(run, failing, code):
    done, [call] = run(failing=failing)
    assert (done.returncode, "-m not long" in call, "--require-fields" in call) == (code, True, False)
    assert "tests/run --all" in done.stdout.splitlines()[-1]


@pytest.mark.parametrize("arguments", ["--all", "--all -x", "tests/core", "-k wal", "--processes", "--deep unit"])
def test_every_other_run_has_the_long_tests(run, arguments):
    done, [call, *_] = run(arguments)
    assert (done.returncode, "not long" in call) == (0, False)
    assert ("--require-fields" in call) == (arguments in ("--all", "--deep unit"))


@pytest.mark.parametrize("arguments", ["", "--all"])
@pytest.mark.parametrize("failing", ["ruff", "mypy"])
def test_a_finding_of_lint_fails_the_run(run, arguments, failing):
    done, calls = run(arguments, failing)
    assert (done.returncode, calls) == (1, [])


def test_the_unmarked_cases_of_a_function_add_up():
    def report(name, seconds, *marks):
        return pytest.TestReport(name, ("", 0, ""), dict.fromkeys(marks), "passed", None, "call", duration=seconds)

    reports = [report("short", 2), report("table[a]", 1.5), report("table[b]", 1), report("table[c]", 9, "long")]
    assert unmarked_long_tests([*reports, report("slow", 3)]) == [("slow", 3), ("table", 2.5)]
