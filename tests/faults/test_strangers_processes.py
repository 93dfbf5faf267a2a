"""Scripts that know the protocol, against real nodes with TLS: whoever may not is refused, and leaves no trace.

One cluster serves all of them, one after the other.
"""

import contextlib
import datetime
import hashlib
import signal
import socket
import ssl
import weakref
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
import tomli_w

from raftnode import __version__
from raftnode.client.deadline import Deadline
from raftnode.core.messages import (
    AppendEntriesRequest,
    InstallSnapshotRequest,
    PreVoteRequest,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raftnode.core.types import LogEntry
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.client import NodeStatus, decode_answer
from raftnode.wire.frame import FrameDecoder, encode_frame
from raftnode.wire.hello import PROTOCOL_VERSION, Hello, Rejected, Welcome, decode_hello_answer
from raftnode.wire.identity import ROLES
from raftnode.wire.peer import PeerRequest
from raftnode.wire.tls import Context, Credentials, TlsError, TlsStream
from tests.faults.clusters import running_target
from tests.replica.access import ALLOWED, SAMPLES
from tests.support.certificates import Authority
from tests.support.processes import ProcessCluster
from tests.support.replicas import failed
from tests.support.scale import SECONDS_MAX
from tests.support.target import PATIENCE, Target

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]

CLIENT = Hello(PROTOCOL_VERSION)
SECRET = b"the secret"


class Script:
    """One connection by hand: it says what it wants, whatever it is told, and believes whoever answers."""

    def __init__(self, address: str, credentials: Path | None = None, *, is_plain: bool = False) -> None:
        """Without `credentials` it shows no certificate."""
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), PATIENCE)
        weakref.finalize(self, self.socket.close)
        self.heard = b""
        """All plain bytes that have come."""
        self.is_over = False
        self._bodies: list[bytes] = []
        self._decoder = FrameDecoder()
        self.tls: TlsStream | None = None
        if not is_plain:
            context = Context(ssl.PROTOCOL_TLS_CLIENT) if credentials is None else Credentials(credentials).dialing
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
            self.tls = TlsStream(context)

    def say(self, *messages: msgspec.Struct) -> Script:
        data = b"".join(map(encode_frame, messages))
        with contextlib.suppress(ConnectionError):
            self.socket.sendall(data if self.tls is None else self.tls.protect(data))
        return self

    def next(self) -> bytes | None:
        """Return the next frame's body; None where the node has hung up or ended TLS with an alert."""
        while not self._bodies and not self.is_over:
            try:
                data = self.socket.recv(65536)
                plain = data if self.tls is None else self.tls.receive(data)
                if self.tls is not None:
                    self.socket.sendall(self.tls.data_to_send())
            except ConnectionError, TlsError:
                data = b""
            if data:
                self.heard += plain
                self._bodies += self._decoder.feed(plain)
            else:
                self.is_over = True
        return self._bodies.pop(0) if self._bodies else None

    def refusal(self, hello: Hello) -> str:
        """Return the code with which the node refuses a Hello; empty: it welcomes the caller."""
        answer = decode_hello_answer(self.say(hello).next() or b"")
        return answer.code if isinstance(answer, Rejected) else ""

    def ask(self, request: wire.AnyRequest) -> wire.Answer | None:
        body = self.say(request).next()
        return None if body is None else decode_answer(body)


def picture(statuses: dict[str, NodeStatus]) -> dict[str, tuple[object, ...]]:
    """Return what no stranger may change."""
    return {
        name: (s.started_at, s.term, s.leader_id, s.last_log_index, s.members and [m.name for m in s.members])
        for name, s in statuses.items()
    }


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    with running_target(tmp_path_factory.mktemp("strangers")) as target:
        with target.client() as client:
            client.put("other/key", SECRET)
            client.put("app/key", b"1")
        yield target


@pytest.fixture
def unhurt(target: Target) -> Iterator[None]:
    """Nothing that the test does may change the cluster."""
    target.cluster.wait_caught_up()
    before = picture(target.cluster.statuses())
    yield
    assert picture(target.cluster.statuses()) == before
    assert len(before) == 3


