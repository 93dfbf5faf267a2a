"""Commands that run under a lock: nothing that they start outlives them."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from subprocess import PIPE

import pytest

from raftctl.local import process_tree
from tests.raftctl.locks.support import tree_runner
from tests.support.terminal import WITH_TERMINAL, Terminal

DAEMON = """
import os, signal, sys, time
ready, tell = os.pipe()
if os.fork():
    os.read(ready, 1)
    sys.exit(3)
os.setsid()
if os.fork():
    os._exit(0)
signal.signal(signal.SIGTERM, getattr(signal, sys.argv[1]))
print("a daemon", flush=True)
os.write(tell, b".")
time.sleep(60)
"""
"""Ends with exit code 3, and leaves a daemon behind, which handles SIGTERM in the given way."""


@contextmanager
def started(grace: float, *words: str, shell: str = 'exec "$@"') -> Iterator[subprocess.Popen[str]]:
    """Start a command, with a shell that runs this first. The output ends with the last process that inherits it."""
    with subprocess.Popen(
        ["sh", "-c", shell, "sh", *tree_runner(), str(grace), *words],
        stdout=PIPE,
        stderr=PIPE,
        text=True,
        process_group=0,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def ended(grace: float, *words: str, shell: str = 'exec "$@"') -> tuple[int, str, str]:
    """Run a command to its end; return its exit code, output and errors."""
    with started(grace, *words, shell=shell) as process:
        out, err = process.communicate(timeout=50)
    return process.returncode, out, err


def python(program: str, *arguments: str) -> Sequence[str]:
    return sys.executable, "-c", program, *arguments


def test_the_exit_code_is_that_of_the_command() -> None:
    assert ended(0, "sh", "-c", "echo hello; exit 7") == (7, "hello\nthe end\n", "")


def test_a_signal_that_ends_the_command_becomes_an_exit_code() -> None:
    assert ended(0, "sh", "-c", "kill -KILL $$")[0] == 128 + signal.SIGKILL


@pytest.mark.parametrize(("words", "error"), [(["/no/such"], "FileNotFoundError"), (["/dev/null"], "PermissionError")])
def test_a_command_that_cannot_be_run_is_an_error(words: list[str], error: str) -> None:
    code, out, err = ended(0, *words)
    assert (code, out) == (1, "")
    assert err.startswith(error)
    assert words[0] in err


def test_a_script_without_an_interpreter_is_run_by_the_shell(tmp_path: object) -> None:
    """env(1) and timeout(1) do that too."""
    script = f"{tmp_path}/script"
    with open(script, "w") as file:
        file.write('echo "got $1"\n')
    os.chmod(script, 0o755)
    assert ended(0, script, "this")[1] == "got this\nthe end\n"


@pytest.mark.parametrize("grace", [0, 30])
def test_a_daemon_ends_before_its_lock(grace: float) -> None:
    """Neither a double fork nor a new session helps it to escape. SIGTERM ends it long before the grace period."""
    assert ended(grace, *python(DAEMON, "SIG_DFL")) == (3, "a daemon\nthe end\n", "")


def test_a_daemon_that_ignores_sigterm_is_killed_after_the_grace_period() -> None:
    assert ended(0.3, *python(DAEMON, "SIG_IGN")) == (3, "a daemon\nthe end\n", "")


def test_a_stopped_process_ends_too() -> None:
    assert ended(30, "sh", "-c", "sleep 60 & kill -STOP $!; exit 4") == (4, "the end\n", "")


@pytest.mark.parametrize("victim", ["raftctl", "its process group", "its guard"])
def test_after_kill_9_no_process_is_left(victim: str) -> None:
    """A cron job is a script, whose children do the work. Nothing else would end them."""
    with started(0, "sh", "-c", "setsid sh -c 'echo $0; exec sleep 100' $PPID & wait") as process:
        assert process.stdout is not None
        guard = int(process.stdout.readline())
        while os.getsid(guard) != guard:
            assert process.poll() is None
        os.kill({"raftctl": process.pid, "its process group": -process.pid, "its guard": guard}[victim], signal.SIGKILL)
        # The output ends with the last process.
        assert process.communicate(timeout=50) == ("the end\n" if victim == "its guard" else "", "")
    assert process.returncode in (-signal.SIGKILL, 128 + signal.SIGKILL)


HEADLESS = """
import ctypes, os, threading, time
if os.fork():
    time.sleep(100)
def work():
    while open(f"/proc/{os.getpid()}/stat").read().rpartition(")")[2].split()[0] != "Z":
        pass
    print("works", flush=True)
    os.kill(os.getppid(), 15)
    time.sleep(100)
