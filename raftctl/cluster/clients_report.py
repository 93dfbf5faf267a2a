"""Builds the contents of `raftctl clients` from two samples: each client's rates, with the heaviest load first."""

import time
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from raftctl.cluster.top_report import rate
from raftctl.cluster.traffic import Listing
from raftctl.output.report import Column, Json, Report, table_rows
from raftctl.output.text import escape_text, format_bytes, shown_time
from raftnode.config.values import rfc3339
from raftnode.wire.counted import counted
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.traffic import GATEWAY_PROGRAM, Traffic


class Rates(NamedTuple):
    """How much the totals of a `Traffic` have grown in a second."""

    requests: float
    polls: float
    opened: float
    bytes_in: float
    bytes_out: float

    @property
    def load(self) -> float:
        """A rough cost for the servers, in small requests.

        Written bytes cost more than read ones, because each member stores them. With that, and with the discount for
        polls, a writer also comes before a client that only watches its writes.
        """
        return self.requests - self.polls / 2 + 20 * self.opened + self.bytes_in / 1024 + self.bytes_out / 4096


class Client(NamedTuple):
    """A row of a listing. `rates` is None without an earlier sample of the same process."""

    listing: Listing
    traffic: Traffic
    rates: Rates | None

    @property
    def seen_s(self) -> float:
        """How long ago it was last seen."""
        return max(0.0, self.listing.head.now - self.traffic.seen_at)


def clients_of(before: Sequence[Listing], now: Sequence[Listing]) -> Iterator[Client]:
    """Yield the rows of the listings `now`, with their rates since the listings `before`."""
    earlier = {(each.via, each.head.run): each for each in before if not each.missing}
    for listing in now:
        if listing.missing:
            continue
        former = earlier.get((listing.via, listing.head.run))
        seconds = listing.head.now - former.head.now if former else 0.0
        totals = {row.number: row for row in former.rows} if former else {}
        for row in listing.rows:
            yield Client(listing, row, _rates(totals.get(row.number, Traffic()), row, seconds))


def _rates(before: Traffic, now: Traffic, seconds: float) -> Rates | None:
    if seconds < 0.001:
        return None
    return Rates(*(max(0, getattr(now, name) - getattr(before, name)) / seconds for name in Rates._fields))


def ranked(before: Sequence[Listing], now: Sequence[Listing]) -> list[Client]:
    """Return the clients by their load, and idle ones by their last request.

    A gateway's own connections come last, because they only repeat the load of its clients. If these are missing, a
    gateway that has a name takes their place.
    """
    listed = {each.member.name + GATEWAY_SUFFIX for each in now if each.url and not each.missing}

    def rank(client: Client) -> tuple[bool, float, bool, float]:
        row = client.traffic
        is_gateway = row.client in listed if row.client else row.program == GATEWAY_PROGRAM
        return is_gateway, -client.rates.load if client.rates else 0.0, not row.connections, client.seen_s

    return sorted(clients_of(before, now), key=rank)


def gaps(listings: Sequence[Listing]) -> Iterator[str]:
    """Yield a warning for each listing that is missing, or has dropped rows."""
    for each in listings:
        if each.missing:
            place = f"{each.via} at {each.url}" if each.url else each.via
            leads = ", the leader," if each.member.role == "leader" and not each.url else ""
            yield escape_text(f"warning: the clients of {place}{leads} are missing: {each.missing}")
        elif each.head.dropped:
            rows, since = counted(each.head.dropped, "row"), shown_time(_time_of(each, each.head.complete_since))
            yield f"warning: {each.via} has dropped {rows}, of clients that left before {since}"


def last_start(listings: Sequence[Listing]) -> str:
    """Return a note on the server that has run for the shortest time, because a restart empties its table."""
    last = min((each for each in listings if not each.missing), key=lambda each: each.head.now - each.head.started_at)
    return (
        f"note: {last.via} started at {shown_time(_time_of(last, last.head.started_at))}, and lists no earlier clients"
    )


def _time_of(listing: Listing, moment: float) -> str:
    """Return a moment of a server by this machine's clock."""
    return rfc3339(max(0.0, time.time() - (listing.head.now - moment)))


def _size(count: float | None) -> str | None:
    """Return a size with at most four digits, so that the table fits into 80 columns."""
    if count is None:
        return None
    number, unit = format_bytes(round(count)).split()
    return f"{number} {unit}" if float(number) < 10 else f"{float(number):.0f} {unit}"


def _ago(record: Json) -> str:
    seconds = record["seen_ms"] // 1000
    for length, unit in ((86400, "d"), (3600, "h"), (60, "m")):
        if seconds >= length:
            return f"{seconds // length}{unit} ago"
    return f"{seconds}s ago" if seconds >= 2 else "now"


COLUMNS: Final = (
    Column("CLIENT"),
    Column("PROGRAM"),
    Column("HOST"),
    Column("VIA"),
    Column("CONNS", of="connections"),
    Column("REQ/S", of=lambda record: rate(record["requests_per_second"])),
    Column("IN/S", of=lambda record: _size(record["bytes_in_per_second"])),
    Column("OUT/S", of=lambda record: _size(record["bytes_out_per_second"])),
    Column("SEEN", of=_ago),
    Column("VERSION", wide=True),
    Column("OPENED", wide=True),
    Column("REQUESTS", wide=True),
    Column("IN", wide=True, of=lambda record: _size(record["bytes_in"])),
    Column("OUT", wide=True, of=lambda record: _size(record["bytes_out"])),
)

IMPORTANCE: Final = ("PROGRAM", "CLIENT", "HOST", "REQ/S", "IN/S", "OUT/S", "VIA", "CONNS", "SEEN")
"""The columns of the live screen, in the order in which they are added if there is room."""


def clients_report(before: Sequence[Listing], now: Sequence[Listing]) -> Report:
    """Return the table and the JSON."""
    records = [_record(client) for client in ranked(before, now)]
    data = {"ts": rfc3339(time.time()), "clients": records, "servers": [_server_record(each) for each in now]}
    names = list(dict.fromkeys(record["client"] or record["host"] for record in records))
    return Report("clients", data, "", COLUMNS, table_rows(COLUMNS, records), "clients", "clients.client", names)


def _record(client: Client) -> dict[str, Any]:
    row, rates = client.traffic, client.rates
    return {
        "client": row.client or None,
        "program": row.program or None,
        "version": row.version or None,
        "host": row.host,
        **_place(client.listing),
        "connections": row.connections,
        "requests_per_second": round(rates.requests, 3) if rates else None,
        "bytes_in_per_second": round(rates.bytes_in, 3) if rates else None,
        "bytes_out_per_second": round(rates.bytes_out, 3) if rates else None,
        "seen_ms": round(client.seen_s * 1000),
        "opened": row.opened,
        "requests": row.requests,
        "bytes_in": row.bytes_in,
        "bytes_out": row.bytes_out,
    }


def _server_record(listing: Listing) -> dict[str, Any]:
    head, is_read = listing.head, not listing.missing
    return {
        **_place(listing),
        "missing": listing.missing or None,
        "started_at": _time_of(listing, head.started_at) if is_read else None,
        "complete_since": _time_of(listing, head.complete_since) if is_read else None,
        "dropped": head.dropped if is_read else None,
    }


def _place(listing: Listing) -> dict[str, Any]:
    return {"via": listing.via, "member": listing.member.name, "gateway": bool(listing.url)}
