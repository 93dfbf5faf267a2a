"""Runs a script as root on a machine, for a login with sudo. Its files arrive as a tar archive on standard input."""

import io
import os
import re
import select
import signal
import subprocess
import tarfile
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final

from raftctl.cluster.patience import Patience
from raftctl.output.text import format_bytes
from raftnode.cli_common.text import quote, quote_path
from raftnode.client.deadline import Deadline

Files = Mapping[str, Path | bytes]

DOWNLOAD_POLL_S: Final = 0.2
LOGINS_MAX: Final = 8
"""By default, the sshd of a jump host drops logins if ten are under way."""
SSH_FAILED: Final = 255
"""The exit code of ssh for a failed login, and for a broken connection."""
LOGGED_IN: Final = "raftctl-login: accepted"
"""A script prints this line to standard error first, if its caller must tell those two apart."""


class MachineError(Exception):
    """A machine has not confirmed its work. The text says why.

    `is_login_failure` means that the machine is off, out of reach, or refuses ssh.
    """

    def __init__(self, reason: str, exit_code: int | None = None, *, is_login_failure: bool = False) -> None:
        super().__init__(reason)
        self.exit_code, self.is_login_failure = exit_code, is_login_failure


class Ssh:
    """One login. Threads may share it. The methods raise MachineError."""

    def __init__(self, user: str, timeout: float) -> None:
        self._user, self._timeout = user, timeout
        self._processes: set[subprocess.Popen[bytes]] = set()
        self._is_interrupted = False

    def run(self, host: str, script: str, files: Files, output: IO[bytes] | int = subprocess.DEVNULL) -> None:
        """Run a script to its end."""
        with self.started(host, script, output) as call:
            call.send(files)
            call.wait(self._timeout)

    def download(self, host: str, script: str, files: Files, output: IO[bytes], *, is_fixed: bool) -> None:
        """Run a script that fills a file. Unless the limit `is_fixed`, it counts from the last byte that arrived."""
        with self.started(host, script, output) as call:
            call.send(files)
            patience = Patience(self._timeout, is_fixed=is_fixed)
            while not call.ends_within(DOWNLOAD_POLL_S):
                size = os.fstat(output.fileno()).st_size
                patience.observe("bytes", size)
                if not patience.passed:
                    continue
                if is_fixed:
                    raise MachineError(f"it did not finish in time: --timeout ended it after {format_bytes(size)}")
                raise MachineError(f"the download stalled for {self._timeout:g} s after {format_bytes(size)}")
            call.wait(0)

    @contextmanager
    def started(
        self, host: str, script: str, output: IO[bytes] | int, options: Sequence[str] = ()
    ) -> Iterator[SshCall]:
        """Start a script, and end its connection after the block."""
        command = unattended_ssh(host, self._user, script, options)
        with tempfile.TemporaryFile() as errors:
            try:
                process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=errors)
            except OSError as error:
                raise MachineError(f"cannot run ssh: {error.strerror}") from error
            self._processes.add(process)
            call = SshCall(process, errors)
            try:
                if self._is_interrupted:
                    process.kill()
                yield call
            except KeyboardInterrupt:
                _end_jump(process)
                raise
            finally:
                process.kill()
                with suppress(BrokenPipeError):
                    call.input.close()
                if process.stdout:
                    process.stdout.close()
                process.wait()
                self._processes.discard(process)

    def map[T, R](self, work: Callable[[T], R], items: Sequence[T]) -> list[R]:
        """Call `work` for the items side by side. An exception, such as that of Ctrl-C, ends all connections."""
        with ThreadPoolExecutor(LOGINS_MAX) as pool:
            try:
                return list(pool.map(work, items))
            except BaseException:
                self.interrupt()
                raise

    def interrupt(self) -> None:
        """End all connections, including those that other threads are about to open."""
        self._is_interrupted = True
        for process in list(self._processes):
            _end_jump(process)
            process.kill()


def _end_jump(process: subprocess.Popen[bytes]) -> None:
    """End the second ssh of a ProxyJump. While it connects to a silent machine, it does not end with the first one."""
    if process.poll() is not None:
        return
    # Either process may have just ended.
    with suppress(FileNotFoundError, ProcessLookupError):
        for child in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split():
            if Path(f"/proc/{child}/comm").read_bytes() == b"ssh\n":
                os.kill(int(child), signal.SIGKILL)


