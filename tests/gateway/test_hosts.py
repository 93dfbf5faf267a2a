"""Which connection of a full gateway yields its slot, and whether idle gRPC clients stop redialing."""

import heapq
import itertools
import math
import random
from collections import defaultdict
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import MagicMock

import pytest

from raftnode.daemon.network.connection_limit import NO_ROOM
from raftnode.gateway import slots
from raftnode.gateway.limits import LEASE_KEEPS_S

SLOTS, RESERVED = 512, 16
NOW = 100.0
KINDS = {
    "unused": (0, NOW - 3),
    "once": (1, NOW - 10),
    "reused": (2, NOW - 62),
    "paused": (2, NOW - 61),
    "recent": (1, NOW - 1),
    "busy": (1, None),
    "lease": (1, NOW + 10),
}
"""A connection's uses, and since when it is idle."""


class Guest:
    """A new connection of an identified client."""

    is_identified = True

    def __init__(self, gateway, host, kind="unused"):
        self.gateway, self.host, self.kind = gateway, host, kind
        self.uses, self.idle_since = KINDS[kind]
        self.opened_at, self.is_grpc = gateway.now, False
        self.answered_at = min(gateway.now, self.idle_since or gateway.now)
        gateway.slots.limiter.opened(self)
        gateway.slots.limiter.welcome_client(self)

    def count_refusal(self, limit):
        pass

    def fail(self, counter, reason):
        if self.is_grpc and counter == NO_ROOM:
            self.gateway.slots.note_replaced(self)
        self.gateway.slots.limiter.closed(self)
        self.gateway.closed.append(self)


@pytest.fixture
def gateway(monkeypatch):
    gateway = SimpleNamespace(now=NOW, monotonic=lambda: gateway.now, closed=[])
    monkeypatch.setattr(slots, "time", gateway)
    monkeypatch.setattr(slots, "connections_possible", lambda: 100_000)
    monkeypatch.setattr(slots, "CONNECTIONS_MAX", SLOTS)
    monkeypatch.setattr(slots, "CONNECTIONS_RESERVED", RESERVED)
    gateway.slots = slots.Slots(MagicMock())
    return gateway


def expand(groups):
    """Return the host and kind of each connection in a text such as "2 a once, 1 b busy"."""
    connections = []
    for group in filter(None, groups.split(",")):
        count, host, kind = group.split()
        connections += [(host, kind)] * int(count)
    return connections


@pytest.mark.parametrize(
    ("held", "yielding"),
    [
        ("", ""),
        ("31 a once", ""),
        ("32 a once", "1 a once"),
        ("40 a reused", "9 a reused"),
        ("40 a paused", ""),
        ("500 a paused", ""),
        ("40 a paused, 1 a reused, 1 a once", "1 a once, 1 a reused"),
        ("40 a paused, 39 b once", ""),
        ("40 a busy", ""),
        ("40 a lease", ""),
        ("40 a recent", ""),
        ("40 a busy, 1 a reused, 1 a unused, 1 a once", "1 a once, 1 a unused, 1 a reused"),
        ("40 a lease, 1 a recent, 1 a reused", "1 a reused"),
        ("40 a busy, 39 b once", ""),
        ("40 a busy, 40 b once", "1 b once"),
        ("40 a busy, 45 b once", "6 b once"),
        ("34 a reused, 32 b once", "2 a reused, 1 b once, 1 a reused"),
        ("32 a unused, 32 b once", "1 b once, 1 a unused"),
    ],
)
def test_only_the_host_with_the_most_slots_yields_and_only_if_it_has_many(gateway, held, yielding):
    """Each other slot belongs to another host, and is idle. New hosts arrive until the first is refused."""
    others = [(f"other-{number}", "once") for number in range(SLOTS)]
    for host, kind in (expand(held) + others)[:SLOTS]:
        Guest(gateway, host, kind)
    for number in itertools.count():
        if not gateway.slots.take(Guest(gateway, f"new-{number}", "busy")):
            break
    assert [(each.host, each.kind) for each in gateway.closed[:-1]] == expand(yielding)


