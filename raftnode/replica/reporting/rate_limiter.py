"""Limits the lines about a recurring problem, in the log and among the events."""

from collections.abc import Callable, Hashable, Iterator


class RateLimiter[K: Hashable]:
    """Limits how often a line about a recurring problem is written.

    The same `key` passes once in `interval` seconds. `allow()` then returns how many lines were held back before. Only
    `keys_max` keys are counted separately. All further keys count as one, so that a flood of different names is limited
    too.
    """

    def __init__(self, clock: Callable[[], float], interval: float = 60.0, keys_max: int = 1000) -> None:
        self._clock, self._interval, self._keys_max = clock, interval, keys_max
        self._seen: dict[K, tuple[float, int]] = {}
        """When each key last passed, and how many lines were held back since; the key that passed first comes first."""
        self._others = (-interval, 0)
        """The same for all keys together that did not fit into `_seen`."""

    def allow(self, key: K) -> int | None:
        """Return None if the line must be held back, else how many lines were held back since the last one."""
        now, seen = self._clock(), self._seen
        if key not in seen and len(seen) >= self._keys_max:
            oldest = next(iter(seen))
            if now - seen[oldest][0] < self._interval:
                self._others, allowed = self._next(self._others, now)
                return allowed
            del seen[oldest]
        entry, allowed = self._next(seen.get(key, (now - self._interval, 0)), now)
        if allowed is not None:
            seen.pop(key, None)
        seen[key] = entry
        return allowed

    def ended(self) -> Iterator[tuple[K, int]]:
        """Forget keys whose interval has ended. Yield the keys with lines that were held back, and their number."""
        now = self._clock()
        while self._seen:
            key, (last, held) = next(iter(self._seen.items()))
            if now - last < self._interval:
                return
            del self._seen[key]
            if held:
                yield key, held

    def _next(self, entry: tuple[float, int], now: float) -> tuple[tuple[float, int], int | None]:
        last, held = entry
        return ((last, held + 1), None) if now - last < self._interval else ((now, 0), held)
