"""A state machine that records its commands."""

from collections.abc import Callable, Iterator

from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import CommandRefused, MachineWatch
from raftnode.wire.kv import Changes, encode


class Recorder:
    """A state machine that remembers each command it was given, and answers with its number."""

    def __init__(self, result_bytes: int = 0) -> None:
        self.applied: list[bytes] = []
        self.result_bytes = result_bytes

    def check(self, command: bytes) -> int:
        if command == b"refuse":
            raise CommandRefused("refused")
        return self.result_bytes

    def apply(self, index: int, command: bytes) -> bytes:
        self.applied.append(command)
        return b"%d" % len(self.applied) + bytes(self.result_bytes)

    def evaluate(self, command: bytes) -> bytes:
        return b"would be " + command

    def query(self, query: bytes) -> bytes:
        return b"answer to " + query

    def watch(self, query: bytes, wake: Callable[[], None]) -> MachineWatch:
        return KvMachine().watch(encode(Changes(query, 0)), wake)

    def describe(self, command: bytes) -> str:
        return f"{len(command)} bytes"

    def snapshot(self) -> Iterator[bytes]:
        return iter(list(self.applied))

    def loader(self) -> RecorderLoader:
        return RecorderLoader(self)

    def digest(self) -> bytes:
        return repr(self.applied).encode()


class RecorderLoader:
    """Takes the commands that a Recorder is to remember from now on."""

    def __init__(self, machine: Recorder) -> None:
        self._machine = machine
        self._chunks: list[bytes] = []

    def feed(self, chunk: bytes) -> None:
        self._chunks.append(chunk)

    def finish(self) -> None:
        self._machine.applied = self._chunks
