"""Plays one story on machines that all run the boot line, while a client writes. Then the faults stop.

    python -m tests.simulation.boot --seed 7    prints the trace of a seed

A cluster with a quorum must then become healthy: with --rejoin by itself, and otherwise after `member remove` for each
lost disk. If no cluster has a quorum, the nodes must form one after the operator has wiped the rest, and restarted
the waiting nodes that have seen data. A rollout then goes through the healthy cluster.
"""

import itertools
import posixpath
from collections import Counter

from raftnode.config import data_files
from raftnode.replica.membership.conf_change import kind_of
from raftnode.storage.data_dir import read_identity
from raftnode.wire.client import ChangeMembers, Failed, MemberAction, MemberOperation, Write, Written
from raftnode.wire.kv import Put, encode
from tests.simulation.boot.line import Line
from tests.simulation.boot.rollout import SIGNALS, Rollout
from tests.simulation.boot.rules import History, Rules
from tests.simulation.boot.site import OUTSIDE, STALL_SECONDS, Machine, Site
from tests.simulation.boot.story import Fault, draw_story
from tests.simulation.boot.tasks import Tasks
from tests.support.replicas import DATA, local_value
from tests.support.verification import assert_equal, verify_simulated

LENGTH = 20
HEALING_SECONDS = 60.0
WRITE_PAUSE_S = 0.4


