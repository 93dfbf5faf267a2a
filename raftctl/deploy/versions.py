"""Reads the versions of packages, such as 0.5.0+20261228090000.level4.1a2b3c4d+py3.11, without I/O."""

import re
from statistics import mode
from typing import Final

from raftctl.deploy.facts import Facts, Platform
from raftnode.cli_common.errors import RefusedError

EARLY_LEVELS: Final = {"0.1.0": 1, "0.2.0": 2, "0.3.0": 3, "0.4.0": 4}
"""The feature levels of the releases whose packages do not name theirs."""


def programs_of(version: str) -> str:
    """Return the part of a version that the builds for all Pythons share."""
    return version.partition("+py")[0]


def release_of(version: str) -> str:
    return version.partition("+")[0]


def fits(version: str, platform: Platform) -> bool:
    """Return False if the package was built for another Python."""
    return version.partition("+py")[2] in ("", platform.python)


def supported_level(version: str) -> int:
    """Return the highest feature level of a package."""
    named = re.search(r"\.level(\d+)\b", version)
    return int(named[1]) if named else EARLY_LEVELS.get(release_of(version), max(EARLY_LEVELS.values()))


def check_level(version: str, level: int) -> None:
    """Raise RefusedError if the nodes of this package could not open data of a feature level."""
    if (supported := supported_level(version)) < level:
        raise RefusedError(
            f"version {version} is too old for this cluster",
            f"it supports feature level {supported}, and the data has level {level}",
            "choose a newer package: see FEATURE LEVELS AND DOWNGRADES in raft-operations(7)",
        )


def running_version(facts: Facts, *, gateways: bool = True) -> str:
    """Return the version that all members run, or last ran before an unfinished upgrade; "" if none has a package.

    With `gateways`, an upgrade is unfinished until they run it too.
    """
    found = (facts.reports.get(place.host) for place in facts.members or facts.places)
    reports = [report for report in found if report and report.identity and report.cluster_id == facts.cluster_id]
    proven = [programs_of(report.package) for report in reports if report.runs_package]
    is_complete = len(proven) == len(reports) and not any(gateways and report.gateway.is_behind for report in reports)
    if is_complete and len(set(proven)) == 1:
        return proven[0]
    last = facts.state.package if supported_level(facts.state.package) >= facts.level else ""
    return last or mode(proven or [programs_of(report.package) for report in reports] or [""])
