"""Finds entries by their time.

A clock may be set back, and each leader has its own. So the times in a log are not sorted, and cannot be bisected.
"""

import math

from raftctl.cli.context import CommandContext
from raftctl.cli.time_range import Range
from raftctl.log.source import LogSource, pages_backward
from raftctl.offline.log_entries import stamp
from raftctl.output.output import note
from raftnode.wire.client import LogEntryView
from raftnode.wire.counted import counted


def indexes_between(ctx: CommandContext, source: LogSource, first: int, last: int, times: Range) -> tuple[int, int]:
    """Return the part of `first`..`last` from the first to the last entry within `times`. Raises CommandError.

    The entries between these two belong to it, whatever their times say. A missing bound leaves that end as it is.
    """
    since = -math.inf if times.since is None else round(times.since * 1000)
    until = math.inf if times.until is None else round(times.until * 1000)
    untimed = 0

    def is_within(view: LogEntryView) -> bool:
        return bool(time_ms := stamp(view).time_ms) and since <= time_ms < until

    if times.since is not None:
        begin, first = first, max(first, last + 1)
        may_be_cut = 1 < begin == source.begins_at()
        for view in source.read(begin, last):
            if not (time_ms := stamp(view).time_ms):
                untimed += view.entry.is_command
            elif time_ms < since:
                untimed, may_be_cut = 0, False
            elif time_ms < until:
                first = view.entry.index
                break
        if may_be_cut:
            ctx.note(f"the log may not reach back that far: it begins at entry {begin}")
    if times.until is not None:
        found = ([view.entry.index for view in page if is_within(view)] for page in pages_backward(source, first, last))
        end = next(filter(None, found), [first - 1])[-1]
        for view in source.read(end + 1, last):
            if stamp(view).time_ms:
                break
            untimed += view.entry.is_command
        last = end
    if untimed:
        note(f"warning: left out {counted(untimed, 'command')} without a time; leaders before 0.5.0 record none")
    return first, last
