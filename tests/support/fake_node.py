"""Nodes that are not there: loopback servers that speak the wire protocol and answer as a test scripts it.

`FakeNode` is one server; its handler is given each request and returns the answer, HANG_UP or SILENCE.
`FakeCluster` is several of them over one in-memory store and one membership. Its log has no consensus.
"""

import contextlib
import socket
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from hashlib import sha256
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final, NamedTuple, Self

import msgspec
from msgspec.structs import astuple

from raftnode import __version__
from raftnode.client.deadline import Deadline
from raftnode.config.access_file import AccessList
from raftnode.core.types import FEATURE_LEVEL, EntryKind, LogEntry
from raftnode.daemon.traffic_table import TrafficTable
from raftnode.machine.kv.slots import Slots
from raftnode.machine.kv.usage import describe_leases
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.details import NodeDetails, encode_details
from raftnode.wire.digests import keys_digest_input, log_digest_input
from raftnode.wire.frame import FrameDecoder, FrameError, encode_frame
from raftnode.wire.hello import (
    PROTOCOL_VERSION,
    REJECT_CLUSTER,
    REJECT_TLS_PLAIN,
    REJECT_TLS_REQUIRED,
    REJECT_WAITING,
    Hello,
    Rejected,
    Waiting,
    Welcome,
    decode_hello,
)
from raftnode.wire.leases import NEEDS_LOG, lease_named
from raftnode.wire.limits import LimitRefusals
from raftnode.wire.revocations import RevocationStatus, digest_of
from raftnode.wire.slots import HOLDERS
from raftnode.wire.tls import HANDSHAKE_BYTE, Credentials, TlsError, TlsStream
from raftnode.wire.traffic import Traffic, encode_page
from tests.support.shared_machine import SharedMachine

CLUSTER_ID: Final = "c0ffee"
HANG_UP: Final = "hang up"
SILENCE: Final = "silence"
LOOK_SECONDS: Final = 0.002

ONLY_IN_FILE = RevocationStatus(digest_of(()), digest_of(["name:dev"]), AccessList().tokens_digest, unshared_count=1)
"""Of a node whose access.toml revokes dev, and whose shared list is empty."""


class Later(NamedTuple):
    """A reply that is there once `look` has one. Until then the connection is free for other requests."""

    look: Callable[[], wire.Answer | None]


Reply = wire.Answer | Later | str
Handler = Callable[[Any], Reply]


def long_poll(request: wire.AnyRequest, read: Callable[[], Any], is_empty: Callable[[Any], bool]) -> Reply:
    """Answer with `read()` once it is not empty, or after the request's `wait_ms`."""
    deadline = Deadline(request.wait_s())

    def look() -> wire.Answer | None:
        found = read()
        return found if isinstance(found, wire.Failed) or deadline.passed or not is_empty(found) else None

    return look() or Later(look)


