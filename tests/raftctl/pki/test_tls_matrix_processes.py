"""Every wrong certificate against one real node: the node's answer and its log line, and raftctl's words and exit code.

Each row is tried twice: by raftctl, which may notice the mistake by itself, and by a caller who takes no notice of it.
What a stranger can send instead of certificates is in tests/daemon/test_tls_connections.py.
"""

import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from raftnode.client.deadline import Deadline
from raftnode.wire.client import GetStatus, NodeStatus, StatusResult, decode_answer
from raftnode.wire.frame import FrameDecoder, encode_frame
from raftnode.wire.hello import PROTOCOL_VERSION, Hello, Rejected, decode_hello_answer
from raftnode.wire.tls import Credentials, TlsError, TlsStream
from tests.raftctl.conftest import Cli
from tests.support.certificates import DAY, Authority, authority, trust
from tests.support.processes import ProcessCluster

ALICE = "raft://test/client/alice?role=admin"
N1 = "raft://test/node/n1"
SLOW_S = 2.0
"""Less than any deadline of the node: who is refused hears it at once."""


class Row(NamedTuple):
    """One certificate. `node` is the code with which the node refuses it, `error` that of raftctl; "": it is good."""

    name: str
    node: str
    error: str
    says: str
    uris: tuple[str, ...] = (ALICE,)
    details: dict[str, Any] = {}
    ca: str = "own"


def unusable(name: str, says: str, *uris: str, **details: Any) -> Row:
    """Return a row for a certificate that names nobody: raftctl does not even connect with it."""
    return Row(name, "tls_name", "E_TLS_FILES", says, uris, details)


ROWS = [
    Row("good", "", "", ""),
    Row("another authority", "tls_ca", "E_TLS_CA", "that is of other CA", ca="other"),
    Row("an authority of the same name", "tls_ca", "E_TLS_CA", "this side's certificate\n", ca="same name"),
    Row("a signed authority", "", "", "", ca="intermediate"),
    Row("expired by a second", "tls_expired", "E_TLS_EXPIRED", "the clock of n1 says", details={"ends_s": -1.0}),
    Row("begins in 4 minutes", "", "", "", details={"begins_s": 240.0}),
    Row("begins in 6 minutes", "tls_not_yet", "E_TLS_NOT_YET", "date -u", details={"begins_s": 360.0}),
    Row("a node's", "", "", "", (N1,)),
    Row("a node's, in grace", "", "", "", (N1,), {"begins_s": -30 * DAY, "ends_s": -13 * DAY}),
    Row(
        "a node's, past it",
        "tls_expired",
        "E_TLS_EXPIRED",
        "renew n1",
        (N1,),
        {"begins_s": -30 * DAY, "ends_s": -15 * DAY},
    ),
    Row("another cluster's", "tls_name", "E_TLS_NAME", "for cluster test, not prod", ("raft://prod/client/alice",)),
    Row("revoked", "denied", "E_DENIED", "a certificate for another name", ("raft://test/client/mallory?role=admin",)),
    Row(
        "a name that lies",
        "",
        "E_DENIED",
        "may not write",
        ("raft://test/client/a?role=monitor",),
        {"common_name": "admin"},
    ),
    Row("a hundred names", "", "", "", (ALICE, *(f"https://example.org/{i}" for i in range(99)))),
    Row("RSA", "", "", "", details={"key": "rsa"}),
    Row("Ed25519", "", "", "", details={"key": "ed25519"}),
    unusable("no URI", "0 raft:// URIs", common_name="alice"),
    unusable("two URIs", "2 raft:// URIs", ALICE, N1),
    unusable("an unknown role", "unknown role 'god'", "raft://test/client/a?role=god"),
    unusable("an unknown parameter", "unknown parameter 'x'", "raft://test/client/a?role=reader&x=1"),
    unusable("a bad escape", "not written with %XX", "raft://test/client/a?role=reader&prefix=a%zz"),
    unusable("half an escape", "not written with %XX", "raft://test/client/a?role=reader&prefix=a%4"),
]


class Connection:
    """A connection to a node, by a caller who checks nothing."""

    def __init__(self, address: str, credentials: Credentials | None) -> None:
        host, port = address.split(":")
        self._socket = socket.create_connection((host, int(port)), SLOW_S)
        self._tls = None if credentials is None else TlsStream(credentials.dialing)
        self._decoder = FrameDecoder()
        self._bodies: list[bytes] = []
        self._send(encode_frame(Hello(PROTOCOL_VERSION)))
        self.refusal = ""
        """The code with which the node refuses the caller; "": it is welcome."""
        try:
            answer = decode_hello_answer(self._body())
            self.refusal = answer.code if isinstance(answer, Rejected) else ""
        except TlsError as error:
            self.refusal = error.code

    def status(self) -> NodeStatus:
        self._send(encode_frame(GetStatus(1)))
        answer = decode_answer(self._body())
        assert isinstance(answer, StatusResult)
        return answer.status

    def close(self) -> None:
        self._socket.close()

    def _send(self, data: bytes) -> None:
        self._socket.sendall(data if self._tls is None else self._tls.protect(data))

    def _body(self) -> bytes:
        while not self._bodies:
            data = self._socket.recv(65536)
            assert data, "the node closes without a word"
            if self._tls is not None:
                data = self._tls.receive(data)
                self._socket.sendall(self._tls.data_to_send())
            self._bodies += self._decoder.feed(data)
        return self._bodies.pop(0)


