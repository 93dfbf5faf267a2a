r"""Decides whether a directory is a current working copy of its machines. It does no I/O.

Each machine keeps the `Deployment` that it last got, so this needs no quorum. Every change gives the deployment a new
`Stamp`, which the directory saves before any machine gets it. A machine may therefore be behind the directory, after an
interruption or because it was off. If it has a stamp that the directory has never had, another copy has deployed since:

    directory   a1 - b2 - c3        machine at b2: behind, and gets c3
                      \             machine at d3 or e4: the directory is refused
    a colleague        d3 - e4
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftctl.deploy.facts import Facts, Wishes
from raftctl.deploy.standing import binding_records, find_standings
from raftctl.deploy.state import Stamp, state_path
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConflictError
from raftnode.config.access_file import ACCESS_FILE, AccessList
from raftnode.config.settings import SettingsError
from raftnode.wire.revocations import subject_of

HISTORY: Final = 100
"""How many serials a stamp remembers. An older stamp of its lineage counts as an ancestor."""


def includes(own: Stamp, other: Stamp) -> bool:
    """Return whether `other` is `own` or one of its ancestors."""
    is_ancient = other.lineage == own.lineage and other.serial <= own.serial - HISTORY
    return is_ancient or other.id == own.id or other.id in own.ancestors


def successor(stamp: Stamp, new_id: str, digest: str, by: str, at: str) -> Stamp:
    """Return the stamp of the next change. The first one begins a lineage."""
    serial = stamp.serial + 1
    known = {**stamp.ancestors, stamp.id: stamp.serial}
    ancestors = {old: number for old, number in known.items() if number > max(0, serial - HISTORY)}
    return Stamp(stamp.lineage or new_id, serial, new_id, by, at, digest, ancestors)


def overruling(stamp: Stamp, others: Iterable[Stamp]) -> Stamp:
    """Return a stamp that also includes those of diverged machines. The next deployment gives it a successor."""
    for other in others:
        ancestors = {**stamp.ancestors, **other.ancestors, other.id: other.serial}
        stamp = replace(stamp, serial=max(stamp.serial, other.serial), digest="", ancestors=ancestors)
    return stamp


def check_current(facts: Facts, access: AccessList) -> None:
    """Raise ConflictError if the directory is another cluster's, is stale, or would drop a revocation."""
    _check_name(facts)
    own, path = facts.state.stamp, facts.file.path
    records = binding_records(facts)
    stamps = {host: found.state.stamp for host, found in records.items()}
    if unknown := [host for host, stamp in stamps.items() if not includes(own, stamp)]:
        host = max(unknown, key=lambda host: stamps[host].serial)
        if not own.lineage or includes(stamps[host], own):
            what, first = "is behind its machines", "pull the changes"
        elif own.lineage == stamps[host].lineage:
            what, first = "has diverged from its machines", "use the directory that deployed last"
        else:
            what, first = "has another lineage than its machines", "correct the addresses"
        why = f"{host} has {stamps[host]}; the directory has {own if own.lineage else 'no serial'}"
        raise _stale(path, what, why, first, host)
    standings = find_standings(facts, Wishes())
    for host, report in facts.reports.items():
        if not standings[host].is_binding:
            continue
        text = report.access
        if report.is_wiped and host in records:
            text = records[host].access
        if dropped := revocations_in(text) - access.revocations:
            why = f"{host} refuses {', '.join(sorted(map(subject_of, dropped)))}, but pki/{ACCESS_FILE} does not"
            raise _stale(path, "lacks a revocation", why, "pull the changes", host)


def _stale(path: Path, what: str, why: str, first: str, host: str) -> ConflictError:
    advice = advise(f"{first}, or refresh this directory from the machines", "deploy", path, "--adopt", host)
    return ConflictError(f"the directory of {path} {what}", why, advice, code="E_STALE")


def _check_name(facts: Facts) -> None:
    """Refuse a state that was copied from another cluster. A state of 0.4.0 has no name, but its machines have."""
    file, state = facts.file, facts.state
    owners = (report.identity for report in facts.reports.values() if report.identity)
    name = state.name or next((o.cluster_name for o in owners if o.cluster_id == state.cluster_id), file.name)
    if name != file.name:
        raise ConflictError(
            f"{state_path(file.path)} belongs to cluster {name}, not to {file.name}",
            f"its nodes are {', '.join(map(str, state.members)) or 'not formed yet'}",
            f"if this copy is for a new cluster, delete that file and the cluster's id in {file.path}; otherwise "
            "correct the name",
            code="E_WRONG_CLUSTER",
        )


def revocations_in(text: str) -> frozenset[str]:
    """Return the revocations in a machine's access.toml."""
    return access_in(text).revocations


def access_in(text: str) -> AccessList:
    """Return a machine's access.toml; an empty list if it is invalid, so that a deployment can repair it."""
    try:
        return AccessList.parse(Path(ACCESS_FILE), text.encode())
    except SettingsError:
        return AccessList()
