"""Runs the steps of machine/steps.sh on machines."""

import math
import mmap
import os
import shlex
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final, TypeVar

from raftctl.deploy.state import Placement
from raftctl.remote.ssh import Files, MachineError, Ssh
from raftctl.remote.tls_files import extract

T = TypeVar("T")

SCRIPTS: Final = ("common.bash", "machine.bash", "report.py", "steps.sh")
"""steps.sh comes last, so that a transfer that breaks off runs nothing."""
BEGIN: Final = b"\nraftctl-deploy: begin\n"
DONE: Final = b"\nraftctl-deploy: done\n"
BULKY: Final = ("install", "backup")
"""The steps whose files go to a disk. The others stay in memory, because they may be keys."""
GRACE_S: Final = 30.0
"""How much longer than the machine's own time limit a step may take."""


class Machines:
    """The machines, reached with one login. `timeout` is for each step."""

    def __init__(self, user: str, timeout: float) -> None:
        self._ssh, self._timeout = Ssh(user, timeout + GRACE_S), timeout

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
                self._ssh.interrupt()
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
        with tempfile.TemporaryFile(buffering=0) as output:
            self._ssh.run(place.host, script, {**files, "put-tls.sh": extract("").encode(), **scripts}, output)
            if not _trim(output):
                raise MachineError("the machine reported nothing")
            yield output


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
