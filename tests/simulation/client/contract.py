"""What a client promises. *Available* means that a leader has a quorum, and that the client's route leads to it.

once     A write is applied at most once, and an acknowledged write exactly once.
timeout  A call ends within 50 ms after its timeout.
return   A caller succeeds within 5 s of availability. Many short calls get as far as one long call.
lock     A lock with the default TTL survives an outage of 13 s.
mirror   While its `failure` is None, a mirror is at most 8 s old ("stale"). It is current within 8 s of availability.
watch    In a healthy cluster, a watch with a timeout has no failure. It ends within 50 ms and a round trip after it.
load     An idle client, and a client in a long outage, ask and dial rarely. test_pacing.py and test_reports.py have
         the tighter counts of particular stories.
close    After `close()`, no connection or thread remains, and no exception is unhandled. `World` checks this.

With a round trip above 20 ms, "return", "lock" and "mirror" are only recorded. "stale" holds on every route.
The 8 s of "mirror" begin again when a balancer chooses a faulty node.
"""

from collections import Counter, defaultdict

from raftnode.client import OutcomeUnknown

LIMITS = {"once": 0, "timeout": 0.05, "return": 5.0, "lock": 0, "stale": 8.0, "mirror": 8.0, "watch": 0, "load": 0}
"""The highest figure that each rule allows. For "load", it counts what exceeds the rates below."""

LOCK_OUTAGE_S = 13.0

DELIVERY_S = 1.0
"""A mirror is current if it lacks only changes that are newer than this."""

IDLE_LOAD = {"requests": 0.5, "dials": 0.0}
"""For each second, and each mirror or lock."""

OUTAGE_LOAD = {"requests": 2.0, "dials": 3.0}
"""For each second, each address, and each caller, mirror or lock. Each new call may cost as much as a second."""

ELECTION_LOAD_S = 5.0
"""The quick retries at the beginning of an outage may cost as much as this many more seconds."""


class Contract:
    """Measures the worst figure of each rule in a world. The story reports what its program does."""

    def __init__(self, world, story):
        self.figures = dict.fromkeys(LIMITS, 0.0)
        self.mirrors = {}
        """The mirror of each key. The values are rising numbers."""
        self._world, self._clock, self._story = world, world.clock, story
        self._acknowledged = defaultdict(list)
        """The values of each key that its mirror may still lack, with their times."""
        self._increments = Counter()
        self._served_at = {}
        """When each caller last succeeded."""
        self._available_since = self._looked_at = self._clock.now
        self._outage_s = 0.0
        self._calls_since_fault = 0

    def check(self):
        story, rules = self._story, set(LIMITS)
        if story.route == "distant" or story.round_trip_s > 0.02:
            rules -= {"return", "lock", "mirror"}
        broken = [f"{rule}: {self.figures[rule]:.3g}" for rule in sorted(rules) if self.figures[rule] > LIMITS[rule]]
        assert not broken, ", ".join(broken)

    def _record(self, rule, figure):
        if figure > LIMITS[rule] >= self.figures[rule]:
            self._world.log("BEYOND THE LIMIT:", rule)
        self.figures[rule] = max(self.figures[rule], figure)

    @property
    def available_s(self):
        """For how long the cluster has been available, since the last fault."""
        return self._looked_at - self._available_since

    def on_fault(self):
        self._calls_since_fault = 0
        self._available_since = self._looked_at = self._clock.now

    def look(self):
        """Measure what changes with time. Return whether every caller and mirror has recovered."""
        now = self._clock.now
        if not self._world.faults.is_available(self._story.timeout):
            self._outage_s += now - self._looked_at
            self._available_since = now
        self._looked_at = now
        served_at = min(self._served_at.values(), default=now)
        self._record("return", min(now - served_at, self.available_s))
        are_current = self.look_at_mirrors()
        if not are_current:
            self._record("mirror", min(self.available_s, now - self._world.faults.misrouted_at()))
        return are_current and served_at > self._available_since

    def look_at_mirrors(self):
        """Measure their age, and return whether all are current."""
        ages = [self._age(key) for key, mirror in self.mirrors.items() if mirror.failure is None]
        self._record("stale", max(ages, default=0.0))
        return sum(age <= DELIVERY_S for age in ages) == len(self.mirrors)

    def _age(self, key):
        lacking = self._acknowledged[key]
        while lacking and lacking[0][0] <= int(self.mirrors[key].get(key, 0)):
            del lacking[0]
        return self._clock.now - lacking[0][1] if lacking else 0.0

    def on_change(self, key, value):
        self._acknowledged[key].append((value, self._clock.now))

    def on_call(self, caller, began_at, error):
        self._record("timeout", self._clock.now - began_at - self._story.timeout)
        self._calls_since_fault += 1
        is_increment = self._story.operation == "incr"
        self._served_at.setdefault(caller, began_at)
        if error is None:
            self._served_at[caller] = self._clock.now
            self._increments["acknowledged"] += is_increment
        elif isinstance(error, OutcomeUnknown):
            self._increments["unknown"] += is_increment

    def on_timed_watch(self, late_s, failure):
        self._world.log(f"the watch returns {late_s:.3f} s late:", failure or "ok")
        round_trip_s = max(map(self._world.route.round_trip_to, self._world.cluster.nodes))
        self._record("watch", failure is not None or not 0 <= round(late_s, 6) <= LIMITS["timeout"] + round_trip_s)

    def on_lost_lock(self, error):
        self._world.log("the lock is lost:", error)
        self._record("lock", self._outage_s <= LOCK_OUTAGE_S)

    def check_count(self, count):
        extra = count - self._increments["acknowledged"]
        self._record("once", not 0 <= extra <= self._increments["unknown"])

    def check_idle_load(self, since):
        """A timeout that is shorter than a handshake causes retries."""
        story = self._story
        if story.timeout > 4 * story.round_trip_s:
            self._check_load(since, IDLE_LOAD, (story.mirrors + story.lock) * (self._clock.now - since))

    def check_outage_load(self, since):
        story, route = self._story, self._world.route
        if story.lock and self._outage_s > LOCK_OUTAGE_S:
            # In its last seconds, a lock ends the backoff on purpose.
            return
        addresses = len(story.order) + len(route.endpoints) * route.is_proxied
        seconds = (story.callers + story.mirrors + story.lock) * (self._clock.now - since)
        self._check_load(since, OUTAGE_LOAD, addresses * (seconds + ELECTION_LOAD_S + self._calls_since_fault))

    def _check_load(self, since, rates, factor):
        for name, rate in rates.items():
            count = sum(at > since for at, *_ in getattr(self._world.net, name))
            self._record("load", count - rate * factor)
