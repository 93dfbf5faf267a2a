"""Real clients use a real gateway through JSON and gRPC: calls, errors, limits, and the life of the process."""

import asyncio
import base64
import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
from etcd3gw.client import Etcd3Client
from grpclib import GRPCError, Status
from h2 import events
from h2.errors import ErrorCodes

from raftnode.config.gateway_options import DEFAULTS
from raftnode.gateway import messages as m
from raftnode.gateway.limits import HEADER_BYTES_MAX, HELD_BYTES_MAX, SMALL_BYTES, STREAMS_MAX
from raftnode.gateway.no_grpc import install_advice
from raftnode.testing.cluster import running_node
from tests.gateway.frames import Frames, prefixed
from tests.gateway.processes import WAIT_S, Gateway, running_gateway, streaming, unary
from tests.support.paths import ROOT
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with running_node(tmp_path_factory.mktemp("node")) as address:
        yield address


@pytest.fixture(scope="module")
def gateway(node: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("gateway"), node) as running:
        yield running


def _head(length: int) -> bytes:
    return b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % length


def test_a_json_client_uses_keys_leases_and_transactions(gateway: Gateway) -> None:
    client = Etcd3Client("127.0.0.1", gateway.port, timeout=WAIT_S, api_path="/v3/")
    with client.session:
        client.session.trust_env = False
        lease = client.lease(60)
        assert client.create("json/a", "1", lease=lease)
        assert not client.create("json/a", "2")
        assert client.replace("json/a", "1", "3")
        client.put("json/b", "4", lease=lease)
        assert [value for value, _ in client.get_prefix("json/")] == [b"3", b"4"]
        assert lease.refresh() == 60
        lease.revoke()
        assert client.get("json/b") == []
        assert client.members()[0]["clientURLs"] == [f"http://127.0.0.1:{gateway.port}"]


def test_a_grpc_client_watches_values_larger_than_its_window(gateway: Gateway) -> None:
    async def run() -> None:
        async with gateway.channel() as channel, streaming(channel, "Watch/Watch", m.WatchResponse).open() as watch:
            await watch.send_message(m.WatchRequest(m.WatchCreateRequest(b"grpc")))
            assert (await watch.recv_message()).created
            values = [bytes([number]) * 900_000 for number in range(6)]
            # On another connection, because the unread events fill the window of this one.
            async with gateway.channel() as other:
                for value in values:
                    await unary(other, "KV/Put", m.PutResponse)(m.PutRequest(b"grpc", value))
            seen: list[bytes] = []
            while len(seen) < len(values):
                seen += [event.kv.value for event in (await watch.recv_message()).events]
            assert seen == values
            await watch.cancel()
            await asyncio.to_thread(wait_until, lambda: gateway.metric("watchers") == 0)

    asyncio.run(run())
    assert gateway.metric("request_bytes") == 0


@pytest.mark.parametrize(
    ("name", "message", "status"),
    [
        ("KV/Put", m.PutRequest(), Status.INVALID_ARGUMENT),
        ("KV/Put", b"\x0a\x7f", Status.INVALID_ARGUMENT),
        ("KV/Put", m.PutRequest(b"a", bytes(DEFAULTS.max_request_bytes)), Status.INVALID_ARGUMENT),
        ("KV/Put", m.PutRequest(b"a", lease=1), Status.NOT_FOUND),
        ("Auth/Authenticate", m.AuthenticateRequest("a", "b"), Status.FAILED_PRECONDITION),
        ("Cluster/MemberAdd", b"", Status.UNIMPLEMENTED),
    ],
)
def test_a_failed_grpc_call_leaves_its_connection_usable(
    gateway: Gateway, name: str, message: object, status: Status
) -> None:
    async def run() -> None:
        async with gateway.channel() as channel:
            with pytest.raises(GRPCError) as failed:
                await unary(channel, name, m.PutResponse)(message)
            assert failed.value.status is status
            assert (await unary(channel, "Maintenance/Status", m.StatusResponse)(m.StatusRequest())).leader == 1

    asyncio.run(run())


