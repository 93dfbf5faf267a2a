"""Clients with certificates, and one of them that asks for what it may not do. Nothing of that is ever in a log."""

from collections.abc import Iterable

from raftnode.core.types import EntryKind, LogEntry
from raftnode.wire import client as wire
from raftnode.wire.client import NOT_DONE, Answer, ErrorCode, Failed
from raftnode.wire.entries import OpenEntry, decode_entry
from raftnode.wire.identity import CLIENT, Caller, Identity
from raftnode.wire.kv import Get, Increment, Put, decode_command, encode
from tests.support.replicas import CLUSTER_NAME, remove
lazy from tests.simulation.world import World

NAME = "intruder"
OWN = b"own/"
PAUSE_SECONDS = 0.02
TEMPORARY = {code for code in ErrorCode if code.is_temporary} | {ErrorCode.NO_SPACE}

GRANTS: dict[str, tuple[tuple[str, ...], tuple[bytes, ...]]] = {
    "operator": (("operator",), ()),
    "pipeliner": (("writer",), (b"p0",)),
    "watcher of all": (("reader",), ()),
    "watcher of registers": (("reader",), (b"r",)),
    "auditor": (("reader", "backup"), ()),
    NAME: (("writer",), (OWN,)),
}
"""The roles and prefixes of each client. The others are writers of registers and counters."""


class Intruder:
    """Gives every client of a world a certificate, and then asks for other callers' keys, sessions and rights."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.rng = world.rng
        self.client = world.cluster.client(NAME)
        self.client.on_answer = self._on_answer
        self._asked: dict[int, str] = {}
        """What the requests under way were for."""
        for client in world.cluster.clients:
            roles, prefixes = GRANTS.get(client.name, (("writer",), (b"r", b"n")))
            name = client.name.replace(" ", "-")
            client.caller = Caller(Identity(CLUSTER_NAME, CLIENT, name, roles, prefixes))
        world.cluster.clock.after(0.0, self._next)

    def _next(self) -> None:
        if self.world.draining:
            return
        aim = self.rng.choice(["own key", "other key", "other read", "session", "session", "right"])
        request = self._request(aim, self.client.next_id())
        self._asked[request.id] = aim
        leader = self.world.cluster.leading()
        node = self.world.some_node() if leader is None or self.rng.random() < 0.2 else leader
        self.client.send(node, request)
        self.world.cluster.clock.after(self.rng.expovariate(1 / PAUSE_SECONDS), self._next)

    def _request(self, aim: str, at: int) -> wire.AnyRequest:
        match aim:
            case "own key":
                return wire.Write(at, 0, 1, 0, encode(Increment(OWN + b"n")))
            case "other key":
                return wire.Write(at, 0, 1, 0, encode(Put(self.rng.choice([b"r0", b"own", b""]) + b"!", b"stolen")))
            case "other read":
                return wire.Read(at, encode(Get(b"r0")), self.rng.choice(list(wire.Consistency)))
            case "session":
                sequence = self.rng.randint(1, 100)
                return wire.Write(at, self._some_session(), sequence, sequence - 1, encode(Increment(OWN + b"n")))
            case _:
                forbidden = (wire.ChangeMembers(at, [remove(1)]), wire.TriggerSnapshot(at), wire.GetLog(at, 1, 9))
                return self.rng.choice(forbidden)

    def _some_session(self) -> int:
        """Return the id of a session of somebody else, or one that the next entries may open."""
        reference = self.world.checks.reference
        known = list(reference.sessions_at(reference.index))
        session: int = self.rng.choice([*known, *range(reference.index + 1, reference.index + 4)])
        return session

    def _on_answer(self, answer: Answer) -> None:
        aim = self._asked.pop(answer.id)
        if isinstance(answer, Failed):
            if aim == "session":
                assert answer.code is ErrorCode.DENIED or answer.code in TEMPORARY | {ErrorCode.SESSION_EXPIRED}, answer
            elif aim != "own key":
                # A removed node refuses all data.
                assert answer.code in (ErrorCode.DENIED, ErrorCode.SHUTTING_DOWN, ErrorCode.NO_LEADER), answer
            if answer.code is ErrorCode.DENIED:
                assert aim != "own key"
                assert answer.outcome == NOT_DONE
                self.world.happened[f"denied: {aim}"] += 1
                self._check_unapplied()
        else:
            assert aim == "own key", f"{NAME} may not have this: {aim}, {answer}"
            self.world.happened["intruder: own key written"] += 1

    def check_logs(self) -> None:
        """Check all that nodes have ever applied, and what their logs have beyond that."""
        self._check(LogEntry(0, index, data) for index, data in self.world.cluster.applied.items())
        self._check_unapplied()

    def _check_unapplied(self) -> None:
        for node in self.world.cluster.nodes.values():
            if node.replica is not None and node.storage is not None:
                self._check(node.storage.load_entries_after(node.replica.node.last_applied))

    def _check(self, entries: Iterable[LogEntry]) -> None:
        """Nobody writes in another's session; what the intruder writes are its own keys."""
        for entry in entries:
            if entry.kind is not EntryKind.COMMAND:
                continue
            written = decode_entry(entry.data)
            if isinstance(written, OpenEntry) or not written.by:
                continue
            opened = self.world.cluster.applied.get(written.session)
            session = None if opened is None else decode_entry(opened)
            if isinstance(session, OpenEntry):
                assert session.by == written.by, f"{written.by} writes in {session.by}'s session {written.session}"
            if written.by == NAME:
                assert decode_command(written.command).key.startswith(OWN)