threading.Thread(target=work).start()
ctypes.CDLL(None).pthread_exit(0)
"""
"""Leaves a process behind whose first thread has ended."""


def test_a_process_that_looks_like_a_zombie_ends_too() -> None:
    assert ended(30, *python(HEADLESS)) == (128 + signal.SIGTERM, "works\nthe end\n", "")


def test_the_search_in_an_outer_namespace_skips_an_ended_process_and_a_spared_one(monkeypatch) -> None:
    """The first ends between two reads of /proc. If the search failed there, the last would outlive the lock."""
    says_its_id = "read -r pid _ </proc/self/stat; echo $pid; exec cat"
    with ExitStack() as stack:
        children = (subprocess.Popen(says_its_id, shell=True, stdin=PIPE, stdout=PIPE) for _ in range(3))
        gone, spared, last = (int(stack.enter_context(child).stdout.readline()) for child in children)
        monkeypatch.setattr(process_tree, "_ids", lambda pid: [] if pid == gone else [pid, -pid])
        assert {-gone, -spared, -last}.intersection(process_tree._descendants([-spared])) == {-last}


def test_processes_are_found_in_the_proc_of_an_outer_namespace() -> None:
    """They have other ids there. The daemon shows that it got SIGTERM, and did not just end with its namespace."""
    inside = "unshare --pid --fork --kill-child --map-root-user"
    if subprocess.run(f"{inside} true", shell=True, capture_output=True, timeout=60).returncode != 0:
        pytest.skip("no namespace for processes can be made here")
    daemon = "trap 'echo cleaned; exit' TERM; kill $PPID; while :; do sleep 0.05; done 2>/dev/null"
    _, out, _ = ended(30, "sh", "-c", 'sh -c "$0" & wait', daemon, shell=f'exec {inside} "$@"')
    assert out == "cleaned\nthe end\n"


@pytest.mark.parametrize("name", ["TERM", "INT", "HUP", "QUIT", "USR1", "USR2"])
def test_a_signal_is_passed_on(name: str) -> None:
    """The command decides what it does."""
    script = f"trap 'echo got {name}; exit 5' {name}; echo ready; while :; do sleep 0.05; done"
    with started(30, "sh", "-c", script) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        process.send_signal(getattr(signal, f"SIG{name}"))
        assert process.communicate(timeout=50) == (f"got {name}\nthe end\n", "")
    assert process.returncode == 5


def test_a_pause_is_no_signal() -> None:
    """After Ctrl-Z and fg, Python's sigtimedwait() returned uninitialized memory, which could be SIGHUP."""
    program = "import sys; from raftctl.local.process_tree import _take_signal as take; print(flush=True); "
    with subprocess.Popen(python(f"{program}sys.exit(take([], 0.5) is not None)"), stdout=PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        for number, seconds in ((signal.SIGSTOP, 0.1), (signal.SIGCONT, 0.5)):
            time.sleep(seconds)
            process.send_signal(number)
    assert process.returncode == 0


COUNTER = """
import signal
both = {signal.SIGINT, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, both)
print("ready", flush=True)
count = 0
while signal.sigwait(both) == signal.SIGINT:
    count += 1
    print("interrupted", flush=True)
raise SystemExit(10 + count)
"""
"""Counts SIGINT until SIGTERM comes. Its exit code is 10 more."""


def test_control_c_arrives_once() -> None:
    """The terminal sends it to the command, too. Many programs end at once at the second one."""
    with Terminal("0", *python(COUNTER), program=tree_runner()) as terminal:
        terminal.wait_for("ready")
        # Another signal would not count if it came while the first one waits, so the command gets that first.
        terminal.process.send_signal(signal.SIGSTOP)
        terminal.type("\x03")
        terminal.wait_for("interrupted")
        terminal.process.send_signal(signal.SIGTERM)
        terminal.process.send_signal(signal.SIGCONT)
        assert terminal.end() == 11


def test_control_c_reaches_a_command_in_another_process_group() -> None:
    """timeout(1) makes such a group."""
    with Terminal("0", *python(f"import os; os.setpgrp(){COUNTER}"), program=tree_runner()) as terminal:
        terminal.wait_for("ready")
        terminal.type("\x03")
        terminal.wait_for("interrupted")


def test_a_closed_terminal_hangs_up_on_the_command() -> None:
    """With `ssh -t HOST raftctl lock ...`, only raftctl gets that signal. The lock would be held for ever."""
    master, slave = os.openpty()
    words = [*python(WITH_TERMINAL), *tree_runner(), "0", "sh", "-c", "echo ready; exec sleep 100"]
    with subprocess.Popen(words, stdin=slave, stdout=PIPE, start_new_session=True) as process:
        os.close(slave)
        assert process.stdout is not None
        process.stdout.readline()
        os.close(master)
        try:
            assert process.wait(50) == 128 + signal.SIGHUP
        finally:
            process.kill()


def test_the_signals_of_the_command_are_as_they_were() -> None:
    """Python ignores SIGPIPE, and the runner blocks what it passes on. What nohup(1) ignores stays ignored."""
    fields = "grep -E '^Sig(Blk|Ign)' /proc/self/status"
    plain = subprocess.run(["sh", "-c", fields], capture_output=True, text=True, check=True).stdout
    assert ended(0, "sh", "-c", fields)[1] == f"{plain}the end\n"
    ignored = ended(0, "grep", "^SigIgn", "/proc/self/status", shell="trap '' HUP INT; exec \"$@\"")[1].split()[1]
    # Python starts pytest's workers with posix_spawn(), after which they ignore a signal of the C library.
    inherited = int(plain.split()[-1], 16)
    assert int(ignored, 16) == inherited | 1 << (signal.SIGHUP - 1) | 1 << (signal.SIGINT - 1)


def test_exit_codes_are_kept_if_the_parent_ignores_sigchld() -> None:
    """The system then keeps no exit codes. A shell cannot ignore it, so Python does."""
    ignoring = (
        "import os, signal, sys; signal.signal(signal.SIGCHLD, signal.SIG_IGN); os.execv(sys.argv[1], sys.argv[1:])"
    )
    assert ended(0, "sh", "-c", "exit 6", shell=f'exec {sys.executable} -c "{ignoring}" "$@"')[0] == 6


def test_processes_of_the_shell_before_are_left_alone() -> None:
    """After `sidecar & exec raftctl lock ...`, the sidecar is a child of raftctl, but not of its command."""
    sidecar = 'sleep 60 >/dev/null 2>&1 & echo $!; exec "$@"'
    code, out, _ = ended(30, "sh", "-c", "sleep 60 & exit 2", shell=sidecar)
    pid, end = out.splitlines()
    assert (code, end) == (2, "the end")
    os.kill(int(pid), signal.SIGKILL)
