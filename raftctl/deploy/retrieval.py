"""Lists and fetches the backups that the machines keep. This needs only ssh: no node, no CA and no lock."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.deploy.backups import Backup, read_backup
from raftctl.deploy.catalog import STAGED, KeptBackup, is_backup_name, kept_backups, restore_advice, staged_holders
from raftctl.deploy.facts import Facts, place_of
from raftctl.deploy.lineage import includes
from raftctl.deploy.machines import Machines
from raftctl.deploy.schedule import read_schedule
from raftctl.deploy.site import Site
from raftctl.deploy.ssh import MachineError
from raftctl.deploy.state import Placement, State, load_state
from raftctl.local.atomic_write import whole_file
from raftctl.local.cluster_files import load_cluster_file
from raftctl.local.scratch import scratch_directory
from raftctl.output.report import Column, list_report
from raftctl.output.text import format_bytes
from raftctl.snapshots.files import sha256_of
from raftnode.cli_common.advice import advise, advise_shell
from raftnode.cli_common.errors import CommandError, NotFound, Unreachable
from raftnode.config.settings import SettingsError

COLUMNS: Final = (
    Column("NAME"),
    Column("SAVED", is_time=True, of="saved_at"),
    Column("INDEX"),
    Column("SIZE", of=lambda record: format_bytes(record["size_bytes"])),
    Column("HOST", wide=True),
    Column("CLUSTER ID", wide=True),
)


class _Listing(NamedTuple):
    """What the machines answer."""

    backups: list[KeptBackup]
    failures: list[str]
    """Why any machine gave no backups."""
    state: State
    """The directory's state, or a later one from the machines."""


def list_backups(ctx: CommandContext, path: Path, machines: Machines) -> None:
    """Print the backups of the machines that answer. Raises CommandError."""
    try:
        found, failures, state = _list(path, machines)
    except Unreachable as error:
        # The copies may be all that is left.
        error.details = (*error.details, *_remote_notes(path, load_state(path)))
        raise
    records = [
        {
            "name": backup.name,
            "host": backup.place.host,
            "saved_at": backup.saved_at,
            "index": backup.stored.index or None,
            "size_bytes": backup.stored.size_bytes,
            "cluster_id": backup.stored.cluster_id or None,
        }
        for backup in found
    ]
    data = {"backups": records, "unreachable": failures, "remote_folder": state.backup_folder or None}
    for failure in failures:
        ctx.output.warn(f"warning: cannot list the backups of {failure}")
    ctx.output.emit(list_report("deploy.backups", data, "backups", "deploy.backup", COLUMNS, name="name"))
    for text in _remote_notes(path, state):
        ctx.note(text)
    if found:
        ctx.note(advise("to restore the newest", "deploy", path, "--restore", found[0].name))
    else:
        ctx.note("no machine that answers has a backup: see SCHEDULED BACKUPS in raft-operations(7)")


def _remote_notes(path: Path, state: State) -> list[str]:
    """Say where the copies are. A flaw in the settings must not hide the backups."""
    try:
        schedule = read_schedule(path.parent)
    except SettingsError as error:
        return [f"warning: the remote is unknown: {error}"]
    if not schedule.remote:
        return []
    folder = schedule.in_folder(state.backup_folder).in_folder("NODE").remote
    guide = "to choose among the folders, see IF ALL MACHINES ARE GONE in raft-operations(7)"
    if state.cluster_id:
        # A copy of the directory may be older than a restore.
        return [f"the backups are copied to {folder}, unless a restore elsewhere has replaced this cluster", guide]
    # Only the deployment's state knows whether a restore has moved the copies.
    moved = schedule.in_folder("CLUSTER_ID/NODE").remote
    return [
        f"earlier backups are in {folder}, or in {moved} if the cluster was ever restored on other machines",
        guide,
    ]