def _exchange(
    gateway: Gateway, frames: Frames, until: type[events.Event], count: int = 1, after: bytes = b""
) -> list[Any]:
    """Send the frames, and return the first events of a type. Fewer than `count` mean that the connection has ended."""
    found: list[Any] = []
    with gateway.socket() as connection:
        connection.sendall(frames.data_to_send() + after)
        while len(found) < count and (data := connection.recv(1 << 16)):
            found += [event for event in frames.receive_data(data) if isinstance(event, until)]
    return found


def test_a_connection_has_many_grpc_calls(gateway: Gateway) -> None:
    frames = Frames()
    for _ in range(1000):
        frames.call("Watch/Watch", prefixed(m.WatchRequest(m.WatchCreateRequest(b"idle"))))
    assert len(_exchange(gateway, frames, events.ResponseReceived, 1000)) == 1000
    assert frames.remote_settings.max_concurrent_streams == STREAMS_MAX, "this setting makes clients wait"
    wait_until(lambda: gateway.metric("watchers") == gateway.metric("calls_in_progress") == 0)


def test_the_headers_of_a_grpc_call_are_limited(gateway: Gateway) -> None:
    def status(padding: int) -> Frames:
        return Frames().call("Maintenance/Status", prefixed(m.StatusRequest()), ("padding", "a" * padding))

    assert _exchange(gateway, status(HEADER_BYTES_MAX - 1000), events.DataReceived)
    (closed,) = _exchange(gateway, status(HEADER_BYTES_MAX), events.ConnectionTerminated, 2)
    assert closed.error_code == ErrorCodes.ENHANCE_YOUR_CALM


def _frame(kind: int, size: int) -> bytes:
    """Return a frame of stream 1, without flags."""
    return size.to_bytes(3) + bytes((kind, 0, 0, 0, 0, 1)) + bytes(size)


@pytest.mark.parametrize(
    "sent",
    [_frame(1, 16_000) + _frame(9, 16_000) * 4, _frame(1, 2**24 - 1)[: 5 * HEADER_BYTES_MAX]],
    ids=["continuations", "one frame"],
)
def test_large_grpc_headers_are_refused_before_their_end(gateway: Gateway, sent: bytes) -> None:
    """The connection ends with an EOF or a reset. Otherwise, `recv()` raises TimeoutError."""
    with gateway.socket() as connection, suppress(ConnectionError):
        connection.sendall(Frames().data_to_send() + sent)
        while connection.recv(1 << 16):
            pass


def test_the_method_connect_gets_a_response(gateway: Gateway) -> None:
    with gateway.socket() as connection:
        connection.sendall(b"CONNECT /version HTTP/1.1\r\nHost: x\r\n\r\n")
        assert connection.recv(10) == b"HTTP/1.1 4"


@pytest.mark.parametrize(
    ("body", "status"),
    [
        (prefixed(m.PutRequest(b"a", bytes(100_000)), is_compressed=True), Status.OK),
        (prefixed(m.PutRequest(b"a", bytes(DEFAULTS.max_request_bytes)), is_compressed=True), Status.INVALID_ARGUMENT),
        (b"\1" + prefixed(m.PutRequest(b"a"))[1:], Status.UNIMPLEMENTED),
    ],
    ids=["gzip", "too large", "not gzip"],
)
def test_a_grpc_request_may_be_compressed(gateway: Gateway, body: bytes, status: Status) -> None:
    frames = Frames().call("KV/Put", body, ("grpc-encoding", "gzip"))
    (end,) = _exchange(gateway, frames, events.TrailersReceived if status is Status.OK else events.ResponseReceived)
    assert int(dict(end.headers)[b"grpc-status"]) == status.value
    wait_until(lambda: gateway.metric("request_bytes") == 0)


