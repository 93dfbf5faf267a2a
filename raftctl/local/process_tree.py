"""Runs a command so that no process that it starts outlives its time, daemons included.

    raftctl -- guard -- command -- its descendants

If the parent of a process ends, the system makes the process a child of the nearest subreaper, even after a double fork
or in a new session. The guard is that subreaper, so all processes of the command stay its descendants. It kills them
when their time is over or raftctl has ended, and so neither Ctrl-Z nor kill -9 of raftctl lets them continue. If the
guard is killed, the system kills the command, and raftctl, the next subreaper, kills the rest.
"""

import ctypes
import errno
import math
import mmap
import os
import signal
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, NoReturn, Self

from raftnode.client.locks.lease import now
from raftnode.config.paths import exists

PASSED_ON: Final = frozenset(
    {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2}
)
"""The signals that raftctl passes on to the command."""

CLOCK_POLL_S: Final = 0.25
"""The longest single wait. Waits do not count the time in which the machine is suspended, so the clock decides."""

_TRIES_MAX: Final = 5
"""How often to look for processes that are left, if none of them can be signaled."""

_DENIED_S: Final = 10.0
"""How often the guard tries again to kill processes that it may not signal."""

_WATCHED: Final = PASSED_ON | {signal.SIGCHLD}

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_NAME: Final = 15
_PR_SET_CHILD_SUBREAPER: Final = 36
_SI_KERNEL: Final = 0x80
"""The si_code of a signal that the kernel sent, for example because of Ctrl-C."""

_libc: Final = ctypes.CDLL(None, use_errno=True)


class _Shared(ctypes.Structure):
    """The memory that raftctl shares with its guard."""

    _fields_ = (
        ("kill_at", ctypes.c_double),
        ("pid", ctypes.c_int),
        ("errno", ctypes.c_int),
        ("exit_code", ctypes.c_int),
        ("was_killed", ctypes.c_bool),
        ("is_denied", ctypes.c_bool),
    )


class _Signal(ctypes.Structure):
    """The siginfo_t of a signal that has arrived."""

    _fields_ = (
        ("number", ctypes.c_int),
        ("errno", ctypes.c_int),
        ("sender", ctypes.c_int),
        ("rest", ctypes.c_int * 29),
    )