@contextmanager
def backup_named(word: str, path: Path, machines: Machines) -> Iterator[Backup]:
    """Yield the verified backup of --restore: a file, or else a copy from a machine. Raises CommandError."""
    is_staged = word.partition("/")[2] == STAGED
    if os.path.lexists(word) or not (is_staged or is_backup_name(word)):
        yield read_backup(Path(word))
        return
    with scratch_directory("backup") as folder:
        copy = folder / Path(word).name
        yield (_fetch_staged if is_staged else _fetch_kept)(word, path, machines, copy)


def _fetch_kept(word: str, path: Path, machines: Machines, copy: Path) -> Backup:
    found, failures, _ = _list(path, machines)
    others = advise("choose another one", "deploy", path, "--list-backups")
    kept = next((backup for backup in found if word in (backup.name, backup.stored.file)), None)
    if kept is None:
        why = "; ".join(["it is not a file here, and no machine that answers has it", *failures])
        raise NotFound(f"there is no backup {word}", why, others)
    try:
        download(machines, kept.place, copy, "read_backup", copy.name)
        return read_backup(copy)
    except MachineError as error:
        raise Unreachable(f"cannot fetch {kept.name}", f"{kept.place}: {error}", others) from error
    except CommandError as error:
        error.next_step += "; or " + others
        raise


def _fetch_staged(word: str, path: Path, machines: Machines, copy: Path) -> Backup:
    file = load_cluster_file(str(path), data_dirs=False, warn=lambda *_: None)
    (node,) = file.pick([word.partition("/")[0]])
    try:
        download(machines, place_of(node), copy, "read_staged")
    except MachineError as error:
        advice = advise("a machine deletes it when its new node starts; to see what is left", "deploy", path)
        raise NotFound(f"cannot fetch {word}", str(error), advice) from error
    return read_backup(copy)


def find_rescue(site: Site, facts: Facts) -> None:
    """Make sure that the directory has the backup of the interrupted recovery. Raises CommandError.

    A colleague may have begun it, and the directory may still have the backup of an earlier recovery.
    """
    assert facts.state.founding is not None, "the recovery has begun"
    own = sha256_of(str(site.rescue_file)) if site.rescue_file.exists() else ""
    staged = (report.staged_sha256 for report in facts.listed_reports.values())
    wanted = facts.state.founding.sha256 or next(filter(None, staged), own)
    if wanted and wanted == own:
        return
    failures = ["this directory does not have it"]
    for place in staged_holders(facts, wanted) if wanted else ():
        try:
            download(site.machines, place, site.rescue_file, "read_staged")
            return
        except MachineError as error:
            failures.append(f"{place}: {error}")
    advice = f"copy deployed/{site.rescue_file.name} from the directory that began it, or " + restore_advice(facts)
    raise NotFound("no machine gives the backup of the interrupted recovery", "; ".join(failures), advice)


def download(machines: Machines, place: Placement, target: Path, *words: str) -> None:
    """Save the output of a step as a private file. Raises MachineError, CommandError."""
    with machines.output_of(place, {}, *words) as content, whole_file(str(target), replace=True) as write:
        while chunk := content.read(1 << 20):
            write(chunk)


def _list(path: Path, machines: Machines) -> _Listing:
    """Ask the machines of the file and of the members. Raises CommandError."""
    file, state = load_cluster_file(str(path), data_dirs=False, warn=lambda *_: None), load_state(path)
    places = {place.host: place for place in (*state.members, *map(place_of, file.nodes))}
    reports, failed = machines.reports(list(places.values()))
    failures = [f"{places[host]}: {reason}" for host, reason in failed.items()]
    if not reports:
        raise Unreachable(
            "no machine can be used", "; ".join(failures), advise_shell("check this", "ssh HOST sudo -n true")
        )
    found = kept_backups(file.name, state.cluster_id, places.values(), reports)
    for report in reports.values():
        record = report.deployment
        if (
            record
            and record.state.name == file.name
            and (not state.stamp.id or includes(record.state.stamp, state.stamp))
        ):
            state = record.state
    return _Listing(found, failures, state)
