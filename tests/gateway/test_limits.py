"""A full gateway closes idle connections, answers probes, and reports its refusals."""

import asyncio
import hashlib
import ssl
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from h2.events import ConnectionTerminated

from raftctl.cluster.gateway_health import Gateway, _ask
from raftnode.daemon.network import connection_limit
from raftnode.gateway import calls, connection, slots, watches
from raftnode.gateway import messages as m
from raftnode.gateway.limits import SMALL_BYTES
from raftnode.gateway.tls import GatewayTls
from tests.gateway.frames import Frames
from tests.gateway.servers import GrpcClient, play
from tests.support.certificates import authority

READY = b"GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n"
LEAKER = {"local_addr": ("127.0.0.2", 0)}
TOKEN = "a-token"


def post(path, body=b"", token=""):
    head = f"POST /v3/{path} HTTP/1.1\r\nHost: x\r\nAuthorization: {token}\r\nContent-Length: {len(body)}\r\n\r\n"
    return head.encode() + body


async def status(rig, request, **options):
    """Return the status of a request on a new connection; None if that is closed."""
    line = await (await rig.send(request, **options)).readline()
    return int(line.split()[1]) if line else None


async def gets_preface(rig, **options):
    return bool(await (await rig.send(Frames().data_to_send(), **options)).read(1))


async def keep_busy(rig, request, **options):
    reader = await rig.send(request, **options)
    await rig.is_asked.wait()
    return reader


async def idle_client(rig, **options):
    client = GrpcClient(*await rig.connect(**options))
    await use(client)
    return client


async def use(client):
    await client.finish(client.call("KV/Range", m.RangeRequest()))


def samples(rig, name):
    return [s for family in rig.server.collect() for s in family.samples if s.name == f"raftnode_gateway_{name}"]


def refusals(rig):
    return {sample.labels["limit"]: sample.value for sample in samples(rig, "limit_refusals_total") if sample.value}


@pytest.fixture
def clock(monkeypatch):
    """Give the connections a clock that only the test advances."""
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    monkeypatch.setattr(slots, "time", clock)
    monkeypatch.setattr(connection, "time", clock)
    return clock


@pytest.fixture
def one_slot(monkeypatch):
    monkeypatch.setattr(slots, "CONNECTIONS_MAX", 1)


@pytest.fixture
def tls(tmp_path):
    """A gateway's files, and the context of a client without a certificate."""
    own = authority().issue(tmp_path, "raft://test/client/n1-gateway?role=writer")
    digest = hashlib.sha256(TOKEN.encode()).hexdigest()
    (own / "access.toml").write_text(f'[[token]]\nname = "job"\nsha256 = "{digest}"\nroles = ["writer"]\n')
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(own / "ca.crt")
    return SimpleNamespace(server=GatewayTls(own, MagicMock()), client=context)


def test_busy_connections_keep_out_clients_but_not_probes(one_slot, clock):
    async def story(rig):
        busy = await keep_busy(rig, post("kv/put"))
        clock.now += 5
        assert await status(rig, post("kv/put")) is None
        assert not await gets_preface(rig)
        assert await status(rig, READY) == 200
        seen = await asyncio.to_thread(_ask, Gateway(1, "n1", f"http://127.0.0.1:{rig.listener.port}", ""), None, 4)
        assert (seen.state, dict(seen.refusals)["connections"]) == ("healthy", 2)
        assert refusals(rig) == {"connections": 2}
        assert samples(rig, "connections_refused_total")[0].value == 2
        rig.may_answer.set()
        assert b"200" in await busy.readline()
        assert rig.puts == 1

    log = play(story)
    assert "cause=limit" in log
    assert "holds=2" in log


def test_a_call_displaces_the_longest_idle_connection(monkeypatch, clock):
    async def story(rig):
        oldest, idlest = await idle_client(rig), await rig.send(post("kv/range"))
        await idlest.readline()
        clock.now += 1
        await use(oldest)
        clock.now += 5
        await idle_client(rig)
        await idlest.read()
        await use(oldest)
        assert refusals(rig) == {}
        assert samples(rig, "connections_refused_total")[0].value == 0

    monkeypatch.setattr(slots, "CONNECTIONS_MAX", 2)
    assert "gateway.idle_closed" in play(story)


def test_a_connection_is_idle_only_two_seconds_after_its_call_has_ended(one_slot, clock):
    async def story(rig):
        client = GrpcClient(*await rig.connect())
        call = client.call("KV/Put", m.PutRequest())
        await rig.is_asked.wait()
        clock.now += 5
        assert await status(rig, post("kv/range")) is None
        rig.may_answer.set()
        await client.finish(call)
        assert await status(rig, READY) == 200
        clock.now += connection_limit.EVICT_IDLE_SECONDS - 0.25
        assert await status(rig, post("kv/range")) is None
        clock.now += 0.25
        assert await status(rig, post("kv/range")) == 200

    play(story)


def test_a_displaced_client_is_not_told_to_repeat_its_earlier_calls(one_slot, clock):
    async def story(rig):
        reader, writer = await rig.connect()
        await use(client := GrpcClient(reader, writer))
        assert await status(rig, READY) == 200
        clock.now += 5
        await idle_client(rig)
        assert ConnectionTerminated not in map(type, client.frames.receive_data(await reader.read()))

    play(story)