class ProcessTree:
    """A running command and all its descendants. Without `end()`, the end of the `with` block kills them.

    Use it in the main thread. Until the end of the block, signals arrive only in `wait()`. Times are from `now()`.
    """

    def __init__(self, words: Sequence[str], environment: Mapping[str, str], kill_at: float) -> None:
        """Start the command, to be killed at `kill_at`. Raises OSError if it cannot be run."""
        self.passed_on: set[int] = set()
        """The signals that were passed on, or came too late for that."""
        self._shared = _Shared.from_buffer(mmap.mmap(-1, ctypes.sizeof(_Shared)))
        self._shared.kill_at, self._shared.exit_code = kill_at, -1
        self._guard = 0
        self._guard_code: int | None = None
        self._is_ended = False
        # A shell may have started other processes before it became this one with `exec`.
        self._others = frozenset(_descendants(())) if self._reap() else frozenset()
        # The parent may have ignored SIGCHLD, and the system then keeps no exit codes.
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        self._mask = signal.pthread_sigmask(signal.SIG_BLOCK, _WATCHED)
        try:
            _prctl(_PR_SET_CHILD_SUBREAPER, 1)
            self._start_guard(words, environment)
        except BaseException:
            signal.pthread_sigmask(signal.SIG_SETMASK, self._mask)
            raise

    def _start_guard(self, words: Sequence[str], environment: Mapping[str, str]) -> None:
        """Return when the guard has started the command. Raises OSError."""
        parent = os.getpid()
        self._guard = os.fork()
        if not self._guard:
            code = 2
            try:
                _guard(parent, self._shared, lambda: _start(words, environment, self._mask))
                code = 0
            except OSError as error:
                self._shared.errno = error.errno
            finally:
                os._exit(code)
        while not self._shared.pid and self._guard_code is None:
            self._wait_for_guard()
        if not self._shared.pid and self._shared.errno:
            raise OSError(self._shared.errno, os.strerror(self._shared.errno), words[0])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if not self._is_ended:
            self.end(kill_at=now())
        # A late signal must not end this process instead of the command.
        while (got := _take_signal(PASSED_ON, 0)) is not None:
            self.passed_on.add(got.number)
        signal.pthread_sigmask(signal.SIG_SETMASK, self._mask)

    @property
    def exit_code(self) -> int | None:
        """The command's exit code, or 128 + n if signal n ended it; None: it is running."""
        if self._shared.exit_code >= 0:
            return int(self._shared.exit_code)
        return None if self._guard_code is None else 128 + signal.SIGKILL

    @property
    def was_killed(self) -> bool:
        """Whether the command still ran when its time was over."""
        return bool(self._shared.was_killed)

    @property
    def is_denied(self) -> bool:
        """Whether `end()` has left processes because this user may not signal them."""
        return bool(self._shared.is_denied)

    def extend(self, kill_at: float) -> None:
        """Set a new time at which the command is killed."""
        self._shared.kill_at = kill_at

    def wait(self, seconds: float) -> int | None:
        """Wait for the command's end, and pass signals on. Return its exit code; None: it is running.

        This may return before the time is over.
        """
        self._reap()
        if self.exit_code is None:
            got = _take_signal(_WATCHED, max(0.0, min(seconds, CLOCK_POLL_S)))
            if got is not None and got.number in PASSED_ON:
                self.passed_on.add(got.number)
                if not _also_reached(self._shared.pid, got):
                    self.pass_on(got.number)
            self._reap()
        return self.exit_code

    def pass_on(self, number: int) -> None:
        """Send a signal to the command, if it is running."""
        self.passed_on.add(number)
        if self.exit_code is None:
            _send([self._shared.pid], number)

    def end(self, kill_at: float, within_s: float = math.inf) -> bool:
        """End all processes of the command: with SIGTERM now, and with SIGKILL at `kill_at`.

        Return False if some are left: this user may not signal them, or they survive SIGKILL for `within_s` seconds.
        """
        self._shared.kill_at = kill_at
        self._reap()
        if self._guard_code is None and now() < kill_at:
            left = _descendants(self._others)
            _send(left, signal.SIGTERM)
            # A stopped process handles the signal only after it continues.
            _send(left, signal.SIGCONT)
        limit = max(kill_at, now()) + within_s
        while self._guard_code is None and not self.is_denied and now() < limit:
            self._wait_for_guard()
        self._is_ended = True
        return self.is_over()

    def is_over(self) -> bool:
        """Return whether all processes have ended. Call it after `end()`."""
        self._reap()
        if not self._guard_code:
            return self._guard_code == 0
        # The guard was killed, so its processes now belong to this one.
        self._shared.is_denied = not _kill_all(self._reap, self._others) and bool(_descendants(self._others))
        return not self.is_denied

    def survivors(self) -> list[int]:
        """Return the ids of the processes that are left, as far as /proc shows them."""
        return [pid for pid in _descendants(self._others) if pid != self._guard]

    def wait_for_survivors(self) -> int | None:
        """Wait up to CLOCK_POLL_S for the processes that `end()` has left. Return the signal that arrived, if any."""
        got = _take_signal(_WATCHED, CLOCK_POLL_S)
        if got is None or got.number not in PASSED_ON:
            return None
        self.passed_on.add(got.number)
        return int(got.number)

    def _wait_for_guard(self) -> None:
        """Wake the guard, even if it was stopped, and wait up to CLOCK_POLL_S for its SIGCHLD."""
        _send([self._guard], signal.SIGCONT)
        _take_signal({signal.SIGCHLD}, CLOCK_POLL_S)
        self._reap()

    def _reap(self) -> bool:
        """Collect the exit codes of ended children. Return whether there are other children."""
        codes, has_children = _reap()
        self._guard_code = codes.get(self._guard, self._guard_code)
        return has_children


