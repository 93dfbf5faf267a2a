"""Calculates digests of a part of the log or of all keys, between a node's other work.

To compare members, each digests its keys as they are after the same entry. On a busy cluster this is a future entry:
each node begins as soon as it has applied the entry, and goes on to apply others in the meantime.
"""

from collections.abc import Generator, Hashable, Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from typing import Any, Final

from raftnode.core.errors import LogCompacted
from raftnode.machine.errors import StateNotSaved
from raftnode.machine.protocol import DigestedMachine, StateMachine
from raftnode.replica.committed_log import CommittedLog
from raftnode.replica.component import ReplicaContext
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.replies import Replies, compacted
from raftnode.wire.client import Answer, ErrorCode, Failed, GetKeysDigest, GetLogDigest, KeysDigest, LogDigest, Task
from raftnode.wire.codes import TaskKind
from raftnode.wire.digests import log_digest_input

ENTRIES_AT_ONCE: Final = 1000
BYTES_AT_ONCE: Final = 512 * 1024
PIECES_AT_ONCE: Final = 4
"""How much of the log and of the keys one turn reads. This takes one or two milliseconds, while requests wait."""

LOG_DIGESTS_KEPT: Final = 16
"""How many of the latest digests of the log can be continued."""

ENTRY_TIMEOUT: Final = 1.0
"""How long to wait for the entry after which the keys are read."""

Work = Generator[None, None, Answer]
"""Calculates an answer, and pauses often so that the node can do other work."""


@dataclass(slots=True, eq=False)
class _KeysDigest(PendingRequest):
    """A request for the digest of the keys as they are after the entry at `index`."""

    index: int
    work: Work | None = None
    """Calculates the digest; None: the entry is not applied yet."""
    hashed_bytes: int = 0


