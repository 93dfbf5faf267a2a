"""Runs the steps of machine/steps.sh on machines."""

import io
import math
import mmap
import os
import shlex
import subprocess
import tarfile
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final, TypeVar

from raftctl.commands.tls.ssh import unattended_ssh
from raftctl.deploy.state import Placement

T = TypeVar("T")
Files = Mapping[str, Path | bytes]

SCRIPTS: Final = ("common.bash", "machine.bash", "report.py", "steps.sh")
"""steps.sh comes last, so that a transfer that breaks off runs nothing."""
BEGIN: Final = b"\nraftctl-deploy: begin\n"
DONE: Final = b"\nraftctl-deploy: done\n"
BULKY: Final = ("install", "backup")
"""The steps whose files go to a disk. The others stay in memory, because they may be keys."""
GRACE_S: Final = 30.0
"""How much longer than the machine's own time limit a step may take."""


class MachineError(Exception):
    """A machine has not confirmed a step. The text says why."""


class Machines:
    """The machines, reached with one login. `timeout` is for each step."""

    def __init__(self, user: str, timeout: float) -> None:
        self._user, self._timeout = user, timeout
        self._processes: set[subprocess.Popen[bytes]] = set()
        self._is_interrupted = False

    def each(self, places: Sequence[Placement], work: Callable[[Placement], T]) -> tuple[dict[str, T], dict[str, str]]:
        """Call `work` for all machines side by side. Return the results and the failures, both by host."""
        results, failures = {}, {}
        with ThreadPoolExecutor(max(1, len(places))) as pool:
            try:
                for host, future in [(place.host, pool.submit(work, place)) for place in places]:
                    try:
                        results[host] = future.result()
                    except MachineError as error:
                        failures[host] = str(error)
            except BaseException:
                self._is_interrupted = True
                for process in list(self._processes):
                    process.kill()
                raise
        return results, failures

    def run(self, place: Placement, files: Files, *words: str) -> bytes:
        """Run a step with its arguments, and return its output. Raises MachineError."""
        with self.output_of(place, files, *words) as output:
            return output.read()

    @contextmanager
    def output_of(self, place: Placement, files: Files, *words: str) -> Iterator[IO[bytes]]:
        """Run a step, and yield its output as a file. Raises MachineError."""
        script = (
            f"d=$(mktemp -d $RAFT_ROOT{'/var/tmp' if words[0] in BULKY else '/run'}/raft-deploy.XXXXXX); "
            'trap "rm -rf $d" EXIT; trap "exit 1" HUP INT PIPE TERM; cd "$d"; tar -xmof -; '
            + shlex.join(["bash", "steps.sh", place.name, str(math.ceil(self._timeout)), *words])
        )
        scripts = {name: Path(__file__).with_name("machine") / name for name in SCRIPTS}
        with tempfile.TemporaryFile(buffering=0) as output, tempfile.TemporaryFile() as errors:
            code = self._call(unattended_ssh(place.host, self._user, script), {**files, **scripts}, output, errors)
            if code or not _trim(output):
                errors.seek(0)
                lines = errors.read().decode(errors="replace").splitlines()[-12:]
                said = "; ".join(line.strip().removeprefix("steps.sh: ") for line in lines if line.strip())
                raise MachineError(said or f"ssh exited with {code}, and the machine reported nothing")
            yield output

    def _call(self, command: list[str], files: Files, output: IO[bytes], errors: IO[bytes]) -> int:
        try:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=errors)
        except OSError as error:
            raise MachineError(f"cannot run ssh: {error.strerror}") from error
        assert process.stdin is not None, "it is a pipe"
        self._processes.add(process)
        try:
            if self._is_interrupted:
                process.kill()
            # If ssh ends early, its own message says why.
            with suppress(BrokenPipeError), process.stdin:
                _write_archive(process.stdin, files)
            return process.wait(self._timeout + GRACE_S)
        except subprocess.TimeoutExpired:
            raise MachineError(f"the step did not finish within {self._timeout:g} s") from None
        except OSError as error:
            raise MachineError(f"cannot send {error.filename}: {error.strerror}") from error
        finally:
            process.kill()
            process.wait()
            self._processes.discard(process)


def _write_archive(stream: IO[bytes], files: Files) -> None:
    with tarfile.open(fileobj=stream, mode="w|", dereference=True) as archive:
        for name, content in files.items():
            if isinstance(content, Path):
                archive.add(content, name)
            else:
                entry = tarfile.TarInfo(name)
                entry.size = len(content)
                archive.addfile(entry, io.BytesIO(content))


def _trim(output: IO[bytes]) -> bool:
    """Leave only the step's own output to be read. Return False if the step has not reported its end."""
    if not os.fstat(output.fileno()).st_size:
        return False
    with mmap.mmap(output.fileno(), 0, access=mmap.ACCESS_READ) as content:
        begin, end = content.find(BEGIN), content.rfind(DONE)
    if not 0 <= begin < end:
        return False
    output.truncate(end)
    output.seek(begin + len(BEGIN))
    return True
