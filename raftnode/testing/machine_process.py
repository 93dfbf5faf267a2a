"""Runs calls in another process for `check_machine()`. Run as a program, this module is that process."""

import contextlib
import importlib
import json
import logging
import operator
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

from raftnode.embedded.machine import Machine
from raftnode.testing.machine_replay import HOSTS, Sequence, Trace, replay


@contextlib.contextmanager
def other_process(cls: type[Machine], host: int) -> Iterator[Callable[[Sequence], Trace]]:
    """Give a function that runs a sequence in another process, which is like HOSTS[host]."""
    environment = {
        **os.environ,
        "PYTHONHASHSEED": str(host + 1),
        "TZ": HOSTS[host].zone,
        "PYTHONPATH": os.pathsep.join(sys.path),
    }
    program = [sys.executable, "-m", __name__, cls.__module__, cls.__qualname__, str(host)]
    process: Any = subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
    with process:

        def run(sequence: Sequence) -> Trace:
            with contextlib.suppress(BrokenPipeError):
                process.stdin.write(json.dumps([call.hex() for call in sequence]).encode() + b"\n")
                process.stdin.flush()
            if not (line := process.stdout.readline()):
                raise RuntimeError(
                    f"a new process could not run {cls.__module__}.{cls.__qualname__}; its error is on standard error: "
                    "move the class into a module that can be imported, or pass processes=False"
                )
            trace: Trace = json.loads(line)
            return trace

        try:
            yield run
        finally:
            process.kill()
            # The pipe is broken if the process has ended early.
            with contextlib.suppress(BrokenPipeError):
                process.stdin.close()


def _serve(module: str, name: str, host: str) -> None:
    logging.disable()
    # The machine may print.
    with open(os.dup(1), "w") as answers:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        cls = operator.attrgetter(name)(importlib.import_module(module))
        for line in sys.stdin:
            sequence = [bytes.fromhex(call) for call in json.loads(line)]
            print(json.dumps(replay(cls, sequence, HOSTS[int(host)])), file=answers, flush=True)


if __name__ == "__main__":
    _serve(*sys.argv[1:])
