"""Chooses the name of the administrator's certificate. A revoked name can never be used again."""

from collections.abc import Collection
from itertools import chain, count
from pathlib import Path

from raftctl.local.admin import ADMIN
from raftnode.config.paths import exists
from raftnode.wire.revocations import by_name, by_serial
lazy from raftctl.pki.directory import Pki


def admin_name(pki: Pki, revocations: Collection[str] = ()) -> str:
    """Return the first of admin, admin2, admin3... that is free, or has a certificate that is not revoked.

    `revocations` count like those in access.toml.
    """
    revoked, current = pki.access.revocations.union(revocations), pki.current
    tokens = {token.identity.name for token in pki.access.tokens}

    def is_usable(name: str) -> bool:
        found = current.get(name)
        if by_name(name) in revoked or (found and by_serial(found.serial) in revoked):
            return False
        if name == ADMIN:
            return True
        if found:
            return "admin" in found.identity.roles
        return name not in tokens and not exists(pki.directory / name)

    return next(filter(is_usable, chain([ADMIN], (f"{ADMIN}{number}" for number in count(2)))))


def revoked_admins(pki: Pki) -> list[Path]:
    """Return the resolved directories of those admins that are revoked. Their contexts move on to `admin_name()`."""
    own = {name: found for name, found in pki.current.items() if name.rstrip("0123456789") == ADMIN}
    return [(pki.directory / name).resolve() for name, found in own.items() if pki.is_revoked(found)]
