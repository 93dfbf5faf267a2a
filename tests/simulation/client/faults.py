"""What can happen to the nodes and to the program's network, and whether the cluster is still available."""

from raftnode.wire.client import MembersChanged
from tests.support.full_disk import fill, make_room
from tests.support.replicas import add_learner, change, promote, remove

NODE_FAULTS = ("kill", "stop", "freeze", "unplug", "isolate", "congest", "fill", "slow", "deny", "replace")
SURVIVOR_FAULTS = ("reject", "firewall")
"""The other nodes restart, and elect a leader. But they reject the survivor's connections, or cannot dial it."""

SLOW_FSYNC_S = 0.3
RESTART_S = 5.0


class Faults:
    def __init__(self, cluster, net):
        self._cluster, self._net = cluster, net
        self.victims = {}
        """The present fault of each node that has one."""
        self._replaced = []

    def strike(self, fault, *nodes):
        """Begin a fault of nodes, or "cut" the program's network, or let a firewall "forget" its connections."""
        self._net.log("FAULT", fault, *nodes)
        if fault == "cut":
            self._net.is_cut = True
        elif fault == "forget":
            for sock in self._net.kernel.sockets.values():
                sock.is_forgotten = True
        for node in nodes:
            self.victims[node] = fault
            self._strike_node(fault, self._cluster.nodes[node])
        if fault in SURVIVOR_FAULTS:
            self._restart_all_but(nodes, lets_them_dial=fault == "firewall")

    def _strike_node(self, fault, node):
        cluster, net = self._cluster, self._net
        match fault:
            case "kill":
                cluster.kill(node.id)
            case "stop":
                node.replica.begin_shutdown()
                node.schedule_turn(0.0)
                cluster.run_until(lambda: node.replica.shutdown_ready)
                cluster.kill(node.id)
            case "freeze":
                node.paused = True
            case "unplug":
                node.paused = True
                net.unplugged.add(node.id)
                cluster.network.cut(node.id, *cluster.nodes)
            case "isolate" | "reject" | "firewall":
                cluster.network.cut(node.id, *cluster.nodes)
            case "congest":
                cluster.network.congested[node.id] = cluster.clock.now
            case "fill":
                fill(cluster, node.id, room=0)
            case "slow":
                node.sync_seconds = SLOW_FSYNC_S
            case "deny":
                net.denying.add(node.id)
                net.closed_by(node.id)
            case "replace":
                self._replaced.append(node.id)
                new = max(cluster.nodes) + 1
                cluster.join(new, self._change_members(add_learner(new)))
                cluster.run_for(1.0)
                self._change_members(promote(new), remove(node.id))
            case _:
                raise ValueError(f"there is no fault {fault!r}")

    def _restart_all_but(self, survivors, *, lets_them_dial):
        cluster = self._cluster
        others = [node for node in cluster.nodes if node not in survivors]
        for node in others:
            cluster.kill(node)
        cluster.run_for(RESTART_S)
        for node in others:
            cluster.nodes[node].start()
        cluster.run_until(lambda: cluster.leading() in others)
        if lets_them_dial:
            # Before the election, a survivor could have used its connections to win.
            cluster.network.heal()
            for survivor in survivors:
                cluster.refuse_connections(survivor, *others)

    def _change_members(self, *operations):
        operator = self._cluster.client()
        answer = operator.ask(self._cluster.leader(), change(operator, *operations, force=True))
        assert isinstance(answer, MembersChanged), answer
        return answer.members

    def heal(self):
        """End all faults. An unplugged machine reboots, and a replaced node keeps running outside the cluster."""
        cluster, net = self._cluster, self._net
        net.log("HEAL")
        for number, fault in self.victims.items():
            node = cluster.nodes[number]
            if fault == "unplug":
                cluster.kill(number)
            node.paused, node.sync_seconds = False, 0.0
            make_room(cluster, number)
            if node.replica is None:
                node.start()
            else:
                node.set_clock()  # This gives a frozen node its next turn.
        cluster.heal()
        net.is_cut = False
        for faulty in (self.victims, cluster.network.congested, net.unplugged, net.denying):
            faulty.clear()
        for inbound in net.inbound.copy():
            inbound.read()

    def misrouted_at(self):
        """Return when a balancer last chose a node that is faulty or was replaced."""
        return max((self._net.route.chosen_at.get(node, 0) for node in [*self.victims, *self._replaced]), default=0)

    def is_available(self, timeout):
        """Return whether a leader has a quorum, and the route leads to it. A slow disk stops only short calls."""
        harmless = {"replace", "slow"} if timeout > 4 * SLOW_FSYNC_S else {"replace"}
        faulty = {node for node, fault in self.victims.items() if fault not in harmless}
        leader = self._cluster.leading()
        if leader is None or leader in faulty or self._net.is_cut or not self._net.route.leads_to(leader):
            return False
        voters = self._cluster.replica(leader).node.configuration.voters
        return 2 * len(faulty.intersection(voters) - self._net.denying) < len(voters)
