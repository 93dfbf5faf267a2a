"""A model of machines and their cluster, on which plans are carried out. It asserts that each step is safe."""

import copy
import dataclasses
import hashlib
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from raftctl.cluster.view import Member, View
from raftctl.deploy.facts import DataOwner, Facts, IssuedFiles, MachineReport, Platform, Unshared, Wishes, place_of
from raftctl.deploy.founding import committed, voters_digest
from raftctl.deploy.plan import existing_cluster, make_plan
from raftctl.deploy.schedule import Schedule
from raftctl.deploy.state import Deployment, Founding, Placement, State
from raftctl.deploy.steps import DeployStep, Do, Plan
from raftctl.deploy.upkeep import settled
from raftctl.deploy.versions import is_old, release_of
from raftnode import __version__
from raftnode.cli_common.errors import CommandError, UsageError
from raftnode.config.cluster_file import ClusterFile, ClusterNode, derived_id
from raftnode.config.data_files import DEPLOYED_FROM
from raftnode.wire.revocations import by_serial, subject_of

EMPTY = MachineReport(Platform("deb", "3.11", "x86_64"))
OLD = "0.11.0+1"
"""A package that is too old."""


class Killed(Exception):
    """The deployment was interrupted."""


def host(number: int) -> str:
    return f"m{number}"


def node(number: int, kind: str = "voter", on: int = 0) -> ClusterNode:
    return ClusterNode(number, f"n{number}", f"{host(on or number)}:7001", None, kind)


