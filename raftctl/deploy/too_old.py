"""Refuses to work beside nodes that are older than OLDEST_VERSION, or to start such programs. It does no I/O.

This raftctl cannot ask an old node. So its silence proves nothing, and only its machine's report shows that it runs.

    the old nodes                       what a run may do
    run, and no leader answers          --retire and --adopt, because they may be a majority that takes writes
    run beside a leader that answers    upgrade, remove or stop them, because they are a minority
    are stopped                         anything that does not use their programs, or replaces them first
"""

from collections.abc import Sequence
from typing import Final

from raftctl.deploy.facts import Facts, Wishes
from raftctl.deploy.outsiders import check_members
from raftctl.deploy.ssh import as_root
from raftctl.deploy.standing import find_standings
from raftctl.deploy.state import Placement, state_path
from raftctl.deploy.steps import Do, Plan
from raftctl.deploy.versions import GET_PYTHON, WHY_TOO_OLD, check_release, is_old
from raftnode.cli_common.advice import ShellCommand, advise, advise_shell, join, raftctl
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import name_list, quote
from raftnode.wire.versions import OLDEST_VERSION

USES_PROGRAMS: Final = (
    *(Do.FORMAT, Do.SEND_BACKUP, Do.RESTORE, Do.JOIN, Do.START, Do.RESTART),
    *(Do.SEND_SETTINGS, Do.RELOAD_SETTINGS, Do.START_GATEWAY, Do.RESTART_GATEWAY, Do.SCHEDULE_BACKUPS),
)
"""The steps that run a machine's installed programs."""


def old_nodes(facts: Facts) -> list[Placement]:
    """Return the cluster's nodes whose machines report that they run a release that is too old."""
    found = []
    for host, place in {place.host: place for place in (*facts.members, *facts.places)}.items():
        report = facts.reports.get(host)
        if report and report.cluster_id == facts.cluster_id and is_old(report.running_release):
            found.append(place)
    return sorted(found)


def check_old_nodes(facts: Facts, wishes: Wishes) -> None:
    """Raise CommandError if old nodes run, and may be the majority, or if the package of --upgrade is too old."""
    if wishes.upgrade:
        check_release(facts.package)
    if facts.has_leader or wishes.retire or wishes.adopt:
        return
    if old := old_nodes(facts):
        # The advice must not stop a cluster that the operator has not named.
        check_members(facts, find_standings(facts, wishes))
        advice = join("; ", (_roll_advice(facts, wishes), *_stop_advice(facts, wishes, old)))
        raise _refusal([facts.reports[place.host].running_release for place in old], old, "run", advice)
    if facts.too_old:
        raise facts.too_old


def check_old_programs(facts: Facts, wishes: Wishes, plan: Plan) -> None:
    """Raise UsageError if a plan would install or use old programs, or wait for a node that runs them."""
    releases: dict[Placement, str] = {}
    for step in plan.steps:
        for place in step.places:
            if step.action is Do.INSTALL:
                releases[place] = step.arguments[0]
            elif step.action in USES_PROGRAMS and not wishes.upgrade:
                releases.setdefault(place, facts.reports[place.host].installed_release)
    for place in old_nodes(facts):
        if place in plan.places(Do.AWAIT_UP) and place not in (*plan.places(Do.RESTART), *plan.places(Do.STOP)):
            releases[place] = facts.reports[place.host].running_release

    old = sorted(place for place, release in releases.items() if is_old(release))
    if not old:
        return
    if wishes.replaces_cluster or wishes.remove:
        advice = "add --upgrade, which installs a newer version"
    else:
        advice = "install a newer version, which keeps the data: " + _upgrade(facts, wishes, facts.state.is_retired)
    raise _refusal([releases[place] for place in old], old, "would run", advice)


def _refusal(releases: Sequence[str], places: Sequence[Placement], verb: str, advice: str) -> UsageError:
    names = ", ".join(place.name for place in places)
    if verb == "run" and len(places) == 1:
        verb = "runs"
    return UsageError(
        f"{names} {verb} raftnode {' and '.join(dict.fromkeys(releases))}, which is too old",
        WHY_TOO_OLD,
        advice,
        code="E_VERSION",
    )


def _roll_advice(facts: Facts, wishes: Wishes) -> str:
    """Return the way without a pause. It needs the raftctl of OLDEST_VERSION, which can ask the old nodes.

    Both ways name the cluster file by its absolute path, because their commands run in a checkout.
    """
    login = ("--user", wishes.user) if wishes.user else ()
    deploy = raftctl("deploy", facts.file.path.absolute(), "--upgrade", *login)
    command = f"python3 -m venv .venv && .venv/bin/pip install --quiet . && .venv/bin/{deploy}"
    first = advise_shell(f"either upgrade to {OLDEST_VERSION} first, in a checkout of that release", command)
    where = "" if wishes.package else ", in its checkout"
    return first + f"; then to this version{where}: " + _upgrade(facts, wishes, is_retired=False)


def _stop_advice(facts: Facts, wishes: Wishes, old: Sequence[Placement]) -> list[str]:
    """Return the steps of the way with a pause. All that can fail without harm comes before the stop."""
    steps = ["or stop all nodes, and upgrade them together; " + _backup_advice(facts, wishes, old)]
    if lacking := [place.name for place in old if facts.reports[place.host].python_problem]:
        steps.append(f"install Python 3.15 on {name_list(lacking)}: {GET_PYTHON}")
    if not wishes.package:
        steps.append(advise_shell("build the package, in the checkout of this version", "packaging/build.sh"))
    steps.append(advise("stop the nodes, which keeps their data", "deploy", facts.file.path.absolute(), "--retire"))
    steps.append("start them with the new package: " + _upgrade(facts, wishes, is_retired=True))
    return steps


def _backup_advice(facts: Facts, wishes: Wishes, old: Sequence[Placement]) -> str:
    """Return how to take a backup. The operator's own raftctl is the new one by now, but a machine has the old one."""
    reason = "first take a backup with the old raftctl"
    # Once a deployment has a state, its folder is private, and git ignores it.
    beside = state_path(facts.file.path) if facts.state.cluster_id else facts.file.path
    target = beside.absolute().with_name("before-upgrade.snap")
    for place in old:
        report = facts.reports[place.host]
        if is_old(report.installed_release):
            save = raftctl("snapshot save -", "-e", place.address, "--credentials", f"{report.data_dir}/tls")
            fetch = as_root(place.host, wishes.user, f"{quote(report.programs)}/{save}")
            verify = raftctl("snapshot verify", target)
            return advise_shell(reason, f"(umask 077; {fetch} > {quote(str(target))})") + ShellCommand(" && ") + verify
    return reason


def _upgrade(facts: Facts, wishes: Wishes, is_retired: bool) -> str:
    restart = ("--restart",) if is_retired else ()
    package = ("--package", wishes.package) if wishes.package else ()
    return raftctl("deploy", facts.file.path.absolute(), *restart, "--upgrade", *package)
