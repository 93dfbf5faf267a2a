"""Compares this computer's clock with the machines'. It does no I/O."""

from collections.abc import Mapping
from statistics import median
from typing import Final

from raftctl.deploy.facts import MachineReport
from raftctl.deploy.state import Placement
from raftctl.output.text import human_duration
from raftctl.pki.rules import DAY_S
from raftctl.recovery.dated_id import AHEAD_S_MAX
from raftnode.cli_common.errors import RefusedError
from raftnode.wire.identity import BACKDATED_S

SIGNER_AHEAD_S_MAX: Final = BACKDATED_S - AHEAD_S_MAX
"""The nodes would refuse a certificate from a clock that is further ahead, although it is backdated."""

_HERE: Final = "this computer"


def machines_ahead_s(reports: Mapping[Placement, MachineReport]) -> float:
    """Return how far the machines' time is ahead of this computer's. All operators share the machines' time."""
    return median([report.clock_ahead_s for report in reports.values()] or [0.0])


def _offsets(reports: Mapping[Placement, MachineReport]) -> dict[str, float]:
    return {_HERE: 0.0} | {str(place): report.clock_ahead_s for place, report in reports.items()}


def check_clocks(reports: Mapping[Placement, MachineReport]) -> None:
    """Raise RefusedError unless all clocks agree. A restored log begins at their time."""
    offsets = _offsets(reports)
    if max(offsets.values()) - min(offsets.values()) > AHEAD_S_MAX:
        raise _disagreement(offsets, "a restore takes its first revision and lock token from the time")


def check_signing_clock(reports: Mapping[Placement, MachineReport]) -> None:
    """Raise RefusedError if this computer's clock would give a new certificate wrong dates."""
    if not -SIGNER_AHEAD_S_MAX < machines_ahead_s(reports) < DAY_S:
        raise _disagreement(_offsets(reports), "a certificate takes its dates from this computer")


def _disagreement(offsets: dict[str, float], why: str) -> RefusedError:
    if len(offsets) == 2:
        # Neither clock has a majority.
        (name, offset) = list(offsets.items())[1]
        what = f"the clock of {_HERE} is {_distance(-offset)} that of {name}"
    else:
        middle = median(offsets.values())
        odd = {name: offset - middle for name, offset in offsets.items() if abs(offset - middle) > AHEAD_S_MAX / 2}
        what = "; ".join(f"the clock of {name} is {_distance(offset)} the others" for name, offset in odd.items())
    return RefusedError(
        what, why, "compare date -u here and on the machines, and correct the wrong clock", code="E_CLOCK"
    )


def _distance(ahead_s: float) -> str:
    return f"{human_duration(round(abs(ahead_s) / 60) * 60)} {'ahead of' if ahead_s > 0 else 'behind'}"
