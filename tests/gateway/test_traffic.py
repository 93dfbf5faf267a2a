"""What a gateway counts for each client, and to whom it shows that."""

import hashlib
import json
import ssl
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from raftnode.config.access_file import Token, render_token
from raftnode.gateway import messages as m
from raftnode.gateway.tls import GatewayTls
from raftnode.wire.client import TlsStatus
from raftnode.wire.identity import CLIENT, ROLES, Identity, Right
from raftnode.wire.traffic import Traffic, decode_page
from tests.gateway.frames import prefixed
from tests.gateway.servers import GrpcClient, play
from tests.support.certificates import authority
from tests.support.waiting import until


def rows(rig):
    return {(row.client, row.program): row for row in rig.server._traffic.page("", 1, 0, Traffic()).rows}


async def ask(connection, target, body=b"", *, agent=b"raftctl", token=""):
    """Return the status and the body of the response, and its whole size."""
    reader, writer = connection
    head = f"{'POST' if body else 'GET'} {target} HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n"
    writer.write(head.encode() + b"Authorization: %s\r\nUser-Agent: %s\r\n\r\n" % (token.encode(), agent) + body)
    head = await reader.readuntil(b"\r\n\r\n")
    body = await reader.readexactly(int(head.partition(b"Content-Length: ")[2].split()[0]))
    return int(head.split()[1]), body, len(head) + len(body)


def test_json_calls_count_for_their_user_agent():
    body = json.dumps({"key": "YQ==", "limit": 6400}).encode()

    async def story(rig):
        connection = await rig.connect()
        sizes = [(await ask(connection, "/v3/kv/range", body, agent=b"My \xffApp/1.2 (Linux)"))[2] for _ in range(2)]
        page = decode_page((await ask(await rig.connect(), "/clients"))[1])
        (row,) = page.rows
        assert (page.cluster_id, page.node_id) == (rig.status.cluster_id, 1)
        assert (row.client, row.program, row.version, row.host) == ("", "My \ufffdApp", "1.2", "127.0.0.1")
        assert (row.connections, row.opened, row.requests, row.bytes_in) == (1, 1, 2, 2 * len(body))
        assert row.bytes_out == sum(sizes)
        assert decode_page((await ask(await rig.connect(), f"/clients?after={row.number}"))[1]).rows == []
        for query in ("after=x", "after=-1", "after=" + "9" * 5000, "limit=1"):
            assert (await ask(connection, f"/clients?{query}", agent=b"other"))[0] == 400
        connection[1].close()
        await until(lambda: not rows(rig)["", "other"].connections)
        assert rows(rig)["", "My \ufffdApp"].connections == 0

    play(story)


@pytest.mark.parametrize("size", [640, 640_000])
def test_grpc_calls_on_one_connection_count_for_their_own_clients(size):
    async def story(rig):
        client = GrpcClient(*await rig.connect())
        client.flush()
        await until(lambda: rows(rig))
        assert [(key, row.connections) for key, row in rows(rig).items()] == [(("", ""), 1)]
        large, small = m.RangeRequest(key=b"a" * 50, limit=size), m.RangeRequest(key=b"a", limit=64)
        first = client.call("KV/Range", large, ("user-agent", "grpc-go/1.60.0"))
        second = client.call("KV/Range", small, ("user-agent", "quiet"))
        await client.finish(first, second)
        heavy, quiet = rows(rig).values()
        assert [(row.program, row.version, row.requests, row.connections, row.opened) for row in (heavy, quiet)] == [
            ("grpc-go", "1.60.0", 1, 0, 1),
            ("quiet", "", 1, 1, 0),
        ]
        assert (heavy.bytes_in, quiet.bytes_in) == (len(prefixed(large)), len(prefixed(small)))
        assert heavy.bytes_out == pytest.approx(client.received[first], abs=5)
        assert quiet.bytes_out == pytest.approx(client.received[second], abs=5)

    play(story)


def test_each_message_of_a_stream_is_a_request():
    async def story(rig):
        client = GrpcClient(*await rig.connect())
        client.frames.call("Lease/LeaseKeepAlive", prefixed(m.LeaseKeepAliveRequest(ID=1)) * 7)
        client.flush()
        await client.finish(1)
        assert rows(rig)["", ""].requests == 1 + 7

    play(story)


