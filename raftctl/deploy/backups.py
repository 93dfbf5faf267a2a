"""The data of a restored cluster: a backup, or the best directory that has survived."""

import hashlib
import json
import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.deploy.catalog import restore_advice
from raftctl.deploy.facts import Facts, MachineReport
from raftctl.deploy.revisions import Evidence
from raftctl.deploy.site import Site, run_quietly
from raftctl.deploy.ssh import MachineError
from raftctl.deploy.state import Deployment, Placement, decode_deployment
from raftctl.local.scratch import scratch_directory
from raftctl.offline.data_dir import chunks_of, members_record, of_later_version, storage_errors
from raftctl.offline.snapshot_contents import read_ttls
from raftctl.output.text import human_duration
from raftctl.recovery.new_id import indexes_to_reach
from raftctl.recovery.survivors import DAMAGED, Survivor, count_voters, mark_reformatted, rank, read_survivor, remarks
from raftctl.snapshots.files import level_of, machine_of, opened, sha256_of
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, NotFound, RefusedError, Unreachable
from raftnode.config import data_files
from raftnode.config.access_file import ACCESS_FILE
from raftnode.config.settings import read_file
from raftnode.wire.counted import counted
from raftnode.wire.kv import SHORT_TTL_MS_MAX

UNKNOWN_TTL_MS: Final = 60_000
"""The longest TTL of a lock that is assumed if no directory of the old cluster can be read."""
TAR_FAILED: Final = 74
"""The exit code of the step `copy` if the machine cannot read its directory."""


class Backup(NamedTuple):
    """A verified snapshot file."""

    path: Path
    sha256: str
    cluster_id: str
    last_index: int
    longest_ttl_ms: int
    level: int
    keys: int
    created_at: str
    addresses: tuple[str, ...] = ()
    """The addresses of the members at that time."""
    revocations: frozenset[str] = frozenset()

    @property
    def record(self) -> Deployment | None:
        """The newest record that the backups' job has left beside the file."""
        return newest_record(self.path.parent)


def newest_record(folder: Path) -> Deployment | None:
    """Return the newest intact record in a folder. At a remote that replaces no file, later names have a serial."""
    records = []
    for path in (folder / data_files.DEPLOYMENT, *sorted(folder.glob("deployment-[0-9]*.json"))):
        if record := decode_deployment(read_file(path, missing_ok=True) or b""):
            records.append(record)
    if not records:
        return None
    # Clocks may be wrong, so the time only chooses between lineages, whose serials cannot be compared.
    lineage = max(records, key=lambda record: record.state.stamp.at).state.stamp.lineage
    related = [record for record in records if record.state.stamp.lineage == lineage]
    return max(related, key=lambda record: (record.state.stamp.serial, record.state.stamp.at))


def read_backup(path: Path) -> Backup:
    """Verify a whole backup. Raises CommandError."""
    keys = run_quietly("snapshot verify", str(path.absolute()))["keys"]
    with opened(str(path)) as (stored, _):
        level = level_of(stored)
        if machine := machine_of(stored):
            why = f"it belongs to the embedded machine {machine}"
            advice = "see RESTORE A BACKUP in raftnode-embedded(7)"
            raise RefusedError(f"cannot deploy {path}", why, advice, code="E_MACHINE")
        longest = max((ttl for _, ttl in read_ttls(chunks_of(stored)) if ttl <= SHORT_TTL_MS_MAX), default=0)
    sha256 = sha256_of(str(path))
    members = chain.from_iterable(members_record(stored.configuration).values())
    addresses = tuple(member["address"] for member in members if member["address"])
    revoked = frozenset(stored.revocations)
    return Backup(
        path, sha256, stored.cluster_id, stored.index, longest, level, keys, stored.created_at, addresses, revoked
    )


def _holders(facts: Facts) -> list[Placement]:
    """Return the reachable machines that may have data of the cluster."""
    places = {place.host: place for place in (*facts.members, *facts.places)}
    found = [(place, facts.reports[host]) for host, place in places.items() if host in facts.reports]
    return [place for place, report in found if report.has_data and report.cluster_id in ("", facts.cluster_id)]


def examine(site: Site, facts: Facts, backup: Backup) -> tuple[Evidence, int]:
    """Return how far the backup and the stopped cluster's logs reach, and their longest TTL of a lock in seconds."""
    # A directory that cannot be read is a reason for the restore, and must not prevent it.
    outputs, _ = site.machines.each(_holders(facts), lambda place: site.run(place, "examine"))
    records = [json.loads(output) for output in outputs.values() if output.strip()]
    reached = max((found["last_index"] or 0 for record in records for found in record["directories"]), default=0)
    evidence = Evidence(backup.cluster_id, max(backup.last_index, reached), has_log=reached > 0)
    ttls = [record.get("longest_ttl_ms") or 0 for record in records if record["best"]]
    return evidence, math.ceil(max(backup.longest_ttl_ms, *(ttls or [UNKNOWN_TTL_MS])) / 1000)


def restore_options(cluster_id: str, backup: Path) -> list[str]:
    """Return the options of `snapshot restore`. Without them, a machine would refuse an id ahead of its clock."""
    with opened(str(backup)) as (stored, _):
        return [f"--skip-indexes={indexes_to_reach(cluster_id, stored)}"]


