"""The unanswered requests of one client: some are under way, and the others still wait undecoded."""

from collections.abc import Callable
from typing import Final

from raftnode.wire.client import AnyRequest, UnknownRequest, decode_request

REQUEST_BYTES_IN_FLIGHT_MAX: Final = 64 * 1024 * 1024
"""If a client has this many bytes of unanswered large requests, its next request waits."""

LARGE_REQUEST_BYTES: Final = 64 * 1024


class InflightLimiter:
    """Passes on a client's requests while not too many of them are unanswered."""

    __slots__ = ("_in_flight", "_large", "_large_bytes", "_waiting", "is_full")

    def __init__(self) -> None:
        self.is_full = False
        """Whether the last `take()` reached a limit, so that answers must come before further requests."""
        self._waiting: list[bytes] = []
        self._in_flight = 0
        self._large: dict[int, int] = {}
        self._large_bytes = 0

    def __len__(self) -> int:
        return self._in_flight + len(self._waiting)

    def take(
        self, arrived: list[bytes], requests_max: int, is_paused: bool, on_unknown: Callable[[UnknownRequest], None]
    ) -> list[AnyRequest]:
        """Return the requests that may be executed now; none if `is_paused`. The other frames wait, undecoded.

        At most `requests_max` requests are unanswered at a time. `on_unknown` answers a request that this version does
        not know; such a request is not counted. Raises FrameError if a frame is not a request.
        """
        bodies = self._waiting + arrived if self._waiting else arrived
        allowed = 0 if is_paused else requests_max - self._in_flight
        requests: list[AnyRequest] = []
        unknown = 0
        for body in bodies if len(bodies) <= allowed else bodies[: max(allowed, 0)]:
            if self._large_bytes >= REQUEST_BYTES_IN_FLIGHT_MAX:
                break
            try:
                request = decode_request(body)
            except UnknownRequest as error:
                on_unknown(error)
                unknown += 1
                continue
            if len(body) >= LARGE_REQUEST_BYTES:
                self._large[request.id] = self._large.get(request.id, 0) + len(body)
                self._large_bytes += len(body)
            requests.append(request)
        self._in_flight += len(requests)
        taken = len(requests) + unknown
        some_wait = taken < len(bodies)
        if self._waiting or some_wait:
            self._waiting = bodies[taken:]
        self.is_full = some_wait or self._in_flight >= requests_max or self._large_bytes >= REQUEST_BYTES_IN_FLIGHT_MAX
        return requests

    def answered(self, request_id: int) -> None:
        """Stop counting a request."""
        self._in_flight -= 1
        if self._large:
            self._large_bytes -= self._large.pop(request_id, 0)

    def clear(self) -> None:
        """Drop the waiting requests, because the client is gone."""
        self._waiting.clear()
