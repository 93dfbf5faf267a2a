"""Runs in which an admin revokes clients at any node, and an operator and a stranger try to.

- A member that was said to have stored a revocation has it after each of its starts.
- No list has a revocation that the admin did not ask for.
- In the end, all members have stored the same list, with everything that any of them had stored.
"""

from collections import defaultdict

from raftnode.storage.revocation_file import read_revocations
from raftnode.wire import client as wire
from raftnode.wire.client import Answer, ErrorCode, Failed
from raftnode.wire.identity import CLIENT, NODE, Caller, Identity
from tests.simulation.trace import Trace
from tests.simulation.watchers import Onlooker
from tests.simulation.world import EVENTS, World
from tests.support.replicas import CLUSTER_NAME, DATA

ADMIN = Identity(CLUSTER_NAME, CLIENT, "security", ("admin",))
OTHERS = (Identity(CLUSTER_NAME, CLIENT, "on-call", ("operator",)), Identity(CLUSTER_NAME, NODE, "stranger"))


class Revoker(Onlooker):
    """Revokes a new name with each request."""

    def __init__(self, world: RevocationWorld, identity: Identity, pause: float) -> None:
        super().__init__(world, identity.name, pause)
        self.client.caller = Caller(identity, serial="0F")

    def ask(self) -> wire.AnyRequest:
        self.node, number = self.world.some_node(), self.client.next_id()
        return wire.AddRevocations(number, [f"name:{self.name}-{number}"], wait_ms=self.rng.choice([0, 20, 200]))

    def check(self, answer: Answer) -> None:
        if isinstance(answer, Failed):
            assert self.name != ADMIN.name, answer
            assert answer.code is ErrorCode.DENIED, answer
            self.world.happened["revocation denied"] += 1
            return
        assert f"name:{ADMIN.name}-{answer.id}" in answer.shared, f"{self.name}: {answer}"
        assert (self.node in answer.stored_by) == (not answer.unsaved)
        self.world.happened["revocation not saved" if answer.unsaved else "revocation saved"] += 1
        self.world.happened["revocation stored by others"] += len(answer.stored_by) > 1
        for node in answer.stored_by:
            self.world.promised[node].update(answer.shared)


class RevocationWorld(World):
    """A world of callers with certificates, and the revokers."""

    OPTION = "--revocations"

    def __init__(self, seed: int, events: int = EVENTS, trace: Trace | None = None, **options: bool) -> None:
        self.promised: dict[int, set[str]] = defaultdict(set)
        super().__init__(seed, events, trace, **options | {"with_callers": True})
        self.clients += [Revoker(self, ADMIN, 0.05), *(Revoker(self, identity, 0.5) for identity in OTHERS)]

    def boot(self, node: int, *, power: bool = True) -> None:
        super().boot(node, power=power)
        lost = self.promised[node] - self.cluster.replica(node).revocations.revocations
        assert not lost, f"node {node} has lost {lost}"
        self.happened["start with revocations"] += bool(self.promised[node])

    def _check(self) -> None:
        super()._check()
        members = self.cluster.replica(self.cluster.leader()).node.configuration.members()
        lists = [self.cluster.replica(node).revocations for node in members if node in self.running()]
        self.cluster.run_until(
            lambda: len({each.digest for each in lists}) == 1 and not any(each.unsaved for each in lists),
            10.0,
            "one list of revocations",
        )
        final = lists[0].revocations
        assert all(each.startswith(f"name:{ADMIN.name}-") for each in final), final
        for node in set(members).intersection(self.running()):
            assert self.promised[node] <= final
            if node not in self.flipped:
                assert set(read_revocations(self.cluster.nodes[node].fs, DATA).revocations) == final