class Digests(PendingRequests[_KeysDigest]):
    """The digests that clients ask for. Only one digest of the keys runs at a time: it keeps replaced records."""

    def __init__(self, context: ReplicaContext, *, machine: StateMachine, log: CommittedLog, replies: Replies) -> None:
        super().__init__(context, replies)
        self._machine = machine
        self._log = log
        self._current: _KeysDigest | None = None
        self._log_digests: dict[tuple[int, int], Any] = {}
        """The hash objects of the latest digests, by their first and last entry; the oldest first."""
        self._log_tasks: dict[object, Task] = {}
        """The progress of each unfinished digest of the log, by its hash object."""

    @property
    def has_work(self) -> bool:
        """Whether `go_on()` has work."""
        return self._current is not None and self._current.work is not None

    @property
    def awaited(self) -> int:
        """The entry after which to call `read_keys()`, before the next entry is applied; 0: none."""
        return 0 if self._current is None or self._current.work is not None else self._current.index

    def tasks(self) -> Iterator[Task]:
        """Yield the progress of the unfinished digests."""
        if self._current is not None:
            yield Task(TaskKind.KEYS_DIGEST.value, self._current.index, self._current.hashed_bytes)
        yield from list(self._log_tasks.values())

    def of_log(self, client: Hashable, request: GetLogDigest) -> None:
        """Answer with the digest when all entries are read. This may take many turns."""
        committed = self._node.commit_index
        if 1 <= request.first <= request.last <= committed:
            work = self._digest_log(request)
            self._replies.answer_when_writable(
                client, request.id, partial(self._go_on_with_log, client, request.id, work)
            )
        else:
            message = f"log entries {request.first} to {request.last}: {committed} are committed here"
            self._replies.fail(client, request.id, ErrorCode.BAD_REQUEST, message)

    def of_keys(self, client: Hashable, request: GetKeysDigest) -> None:
        """Answer with the digest of all keys as they are after an entry. This may take many turns."""
        applied = self._node.last_applied
        if not isinstance(self._machine, DigestedMachine):
            message = "this state machine has no digest of its keys"
            self._replies.fail(client, request.id, ErrorCode.BAD_REQUEST, message)
        elif request.index < applied:
            message = f"entry {applied} is already applied"
            self._replies.fail(client, request.id, ErrorCode.BUSY, message)
        elif self:
            self._replies.fail(client, request.id, ErrorCode.BUSY, "another digest of the keys is in progress")
        else:
            self._current = _KeysDigest(client, request.id, request.index)
            self._wait(self._current, self._clock() + ENTRY_TIMEOUT)
            if request.index == applied:
                self.read_keys()

    def read_keys(self) -> None:
        """Begin the digest that waited for the last applied entry."""
        assert self._current is not None, "a digest waits for this entry"
        assert isinstance(self._machine, DigestedMachine), "no other machine is asked for a digest"
        self._current.work = _digest_keys(self._current, self._machine)
        # The first step keeps the present state of the keys.
        self.go_on()

    def go_on(self) -> None:
        """Read as many keys as one turn has time for, whether or not the client reads its other answers."""
        if (current := self._current) is None or current.work is None:
            return
        if (answer := self._replies.made(current.client, current.request_id, partial(_step, current.work))) is not None:
            self._answer(current, answer)

    def _digest_log(self, request: GetLogDigest) -> Work:
        log, kept = self._log, self._log_digests
        digest, position = sha256(), request.first
        if request.after < request.last and (earlier := kept.get((request.first, request.after))):
            digest, position = earlier.copy(), request.after + 1
        try:
            while position <= request.last:
                self._log_tasks[digest] = Task(TaskKind.LOG_DIGEST.value, request.last, position - 1)
                last = min(request.last, position + ENTRIES_AT_ONCE - 1)
                while not log.prepare(position):
                    yield
                try:
                    entries = log.read(position, last, BYTES_AT_ONCE)
                except LogCompacted as error:
                    return compacted(request.id, error)
                digest.update(log_digest_input(entries))
                position += len(entries)
                yield
        finally:
            # This also runs if the work is dropped because its client has disconnected.
            self._log_tasks.pop(digest, None)
        kept.pop((request.first, request.last), None)
        kept[request.first, request.last] = digest
        if len(kept) > LOG_DIGESTS_KEPT:
            del kept[next(iter(kept))]
        return LogDigest(request.id, digest.digest(), can_continue=True)

    def _go_on_with_log(self, client: Hashable, request_id: int, work: Work) -> Answer | None:
        """Work for the time of one turn. Return the answer if it is complete."""
        if (answer := _step(work)) is None:
            self._replies.answer_next_turn(client, request_id, partial(self._go_on_with_log, client, request_id, work))
        return answer

    def _expired(self, pending: _KeysDigest) -> None:
        if pending.work is None:
            self._fail(pending, ErrorCode.BUSY, f"entry {pending.index} was not applied before the timeout")

    def _removed(self, pending: _KeysDigest) -> None:
        self._current = None
        if pending.work is not None:
            pending.work.close()


def _step(work: Work) -> Answer | None:
    """Go on until the next pause. Return the answer if it is complete."""
    try:
        next(work)
    except StopIteration as done:
        answer: Answer = done.value
        return answer
    return None


def _digest_keys(pending: _KeysDigest, machine: DigestedMachine) -> Work:
    digest, count = sha256(), len(machine)
    with closing(machine.times_input()) as times:
        # The first piece keeps the times as they are now, at the same entry as the keys.
        clock = next(times, b"")
        of_times = sha256(clock)
        try:
            for pieces, update in ((machine.digest_input(), digest.update), (times, of_times.update)):
                for number, piece in enumerate(pieces):
                    update(piece)
                    pending.hashed_bytes += len(piece)
                    if number % PIECES_AT_ONCE == 0:
                        yield
        except StateNotSaved as error:
            return Failed(pending.request_id, ErrorCode.REFUSED, str(error))
    return KeysDigest(pending.request_id, count, digest.digest(), of_times.digest() if clock else b"")
