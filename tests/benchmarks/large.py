"""An operator's tasks on three large nodes: `python -m tests.benchmarks.large [--keys N] [TASK...]`.

Each command runs with its default timeout, under 100 puts a second. The result is a Markdown table, and the exit code
is 1 if a command or a put has failed. A million keys need about 3 GB of memory, and 3 GB in TMPDIR.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

from raftctl.recovery.dated_id import dated_id
from raftnode.client import Client, ClientError
from raftnode.client.deadline import Deadline
from raftnode.config.values import rfc3339
from raftnode.core.membership import Configuration
from raftnode.core.types import FEATURE_LEVEL
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.machine.stream import frame_chunks
from raftnode.storage.snapshot_file import BlockWriter
from raftnode.wire.snapshot import KV_FORMATS, KvBatch, KvHeader
from tests.benchmarks.costs import MILLION, VALUE
from tests.support.processes import ProcessCluster, free_ports, python_module

PUTS_PER_SECOND: Final = 100
BATCH_KEYS: Final = 200
WAIT_SECONDS: Final = 600
UNHURRIED: Final = f"--timeout {WAIT_SECONDS}s"
"""For the commands that precede or follow a task."""


class GeneratedKeys(KvMachine):
    """A store whose snapshot has `count` keys, which are never in memory together."""

    def __init__(self, count: int) -> None:
        super().__init__()
        self._revisions = range(1, count + 1)

    def snapshot(self) -> Iterator[bytes]:
        count = len(self._revisions)
        yield from frame_chunks(KvHeader(KV_FORMATS[-1], revision=count, count=count, level=FEATURE_LEVEL))
        for start in range(0, count, BATCH_KEYS):
            revisions = self._revisions[start : start + BATCH_KEYS]
            yield from frame_chunks(KvBatch([(b"key/%016d" % n, VALUE, n, n, 1) for n in revisions]))


def write_backup(path: Path, keys: int) -> None:
    """Write a backup of generated keys. Restoring it is much faster than putting them."""
    writer = BlockWriter()
    with path.open("wb") as file:
        file.write(writer.begin(keys, 1, Configuration(voters=(1,), highest_id=1), "generated", is_exact=True))
        for chunk in SessionMachine(GeneratedKeys(keys)).snapshot():
            file.write(writer.block(chunk))
        file.write(writer.end(rfc3339(time.time())))


@contextmanager
def steady_puts(endpoints: Sequence[str], errors: list[ClientError]) -> Iterator[None]:
    """Put one key at a time until the block ends, and append the failures to `errors`."""
    ended = threading.Event()

    def write() -> None:
        with Client(endpoints) as client:
            count = 0
            while not ended.is_set():
                due = time.monotonic() + 1 / PUTS_PER_SECOND
                try:
                    client.put(f"load/{count % 1000}", VALUE)
                except ClientError as error:
                    errors.append(error)
                count += 1
                ended.wait(due - time.monotonic())

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            ended.set()
            writer.result()


def wait_ready(port: int) -> None:
    """Wait until a gateway has copied all keys. `cluster up` only waits until it listens."""
    deadline = Deadline(WAIT_SECONDS)
    while deadline.pause(0.1):
        with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)) as connection:
            connection.request("GET", "/readyz")
            if connection.getresponse().status == 200:
                return
    raise TimeoutError(f"the gateway is not ready after {WAIT_SECONDS} s")


class Operator:
    """Runs the tasks in the directory of a cluster, and prints their rows."""

    def __init__(self, cluster: ProcessCluster) -> None:
        self.cluster = cluster
        self.endpoints = cluster.endpoints
        self.has_failed = False

    def run(self, command: str, *, check: bool = True) -> int:
        """Run raftctl, show its error if it fails, and return its exit code."""
        # The user's own variables and contexts are for other clusters.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTCTL_")}
        environment["RAFTCTL_CONFIG"] = str(self.cluster.path / "contexts.toml")
        environment["RAFTCTL_ENDPOINTS"] = ",".join(self.endpoints)
        done = subprocess.run(
            python_module("raftctl", *command.split()),
            cwd=self.cluster.path,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        )
        if done.returncode:
            print(f"raftctl {command}: exit code {done.returncode}\n{done.stderr}", file=sys.stderr)
        if check:
            done.check_returncode()
        return done.returncode

    def measure(
        self, command: str, arguments: str = "", *, loaded: bool = True, wait: Callable[[], None] | None = None
    ) -> None:
        """Print the row of a command. Its time includes `wait`, even if the command has given up."""
        errors: list[ClientError] = []
        with steady_puts(self.endpoints, errors) if loaded else nullcontext():
            start = time.monotonic()
            code = self.run(f"{command} {arguments}", check=False)
            if wait:
                wait()
            seconds = f"{time.monotonic() - start:.1f}"
        if code:
            self.has_failed = True
            seconds += f" (exit code {code})"
        if errors:
            self.has_failed = True
            print(f"a put failed during {command}: {errors[0]}", file=sys.stderr)
        print(f"| `{command}` | {seconds} | {len(errors) if loaded else 'no load'} |", flush=True)

    def wait_healthy(self) -> None:
        self.run(f"wait --health healthy {UNHURRIED}")

    def fill(self, keys: int) -> None:
        """Replace the empty nodes with restored ones, and start them."""
        file, backup = self.cluster.cluster_file, self.cluster.path / "generated.snap"
        file.write_text(file.read_text().replace("[cluster]", f'[cluster]\nid = "{dated_id(time.time())}"'))
        for name in self.cluster.names:
            shutil.rmtree(self.cluster.data_dir(name))
        write_backup(backup, keys)
        first, *others = (f"{backup.name} -f {file.name} --name {name}" for name in self.cluster.names)
        self.measure("snapshot restore", first, loaded=False)
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.run, [f"snapshot restore {arguments}" for arguments in others]))
        backup.unlink()
        self.measure("cluster up", loaded=False, wait=self.wait_healthy)
        self.run("kv put below-the-quota yes")

    def restart(self) -> None:
        follower = "n2" if self.cluster.wait_leader() == "n1" else "n1"
        self.measure("cluster down --node", follower)
        self.measure("cluster up --node", follower, wait=self.wait_healthy)

    def add(self) -> None:
        self.cluster.join("n4")
        self.cluster.start("n4")
        self.measure("member add", f"n4 --address {self.cluster.addresses['n4']}")
        self.run(f"member remove n4 --yes {UNHURRIED}")
        self.cluster.kill("n4")

    def undelete(self) -> None:
        prefix = f"key/{0:015}"
        self.run(f"kv delete {prefix} --prefix --yes")
        self.measure("kv restore", f"{prefix} --yes")
        if self.run(f"kv get {prefix}1", check=False):
            self.has_failed = True

    def rehearse(self) -> None:
        if not (self.cluster.path / "backup.snap").exists():
            self.run(f"snapshot save backup.snap {UNHURRIED}")
        self.measure("snapshot rehearse", "backup.snap")

    def gateway(self) -> None:
        (port,) = free_ports(1)
        self.measure("cluster up --gateway", f"--node n1 --gateway-port {port}", wait=lambda: wait_ready(port))


TASKS: Final[dict[str, Callable[[Operator], None]]] = {
    "save": lambda operator: operator.measure("snapshot save", "backup.snap"),
    "trigger": lambda operator: operator.measure("snapshot trigger"),
    "verify": lambda operator: operator.measure("cluster verify"),
    "restart": Operator.restart,
    "add": Operator.add,
    "undelete": Operator.undelete,
    "rehearse": Operator.rehearse,
    "export": lambda operator: operator.measure("kv export"),
    "doctor": lambda operator: operator.measure("doctor"),
    "gateway": Operator.gateway,
}


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=MILLION, metavar="N", help="default: %(default)s")
    parser.add_argument("tasks", nargs="*", metavar="TASK", help=f"default: {' '.join(TASKS)}")
    options = parser.parse_args(arguments)
    if not set(options.tasks) <= set(TASKS):
        parser.error(f"the tasks are: {' '.join(TASKS)}")
    print(f"| Task with {options.keys:,} keys | Seconds | Failed puts |\n| --- | ---: | ---: |", flush=True)
    with tempfile.TemporaryDirectory() as folder:
        operator = Operator(ProcessCluster(Path(folder)))
        try:
            operator.fill(options.keys)
            for name, task in TASKS.items():
                if name in options.tasks or not options.tasks:
                    task(operator)
        finally:
            operator.cluster.kill()
            operator.run("cluster down --kill")
    return int(operator.has_failed)


if __name__ == "__main__":
    # The nodes of `cluster up` would outlive this process, so SIGTERM must reach the cleanup.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sys.exit(main(sys.argv[1:]))
