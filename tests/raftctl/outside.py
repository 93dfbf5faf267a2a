"""An operator outside a cluster's network, whose raftctl reaches the nodes only through forwarded ports.

As a program, this is raftctl without a route to the addresses in its first argument.
"""

import contextlib
import json
import shlex
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from subprocess import Popen
from typing import Any

import pytest

from raftctl.cli import registry
from raftctl.main import main
from raftnode.client.deadline import Deadline
from raftnode.testing.nodes import READY_SECONDS
from tests.raftctl.conftest import Cli, Outcome
from tests.support.forks.client import start_module
from tests.support.forwarded import ForwardedCluster, refusing


class Stream:
    """A command that runs until it is interrupted. `file` has its standard output and error."""

    def __init__(self, process: Popen[bytes], file: Path) -> None:
        self.process = process
        self.file = file

    def wait_for(self, is_wanted: Callable[[Any], object]) -> Any:
        """Return the first JSON line that `is_wanted`, as soon as the command prints it."""
        deadline = Deadline(READY_SECONDS)
        while True:
            has_ended = self.process.poll() is not None
            text = self.file.read_text()
            for line in text.splitlines(keepends=True):
                if line.startswith("{") and line.endswith("\n") and "raftctl.error" not in line:
                    record = json.loads(line)
                    if is_wanted(record):
                        return record
            assert not has_ended, text
            assert deadline.pause(), text


class Operator:
    """Runs commands against `cluster`, in the directory `path`."""

    def __init__(self, cluster: ForwardedCluster, cli: Cli, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.cluster = cluster
        self.path = path
        self.commands: set[str] = set()
        """The commands that were run, by their names in the table of commands."""
        self._cli = cli
        self._monkeypatch = monkeypatch
        self._streams = 0
        monkeypatch.chdir(path)
        if cluster.credentials is not None:
            monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(cluster.credentials))
        self.leader = cluster.wait_leader()
        self.follower, self.other = (name for name in cluster.names if name != self.leader)
        # The leader comes last, so the first endpoint redirects to a member address.
        self.use(cluster.ports(self.follower, self.other, self.leader))

    def use(self, endpoints: str) -> None:
        """Give the later commands these endpoints."""
        self._monkeypatch.setenv("RAFTCTL_ENDPOINTS", endpoints)

    def attempt(self, line: str) -> Outcome:
        """Run a command, which may fail."""
        self._record(line)
        return self._cli(line)

    def run(self, line: str) -> Outcome:
        """Run a command, which must succeed without a complaint about a member."""
        done = self.attempt(line)
        assert done.code == 0, f"{line}\n{done.out}{done.err}"
        for complaint in ("not answer", "cannot reach", "unreachable", "No route"):
            assert complaint not in done.err, f"{line}\n{done.err}"
        return done

    def json(self, line: str) -> Any:
        """Run a command like `run()`, and return its JSON."""
        return self.run(f"{line} -o json").json

    @contextlib.contextmanager
    def stream(self, line: str) -> Iterator[Stream]:
        """Run a command in another process. It must still run when the block ends."""
        self._record(line)
        self._streams += 1
        file = self.path / f"stream{self._streams}.log"
        process = start_module(__name__, ",".join(self.cluster.endpoints), *shlex.split(line), log=file)
        try:
            yield Stream(process, file)
            assert process.poll() is None, file.read_text()
            process.send_signal(signal.SIGINT)
            process.wait(READY_SECONDS)
        finally:
            process.kill()
            process.wait()

    def _record(self, line: str) -> None:
        found = registry.find(shlex.split(line))
        assert found is not None, line
        self.commands.add(found[0])


if __name__ == "__main__":
    member_addresses = sys.argv.pop(1).split(",")
    with refusing(member_addresses.__contains__):
        main()
