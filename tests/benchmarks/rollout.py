"""Upgrades three copies of the guide's web service under load: python -m tests.benchmarks.rollout [--migrate]

Each service has a client that writes and reads in turns. The exit status is 1 if there is an election outside the
restarts, or if an acknowledged write is missing.
"""

import argparse
import contextlib
import http.client
import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from tests.support.documents import blocks
from tests.support.paths import ROOT
from tests.support.processes import READY_SECONDS, free_ports

OBJECTS: Final = 100_000

FIRST: Final = """
from dataclasses import dataclass

@dataclass
class Job:
    name: str
    state: str
    tries: int

class Counters(Counters):
    jobs: dict[str, Job] = {}

    @command
    def fill(self) -> int:
        self.jobs |= {f"job-{n}": Job(f"job-{n}", "waiting", 0) for n in range(len(self.jobs), len(self.jobs) + 5000)}
        return len(self.jobs)
"""
SECOND: Final = """
class Counters(Counters):
    machine_previous = Counters
    limit: int = 0
"""
MIGRATE: Final = """
    def migrate(self, previous):
        self.values, self.jobs, self.limit = previous.values, previous.jobs, len(previous.jobs)
"""
ROUTES: Final = """
@app.post("/apply/{command}")
async def apply(command: str):
    return await node.apply(getattr(Counters, command))

@app.get("/term")
async def term():
    await node.refresh()
    return node.status().term
"""


class Services:
    """Three processes of service.py, and their clients."""

    def __init__(self, path: Path) -> None:
        self._path, ports = path, free_ports(6)
        self._ports = dict(zip("abc", ports[:3], strict=True))
        self._members = [f"{name}=127.0.0.1:{port}" for name, port in zip("abc", ports[3:], strict=True)]
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.acknowledged: list[int] = []
        self.is_over = threading.Event()

    def start(self, name: str) -> None:
        words = [sys.executable, "-B", "service.py", name, str(self._ports[name]), *self._members]
        self._processes[name] = subprocess.Popen(words, cwd=self._path, stdout=subprocess.DEVNULL)

    def restart_all(self) -> None:
        for name in "abc":
            self._processes[name].terminate()
            self._processes[name].wait(READY_SECONDS)
            self.start(name)
            self.insist(name, "GET", "/term")

    def close(self) -> None:
        self.is_over.set()
        for process in self._processes.values():
            process.kill()
            process.wait()

    def ask(self, name: str, method: str, path: str) -> int | None:
        """Return the answer; None, after a short pause: the service is down or reports an error."""
        connection = http.client.HTTPConnection("127.0.0.1", self._ports[name], timeout=READY_SECONDS)
        with contextlib.closing(connection), contextlib.suppress(ConnectionError, http.client.HTTPException):
            connection.request(method, path)
            if (response := connection.getresponse()).status == 200:
                return json.load(response)
        self.is_over.wait(0.05)
        return None

    def insist(self, name: str, method: str, path: str) -> int:
        end = time.monotonic() + READY_SECONDS
        while (answer := self.ask(name, method, path)) is None:
            if time.monotonic() > end:
                raise TimeoutError(f"{name} does not answer {method} {path}")
        return answer

    def load(self, name: str) -> None:
        while not self.is_over.is_set():
            if total := self.ask(name, "POST", "/counters/visits"):
                self.acknowledged.append(total)
                self.ask(name, "GET", "/counters/visits")

    def phase(self, title: str, seconds: float, work: Callable[[], object] = lambda: None) -> int:
        """Print a row of the table, and return the number of elections."""
        term, writes, began = self.insist("a", "GET", "/term"), len(self.acknowledged), time.monotonic()
        work()
        time.sleep(seconds)
        elections = self.insist("a", "GET", "/term") - term
        print(f"| {title} | {(len(self.acknowledged) - writes) / (time.monotonic() - began):.1f} | {elections} |")
        return elections


def measure(path: Path, seconds: float, new_class: str) -> bool:
    """Print the table, and return whether the rollout was clean."""
    guide = {code.split()[1]: code for code in blocks((ROOT / "docs/how-to/embedded.md").read_text(), "python")}
    service = guide["service.py"].replace("Config(app", 'Config(app, log_level="warning"')
    (path / "service.py").write_text(service.replace("\nserver =", f"{ROUTES}\nserver ="))
    (path / "counters.py").write_text(guide["counters.py"] + FIRST)
    with ThreadPoolExecutor() as pool, contextlib.closing(Services(path)) as services:
        for name in "abc":
            services.start(name)
        while services.insist("a", "POST", "/apply/fill") < OBJECTS:
            pass
        clients = pool.map(services.load, "abc")
        print("| Phase | Writes per second | Elections |\n| --- | ---: | ---: |")
        elections = services.phase("old program", seconds)
        (path / "counters.py").write_text(guide["counters.py"] + FIRST + new_class)
        restarts = services.phase("three restarts", 0, services.restart_all)
        elections += services.phase("new program", seconds)
        elections += services.phase(
            "from `upgrade` on", seconds, lambda: services.insist("a", "POST", "/apply/upgrade")
        )
        services.is_over.set()
        list(clients)
        totals = services.acknowledged
        is_whole = len(set(totals)) == len(totals) and services.insist("a", "GET", "/counters/visits") >= max(totals)
    print(f"{len(totals):,} acknowledged writes, {'none' if is_whole else 'SOME'} lost")
    return is_whole and not elections and restarts <= 3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=10.0, help="how long each phase is measured")
    parser.add_argument("--migrate", action="store_true", help="give the new class its own migrate()")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(not measure(Path(directory), options.seconds, SECOND + (MIGRATE if options.migrate else "")))


if __name__ == "__main__":
    main()
