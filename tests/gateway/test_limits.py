"""A full gateway closes idle connections, answers probes, and reports its refusals."""

import asyncio
import hashlib
import ssl
from types import SimpleNamespace
from unittest.mock import MagicMock

import msgspec
import pytest
from h2.events import ConnectionTerminated, DataReceived

from raftctl.cluster.gateway_health import Gateway
from raftctl.cluster.gateway_probe import _ask
from raftnode.daemon.loop import new_event_loop
from raftnode.daemon.network import connection_limit
from raftnode.gateway import calls, connection, server, slots, watches
from raftnode.gateway import messages as m
from raftnode.gateway.as_json import to_json
from raftnode.gateway.limits import SMALL_BYTES
from raftnode.gateway.tls import GatewayTls
from tests.gateway.frames import Frames
from tests.gateway.servers import GrpcClient, play
from tests.support.certificates import authority

READY = b"GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n"
LEAKER = {"local_addr": ("127.0.0.2", 0)}
TOKEN = "a-token"
RANGE = m.RangeRequest()
WATCH = m.WatchRequest(create_request=m.WatchCreateRequest(key=b"a"))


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


class User:
    """One connection with either protocol."""

    def __init__(self, reader, writer, protocol, token=""):
        self.reader, self.writer, self.token = reader, writer, token
        self.address = "{}:{}".format(*writer.get_extra_info("sockname"))
        self.grpc = GrpcClient(reader, writer) if protocol == "grpc" else None

    def send(self, request):
        call = next(call for call in calls.CALLS if call.request is type(request))
        if self.grpc:
            return self.grpc.call(call.name, request, ("token", self.token))
        return self.writer.write(post(call.paths, msgspec.json.encode(to_json(request)), self.token))

    async def ask(self, request):
        """Return whether a call gets a response before the connection is closed."""
        stream = self.send(request)
        while data := await self.reader.read(1 << 16):
            events = self.grpc.frames.receive_data(data) if self.grpc else []
            if b"200 OK" in data or any(type(each) is DataReceived and each.stream_id == stream for each in events):
                return True
        return False

    def is_kept(self, rig):
        return any(each.remote == self.address and not each.failure for each in rig.server._connections)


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


