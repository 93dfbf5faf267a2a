"""Where a client's connections lead. Node n listens at 10.0.0.n, and 10.0.9.n forwards a port to it."""

import random

from raftnode.core.types import NodeRole
from raftnode.testing import Network
from tests.support.replicas import DELAY_SECONDS, address_of

BALANCERS = ("haproxy", "round-robin", "random", "unchecked")
"""haproxy prefers the leader, as in the guide. The next two choose any live node, and the last has no health checks."""

ROUTES = ("direct", "distant", "forwarded", *BALANCERS)

PROXY = "10.0.9."
HEALTH_CHECK_S = 0.5
BETWEEN_SITES_S = 0.25
"""On the distant route, the client and the last node are at a second site, with this round trip to the first."""


class Route:
    """Behind a proxy, the members' `own` addresses may be "open", "refuse" connections, or "drop" packets."""

    def __init__(self, cluster, name, own, round_trip_s):
        assert name in ROUTES, name
        self.name = name
        self.is_proxied = name not in ("direct", "distant")
        self.own = own if self.is_proxied else "open"
        self.round_trip_s = round_trip_s
        self.distant_node = len(cluster.nodes) if name == "distant" else None
        self.backends = []
        """The nodes among which a balancer chooses."""
        self.pinned = []
        """Backends that a test has set, in place of the health checks."""
        self.chosen_at = {}
        self._cluster = cluster
        self._ports = sorted(cluster.nodes, reverse=True)
        self._rng = random.Random(cluster.seed)
        self._turn = cluster.seed
        if name in BALANCERS:
            self._check_health()

    @property
    def endpoints(self):
        """The last node comes first. So by default, a watch begins at a follower."""
        if self.name in BALANCERS:
            return [f"{PROXY}0:7000"]
        return [f"{PROXY}{n}:7000" if self.name == "forwarded" else address_of(n) for n in self._ports]

    def listens(self, node):
        replica = self._cluster.nodes[node].replica
        return replica is not None and not replica.is_stopping

    def leads_to(self, node):
        return self.own == "open" or node in (self.backends if self.name in BALANCERS else self._ports)

    def round_trip_to(self, node):
        return self.round_trip_s if self.distant_node in (None, node) else BETWEEN_SITES_S

    def choose(self):
        """Return the node for the balancer's next connection, or None if it has no backend."""
        backends = self.pinned or self.backends
        if not backends:
            return None
        self._turn += 1
        node = self._rng.choice(backends) if self.name == "random" else backends[(self._turn - 1) % len(backends)]
        self.chosen_at[node] = self._cluster.clock.now
        return node

    def _check_health(self):
        nodes = self._cluster.nodes
        live = [n for n in nodes if self.listens(n) and not nodes[n].paused]
        leaders = [n for n in live if nodes[n].replica.node.role is NodeRole.LEADER]
        self.backends = {"haproxy": leaders or live, "unchecked": [*nodes]}.get(self.name, live)
        self._cluster.clock.after(HEALTH_CHECK_S, self._check_health)


class PeerLinks(Network):
    """The links between the nodes."""

    def __init__(self, cluster, distant_node):
        super().__init__(cluster.clock, cluster._deliver)
        self.congested = {}
        """Since when each of these nodes gets its packets ever later, but steadily enough to keep its leader."""
        self._distant_node = distant_node

    def _travel(self, packet):
        delay = BETWEEN_SITES_S / 2 if self._distant_node in (packet.source, packet.target) else DELAY_SECONDS
        if packet.target in self.congested:
            delay += 2.5 * (self._clock.now - self.congested[packet.target])
        self._clock.after(delay, self.arrive, packet)
