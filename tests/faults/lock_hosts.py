"""Three machines, each with a node and with `raftctl lock` in a loop; the faults that hit them; what their jobs wrote.

The jobs append to one file, so the order of its lines is the order of their work, whatever the clocks say.
"""

import contextlib
import os
import random
import re
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from raftnode.client.deadline import Deadline
from tests.faults.disk import small_disk
from tests.faults.machines import PATIENCE, PORT, Machines, ip
from tests.support.processes import python_module

HOSTS = (1, 2, 3)

JOB = r"""
trap '' TERM
exec >>"$1" 3<> <(:)
say() { echo "$EPOCHREALTIME $RAFT_LOCK_TOKEN $0 $1"; }
say begins
while ((step++ < $2)) || [ -e "$1.$RAFT_LOCK_TOKEN" ]; do read -r -t 0.02 -u 3; say works; done &
wait
say ends
"""
"""Its child writes a line every 20 ms, and both ignore SIGTERM. The arguments: the host, the file, how many lines.

It writes more lines for as long as FILE.TOKEN exists.
"""


class Line(NamedTuple):
    """What a job wrote."""

    at: float
    token: int
    host: int
    word: str


class Fault(NamedTuple):
    """What happened to some hosts, and from when until when."""

    name: str
    hosts: tuple[int, ...]
    began: float
    ended: float


