"""Finds the administrator's credentials in a CA's directory, without loading `cryptography`."""

import os
from pathlib import Path
from typing import Final

from raftnode.config.settings import SettingsError
from raftnode.wire.identity import Caller
lazy from raftnode.config.access_file import ACCESS_FILE, AccessList
lazy from raftnode.wire.tls import Credentials, CredentialsError

ADMIN: Final = "admin"


def admin_in(pki: Path) -> str:
    """Return the directory admin; if that is revoked or missing, its successor admin2, admin3... "": none is readable.

    If all are revoked, it is the first one, so that the nodes give the reason.
    """
    successors = sorted(pki.glob(f"{ADMIN}[0-9]*"), key=lambda path: (len(path.name), path.name))
    found = [path for path in (pki / ADMIN, *successors) if os.access(path / "client.key", os.R_OK)]
    if found in ([], [pki / ADMIN]):
        return str(found[0]) if found else ""
    return str(next((path for path in found if _is_admitted(path)), found[0]))


def _is_admitted(directory: Path) -> bool:
    try:
        certificate = Credentials(directory).certificate
        access = AccessList.load(directory.parent / ACCESS_FILE)
    except CredentialsError, SettingsError:
        return False
    return not access.is_revoked(Caller(certificate.identity, serial=certificate.serial))
