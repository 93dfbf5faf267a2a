"""Who has a place when more want to connect than there is room for."""

import pytest

from raftnode.daemon.network.connection_limit import EVICT_IDLE_SECONDS, ConnectionLimiter
from raftnode.testing import Clock
from raftnode.wire.client import AnyRequest, ChangeMembers, GetStatus, OpenSession, Read, Write

STATUS = GetStatus(1)
WRITE = Write(1, 0, 0, 0, b"")


class Guest:
    """A connection; `idle_since` is None while it waits for an answer."""

    def __init__(self, idle_since: float | None = 0.0) -> None:
        self.idle_since = idle_since
        self.closed = ""

    def fail(self, counter: str, reason: str) -> None:
        self.closed = counter


def client(limiter: ConnectionLimiter, idle_since: float | None = 0.0) -> Guest:
    """Return a client that has said Hello."""
    connection = Guest(idle_since)
    limiter.opened(connection)
    limiter.welcome_client(connection)
    return connection


def test_idle_clients_do_not_lock_anybody_out() -> None:
    """An operator is served at once; whoever wants to write takes the place of one that has been idle for a while."""
    clock = Clock()
    limiter = ConnectionLimiter(clock, clients_max=3)
    idle = [client(limiter, clock()) for _ in range(3)]
    late = client(limiter)
    assert limiter.may_ask(late, STATUS)
    assert not limiter.may_ask(late, WRITE)
    clock.advance(EVICT_IDLE_SECONDS)
    assert limiter.may_ask(late, WRITE)
    assert [connection.closed for connection in idle] == ["clients_idle", "", ""]


@pytest.mark.parametrize(("request_", "served"), [(STATUS, True), (ChangeMembers(1, []), True), (WRITE, False)])
def test_busy_clients_keep_their_places_and_leave_the_operators_theirs(request_: AnyRequest, served: bool) -> None:
    """Clients that always wait for an answer cannot be told from good ones."""
    limiter = ConnectionLimiter(Clock(), clients_max=3)
    busy = [client(limiter, None) for _ in range(3)]
    assert limiter.may_ask(client(limiter), request_) is served
    assert not any(connection.closed for connection in busy)


def test_a_flood_of_connections_does_not_keep_a_member_or_an_operator_out() -> None:
    """The newest takes the place of the oldest that is idle: those that say nothing last as long as the flood needs."""
    limiter = ConnectionLimiter(Clock(), clients_max=3, reserved_max=10)
    member, flood = Guest(), [Guest() for _ in range(50)]
    for connection in flood[:20]:
        limiter.opened(connection)
    limiter.opened(member)
    limiter.welcome_member(member)
    clients = [client(limiter, None) for _ in range(3)]
    operator = client(limiter, None)
    for connection in flood[20:]:
        limiter.opened(connection)
    assert not any(connection.closed for connection in (member, operator, *clients))
    assert sum(not connection.closed for connection in flood) == 9


def test_places_come_back() -> None:
    """Of clients that hang up."""
    limiter = ConnectionLimiter(Clock(), clients_max=1)
    first, second = client(limiter, None), client(limiter)
    assert not limiter.may_ask(second, OpenSession(1))
    limiter.closed(first)
    assert limiter.may_ask(second, Read(1, b""))


def test_a_member_gets_a_place_where_all_others_are_busy() -> None:
    """Strangers whose handshakes wait for their turn do not keep it out; one more of them has to come again."""
    limiter = ConnectionLimiter(Clock(), clients_max=0, reserved_max=3)
    busy = [Guest(None) for _ in range(3)]
    for connection in busy:
        limiter.opened(connection)
    stranger, member = Guest(), Guest()
    limiter.opened(stranger)
    limiter.opened(member, is_expected=True)
    assert [connection.closed for connection in (*busy, stranger, member)] == [
        "connections_refused",
        "",
        "",
        "connections_refused",
        "",
    ]


def test_connections_without_a_hello_may_use_the_free_places_of_clients() -> None:
    """Of 1,000 clients that connected at once, 700 were closed before the node had read their first bytes."""
    limiter = ConnectionLimiter(Clock(), clients_max=20, reserved_max=3)
    burst = [Guest() for _ in range(23)]
    for connection in burst:
        limiter.opened(connection)
    assert not any(connection.closed for connection in burst)
    for connection in burst[:5]:
        limiter.welcome_client(connection)
    limiter.opened(Guest())
    assert [connection for connection in burst if connection.closed] == [burst[5]]


def test_the_reserved_places_remain_if_the_limit_falls_below_the_number_of_clients() -> None:
    limiter = ConnectionLimiter(Clock(), clients_max=10, reserved_max=3)
    guests = [client(limiter) for _ in range(10)]
    limiter.clients_max = 2
    guests += [client(limiter) for _ in range(3)]
    assert not any(connection.closed for connection in guests)


def test_the_longest_idle_client_yields_however_many_are_busy():
    clock = Clock()
    limiter = ConnectionLimiter(clock, clients_max=504)
    for _ in range(500):
        client(limiter, None)
    last, gone, first, woken = (client(limiter, clock() + since) for since in (4, 3, 1, 2))
    clock.advance(10)
    assert limiter.may_ask(client(limiter), WRITE)
    assert [each for each in (first, woken, gone, last) if each.closed] == [first]
    woken.idle_since = None
    limiter.closed(gone)
    client(limiter, None)
    assert limiter.may_ask(client(limiter), WRITE)
    assert [each for each in (woken, gone, last) if each.closed] == [last]