def test_a_connection_that_has_closed_or_become_busy_is_not_displaced(gateway):
    closed, busy, idle, *_ = (Guest(gateway, "a") for _ in range(SLOTS))
    assert gateway.slots.limiter.has_room()
    gateway.slots.limiter.closed(closed)
    busy.idle_since = None
    assert all(gateway.slots.take(Guest(gateway, "b")) for _ in range(2))
    assert gateway.closed == [idle]


def test_services_count_as_such_only_while_they_are_connected_and_call(gateway):
    services = [Guest(gateway, "a", "paused") for _ in range(100)]
    leaked = [Guest(gateway, "b", "once") for _ in range(40)]
    for number in range(SLOTS - 140):
        Guest(gateway, f"other-{number}", "busy")
    gateway.now += 60
    for service in services:
        service.answered_at = service.idle_since = gateway.now
    gateway.now += 5
    assert gateway.slots.take(Guest(gateway, "new", "busy"))
    assert gateway.closed == leaked[:1]
    for service in services[:40]:
        gateway.slots.limiter.closed(service)
        Guest(gateway, "a", "busy")
    assert not gateway.slots.limiter.has_room(), "without its services, a has 40 slots, and b has 39"
    gateway.now += 57
    assert gateway.slots.take(Guest(gateway, "new", "busy"))
    assert gateway.closed == [leaked[0], services[40]]


def test_a_host_is_forgotten_with_its_last_connection(gateway):
    limiter = gateway.slots.limiter
    for guest in [Guest(gateway, "a") for _ in range(SLOTS + 1)]:
        limiter.closed(guest)
    assert (limiter._hosts, limiter._with_many) == ({}, {})


def test_a_call_does_not_protect_a_reserved_slot_from_a_probe(gateway):
    guests = [Guest(gateway, "a", "busy") for _ in range(SLOTS + RESERVED)]
    Guest(gateway, "probe")
    assert gateway.closed == [guests[SLOTS]]


@pytest.mark.parametrize(("leaked", "hosts"), [(0, 1), (0, 4), (0, 14), (0, 100), (0, 1000), (50, 1000), (500, 1000)])
def test_surplus_idle_clients_back_off(gateway, leaked, hosts):
    """They redial as Go's do: at once after a working connection, and with a growing pause after a refusal."""
    addresses = ["leaker"] * leaked + [str(number % hosts) for number in range(SLOTS + RESERVED + 48 - leaked)]
    due = [(NOW + number / 100, host, 1.0) for number, host in enumerate(addresses)]
    jitter, dials = random.Random(0), []
    for second in range(1, 121):
        dials.append(0)
        while due[0][0] < NOW + second:
            gateway.now, host, pause = heapq.heappop(due)
            dials[-1] += 1
            guest = Guest(gateway, host)
            guest.is_grpc = gateway.slots.accept_grpc(guest)
            for lost in gateway.closed:
                wait, next_pause = (0.001, 1.0) if lost.is_grpc else (pause * jitter.uniform(0.8, 1.2), 1.6 * pause)
                heapq.heappush(due, (gateway.now + wait, lost.host, next_pause))
            gateway.closed.clear()
        gateway.now = NOW + second
        gateway.slots.forget_replaced()
    assert sum(dials[60:]) / 60 < 12, "without backoff, each of the 48 dials at least once a second"