@pytest.mark.parametrize(("path", "kept_s"), [("lease/keepalive", 10), ("lease/grant", 60)])
def test_the_holder_of_a_lease_keeps_its_connection_between_renewals(one_slot, clock, path, kept_s):
    async def story(rig):
        assert await status(rig, post(path, b'{"TTL": 3600}')) == 200
        assert await status(rig, READY) == 200
        clock.now += kept_s
        assert await status(rig, post("kv/range")) is None
        clock.now += connection_limit.EVICT_IDLE_SECONDS
        assert await status(rig, post("kv/range")) == 200

    play(story)


def test_a_login_succeeds_at_the_limit_of_calls_so_that_the_next_call_counts(monkeypatch, tls):
    async def story(rig):
        login = post("auth/authenticate", f'{{"name": "job", "password": "{TOKEN}"}}'.encode())
        assert await status(rig, login, ssl=tls.client) == 200

    monkeypatch.setattr(calls, "CALLS_MAX", 0)
    play(story, tls.server)


def test_strangers_neither_displace_a_client_nor_count(monkeypatch, one_slot, clock, tls):
    async def story(rig):
        reader, writer = await rig.connect(ssl=tls.client)
        writer.write(post("kv/range", token=TOKEN))
        await reader.readuntil(b"200 OK")
        clock.now += 5
        assert await status(rig, post("kv/range"), ssl=tls.client) == 400
        assert await status(rig, post("kv/range", token="wrong"), ssl=tls.client) == 401
        assert await status(rig, READY, ssl=tls.client) == 200
        monkeypatch.setattr(calls, "CALLS_MAX", 0)
        assert await status(rig, post("kv/range"), ssl=tls.client) == 429
        assert refusals(rig) == {}
        writer.write(post("kv/range", token=TOKEN))
        await reader.readuntil(b"429")
        assert refusals(rig) == {"calls": 1}

    monkeypatch.setattr(slots, "CONNECTIONS_RESERVED", 1)
    assert "caller=job" in play(story, tls.server)


def test_a_grpc_client_with_a_token_is_counted_and_then_sent_to_other_gateways(one_slot, clock, tls):
    async def story(rig):
        await keep_busy(rig, post("kv/put", token=TOKEN), ssl=tls.client)
        assert await gets_preface(rig, ssl=tls.client)
        frames = Frames().call("KV/Put", bytes(5), ("token", TOKEN))
        *_, last = frames.receive_data(await (await rig.send(frames.data_to_send(), ssl=tls.client, **LEAKER)).read())
        assert isinstance(last, ConnectionTerminated)
        assert (last.last_stream_id, last.error_code) == (0, 0)
        assert not await gets_preface(rig, ssl=tls.client)
        assert (refusals(rig), rig.puts) == ({"connections": 1}, 1)

    play(story, tls.server)


def test_idle_grpc_clients_that_redial_do_not_replace_each_other_forever(monkeypatch, one_slot, clock):
    async def story(rig):
        await idle_client(rig)
        clock.now += 5
        assert await gets_preface(rig, **LEAKER)
        assert await gets_preface(rig, **LEAKER)
        clock.now += 0.5
        rig.server._check()
        assert not await gets_preface(rig, **LEAKER)
        assert await gets_preface(rig)
        clock.now += slots.REDIAL_S
        rig.server._check()
        assert await gets_preface(rig, **LEAKER)

    monkeypatch.setattr(slots, "CONNECTIONS_RESERVED", 1)
    play(story)


def test_a_call_beyond_the_limit_is_refused_and_the_health_checks_succeed(monkeypatch):
    async def story(rig):
        await keep_busy(rig, Frames().call("KV/Put", b"", end=False).call("KV/Put", bytes(5)).data_to_send(), **LEAKER)
        assert await status(rig, post("kv/put")) == 429
        assert await status(rig, READY) == 200
        client = GrpcClient(*await rig.connect())
        await client.finish(client.call("grpc.health.v1.Health/Check", m.HealthCheckRequest()))
        assert refusals(rig) == {"calls": 1}

    monkeypatch.setattr(calls, "CALLS_MAX", 2)
    assert "limit=calls refusals=1 remote=127.0.0.2:" in play(story)


def test_a_refused_watch_is_logged_with_the_client_that_has_the_most(monkeypatch):
    watch = b'{"create_request": {"key": "YQ=="}}\n'

    async def story(rig):
        await (await rig.send(post("watch", watch * 2), **LEAKER)).readuntil(b'"watch_id":"1"')
        await (await rig.send(post("watch", watch * 2))).readuntil(b"3 watches already")
        assert refusals(rig) == {"watches": 1}

    monkeypatch.setattr(watches, "WATCHERS_MAX", 3)
    assert "limit=watches refusals=1 remote=127.0.0.2:" in play(story)


def test_a_request_without_room_is_logged_with_the_client_that_has_the_most(monkeypatch):
    large = post("kv/put", b"{}".ljust(2 * SMALL_BYTES))

    async def story(rig):
        await keep_busy(rig, large, **LEAKER)
        assert await status(rig, large) == 429
        assert refusals(rig) == {"request_bytes": 1}

    monkeypatch.setattr(connection, "HELD_BYTES_MAX", 3 * SMALL_BYTES)
    assert "limit=request_bytes refusals=1 remote=127.0.0.2:" in play(story)


@pytest.mark.parametrize(("possible", "expected"), [(100_000, (4096, 256)), (800, (750, 50)), (8, (7, 1))])
def test_all_slots_fit_in_the_limit_of_open_files(monkeypatch, possible, expected):
    monkeypatch.setattr(slots, "connections_possible", lambda: possible)
    limiter = slots.Slots(MagicMock()).limiter
    assert (limiter.clients_max, limiter.reserved_max) == expected
