"""Which mutants are drawn, which tests each gets, and what counts as caught."""

import os
import shutil
import signal
import subprocess
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from types import FunctionType

import pytest

from raftctl.launcher import processes
from raftnode.cli_common.errors import CommandError
from tests.support import mutation
from tests.support.mutants import Mutant, mutants, mutated
from tests.support.mutation import Exit, Reach, Verdict, is_enough, mutants_of, verdict_of
from tests.support.mutation_changes import changed_lines
from tests.support.mutation_mirror import Distance, distance, mirroring_tests
from tests.support.mutation_processes import OWNER, confine, end_processes
from tests.support.mutation_targets import EVERYTHING, TARGETS, files

BOOT, PKI = "raftnode/daemon/boot/member.py", "raftctl/pki/rotation.py"


@pytest.mark.parametrize(
    ("expression", "shorter"),
    [
        ("a and b", ["a", "b"]),
        ("a or b or c", ["a or b", "a or c", "b or c"]),
        ("a or (b and c)", ["a", "b and c", "a or b", "a or c"]),
        ("[x for x in (a, b) if x and c]", ["[x for x in (a, b) if x]", "[x for x in (a, b) if c]"]),
    ],
)
def test_each_operand_is_dropped_in_turn(tmp_path: Path, expression: str, shorter: list[str]) -> None:
    """What remains keeps its value, also if that is not a boolean."""

    def results(function):
        return [function(*values) for values in product((None, "a"), (0, "b"), ("", "c"))]

    module = tmp_path / "module.py"
    module.write_text(f"def function(a, b, c):\n    return {expression}\n")
    found = [results(FunctionType(mutated(mutant), {})) for mutant in mutants(str(module))]
    assert [text for text in shorter if results(eval(f"lambda a, b, c: {text}")) not in found] == []


def test_every_mutant_of_a_method_fits_its_closure(tmp_path: Path) -> None:
    """Otherwise it cannot replace the method's code, and the run ends."""
    module = tmp_path / "module.py"
    module.write_text("class Child:\n    def method(self, a):\n        return a and super().method()\n")
    assert {mutated(mutant).co_freevars for mutant in mutants(str(module))} == {("__class__",)}


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_changed_lines_are_those_that_are_new_since_the_commit(tmp_path: Path) -> None:
    """A renamed file and a deleted line add none. Uncommitted lines and untracked files count."""

    def git(line: str) -> None:
        command = ["git", "-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false"]
        subprocess.run([*command, *line.split()], cwd=tmp_path, check=True, capture_output=True)

    def write(name: str, lines: str) -> None:
        (tmp_path / name).write_text("".join(f"{line}\n" for line in lines))

    git("init")
    for name, lines in {"edited.py": "abcdef", "old.py": "ghij", "deleted.py": "k", "page.md": "l"}.items():
        write(name, lines)
    git("add .")
    git("commit -m first")
    write("edited.py", "aXYbdef")
    write("page.md", "m")
    git("mv old.py renamed.py")
    git("rm deleted.py")
    git("commit -am second")
    write("edited.py", "aXYbdeZ")
    write("untracked.py", "no")
    edited = {("edited.py", number) for number in (2, 3, 7)}
    assert changed_lines("HEAD~", tmp_path) == edited | {("untracked.py", 1), ("untracked.py", 2)}
    with pytest.raises(subprocess.CalledProcessError):
        changed_lines("nope", tmp_path)


def test_only_changed_lines_of_the_programs_are_mutated(monkeypatch: pytest.MonkeyPatch) -> None:
    wanted = {(path, next(mutants(path)).line) for path in (BOOT, PKI)}
    helper = "tests/support/parts.py"
    monkeypatch.setattr(mutation, "changed_lines", lambda _: wanted | {(helper, next(mutants(helper)).line)})
    assert {(mutant.function[0], mutant.line) for mutant in mutants_of(EVERYTHING, "", "HEAD")} == wanted


@pytest.mark.parametrize(
    ("module", "test", "expected"),
    [
        (BOOT, "daemon/boot/test_member.py", Distance.NAMESAKE),
        (BOOT, "daemon/boot/test_decision.py", Distance.SAME_FOLDER),
        (BOOT, "simulation/test_boot.py", Distance.SAME_SUBJECT),
        (BOOT, "raftctl/members/test_member.py", Distance.UNRELATED),
        (BOOT, "test_bootstrap_processes.py", Distance.UNRELATED),
        (PKI, "raftctl/pki/test_tls_commands.py", Distance.SAME_FOLDER),
        ("raftnode/provisioning/format.py", "provisioning/test_format.py", Distance.NAMESAKE),
        ("raftnode/replica/membership/write_gate.py", "replica/test_stamps.py", Distance.SAME_FOLDER),
        ("raftnode/replica/membership/write_gate.py", "replica/requests/test_pending.py", Distance.FAR),
        ("raftnode/storage/address_overrides.py", "replica/test_stamps.py", Distance.FAR),
        ("raftnode/metrics.py", "test_metrics.py", Distance.NAMESAKE),
        ("raftnode/metrics.py", "test_error_codes.py", Distance.UNRELATED),
        ("raftctl/deploy/founding.py", "deployment/test_plan.py", Distance.SAME_SUBJECT),
        ("raftctl/commands/doctor.py", "raftctl/diagnosis/test_doctor.py", Distance.NAMESAKE),
        ("raftctl/commands/member/join.py", "raftctl/members/test_plan.py", Distance.SAME_SUBJECT),
    ],
)
def test_the_distance_follows_from_names_and_imports(module: str, test: str, expected: Distance) -> None:
    assert distance(module, f"tests/{test}") is expected


