"""The table of clients, and what a node's connections count in it."""

import tracemalloc
from itertools import count

import pytest
from msgspec.structs import replace

from raftnode.daemon.traffic_table import CLOSED_ROWS_MAX, ROWS_AT_ONCE, TrafficTable
from raftnode.wire import client as wire
from raftnode.wire.frame import HEADER_BYTES, encode_frame
from raftnode.wire.identity import CLIENT, Caller, Identity
from raftnode.wire.traffic import TEXT_LENGTH_MAX, Traffic, decode_page, encode_page
from tests.daemon.loop_helpers import echo
from tests.daemon.tls_helpers import TlsWire
from tests.replica.fakes import CLIENT_HELLO, Wire, running, until

BILLING = Identity("demo", CLIENT, "billing", ("writer",), (b"svc/",), (b"config/",))


@pytest.fixture
def table():
    """Its clock advances by a second at each look."""
    return TrafficTable(count(100.0).__next__)


def page(table, after=0):
    return decode_page(encode_page(table.page("c0ffee", 1, after, Traffic())))


def visit(table, program):
    row = table.join(None, program, b"1", "10.0.0.1")
    row.requests += 1
    table.leave(row)
    return row


def test_a_run_has_a_separate_row_until_its_last_connection_closes(table):
    shared = table.join(None, b"lister", b"", "10.0.0.1")
    own, again = (table.join(None, b"lister", b"", "10.0.0.1", run="a") for _ in range(2))
    own.requests += 1
    assert own is again
    assert table.page("c0ffee", 1, 0, own).rows == [shared]
    table.leave(own)
    assert len(page(table).rows) == 2
    table.leave(own)
    assert (page(table).rows, page(table).dropped) == ([shared], 0)


def test_a_row_is_a_name_a_program_and_a_host(table):
    first = table.join(Caller(BILLING), b"worker.py", b"0.12.0", "10.0.0.1")
    assert table.join(Caller(BILLING), b"worker.py", b"0.13.0", "10.0.0.1") is first
    table.join(Caller(Identity("demo", CLIENT, "reports")), b"worker.py", b"", "10.0.0.1")
    table.join(Caller(BILLING), b"cron.py", b"", "10.0.0.1")
    table.join(Caller(BILLING), b"worker.py", b"", "[::1]", is_new=False)
    assert [(r.client, r.program, r.host, r.version, r.connections, r.opened) for r in page(table).rows] == [
        ("billing", "worker.py", "10.0.0.1", "0.13.0", 2, 2),
        ("reports", "worker.py", "10.0.0.1", "", 1, 1),
        ("billing", "cron.py", "10.0.0.1", "", 1, 1),
        ("billing", "worker.py", "::1", "", 1, 0),
    ]


def test_a_closed_row_stays_unless_it_had_no_request(table):
    silent = [table.join(None, b"scanner", b"", "10.0.0.1") for _ in range(2)]
    table.leave(silent[0])
    assert len(page(table).rows) == 1
    table.leave(silent[1])
    table.leave(Traffic())
    visit(table, b"nightly")
    found = page(table)
    assert [(row.program, row.connections, found.now - row.seen_at) for row in found.rows] == [("nightly", 0, 1)]
    assert (found.dropped, found.complete_since) == (0, found.started_at)


def test_the_row_that_closed_first_is_dropped_and_never_an_open_one(table):
    visit(table, b"back")
    visit(table, b"hourly")
    once = visit(table, b"once")
    table.join(None, b"back", b"", "10.0.0.1")
    visit(table, b"hourly")
    for number in range(CLOSED_ROWS_MAX - 2):
        visit(table, b"%d" % number)
    assert page(table).dropped == 0
    visit(table, b"last")
    found = page(table)
    assert [row.program for row in found.rows[:3]] == ["back", "hourly", "0"]
    assert (found.dropped, found.complete_since) == (1, once.seen_at)


def test_ever_new_names_do_not_grow_the_memory(table):
    names = (b"%04000d" % number for number in count())

    def memory_after(visits):
        for _ in range(visits):
            visit(table, next(names)[::-1])
        return tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        full, later = memory_after(3 * CLOSED_ROWS_MAX), memory_after(6 * CLOSED_ROWS_MAX)
    finally:
        tracemalloc.stop()
    assert later < 1.1 * full < 1 << 20


