"""Counts and logs the refusals at the limits of a node or a gateway, for its metrics and for `doctor`."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import asdict, replace

from raftnode.daemon.log import LogWriter
from raftnode.replica.reporting.audit import host_of
from raftnode.replica.reporting.rate_limiter import RateLimiter
from raftnode.wire.limits import RECENT_S, Holder, Limit, LimitRefusals


class RefusalCounter:
    """The refusals of one server. `holders` gives the share of each connection or call in a limit."""

    def __init__(
        self,
        limits: Sequence[Limit],
        holders: Callable[[Limit], Iterable[Holder]],
        log: LogWriter,
        clock: Callable[[], float],
    ) -> None:
        self._holders, self._log, self._clock = holders, log, clock
        self._totals = dict.fromkeys(limits, 0)
        self._by_second: dict[Limit, Counter[int]] = defaultdict(Counter)
        self._top: dict[Limit, Holder | None] = {}
        self._lines: RateLimiter[Limit] = RateLimiter(clock)

    def count(self, limit: Limit) -> None:
        """Count a refusal of an admitted client. Each limit gets at most one log line a minute."""
        self._totals[limit] += 1
        self._by_second[limit][int(self._clock())] += 1
        if self._lines.allow(limit) is None:
            return
        self._by_second[limit] = self._within(limit, RECENT_S)
        top = self._top[limit] = _top_holder(self._holders(limit))
        known = {name: value for name, value in asdict(top).items() if value} if top else {}
        self._log.line("warn", "limits.reached", limit=limit.value, refusals=self.recent(limit), **known)

    def recent(self, limit: Limit, seconds: int = RECENT_S) -> int:
        """Return the number of refusals in the last seconds."""
        return self._within(limit, seconds).total()

    def report(self) -> dict[str, LimitRefusals]:
        """Return the refusals at each limit, even if there are none."""
        return {
            limit.value: LimitRefusals(total, self.recent(limit), self._top.get(limit))
            for limit, total in self._totals.items()
        }

    def _within(self, limit: Limit, seconds: int) -> Counter[int]:
        since = self._clock() - seconds
        return Counter({second: count for second, count in self._by_second[limit].items() if second > since})


def _top_holder(shares: Iterable[Holder]) -> Holder | None:
    """Return the client that holds the most, with the address of its largest share. A client is a name at a host."""
    by_client: dict[tuple[str, str], list[Holder]] = defaultdict(list)
    for share in shares:
        if share.holds:
            by_client[share.caller, host_of(share.remote)].append(share)
    if not by_client:
        return None
    top = max(by_client.values(), key=_total)
    return replace(max(top, key=lambda share: share.holds), holds=_total(top))


def _total(shares: list[Holder]) -> int:
    return sum(share.holds for share in shares)