def test_a_connection_that_was_used_twice_is_kept_a_minute_longer_after_its_last_call(monkeypatch, clock):
    async def story(rig):
        await keep_busy(rig, post("kv/put"), **LEAKER)
        service = await idle_client(rig)
        clock.now += 100
        await use(service)
        assert await status(rig, READY) == 200
        clock.now += 61
        assert await status(rig, post("kv/range")) is None
        clock.now += 1
        assert await status(rig, post("kv/range")) == 200

    monkeypatch.setattr(slots, "CONNECTIONS_MAX", 2)
    play(story)


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["grpc", "json"])
@pytest.mark.parametrize("proof", ["none", "certificate", "token"])
@pytest.mark.parametrize("use", ["once", "twice", "call", "watch", "lease"])
def test_a_leak_displaces_only_its_own_idle_connections(monkeypatch, tmp_path, clock, tls, protocol, proof, use):
    """test_hosts.py has the whole rule. This checks that real connections report their host and their use to it."""

    async def connect(rig, *requests, **options):
        streams = await rig.connect(ssl=None if proof == "none" else tls.client, **options)
        user = User(*streams, protocol, TOKEN if proof == "token" else "")
        for request in requests:
            assert await user.ask(request)
        return user

    async def story(rig):
        service = await connect(rig, RANGE)
        clock.now += 1
        requests = {"twice": [RANGE, RANGE], "watch": [WATCH], "lease": [m.LeaseGrantRequest(TTL=60)]}
        older = await connect(rig, *requests.get(use, [RANGE]), **LEAKER)
        if use == "call":
            older.send(m.PutRequest())
            await rig.is_asked.wait()
        clock.now += 1
        logins = [m.AuthenticateRequest(name="job", password=TOKEN)] if proof == "token" else []
        newer = await connect(rig, *logins, RANGE, **LEAKER)
        clock.now += 65 if use == "twice" else 5
        await connect(rig, WATCH, **LEAKER)
        assert (older.is_kept(rig), newer.is_kept(rig)) == (use != "once", use == "once")
        is_protected = use in ("call", "watch", "lease")
        assert await (await connect(rig, **LEAKER)).ask(WATCH) != is_protected
        assert older.is_kept(rig) == is_protected
        assert refusals(rig) == ({"connections": 1} if is_protected else {})
        assert await service.ask(RANGE)

    if proof == "certificate":
        own = authority().issue(tmp_path / "job", "raft://test/client/job?role=writer")
        tls.client.load_cert_chain(own / "client.crt", own / "client.key")
    monkeypatch.setattr(slots, "CONNECTIONS_MAX", 3)
    play(story, None if proof == "none" else tls.server)


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("has_tls", [False, True])
def test_a_displaced_client_is_told_to_repeat_only_its_later_calls(one_slot, clock, tls, new_loop, has_tls):
    async def story(rig):
        context = tls.client if has_tls else None
        user = User(*await rig.connect(ssl=context), "grpc", TOKEN)
        assert await user.ask(RANGE)
        # A canceled write may still be applied.
        put = user.send(m.PutRequest())
        await rig.is_asked.wait()
        user.grpc.frames.reset_stream(put)
        user.grpc.flush()
        assert await status(rig, READY, ssl=context) == 200
        clock.now += 65
        assert await status(rig, post("kv/range", token=TOKEN), ssl=context) == 200
        events = user.grpc.frames.receive_data(await user.reader.read())
        assert [(e.last_stream_id, e.error_code) for e in events if type(e) is ConnectionTerminated] == [(put, 0)]

    play(story, tls.server if has_tls else None, new_loop)


def test_a_put_that_was_received_before_the_goaway_does_not_begin_after_it(one_slot, clock):
    async def story(rig):
        user = User(*await rig.connect(), "grpc")
        assert await user.ask(RANGE)
        ((displaced, task),) = rig.server._connections.items()

        def displace(token, agent):
            displaced.fail(connection_limit.IDLE, "displaced")
            return displaced.traffic

        displaced.begin_call = displace
        put = user.send(m.PutRequest())
        *_, goaway = user.grpc.frames.receive_data(await user.reader.read())
        await task
        assert (goaway.last_stream_id, rig.puts) == (put - 2, 0)

    play(story)


def test_a_client_whose_watches_fill_its_streams_counts_for_as_long_as_it_hangs(monkeypatch):
    def counted_by_a_check(rig):
        before = refusals(rig).get("calls", 0)
        rig.server._check()
        return refusals(rig).get("calls", 0) - before

    async def story(rig):
        user = User(*await rig.connect(**LEAKER), "grpc")
        assert await user.ask(WATCH)
        put = user.send(m.PutRequest())
        await rig.is_asked.wait()
        assert counted_by_a_check(rig) == 0, "behind a put, further calls only wait"
        rig.may_answer.set()
        await user.grpc.finish(put)
        assert await user.ask(WATCH)
        assert [counted_by_a_check(rig), counted_by_a_check(rig)] == [1, 1]
        seen = await asyncio.to_thread(_ask, Gateway(1, "n1", f"http://127.0.0.1:{rig.listener.port}", ""), None, 4)
        assert (seen.state, dict(seen.refusals)["calls"] >= 2) == ("healthy", True)
        user.grpc.frames.reset_stream(1)
        assert await user.ask(RANGE)
        assert await status(rig, READY) == 200
        assert counted_by_a_check(rig) == 0

    monkeypatch.setattr(server, "STREAMS_MAX", 2)
    assert "limit=calls refusals=1 remote=127.0.0.2:" in play(story)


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


@pytest.mark.long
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