@contextmanager
def survivors(site: Site, facts: Facts) -> Iterator[list[Survivor]]:
    """Yield temporary copies of the directories that have data, the best one first. Raises CommandError."""
    holders = _holders(facts)
    if facts.state.founding:
        # A directory without an identity may be partly moved aside, or partly restored.
        holders = [place for place in holders if facts.reports[place.host].identity]
    with scratch_directory("survivors") as folder:
        unreadable: list[str] = []

        def copy(place: Placement) -> str:
            target = folder / str(place)
            target.mkdir()
            try:
                site.machines.download(place, site.files_for(place), "copy", target)
            except MachineError as error:
                if error.exit_code == TAR_FAILED:
                    unreadable.append(place.host)
                raise
            _add_access_file(target, facts.reports[place.host])
            return str(target)

        copies, failures = site.machines.each(holders, copy)
        if failures:
            why = "; ".join(f"{host}: {reason}" for host, reason in failures.items())
            raise Unreachable("cannot copy a directory that may be the best one", why, _copy_advice(unreadable))
        with storage_errors():
            found = mark_reformatted([_read_copy(path, facts.reports[host]) for host, path in copies.items()])
        for survivor in found:
            if survivor.is_newer_format:
                raise of_later_version(Path(survivor.data_dir).name, "; ".join(survivor.reasons))
        if not (ranked := rank(found)):
            empty = NotFound(
                "no machine has recoverable data",
                "; ".join(reason for survivor in found for reason in survivor.reasons) or "none has a data directory",
                restore_advice(facts),
                code="E_EMPTY",
            )
            empty.details = uncompared(facts)
            raise empty
        yield ranked


def has_intact_quorum(site: Site, facts: Facts) -> bool:
    """Return whether the machines that answer have the undamaged data of a quorum. Raises CommandError."""
    try:
        with survivors(site, facts) as ranked:
            return count_voters(ranked).quorum
    except NotFound:
        return False


def _add_access_file(copy: Path, report: MachineReport) -> None:
    """Give a copy its node's access.toml. The download leaves out the directory tls, which also has the key."""
    if not report.credentials:
        (copy / data_files.TLS_PATH).unlink(missing_ok=True)
        (copy / data_files.TLS).mkdir()
        (copy / data_files.TLS / ACCESS_FILE).write_text(report.access, encoding="utf-8")


def _read_copy(path: str, report: MachineReport) -> Survivor:
    return replace(read_survivor(path), can_start=report.node.is_running or not report.read_only)


def _copy_advice(unreadable: list[str]) -> str:
    """Offer to give up only the directories that their own hosts cannot read. A bad link says nothing about data."""
    if not unreadable:
        return "keep that directory, which may have writes that the others lack; correct the cause, and try again"
    hosts = ", ".join(sorted(unreadable))
    return f"correct that; or move the directory on {hosts} away, which loses any writes that the others lack"


def possible_losses(ranked: list[Survivor]) -> list[str]:
    """Return what each directory has, and what may be lost."""
    named = [replace(survivor, data_dir=Path(survivor.data_dir).name) for survivor in ranked]
    said = [f"{survivor.data_dir}: {remark}" for survivor in named for remark in remarks(survivor, named)]
    return [f"{named[0].data_dir} has the best directory; all its entries are kept", *said]


def uncompared(facts: Facts) -> list[str]:
    """Warn of each member's machine that gave no report."""
    return [
        f"warning: the directory of {place} was not compared, and may be better: {facts.failures[place.host]}"
        for place in facts.members
        if place.host in facts.failures
    ]


def rescue(site: Site, facts: Facts, target: Path) -> None:
    """Save the whole log of the best directory. The nodes are stopped, so none can acknowledge a later write."""
    with survivors(site, facts) as (best, *others):
        if target != site.rescue_file and target.exists():
            saved = read_backup(target)
            has_revocations = all(each.revoked.revocations <= saved.revocations for each in (best, *others))
            if saved.last_index > best.last_index or (saved.last_index == best.last_index and has_revocations):
                return
        options = ["--force", *(["--accept-damage"] if best.state == DAMAGED else [])]
        options += [f"--revocations-from={other.data_dir}" for other in others]
        run_quietly("snapshot save", str(target), "--data-dir", best.data_dir, *options)


def undo_file(site: Site, replaced_id: str, source: str) -> Path:
    """Return where a restore saves the cluster that it replaces. A repeated run finds the same name."""
    return site.own_directory / f"before-restore-{hashlib.sha256((replaced_id + source).encode()).hexdigest()[:8]}.snap"


def undo_advice(site: Site, path: Path) -> str:
    return advise("to return to the data before this restore", "deploy", site.path, *site.login, "--restore", path)


def comparison(site: Site, facts: Facts, backup: Backup) -> list[str]:
    """Return lines that show a backup beside the cluster that it would replace."""
    age = human_duration(max(0.0, facts.now - datetime.fromisoformat(backup.created_at).timestamp()))
    lines = [
        f"backup: cluster {backup.cluster_id or '-'}, {counted(backup.keys, 'key')}, entry {backup.last_index}, "
        f"taken {age} ago at {backup.created_at}"
    ]
    if facts.view:
        lines.append(f"live:   cluster {facts.cluster_id}, {_live_keys(site, facts)}, entry {facts.view.commit_index}")
    elif facts.cluster_id:
        lines.append(f"live:   cluster {facts.cluster_id}, which does not answer")
    if facts.cluster_id and backup.cluster_id not in ("", facts.cluster_id, *facts.state.old_ids):
        lines.append(f"warning: the backup is from another cluster, with the id {backup.cluster_id}")
    return lines


def _live_keys(site: Site, facts: Facts) -> str:
    stale = () if facts.has_leader else ("--consistency", "local")
    try:
        return counted(site.ask("kv list", "--count", *stale, cluster_id=facts.cluster_id)["count"], "key")
    except CommandError as error:
        return f"an unknown number of keys ({error.what})"
