"""The output of the planner, and the parts that all plans share."""

import enum
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftctl.deploy.facts import Facts, MachineReport, Wishes
from raftctl.deploy.standing import Standings
from raftctl.deploy.state import Placement, State
from raftctl.deploy.versions import can_go_back, fits, programs_of, running_version
from raftctl.local.admin import ADMIN
from raftctl.pki.rules import check_no_lockout
from raftnode.cli_common.errors import CommandError
from raftnode.config.data_files import DEPLOYED_FROM
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.revocations import by_serial, subject_of

UNCHECKED: Final = "unchecked"
"""The argument of a restart without `member can-stop`: the node is down, or the operator has confirmed a pause."""


class Do(enum.Enum):
    """The kinds of steps, with their texts. {} stands for the step's arguments."""

    INSTALL = "install the package"
    ADOPT = "write {}"
    FETCH = "fetch the certificates of {} from their machines"
    INHERIT = "take over what this directory lacks: {}"
    COPY_LIST = "add to pki/access.toml what the members have revoked: {}"
    FIND_RESCUE = "find the backup of the interrupted recovery"
    ISSUE = "issue certificates for {}"
    REVOKE = "revoke its certificates"
    SEND_CERTIFICATE = "send the node's TLS files"
    SEND_GATEWAY_CERTIFICATE = "send the gateway's TLS files"
    SEND_SETTINGS = "send node.toml ({})"
    RELOAD_SETTINGS = "send and reload node.toml ({})"
    SEND_BACKUP = "send and verify the backup"
    SAVE_LIVE = "save a backup of the live cluster"
    SAVE_STOPPED = "save a backup of the stopped cluster, with its last writes"
    RETIRE = "record that the cluster is retired"
    STOP = "stop and disable the services"
    """Its arguments are the hosts that may stay enabled: see read_only.py."""
    RESCUE = "save the best surviving directory as a backup"
    NEW_ID = "write a new cluster id into the cluster file"
    SET_ASIDE = "move the old data aside"
    FORMAT = "create an empty data directory"
    RESTORE = "create the data directory from the backup"
    OUTWAIT_LOCKS = "wait until the locks of the old cluster have expired"
    COMMIT = "record that the cluster is formed"
    JOIN = "join the cluster"
    START = "start the node"
    AWAIT_LEADER = "wait for a leader"
    AWAIT_UP = "wait until it is up"
    PROMOTE = "make it a voter"
    REPLACE = "give it the vote of {0}, and remove {0}"
    TRANSFER = "make it the leader"
    REMOVE = "remove the member"
    RESTART = "restart the node"
    START_GATEWAY = "start the gateway"
    RESTART_GATEWAY = "restart the gateway"
    STOP_GATEWAY = "stop and disable the gateway"
    SCHEDULE_BACKUPS = "schedule backups ({})"
    STOP_BACKUPS = "stop the scheduled backups"
    RECORD = "update {}"
    SHARE = "add to the members' shared revocations: {}"


LOCAL: Final = (Do.FETCH, Do.INHERIT, Do.COPY_LIST, Do.REVOKE)
"""The steps that change only pki/, whichever nodes they name."""


class DeployStep(NamedTuple):
    """One action. It runs side by side for its nodes, if it has any."""

    action: Do
    places: tuple[Placement, ...] = ()
    arguments: tuple[str, ...] = ()
    former: str = ""
    """The version that its one machine gets back if the step fails."""

    @property
    def text(self) -> str:
        return self.action.value.format(", ".join(self.arguments))

    def __str__(self) -> str:
        return ": ".join(filter(None, (", ".join(place.name for place in self.places), self.text)))


@dataclass
class Plan:
    """The steps of a deployment, in their order."""

    state: State
    """Must be saved before the first step."""
    steps: list[DeployStep] = field(default_factory=list)
    left: list[str] = field(default_factory=list)
    """What cannot be done now, and why."""
    notes: list[str] = field(default_factory=list)
    question: str = ""
    """What the operator must confirm first."""
    continues: bool = False
    """Whether another plan follows, because the rest depends on a leader's answer."""

    def add(self, action: Do, *arguments: str) -> None:
        """Add a step that concerns no single node."""
        self.steps.append(DeployStep(action, (), arguments))

    def on(self, places: Iterable[Placement], action: Do, *arguments: str) -> None:
        """Add a step for these nodes, unless there are none."""
        if chosen := tuple(dict.fromkeys(places)):
            self.steps.append(DeployStep(action, chosen, arguments))

    def has(self, action: Do) -> bool:
        """Return whether this action is planned."""
        return any(step.action is action for step in self.steps)

    def places(self, action: Do) -> list[Placement]:
        """Return the nodes for which this action is planned."""
        return [place for step in self.steps if step.action is action for place in step.places]


