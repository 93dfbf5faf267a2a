"""Automation that replaces or restarts one machine after another, each as soon as a signal of the product allows it.

Snapshots are slow, promotions are refused, and followers lose their links, but no other fault happens. So the
rollout may stall, but the voters that run must always be a quorum, and must take writes after each stop.
"""

import itertools
import math
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Protocol

from raftctl.cluster.health import build_view
from raftctl.cluster.member_state import Attempts
from raftctl.cluster.view import View, find_member
from raftctl.commands.wait import build_conditions
from raftctl.members.stop import evaluate_stop
from raftnode.daemon.boot.survey import SURVEY_SECONDS
from raftnode.daemon.http.probes import Probes, waiting_probe
from raftnode.daemon.network.links import RECONNECT_MAX
from raftnode.wire.client import GetStatus, MemberAction, StatusResult
from raftnode.wire.codes import JoinState
from raftnode.wire.hello import Waiting
from tests.simulation.boot.rules import History
from tests.simulation.boot.site import OUTSIDE, REFUSED, SETTINGS, Machine, Site
from tests.simulation.boot.tasks import Tasks

SIGNALS = ("/readyz", "wait --health healthy", "member can-stop")
POLL_SECONDS = 0.1
PATIENCE_SECONDS = 6.0
"""How long the rollout waits for its signal before an operator looks."""
SLOW_SECONDS = 3.0
"""The longest time for which a snapshot is held up."""
REBOOT_SECONDS = 4.0
"""A machine that is away for this long needs a snapshot."""


class Hands(Protocol):
    def kill(self, machine: Machine, seconds: float | None = None) -> None: ...
    def wipe(self, machine: Machine) -> None: ...
    async def change(self, action: MemberAction, name: str) -> None: ...


