"""The count of refusals, and their log lines."""

import io

from raftnode.daemon.log import LogWriter
from raftnode.daemon.refusal_counter import RefusalCounter
from raftnode.testing import Clock
from raftnode.wire.limits import Holder, Limit, LimitRefusals


def counter(*shares):
    clock, text = Clock(), io.StringIO()
    log = LogWriter("n1", wall_clock=clock, stream=text)
    return RefusalCounter((Limit.CALLS, Limit.WATCHES), lambda limit: shares, log, clock), clock, text


def test_a_refusal_is_recent_for_ten_minutes():
    refusals, clock, _ = counter(Holder("", "a:1", 0))
    refusals.count(Limit.CALLS)
    clock.advance(599)
    refusals.count(Limit.CALLS)
    assert refusals.report() == {"calls": LimitRefusals(2, 2), "watches": LimitRefusals(0, 0)}
    clock.advance(1)
    assert refusals.report()["calls"] == LimitRefusals(2, 1)
    clock.advance(599)
    assert refusals.report()["calls"] == LimitRefusals(2, 0)


def test_each_limit_gets_one_line_a_minute():
    refusals, clock, text = counter()
    for _ in range(61):
        refusals.count(Limit.CALLS)
        clock.advance(1)
    refusals.count(Limit.WATCHES)
    lines = [line.partition("event=limits.reached ")[2] for line in text.getvalue().splitlines()]
    assert lines == ["limit=calls refusals=1", "limit=calls refusals=61", "limit=watches refusals=1"]


def test_the_connections_of_one_name_at_one_host_count_together():
    refusals, _, text = counter(
        Holder("web", "::1:1", 4), Holder("job", "::1:2", 2), Holder("job", "::1:3", 3), Holder("job", "::2:4", 4)
    )
    refusals.count(Limit.CALLS)
    assert refusals.report()["calls"].top == Holder("job", "::1:3", 5)
    assert "caller=job remote=::1:3 holds=5" in text.getvalue()
