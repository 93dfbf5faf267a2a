"""Makes the directory of a new cluster, so that a killed command leaves a complete cluster or none.

A new DIR is filled as DIR.init.part, and then renamed. An existing DIR may be a mount point or a shell's working
directory, so it is filled in place. In both, the cluster file is written first under a draft's name, and renamed last.
`cluster up` cannot start anything without that file, and the draft shows the next attempt what it may delete.
"""

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from raftctl.local.atomic_write import NAME_MAX, PUBLIC, errors_of, rename, whole_file
from raftctl.pki import pki_beside
from raftnode.cli_common.errors import RefusedError
from raftnode.cli_common.interrupts import interruptible, uninterrupted
from raftnode.config import paths
from raftnode.config.cluster_file import ClusterFile, render
from raftnode.config.data_files import BOOTS, LOCAL_DATA, LOCK
from raftnode.config.system import locked_directory

PART_SUFFIX: Final = ".init.part"
FILE: Final = "cluster.toml"
DRAFT: Final = "cluster.toml.init"
TLS_DRAFT: Final = "cluster.toml.init-tls"
"""Only with this draft is pki unfinished too. A cluster without TLS may be created beside an existing CA."""


@contextmanager
def new_directory(plan: ClusterFile, *, has_tls: bool) -> Iterator[ClusterFile | None]:
    """Yield the plan with the path beside which to make data and pki; None if its cluster file already exists.

    After the block, the cluster is complete at the plan's path. If the block fails, nothing is left. Raises
    CommandError.
    """
    directory = plan.path.parent
    with interruptible(), errors_of(str(plan.path)), _locked_place(directory) as place:
        if os.path.lexists(plan.path):
            yield None
            return
        file, draft = place / FILE, place / (TLS_DRAFT if has_tls else DRAFT)
        is_part = place != directory
        _delete_unfinished(place, is_part=is_part)
        check_unused(place, has_tls=has_tls)
        had_data = os.path.lexists(place / LOCAL_DATA)
        try:
            with whole_file(str(draft), mode=PUBLIC) as write:
                write(render(plan.name, plan.id, plan.nodes).encode())
            yield replace(plan, path=file)
            with uninterrupted():
                rename(str(draft), str(file))
                if is_part:
                    rename(str(place), os.path.realpath(directory))
        except BaseException:
            _delete_unfinished(place, is_part=is_part)
            if not had_data:
                _remove_if_empty(place / LOCAL_DATA)
            raise


def check_unused(directory: Path, *, has_tls: bool) -> None:
    """Raise RefusedError if a directory without a cluster file has data or a CA that no killed attempt has left."""
    data, pki = directory / LOCAL_DATA, _pki_in(directory)
    is_unfinished = _is_unfinished(directory)
    if has_tls and paths.exists(pki) and not (is_unfinished and paths.exists(directory / TLS_DRAFT)):
        what, why = f"{pki} exists already", "it may be the CA of a cluster whose cluster.toml is missing"
    elif paths.is_directory(data) and os.listdir(data) and not is_unfinished:
        what, why = f"{data} is not empty", "it contains data of a cluster whose cluster.toml is missing"
    else:
        return
    raise RefusedError(what, why, "move it away, or choose another directory", code="E_EXISTS")


@contextmanager
def _locked_place(directory: Path) -> Iterator[Path]:
    """Yield the directory to fill, locked against other commands. Raises OSError."""
    final = Path(os.path.realpath(directory))
    part = final.parent / (final.name[:NAME_MAX] + PART_SUFFIX)
    while not paths.exists(final):
        os.makedirs(part, exist_ok=True)
        with ExitStack() as stack:
            try:
                made = part.stat()
                stack.enter_context(locked_directory(str(part)))
                is_same = os.path.samestat(made, part.stat())
            except FileNotFoundError:
                is_same = False
            if not is_same:
                # The lock's last holder has renamed or removed it.
                continue
            try:
                if not paths.exists(final):
                    yield part
                    return
            finally:
                _remove_if_empty(part)
    with locked_directory(str(directory)):
        yield directory


def _pki_in(directory: Path) -> Path:
    return Path(pki_beside(str(directory / DRAFT)))


def _data_dirs_in(directory: Path) -> list[Path]:
    return list(directory.glob(f"{LOCAL_DATA}/n[0-9]*"))


def _has_run(directory: Path) -> bool:
    """Return whether a node was started by hand, so that it may have taken writes."""
    return any(paths.exists(path / name) for path in _data_dirs_in(directory) for name in (LOCK, BOOTS))


def _is_unfinished(directory: Path) -> bool:
    return any(paths.exists(directory / name) for name in (DRAFT, TLS_DRAFT)) and not _has_run(directory)


def _delete_unfinished(directory: Path, *, is_part: bool) -> None:
    """Delete what a failed or killed attempt has made. The draft goes last, because this may be killed too."""
    if is_part and paths.exists(directory / FILE) and not _has_run(directory):
        # Only the renaming of the whole directory was missing.
        rename(str(directory / FILE), str(directory / TLS_DRAFT))
    for path in directory.glob(f"{DRAFT}*.part"):
        path.unlink()
    if not _is_unfinished(directory):
        return
    for path in _data_dirs_in(directory):
        shutil.rmtree(path)
    if paths.exists(directory / TLS_DRAFT) and paths.exists(_pki_in(directory)):
        shutil.rmtree(_pki_in(directory))
    for name in (DRAFT, TLS_DRAFT):
        (directory / name).unlink(missing_ok=True)


def _remove_if_empty(directory: Path) -> None:
    with suppress(FileNotFoundError):
        if not os.listdir(directory):
            directory.rmdir()