@pytest.fixture
def secured(tmp_path):
    """A gateway's files, with a token for each role that is the role's name, and the context of its clients."""
    own = authority().issue(tmp_path, "raft://test/client/n1-gateway?role=writer")
    tokens = (Token(Identity("", CLIENT, role, (role,)), hashlib.sha256(role.encode()).hexdigest()) for role in ROLES)
    (own / "access.toml").write_text("".join(map(render_token, tokens)))
    context = ssl.create_default_context(cafile=own / "ca.crt")
    context.check_hostname = False
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return GatewayTls(own, MagicMock()), context


def test_only_a_caller_with_the_right_status_gets_the_list(secured):
    tls, context = secured

    async def story(rig):
        rig.status = replace(rig.status, tls=TlsStatus("required"))
        for token, status in (("", 400), ("unknown", 401)):
            assert (await ask(await rig.connect(ssl=context), "/clients", token=token))[0] == status
        assert rows(rig) == {}
        connection = await rig.connect(ssl=context)
        for role, rights in ROLES.items():
            assert (await ask(connection, "/clients", token=role))[0] == (200 if Right.STATUS in rights else 403)
        assert {key: row.requests for key, row in rows(rig).items()} == {(role, "raftctl"): 1 for role in ROLES}

    play(story, tls)


@pytest.mark.parametrize("token", ["outdated", ""])
def test_calls_without_valid_credentials_do_not_count_for_a_neighbor_behind_a_proxy(secured, token):
    tls, context = secured

    def totals(rig):
        return {key: (row.requests, row.bytes_in, row.bytes_out, row.seen_at) for key, row in rows(rig).items()}

    async def story(rig):
        connection = await rig.connect(ssl=context)
        assert (await ask(connection, "/v3/kv/range", b"{}", token="reader"))[0] == 200
        client = GrpcClient(*await rig.connect(ssl=context))
        await client.finish(client.call("KV/Range", m.RangeRequest(key=b"a"), ("token", "writer")))
        before = totals(rig)
        assert [requests for requests, *_ in before.values()] == [1, 1]
        for _ in range(2):
            assert (await ask(connection, "/v3/kv/range", b"{}", token=token))[0] in (400, 401)
            assert (await ask(connection, "/health", token=token))[0] == 200
            client.call("KV/Range", m.RangeRequest(key=b"a"), ("token", token))
        await until(lambda: rig.server._calls.ended.total() == 6)
        assert totals(rig) == before
        await ask(connection, "/v3/kv/range", b"{}", token="reader")
        before = totals(rig)
        connection[1].write(b"no HTTP\r\n\r\n")
        assert b" 400 " in await connection[0].readline()
        assert totals(rig)["reader", "raftctl"][:3] == before["reader", "raftctl"][:3]
        assert before["reader", "raftctl"][0] == 2

    play(story, tls)


@pytest.mark.parametrize("has_tls", [False, True])
def test_callers_that_share_a_connection_have_their_own_watches_and_open_it_once(secured, has_tls):
    tls, context = secured if has_tls else (None, None)
    request = m.WatchRequest(create_request=m.WatchCreateRequest(key=b"a"))

    async def story(rig):
        reader, writer = await rig.connect(ssl=context)
        client = GrpcClient(reader, writer)
        for token, agent in (("reader", "web"), ("reader", ""), ("writer", "job"), ("reader", "web"), ("reader", "")):
            client.call("Watch/Watch", request, ("token", token), ("user-agent", agent))
        await until(lambda: rig.watches.count == 5)
        found = {row.program: (row.watches, row.opened) for row in rows(rig).values()}
        assert found == {"web": (2, 1), "": (2, 0), "job": (1, 0)}
        writer.close()
        await until(lambda: not any(row.watches for row in rows(rig).values()))

    play(story, tls)


def test_a_compressed_request_counts_with_all_its_bytes():
    request = m.RangeRequest(key=bytes(50_000))

    async def story(rig):
        client = GrpcClient(*await rig.connect())
        client.frames.call("KV/Range", prefixed(request, is_compressed=True), ("grpc-encoding", "gzip"))
        client.flush()
        await client.finish(1)
        assert rows(rig)["", ""].bytes_in == len(prefixed(request))

    play(story)


@pytest.mark.parametrize(("mode", "status"), [("off", 200), ("optional", 200), ("required", 403)])
def test_a_gateway_without_tls_lists_its_clients_only_if_the_nodes_would(mode, status):
    async def story(rig):
        rig.status = replace(rig.status, tls=TlsStatus(mode))
        assert (await ask(await rig.connect(), "/clients"))[0] == status

    play(story)