def check_program(name: str) -> None:
    """Raise the OSError of `ProcessTree` now if there is no such program, or if it cannot be run."""
    places = [name] if "/" in name or not name else [os.path.join(path, name) for path in os.get_exec_path()]
    found = list(filter(exists if "/" in name else os.path.exists, places))
    if not any(os.path.isfile(path) and os.access(path, os.X_OK) for path in found):
        code = errno.EACCES if found else errno.ENOENT
        raise OSError(code, os.strerror(code), name)


def can_see_processes() -> bool:
    """Return whether /proc shows this process. `ProcessTree` needs that."""
    return os.path.exists("/proc/self/stat")


def _also_reached(pid: int, got: _Signal) -> bool:
    """Return whether the terminal has sent this signal to the command, too.

    Ctrl-C goes to a whole process group, but the SIGHUP of a closed terminal only to the leader of its session.
    """
    if got.sender != _SI_KERNEL or (got.number == signal.SIGHUP and os.getsid(0) == os.getpid()):
        return False
    try:
        return os.getpgid(pid) == os.getpgrp()
    except ProcessLookupError:
        return True


def _guard(parent: int, shared: _Shared, start: Callable[[], int]) -> None:
    """Start the command, and return when all its processes have ended. Raises OSError.

    If some cannot be killed, it waits for them as long as its parent lives.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)
    _prctl(_PR_SET_PDEATHSIG, signal.SIGCONT)
    pid = start()
    # Neither a signal to the process group nor killall(1) must hit raftctl and its guard together.
    os.setsid()
    _libc.prctl(_PR_SET_NAME, b"lock-guard")
    shared.pid = pid
    _send([parent], signal.SIGCHLD)

    def reap() -> bool:
        codes, has_children = _reap()
        if pid in codes and shared.exit_code < 0:
            shared.exit_code = codes[pid]
            if has_children and os.getppid() == parent:
                _send([parent], signal.SIGCHLD)
        return has_children

    while os.getppid() == parent and (wait_s := shared.kill_at - now()) > 0:
        if not reap():
            return
        _take_signal({signal.SIGCHLD, signal.SIGCONT}, min(wait_s, CLOCK_POLL_S))
    if shared.exit_code < 0:
        shared.was_killed = True
        # Kill the command first, because finding the others takes time.
        _send([pid], signal.SIGKILL)
    while not _kill_all(reap, ()) and os.getppid() == parent:
        shared.is_denied = True
        _send([parent], signal.SIGCHLD)
        _take_signal({signal.SIGCHLD, signal.SIGCONT}, _DENIED_S)


def _kill_all(reap: Callable[[], bool], without: Iterable[int]) -> bool:
    """Kill the descendants of this process, except `without`. Return whether no children are left."""
    tries = 0
    while reap():
        # A process that forks and ends while /proc is read can be missed.
        tries = 0 if _send(_descendants(without), signal.SIGKILL) else tries + 1
        if tries == _TRIES_MAX:
            return False
        _take_signal({signal.SIGCHLD}, CLOCK_POLL_S / _TRIES_MAX)
    return True


def _take_signal(numbers: Iterable[int], seconds: float) -> _Signal | None:
    """Wait for one of these blocked signals; None: the time is over, or the wait was interrupted.

    `signal.sigtimedwait()` returns a random signal if the process was stopped until after its time, as by Ctrl-Z.
    """
    wanted, got = (ctypes.c_char * 128)(), _Signal()
    for number in numbers:
        _libc.sigaddset(wanted, number)
    limit = (ctypes.c_long * 2)(int(seconds), int(seconds % 1 * 1e9))
    return got if _libc.sigtimedwait(wanted, ctypes.byref(got), limit) > 0 else None


def _reap() -> tuple[dict[int, int], bool]:
    """Return the exit codes of the children that have ended, and whether there are other children."""
    codes: dict[int, int] = {}
    try:
        while (ended := os.waitpid(-1, os.WNOHANG)) != (0, 0):
            code = os.waitstatus_to_exitcode(ended[1])
            codes[ended[0]] = code if code >= 0 else 128 - code
    except ChildProcessError:
        return codes, False
    return codes, True


def _descendants(without: Iterable[int]) -> list[int]:
    """Return the descendants of this process that have not ended, except `without` and their descendants."""
    children: dict[int, list[int]] = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        # "812 (name) S 1 ...": the state, the parent, and later the number of threads. The name may contain anything.
        fields = _read(f"/proc/{name}/stat").rpartition(b")")[2].split()
        # A process whose first thread has ended looks like a zombie.
        if fields and (fields[0] not in (b"Z", b"X") or int(fields[17]) > 1):
            children.setdefault(int(fields[1]), []).append(int(name))
    family = [int(os.readlink("/proc/self"))]
    # /proc may be that of an outer namespace, in which the processes have other ids.
    depth = len(_ids(family[0])) - 1
    found = []
    for parent in family:
        for child in children.get(parent, ()):
            ids = _ids(child)[depth:] if depth > 0 else [child]
            if ids and ids[0] not in without:
                family.append(child)
                found.append(ids[0])
    return found


def _ids(listed: int) -> list[int]:
    """Return the ids of a process in its namespaces, beginning with that of /proc."""
    line = _read(f"/proc/{listed}/status").partition(b"\nNSpid:")[2].partition(b"\n")[0]
    return list(map(int, line.split()))


def _read(path: str) -> bytes:
    """Return a file of /proc; nothing if its process has ended, or is hidden from this user."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read()
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return b""