TABLE = """
hosts leak      few   1s    4s    60s   90s   two   200   300   young first idle  pool  watch lease

1     once      k0    k0    k0    k0    k0    k0    k0    k0    k0    k0    k0    k0    k0    k0
1     twice     k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1
1     twice-5s  k0    k0    k0    k0    k0    k0    k0    k0    k0    k0    k0    k0    k0    k0
1     lease     k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1
1     watch     k-    k-    k-    k-    k-    k-    k-    k-    k-    k-    k-    k-    k-    k-
1     polls     k0    k0    k0    k0    k0    k0    k0    k-    k0    k0    k0    k0    k0    k0

4     once      k0    k0    k0    k0    k0    k0    k0    k0    k1    k0    k0    k0    k0    k0
4     twice     k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1
4     twice-5s  k0    k0    k0    k0    k0    k0    k0    k0    k1    k0    k0    k0    k0    k0
4     lease     k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1    k1
4     watch     k-    k-    k-    k-    k-    k-    k-    k-    k-    k-    k-    k-    k-    k-
4     polls     k0    k0    k0    k0    k0    k0    k-    k-    k-    k0    k0    k0    k0    k0

13    once      k0    k-    k0    k0    k0    k0    k-    k-    k-    f1    k-    r0    k-    k-
13    twice     k1    k-    k1    k1    f1    k1    k-    k-    k-    f1    k-    r1    k-    k-
13    twice-5s  k0    k-    k0    k0    k0    k0    k-    k-    k-    f0    k-    r0    k-    k-
13    lease     k1    k-    k1    k1    f1    k1    k-    k-    k-    f1    k-    r1    k-    k-
13    watch     k-    k-    k-    k-    f1    k-    k-    k-    k-    f-    k-    r-    k-    k-
13    polls     k0    k-    k-    k-    f0    k-    k-    k-    k-    f0    k-    r0    k-    k-

30    once      k-    k-    k-    k-    f1    k-    k-    k-    k-    f-    k-    r-    k-    k-
30    twice     k-    k-    k-    k-    f1    k-    k-    k-    k-    f-    k-    r-    k-    k-
30    twice-5s  k-    k-    k-    k-    f1    k-    k-    k-    k-    f-    k-    r-    k-    k-
30    lease     k-    k-    k-    k-    f1    k-    k-    k-    k-    f-    k-    r-    k-    k-
30    watch     k-    k-    k-    k-    f1    k-    k-    k-    k-    f-    k-    r-    k-    k-
30    polls     k-    k-    k-    k-    f1    k-    k-    k-    k-    f-    k-    r-    k-    k-

proxy once      k0    k0    k0    k0    k0    k0    k0    k0    k0    r0    r0    r0    k0    k0
proxy twice     k1    k1    k1    k1    r1    k1    k1    k1    k1    f1    r1    r1    k1    k1
proxy twice-5s  k0    k0    k0    k0    k0    k0    k0    k0    k0    f0    r0    r0    k0    k0
proxy lease     k1    k1    k1    k1    r1    k1    k1    k1    k1    f1    r1    r1    k1    k1
proxy watch     k-    k-    k-    k-    f1    k-    k-    k-    k-    f-    r-    r-    k-    k-
proxy polls     k0    k0    k0    k0    r0    k0    k0    k0    k0    f0    r0    r0    k0    k0
"""
"""A row has the hosts of the leak, and what its clients do. A column is a key of HONEST. A cell has two outcomes:

the honest clients  k: keep their connections   r: reconnect, and no call fails   f: some calls fail
a later newcomer    0: is served at once        1: is served within a minute      -: stays out

Every outcome but `k0` is a limit that docs/reference/gateway.md states. A rule that helps in one cell tends to hurt in
another, so add a new case here before you change the rule.
"""

LEAK_AT, LEAK_ENDS_AT, NEWCOMER_AT, END_AT = 100, 120, 130, 195
"""Seconds after the start. The leak fills the gateway at once, and then adds 5 clients a second."""


class Habit(NamedTuple):
    """What a client does after it has connected."""

    calls: float = math.inf
    pause_s: int = 1
    holds: str = ""