def peer_requests(sender: int, term: int) -> list[PeerRequest]:
    """Return what a leader and a candidate could say, each a reason to follow, to vote or to forget."""
    entry = LogEntry(term, 1, b"forged")
    return [
        AppendEntriesRequest(term, sender, 0, 0, [], 0),
        AppendEntriesRequest(term, sender, 0, 0, [entry], 1),
        RequestVoteRequest(term, sender, 2**40, term, leadership_transfer=True, to_voter=True),
        PreVoteRequest(term, sender, 2**40, term),
        TimeoutNowRequest(term, sender),
        InstallSnapshotRequest(term, sender, 2**40, term, 0, b"forged", True),
    ]


def strangers(target: Target) -> dict[str, Path | None]:
    """Return what scripts show that belong to nobody."""
    node, client = "raft://test/node/n1", "raft://test/client/admin?role=admin"
    other, same_name = Authority.create("other CA"), Authority.create("demo CA")
    return {
        "no certificate": None,
        "another authority": target.certificate(client, ca=other),
        "another authority with the same name": target.certificate(node, ca=same_name),
        "a client's key that signs a node's name": target.certificate(node, ca=self_made(target)),
        "another cluster of the authority": target.certificate("raft://prod/client/admin?role=admin"),
        "another cluster's node": target.certificate("raft://prod/node/n1"),
        "a certificate that has ended": target.certificate(client, ends_s=-1.0),
        "a certificate that begins later": target.certificate(client, begins_s=3600.0),
        "no name": target.certificate(common_name="n1"),
        "two names": target.certificate(client, node),
    }


def self_made(target: Target) -> Authority:
    """Return a client's certificate of the right authority, as if it were an authority itself."""
    from cryptography import x509
    from cryptography.hazmat.primitives import serialization

    files = target.certificate("raft://test/client/mallory?role=writer")
    certificate = x509.load_pem_x509_certificate((files / "client.crt").read_bytes())
    key = serialization.load_pem_private_key((files / "client.key").read_bytes(), None)
    return Authority(certificate, key, (certificate,))


def test_a_stranger_is_refused_whatever_it_says(target: Target, unhurt: None) -> None:
    """As a client and as a member, with everything that it could want in the same breath."""
    cluster = target.cluster
    status = cluster.statuses()["n1"]
    requests = [SAMPLES.get(kind, kind)(number) for number, kind in enumerate(ALLOWED, 1)]
    for what, credentials in [*strangers(target).items(), ("no TLS", None)]:
        for number, name in enumerate(cluster.names, 1):
            said: list[list[Any]] = [[CLIENT, *requests], [Hello(PROTOCOL_VERSION, token="guessed"), *requests]]
            for member in (number % 3 + 1, 99):
                hello = Hello(PROTOCOL_VERSION, status.cluster_id, member, "", number, version=__version__)
                said.append([hello, *peer_requests(member, status.term + 1)])
            for messages in said:
                script = Script(cluster.addresses[name], credentials, is_plain=what == "no TLS").say(*messages)
                answer = script.next()
                assert answer is None or isinstance(decode_hello_answer(answer), Rejected), (what, messages[0])
                assert script.next() is None
                # With a certificate of the authority one is shown the node's own, which names it.
                is_known = credentials is not None and not what.startswith("another authority")
                names = [member.encode() for member in cluster.names if not (is_known and member == name)]
                for secret in (*names, b"127.0.0.1", SECRET):
                    assert secret not in script.heard, (what, messages[0], script.heard)
                assert is_known or script.tls is None or script.tls.certificate is None, what


def outside(role: str) -> list[wire.AnyRequest]:
    """Return what a client with this role, and with the prefix app/ where it has keys, may not ask."""
    asked = [SAMPLES.get(kind, kind) for kind, roles in ALLOWED.items() if role not in roles]
    requests = [make(number) for number, make in enumerate(asked, 1)]
    if role not in ("reader", "writer"):
        return requests
    key = b"other/key"
    for query in (kv.Get(key), kv.List(b""), kv.List(b"", b"app/"), kv.List(b"app"), kv.Changes(b"", 0)):
        for consistency in wire.Consistency:
            requests.append(wire.Read(0, kv.encode(query), consistency))
        requests.append(wire.Watch(0, kv.encode(query), 1))
    for command in (kv.Put(key, b"x"), kv.CompareAndSet(key, b"", b"x"), kv.Increment(key), kv.Delete(key, 1)):
        requests += [wire.Write(0, 0, 1, 0, kv.encode(command)), wire.EvaluateWrite(0, kv.encode(command))]
    return requests


