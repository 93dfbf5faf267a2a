"""Takes the steps of a plan."""

import dataclasses
import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftctl.deploy import backups, certificates, probation
from raftctl.deploy.clocks import machines_ahead_s
from raftctl.deploy.facts import Facts, Wishes
from raftctl.deploy.founding import committed, voters_digest
from raftctl.deploy.inheritance import add_certificates
from raftctl.deploy.last_check import check_stopped
from raftctl.deploy.machines import LockedOut
from raftctl.deploy.packages import Wanted
from raftctl.deploy.read_only import reboot_warning
from raftctl.deploy.records import OnSwitch, update_records
from raftctl.deploy.retrieval import find_rescue
from raftctl.deploy.revisions import choose_id
from raftctl.deploy.sharing import share
from raftctl.deploy.site import Site
from raftctl.deploy.ssh import Files, MachineError
from raftctl.deploy.state import Founding, Placement
from raftctl.deploy.steps import DeployStep, Do
from raftctl.deploy.survey import find_view, with_reports
from raftctl.deploy.upkeep import has_rejoined, settled
from raftctl.local.cluster_edit import write_ids
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, ConditionFalse, NoLeaderError, UnknownOutcomeError
from raftnode.cli_common.interrupts import Interrupted
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.revocations import by_serial

PLAIN: Final = {
    Do.FORMAT: "format",
    Do.START: "start",
    Do.RESTART: "restart",
    Do.STOP_GATEWAY: "stop_gateway",
    Do.STOP_BACKUPS: "stop_backups",
}
"""The steps of machine/steps.sh that need no files or arguments."""
REMOVAL: Final = ("--yes", "--keep-certificate")
"""REVOKE and SHARE follow. pki/ must learn of a revocation first, because this run may use or hand out that key."""
NEXT_BACKUPS: Final = "next backups"
STILL_ENABLED: Final = 73
"""The exit code of steps.sh if the services have stopped, but one could not be disabled."""


class StepFailed(UnknownOutcomeError):
    """A step failed on some machines. `failures` has the reasons by host."""

    def __init__(self, step: DeployStep, failures: Mapping[str, str], code: str = "E_MACHINE_FAILED") -> None:
        self.step, self.failures = step, failures
        why = "; ".join(f"{place}: {failures[place.host]}" for place in step.places if place.host in failures)
        super().__init__(f"cannot {step.text}", why, "correct the cause", code=code)


