"""A client that holds a lock while a command runs, and writes before each of its steps."""

from raftnode.client import Client
from raftnode.client.errors import ClientError, Refused
from raftnode.wire.codes import Refusal
from tests.deployment.loopback import Loopback
from tests.deployment.operators.checks import Memory, Run
from tests.deployment.operators.scene import Machine, number_of

LOCK = "lock"
LOCK_TTL_S = 590
"""Longer than any command, and than the wait of a restore that knows no lock."""


class Application:
    """A client of the cluster that works before a command. It runs between the steps, so that a seed repeats it."""

    def __init__(self, site: Loopback, memory: Memory, run: Run, acts: list[str]) -> None:
        self._site, self._memory, self._run, self._acts = site, memory, run, acts
        self._cluster_id = run.directory.state["cluster_id"]
        self._view = run.before.working[self._cluster_id]
        self._has_given_up = False
        self._token = self._acquire()

    def _acquire(self) -> int | None:
        """Return the lock's token; None if a missing member keeps the cluster below the feature level of locks."""
        try:
            with self._connect([number_of(self._view.leader.address)], 120) as client:
                return client.put(LOCK, self._run.line, ttl=LOCK_TTL_S).revision
        except Refused as error:
            if error.reason_code != Refusal.UNKNOWN_MEMBER:
                raise
            self._acts.append(f"# the client gets no lock: {error}")
            return None

    def _connect(self, numbers: list[int], timeout: float) -> Client:
        addresses = [f"127.0.0.{number}:{self._site.port}" for number in numbers]
        credentials = self._site.data(numbers[0]) / "tls"
        return Client(addresses, cluster_id=self._cluster_id, credentials=credentials, timeout=timeout)

    def write(self) -> None:
        """Write a key if a quorum runs. A write may fail, but an acknowledged one must last."""
        running = []
        for number in (number_of(member.address) for member in self._view.members if member.kind == "voter"):
            machine = Machine.read(self._site, number)
            if machine.process and machine.cluster_id == self._cluster_id:
                running.append(number)
        if self._has_given_up or len(running) < self._view.quorum:
            return
        key = self._memory.next_key()
        try:
            with self._connect(running, 5) as client:
                self._memory.writes[self._cluster_id][key] = client.put(key, "").revision
        except ClientError as error:
            self._has_given_up = True
            self._acts.append(f"# the client stops writing: {type(error).__name__}")

    def release(self) -> None:
        """Check that no other client could have taken the lock. Raises AssertionError."""
        run = self._run
        if self._token is None:
            return
        if view := run.after.working.get(self._cluster_id):
            with self._connect([number_of(view.leader.address)], 120) as client:
                held = client.get(LOCK)
                client.delete(LOCK)
            assert held is not None, "the client has lost its lock"
            assert held.mod_revision == self._token, "the lock has another token"
        elif run.directory_after.state.get("cluster_id") in run.after.working:
            assert run.waited_s >= LOCK_TTL_S, "the new cluster works before the lock of the old one has expired"