class LockHosts(Machines):
    """Machines that run one job after the other under one lock."""

    def __init__(self, path: Path, ttl: float) -> None:
        super().__init__(path, f"lock-{os.getpid()}")
        self.ttl = ttl
        self.faults: list[Fault] = []
        self.exit_codes: Counter[int] = Counter()
        self.errors = path / "errors"
        self._work = path / "work"
        self._work.touch()
        self._lines: list[Line] = []
        self._bytes_read = 0
        self._runs: dict[int, subprocess.Popen[bytes]] = {}
        self._is_over = False
        self._starting = threading.Lock()
        self._loops = [threading.Thread(target=self._loop, args=(host,)) for host in HOSTS]

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Start the nodes, each on a small disk, and the jobs. Remove everything at the end."""
        with contextlib.ExitStack() as stack:
            for host in HOSTS:
                stack.enter_context(small_disk(self.directory(host), "48m"))
            stack.callback(self.end)
            self.connect()
            for host in HOSTS:
                self.format(host)
                with (self.directory(host) / "node.toml").open("a") as settings:
                    shortest, longest = self.ttl / 6, self.ttl / 3
                    settings.write(f'[raft]\nelection_timeout_min = "{shortest}s"\nelection_timeout_max = "{longest}s"')
                self.start(host)
            for loop in self._loops:
                loop.start()
            stack.callback(self._end_jobs)
            yield

    def _loop(self, host: int) -> None:
        """Run jobs. Most are short, and one in ten needs renewals."""
        dice = random.Random(host)
        endpoints = ",".join(f"10.9.8.1{i}:{PORT}" for i in HOSTS)
        lock = python_module("raftctl", "lock", "job", "-e", endpoints, "--ttl", f"{self.ttl}s", "--value", str(host))
        while True:
            seconds = self.ttl * (dice.uniform(0.5, 1.5) if dice.random() < 0.1 else dice.uniform(0.1, 0.4))
            job = ["bash", "-c", JOB, str(host), str(self._work), str(round(seconds / 0.02))]
            with self._starting, self.errors.open("ab") as errors:
                if self._is_over:
                    return
                run = self._runs[host] = subprocess.Popen(
                    ["ip", "netns", "exec", self.name(host), *lock, "--", *job],
                    env={"PATH": f"{os.environ['PATH']}:{os.path.dirname(sys.executable)}"},
                    stdin=subprocess.DEVNULL,
                    stderr=errors,
                    process_group=0,
                )
            code = run.wait()
            with self._starting:
                self.exit_codes[code] += not self._is_over
            if code == 125:
                # As systemd waits before it restarts a service.
                time.sleep(0.5)

    def _end_jobs(self) -> None:
        with self._starting:
            self._is_over = True
            for run in self._runs.values():
                run.kill()
        for loop in self._loops:
            loop.join()

    # What has happened.

    def lines(self) -> list[Line]:
        """Return all that the jobs have written."""
        with self._work.open("rb") as file:
            file.seek(self._bytes_read)
            *new, _ = file.read().split(b"\n")
        for text in new:
            self._bytes_read += len(text) + 1
            at, token, host, word = text.decode().split()
            self._lines.append(Line(float(at), int(token), int(host), sys.intern(word)))
        return self._lines

    def elections(self) -> list[tuple[float, int]]:
        """Return when each leader applied the first entry of its term, and its host."""
        return sorted(
            (datetime.fromisoformat(at).timestamp(), host)
            for host in HOSTS
            for at in re.findall(r"ts=(\S+) .* event=leader.ready", (self.path / f"log{host}").read_text())
        )

    def wait_for_job(self) -> Line:
        """Wait until the next job begins, and return its first line."""
        known, deadline = len(self.lines()), Deadline(PATIENCE)
        while not (begun := [line for line in self.lines()[known:] if line.word == "begins"]):
            assert deadline.pause(0.05), f"no job begins after {self.faults[-2:]}: {self.errors.read_text()[-2000:]}"
        return begun[-1]

    @contextlib.contextmanager
    def prolonged(self, job: Line) -> Iterator[None]:
        """Keep a job from ending by itself."""
        marker = Path(f"{self._work}.{job.token}")
        marker.touch()
        yield
        marker.unlink()

    # Faults. Each lasts until the end of its block.

    @contextlib.contextmanager
    def fault(self, name: str, hosts: tuple[int, ...]) -> Iterator[None]:
        """Let one of the faults below happen to these hosts, and record it."""
        began = time.time()
        with contextlib.ExitStack() as stack:
            for host in hosts:
                stack.enter_context(getattr(self, name)(host))
            yield
        self.faults.append(Fault(name, hosts, began, time.time()))

    @contextlib.contextmanager
    def kill_node(self, host: int) -> Iterator[None]:
        self._nodes[host].kill()
        self._nodes[host].wait()
        yield
        self.start(host)

    @contextlib.contextmanager
    def freeze_node(self, host: int) -> Iterator[None]:
        self._nodes[host].send_signal(signal.SIGSTOP)
        yield
        self._nodes[host].send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def kill_holder(self, host: int) -> Iterator[None]:
        """Kill only raftctl. Its guard has to end the job."""
        self._runs[host].kill()
        yield

    @contextlib.contextmanager
    def freeze_raftctl(self, host: int) -> Iterator[None]:
        """Stop only raftctl. Its guard has to end the job."""
        run = self._runs[host]
        run.send_signal(signal.SIGSTOP)
        yield
        run.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def freeze_holder(self, host: int) -> Iterator[None]:
        """Stop raftctl, its guard and its job, as in a paused machine. The guard continues last."""
        groups = [self._runs[host].pid]
        # They may just have ended.
        with contextlib.suppress(ProcessLookupError, FileNotFoundError):
            os.killpg(groups[0], signal.SIGSTOP)
            groups += map(int, Path(f"/proc/{groups[0]}/task/{groups[0]}/children").read_text().split())
            os.killpg(groups[-1], signal.SIGSTOP)
        try:
            yield
        finally:
            for group in groups:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(group, signal.SIGCONT)

    @contextlib.contextmanager
    def cut_network(self, host: int) -> Iterator[None]:
        """Lose all packets. The host's own link stays up, so it gets no error."""
        ip("-n", self.name(0), "link", "set", f"v{host}", "nomaster")
        yield
        ip("-n", self.name(0), "link", "set", f"v{host}", "master", "br0")

    @contextlib.contextmanager
    def fill_disk(self, host: int) -> Iterator[None]:
        """Also take the room that the log has reserved, which would last for thousands of jobs."""
        ballast = self.directory(host) / "ballast"
        with self.freeze_node(host):
            os.waitid(os.P_PID, self._nodes[host].pid, os.WSTOPPED)
            newest = max(self.directory(host).glob("wal/*.wal"))
            subprocess.run(["fallocate", "--dig-holes", newest], check=True, timeout=60)
            subprocess.run(["dd", "if=/dev/zero", f"of={ballast}", "bs=1M"], capture_output=True, timeout=60)
        # This does not fit into the log's last page.
        self.type(host, f"raftctl kv put page {'x' * 4096} -e 127.0.0.1:{PORT} --timeout 500ms", check=False)
        yield
        ballast.unlink()