class Planner:
    """Builds one plan."""

    def __init__(self, facts: Facts, wishes: Wishes, standings: Standings) -> None:
        self.facts, self.wishes, self.standings = facts, wishes, standings
        self.reachable = [place for place in facts.places if place.host in facts.reports]
        found = any(self.report(place).gateway.is_enabled for place in self.reachable) or None
        gateways = next((on for on in (wishes.gateways, facts.state.has_gateways) if on is not None), found)
        unstopped = tuple(place for place in facts.state.unstopped if place.name not in wishes.forget)
        self.plan = Plan(
            replace(
                facts.state.with_package(running_version(facts)),
                name=facts.file.name,
                has_gateways=gateways,
                unstopped=unstopped,
            )
        )
        self.plan.left += [f"{p}: {facts.failures[p.host]}" for p in facts.places if p not in self.reachable]
        if facts.unfiled:
            self.plan.add(Do.COPY_LIST, *sorted(map(subject_of, facts.unfiled)))
        self._revoked: set[str] = set()
        self._issued: set[str] = set()

    def report(self, place: Placement) -> MachineReport:
        return self.facts.reports[place.host]

    def install(self, places: Iterable[Placement], new: Collection[Placement], version: str) -> None:
        """Give a version, or with --upgrade the new one, to the machines that need programs; "": any version will do.

        `new` are the nodes that will get a new data directory. The members' machines are left to `upgrade()`.
        """
        version = self.facts.package if self.wishes.upgrade else version
        used = {place.host for place in self.facts.members}

        def needs_package(place: Placement) -> bool:
            report = self.report(place)
            if place not in new:
                return not report.has_programs
            return not report.package or (place.host not in used and version not in ("", programs_of(report.package)))

        self.plan.on(filter(needs_package, places), Do.INSTALL, version)
        for place in new:
            with self.trial(place):
                self.upgrade(place)

    def needs_upgrade(self, place: Placement) -> bool:
        """Return whether a machine lacks the package of --upgrade after the steps so far."""
        report = self.report(place)
        is_current = programs_of(report.package) == self.facts.package and fits(report.package, report.platform)
        return self.wishes.upgrade and not is_current and place not in self.plan.places(Do.INSTALL)

    def upgrade(self, place: Placement) -> None:
        self.plan.on(filter(self.needs_upgrade, [place]), Do.INSTALL, self.facts.package)

    def former_version(self, place: Placement) -> str:
        """Return the version to go back to if the one that a machine is about to run fails; "" if there is none."""
        report, wishes = self.report(place), self.wishes
        if not (wishes.upgrade or wishes.restart) or not fits(report.package, report.platform):
            return ""
        installed = programs_of(report.package)
        coming = self.facts.package if wishes.upgrade else installed
        known = (installed if report.runs_package else "", self.plan.state.package)
        return next((version for version in known if version != coming and can_go_back(version, self.facts.level)), "")

    @contextmanager
    def trial(self, place: Placement) -> Iterator[None]:
        """Let a machine go back to its former version if one of the steps that the block adds fails."""
        steps, first = self.plan.steps, len(self.plan.steps)
        yield
        steps[first:] = [step._replace(former=self.former_version(place)) for step in steps[first:]]

    def stop(self, places: Iterable[Placement], *arguments: str) -> None:
        """Stop the services on those of the machines that have any, unless they belong to another cluster."""
        own = (
            p for p in places if self.report(p).is_wiped or self.report(p).cluster_name in ("", self.facts.file.name)
        )
        self.plan.on((p for p in own if self.report(p).node.is_on or self.report(p).gateway.is_on), Do.STOP, *arguments)

    def serials_of(self, name: str) -> tuple[str, ...]:
        """Return the valid certificates of a node and of its gateway."""
        found = map(self.facts.certificates.get, (name, name + GATEWAY_SUFFIX))
        return tuple(serial for issued in found if issued for serial in issued.valid_serials)

    def revoke(self, place: Placement, serials: Collection[str]) -> None:
        if valid := [serial for serial in self.serials_of(place.name) if serial in serials]:
            self.plan.on([place], Do.REVOKE, *valid)
            self._revoked.update(valid)

    def revoke_lost(self, members: Iterable[Placement] = ()) -> None:
        """Revoke all certificates of these members, and the lost keys that the records show."""
        serials = {place: set(self.serials_of(place.name)) for place in members}
        for key in self.facts.lost_keys:
            serials.setdefault(key.place, set()).add(key.serial)
        for place, own in serials.items():
            if valid := sorted(own - self._revoked):
                self.plan.on([place], Do.REVOKE, *valid)
                self._revoked.update(valid)

    def is_revoked(self, name: str) -> bool:
        """Return whether the current certificate of a name is revoked after the steps so far."""
        found = self.facts.certificates.get(name)
        if found is None or name in self._issued:
            return False
        return found.serial in self._revoked or found.serial not in found.valid_serials

    def issue(self, places: Iterable[Placement], new: Collection[Placement]) -> None:
        """Issue the certificates that are missing or due. Only `new` nodes get one in place of a revoked one."""
        suffixes = ("", GATEWAY_SUFFIX) if self.plan.state.has_gateways else ("",)
        names, admin = [], self.facts.admin
        for name, is_new in [(admin, False), *((p.name + suffix, p in new) for p in places for suffix in suffixes)]:
            found = self.facts.certificates.get(name)
            if found is None or (is_new if self.is_revoked(name) else found.is_due):
                names.append(name)
        if names and (obstacle := self.facts.cannot_sign):
            self._go_without(names, new, obstacle)
        elif names:
            self.plan.add(Do.ISSUE, *names)
            self._issued.update(names)
            if admin != ADMIN and admin not in self.facts.certificates:
                self.plan.notes.append(f"{ADMIN} is revoked, so you get the admin {admin}, which the context then uses")

    def _go_without(self, names: list[str], new: Collection[Placement], obstacle: CommandError) -> None:
        """Name the certificates that cannot be issued. Raises the obstacle if a `new` node has none."""
        if not all(self.has_certificate(place.name) and not self.is_revoked(place.name) for place in new):
            raise obstacle
        if self.facts.admin not in self.facts.certificates:
            # The run uses a node's certificate instead.
            names.remove(self.facts.admin)
        if names:
            self.plan.left.append(f"cannot issue certificates for {', '.join(names)}: " + explained(obstacle))

    def has_certificate(self, name: str) -> bool:
        """Return whether pki/ has the files of a node or gateway, or can issue them."""
        found = self.facts.certificates.get(name)
        return self.facts.cannot_sign is None or bool(found and found.files)

    def send_certificates(self, places: Iterable[Placement], suffix: str = "") -> None:
        """Send the TLS files that the nodes lack; with GATEWAY_SUFFIX, those that their gateways lack."""

        def lacks_files(place: Placement) -> bool:
            name, report = place.name + suffix, self.report(place)
            if self._revoked or name in self._issued or self.plan.has(Do.COPY_LIST):
                return True
            found = (report.gateway if suffix else report.node).tls
            is_marked = bool(suffix) or DEPLOYED_FROM in found
            return not (is_marked and self.facts.certificates[name].files.items() <= found.items())

        self.plan.on(filter(lacks_files, places), Do.SEND_GATEWAY_CERTIFICATE if suffix else Do.SEND_CERTIFICATE)

    def send_to_members(self, places: Collection[Placement], staying: Collection[str]) -> None:
        """Send the TLS files that the nodes lack. Raises RefusedError if they revoke a member that is `staying`."""
        facts, before = self.facts, len(self.plan.steps)
        self.send_certificates(places)
        if len(self.plan.steps) == before:
            return
        serials = {name: found.serial for name, found in facts.certificates.items() if name not in self._issued}
        for member in facts.view.members if facts.view else ():
            # A member that gets no files keeps its certificate, even if pki/ has a newer one.
            if member.status and member.status.tls and all(place.name != member.name for place in places):
                serials[member.name] = member.status.tls.serial
        # The nodes refuse the certificates of the shared list anyway.
        revoked = {serial for serial in facts.revoked if by_serial(serial) not in facts.shared_revocations}
        check_no_lockout({name: serials.get(name, "") for name in staying}, revoked, ("-f", facts.file.path))

    def send_settings(self, places: Iterable[Placement]) -> None:
        """Send node.toml to nodes that do not run."""
        changed = [place for place in places if self.facts.settings.get(place.name)]
        self.plan.on(changed, Do.SEND_SETTINGS, *sorted({key for p in changed for key in self.facts.settings[p.name]}))


def explained(error: CommandError) -> str:
    """Return an error as one entry of `Plan.left`."""
    return f"{error.what} ({error.why}); " + error.next_step
