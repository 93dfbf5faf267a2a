"""Which connection of a full gateway yields its slot, and whether idle gRPC clients stop redialing."""

import heapq
import itertools
import random
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from raftnode.daemon.network.connection_limit import NO_ROOM
from raftnode.gateway import slots

SLOTS, RESERVED = 512, 16
NOW = 100.0
KINDS = {
    "unused": (0, NOW - 3),
    "once": (1, NOW - 10),
    "reused": (2, NOW - 50),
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