def test_a_call_is_answered_after_the_goaway_of_its_client(gateway: Gateway) -> None:
    """grpc-js sends GOAWAY when a watch is canceled, and waits for its other calls."""
    frames = Frames().call("KV/Put", prefixed(m.PutRequest(b"a")))
    goaway = b"\0\0\x08\x07" + bytes(13)
    assert _exchange(gateway, frames, events.TrailersReceived, after=goaway)


def test_json_errors_have_the_form_of_etcd(gateway: Gateway) -> None:
    text = "etcdserver: key is not provided"
    assert gateway.post("/v3/kv/put", {}) == (400, {"error": text, "code": 3, "message": text})
    assert gateway.post("/v3/kv/put", {"key": "YQ==", "lease": 1})[0] == 404
    assert gateway.post("/v3/cluster/member/add", {})[0] == gateway.post("/v2/keys/a", {})[0] == 501
    assert gateway.post("/health", {}) == (200, {"health": "true", "reason": ""})
    assert gateway.post("/version", {})[1]["etcdcluster"] == "3.5.0"
    with gateway.connect() as connection:
        connection.request("GET", "/other")
        assert connection.getresponse().status == 404


def test_the_list_of_members_has_the_advertised_url(tmp_path: Path) -> None:
    with running_node(tmp_path) as node, running_gateway(tmp_path, node, "--advertise=http://g1.test:2379/") as gateway:
        assert gateway.post("/v3/cluster/member/list", {})[1]["members"][0]["clientURLs"] == ["http://g1.test:2379"]


@pytest.mark.parametrize("path", ["/readyz", "/livez"])
def test_it_has_the_probes_of_etcd(gateway: Gateway, path: str) -> None:
    with gateway.connect() as connection:
        connection.request("GET", path)
        assert connection.getresponse().read() == b"ok\n"


def test_a_json_watch_ends_with_its_connection(gateway: Gateway) -> None:
    with gateway.watch("dw==") as watch:
        gateway.post("/v3/kv/put", {"key": "dw==", "value": "MQ=="})
        assert json.loads(watch.readline())["result"]["events"][0]["kv"]["value"] == "MQ=="
        assert gateway.metric("watchers") == 1
    wait_until(lambda: gateway.metric("watchers") == gateway.metric("calls_in_progress") == 0)


@pytest.mark.parametrize(
    "sent",
    [_head(DEFAULTS.json_bytes_max + 1), b"GET /" + b"a" * HEADER_BYTES_MAX, b"\x16\x03\x01\x02\x00"],
    ids=["body", "header", "tls"],
)
def test_invalid_or_large_http_is_refused_before_its_end(gateway: Gateway, sent: bytes) -> None:
    with gateway.socket() as connection:
        connection.sendall(sent)
        assert connection.recv(12) == b"HTTP/1.1 400"


def test_a_client_that_sends_all_of_a_large_body_gets_the_refusal(gateway: Gateway) -> None:
    status, body = gateway.post("/v3/kv/put", {"key": "YQ==", "value": "a" * 2 * DEFAULTS.max_request_bytes})
    assert (status, body["message"]) == (400, "etcdserver: request is too large")


