"""The boot line keeps one cluster through growth, shrinking, stale files, lost disks, cut links and kills.

| rule | checked by |
| --- | --- |
| No node forms a cluster while a node of its file has data | `Rules.may_form` |
| No node agrees to a new cluster while a member dials it | `Rules.answered` |
| No process agrees to a new cluster after it has seen data | `Rules.answered` |
| No write is acknowledged before each awaited voter has had its vote | `History.answers` |
| The gate never closes again | `History.acted` |
| The line removes only its own former member, if unused or with --rejoin | `Rules.asks`, `History._committed` |
| A demoted member asks for no vote | `Rules.asks` |
| A node asks for no vote that its file does not give it | `Line._ask_for_vote` |
| No id is taken again while a member knows its directory | `Rules.takes_id` |
| A cluster with a quorum becomes healthy when the faults stop | `World._await_health` |
| A rollout that follows a signal never loses the quorum | `Rollout.run` |
| After each stop of a rollout, the others can take writes | `Rollout._check_stop` |
| The cluster has every write that it has acknowledged | `World._check_data` |

`test_planted_boot.py` breaks them.
"""

from collections import Counter

import pytest

from tests.simulation.boot.line import STEPS
from tests.simulation.boot.rollout import SIGNALS
from tests.simulation.boot.story import FAULTS
from tests.simulation.boot.world import World
from tests.support.scale import BOOT_STORIES, DEEP, SECONDS_MAX

OFTEN = (
    *FAULTS,
    *(f"killed at {step}" for step in STEPS),
    *("with --rejoin", "without --rejoin", "torn format", "torn vote recorded", "disk lost"),
    *("frame blocked", "frame blocked one way", "objects while dialed", "request failed", "meets only one member"),
    *("forms", "joins as voter", "joins as learner", "joins as observer", "resumes", "replaced"),
    *("removed by the operator", "exits as removed", "demoted", "write held back", "write acknowledged"),
    *("ends with a quorum", "operator starts afresh", "operator restarts a waiting node", "objects after seeing data"),
    *(f"rollout by {signal}" for signal in SIGNALS),
    *("rollout replaces", "rollout restarts", "rollout stalls at a refused promotion", "snapshot held up"),
    *("rollout stalls at a rebooted voter", "rollout stalls at a broken link", "replaces an unused member"),
)
SOMETIMES = ("awaited voter unlisted", "forms beside a cluster", "operator wipes a stray node")


@pytest.mark.long
@pytest.mark.timeout(SECONDS_MAX)
def test_the_rules_hold_in_every_story() -> None:
    happened: Counter[str] = Counter()
    for seed in range(BOOT_STORIES):
        happened += World(seed).run()
    assert not [kind for kind in (*OFTEN, *(SOMETIMES if DEEP else ())) if not happened[kind]]


@pytest.mark.long
def test_a_seed_replays_its_story() -> None:
    first, second = World(0), World(0)
    first.run()
    second.run()
    assert first.site.trace == second.site.trace