class World:
    def __init__(self, seed: int) -> None:
        self._seed, self._story = seed, draw_story(seed, LENGTH)
        self.site = Site(seed, self._story.kinds, self._story.first)
        self._rng, self._clock, self._machines = self.site.rng, self.site.clock, self.site.machines
        self._rules = Rules(self.site, rejoin=self._story.rejoin)
        self._tasks = Tasks(self._clock)
        self._current = self._story.first
        self._kill_share = self._rng.choice((0.03, 0.1, 0.2))
        self._in_service = set(self._current)
        """The machines whose service is enabled."""

    def run(self) -> Counter[str]:
        """Return what has happened. Raises AssertionError if a rule is broken."""
        try:
            self._play()
        except Exception as error:
            error.add_note("\n".join(self.site.trace[-40:]))
            error.add_note(f"replay it: python -m tests.simulation.boot --seed {self._seed}")
            raise
        return self.site.happened

    def _play(self) -> None:
        self.site.note("with --rejoin" if self._story.rejoin else "without --rejoin", (self._current, self.site.kinds))
        for name in self._current:
            self._clock.after(self._rng.uniform(0, 1), self._start, self._machines[name])
        self._tasks.start(self._write())
        self._clock.advance(self._rng.choice((2.0, 6.0, 10.0)))
        for fault in self._story.faults:
            self._clock.advance(fault.pause)
            self._inject(fault)
        self._clock.advance(self._rng.uniform(0, 5))
        self._stop_faults()
        history = self._choose_cluster()
        self._await_health(history)
        self._remove_the_lost(history)
        self._roll_out(history)
        self._check_data(history)

    # The processes.

    def _start(self, machine: Machine) -> None:
        if machine.tasks is None and machine.name in self._in_service:
            Line(self.site, self._rules, self, machine, rejoin=self._story.rejoin).start()

    def kill(self, machine: Machine, seconds: float | None = None) -> None:
        """End the process, or let the machine lose power. It starts again after `seconds`, or soon."""
        if machine.tasks is not None:
            machine.tasks.are_ended = True
        if machine.node is not None:
            machine.node.stop_running()
        machine.tasks = machine.node = machine.reject = None
        if self._rng.random() < 0.5:
            machine.fs = machine.fs.kill()
        else:
            machine.fs = machine.fs.crash(lambda piece: self._rng.random() < 0.5)
        has_data = machine.fs.exists(posixpath.join(DATA, data_files.IDENTITY))
        machine.identity = read_identity(DATA, machine.fs) if has_data else None
        self._clock.after(seconds or self._rng.choice((0.05, 0.5, 3.0)), self._start, machine)

    def wipe(self, machine: Machine) -> None:
        self.site.note("disk lost" if machine.identity else "empty disk lost", machine.name)
        self.kill(machine)
        machine.fs, machine.identity = self.site.new_disk(), None

    def _wipe_if_spare(self, machine: Machine) -> None:
        """Wipe a disk unless that costs a quorum. Otherwise few stories would have a cluster for long."""
        if all(each.has_quorum({machine.name}) for each in self._rules.histories.values() if each.has_quorum()):
            self.wipe(machine)

    def strikes(self, machine: Machine, step: str) -> bool:
        """Also begin the faults that aim at a step, which chance would rarely hit."""
        if self.site.is_calm:
            return False
        if step == "vote asked" and self._rng.random() < 0.1:
            self._tasks.start(self._promote_and_demote(machine.name))
        if step == "start" and self._clock.now - machine.formatted_at < 0.1 and self._rng.random() < 0.15:
            self._tasks.start(self._meet_only_one(machine))
        return self._rng.random() < (self._kill_share / 8 if step == "survey" else self._kill_share)

    def kill_at(self, machine: Machine, step: str) -> None:
        self.site.note(f"killed at {step}", machine.name)
        if step.startswith("vote") and self._rng.random() < 0.6:
            # The node may miss both its promotion and its demotion.
            self.kill(machine, 6.0)
            self._tasks.start(self.change(MemberAction.DEMOTE, machine.name, pause=1.0))
            return
        self.kill(machine)
        if self._rng.random() < 0.25:
            self._wipe_if_spare(machine)

    def exit_removed(self, machine: Machine) -> None:
        history, node_id = self._rules.histories[machine.identity.cluster_id], machine.identity.node_id
        assert node_id in history.removed_by_operator, f"{machine.name} exits as removed, but no operator removed it"
        self.site.note("exits as removed", machine.name)
        self._in_service.discard(machine.name)
        self.kill(machine)

    # The faults.

    def _inject(self, fault: Fault) -> None:
        site, machines = self.site, [self._machines[name] for name in fault.names]
        site.note(fault.kind, f"{fault.names} {fault.files or ''}")
        self._current = fault.current
        for name, listing in fault.files.items():
            self._machines[name].file = site.file_of(listing)
        match fault.kind:
            case "grow":
                self._in_service.add(fault.names[0])
                self._wipe_if_spare(machines[0])
                self._start(machines[0])
            case "shrink":
                self._tasks.start(self.change(MemberAction.REMOVE, fault.names[0]))
            case "demote":
                self._tasks.start(self.change(MemberAction.DEMOTE, fault.names[0]))
            case "wipe":
                self._wipe_if_spare(machines[0])
                if not self._story.rejoin and machines[0].identity is None:
                    self._tasks.start(self.change(MemberAction.REMOVE, fault.names[0], pause=self._rng.uniform(0, 8)))
            case "wipe a majority" | "wipe an old file" | "strand an old file":
                if fault.kind == "strand an old file":
                    self._isolate(fault.names)
                self._in_service.update(fault.names)
                for machine in machines:
                    self.wipe(machine)
            case "kill" | "kill all":
                for machine in machines:
                    self.kill(machine)
            case "cut":
                site.blocked |= {fault.names, fault.names[::-1]}
            case "cut one way":
                site.blocked.add(fault.names)
            case "firewall":
                site.undialable.add(fault.names)
            case "isolate":
                self._isolate(fault.names)
            case "heal":
                site.blocked.clear()
                site.undialable.clear()

    def _isolate(self, names: tuple[str, ...]) -> None:
        for way in itertools.product(names, self._machines.keys() - set(names)):
            self.site.blocked |= {way, way[::-1]}

    async def _meet_only_one(self, joiner: Machine) -> None:
        """Let a new member meet one follower, and lose its disk. The follower is then down for a while."""
        cluster = self.site.clusters[joiner.identity.cluster_id]
        if (leader := cluster.leading()) is None or not (followers := cluster.followers(leader)):
            return
        follower = self._machines[cluster.names[self._rng.choice(followers)]]
        ways = {(joiner.name, other) for other in self._machines if other not in (joiner.name, follower.name)}
        ways |= {way[::-1] for way in ways}
        self.site.undialable |= ways
        await self._tasks.sleep(0.5)
        self.site.undialable -= ways
        self.site.note("meets only one member", f"{joiner.name}: {follower.name}")
        self._wipe_if_spare(joiner)
        self.kill(follower, 6.0)

    # The operator and the client.

    def _any_member(self) -> Machine | None:
        running = [machine for machine in self._machines.values() if machine.node is not None]
        return self._rng.choice(running) if running else None

    async def change(self, action: MemberAction, name: str, pause: float = 0.0) -> None:
        """Try once to change the member that has this name now, after a pause."""
        if (asked := self._any_member()) is None:
            return
        history = self._rules.histories[asked.identity.cluster_id]
        if (node := history.member_named(name)) is None:
            return
        if action is MemberAction.REMOVE:
            history.removed_by_operator.add(node)
        if action is MemberAction.PROMOTE:
            history.votes_asked[node] += 1
            history.operator_promotes[node] += 1
        await self._tasks.sleep(pause)
        request = ChangeMembers(0, [MemberOperation(action, node)])
        answer = await self.site.call_leader(OUTSIDE, asked.address, request, 3.0, history.cluster_id)
        if action is MemberAction.PROMOTE and not isinstance(answer, Failed | str):
            history.operator_promotes[node] -= 1
        self.site.note(f"member {action.value}", f"{name}={node}: {answer if isinstance(answer, Failed | str) else ''}")

    async def _promote_and_demote(self, name: str) -> None:
        await self.change(MemberAction.PROMOTE, name)
        await self.change(MemberAction.DEMOTE, name)

    async def _write(self) -> None:
        for number in itertools.count():
            await self._tasks.sleep(WRITE_PAUSE_S)
            if asked := self._any_member():
                self._tasks.start(self._put(asked, b"key %d" % number))

    async def _put(self, asked: Machine, key: bytes) -> None:
        cluster_id, request = asked.identity.cluster_id, Write(0, 0, 1, 0, encode(Put(key, key)))
        answer = await self.site.call_leader(OUTSIDE, asked.address, request, WRITE_PAUSE_S, cluster_id)
        if isinstance(answer, Written):
            self._rules.histories[cluster_id].acknowledged.append(key)
            self.site.happened["write acknowledged"] += 1
        elif isinstance(answer, Failed) and "joined as voters" in answer.message:
            self.site.happened["write held back"] += 1

    # The end.

    def _stop_faults(self) -> None:
        """Repair the network, and give all machines the current file. Then let the requests that are under way end."""
        site = self.site
        site.note("the faults stop", self._current)
        site.is_calm = True
        site.blocked.clear()
        site.undialable.clear()
        self._in_service.update(self._current)
        for machine in self._machines.values():
            machine.file = site.file_of(self._current)
            self._start(machine)
        self._clock.advance(3 * STALL_SECONDS)

    def _choose_cluster(self) -> History:
        """Return the oldest cluster with a quorum, or else a new one. The operator wipes the nodes of any other."""
        histories = self._rules.histories.values()
        chosen = next((history for history in histories if history.has_quorum()), None)
        if chosen is not None and not self._is_known(chosen):
            self.site.note("the file has none of the members")
            chosen = None
        for machine in self._machines.values():
            if machine.identity and (chosen is None or machine.identity.cluster_id != chosen.cluster_id):
                self.site.note("operator wipes a stray node" if chosen else "operator starts afresh", machine.name)
                self._replace(machine)
        if chosen is not None:
            self.site.note("ends with a quorum", chosen.cluster_id)
            return chosen
        for machine in self._machines.values():
            if machine.reject is not None and machine.has_seen_data:
                self.site.note("operator restarts a waiting node", machine.name)
                self.kill(machine)
        deadline = self._clock.now + HEALING_SECONDS
        while not (formed := [history for history in histories if history.has_quorum()]):
            assert self._clock.now < deadline, "no node has data, but none forms a cluster"
            self._clock.advance(0.25)
        return formed[0]

    def _is_known(self, history: History) -> bool:
        """Return whether the file leads to a cluster: it lists a member that has its data."""
        holders = self.site.holders(history.cluster_id)
        members = set(history.configuration.members()) - history.removed_by_operator
        return any(holders[node].name in self._current for node in members if node in holders)

    def _replace(self, machine: Machine) -> None:
        self.wipe(machine)
        if machine.name in self._current:
            self._in_service.add(machine.name)

    def _await_health(self, history: History) -> None:
        deadline = self._clock.now + HEALING_SECONDS
        while flaw := self._flaw(history):
            assert self._clock.now < deadline, f"the cluster does not become healthy: {flaw}"
            self._follow_advice(history)
            self._clock.advance(1.0)
        count = len(history.acknowledged)
        cluster = self.site.clusters[history.cluster_id]
        cluster.run_until(lambda: len(history.acknowledged) > count, what="a write in the healthy cluster")

    def _follow_advice(self, history: History) -> None:
        """Do what the line leaves to an operator: wipe a member that was removed, and remove one that was wiped."""
        for name in self._current:
            machine, node = self._machines[name], history.member_named(name)
            if machine.identity is None:
                if node is not None and not self._story.rejoin and node in history.met:
                    self._tasks.start(self.change(MemberAction.REMOVE, name))
            elif machine.identity.node_id != node and machine.identity.node_id in history.removed_by_operator:
                self._replace(machine)

    def _flaw(self, history: History) -> str:
        """Return why the nodes of the file are not all connected members of their kinds; empty: they are."""
        cluster, configuration = self.site.clusters[history.cluster_id], history.configuration
        if (leader := cluster.leading()) is None or cluster.replica(leader).node.configuration != configuration:
            return "no leader has committed its members"
        running = {machine.node.id for machine in self._machines.values() if machine.node is not None}
        for name in self._current:
            node, member = self._machines[name].node, history.member_named(name)
            if node is None or node.cluster is not cluster or node.id != member:
                return f"{name} is no running member"
            kind = "learner" if member in history.demoted else self.site.kinds[name]
            if kind_of(configuration, member) != kind:
                return f"{name} is no {kind}"
            if node.data_dir.identity.wants_vote:
                return f"{name} has not finished its join"
            for peer in running.intersection(configuration.members()) - {member}:
                if not node.links.get(peer):
                    return f"{name} has no connection to {history.names[peer]}"
        return ""

    def _remove_the_lost(self, history: History) -> None:
        """Remove the members that the file lacks, and that are gone for good."""
        for node in set(history.configuration.members()) - self.site.holders(history.cluster_id).keys():
            self._tasks.start(self.change(MemberAction.REMOVE, history.names[node]))
            self._clock.advance(3.0)

    def _roll_out(self, history: History) -> None:
        """With two voters, a healthy cluster cannot spare one, so only `member can-stop` is a signal to go on."""
        signals = SIGNALS if len(history.configuration.voters) >= 3 else SIGNALS[-1:]
        Rollout(self.site, history, self, self._rng.choice(signals), rejoin=self._story.rejoin).run(self._current)
        self._await_health(history)

    def _check_data(self, history: History) -> None:
        """Every member has every acknowledged write."""
        cluster = self.site.clusters[history.cluster_id]
        self._tasks.are_ended = True
        for machine in self._machines.values():
            if machine.node is not None and machine.node.id not in history.configuration.members():
                self._in_service.discard(machine.name)
                self.kill(machine)
        cluster.settle()
        for node in history.configuration.members():
            lost = [key for key in history.acknowledged if local_value(cluster, node, key) != key]
            assert not lost, f"{history.names[node]} lacks acknowledged writes: {lost}"
        assert_equal(verify_simulated(cluster))