class SshCall:
    """A script that has been started."""

    def __init__(self, process: subprocess.Popen[bytes], errors: IO[bytes]) -> None:
        assert process.stdin is not None, "it is a pipe"
        self.process, self.input, self._errors = process, process.stdin, errors

    def send(self, files: Files) -> None:
        """Send the script's whole input. This has no time limit, because ssh detects a dead connection."""
        # If ssh ends early, its own message says why.
        with suppress(BrokenPipeError), self.input:
            write_archive(self.input, files)

    def exchange(self, data: bytes, end: bytes, timeout: float) -> bytes:
        """Send data, and return the output before `end`. The script may keep running. Raises MachineError."""
        assert self.process.stdout is not None, "it was started with a pipe"
        with suppress(BrokenPipeError):
            self.input.write(data)
            self.input.flush()
        deadline, output = Deadline(timeout), b""
        while end not in output:
            is_ready = select.select([self.process.stdout], [], [], deadline.remaining())[0]
            if not (is_ready and (more := os.read(self.process.stdout.fileno(), 1 << 16))):
                self.wait(deadline.remaining())
                raise MachineError("the machine reported nothing")
            output += more
        return output.partition(end)[0]

    def messages(self) -> str:
        """Return the standard error so far. This leaves the file's position alone, because ssh writes there."""
        descriptor = self._errors.fileno()
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def ends_within(self, seconds: float) -> bool:
        try:
            self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            return False
        return True

    def wait(self, timeout: float) -> None:
        """Wait for its end. Raises MachineError unless it succeeds."""
        if not self.ends_within(timeout):
            raise MachineError("it did not finish in time")
        if code := self.process.returncode:
            messages = self.messages()
            lines = messages.replace(f"{LOGGED_IN}\n", "").splitlines()[-12:]
            said = "; ".join(line.strip().removeprefix("steps.sh: ") for line in lines if line.strip())
            reason = said or f"ssh exited with {code}, and the machine reported nothing"
            raise MachineError(reason, code, is_login_failure=code == SSH_FAILED and LOGGED_IN not in messages)


def write_archive(stream: IO[bytes], files: Files) -> None:
    """Write files as a tar archive. Those that are given as bytes are private. Raises MachineError."""
    with tarfile.open(fileobj=stream, mode="w|", dereference=True) as archive:
        for name, content in files.items():
            if isinstance(content, bytes):
                entry = tarfile.TarInfo(name)
                entry.size, entry.mode = len(content), 0o600
                archive.addfile(entry, io.BytesIO(content))
                continue
            try:
                archive.add(content, name)
            except BrokenPipeError:
                raise
            except OSError as error:
                raise MachineError(f"cannot send {content}: {error.strerror}") from error


def as_root(host: str, user: str, script: str) -> str:
    """Return the command with which a person runs a script as root on a host."""
    sudo = "" if user == "root" else "sudo "
    login = f" -l {quote(user)}" if user else ""
    remote = f"{sudo}sh -ec {_quote_for_login(script)}"
    # Double quotes are easier to read than nested single quotes.
    word = f'"{remote}"' if remote.isprintable() and set(remote).isdisjoint('"$`\\!') else quote(remote)
    return f"ssh{login} {quote_path(host.strip('[]'))} {word}"


def unattended_ssh(host: str, user: str, script: str, more_options: Sequence[str] = ()) -> list[str]:
    """Return the arguments that run one line of sh as root on a host, and fail instead of prompting."""
    options = ["-oBatchMode=yes", "-oConnectTimeout=10", "-oServerAliveInterval=15", *(["-l", user] if user else [])]
    become_root = 'exec $([ "$(id -u)" = 0 ] || echo sudo -n) sh -ec "$0"'
    if host.startswith(("-", "[-")):
        options.append("--")
    return ["ssh", "-T", *more_options, *options, host.strip("[]"), f"sh -c '{become_root}' {_quote_for_login(script)}"]


def _quote_for_login(line: str) -> str:
    """Quote a word for any login shell. Within single quotes, csh still expands ! and fish still reads backslashes."""
    return "'" + re.sub(r"['!\\]", r"'\\\g<0>'", line) + "'"
