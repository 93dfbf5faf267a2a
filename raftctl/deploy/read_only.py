"""The rules for machines whose disks have turned read-only. It does no I/O.

Such a machine can still report, give its data, and stop its services. But it cannot disable them, so a reboot starts
them again. If its cluster is replaced, it is like a machine that is off, and stays in `State.unstopped`.
"""

from collections.abc import Iterable

from raftctl.deploy.facts import Facts
from raftctl.deploy.outsiders import stop_options
from raftctl.deploy.state import Placement
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import RefusedError


def check_writable(facts: Facts) -> None:
    """Raise RefusedError if a machine of the file could not run a node of the new cluster."""
    broken = {place: report.read_only for place, report in facts.listed_reports.items() if report.read_only}
    if not broken:
        return
    names = ", ".join(place.name for place in broken)
    edit = "replace" if len(broken) == len(facts.places) else "delete or replace"
    repeat = "repeat the command"
    member_hosts = {place.host for place in facts.members}
    listed_members = [place for place in facts.places if place.host in member_hosts]
    if listed_members and all(place in broken for place in listed_members):
        # The old cluster will be outside the file.
        repeat += " with " + stop_options(listed_members)
    raise RefusedError(
        f"the new cluster cannot run on {', '.join(map(str, broken))}",
        "; ".join(f"{directory} is read-only on {place.host}" for place, directory in broken.items()),
        f"make the disk writable; or {edit} {names} in {facts.file.path}, leave the machine on so that its data can be "
        f"read, and {repeat}",
    )


def may_stay_enabled(facts: Facts, old: Iterable[Placement]) -> list[str]:
    """Return the hosts of those nodes of a replaced cluster that the new cluster does not need."""
    listed = {place.host for place in facts.places}
    return [place.host for place in old if place.host not in listed]


def reboot_warning(place: Placement, why: str = "its system disk is read-only") -> str:
    return f"warning: cannot disable the services of {place}, so a reboot starts its old node: {why}"


def disable_advice(facts: Facts, place: Placement, *, needs_stop: bool) -> str:
    """Return the warning with the ways to end it, after the restore. `needs_stop`: runs spare the machine."""
    options = ("--stop", place.host) if needs_stop else ()
    ways = f"If you discard that disk, or after a drill, pass --forget {place.name}. Otherwise, once it is writable"
    return advise(f"{reboot_warning(place)}. {ways}", "deploy", facts.file.path, *options)
