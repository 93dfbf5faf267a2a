"""Who is or was connected to a node or a gateway, for `raftctl clients`.

A connection counts straight into its row, so no report has to visit the connections.
"""

import os
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Callable
from operator import attrgetter
from typing import Final, NamedTuple

from raftnode.wire.identity import Caller, Identity
from raftnode.wire.traffic import TEXT_LENGTH_MAX, Traffic, TrafficPage

CLOSED_ROWS_MAX: Final = 1000
"""How many rows without a connection are kept. The limit on connections bounds the others."""

ROWS_AT_ONCE: Final = 1000
PREFIX_BYTES_AT_ONCE: Final = 256 * 1024
"""A page also ends when the prefixes of its rows exceed this."""

_number: Final[Callable[[Traffic], int]] = attrgetter("number")


class _Key(NamedTuple):
    identity: Identity | None
    serial: str
    program: str
    host: str
    run: str


class TrafficTable:
    """One row for each certificate or token, program and host.

    A client that lists the table also names its run. It gets a separate row while it is connected, so that leaving out
    this row hides no other client.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._run = os.urandom(8).hex()
        self._started_at = self._complete_since = clock()
        self._last_number = self._dropped = 0
        self._rows: dict[_Key, Traffic] = {}
        self._keys: dict[int, _Key] = {}
        """The key of each row, by its number."""
        self._by_number: list[Traffic] = []
        self._closed: OrderedDict[_Key, Traffic] = OrderedDict()
        """The rows without a connection, in the order in which they lost their last one."""

    def join(
        self, caller: Caller | None, program: bytes, version: bytes, host: str, *, is_new: bool = True, run: str = ""
    ) -> Traffic:
        """Return the row into which a connection counts until `leave()`. `is_new`: the client has just opened it."""
        client, by, serial = (None, "", "") if caller is None else (caller.identity, caller.by, caller.serial)
        key = _Key(client, serial, _text(program), host.strip("[]"), run)
        row = self._rows.get(key)
        if row is None:
            self._last_number += 1
            name = "" if client is None else str(client)
            row = Traffic(self._last_number, name, key.program, key.host, identity=client, by=by, serial=serial)
            self._rows[key] = row
            self._keys[row.number] = key
            self._by_number.append(row)
        self._closed.pop(key, None)
        row.version, row.seen_at = _text(version), self._clock()
        row.connections += 1
        row.opened += is_new
        return row

    def leave(self, row: Traffic) -> None:
        """Take a connection out of its row. A row that is in no table is ignored."""
        if not row.number:
            return
        row.connections -= 1
        row.seen_at = self._clock()
        if row.connections:
            return
        key = self._keys[row.number]
        if key.run or not row.requests:
            self._remove(row)
            return
        self._closed[key] = row
        if len(self._closed) > CLOSED_ROWS_MAX:
            _, oldest = self._closed.popitem(last=False)
            self._remove(oldest)
            self._dropped += 1
            self._complete_since = oldest.seen_at

    def _remove(self, row: Traffic) -> None:
        del self._rows[self._keys.pop(row.number)]
        del self._by_number[bisect_left(self._by_number, row.number, key=_number)]

    def page(self, cluster_id: str, node_id: int, after: int, asker: Traffic) -> TrafficPage:
        """Return the rows with a number above `after`. The asker's own row is left out, because a long list is load."""
        begin = bisect_right(self._by_number, after, key=_number)
        rows = _fitting(self._by_number[begin : begin + ROWS_AT_ONCE])
        return TrafficPage(
            cluster_id=cluster_id,
            node_id=node_id,
            run=self._run,
            now=self._clock(),
            started_at=self._started_at,
            complete_since=self._complete_since,
            dropped=self._dropped,
            rows=[row for row in rows if row is not asker],
            following=rows[-1].number if begin + len(rows) < len(self._by_number) else 0,
            has_work=True,
        )


def _fitting(rows: list[Traffic]) -> list[Traffic]:
    size = 0
    for count, row in enumerate(rows, 1):
        if row.identity is not None:
            size += sum(map(len, row.identity.prefixes + row.identity.read_prefixes))
        if size > PREFIX_BYTES_AT_ONCE:
            return rows[:count]
    return rows


def _text(chosen: bytes) -> str:
    return chosen.decode(errors="replace")[:TEXT_LENGTH_MAX]