class Rollout:
    def __init__(self, site: Site, history: History, hands: Hands, signal: str, *, rejoin: bool) -> None:
        self._site, self._history, self._hands, self._signal, self._rejoin = site, history, hands, signal, rejoin
        self._tasks, self._rng = Tasks(site.clock), site.rng
        self._machines = [site.machines[history.names[node]] for node in history.configuration.members()]
        self._cluster = site.clusters[history.cluster_id]
        self._missed: dict[str, int] = {}
        """The commit index at the end of each machine's last reboot."""
        self._is_over = False

    def run(self, names: tuple[str, ...]) -> None:
        """Take as many steps as there are `names`. A machine may be drawn twice.

        Then reboot the leader while its followers lack links, or more voters than the cluster can spare.
        """
        self._site.note(f"rollout by {self._signal}")
        self._tasks.start(self._take_steps([self._site.machines[self._rng.choice(names)] for _ in names]))
        while not self._is_over:
            self._site.clock.step()
            stopped = {machine.name for machine in self._machines if machine.node is None}
            assert self._history.has_quorum(stopped), f"the rollout by {self._signal} loses the quorum"
        self._mend_network()
        for machine in self._machines:
            self._correct_quota(machine)

    async def _take_steps(self, machines: list[Machine]) -> None:
        if await self._in_turn(machines, self._take_step):
            # /readyz judges one node, and cannot see a broken link.
            if self._signal != "/readyz" and self._rng.random() < 0.5:
                await self._break_links()
                rebooted = self._voters()[:1]
            else:
                rebooted = self._voters()[len(self._voters()) // 2 :]
            await self._in_turn(rebooted, self._reboot)
        self._is_over = True

    async def _in_turn(self, machines: list[Machine], take_step: Callable[[Machine], Awaitable[None]]) -> bool:
        for machine in machines:
            if not await self._await_signal(machine):
                self._site.note("rollout gives up", machine.name)
                return False
            self._check_stop(machine)
            await take_step(machine)
        return True

    def _voters(self) -> list[Machine]:
        """Return the machines of the voters, the leader's first."""
        voters = sorted(self._history.configuration.voters, key=lambda node: node != self._cluster.leading())
        return [self._site.machines[self._history.names[node]] for node in voters]

    async def _break_links(self) -> None:
        """Keep two followers, or all, from connecting to each other, until the rollout stalls."""
        followers = self._voters()[1 : self._rng.choice((3, None))]
        self._site.note("followers lose their links", [each.name for each in followers])
        for source, target in itertools.permutations(followers, 2):
            self._site.undialable.add((source.name, target.name))
            if source.node and target.node:
                self._cluster.disconnect(source.node.id, target.node.id)
        # The health shows a broken link only after this time.
        await self._tasks.sleep(SETTINGS.election_timeout_max + RECONNECT_MAX)

    def _check_stop(self, stopped: Machine) -> None:
        """Without a voter, another one must reach a quorum of voters that have what they missed in a reboot."""
        voters = self._voters()
        if stopped not in voters:
            return
        rest = [each for each in voters if each.node and each is not stopped]
        able = [each.name for each in rest if each.node.running.node.last_log_index >= self._missed.get(each.name, 0)]
        linked = max((sum(self._site.connects(one, other) for other in able) for one in able), default=0)
        quorum = len(voters) // 2 + 1
        assert len(rest) >= quorum, f"the rollout by {self._signal} loses the quorum"
        assert len(able) >= quorum, f"the rollout by {self._signal} counts a voter that has not caught up"
        assert linked >= quorum, f"the rollout by {self._signal} counts voters that cannot connect"

    async def _reboot(self, machine: Machine) -> None:
        """Keep a machine away until it needs a snapshot, and hold that up until the rollout stalls."""
        self._site.note("rollout reboots", machine.name)
        self._hands.kill(machine, REBOOT_SECONDS)
        await self._tasks.sleep(REBOOT_SECONDS)
        self._missed[machine.name] = max(each.node.running.node.commit_index for each in self._machines if each.node)
        machine.no_snapshot_before = math.inf

    def _mend_network(self) -> None:
        self._site.undialable.clear()
        for machine in self._machines:
            machine.no_snapshot_before = -math.inf

    async def _take_step(self, machine: Machine) -> None:
        site = self._site
        if self._rng.random() < 0.25:
            site.note("rollout restarts", machine.name)
            self._hands.kill(machine)
            return
        site.note("rollout replaces", machine.name)
        if self._rng.random() < 0.5:
            machine.no_snapshot_before = site.clock.now + self._rng.uniform(0, SLOW_SECONDS)
        if self._rng.random() < 0.3 and site.kinds[machine.name] == "voter":
            machine.settings = replace(SETTINGS, quota_bytes=1)
        self._hands.wipe(machine)
        if not self._rejoin:
            await self._hands.change(MemberAction.REMOVE, machine.name)

    async def _await_signal(self, machine: Machine) -> bool:
        """Return False if the signal does not come, although an operator has corrected what `status` names."""
        clock = self._site.clock
        deadline = clock.now + PATIENCE_SECONDS
        while not await self._allows(machine):
            await self._tasks.sleep(POLL_SECONDS)
            if clock.now > deadline:
                if refused := [each for each in self._machines if _is_refused(each)]:
                    self._site.note("rollout stalls at a refused promotion", refused[0].name)
                    self._correct_quota(refused[0])
                elif self._site.undialable:
                    self._site.note("rollout stalls at a broken link")
                    self._mend_network()
                elif any(clock.now < each.no_snapshot_before for each in self._machines):
                    self._site.note("rollout stalls at a rebooted voter")
                    self._mend_network()
                else:
                    return False
                deadline = clock.now + PATIENCE_SECONDS
        return True

    def _correct_quota(self, machine: Machine) -> None:
        if machine.settings is not SETTINGS:
            machine.settings = SETTINGS
            self._hands.kill(machine)

    # The signals.

    async def _allows(self, machine: Machine) -> bool:
        if self._signal == "/readyz":
            return all(map(_is_ready, self._machines))
        if (view := await self._view()) is None:
            return False
        if self._signal == "member can-stop":
            stops = [evaluate_stop(view, member) for member in find_member(view.members, machine.name)]
            return any(stop.allowed and (view.leader or not stop.votes) for stop in stops)
        # After `member remove`, a cluster does not know that the machine will return. So the script adds --members.
        members = None if self._rejoin else len(self._machines)
        others = {"leader": False, "voters": None, "up": (), "applied_to": None, "lag": None}
        return not any(missing(view) for missing in build_conditions(health="healthy", members=members, **others))

    async def _view(self) -> View | None:
        """Ask all machines, as raftctl does. Each answers at another moment."""
        request, addresses = GetStatus(0, probe=True), [machine.address for machine in self._machines]
        calls = {address: self._site.call(OUTSIDE, address, request, SURVEY_SECONDS) for address in addresses}
        answers = {address: await call for address, call in calls.items()}
        statuses = [answer.status for answer in answers.values() if isinstance(answer, StatusResult)]
        refused = [address for address, answer in answers.items() if answer == REFUSED]
        waiting = {address: answer for address, answer in answers.items() if isinstance(answer, Waiting)}
        return build_view(statuses, Attempts(refused=refused, waiting=waiting)) if statuses else None


def _is_ready(machine: Machine) -> bool:
    if machine.node is not None:
        return Probes(machine.node.running, machine.node.process.details)("/readyz", "").status == 200
    return machine.reject is not None and waiting_probe("/readyz", "").status == 200


def _is_refused(machine: Machine) -> bool:
    joining = machine.node and machine.node.running.status().joining
    return bool(joining) and joining.state == JoinState.REFUSED