class World:
    """Nine empty machines, and a cluster file with the first three."""

    def __init__(self) -> None:
        self.nodes, self.given_id, self.state = [node(1), node(2), node(3)], "", State()
        self.machines = {host(number): EMPTY for number in range(1, 10)}
        self.off: set[str] = set()
        self.without_ssh: set[str] = set()
        self.clusters: dict[str, dict[str, ClusterNode]] = {}
        self.serials: dict[str, list[str]] = {}
        self.revoked: set[str] = set()
        self.shared: set[str] = set()
        """The serial numbers in the members' list."""
        self.due: set[str] = set()
        self.settings: dict[str, tuple[str, ...]] = {}
        self.traces: list[str] = []
        self.version, self.last_id = "1", 10
        self.level, self.release = 4, __version__
        self.gateway_arguments: tuple[str, ...] = ()
        self.log: list[tuple[Do, str]] = []

    @property
    def file(self) -> ClusterFile:
        cluster_id = self.given_id or derived_id("prod", self.nodes)
        return ClusterFile(Path("cluster.toml"), "prod", cluster_id, self.given_id, tuple(self.nodes))

    @property
    def members(self) -> dict[str, ClusterNode]:
        return self.clusters[self.state.cluster_id]

    def did(self, action: Do) -> list[str]:
        return [name for done, name in self.log if done is action]

    def change(self, machine: str, service: str = "", **fields: Any) -> None:
        if service:
            fields = {service: replace(getattr(self.machines[machine], service), **fields)}
        self.machines[machine] = replace(self.machines[machine], **fields)

    def running_old(self) -> set[str]:
        """Return the machines whose nodes refuse this version."""
        return {at for at, machine in self.machines.items() if is_old(machine.running_release)} - self.off

    def view(self, cluster_id: str) -> View | None:
        members, status = [], SimpleNamespace(level=self.level, tls=None, quota=None, version=self.release)
        for one in self.clusters.get(cluster_id, {}).values():
            machine = self.machines[place_of(one).host]
            is_own = machine.identity == DataOwner(cluster_id, "prod", one.id, one.name)
            up = is_own and machine.node.is_running and place_of(one).host not in self.off | self.running_old()
            role = "leader" if up and not any(member.up for member in members) else one.kind
            members.append(
                Member(one.id, one.name, one.address, one.kind, role, "", up, *[None] * 7, status if up else None)
            )
        if not any(member.up for member in members):
            return None
        votes = [member.up for member in members if member.kind == "voter"]
        quorum = len(votes) // 2 + 1
        leader = status if sum(votes) >= quorum else None
        members = members if leader else [member._replace(role=member.kind) for member in members]
        return View(cluster_id, "prod", "", leader, tuple(members), len(votes), sum(votes), quorum, False, 0, ())

    def files(self, name: str) -> dict[str, str]:
        return {"crt": self.serials[name][-1], "access.toml": str(sorted(self.revoked))}

    def facts(self) -> Facts:
        failures = dict.fromkeys(self.off | self.without_ssh, "no route")
        reports = {name: report for name, report in self.machines.items() if name not in failures}
        cluster_id = existing_cluster(self.file, self.state, reports, self.traces)
        certificates = {
            name: IssuedFiles(own[-1], self.files(name), tuple(sorted({*own} - self.revoked)), own[-1] in self.due)
            for name, own in self.serials.items()
        }
        found = (cluster_id, self.view(cluster_id), certificates, dict(self.settings), self.version)
        facts = Facts(self.file, self.state, reports, failures, *found, revoked=frozenset(self.revoked))
        if self.running_old() and not facts.has_leader:
            facts = dataclasses.replace(facts, view=None, too_old=UsageError("too old", "", "", code="E_VERSION"))
        return dataclasses.replace(facts, gateway_arguments=self.gateway_arguments, unshared=self._unshared(facts))

    def _unshared(self, facts: Facts) -> Unshared:
        holders = {}
        for place in facts.members:
            machine = self.machines[place.host]
            holders |= {
                machine.node.tls.get("crt"): place.name,
                machine.gateway.tls.get("crt"): f"{place.name}-gateway",
            }
        new = self.revoked - self.shared
        in_use = {by_serial(serial): holders[serial] for serial in new & holders.keys()}
        return Unshared(frozenset(map(by_serial, new - holders.keys())), in_use)

    def deploy(self, kill_after: int = -1, **options: Any) -> Plan:
        """Carry out plans, one machine at a time, and return the last one."""
        wishes, start = Wishes(**options), len(self.log)
        while True:
            plan = make_plan(self.facts(), wishes)
            if plan.steps:
                self.state = plan.state
            for step in plan.steps:
                for place in step.places or [None]:
                    if len(self.log) - start == kill_after:
                        raise Killed
                    self._for_node(step, place) if place else self._here(step, wishes)
                    self.log.append((step.action, place.name if place else ""))
            if not plan.continues:
                return plan
            wishes = wishes.without_replacement()

    def _here(self, step: DeployStep, wishes: Wishes) -> None:
        match step.action:
            case Do.ISSUE:
                for name in step.arguments:
                    own = self.serials.setdefault(name, [])
                    own.append(f"{name}/{len(own)}")
            case Do.RESCUE | Do.SAVE_STOPPED | Do.OUTWAIT_LOCKS:
                assert (self.view(self.state.cluster_id), self.running_old()) == (None, set())
            case Do.NEW_ID:
                assert (self.view(self.state.cluster_id), self.running_old()) == (None, set())
                self.last_id += 1
                self.given_id = f"new{self.last_id}@20260101T000000Z"
                founding = Founding(self.given_id, wishes.recorded_source, voters_digest(self.file))
                self.state = self.state.with_founding(founding)
            case Do.COMMIT:
                self.state = committed(self.state, self.file, step.arguments)
                assert self.state.cluster_id not in self.clusters, "a twin"
                self.clusters[self.state.cluster_id] = {one.name: one for one in self.file.voters}
            case Do.RETIRE:
                self.state = replace(self.state, is_retired=True)
            case Do.AWAIT_LEADER | Do.SAVE_LIVE:
                assert self.facts().has_leader
            case Do.SHARE:
                assert self.facts().has_leader
                self.shared.update(map(subject_of, self.facts().unshared.ready))
            case Do.RECORD:
                self.state = settled(self.facts())

    def _for_node(self, step: DeployStep, place: Placement) -> None:
        match step.action:
            case Do.REVOKE:
                self.revoked.update(step.arguments)
            case Do.PROMOTE | Do.REPLACE | Do.AWAIT_UP | Do.TRANSFER:
                assert any(m.up and m.name == place.name for m in self.view(self.state.cluster_id).members)
                if step.action in (Do.PROMOTE, Do.REPLACE):
                    self.members[place.name] = dataclasses.replace(self.members[place.name], kind="voter")
                for old in step.arguments:
                    del self.members[old]
            case Do.REMOVE:
                del self.members[place.name]
                assert self.facts().has_leader
            case _:
                assert place.host not in self.off | self.without_ssh
                self._on_machine(step, place)

    def _stop(self, step: DeployStep, place: Placement) -> None:
        at, can_disable = place.host, self.machines[place.host].can_disable
        for service in ("gateway", "node"):
            self.change(at, service, is_running=False, is_enabled=not can_disable)
        if can_disable:
            self.change(at, backup_job=None)
            self.state = self.state.after_stop([at], [])
        else:
            assert at in step.arguments
            self.state = self.state.after_stop([], [place])

    def _on_machine(self, step: DeployStep, place: Placement) -> None:
        at, name, machine = place.host, place.name, self.machines[place.host]
        assert not is_old(step.former)
        if step.action in (Do.FORMAT, Do.RESTORE, Do.JOIN, Do.START, Do.RESTART, Do.START_GATEWAY):
            assert not is_old(machine.installed_release)
        match step.action:
            case Do.INSTALL:
                assert not is_old(step.arguments[0] or self.version)
                self.change(at, has_programs=True, package=step.arguments[0] or self.version)
                self.change(at, "node", is_outdated=machine.node.is_running, release=machine.running_release)
                self.change(at, "gateway", is_outdated=machine.gateway.is_running)
            case Do.SEND_CERTIFICATE:
                self.change(at, "node", tls={**self.files(name), DEPLOYED_FROM: ""})
            case Do.SEND_GATEWAY_CERTIFICATE:
                self.change(at, "gateway", tls=self.files(f"{name}-gateway"))
            case Do.RELOAD_SETTINGS:
                self.settings[name] = tuple(key for key in self.settings[name] if key.startswith("raft."))
            case Do.STOP:
                self._stop(step, place)
            case Do.STOP_GATEWAY:
                self.change(at, "gateway", is_running=False, is_enabled=False)
            case Do.SCHEDULE_BACKUPS:
                assert (machine.node.is_running, self.members[name].kind) == (True, "voter")
                files = Schedule().files_for(place).items()
                self.change(at, backup_job={file: hashlib.sha256(data).hexdigest() for file, data in files})
            case Do.SET_ASIDE:
                assert not machine.node.is_on
                if machine.cluster_id == self.state.cluster_id and not self.state.founding:
                    assert machine.identity.node_id not in [member.id for member in self.members.values()]
                self.change(at, has_data=False, has_run=False, identity=None)
            case Do.FORMAT | Do.RESTORE:
                assert (machine.has_programs, machine.has_data) == (True, False)
                self.change(at, has_data=True, identity=DataOwner(self.file.id, "prod", self.file.node(name).id, name))
            case Do.JOIN:
                assert (machine.has_programs, machine.has_data, name in self.members) == (True, False, False)
                self.last_id += 1
                self.members[name] = ClusterNode(self.last_id, name, place.address, None, step.arguments[0])
                self.change(at, has_data=True, identity=DataOwner(self.state.cluster_id, "prod", self.last_id, name))
            case Do.START | Do.RESTART:
                assert (machine.cluster_id, self.state.founding) == (self.state.cluster_id, None)
                assert machine.node.tls["crt"] not in self.revoked
                self.change(at, "node", is_running=False)
                assert step.action is Do.START or self.facts().has_leader
                self.change(at, "node", is_running=True, is_enabled=True, is_outdated=False)
                self.change(
                    at, has_run=True, record=msgspec.json.encode(Deployment(self.state, {}, "", "", {})).decode()
                )
                if name in (*self.did(Do.SEND_SETTINGS), *self.did(Do.RELOAD_SETTINGS)):
                    self.settings.pop(name, None)
            case Do.START_GATEWAY | Do.RESTART_GATEWAY:
                assert machine.gateway.tls["crt"] not in self.revoked
                self.change(at, "gateway", arguments=self.gateway_arguments)
                self.change(at, "gateway", is_running=True, is_enabled=True, is_outdated=False)


def refusal(world: World, **options: Any) -> str:
    before = len(world.log)
    with pytest.raises(CommandError) as caught:
        world.deploy(**options)
    assert len(world.log) == before
    return caught.value.code


def kill_after(world: World, action: Do, **options: Any) -> None:
    whole = copy.deepcopy(world)
    whole.deploy(**options)
    with pytest.raises(Killed):
        world.deploy([done for done, _ in whole.log].index(action) + 1, **options)


def make_old(world: World, *machines: str, has_package: bool = True) -> None:
    """Let these machines run a release that is too old, as the whole cluster did before."""
    world.state = replace(world.state, package=OLD if has_package else "")
    for machine in machines:
        world.change(machine, package=world.state.package, release=release_of(OLD))


def drill(world: World) -> World:
    """Restore on m4 while production is out of reach."""
    world.nodes, world.off = [node(1, on=4)], {"m1", "m2", "m3"}
    world.deploy(restore_sha256="backup")
    world.off = set()
    world.log.clear()
    return world
