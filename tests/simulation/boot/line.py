"""One process of the boot line. It has the steps of waiting.py and member.py, and calls the product for each decision.

Time passes between any two steps, and the process may be killed there.
"""

import posixpath
from collections.abc import Callable, Sequence, Set
from typing import Protocol

from msgspec.structs import replace

from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile
from raftnode.daemon.boot import decision, member
from raftnode.daemon.boot.decision import FOUNDER_ID, Add, Form, Resume, Survey, Wait
from raftnode.daemon.boot.joining import Join
from raftnode.daemon.boot.survey import SURVEY_SECONDS
from raftnode.daemon.boot.waiting import REFUSAL_PAUSE_S, ROUND_PAUSE_S
from raftnode.daemon.boot.witness import Witness
from raftnode.provisioning.join import CHANGE_TIMEOUT_S, members_configuration
from raftnode.replica.process import Process
from raftnode.storage.data_dir import format_data_dir, read_identity
from raftnode.wire.client import (
    ErrorCode,
    Failed,
    GetStatus,
    Joining,
    MembersChanged,
    MemberStatus,
    NodeStatus,
    StatusResult,
)
from raftnode.wire.hello import Hello, Waiting
from tests.simulation.boot.rules import Rules
from tests.simulation.boot.site import REFUSED, SETTINGS, Machine, Site
from tests.simulation.boot.tasks import Future, Tasks
from tests.support.filesystem import SimulatedCrash
from tests.support.replicas import DATA, Node

STEPS = (
    *("survey", "form", "request sent", "request answered", "format", "start"),
    *("vote asked", "vote received", "vote recorded"),
)
"""Where a process may be killed."""

WRITES = {"format": 14, "vote recorded": 4}
"""The steps that write to the disk, each with about as many changes as it makes."""

VOTE_TIMEOUT_S = 10.0


class Supervisor(Protocol):
    def strikes(self, machine: Machine, step: str) -> bool:
        """Return whether the process is to be killed at this step."""

    def kill_at(self, machine: Machine, step: str) -> None:
        """Kill the process, and start it again later."""

    def exit_removed(self, machine: Machine) -> None:
        """End the process for good."""