class Matrix(NamedTuple):
    """A node that speaks TLS only, and a client that has been connected all the time."""

    cluster: ProcessCluster
    good: Connection
    authorities: dict[str, Authority]

    @property
    def address(self) -> str:
        return self.cluster.endpoints[0]

    def refused(self, code: str) -> int:
        """Return how many lines the log has about callers who were refused for this."""
        return sum("event=connection.rejected" in line and f"code={code}" in line for line in self.log)

    @property
    def log(self) -> list[str]:
        return self.cluster.log_text("n1").splitlines()

    def logs(self, condition: Callable[[], object]) -> bool:
        """Whether this becomes true of the log, which is written in the background."""
        deadline = Deadline(SLOW_S)
        while not condition() and deadline.pause():
            pass
        return bool(condition())


@pytest.fixture(scope="module")
def matrix(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Matrix]:
    place = tmp_path_factory.mktemp("matrix")
    cluster = ProcessCluster(place, 1)
    tls = authority().issue(cluster.data_dir("n1") / "tls", N1)
    (tls / "access.toml").write_text('[[revoked]]\nname = "mallory"\n')
    authorities = {
        "own": authority(),
        "other": Authority.create("other CA"),
        "same name": Authority.create("demo CA"),
        "intermediate": Authority.create("another floor", authority()),
    }
    try:
        cluster.start()
        good = _connect(cluster.endpoints[0], Credentials(authority().issue(place / "good", ALICE)))
        with closing(good):
            yield Matrix(cluster, good, authorities)
    finally:
        cluster.kill()


def _connect(address: str, credentials: Credentials) -> Connection:
    """Wait until the node listens and leads."""
    deadline = Deadline(30)
    while True:
        try:
            connection = Connection(address, credentials)
            while connection.status().role != "leader" and deadline.pause():
                pass
            return connection
        except ConnectionRefusedError:
            assert deadline.pause(), "the node does not start"


@pytest.mark.parametrize("row", ROWS, ids=[row.name for row in ROWS])
def test_each_certificate_gets_its_own_answer(matrix: Matrix, cli: Cli, tmp_path: Path, row: Row) -> None:
    before, lines = matrix.good.status(), matrix.refused(row.node)
    directory = matrix.authorities[row.ca].issue(tmp_path / "it", *row.uris, trusted=[authority()], **row.details)
    with closing(Connection(matrix.address, Credentials(directory))) as caller:
        assert caller.refusal == row.node
    if row.node:
        assert matrix.logs(lambda: matrix.refused(row.node))
        assert matrix.refused(row.node) == max(lines, 1), "one line a minute for each reason"
    got = cli("kv put k v --timeout 2s --credentials", str(directory), "-e", matrix.address)
    assert got.code == (0 if not row.error else 2 if row.error == "E_TLS_FILES" else 9)
    assert f"[{row.error}, exit {got.code}]" in got.err or not row.error
    assert row.says in got.err
    after = matrix.good.status()
    assert after.term == before.term
    assert (after.last_log_index > before.last_log_index) == (got.code == 0), "who is refused leaves no trace"


def test_who_shows_no_certificate_is_told_what_is_wanted(matrix: Matrix, cli: Cli, tmp_path: Path) -> None:
    """Without TLS, with nothing but ca.crt, and with a token that no node knows."""
    trust(tmp_path, [authority()])
    for credentials in (None, Credentials(tmp_path)):
        with closing(Connection(matrix.address, credentials)) as caller:
            assert caller.refusal == "tls_required"
    assert "[E_TLS_REQUIRED, exit 9]" in cli("kv get k -e", matrix.address).err
    got = cli("kv get k --credentials", str(tmp_path), "-e", matrix.address)
    assert (got.error, str(tmp_path / "token") in got.err) == ("E_TLS_FILES", True)
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text("a-guess")
    got = cli("kv get k --credentials", str(tmp_path), "-e", matrix.address)
    assert (got.code, "[E_DENIED, exit 9]" in got.err, "does not know the token" in got.err) == (9, True, True)
    assert "a-guess" not in got.err + matrix.cluster.log_text("n1")
    assert matrix.good.status().role == "leader"


def test_an_older_tls_is_refused_in_the_handshake(matrix: Matrix, tmp_path: Path) -> None:
    trust(tmp_path, [authority()])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    host, port = matrix.address.split(":")
    with (
        socket.create_connection((host, int(port)), SLOW_S) as raw,
        pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"),
    ):
        context.wrap_socket(raw, server_hostname=Credentials(tmp_path).dialing.marks[0])
    assert matrix.logs(lambda: "unsupported protocol" in matrix.log[-1])
    assert matrix.good.status().role == "leader"
