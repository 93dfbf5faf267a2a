"""Runs parts of a test in threads or in another process."""

import os
import signal
import subprocess
import sys
import textwrap
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import raftnode
from tests.support.fake_node import FakeCluster


def in_threads(*works: Callable[[], Any]) -> list[Any]:
    """Run functions at the same time, and return their results or exceptions."""
    results: dict[int, Any] = {}

    def do(number: int, work: Callable[[], Any]) -> None:
        try:
            results[number] = work()
        except Exception as error:
            results[number] = error

    threads = [threading.Thread(target=do, args=(number, work)) for number, work in enumerate(works)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return [results[number] for number in range(len(works))]


def run_program(nodes: FakeCluster, program: str) -> list[str]:
    """Run a program in a process of its own, with the nodes' addresses as `endpoints`. Return the lines it prints.

    A process that plays nodes has threads, and must not fork.
    """
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", textwrap.dedent(program)],
        env=os.environ | {"PYTHONPATH": str(Path(raftnode.__file__).parents[1]), "ENDPOINTS": nodes.endpoints},
        capture_output=True,
        text=True,
    )
    assert done.stderr == "", done.stderr
    return done.stdout.splitlines()


@contextmanager
def started(
    words: Sequence[object], environment: dict[str, str], directory: Path | None = None
) -> Iterator[subprocess.Popen[str]]:
    """Start a program without a terminal, and with only these variables. Its process group is killed at the end."""
    with subprocess.Popen(
        list(map(str, words)),
        cwd=directory,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
