"""The stories: a table of all combinations that CI runs, and random ones."""

import random
from dataclasses import dataclass, fields, replace
from itertools import product

from raftnode.client.deadline import TIMEOUT_S
from tests.simulation.client.faults import NODE_FAULTS, SURVIVOR_FAULTS
from tests.simulation.client.routes import ROUTES
from tests.simulation.client.world import KINDS

SINGLE_FAULTS = [f"{fault}-{victim}" for fault in NODE_FAULTS for victim in ("leader", "watched")]
OUTAGES = ["kill-most", "kill-all", "freeze-all", "unplug-most", "isolate-all", "cut-client"]
TABLE_ROUTES = ("direct", "forwarded", "haproxy", "round-robin", "distant")
FAULTS = [*SINGLE_FAULTS, *OUTAGES, "forget-client", *(f"{fault}-survivors" for fault in SURVIVOR_FAULTS)]


@dataclass(frozen=True)
class Story:
    kind: str = "blocking"
    route: str = "direct"
    fault: str = "kill-leader"
    timeout: float = TIMEOUT_S
    """With another than the default, the callers, the mirrors and the lock have separate clients."""
    idle_s: float = 8.5
    """The time before the callers begin. By default, the fault then comes shortly before the lock's renewal."""
    mid_call: bool = True
    """Whether the fault interrupts a call, or comes right after one."""
    lasts_s: float = 16.0
    """A fault ends earlier if the program has recovered from it."""
    earlier: str = ""
    """A short fault before that one, which leaves its state in the clients."""
    callers: int = 1
    operation: str = "incr"
    mirrors: int = 3
    """The first one's key keeps changing. The others are idle, except for one change during the fault."""
    timed_watch: str = ""
    """Before the fault, the program reads an idle watch: "next" with `next(timeout=1)`, "all" with `timeout=3`."""
    lock: bool = True
    order: str = "123"
    own: str = "drop"
    round_trip_s: float = 0.001
    tls: bool = True
    jitter: int = 0

    def __str__(self):
        return f"{self.kind}-{self.route}-{self.fault}-{self.timed_watch or self.timeout}"

    @property
    def command(self):
        changed = [field.name for field in fields(self) if getattr(self, field.name) != field.default]
        words = [f"{name}={getattr(self, name)}" for name in changed]
        return " ".join([".venv/bin/python -m tests.simulation.client --trace", *words])


def table(kind):
    """Yield a story for each route, fault and timeout, and for each way to read a watch with a timeout."""
    for route, fault in product(TABLE_ROUTES, FAULTS):
        story = Story(kind, route, fault, lasts_s=10.0 if fault in OUTAGES else Story.lasts_s)
        yield story
        yield replace(story, timeout=0.1, idle_s=1.0, lock=False, mid_call=False)
    for route, call in product(ROUTES, ("next", "all")):
        yield Story(kind, route, timed_watch=call, round_trip_s=0.08, idle_s=0.0, callers=0, mirrors=0, lock=False)


def random_story(seed):
    rng = random.Random(seed)
    ids = rng.choice(["123", "123", "123", "12345"])
    return Story(
        kind=KINDS[seed % 2],
        route=rng.choice(["direct", *ROUTES]),
        fault=rng.choice([*FAULTS, *OUTAGES]),
        timeout=rng.choice([0.1, 1.0, 5.0, 5.0, 5.0]),
        idle_s=round(rng.uniform(0, 9), 2),
        mid_call=rng.random() < 0.5,
        lasts_s=round(rng.uniform(1, 16), 2),
        earlier=rng.choice(FAULTS) if rng.random() < 0.2 else "",
        callers=rng.choice([0, 1, 1, 3]),
        operation=rng.choice(["incr", "incr", "linearizable", "local"]),
        mirrors=rng.choice([0, 1, 1, 3]),
        lock=rng.random() < 0.5,
        order="".join(rng.sample(ids, len(ids))),
        own=rng.choice(["drop", "drop", "refuse", "open"]),
        round_trip_s=rng.choice([0.001, 0.001, 0.001, 0.02, 0.07, 0.15]),
        tls=rng.random() < 0.7,
        jitter=seed,
    )