def _send(processes: Iterable[int], number: int) -> bool:
    """Signal these processes. Return whether any of them got the signal."""
    is_sent = False
    # The id 0 would mean the whole process group.
    for pid in filter(None, processes):
        try:
            os.kill(pid, number)
        except ProcessLookupError, PermissionError:
            continue
        is_sent = True
    return is_sent


def _start(words: Sequence[str], environment: Mapping[str, str], mask: Iterable[int]) -> int:
    """Start a program with this signal mask, and return its process id. Raises OSError."""
    failure, report = os.pipe()
    parent = os.getpid()
    pid = os.fork()
    if not pid:
        try:
            _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
            if os.getppid() == parent:
                _become(words, environment, mask)
        except OSError as error:
            os.write(report, str(error.errno).encode())
        finally:
            os._exit(1)
    os.close(report)
    with open(failure, "rb") as file:
        # The system closes the other end when the program runs.
        code = file.read()
    if code:
        os.waitpid(pid, 0)
        raise OSError(int(code), os.strerror(int(code)), words[0])
    return pid


def _become(words: Sequence[str], environment: Mapping[str, str], mask: Iterable[int]) -> NoReturn:
    """Replace this process by a program, with the signals as they were when raftctl started. Raises OSError."""
    # Python ignores these.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
    for number in PASSED_ON:
        if callable(signal.getsignal(number)):
            # The signal may arrive before the program runs.
            signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    try:
        os.execvpe(words[0], list(words), environment)
    except OSError as error:
        if error.errno != errno.ENOEXEC:
            raise
        # A script without "#!" is run by the shell, as env(1) does.
        os.execve("/bin/sh", ["/bin/sh", error.filename, *words[1:]], environment)


def _prctl(option: int, value: int) -> None:
    """Call prctl(2). Raises OSError."""
    if _libc.prctl(option, ctypes.c_ulong(value), *[ctypes.c_ulong(0)] * 3):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
