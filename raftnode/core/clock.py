"""The clocks by which a node measures time."""

import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Final

_CLOCK_BOOTTIME: Final = getattr(time, "CLOCK_BOOTTIME", 7 if sys.platform == "linux" else time.CLOCK_MONOTONIC)
"""Linux always has this clock, but some builds of Python lack its name."""

BOOT_CLOCK: Final = partial(time.clock_gettime, _CLOCK_BOOTTIME)
"""Returns the seconds since the machine started, including the time in suspend.

`time.monotonic()` stops in suspend, so a leader that wakes up would take an expired lease for valid. macOS has no
CLOCK_BOOTTIME, but its CLOCK_MONOTONIC does not stop in suspend.
"""


def default_clock() -> float:
    """The default clock of a node, which `clock_for()` replaces. It returns the time of BOOT_CLOCK."""
    return BOOT_CLOCK()


def clock_for(clock: Callable[[], float], *, lease_reads: bool) -> Callable[[], float]:
    """Return the clock that a node uses.

    The default is `time.monotonic()`, because event loops compare a node's deadlines with it. Only a lease needs a
    clock that also counts the time in suspend.
    """
    if clock is not default_clock:
        return clock
    return BOOT_CLOCK if lease_reads else time.monotonic