class Line(Process):
    def __init__(self, site: Site, rules: Rules, supervisor: Supervisor, machine: Machine, *, rejoin: bool) -> None:
        self._site, self._rules, self._supervisor, self._machine = site, rules, supervisor, machine
        self._rejoin = rejoin
        self._tasks = machine.tasks = Tasks(site.clock)
        self._file, machine.has_seen_data = machine.file, False
        self._witness = Witness(machine.name, f"{site.rng.getrandbits(64):x}", site.clock.now)
        self._obstacle = ""
        self._wait: Wait | None = None

    def start(self) -> None:
        self._tasks.start(self._boot())

    def listed_voters(self) -> Set[str]:
        return {voter.name for voter in self._machine.file.voters}

    def unfinished_join(self) -> Joining | None:
        return self._joining.unfinished

    async def _boot(self) -> None:
        machine = self._machine
        machine.reject = self._reject
        while not self._has_data():
            await self._round()
        machine.reject = None
        await self._step("start")
        cluster, node_id = self._site.clusters[machine.identity.cluster_id], machine.identity.node_id
        if node_id not in cluster.nodes:
            cluster.nodes[node_id] = Node(cluster, node_id, machine.fs, SETTINGS)
        node = machine.node = cluster.nodes[node_id]
        node.fs, node.process, cluster.names[node_id] = machine.fs, self, machine.name
        node.settings = machine.settings
        node.start()
        self._joining = Join(node.running)
        self._joining.note_file(machine.file)
        self._tasks.start(self._finish_join(node))
        while not node.running.is_removed:
            await self._tasks.sleep(member.CHECK_SECONDS)
        self._supervisor.exit_removed(machine)

    def _has_data(self) -> bool:
        return self._machine.fs.exists(posixpath.join(DATA, data_files.IDENTITY))

    async def _step(self, step: str) -> None:
        if self._supervisor.strikes(self._machine, step):
            self._supervisor.kill_at(self._machine, step)
        await self._tasks.sleep(self._site.delay())

    async def _write(self, step: str, write: Callable[[], object]) -> None:
        """Take a step that writes to the disk. A kill falls between two of its changes."""
        await self._tasks.sleep(self._site.delay())
        fs, is_struck = self._machine.fs, self._supervisor.strikes(self._machine, step)
        if is_struck:
            fs.crash_at = fs.changes + self._site.rng.randint(1, WRITES[step])
        try:
            write()
        except SimulatedCrash:
            self._site.note(f"torn {step}", self._machine.name)
        if is_struck:
            self._supervisor.kill_at(self._machine, step)
            await Future()

    # Without data: waiting.py.

    def _reject(self, hello: Hello) -> Waiting:
        now = self._site.clock.now
        self._witness.note_hello(self._file, hello, now)
        answer = self._witness.answer(self._file, now)
        answer = replace(answer, objection="has data now" if self._has_data() else self._obstacle or answer.objection)
        self._rules.answered(self._machine, answer)
        return answer

    async def _round(self) -> None:
        site, machine = self._site, self._machine
        self._file, self._obstacle, began = machine.file, "", site.clock.now
        survey = await self._survey(self._file)
        self._witness.note_statuses(self._file, survey.statuses.values())
        machine.has_seen_data |= bool(survey.statuses)
        me = self._witness.answer(self._file, site.clock.now)
        self._rules.answered(machine, me)
        step = decision.decide(self._file, me, survey, rejoin=self._rejoin)
        if isinstance(step, Wait):
            if step != self._wait:
                self._wait = step
                site.note("waits", f"{machine.name}: {step.reason}")
            await self._tasks.sleep(ROUND_PAUSE_S)
            return
        self._obstacle = "is creating its data directory"
        match step:
            case Form():
                await self._form(step, began)
            case Add():
                await self._add(step)
            case Resume(leader):
                site.note("resumes", machine.name)
                await self._join(leader, leader.members)
            case _:
                raise AssertionError(f"{machine.name} takes the step {step}, but all files describe one cluster")

    async def _survey(self, file: ClusterFile) -> Survey:
        """Ask the nodes of the file, and the members that they name. Each answers at another moment."""
        site, survey, done = self._site, Survey({}, {}, {}), Future()
        deadline, asked = site.clock.now + SURVEY_SECONDS, set()

        async def ask(address: str) -> None:
            answer = await site.call(self._machine.name, address, GetStatus(0, probe=True), deadline - site.clock.now)
            if isinstance(answer, StatusResult):
                survey.statuses[address] = answer.status
                ask_all([each.address for each in answer.status.members if each.address])
            elif isinstance(answer, Waiting):
                survey.waiting[address] = answer
            else:
                survey.failures[address] = answer.message if isinstance(answer, Failed) else answer
            if len(survey.statuses) + len(survey.waiting) + len(survey.failures) == len(asked):
                done.set()

        def ask_all(addresses: Sequence[str]) -> None:
            for address in addresses:
                if address not in asked:
                    asked.add(address)
                    self._tasks.start(ask(address))

        ask_all([node.address for node in file.nodes])
        await self._step("survey")
        await done
        return survey

    async def _form(self, step: Form, began: float) -> None:
        await self._step("form")
        cluster_id = f"{self._site.rng.getrandbits(32):08x}"
        self._rules.may_form(self._machine, self._file, began, cluster_id, step.configuration)
        await self._format(cluster_id, FOUNDER_ID, capacity="voter", configuration=step.configuration)

    async def _add(self, step: Add) -> None:
        site, leader, name = self._site, step.leader, self._machine.name
        site.note("asks to join" if len(step.request.operations) == 1 else "asks to rejoin", name)
        self._rules.asks(self._machine, leader, step.request)
        self._tasks.start(self._step("request sent"))
        change = await site.call_leader(name, leader.address, step.request, CHANGE_TIMEOUT_S, leader.cluster_id)
        await self._step("request answered")
        if not isinstance(change, MembersChanged):
            site.note("request failed", f"{name}: {change}")
            is_refused = isinstance(change, Failed) and change.code is ErrorCode.REFUSED
            await self._tasks.sleep(REFUSAL_PAUSE_S if is_refused else ROUND_PAUSE_S)
        elif change.changed:
            await self._join(leader, change.members)

    async def _join(self, leader: NodeStatus, members: list[MemberStatus]) -> None:
        kind = self._file.node(self._machine.name).kind
        (own,) = (each for each in members if each.name == self._machine.name)
        self._rules.takes_id(self._machine, leader.cluster_id, own.id)
        await self._format(
            leader.cluster_id,
            own.id,
            capacity="observer" if kind == "observer" else "learner",
            configuration=members_configuration(members),
            wants_vote=kind == "voter",
        )
        self._site.note(f"joins as {kind}", f"{own.name} with the id {own.id}")

    async def _format(self, cluster_id: str, node_id: int, **details: object) -> None:
        machine, clock = self._machine, self._site.clock

        def write() -> None:
            machine.formatted_at = clock.now
            format_data_dir(
                DATA,
                cluster_id=cluster_id,
                cluster_name=self._file.name,
                node_id=node_id,
                node_name=machine.name,
                address=machine.address,
                fs=machine.fs,
                wall_clock=clock,
                **details,
            )

        await self._write("format", write)
        machine.identity = read_identity(DATA, machine.fs)

    # With data: member.py.

    async def _finish_join(self, node: Node) -> None:
        while node.data_dir.identity.wants_vote:
            await self._tasks.sleep(member.CHECK_SECONDS)
            self._joining.note_file(self._machine.file)
            if node.running.members.has_had_vote:
                await self._step("vote received")
                await self._write("vote recorded", node.data_dir.finish_join)
            elif self._joining.may_ask and (failure := await self._ask_for_vote(node)):
                if isinstance(failure, Failed):
                    self._joining.note_failure(failure.message, failure.reason_code)
                else:
                    self._joining.note_failure(failure)
                await self._tasks.sleep(member.RETRY_SECONDS)

    async def _ask_for_vote(self, node: Node) -> Failed | str:
        """Return the result of a call that has failed; empty: none has."""
        site, name, book = self._site, self._machine.name, node.running.address_book
        address, cluster_id, file = book.address_of(book.leader_id), book.identity.cluster_id, self._machine.file
        if not address:
            return ""
        answer = await site.call(name, address, GetStatus(0), VOTE_TIMEOUT_S, cluster_id)
        if not isinstance(answer, StatusResult):
            return REFUSED if isinstance(answer, Waiting) else answer
        if (request := self._joining.vote_request(answer.status)) is None:
            return ""
        site.note("asks for its vote", name)
        assert file.node(name) in file.voters, f"{name} asks for a vote that its file does not give it"
        self._rules.asks(self._machine, answer.status, request)
        self._tasks.start(self._step("vote asked"))
        answer = await site.call_leader(name, address, request, VOTE_TIMEOUT_S, cluster_id)
        return "" if isinstance(answer, MembersChanged) else answer
