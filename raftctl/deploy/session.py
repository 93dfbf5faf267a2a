"""One run of `raftctl deploy`: survey, plan, confirm and act, until no other plan follows."""

import threading
import time
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cli.context import CommandContext
from raftctl.cli.options import confirm, require_yes
from raftctl.deploy.backups import Backup, comparison, possible_losses, survivors, undo_advice, undo_file
from raftctl.deploy.certificates import rotation_advice
from raftctl.deploy.facts import Facts, Wishes
from raftctl.deploy.packages import Wanted
from raftctl.deploy.plan import make_plan
from raftctl.deploy.publisher import Publisher
from raftctl.deploy.quota import quota_notes
from raftctl.deploy.revisions import Evidence, choose_scale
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
HARMLESS: Final = (Do.AWAIT_LEADER, Do.AWAIT_UP, Do.FETCH)
"""The steps that change neither a machine nor the deployment."""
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
        fetched = {name for step in self.done if step.action is Do.FETCH for name in step.arguments}
        newer = {name: place for name, place in facts.newer.items() if name not in fetched}
        facts = replace(facts, newer=newer, backup_level=self._backup.level if self._backup else 0)
        begun = facts.state.founding
        if self._wishes.source == RESCUE and not (begun and begun.source) and not newer:
            facts, notes = self._compare_survivors(facts)
        elif self._wishes.source == RESCUE and begun and begun.source not in ("", RESCUE):
            # Some directories may be set aside already, so only the interrupted restore can go on.
            self._wishes = replace(self._wishes, source="")
        plan = make_plan(facts, self._wishes)
        if any(step.action is Do.COMMIT for step in plan.steps):
            # The machines would refuse a file with flaws, but only after the old cluster has been stopped.
            load_cluster_file(str(self._site.path), data_dirs=False)
        if self._backup and plan.question:
            notes = comparison(self._site, facts, self._backup)
        if self._wishes.source and any(step.action is Do.NEW_ID for step in plan.steps):
            backup = self._backup
            evidence = Evidence(backup.cluster_id, backup.last_index) if backup else Evidence(facts.cluster_id, 0)
            notes += choose_scale(facts, self._wishes, evidence, time.time())[1]
        if self._site.pki.exists and any(step.action is Do.ISSUE for step in plan.steps):
            self._site.pki.check_can_sign()
        notes += quota_notes(facts, plan, self._site.settings)
        plan.notes[:0] = [*self._site.flaws, *self._package_notes(facts, plan), *notes]
        plan.notes = [text for text in plan.notes if text not in self.notes]
        self.notes += plan.notes
        return facts, plan

    def _origins(self, facts: Facts, plan: Plan) -> dict[Wanted, Path | Placement | None]:
        """Return where the packages of a plan come from. Only one to go back to may be missing."""
        steps = [(s, facts.reports[p.host].platform) for s in plan.steps for p in s.places if p.host in facts.reports]
        needed = {Wanted(platform, *step.arguments) for step, platform in steps if step.action is Do.INSTALL}
        former = {Wanted(platform, step.former) for step, platform in steps if step.former}
        origins = {wanted: self._site.packages.origin(wanted, facts) for wanted in sorted(needed | former)}
        for platform, version in (wanted for wanted in needed if origins[wanted] is None):
            raise RefusedError(
                f"a machine needs version {version}, which the cluster runs",
                f"there is no such package for Python {platform.python} on {platform.machine}",
                "pass it with --package, or add --upgrade to give all machines another version",
            )
        return origins

    def _package_notes(self, facts: Facts, plan: Plan) -> list[str]:
        notes = [
            f"{f'version {version}' if version else 'the package'} comes from {origin}"
            if origin
            else f"warning: there is no copy of version {version}, so a machine that fails cannot go back to it"
            for (_, version), origin in self._origins(facts, plan).items()
        ]
        if former := sorted({step.former for step in plan.steps} - {""}):
            notes.append(f"the first machine that fails ends the run, and gets {' or '.join(former)} again")
        return list(dict.fromkeys(notes))

    def closing_notes(self) -> list[str]:
        """Return what the operator may do next."""
        site, state = self._site, self._site.state
        notes = rotation_advice(site.pki, state, site.path)
        if self._backup:
            saved = (undo_file(site, old, self._backup.sha256) for old in reversed((*state.old_ids, state.cluster_id)))
            notes += [undo_advice(site, path) for path in saved if path.exists()][:1]
        return notes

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
                wishes = self._wishes
                is_risky = wishes.source or wishes.upgrade or wishes.restart or wishes.adopt
                if is_risky or self._site.state.founding or error.step.action in IN_TURN:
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
                if facts.state.is_retired and not facts.newer:
                    # The nodes have just been started.
                    self._wishes = replace(self._wishes, restart=False)
        raise NoLeaderError("the cluster keeps losing its leader", "the steps need one", advise("see why", "doctor"))

    def _confirm(self, plan: Plan) -> None:
        if plan.question and not self._yes:
            confirm_plan(self._ctx, plan)
            self._yes = True

    def _carry_out(self, facts: Facts, plan: Plan) -> None:
        site = self._site
        if not plan.steps:
            return
        if origins := self._origins(facts, plan):
            self._ctx.note("preparing the package")
        packages = {w: site.packages.get(w.platform, origin, site.machines) for w, origin in origins.items() if origin}
        backup = self._backup.path if self._backup else site.rescue_file
        runner = Runner(site, facts, self._wishes, backup, packages, self._say)
        publisher = Publisher(site, facts, plan.places(Do.SEND_CERTIFICATE))
        # A mere refresh must not make the colleagues' directories stale.
        publishes = not self._wishes.adopt or bool(plan.places(Do.SEND_CERTIFICATE))

        def publish(step: DeployStep) -> None:
            if step.action not in HARMLESS:
                self.is_changed = True
                for warning in publisher.publish() if publishes else ():
                    self._say(warning)

        site.save(plan.state)
        total = len(self.done) + len(plan.steps)
        for step in plan.steps:
            self._ctx.note(f"[{len(self.done) + 1}/{total}] {step}")
            publish(step)
            runner.take(step)
            self.done.append(step)
            if step.action is Do.COMMIT:
                self._wishes = replace(self._wishes, source="")
            publish(step)

    def _say(self, text: str) -> None:
        with self._printing:
            self._ctx.note(f"  {text}")
            self.notes += [text] if text.startswith("warning: ") and text not in self.notes else []


def confirm_plan(ctx: CommandContext, plan: Plan) -> None:
    """Ask the question of a plan. Raises UsageError unless the answer is yes."""
    require_yes(False, f"--yes is required to {plan.question}", "see the steps with --dry-run; then pass --yes")
    if ctx.output.structured:
        note(*plan_lines(plan))
    confirm(f"{plan.question}?")


def plan_lines(plan: Plan, done: int = 0) -> list[str]:
    """Return a plan for people. `done` steps came before it."""
    lines = [
        f"{number:3}. " + ": ".join(filter(None, (", ".join(map(str, step.places)), step.text)))
        for number, step in enumerate(plan.steps, done + 1)
    ]
    if plan.continues:
        lines.append("     then plan the rest")
    left = [f"not possible now: {text}" for text in plan.left]
    return [*(["plan:", *lines, *left] if lines else []), *plan.notes]


def _runs(facts: Facts, name: str) -> bool:
    return any(place.name == name and facts.reports[place.host].node.is_running for place in facts.places)
