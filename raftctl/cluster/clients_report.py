"""Builds the table, the JSON and the warnings of `raftctl clients`."""

import time
from collections.abc import Iterator, Sequence
from typing import Any, Final

from raftctl.cluster.client_rates import MANY_WATCHES, ClientRow, ranked, without_rates
from raftctl.cluster.top_report import rate
from raftctl.cluster.traffic import Listing
from raftctl.output.report import Column, Json, Report, table_rows
from raftctl.output.rights import grants, rights_record
from raftctl.output.table import cell_width, column_widths, fold
from raftctl.output.text import escape_text, format_bytes, shown_time
from raftnode.config.values import rfc3339
from raftnode.wire.counted import counted


def gaps(before: Sequence[Listing], now: Sequence[Listing]) -> Iterator[str]:
    """Yield a warning for each listing that is missing, lacks rates, or has dropped rows."""
    for each in without_rates(before, now) if before else ():
        yield f"warning: the rates at {each.via} are unknown, so its clients seem idle: it gave only one sample"
    for each in now:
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
    return rfc3339(max(0.0, listing.read_at - (listing.head.now - moment)))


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


def _ago_and_watches(record: Json) -> str:
    return f"{_ago(record)}, {record['watches']} watches" if _has_many_watches(record) else _ago(record)


def _has_many_watches(record: Json) -> bool:
    return (record["watches"] or 0) >= MANY_WATCHES


def _work(record: Json) -> str | None:
    work_ms = record["work_ms_per_second"]
    return None if work_ms is None else f"{work_ms:.0f}ms"


SEEN: Final = Column("SEEN", of=_ago)
WATCHES: Final = Column("WATCHES", wide=True)

COLUMNS: Final = (
    Column("CLIENT"),
    Column("PROGRAM"),
    Column("HOST"),
    Column("VIA"),
    Column("CONNS", of="connections"),
    Column("REQ/S", of=lambda record: rate(record["requests_per_second"])),
    Column("IN/S", of=lambda record: _size(record["bytes_in_per_second"])),
    Column("OUT/S", of=lambda record: _size(record["bytes_out_per_second"])),
    SEEN,
    WATCHES,
    Column("WORK/S", wide=True, of=_work),
    Column("VERSION", wide=True),
    Column("OPENED", wide=True),
    Column("REQUESTS", wide=True),
    Column("IN", wide=True, of=lambda record: _size(record["bytes_in"])),
    Column("OUT", wide=True, of=lambda record: _size(record["bytes_out"])),
    Column("MAY", wide=True),
)

IMPORTANCE: Final = ("PROGRAM", "CLIENT", "HOST", "REQ/S", "WATCHES", "IN/S", "OUT/S", "VIA", "CONNS", "SEEN")
"""The columns of the live screen, in the order in which they are added if there is room."""


PROGRAM_WIDTH_MIN: Final = 12


def importance(report: Report) -> list[str]:
    """Return the report's columns for the live screen, the most important first."""
    shown = {column.name for column in report.columns if not column.wide}
    return [name for name in IMPORTANCE if name in shown]


def fitted(report: Report, room: int) -> Report:
    """Return the report with its programs cut to fit a terminal, so that one long name does not break every row."""
    header = [column.name for column in report.columns if not column.wide]
    widths = column_widths(header, [[cell or "-" for cell in row[: len(header)]] for row in report.rows])
    del widths[1]
    width = max(PROGRAM_WIDTH_MIN, room - sum(widths) - len(widths))
    rows = []
    for client, program, *rest in report.rows:
        is_long = program is not None and cell_width(program) > width
        rows.append([client, fold(program or "", width - 3)[0] + "..." if is_long else program, *rest])
    return report._replace(rows=rows)


def clients_report(before: Sequence[Listing], now: Sequence[Listing], *, keeps_columns: bool) -> Report:
    """Return the table and the JSON. A table in a pipe `keeps_columns`, so it shows many watches in its last one."""
    records = [_record(client) for client in ranked(before, now)]
    data = {"ts": rfc3339(time.time()), "clients": records, "servers": [_server_record(each) for each in now]}
    names = list(dict.fromkeys(record["client"] or record["host"] for record in records))
    columns = list(COLUMNS)
    if keeps_columns:
        columns[columns.index(SEEN)] = SEEN._replace(of=_ago_and_watches)
    elif any(map(_has_many_watches, records)):
        columns[columns.index(WATCHES)] = WATCHES._replace(wide=False)
    return Report("clients", data, "", columns, table_rows(columns, records), "clients", "clients.client", names)


def _record(client: ClientRow) -> dict[str, Any]:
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
        "watches": row.watches,
        "work_ms_per_second": round(rates.work_s * 1000, 3) if rates else None,
        **rights_record(row.identity),
        "may": row.identity and grants(row.identity),
        "by": row.by or None,
        "serial": row.serial or None,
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
