"""Derives the rates of clients from two samples, and ranks them by their load."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftctl.cluster.traffic import Listing
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.traffic import GATEWAY_PROGRAM, REQUEST_S, Traffic

MANY_WATCHES: Final = 100

GATEWAY_REQUEST_S: Final = 3 * REQUEST_S
"""A small request at a gateway costs more than one at a node, because of HTTP and the gateway's own request."""


class Rates(NamedTuple):
    """How much the totals of a `Traffic` have grown in a second."""

    requests: float
    polls: float
    opened: float
    bytes_in: float
    bytes_out: float
    work_s: float

    def load(self, request_s: float) -> float:
        """Return a rough cost for the servers, in small requests that each take `request_s`.

        Written bytes cost more than read ones, because each member stores them. Polls count only by their bytes, so
        that a writer comes before the clients that watch its writes.
        """
        sent = self.bytes_in / 1024 + self.bytes_out / 4096
        return self.requests - self.polls + 20 * self.opened + sent + self.work_s / request_s


class ClientRow(NamedTuple):
    """A row of a listing. `rates` is None without an earlier sample of the same process."""

    listing: Listing
    traffic: Traffic
    rates: Rates | None

    @property
    def seen_s(self) -> float:
        """How long ago it was last seen."""
        return max(0.0, self.listing.head.now - self.traffic.seen_at)


def clients_of(before: Sequence[Listing], now: Sequence[Listing]) -> Iterator[ClientRow]:
    """Yield the rows of the listings `now`, with their rates since the listings `before`."""
    for listing in now:
        if listing.missing:
            continue
        former = _former(listing, before)
        seconds = listing.head.now - former.head.now if former else 0.0
        totals = {row.number: row for row in former.rows} if former else {}
        for row in listing.rows:
            yield ClientRow(listing, row, _rates(totals.get(row.number, Traffic()), row, seconds))


def _former(listing: Listing, before: Sequence[Listing]) -> Listing | None:
    """Return the earlier listing of the same process."""
    same = (each for each in before if (each.via, each.head.run) == (listing.via, listing.head.run))
    return next((each for each in same if not each.missing), None)


def without_rates(before: Sequence[Listing], now: Sequence[Listing]) -> list[Listing]:
    """Return the listings of servers that have missed the earlier sample, or have restarted since."""
    return [each for each in now if not each.missing and _former(each, before) is None]


def _rates(before: Traffic, now: Traffic, seconds: float) -> Rates | None:
    if seconds < 0.001:
        return None
    return Rates(*(max(0, getattr(now, name) - getattr(before, name)) / seconds for name in Rates._fields))


def ranked(before: Sequence[Listing], now: Sequence[Listing]) -> list[ClientRow]:
    """Return the clients by their load, and idle ones by their last request, unless they have many watches.

    A gateway's own connections follow the other busy clients, because they only repeat the load of its clients. If
    these are missing, it takes their place. Without TLS, gateways cannot be told apart, so all must be missing.
    """
    listed = {each.member.name + GATEWAY_SUFFIX for each in now if each.url and not each.missing}

    def rank(client: ClientRow) -> tuple[bool, bool, float, int, bool, float]:
        row, request_s = client.traffic, GATEWAY_REQUEST_S if client.listing.url else REQUEST_S
        load = client.rates.load(request_s) if client.rates else 0.0
        is_gateway = row.client in listed if row.client else bool(listed) and row.program == GATEWAY_PROGRAM
        watches = row.watches if row.watches >= MANY_WATCHES else 0
        return load <= 0, is_gateway, -load, -watches, not row.connections, client.seen_s

    return sorted(clients_of(before, now), key=rank)
