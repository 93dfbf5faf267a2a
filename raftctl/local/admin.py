"""Finds the administrator's credentials in a CA's directory, without loading `cryptography`."""

import os
import time
from collections.abc import Collection, Set
from itertools import chain
from pathlib import Path
from typing import Final

from raftnode.config.settings import SettingsError
from raftnode.wire.identity import Caller
lazy from raftctl.offline.revocations import revocations_in_directory
lazy from raftnode.config.access_file import ACCESS_FILE, AccessList
lazy from raftnode.wire.tls import Credentials, CredentialsError, TlsError

ADMIN: Final = "admin"


def admin_in(pki: Path, data_dirs: Collection[Path] = ()) -> str:
    """Return the directory of a valid admin, preferably admin, admin2, admin3... "": none is readable.

    `data_dirs` are those of nodes, whose revocations count too. If no admin is valid, the result is the first with such
    a name, so that the nodes give the reason.
    """
    clients = sorted((path for path in pki.glob("*") if os.access(path / "client.key", os.R_OK)), key=_preference)
    usual = [path for path in clients if _is_usual(path)]
    if clients == usual and len(usual) < 2:
        return str(next(iter(usual), ""))
    revoked = {each for data_dir in data_dirs for each in revocations_in_directory(str(data_dir)).revocations}
    return str(next(chain((path for path in clients if _is_valid_admin(path, revoked)), usual), ""))


def _is_usual(directory: Path) -> bool:
    return directory.name.rstrip("0123456789") == ADMIN


def _preference(directory: Path) -> tuple[bool, int, str]:
    return not _is_usual(directory), len(directory.name), directory.name


def _is_valid_admin(directory: Path, revoked: Set[str]) -> bool:
    try:
        certificate = Credentials(directory).certificate
        certificate.check_dates(time.time())
        caller = Caller(certificate.identity, serial=certificate.serial)
        access = AccessList.load(directory.parent / ACCESS_FILE)
        return "admin" in caller.identity.roles and not access.is_revoked(caller, revoked)
    except CredentialsError, SettingsError, TlsError:
        return False