def test_chosen_text_is_bounded_and_need_not_be_utf_8(table):
    table.join(None, b"caf\xe9" + b"x" * 4000, "é".encode() * 4000, "10.0.0.1")
    (row,) = page(table).rows
    assert (row.program, row.version) == ("caf\ufffd".ljust(TEXT_LENGTH_MAX, "x"), "é" * TEXT_LENGTH_MAX)


def test_pages_have_each_row_once_while_rows_come_and_go(table):
    rows = [table.join(None, b"%d" % number, b"", "10.0.0.1") for number in range(2 * ROWS_AT_ONCE)]
    first = page(table)
    table.leave(rows[0])
    table.leave(rows[ROWS_AT_ONCE - 1])
    second = page(table, first.following)
    assert [row.program for row in first.rows + second.rows] == [row.program for row in rows]
    assert (len(first.rows), second.following) == (ROWS_AT_ONCE, 0)


@pytest.mark.parametrize(
    "data",
    [b"", b"[]", b'{"now": 1e300}', b'{"rows": [{"requests": -1}]}', b'{"x":' + b"[" * 99999, b'{"run": "\xff"}'],
    ids=range(6),
)
def test_an_invalid_page_is_a_value_error(data):
    with pytest.raises(ValueError, match=r"not a list of clients|utf-8"):
        decode_page(data)


def test_a_node_counts_the_requests_and_bytes_of_a_client(run):
    requests = [wire.Read(1, b"q" * 100), wire.Read(2, b""), wire.GetStatus(3), wire.GetStatus(4)]
    hello = replace(CLIENT_HELLO, version="9.9", program=b"a\xff.py")

    async def main():
        async with running() as node:
            echo(node)
            connection = await Wire.open(node.address, hello)
            received = [await connection.body()]
            (own,) = node.runtime._inbound
            row = node.runtime.traffic_of(own)
            row.seen_at = 0.0
            for batch in (requests[:2], requests[2:]):
                connection.writer.write(b"".join(map(encode_frame, batch)))
                received += [await connection.body() for _ in batch]
            assert (row.client, row.program, row.version, row.host) == ("", "a\ufffd.py", "9.9", "127.0.0.1")
            assert (row.connections, row.requests, row.seen_at > 0) == (1, 4, True)
            assert row.bytes_in == sum(len(encode_frame(each)) for each in (hello, *requests))
            assert row.bytes_out == sum(len(body) + HEADER_BYTES for body in received)
            assert node.runtime.traffic.page("c0ffee", 1, 0, row).rows == []
            await connection.close()
            await until(lambda: not row.connections)
            assert page(node.runtime.traffic).rows == [row]

    run(main())


def test_a_node_lists_only_admitted_clients_under_their_proven_names(run, files):
    async def main():
        async with running(security=files.security(1)) as node:
            wires = [
                await Wire.open(node.address, CLIENT_HELLO),
                await TlsWire.dial(node, files.of("raft://demo/client/alice")),
            ]
            for each in wires:
                assert await each.body()
            assert [(row.client, row.program) for row in page(node.runtime.traffic).rows] == [("alice", "")]
            for each in wires:
                await each.close()

    run(main())


def test_a_name_has_a_row_for_each_set_of_rights(table):
    """After a widening, the table shows who still uses the older certificate."""
    older = replace(BILLING, read_prefixes=())
    for identity in (BILLING, older, replace(BILLING)):
        table.join(Caller(identity), b"worker.py", b"", "10.0.0.1")
    assert [(row.client, row.identity, row.connections) for row in page(table).rows] == [
        ("billing", BILLING, 2),
        ("billing", older, 1),
    ]


def test_each_certificate_and_token_of_a_name_has_a_row(table):
    for by, serial in (("certificate", "1A"), ("certificate", "2B"), ("token", "3C"), ("certificate", "1A")):
        table.join(Caller(BILLING, by, serial), b"worker.py", b"", "10.0.0.1")
    assert [(row.by, row.serial, row.connections) for row in page(table).rows] == [
        ("certificate", "1A", 2),
        ("certificate", "2B", 1),
        ("token", "3C", 1),
    ]


@pytest.mark.parametrize("field", ["prefixes", "read_prefixes"])
def test_long_prefixes_shorten_a_page(table, field):
    identity = replace(BILLING, **{field: (b"x" * 1000,) * 99})
    rows = [table.join(Caller(identity), b"%d" % number, b"", "10.0.0.1") for number in range(5)]
    first = page(table)
    second = page(table, first.following)
    assert (first.rows, second.rows, second.following) == (rows[:3], rows[3:], 0)
