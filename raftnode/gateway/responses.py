"""Builds etcd's responses from the mirror: those of reads, and those of transactions that the store has decided."""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from raftnode.gateway import messages as etcd
from raftnode.gateway.aborts import abort_error
from raftnode.gateway.errors import Code, EtcdError
from raftnode.gateway.keys import Span
from raftnode.gateway.limits import RESPONSE_BYTES_MAX
from raftnode.gateway.messages import KeyValue
from raftnode.gateway.mirror import Mirror
from raftnode.wire.txn import Cause, Decided

KEY_OVERHEAD_BYTES: Final = 64

_SORT_KEYS: Final = tuple(map(attrgetter, ("key", "version", "create_revision", "mod_revision", "value")))
"""In the order of etcd's enum."""


def check_revision(revision: int, oldest: int, newest: int) -> None:
    """Raise EtcdError unless a revision lies between these two."""
    if not oldest <= revision <= newest:
        raise abort_error(Cause.FUTURE_REVISION if revision > newest else Cause.COMPACTED)


def shows_keys(request: etcd.TxnRequest, path: Iterator[bool]) -> bool:
    """Return whether the response of a transaction that took this path needs the mirror."""
    for operation in request.success if next(path) else request.failure:
        if operation.request_txn is not None:
            if shows_keys(operation.request_txn, path):
                return True
        elif (write := operation.request_put or operation.request_delete_range) is None or write.prev_kv:
            return True
    return False


class Reading:
    """The reads of one response, at one revision. It never waits, so the mirror does not change under it."""

    def __init__(self, mirror: Mirror, header: etcd.ResponseHeader) -> None:
        self._mirror, self._header, self._revision = mirror, header, header.revision
        self._written: dict[bytes, KeyValue | None] = {}
        self._room = RESPONSE_BYTES_MAX

    def range(self, request: etcd.RangeRequest) -> etcd.RangeResponse:
        """Read a range. With a limit, the page ends early if the response is full. Raises EtcdError."""
        revision, written = (request.revision, {}) if request.revision > 0 else (self._revision, self._written)
        check_revision(revision, self._mirror.readable_from, self._mirror.revision)
        span, is_descending = Span.of(request.key, request.range_end), request.sort_order is etcd.SortOrder.DESCEND
        count, found = self._mirror.scan(span, revision, written, reverse=is_descending and not request.sort_target)
        if request.count_only:
            return etcd.RangeResponse(self._header, count=count)
        found = _filtered(found, request)
        if request.sort_target:
            found = iter(sorted(found, key=_SORT_KEYS[request.sort_target], reverse=is_descending))
        if request.keys_only:
            found = (replace(item, value=b"") for item in found)
        if request.limit <= 0:
            return etcd.RangeResponse(self._header, self._whole(found), False, count)
        shown, is_full = self._fitting(islice(found, request.limit))
        if is_full and not shown:
            raise ResponseTooLarge
        return etcd.RangeResponse(self._header, shown, is_full or next(found, None) is not None, count)

    def _whole(self, items: Iterable[KeyValue]) -> list[KeyValue]:
        shown, is_full = self._fitting(items)
        if is_full:
            raise ResponseTooLarge
        return shown

    def _fitting(self, items: Iterable[KeyValue]) -> tuple[list[KeyValue], bool]:
        """Return the first keys that the response has room for, and whether one was left out."""
        shown: list[KeyValue] = []
        for item in items:
            if (size := len(item.key) + len(item.value) + KEY_OVERHEAD_BYTES) > self._room:
                return shown, True
            self._room -= size
            shown.append(item)
        return shown, False


class Outcome(Reading):
    """The response of a decided transaction. Each of its reads sees the changes of the steps before it.

    If the transaction `shows_keys()`, the mirror must have reached its revision.
    """

    def __init__(self, mirror: Mirror, header: Callable[[int], etcd.ResponseHeader], done: Decided) -> None:
        super().__init__(mirror, header(done.revision - any(done.counts)))
        self._final_header = header(done.revision)
        self._path, self._counts = iter(done.path), iter(done.counts)
        self._changes = mirror.changes_after(self._revision)

    def txn(self, request: etcd.TxnRequest) -> etcd.TxnResponse:
        """Return the response. Raises EtcdError."""
        held, responses = next(self._path), []
        for operation in request.success if held else request.failure:
            response = etcd.ResponseOp()
            if operation.request_range is not None:
                response.response_range = self.range(operation.request_range)
            elif operation.request_put is not None:
                _, previous = self._write(operation.request_put.prev_kv)
                response.response_put = etcd.PutResponse(self._header, *previous)
            elif operation.request_delete_range is not None:
                count, previous = self._write(operation.request_delete_range.prev_kv)
                response.response_delete_range = etcd.DeleteRangeResponse(self._header, count, previous)
            elif operation.request_txn is not None:
                response.response_txn = self.txn(operation.request_txn)
            responses.append(response)
        return etcd.TxnResponse(self._header, held, responses)

    def _write(self, wants_previous: bool) -> tuple[int, list[KeyValue]]:
        """Pass the next step that writes. Return the number of its changes, and if wanted the keys before them."""
        count, previous = next(self._counts), []
        if count:
            self._header = self._final_header
        for change in islice(self._changes, count):
            new = change.new
            previous.append(self._written.get(new.key, change.old))
            self._written[new.key] = new if new.version else None
        if not wants_previous:
            return count, []
        check_revision(self._revision, self._mirror.readable_from, self._mirror.revision)
        return count, self._whole(filter(None, previous))


class ResponseTooLarge(EtcdError):
    """A response would have more than RESPONSE_BYTES_MAX."""

    def __init__(self, remark: str = "ask for fewer keys, or give a limit") -> None:
        super().__init__(Code.RESOURCE_EXHAUSTED, f"response is too large: {remark}")


def _filtered(items: Iterator[KeyValue], request: etcd.RangeRequest) -> Iterator[KeyValue]:
    if request.min_mod_revision or request.max_mod_revision:
        modified = range(request.min_mod_revision, (request.max_mod_revision or 2**63) + 1)
        items = (item for item in items if item.mod_revision in modified)
    if request.min_create_revision or request.max_create_revision:
        created = range(request.min_create_revision, (request.max_create_revision or 2**63) + 1)
        items = (item for item in items if item.create_revision in created)
    return items
