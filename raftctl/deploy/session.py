"""One run of `raftctl deploy`: survey, plan, confirm and act, until no other plan follows."""

import threading
from dataclasses import replace
from typing import Final

import msgspec

from raftctl.cli.context import CommandContext
from raftctl.cli.options import confirm, require_yes
from raftctl.deploy.backups import Backup, check_clock, possible_losses, survivors
from raftctl.deploy.facts import Facts, Platform, Wishes
from raftctl.deploy.plan import make_plan
from raftctl.deploy.runner import Runner, StepFailed
from raftctl.deploy.site import Site
from raftctl.deploy.state import RESCUE, Placement
from raftctl.deploy.steps import DeployStep, Do, Plan
from raftctl.deploy.survey import survey, with_reports
from raftctl.local.cluster_files import load_cluster_file
from raftctl.output.output import note
from raftctl.recovery.survivors import count_voters, voters_of
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import NoLeaderError, RefusedError

IN_TURN: Final = (Do.RELOAD_SETTINGS, Do.RESTART, Do.RESTART_GATEWAY)
"""After a failure, these steps are not tried on other nodes, because the cause may break them too."""
ELECTIONS_MAX: Final = 3


class DeploySession:
    """The methods raise CommandError. `is_changed` then says whether anything may have been changed."""

    def __init__(self, ctx: CommandContext, site: Site, wishes: Wishes, backup: Backup | None, *, yes: bool) -> None:
        self.done: list[DeployStep] = []
        self.notes: list[str] = []
        self.is_changed = False
        self.failure: StepFailed | None = None
        self._ctx, self._site, self._wishes, self._backup, self._yes = ctx, site, wishes, backup, yes
        self._failed: dict[str, str] = {}
        self._printing = threading.Lock()

    def plan(self) -> tuple[Facts, Plan]:
        """Survey the machines, and plan the next steps."""
        facts, notes = survey(self._site, self._wishes, self._failed), list[str]()
        self._failed |= facts.failures
        if self.failure:
            facts = replace(facts, settings={n: keys for n, keys in facts.settings.items() if not _runs(facts, n)})
        begun = facts.state.founding
        if self._wishes.source == RESCUE and not (begun and begun.source):
            facts, notes = self._compare_survivors(facts)
        elif self._wishes.source == RESCUE and begun and begun.source != RESCUE:
            # Some directories may be set aside already, so only the interrupted restore can go on.
            self._wishes = replace(self._wishes, source="")
        plan = make_plan(facts, self._wishes)
        if any(step.action is Do.COMMIT for step in plan.steps):
            # The machines would refuse a file with flaws, but only after the old cluster has been stopped.
            load_cluster_file(str(self._site.path), data_dirs=False)
        if self._backup and plan.question:
            notes = _compare_backup(self._backup, facts)
        origins = {self._site.packages.origin(platform) for platform in _platforms(facts, plan)}
        package = f"version {facts.package}" if facts.package else "the package"
        plan.notes[:0] = [*self._site.flaws, *(f"{package} comes from {origin}" for origin in sorted(origins)), *notes]
        plan.notes = [text for text in plan.notes if text not in self.notes]
        self.notes += plan.notes
        return facts, plan

    def _compare_survivors(self, facts: Facts) -> tuple[Facts, list[str]]:
        """Return the facts with the voters that the survivors know, and what a recovery may lose."""
        if not facts.has_leader:
            with survivors(self._site, facts) as ranked:
                voters = [Placement(v.name, v.address) for v in voters_of(ranked[0].members) if v.address]
            if unknown := [place for place in voters if place not in facts.members]:
                state = msgspec.structs.replace(facts.state, members=(*facts.state.members, *unknown))
                return self._compare_survivors(with_reports(self._site, replace(facts, state=state), unknown))
            if not count_voters(ranked).quorum:
                return facts, possible_losses(ranked)
        if facts.state.source != RESCUE:
            raise RefusedError(
                "the majority is not lost",
                "the cluster has a leader" if facts.has_leader else "a majority of the voters has intact data",
                advise("start the nodes, which loses nothing", "deploy", self._site.path),
            )
        self._wishes = replace(self._wishes, source="")
        return facts, ["the cluster was already recovered, and has the data of a majority"]

    def run(self) -> Plan:
        """Take all steps that are safe, and return the last plan."""
        while sum(step.action is Do.AWAIT_LEADER for step in self.done) < ELECTIONS_MAX:
            facts, plan = self.plan()
            if lines := plan_lines(plan, len(self.done)):
                self._ctx.note(*lines)
            self._confirm(plan)
            try:
                self._carry_out(facts, plan)
            except StepFailed as error:
                if self._site.state.founding or self._wishes.source or error.step.action in IN_TURN:
                    raise
                self._ctx.note(f"{error.what}: {error.why}", "continuing with the other machines")
                self.failure = error
                self._failed |= {host: f"{error.what}: {reason}" for host, reason in error.failures.items()}
                self._wishes = replace(self._wishes, may_restart=False)
                if self._failed.keys() >= facts.reports.keys():
                    raise
            else:
                if not plan.continues:
                    return plan
        raise NoLeaderError("the cluster keeps losing its leader", "the steps need one", advise("see why", "doctor"))

    def _confirm(self, plan: Plan) -> None:
        if plan.question and not self._yes:
            require_yes(False, f"--yes is required to {plan.question}", "see the steps with --dry-run; then pass --yes")
            if self._ctx.output.structured:
                note(*plan_lines(plan))
            confirm(f"{plan.question}?")
            self._yes = True

    def _carry_out(self, facts: Facts, plan: Plan) -> None:
        site = self._site
        if not plan.steps:
            return
        if platforms := _platforms(facts, plan):
            self._ctx.note("preparing the package")
        packages = {platform: site.packages.get(platform) for platform in platforms}
        backup = self._backup.path if self._backup else site.rescue_file
        runner = Runner(site, facts, self._wishes, backup, packages, self._say)
        site.save(plan.state)
        total = len(self.done) + len(plan.steps)
        for step in plan.steps:
            self._ctx.note(f"[{len(self.done) + 1}/{total}] {step}")
            self.is_changed |= step.action not in (Do.AWAIT_LEADER, Do.AWAIT_UP)
            runner.take(step)
            self.done.append(step)
            if step.action is Do.COMMIT:
                self._wishes = replace(self._wishes, source="")

    def _say(self, text: str) -> None:
        with self._printing:
            self._ctx.note(f"  {text}")


def plan_lines(plan: Plan, done: int = 0) -> list[str]:
    """Return a plan for people. `done` steps came before it."""
    lines = [f"{number:3}. {step}" for number, step in enumerate(plan.steps, done + 1)]
    if plan.continues:
        lines.append("     then plan the rest: other members, gateways, and the context")
    left = [f"not possible now: {text}" for text in plan.left]
    return [*(["plan:", *lines, *left] if lines else []), *plan.notes]


def _platforms(facts: Facts, plan: Plan) -> set[Platform]:
    return {facts.reports[place.host].platform for place in plan.places(Do.INSTALL)}


def _runs(facts: Facts, name: str) -> bool:
    return any(place.name == name and facts.reports[place.host].node.is_running for place in facts.places)


def _compare_backup(backup: Backup, facts: Facts) -> list[str]:
    notes = [f"{backup.path} is intact, and ends at entry {backup.last_index}"]
    if facts.view:
        check_clock(facts.view.commit_index)
        notes[0] += f"; the cluster is at entry {facts.view.commit_index}"
    if facts.cluster_id and backup.cluster_id not in ("", facts.cluster_id, *facts.state.old_ids):
        notes.append(f"warning: the backup is from another cluster, with the id {backup.cluster_id}")
    return notes