class FakeNode:
    """A loopback server in threads. `requests` holds what it was asked, in order; `connections` counts who came."""

    def __init__(
        self,
        handler: Handler,
        *,
        node_id: int = 1,
        rejects: str | Rejected = "",
        cluster_id: str = CLUSTER_ID,
        credentials: Path | Credentials | None = None,
        listen: tuple[str, int] = ("127.0.0.1", 0),
        version: str = __version__,
    ) -> None:
        self.handler = handler
        self.requests: list[wire.AnyRequest] = []
        self.connections = 0
        self.hellos: list[Hello] = []
        self.refused = 0
        """How many came with TLS where none is spoken, or the other way round."""
        self._credentials = Credentials(credentials) if isinstance(credentials, Path) else credentials
        self._welcome: Welcome | Rejected = Welcome(
            PROTOCOL_VERSION, cluster_id, node_id, "instance", f"n{node_id}", version, FEATURE_LEVEL
        )
        if rejects:
            self._welcome = Rejected("cluster", rejects) if isinstance(rejects, str) else rejects
        self._listener = socket.create_server(listen)
        self.address = f"{listen[0]}:{self._listener.getsockname()[1]}"
        self._sockets: set[socket.socket] = set()
        self._threads = [threading.Thread(target=self._accept, daemon=True)]
        self._lock = threading.Lock()
        self._sending = threading.Lock()
        self._threads[0].start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop listening and hang up on everyone."""
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        with self._lock:
            for sock in self._sockets:
                with contextlib.suppress(OSError):
                    sock.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join(timeout=5)

    def refuse(self, rejected: Rejected) -> None:
        """Answer every new connection with this from now on."""
        self._welcome = rejected

    def run_version(self, version: str) -> None:
        """Name another version to every new connection."""
        self._welcome = msgspec.structs.replace(self._welcome, version=version)

    def become(self, node_id: int) -> None:
        """Welcome every new connection as another member, as a node does that has taken this one's address."""
        self._welcome = msgspec.structs.replace(self._welcome, node_id=node_id)

    def wait_for_data(self, name: str, reason: str = "", advice: str = "", *, is_cause_known: bool = False) -> None:
        """Answer every new connection as a node of the cluster demo that has no data."""
        waiting = Waiting(name, "demo", f"run-{name}", "", reason=reason, advice=advice, is_cause_known=is_cause_known)
        self.refuse(Rejected(REJECT_WAITING, f"{name} has no data", waiting=waiting))

    @property
    def open_connections(self) -> int:
        """How many connections are open now."""
        with self._lock:
            return len(self._sockets)

    def _accept(self) -> None:
        while True:
            try:
                sock, _ = self._listener.accept()
            except OSError:
                return
            with self._lock:
                self._sockets.add(sock)
                self.connections += 1
            thread = threading.Thread(target=self._serve, args=(sock,), daemon=True)
            self._threads.append(thread)
            thread.start()

    def _serve(self, sock: socket.socket) -> None:
        stream = None if self._credentials is None else TlsStream(self._credentials.accepting)
        with sock, contextlib.suppress(OSError):
            bodies = self._bodies(sock, stream)
            hello = next(bodies, None)
            if hello is not None:
                self.hellos.append(decode_hello(hello))
                answer = self._answer_hello(self.hellos[-1])
                self._send(sock, stream, answer)
                if isinstance(answer, Welcome):
                    self._converse(sock, stream, bodies)
        with self._lock:
            self._sockets.discard(sock)

    def _answer_hello(self, hello: Hello) -> Welcome | Rejected:
        own = self._welcome
        if isinstance(own, Welcome) and hello.cluster_id not in ("", own.cluster_id):
            return Rejected(REJECT_CLUSTER, f"this is cluster {own.cluster_id}, not cluster {hello.cluster_id}")
        return own

    def _converse(self, sock: socket.socket, stream: TlsStream | None, bodies: Iterator[bytes]) -> None:
        for body in bodies:
            request = wire.decode_request(body)
            self.requests.append(request)
            reply = self.handler(request)
            if reply == HANG_UP:
                return
            if isinstance(reply, Later):
                thread = threading.Thread(target=self._wait, args=(sock, stream, request.id, reply), daemon=True)
                self._threads.append(thread)
                thread.start()
            elif not isinstance(reply, str):
                self._send(sock, stream, msgspec.structs.replace(reply, id=request.id))

    def _wait(self, sock: socket.socket, stream: TlsStream | None, number: int, reply: Later) -> None:
        while sock in self._sockets:
            if (answer := reply.look()) is not None:
                with contextlib.suppress(OSError):
                    self._send(sock, stream, msgspec.structs.replace(answer, id=number))
                return
            time.sleep(LOOK_SECONDS)

    def _send(self, sock: socket.socket, stream: TlsStream | None, message: msgspec.Struct) -> None:
        frame = encode_frame(message)
        with self._sending:
            sock.sendall(frame if stream is None else stream.protect(frame))

    def _bodies(self, sock: socket.socket, stream: TlsStream | None) -> Iterator[bytes]:
        decoder = FrameDecoder()
        data = sock.recv(65536)
        if data and (data[0] == HANDSHAKE_BYTE) != (stream is not None):
            self.refused += 1
            code = REJECT_TLS_PLAIN if stream is None else REJECT_TLS_REQUIRED
            sock.sendall(encode_frame(Rejected(code, "the other kind of connection is needed")))
            return
        while data:
            if stream is not None:
                try:
                    data = stream.receive(data)
                except TlsError:
                    return
                finally:
                    sock.sendall(stream.data_to_send())
            yield from decoder.feed(data)
            data = sock.recv(65536)