@pytest.mark.parametrize("role", [role for role in ROLES if role != "admin"])
def test_a_client_gets_nothing_outside_of_its_role_and_is_no_node(target: Target, unhurt: None, role: str) -> None:
    """At the leader and at a follower. What it is told names no value, and no key but the one that it asked for."""
    prefix = "&prefix=app/" if role in ("reader", "writer") else ""
    credentials = target.certificate(f"raft://test/client/{role}?role={role}{prefix}")
    statuses = target.cluster.statuses()
    cluster_id, term = statuses["n1"].cluster_id, statuses["n1"].term
    for number, name in enumerate(target.cluster.names, 1):
        address = target.cluster.addresses[name]
        script = Script(address, credentials)
        assert not script.refusal(CLIENT)
        for request in outside(role):
            answer = script.ask(request)
            assert isinstance(answer, wire.Failed), (request, answer)
            assert answer.code is wire.ErrorCode.DENIED, (request, answer)
        assert SECRET not in script.heard
        for member in (number % 3 + 1, 99):
            script = Script(address, credentials)
            assert (
                script.refusal(Hello(PROTOCOL_VERSION, cluster_id, member, "", number, version=__version__))
                == "tls_name"
            )
            for message in peer_requests(member, term + 1):
                script = Script(address, credentials).say(CLIENT, message)
                assert isinstance(decode_hello_answer(script.next() or b""), Welcome)
                # It may read like a request of another version.
                answer = script.next()
                assert answer is None or failed(decode_answer(answer)).code is wire.ErrorCode.BAD_REQUEST


def lead(target: Target) -> tuple[str, str]:
    """Return the name and the address of the leader."""
    name = target.cluster.wait_leader()
    return name, target.cluster.addresses[name]


def welcomed(address: str, credentials: Path, hello: Hello = CLIENT) -> Script:
    """Return a connection on which the node takes requests."""
    script = Script(address, credentials)
    assert not script.refusal(hello)
    return script


def test_a_session_stays_its_owners_when_the_leader_changes(target: Target) -> None:
    """Another writer may neither write in it nor learn a result from it."""
    alice, mallory = (target.certificate(f"raft://test/client/{name}?role=writer") for name in ("alice", "mallory"))
    command = kv.encode(kv.Increment(b"count"))
    leader, address = lead(target)
    owner = welcomed(address, alice)
    opened = owner.ask(wire.OpenSession(1))
    assert isinstance(opened, wire.SessionOpened)
    first = owner.ask(wire.Write(2, opened.session, 1, 0, command))
    assert isinstance(first, wire.Written)
    for _ in range(2):
        thief = welcomed(address, mallory)
        for sequence, acknowledged in ((1, 0), (2, 1), (1000, 999)):
            answer = thief.ask(wire.Write(3, opened.session, sequence, acknowledged, command))
            assert isinstance(answer, wire.Failed)
            assert answer.code is wire.ErrorCode.DENIED
            assert "alice" not in answer.message
        again = welcomed(address, alice).ask(wire.Write(4, opened.session, 1, 0, command))
        assert isinstance(again, wire.Written)
        assert again.result == first.result
        moved = welcomed(address, target.admin).ask(wire.TransferLeadership(5))
        assert isinstance(moved, wire.LeadershipTransferred)
        before = leader
        leader, address = lead(target)
        assert leader != before


