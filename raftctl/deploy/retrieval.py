"""Lists and fetches the backups that the machines keep. This needs only ssh: no node, no CA and no lock."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.deploy.backups import Backup, read_backup
from raftctl.deploy.catalog import KeptBackup, is_backup_name, kept_backups
from raftctl.deploy.facts import place_of
from raftctl.deploy.machines import Machines
from raftctl.deploy.ssh import MachineError
from raftctl.deploy.state import load_state
from raftctl.local.atomic_write import cannot_write
from raftctl.local.cluster_files import load_cluster_file
from raftctl.output.report import Column, list_report
from raftctl.output.text import format_bytes
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, NotFound, Unreachable

COLUMNS: Final = (
    Column("NAME"),
    Column("SAVED", is_time=True, of="saved_at"),
    Column("INDEX"),
    Column("SIZE", of=lambda record: format_bytes(record["size_bytes"])),
    Column("HOST", wide=True),
    Column("CLUSTER ID", wide=True),
)


def list_backups(ctx: CommandContext, path: Path, machines: Machines) -> None:
    """Print the backups of the machines that answer. Raises CommandError."""
    found, failures = _ask(path, machines)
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
    data = {"backups": records, "unreachable": failures}
    ctx.output.emit(list_report("deploy.backups", data, "backups", "deploy.backup", COLUMNS, name="name"))
    for failure in failures:
        ctx.note(f"warning: cannot list the backups of {failure}")
    if found:
        ctx.note(advise("to restore the newest", "deploy", path, "--restore", found[0].name))
    else:
        ctx.note("no machine that answers has a backup: see SCHEDULED BACKUPS in raft-operations(7)")


@contextmanager
def backup_named(word: str, path: Path, machines: Machines) -> Iterator[Backup]:
    """Yield the verified backup of --restore: a file, or else a copy from a machine. Raises CommandError."""
    if os.path.lexists(word) or not is_backup_name(word):
        yield read_backup(Path(word))
        return
    found, failures = _ask(path, machines)
    others = advise("choose another one", "deploy", path, "--list-backups")
    kept = next((backup for backup in found if word in (backup.name, backup.stored.file)), None)
    if kept is None:
        why = "; ".join(["it is not a file here, and no machine that answers has it", *failures])
        raise NotFound(f"there is no backup {word}", why, others)
    with tempfile.TemporaryDirectory(prefix="raft-backup.") as folder:
        copy = Path(folder, kept.stored.file)
        try:
            with machines.output_of(kept.place, {}, "read_backup", copy.name) as content, copy.open("wb") as file:
                shutil.copyfileobj(content, file)
            backup = read_backup(copy)
        except MachineError as error:
            raise Unreachable(f"cannot fetch {kept.name}", f"{kept.place}: {error}", others) from error
        except OSError as error:
            raise cannot_write(str(copy), error) from error
        except CommandError as error:
            error.next_step += "; or " + others
            raise
        yield backup


def _ask(path: Path, machines: Machines) -> tuple[list[KeptBackup], list[str]]:
    """Return the backups on the machines of the file and of the members, and why any machine gave none."""
    file, state = load_cluster_file(str(path), data_dirs=False, warn=lambda *_: None), load_state(path)
    places = {place.host: place for place in (*state.members, *map(place_of, file.nodes))}
    reports, failed = machines.reports(list(places.values()))
    failures = [f"{places[host]}: {reason}" for host, reason in failed.items()]
    if not reports:
        raise Unreachable("no machine can be used", "; ".join(failures), "check this: ssh HOST sudo -n true")
    return kept_backups(file.name, state.cluster_id, places.values(), reports), failures