@pytest.mark.long
def test_the_modules_take_turns_and_real_processes_follow_the_near_files() -> None:
    found = mirroring_tests([BOOT, "raftnode/provisioning/format.py"])
    assert found[0].startswith("tests/daemon/boot/test_member")
    assert found[1].startswith("tests/provisioning/test_format")
    assert found.index("tests/simulation/test_boot.py") < found.index("tests/provisioning/test_boot_lines_processes.py")
    assert "tests/simulation/test_planted_boot.py" not in found


@pytest.mark.long
@pytest.mark.parametrize("name", TARGETS)
def test_each_target_has_modules_and_tests(name: str) -> None:
    target = TARGETS[name]
    assert all(files([pattern]) for pattern in (*target.modules, *target.quick_tests))
    assert target.test_files() or mirroring_tests(files(target.modules))


def test_a_mutant_gets_its_nearest_tests_first_and_each_group_gets_time() -> None:
    tests = [
        ("provisioning/test_boot_lines_processes.py", 0.1),
        ("config/test_settings.py", 0.1),
        ("simulation/test_boot.py", 60),
        ("simulation/test_boot.py", 1),
        ("daemon/boot/test_decision.py", 16),
        ("daemon/boot/test_decision.py", 15),
        ("daemon/boot/test_decision.py", 1),
        ("daemon/boot/test_member.py", 5),
    ]
    mutant, reach = Mutant((BOOT, ("function", 1)), 0, 1, "", ""), Reach(tests_min=1)
    for number, (path, seconds) in enumerate(tests):
        reach.paths[number], reach.seconds[number] = f"tests/{path}", seconds
    reach.tests[mutant] = list(reach.paths)
    assert reach.tests_of(mutant) == [7, 6, 5, 3, 2, 1, 0]


def test_a_mutant_has_not_survived_if_time_was_too_short_for_a_near_file() -> None:
    reach = Reach(unfinished=["tests/simulation/test_boot.py", "tests/raftctl/pki/test_tls_matrix_processes.py"])
    assert [reach.lacks_tests_of(next(mutants(path))) for path in (BOOT, PKI)] == [True, False]


@pytest.mark.parametrize("code", [Exit.TIMED_OUT, 1, -signal.SIGKILL], ids=["timeout", "faulthandler", "killed"])
def test_a_process_that_hangs_or_dies_does_not_catch_its_mutant(code: int) -> None:
    assert verdict_of(code) is Verdict.UNDECIDED


def test_undecided_mutants_count_neither_way_and_unfinished_ones_against_the_run() -> None:
    assert is_enough([Verdict.CAUGHT, Verdict.UNDECIDED])
    assert not is_enough([Verdict.UNDECIDED])
    assert not is_enough([Verdict.CAUGHT, Verdict.UNFINISHED])
    assert not is_enough([Verdict.CAUGHT, Verdict.SURVIVED])


@contextmanager
def orphan():
    """Yield the id and the pipes of a process whose parent has ended. It ends when its input is closed."""
    line = "exec 3<&0; sh -c 'echo $$; exec cat' <&3 &"
    with subprocess.Popen(line, shell=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as shell:
        pid = int(shell.stdout.readline())
        shell.stdin.write(b".")
        assert (shell.stdout.read(1), shell.wait()) == (b".", 0)
        yield pid, shell


def test_a_mutant_signals_only_its_own_processes_and_leaves_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # `confine()` changes these for good.
    monkeypatch.setenv(OWNER, "another mutant")
    monkeypatch.setattr(os, "kill", os.kill)
    monkeypatch.setattr(signal, "pidfd_send_signal", getattr(signal, "pidfd_send_signal", None), raising=False)
    with orphan() as (other, others_pipes):
        confine(str(tmp_path))
        monkeypatch.setattr(processes, "locked_by", int)
        with pytest.raises(CommandError):
            processes.send_signal(str(other), signal.SIGKILL)
        with pytest.raises(PermissionError):
            os.kill(other, signal.SIGKILL)
        with orphan() as (own, own_pipes):
            processes.send_signal(str(own), signal.SIGCONT)
            os.kill(os.getpid(), signal.SIGCONT)
            end_processes(str(tmp_path))
            assert own_pipes.stdout.read() == b""
        assert others_pipes.communicate(b"alive")[0] == b"alive"