def test_unfinished_requests_share_a_bounded_memory(gateway: Gateway) -> None:
    size, put = 1 << 20, {"key": "YQ==", "value": base64.b64encode(bytes(SMALL_BYTES)).decode()}
    with ExitStack() as stack:
        for _ in range(HELD_BYTES_MAX // size):
            stack.enter_context(gateway.socket()).sendall(_head(size + 1) + bytes(size))
        wait_until(lambda: gateway.metric("request_bytes") == HELD_BYTES_MAX)
        assert gateway.post("/v3/kv/put", put)[0] == 429
        assert gateway.post("/v3/kv/put", {"key": "YQ=="})[0] == 200
    wait_until(lambda: gateway.metric("request_bytes") == 0)
    assert gateway.post("/v3/kv/put", put)[0] == 200


def test_without_the_extra_grpc_is_refused_by_name(node: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run() -> None:
        async with gateway.channel() as channel:
            for _ in range(2):
                with pytest.raises(GRPCError, match=r"UNIMPLEMENTED.*extra etcd"):
                    await unary(channel, "KV/Put", m.PutResponse)(m.PutRequest(b"a"))

    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    with running_gateway(tmp_path, node, program=["tests.gateway.without_grpc"]) as gateway:
        asyncio.run(run())
        assert gateway.post("/v3/kv/put", {"key": "YQ=="})[0] == 200
        assert install_advice() in gateway.log.read_text()


def test_it_notifies_systemd_and_stops_in_order(node: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        systemd.settimeout(WAIT_S)
        monkeypatch.setenv("NOTIFY_SOCKET", "@" + systemd.getsockname()[1:].decode())
        with running_gateway(tmp_path, node) as gateway, gateway.watch("YQ=="):
            assert b"READY=1" in systemd.recv(1000)
            gateway.process.terminate()
            wait_until(lambda: b"STOPPING=1" in systemd.recv(1000))
            assert gateway.process.wait(WAIT_S) == 0
            assert "gateway.stopped" in gateway.log.read_text()


@pytest.mark.parametrize(
    ("host", "options", "named"),
    [
        ("0.0.0.0", [], "--no-tls"),
        ("127.0.0.1", ["--advertise", "example"], "--advertise"),
        ("127.0.0.1", ["--credentials", "missing"], "missing"),
        ("127.0.0.1", ["--etcd-version", "3.6"], "--etcd-version"),
        ("127.0.0.1", ["--max-txn-ops", "513"], "512"),
        ("127.0.0.1", ["--max-request-bytes", "10485760"], "8388608"),
    ],
)
def test_wrong_options_are_usage_errors(node: str, tmp_path: Path, host: str, options: list[str], named: str) -> None:
    # The node has this port, so a gateway that skips a check cannot listen either.
    listen = f"{host}:{node.rpartition(':')[2]}"
    command = [sys.executable, "-m", "raftnode", "gateway", "--node", node, "--listen", listen, *options]
    done = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, timeout=WAIT_S)
    assert done.returncode == 2
    assert named in done.stderr


@pytest.mark.parametrize(("operations", "size"), [(2, 1024), (512, 8 << 20)])
def test_options_set_the_version_and_the_limits(tmp_path: Path, operations: int, size: int) -> None:
    def puts(count: int) -> dict[str, Any]:
        return {"success": [{"request_put": {"key": f"{number:04}"}} for number in range(count)]}

    def put(length: int) -> dict[str, str]:
        return {"key": "YQ==", "value": base64.b64encode(bytes(length)).decode()}

    async def use_grpc() -> None:
        async with gateway.channel() as channel:
            assert (await unary(channel, "Maintenance/Status", m.StatusResponse)(b"")).version == "3.6.5"
            await unary(channel, "KV/Put", m.PutResponse)(m.PutRequest(b"a", bytes(size - 8)))
            with pytest.raises(GRPCError, match="request is too large"):
                await unary(channel, "KV/Put", m.PutResponse)(m.PutRequest(b"a", bytes(size)))
            found = await unary(channel, "KV/Range", m.RangeResponse)(m.RangeRequest(b"a"))
            assert len(found.kvs[0].value) == size - 8

    options = ["--etcd-version=3.6.5", f"--max-txn-ops={operations}", f"--max-request-bytes={size}"]
    with running_node(tmp_path) as node, running_gateway(tmp_path, node, *options) as gateway:
        asyncio.run(use_grpc())
        assert gateway.post("/version", {})[1] == {"etcdserver": "3.6.5", "etcdcluster": "3.6.0"}
        assert len(gateway.post("/v3/kv/txn", puts(operations))[1]["responses"]) == operations
        assert "too many operations" in gateway.post("/v3/kv/txn", puts(operations + 1))[1]["error"]
        assert gateway.post("/v3/kv/put", put(size - 8))[0] == 200
        assert "too large" in gateway.post("/v3/kv/put", put(size * 9 // 8))[1]["error"]
