"""Makes the certificates of a cluster, and keeps them in its pki directory. Begin with directory.py.

directory.py          the CA's directory, with everything that it has issued
certificates.py       makes and reads certificates
evidence.py           the credentials that this directory and the nodes know
rules.py              lifetimes, due dates, hosts, and the guard against a lockout
admins.py             chooses the administrator's name, which changes if it is revoked
rotation.py           the steps that replace the CA
"""

import os
from collections.abc import Callable, Collection

lazy from raftctl.pki.directory import Pki


def pki_beside(cluster_file: str) -> str:
    """Return the path of a cluster file's pki directory."""
    return os.path.join(os.path.dirname(cluster_file), "pki")


def open_pki_beside(cluster_file: str, lost_authorities: Callable[[], Collection[str]] = tuple) -> Pki:
    """Return the pki directory of a cluster file. See `open_pki()`."""
    return open_pki(pki_beside(cluster_file), lost_authorities)


def open_pki(directory: str, lost_authorities: Callable[[], Collection[str]] = tuple) -> Pki:
    """Return the pki directory, which need not exist yet. This loads `cryptography`, which is slow.

    `lost_authorities` returns the names of the CAs that must not sign.
    """
    return Pki(directory, lost_authorities)