def test_who_may_change_the_members_cannot_have_the_data_sent_to_itself(target: Target) -> None:
    """An operator, and the thief of a node's certificate, add a member at their own address: the leader hangs up."""
    operator = target.certificate("raft://test/client/operator?role=operator")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE)
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        add = wire.MemberOperation(wire.MemberAction.ADD_LEARNER, name="n9", address=address)
        added = welcomed(lead(target)[1], operator).ask(wire.ChangeMembers(1, [add]))
        assert isinstance(added, wire.MembersChanged)
        (node,) = (member.id for member in added.members if member.name == "n9")
        stolen = target.cluster.data_dir("n2") / "tls"
        for shown in (target.certificate("raft://test/client/n9?role=admin"), stolen):
            accepted = listener.accept()[0]
            accepted.settimeout(PATIENCE)
            tls = TlsStream(Credentials(shown).accepting)
            heard = b""
            with contextlib.suppress(ConnectionError, TlsError):
                while data := accepted.recv(65536):
                    heard += tls.receive(data)
                    accepted.sendall(tls.data_to_send())
            assert heard == b"", shown
            accepted.close()
        remove = wire.MemberOperation(wire.MemberAction.REMOVE, node)
        assert isinstance(welcomed(lead(target)[1], operator).ask(wire.ChangeMembers(2, [remove])), wire.MembersChanged)


def test_a_stolen_node_speaks_for_no_other_and_for_nobody_once_it_is_revoked(target: Target) -> None:
    """Until then it may do what a node may. A token that has ended and a revoked client are out in the same way."""
    cluster, stolen = target.cluster, target.cluster.data_dir("n2") / "tls"
    address, cluster_id = cluster.addresses["n1"], cluster.statuses()["n1"].cluster_id
    for node, code in ((3, "tls_name"), (99, "tls_name"), (2, "instance")):
        assert (
            Script(address, stolen).refusal(Hello(PROTOCOL_VERSION, cluster_id, node, "", 1, version=__version__))
            == code
        )
    writer = target.certificate("raft://test/client/mallory?role=writer")
    anonymous = target.certificate("raft://test/client/nobody")
    for file in anonymous.glob("client.*"):
        file.unlink()
    greeting = Hello(PROTOCOL_VERSION, token="once")
    callers = [(stolen, CLIENT), (writer, CLIENT), (anonymous, greeting)]
    files = [cluster.data_dir(name) / "tls" / "access.toml" for name in cluster.names]
    token: dict[str, object] = {"name": "ci", "sha256": hashlib.sha256(b"once").hexdigest(), "roles": ["reader"]}
    access(cluster, files, {"token": [token]})
    poll(lambda: not Script(address, anonymous).refusal(greeting))
    there = [welcomed(address, credentials, hello) for credentials, hello in callers]
    token["until"] = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
    serial = Credentials(stolen).certificate.serial
    access(cluster, files, {"token": [token], "revoked": [{"serial": serial}, {"name": "mallory"}]})
    for script, (credentials, hello) in zip(there, callers, strict=True):
        assert script.next() is None
        assert Script(address, credentials).refusal(hello) == "denied"
    access(cluster, files, {})
    cluster.wait_caught_up()


def test_a_stolen_backup_has_all_data_and_no_private_key(target: Target) -> None:
    """It is not encrypted, but nobody can come with it as a node or a client."""
    backup = welcomed(lead(target)[1], target.certificate("raft://test/client/backup?role=backup"))
    assert isinstance(backup.ask(wire.TriggerSnapshot(1)), wire.SnapshotTaken)
    piece = backup.ask(wire.ReadSnapshot(2))
    assert isinstance(piece, wire.SnapshotPiece)
    assert (len(piece.data), SECRET in piece.data) == (piece.snapshot.size_bytes, True)
    for name in target.cluster.names:
        key = (target.cluster.data_dir(name) / "tls" / "node.key").read_bytes()
        assert not any(line in piece.data for line in key.splitlines())


def access(cluster: ProcessCluster, files: list[Path], content: dict[str, object]) -> None:
    """Give all nodes this access.toml."""
    for name, file in zip(cluster.names, files, strict=True):
        file.write_text(tomli_w.dumps(content))
        cluster.signal(name, signal.SIGHUP)


def poll(condition: Callable[[], bool]) -> None:
    deadline = Deadline(PATIENCE)
    while not condition():
        assert deadline.pause()