LEAKS = {
    "once": Habit(1),
    "twice": Habit(2, 0),
    "twice-5s": Habit(2, 5),
    "lease": Habit(2, 0, "lease"),
    "watch": Habit(1, holds="watch"),
    "polls": Habit(pause_s=3),
}
HONEST = {
    # Services, which call regularly.
    "few": (1, 5, 0, Habit(pause_s=4)),
    "1s": (1, 40, 0, Habit(pause_s=1)),
    "4s": (1, 40, 0, Habit(pause_s=4)),
    "60s": (1, 40, 0, Habit(pause_s=60)),
    "90s": (1, 40, 0, Habit(pause_s=90)),
    "two": (2, 50, 0, Habit(pause_s=7)),
    "200": (1, 200, 0, Habit(pause_s=7)),
    "300": (1, 300, 0, Habit(pause_s=7)),
    # Services that have called twice, or only once, when the gateway becomes full.
    "young": (1, 200, LEAK_AT - 8, Habit(pause_s=7)),
    "first": (1, 40, LEAK_AT - 1, Habit(pause_s=10)),
    # Other clients.
    "idle": (100, 2, 0, Habit(1)),
    "pool": (1, 40, 0, Habit(1)),
    "watch": (1, 40, 0, Habit(1, holds="watch")),
    "lease": (1, 40, 0, Habit(pause_s=20, holds="lease")),
}
"""The number of hosts, the clients on each, when they connect, and their habit. A proxy is their first host."""


class Client:
    """Keeps its connection between calls, and connects again if a call finds it closed."""

    def __init__(self, gateway, host, habit):
        self.gateway, self.host, self.habit = gateway, host, habit
        self.connections, self.calls, self.failures = [], 0, 0

    def call(self):
        self.calls += 1
        slots, now = self.gateway.slots, self.gateway.now
        if not self.connections or not slots.limiter.has_client_slot(self.connections[-1]):
            self.connections.append(Guest(self.gateway, self.host))
        guest = self.connections[-1]
        if not slots.take(guest):
            self.failures += 1
            return
        guest.uses += 1
        guest.answered_at = now
        guest.idle_since = {"": now, "lease": now + LEASE_KEEPS_S, "watch": None}[self.habit.holds]


def play(gateway, place, leak, honest):
    """Return the honest clients, and how many seconds a newcomer on another host waits."""
    due = defaultdict(list)
    hosts, count, start, habit = HONEST[honest]
    clients = [Client(gateway, f"honest-{number % hosts}", habit) for number in range(hosts * count)]
    due[start] += clients
    starts = [LEAK_AT] * (SLOTS - len(clients)) + list(range(LEAK_AT + 1, LEAK_ENDS_AT)) * 5
    for number, second in enumerate(sorted(starts)):
        host = "honest-0" if place == "proxy" else f"leaker-{number % int(place)}"
        due[second].append(Client(gateway, host, LEAKS[leak]))
    newcomer = Client(gateway, "newcomer", Habit(1, holds="watch"))
    for second in range(END_AT):
        gateway.now = NOW + second
        if second >= NEWCOMER_AT and newcomer.failures == newcomer.calls:
            newcomer.call()
        for client in due[second]:
            client.call()
            if client.calls < client.habit.calls:
                due[second + client.habit.pause_s].append(client)
    return clients, newcomer.failures


def outcome(gateway, clients, wait_s):
    """Return the cell of the table."""
    newcomer = "0" if wait_s <= 2 else "1" if wait_s <= 62 else "-"
    if any(client.failures for client in clients):
        return "f" + newcomer
    is_kept = all(gateway.slots.limiter.has_client_slot(client.connections[0]) for client in clients)
    return ("k" if is_kept else "r") + newcomer


def cells():
    head, *rows = (line.split() for line in TABLE.splitlines() if line)
    for place, leak, *outcomes in rows:
        for honest, expected in zip(head[2:], outcomes, strict=True):
            yield pytest.param(place, leak, honest, expected, id=f"{place}-{leak}-{honest}")


@pytest.mark.long
@pytest.mark.parametrize(("place", "leak", "honest", "expected"), list(cells()))
def test_what_a_leak_takes_from_honest_clients(gateway, place, leak, honest, expected):
    assert outcome(gateway, *play(gateway, place, leak, honest)) == expected