def make_status(node_id: int, members: list[wire.MemberStatus], **fields: Any) -> wire.NodeStatus:
    """Return a follower's status, with any field replaced."""
    own = next((m for m in members if m.id == node_id), None)
    status = wire.NodeStatus(
        cluster_id=CLUSTER_ID,
        cluster_name="demo",
        node_id=node_id,
        node_name=f"n{node_id}",
        address=own.address if own else "",
        instance_id=f"instance-{node_id}",
        version=__version__,
        role="follower",
        term=1,
        leader_id=None,
        leader_address="",
        commit_index=0,
        applied_index=0,
        first_log_index=1,
        last_log_index=0,
        snapshot_index=0,
        snapshot_term=0,
        configuration_index=0,
        joint=False,
        members=members,
        started_at="2026-11-23T03:10:12.677Z",
        uptime_ms=60_000,
        storage_state="ok",
        tls=wire.TlsStatus("off"),
    )
    return msgspec.structs.replace(status, **fields)


class FakeCluster:
    """Nodes 1..count over one store and one membership. `leader` is 0 while nobody leads.

    The leader decides about members and transfers by raftnode's own code: see `tests.support.leader`.

    With `credentials`, those of each node or their directory, they speak TLS. `version` is the one that they name.
    `level` is the feature level: locks need 2.

    `interfere` may be set to a function (node id, request) that gives a reply instead of the usual one, or None.
    """

    def __init__(
        self,
        count: int = 3,
        leader: int = 1,
        cluster_id: str = CLUSTER_ID,
        credentials: Mapping[int, Path | Credentials] = MappingProxyType({}),
        version: str = __version__,
        level: int = 1,
    ) -> None:
        # Loaded here, because a process that plays one node does not need it, and no request may wait for it.
        from tests.support.leader import Leader

        self._leader = Leader
        self.cluster_id = cluster_id
        self.version = version
        self.name = "demo" if cluster_id == CLUSTER_ID else cluster_id
        self.machine = SharedMachine()
        self.machine.raise_level(level)
        self.leader = leader
        self.term = 7
        self.log: list[wire.LogEntryView] = []
        self.first_log_index = 1
        self.details: dict[int, NodeDetails] = {}
        self.traffic: dict[int, TrafficTable] = defaultdict(lambda: TrafficTable(time.monotonic))
        """Only a test adds rows."""
        self.has_clocks = False
        """Whether the details have the time of the answer. A fixed time would be a wrong clock a second later."""
        self.events: list[wire.EventRecord] = []
        self.snapshots: dict[int, list[wire.SnapshotInfo]] = {}
        self.interfere: Callable[[int, Any], Reply | None] = lambda _node, _request: None
        self.results: dict[tuple[int, int], wire.Written] = {}
        self.sessions = 0
        self.caller = wire.CallerResult(0)
        self.revocations: set[str] = set()
        """The list that the nodes share."""
        self.stopped: set[int] = set()
        self._reserved: list[socket.socket] = []
        self.nodes = {
            i: FakeNode(
                self._handler(i), node_id=i, cluster_id=cluster_id, credentials=credentials.get(i), version=version
            )
            for i in range(1, count + 1)
        }
        self.members = [wire.MemberStatus(i, f"n{i}", n.address, "voter") for i, n in self.nodes.items()]
        self.highest_id = count
        """The highest id that a member ever had: it is not used again."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes.values():
            node.close()
        for reserved in self._reserved:
            reserved.close()

    @property
    def endpoints(self) -> str:
        """Every node's address, with commas."""
        return ",".join(n.address for n in self.nodes.values())

    def count(self, kind: type) -> int:
        """Return how many requests of this kind all nodes got."""
        return sum(isinstance(r, kind) for n in self.nodes.values() for r in n.requests)

    def stop(self, node_id: int) -> None:
        """End a node; if it leads, nobody does. Nobody listens at its address then, not even another test's node."""
        self.nodes[node_id].close()
        self.stopped.add(node_id)
        host, port = self.nodes[node_id].address.split(":")
        reserved = socket.socket()
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind((host, int(port)))
        self._reserved.append(reserved)
        if self.leader == node_id:
            self.leader = 0

    def restart(self, node_id: int) -> None:
        """Start a stopped node again at its address, without TLS."""
        host, port = self.nodes[node_id].address.split(":")
        handler = self._handler(node_id)
        self.nodes[node_id] = FakeNode(handler, node_id=node_id, cluster_id=self.cluster_id, listen=(host, int(port)))
        self.stopped.remove(node_id)

    def format_wrongly(self, node_id: int, cluster_id: str = "beef", name: str = "demo") -> FakeNode:
        """Replace a node by one that was formatted with another cluster id and the same members. Nobody leads there."""
        self.stop(node_id)
        status = make_status(node_id, self.members, cluster_id=cluster_id, cluster_name=name, role="candidate")

        def answer(request: Any) -> Reply:
            if isinstance(request, wire.GetStatus):
                return wire.StatusResult(0, status)
            return (
                wire.ReadResult(0, 0, self.machine.query(request.query)) if isinstance(request, wire.Read) else HANG_UP
            )

        host, port = self.nodes[node_id].address.split(":")
        stranger = FakeNode(answer, node_id=node_id, cluster_id=cluster_id, listen=(host, int(port)))
        self.nodes[node_id] = stranger
        return stranger

    def status(self, node_id: int) -> wire.NodeStatus:
        """Return what a node says about itself and the cluster."""
        leads = node_id == self.leader
        members = self.members
        if leads:
            members = [
                m
                if m.id == node_id
                else msgspec.structs.replace(
                    m,
                    match_index=len(self.log),
                    next_index=len(self.log) + 1,
                    progress="replicate",
                    last_contact_ms=120,
                    silent_ms=120,
                    promotable=m.kind == "learner",
                )
                for m in members
            ]
        leader = next((m.address for m in self.members if m.id == self.leader), "")
        kind = next((m.kind for m in self.members if m.id == node_id), "voter")
        return make_status(
            node_id,
            members,
            role="leader" if leads else "follower" if kind == "voter" else kind,
            term=self.term,
            cluster_id=self.cluster_id,
            cluster_name=self.name,
            version=self.version,
            leader_id=self.leader or None,
            leader_address=leader,
            commit_index=len(self.log),
            applied_index=len(self.log),
            last_log_index=len(self.log),
            first_log_index=self.first_log_index,
            leader_contact_ms=50 if self.leader and not leads else None,
        )

    def append(self, data: bytes, summary: str) -> int:
        """Put an entry into the log and return its index."""
        index = len(self.log) + 1
        self.log.append(wire.LogEntryView(LogEntry(self.term, index, data, EntryKind.COMMAND), summary))
        return index

    def _details(self, node_id: int) -> NodeDetails:
        details = self.details.get(node_id, NodeDetails(refusals={"connections": LimitRefusals()}))
        if self.has_clocks:
            return msgspec.structs.replace(details, clock_ms=round(time.time() * 1000))
        return details

    def _handler(self, node_id: int) -> Handler:
        def handle(request: Any) -> Reply:
            reply = self.interfere(node_id, request)
            return reply if reply is not None else self._answer(node_id, request)

        return handle

    def _answer(self, node_id: int, request: wire.AnyRequest) -> Reply:
        match request:
            case wire.GetStatus():
                return wire.StatusResult(0, self.status(node_id))
            case wire.GetCaller():
                return self.caller
            case wire.GetRevocations() | wire.AddRevocations():
                return self._revoke(request)
            case wire.GetDetails():
                return wire.DetailsResult(0, encode_details(self._details(node_id)))
            case wire.ProbeLinks():
                return wire.LinksProbed(0, [peer for peer in request.peers if peer != node_id], [])
            case wire.GetClients():
                page = self.traffic[node_id].page(self.cluster_id, node_id, request.after, Traffic())
                return wire.ClientsResult(0, encode_page(page))
            case wire.GetLog():
                return long_poll(request, lambda: self._read_log(request), lambda found: not found.entries)
            case wire.GetLogDigest():
                return self._digest_log(node_id, request)
            case wire.GetKeysDigest():
                return self._digest_keys(node_id, request.index)
            case wire.GetEvents():
                return long_poll(request, lambda: self._read_events(node_id, request), lambda found: not found.events)
            case wire.ListSnapshots():
                return wire.SnapshotsResult(0, self.snapshots.get(node_id, []))
            case wire.TriggerSnapshot():
                return self._snapshot(node_id)
            case wire.Watch():
                return self._watch(request)
            case wire.Read(consistency=wire.Consistency.LOCAL):
                return wire.ReadResult(0, len(self.log), self.machine.query(request.query))
        if node_id != self.leader:
            leader = next((m.address for m in self.members if m.id == self.leader), "")
            return wire.Failed(0, wire.ErrorCode.NOT_LEADER, "another node leads", leader_address=leader)
        return self._lead(request)

    def _revoke(self, request: wire.GetRevocations | wire.AddRevocations) -> Reply:
        if isinstance(request, wire.AddRevocations) and not request.dry_run:
            self.revocations.update(request.revocations)
        return wire.Revocations(0, sorted(self.revocations), stored_by=sorted(self.nodes.keys() - self.stopped))

    def _lead(self, request: wire.AnyRequest) -> Reply:
        match request:
            case wire.OpenSession():
                self.sessions += 1
                return wire.SessionOpened(0, self.sessions)
            case wire.Write():
                return self._write(request)
            case wire.Acknowledge():
                return wire.Acknowledged(0)
            case wire.EvaluateWrite():
                return wire.ReadResult(0, len(self.log), self.machine.evaluate(request.command))
            case wire.Read():
                return wire.ReadResult(0, len(self.log), self.machine.query(request.query))
            case wire.KeepAlive():
                # No key ends here: a test applies an Expire to its machine.
                found = ((key, self.machine.revisions(key)[0] == created) for key, created in request.keys)
                with self.machine.lock:
                    leases = [self.machine.leases.ttl_for(*each) for each in request.leases]
                ttls = [self.ttl_ms(key) if held else 0 for key, held in found] + leases
                ttls = [NEEDS_LOG if request.without_log and ttl > kv.SHORT_TTL_MS_MAX else ttl for ttl in ttls]
                return wire.KeptAlive(0, ttls, self.machine.revision)
            case wire.AwaitLock():
                return self._await_lock(request)
            case wire.GetTtl(key=key):
                with self.machine.lock:
                    item = self.machine.lookup(key, with_value=request.with_value)
                    ttl_ms = self.machine.times.find(name := self.machine.ttl_name(key))[0]
                    return wire.KeyTtl(0, item, self.machine.revision, ttl_ms, ttl_ms, lease_named(name))
            case wire.GetLeases():
                with self.machine.lock:
                    return describe_leases(request, self.machine.leases, lambda name: self.machine.times.find(name)[0])
            case wire.ChangeMembers() | wire.TransferLeadership():
                return self._decide(request)
        raise AssertionError(f"no script for {request}")

    def _await_lock(self, request: wire.AwaitLock) -> Reply:
        """Offer a free slot to every waiter: there is no order here."""
        deadline = Deadline(request.wait_s())

        def look() -> wire.Answer | None:
            with self.machine.lock:
                slots = Slots(self.machine, request.key, request.slots)
                if (free := slots.find_free(())) is not None:
                    return wire.LockTurn(0, (1, 1), [], *free)
                holders = slots.holders(request.seen_revision)
                locks = tuple(item.key for item in holders if self.machine.times.origin(item.key) in HOLDERS)
                return wire.LockTurn(0, (1, 1), holders, locks=locks) if deadline.passed else None

        return look() or Later(look)

    def _write(self, request: wire.Write) -> wire.Written:
        key = (request.session, request.sequence)
        with self.machine.lock:
            if not request.session or key not in self.results:
                index = self.append(request.command, self.machine.describe(request.command))
                self.results[key] = wire.Written(0, index, self.machine.apply(index, request.command))
            return self.results[key]

    def ttl_ms(self, key: bytes) -> int:
        """Return a key's time to live; 0: it has none."""
        with self.machine.lock:
            return self.machine.times.find(key)[0]

    def expire(self, key: bytes) -> None:
        """End a key's time to live. Without this, it lasts for ever."""
        revision = self.machine.revisions(key)[1]
        assert revision, "the key or lease exists"
        self._write(wire.Write(0, 0, 1, 0, kv.encode(kv.Expire([(key, revision)]))))

    def _decide(self, request: wire.ChangeMembers | wire.TransferLeadership) -> wire.Answer:
        """Let raftnode's own code decide and do it. The scripted log has no entry for that."""
        ids = {member.id for member in self.members}
        leader = self._leader(
            self.leader,
            self.members,
            highest_id=self.highest_id,
            term=self.term,
            down=ids & self.stopped,
            name=self.name,
        )
        answer = leader.answer(request)
        if not request.dry_run and not isinstance(answer, wire.Failed):
            now = leader.successor
            self.leader, self.term, self.highest_id = now.node_id, now.current_term, now.configuration.highest_id
            self.members = leader.members
        if isinstance(answer, wire.MembersChanged):
            return msgspec.structs.replace(answer, index=len(self.log))
        return answer

    def _watch(self, request: wire.Watch) -> Reply:
        """Answer when there is a change, or when the time is up."""
        deadline = Deadline(request.wait_ms / 1000)
        watch = self.machine.watch(request.query, lambda: None)

        def look() -> wire.Answer | None:
            with self.machine.lock:
                found = watch.give_up() if deadline.passed else watch.look()
            return None if found is None else wire.ReadResult(0, len(self.log), found)

        return Later(look)

    def _read_log(self, request: wire.GetLog) -> Reply:
        if request.first < self.first_log_index:
            return wire.Failed(
                0, wire.ErrorCode.COMPACTED, f"entry {request.first} was compacted", detail=self.first_log_index
            )
        found = [e for e in self.log if request.first <= e.entry.index <= request.last][: request.entries_max]
        return wire.LogResult(0, found, len(self.log), self.first_log_index)

    def _digest_log(self, node_id: int, request: wire.GetLogDigest) -> Reply:
        """Return the digest of the entries that this node shows, with what a test has changed in them."""
        found = self._handler(node_id)(wire.GetLog(0, request.first, request.last, entries_max=len(self.log)))
        if not isinstance(found, wire.LogResult):
            return found
        return wire.LogDigest(0, sha256(log_digest_input(v.entry for v in found.entries)).digest(), can_continue=True)

    def _digest_keys(self, node_id: int, index: int) -> Reply:
        """Return the digest of the keys that this node shows, with what a test has changed in them."""
        query = kv.encode(kv.List(b"", limit=kv.LIST_ITEMS_MAX))
        found = self._handler(node_id)(wire.Read(0, query, wire.Consistency.LOCAL))
        if not isinstance(found, wire.ReadResult):
            return found
        if found.applied_index != index:
            return wire.Failed(0, wire.ErrorCode.BUSY, "other entries are applied")
        try:
            keys = kv.decode_result(found.result)
        except FrameError:
            return HANG_UP
        if not isinstance(keys, kv.ListResult):
            return HANG_UP
        digest = sha256(keys_digest_input(map(astuple, keys.items))).digest()
        return wire.KeysDigest(0, len(keys.items), digest)

    def _read_events(self, node_id: int, request: wire.GetEvents) -> Reply:
        own = [e for e in self.events if e.node == f"n{node_id}" and e.cursor > request.cursor]
        return wire.EventsResult(0, own, own[-1].cursor if own else request.cursor or f"{node_id}:0")

    def _snapshot(self, node_id: int) -> wire.SnapshotTaken:
        kept = self.snapshots.setdefault(node_id, [])
        index = len(self.log)
        changed = not kept or kept[0].index < index
        if changed:
            kept.insert(0, wire.SnapshotInfo(index, self.term, 4096, "2026-11-23T03:10:12.677Z", f"{index}.snap", [1]))
        return wire.SnapshotTaken(0, changed, kept[0])


def report_as_unreached(cluster: FakeCluster, address: str) -> None:
    """Make the other nodes report that they cannot connect to a member while it has this address."""

    def answer(node: int, request: object) -> wire.StatusResult | None:
        if not isinstance(request, wire.GetStatus):
            return None
        lost = {m.id: "connection refused" for m in cluster.members if m.address == address and m.id != node}
        return wire.StatusResult(0, msgspec.structs.replace(cluster.status(node), cannot_dial=lost))

    cluster.interfere = answer
