"""Clusters of programs with embedded nodes, and the load of the fault tests through `apply()` and `refresh()`."""

import contextlib
import json
import random
import socket
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from raftnode.client.deadline import Deadline
from tests.embedded.nodes import address
from tests.embedded.program import door_of
from tests.simulation.history import Operation
from tests.simulation.linearizability import violations
from tests.support.load import ONCE_SECONDS, TOTAL, Load, LoadClient, Step
from tests.support.processes import READY_SECONDS, ProcessCluster

FROZEN_SECONDS = 0.2
"""How long a client waits for a frozen program. Some of them wait there when it goes on."""


class Programs(ProcessCluster):
    """Each node is in a process of tests.embedded.program."""

    def start(self, *names: str, program: Sequence[str] = ()) -> None:
        """`program` are further options."""
        super().start(*names, program=("tests.embedded.program", *program))

    def start_joining(self, name: str) -> None:
        """Start a new program, whose Node joins the cluster."""
        options = ["--join", ",".join(self.endpoints), "--address", own := address()]
        self.names.append(name)
        self.addresses[name] = own
        self.start(name, program=options)

    def ask(self, name: str, *request: object, seconds: float) -> tuple[str, Any]:
        """Return the outcome of one request to a program, and its value."""
        with socket.socket(socket.AF_UNIX) as door:
            door.settimeout(seconds)
            try:
                door.connect(door_of(self.data_dir(name)))
            except OSError as error:
                return "fail", str(error)
            try:
                door.sendall(json.dumps(request).encode() + b"\n")
                answer = b"".join(iter(lambda: door.recv(65536), b""))
            except OSError as error:
                return "unknown", str(error)
        return tuple(json.loads(answer)) if answer else ("unknown", "the program has ended")

    def call(self, name: str, *request: object) -> Any:
        """Return the result of a request. It is repeated as long as it is not done."""
        deadline = Deadline(READY_SECONDS)
        while (answer := self.ask(name, *request, seconds=READY_SECONDS))[0] == "fail":
            assert deadline.pause(), (answer, self._log_end(name))
        assert answer[0] == "ok", answer
        return answer[1]


@contextlib.contextmanager
def running_programs(path: Path, size: int = 3, settings: Any = None) -> Iterator[Programs]:
    """Give a cluster with a leader; kill what still runs at the end."""
    cluster = Programs(path, size, settings)
    try:
        cluster.start()
        cluster.wait_leader()
        yield cluster
    finally:
        cluster.kill()


class ProgramClient(LoadClient):
    """Gives each step to a random program. If that is killed or frozen, the outcome is unknown."""

    def _do(self, dispatcher: object, step: Step) -> None:
        cluster = self._load.cluster
        if step.key == TOTAL:
            # The checker is fast only if a key has few operations of unknown outcome.
            step = replace(step, key=f"{TOTAL}/{self._load.epoch}")
        request = {
            "get": ("read", step.key),
            "delete": ("delete", step.key),
            "cas": ("cas", step.key, step.expected, step.arg),
        }.get(step.op, (step.op, step.key, step.arg))
        name = self._rng.choice(cluster.names)
        seconds = FROZEN_SECONDS if name in cluster.silent else ONCE_SECONDS
        began = time.monotonic_ns()
        outcome, output = cluster.ask(name, *request, seconds=seconds)
        self._load.record(
            Operation(
                client=self.name,
                key=step.key,
                op=step.op,
                arg=step.arg,
                expected=step.expected,
                output=output if outcome == "ok" else None,
                outcome=outcome,
                call_ns=began,
                return_ns=time.monotonic_ns(),
            )
        )
        if outcome == "ok":
            if step.op == "get":
                self._seen[step.key] = output
            self.acknowledged += 1
            self._load.wake()


class ProgramLoad(Load):
    """Clients that use the programs of a cluster."""

    def __init__(self, cluster: Programs, clients: int, seed: int) -> None:
        super().__init__(cluster.endpoints, 0)
        self.cluster = cluster
        self.clients = [ProgramClient(self, number, random.Random(f"{seed}/{number}")) for number in range(clients)]

    def _check(self) -> None:
        self._check_clients()
        began = time.monotonic_ns()
        found, *others = (self.cluster.call(name, "read") for name in self.cluster.running)
        times = {"call_ns": began, "return_ns": time.monotonic_ns()}
        keys = {operation.key for operation in self.history}
        for key in keys:
            self.record(Operation(client=key, key=key, op="get", output=found.get(key), outcome="ok", **times))
        assert [str(violation) for violation in violations(self.history)] == []
        assert found.keys() <= keys
        # A call of unknown outcome may still be applied between two of the reads.
        doubtful = {operation.key for operation in self.history if operation.outcome == "unknown"}
        assert all(other.get(key) == found.get(key) for other in others for key in keys - doubtful)
        unknown = sum(operation.outcome == "unknown" for operation in self.history)
        print(f"{len(self.history)} operations, {unknown} of them of unknown outcome")


@contextlib.contextmanager
def program_load(cluster: Programs, seed: int, clients: int = 6) -> Iterator[ProgramLoad]:
    """Give clients at work; at the end they stop, and their history is checked."""
    running = ProgramLoad(cluster, clients, seed)
    running.start()
    try:
        yield running
    finally:
        running.stop()
    running.check(cluster.path / "history.jsonl")