@dataclasses.dataclass
class Runner:
    """Takes steps that were planned from `facts`. `say` shows the progress."""

    site: Site
    facts: Facts
    wishes: Wishes
    backup: Path
    packages: Mapping[Wanted, Path]
    say: Callable[[str], None]
    on_switch: OnSwitch = None

    def take(self, step: DeployStep) -> None:
        """Take one step. If it fails, put any former version back. Raises CommandError."""
        try:
            self._take(step)
        except Interrupted, LockedOut:
            raise
        except CommandError as error:
            if step.former:
                error.details = (*error.details, self._go_back(step))
            raise

    def _go_back(self, failed: DeployStep) -> str:
        (place,) = failed.places
        if Wanted(self.facts.reports[place.host].platform, failed.former) not in self.packages:
            return f"{place} keeps the new package, because there is no copy of {failed.former}"
        self.say(f"{place.name}: going back to {failed.former}")
        return probation.go_back(self.site, self.facts, failed, self._take)

    def _take(self, step: DeployStep) -> None:
        site = self.site
        match step:
            case DeployStep(Do.ISSUE, _, names):
                certificates.issue(site.pki, site.file, names)
            case DeployStep(Do.REVOKE, _, serials):
                site.pki.add_revocations(map(by_serial, serials))
            case DeployStep(Do.COPY_LIST):
                site.pki.add_revocations(self.facts.unfiled)
            case DeployStep(Do.SHARE):
                facts = self._fresh_facts()
                for warning in share(site, with_reports(site, facts, facts.members, probes=False)):
                    self.say(warning)
            case DeployStep(Do.RESCUE):
                backups.rescue(site, self.facts, site.rescue_file)
            case DeployStep(Do.SAVE_LIVE | Do.SAVE_STOPPED):
                self._save_for_undo(is_live=step.action is Do.SAVE_LIVE)
            case DeployStep(Do.FETCH):
                for warning in certificates.fetch(site.pki, site.machines, self.facts):
                    self.say(warning)
            case DeployStep(Do.INHERIT):
                site.pki.add_revocations(self.facts.inheritance.revocations)
                add_certificates(site.pki, self.facts.inheritance.certificates)
            case DeployStep(Do.FIND_RESCUE):
                find_rescue(site, self.facts)
            case DeployStep(Do.RETIRE):
                site.save(replace(site.state, is_retired=True))
            case DeployStep(Do.STOP):
                self._stop(step)
            case DeployStep(Do.NEW_ID):
                self._new_id()
            case DeployStep(Do.OUTWAIT_LOCKS):
                self._outwait_locks()
            case DeployStep(Do.COMMIT, _, founders):
                site.save(committed(site.state, site.file, founders))
            case DeployStep(Do.RECORD) if self.wishes.adopt:
                update_records(self.facts, dry_run=False, on_switch=self.on_switch)
                site.read_file()
            case DeployStep(Do.RECORD):
                self._record()
            case DeployStep(Do.AWAIT_LEADER):
                self._wait("--leader")
            case DeployStep(Do.AWAIT_UP):
                self._await_up(step)
            case DeployStep(Do.PROMOTE, [place]):
                site.ask("member add", place.name, "--address", place.address)
            case DeployStep(Do.REPLACE, [place], [old]):
                self._ask_and_warn("member replace", old, place.name, "--address", place.address, *REMOVAL)
            case DeployStep(Do.TRANSFER, [place]):
                site.ask("member transfer", place.name)
            case DeployStep(Do.REMOVE, [place]):
                site.ask("member remove", place.name, *REMOVAL)
            case DeployStep(Do.RESTART, [place], []):
                self._ask_and_warn("member can-stop", place.name)
                self._on_machines(step)
            case _:
                self._on_machines(step)

    def _ask_and_warn(self, path: str, *words: str) -> None:
        """Run a command of raftctl, and pass on its warnings."""
        for warning in self.site.ask(path, *words).get("warnings", ()):
            self.say(f"warning: {warning}")

    def _stop(self, step: DeployStep) -> None:
        """Stop the services, and record which old nodes a reboot would start."""

        def disable(place: Placement) -> bool:
            try:
                self.site.run(place, "stop")
            except MachineError as error:
                if error.exit_code != STILL_ENABLED or place.host not in step.arguments:
                    raise
                # If the survey has foreseen this, the plan has the warning.
                if not self.facts.reports[place.host].stays_enabled:
                    self.say(reboot_warning(place, str(error)))
                return False
            return True

        stopped, failures = self.site.machines.each(step.places, disable)
        disabled = [host for host, is_disabled in stopped.items() if is_disabled]
        still_enabled = [place for place in step.places if place.host in stopped and place.host not in disabled]
        self.site.save(self.site.state.after_stop(disabled, still_enabled))
        if failures:
            raise StepFailed(step, failures)

    def _on_machines(self, step: DeployStep) -> None:
        def work(place: Placement) -> str:
            if step.action is Do.SCHEDULE_BACKUPS:
                return self._install_job(place)
            self._on_machine(step, place)
            if step.action is Do.INSTALL:
                self.say(f"{place.name}: installed")
            return ""

        done, failures = self.site.machines.each(step.places, work)
        if step.action is Do.SCHEDULE_BACKUPS and not self.facts.schedule.has_default_times:
            self._say_next_backups(step, done)
        if step.action is Do.INSTALL:
            for platform in {self.facts.reports[host].platform for host in done}:
                self.site.packages.keep(platform, self.packages[Wanted(platform, *step.arguments)])
        if failures:
            raise StepFailed(step, failures)

    def _on_machine(self, step: DeployStep, place: Placement) -> None:
        site = self.site
        match step.action:
            case Do.INSTALL:
                package = self.packages[Wanted(self.facts.reports[place.host].platform, *step.arguments)]
                name = "wheels" if package.is_dir() else "raftctl.deb"
                site.run(place, "install", name, files={name: package})
            case Do.SEND_CERTIFICATE:
                site.send_certificate(place, self._tls(place.name))
                # Pending settings are reloaded in turn. Until then, the node notices the files within seconds.
                if not self.facts.settings.get(place.name):
                    site.run(place, "reload")
            case Do.SEND_GATEWAY_CERTIFICATE:
                site.run(place, "gateway_certificate", files=self._tls(place.name + GATEWAY_SUFFIX))
            case Do.SEND_SETTINGS | Do.RELOAD_SETTINGS:
                settings = site.settings[place.name]
                assert settings is not None, "only wanted settings are planned"
                reload = "reload" if step.action is Do.RELOAD_SETTINGS else ""
                site.run(place, "settings", reload, files={"node.toml": settings.text.encode()})
            case Do.SEND_BACKUP:
                settings = site.settings[place.name]
                checked = {"node.toml": settings.text.encode()} if settings else {}
                site.run(place, "backup", files={"backup.snap": self.backup, **checked})
            case Do.RESTORE:
                site.run(place, "restore", *backups.restore_options(site.file.id, self.backup))
            case Do.START_GATEWAY | Do.RESTART_GATEWAY:
                site.run(place, "start_gateway", *self.facts.gateway_arguments)
            case Do.SET_ASIDE:
                self.say(f"{place.name}: the old data is in {os.fsdecode(site.run(place, 'set_aside')).strip()}")
            case Do.JOIN:
                assert self.facts.view is not None, "a join is planned with a leader"
                members = ",".join(member.address for member in self.facts.view.members if member.up)
                site.run(place, "join", "--cluster", members, *(["--observer"] if "observer" in step.arguments else []))
            case action:
                site.run(place, PLAIN[action])

    def _say_next_backups(self, step: DeployStep, times: Mapping[str, str]) -> None:
        """Show how systemd reads the schedule. `times` is by host, because a machine may be in another zone."""
        shown = ""
        for place in step.places:
            if times.get(place.host, "") not in ("", shown):
                where = f" on {place.name}" if shown else ""
                self.say(f"{NEXT_BACKUPS}{where}: {times[place.host]}")
                shown = shown or times[place.host]

    def _install_job(self, place: Placement) -> str:
        """Return the next times of the backups' job."""
        wanted = self.facts.job
        files = {f"job/{name}": content for name, content in wanted.files_for(place).items()}
        output = self.site.run(place, "schedule_backups", wanted.schedule, wanted.remote, files=files)
        times = []
        for line in os.fsdecode(output).splitlines():
            if line.startswith("next: "):
                times.append(line.removeprefix("next: "))
            else:
                self.say(f"warning: {place}: {line}")
        return ", ".join(times)

    def _tls(self, name: str) -> Files:
        return {f"tls/{file}": data for file, data in certificates.files_of(self.site.pki, name).items()}

    def _wait(self, *condition: str) -> None:
        """Run `wait`. Its error also names the nodes that cannot reach each other, which a forward would hide."""
        try:
            self.site.ask("wait", *condition)
        except (ConditionFalse, NoLeaderError) as error:
            if view := find_view(self.site, self.site.state.cluster_id):
                cuts = [problem.text for problem in view.problems if problem.code == "connection.failed"]
                error.details = (*error.details, *cuts)
            raise

    def _await_up(self, step: DeployStep) -> None:
        for place in step.places:
            try:
                if step.former:
                    probation.await_steady(self.site, place)
                else:
                    self._wait("--up", place.name)
            except CommandError as error:
                reason = "; ".join((f"{error.what}: {error.why}", *error.details))
                raise StepFailed(step, {place.host: reason}, error.code) from error

    def _save_for_undo(self, *, is_live: bool) -> None:
        """Save the cluster that a restore replaces. Damaged data must not prevent the restore of a stopped one."""
        site = self.site
        path = backups.undo_file(site, site.state.cluster_id, self.wishes.recorded_source)
        try:
            if is_live:
                for warning in site.ask("snapshot save", str(path), "--force").get("warnings", ()):
                    self.say(f"warning: {path.name}: {warning}")
            else:
                backups.rescue(site, self.facts, path)
        except Interrupted, LockedOut:
            raise
        except CommandError as error:
            if is_live:
                error.next_step = advise("correct that, or first stop the cluster", "deploy", site.path, "--retire")
                raise
            self.say(f"warning: the last writes are only in the old data directories: {error.what}: {error.why}")

    def _new_id(self) -> None:
        """Begin the new cluster. The state is saved first, because a new id in the file alone allows an empty one."""
        site, source, begun = self.site, self.wishes.recorded_source, self.site.state.founding
        check_stopped(site)
        cluster_id, ttl_s, sha256 = os.urandom(16).hex(), 0, ""
        state = site.state
        if self.wishes.replaces_cluster:
            backup = backups.read_backup(self.backup)
            evidence, ttl_s = backups.examine(site, self.facts, backup)
            now = time.time() + machines_ahead_s(self.facts.listed_reports)
            cluster_id, warnings = choose_id(self.facts, self.wishes, evidence, now)
            sha256 = backup.sha256
            # A new directory knows the former members only from the backup.
            state = state.with_addresses(backup.addresses)
            for warning in warnings:
                self.say(warning)
        ttl_s = max(ttl_s, begun.lock_ttl_s if begun else 0)
        founding = Founding(cluster_id, source, voters_digest(site.file), ttl_s, sha256, self.facts.lost_keys)
        site.save(state.with_founding(founding))
        write_ids(site.file, cluster_id, {})
        site.read_file()

    def _outwait_locks(self) -> None:
        founding = self.site.state.founding
        assert founding is not None, "the new id comes first"
        if founding.lock_ttl_s:
            self.say(f"waiting {founding.lock_ttl_s} s")
            time.sleep(founding.lock_ttl_s)
        check_stopped(self.site)

    def _fresh_facts(self) -> Facts:
        """Return the facts with the present members, and without reports. Raises NoLeaderError."""
        site = self.site
        view = find_view(site, site.state.cluster_id)
        facts = dataclasses.replace(self.facts, state=site.state, view=view, reports={})
        if not facts.has_leader:
            raise NoLeaderError(
                "the cluster has lost its leader", "the members are unknown", advise("see why", "doctor")
            )
        return facts

    def _record(self) -> None:
        site, facts = self.site, self._fresh_facts()
        for removal in site.state.removals:
            # A node that was not stopped in time can join until the members know of its revocation. They do now.
            if has_rejoined(facts, removal):
                self.say(f"{removal.place.name}: it has joined again; removing it once more")
                self._take(DeployStep(Do.REMOVE, (removal.place,)))
                facts = self._fresh_facts()
        facts = with_reports(site, facts, facts.members)
        for place in facts.members if self.wishes.gateways is False else ():
            if place.host in facts.reports and not facts.reports[place.host].gateway.is_on:
                site.ask("member forget-gateway", place.name)
        update_records(facts, dry_run=False, on_switch=self.on_switch)
        site.read_file()
        site.save(settled(facts))
        if self.wishes.upgrade and self.packages:
            installed = [report.package for report in (*self.facts.reports.values(), *facts.reports.values())]
            site.packages.keep_only([self.facts.state.package, site.state.package, *installed])
