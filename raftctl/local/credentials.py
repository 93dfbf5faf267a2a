"""Loads raftctl's credentials: a directory with certificates, and perhaps a file with a token."""

import os

from raftnode.cli_common.denials import unusable_credentials
from raftnode.cli_common.text import nearest
from raftnode.client.connections.tls import TlsConfig
from raftnode.config.paths import is_directory
from raftnode.wire.tls import CredentialsError


def load_credentials(directory: str, token_file: str = "") -> TlsConfig:
    """Return the credentials in these files, for connections. Raises UsageError with E_TLS_FILES.

    The token is read only if the directory has no certificate.
    """
    if _is_missing(directory):
        what = f"{directory} is not a directory" if os.path.exists(directory) else f"there is no directory {directory}"
        near = _nearest_directory(directory)
        raise unusable_credentials(f"{what}; did you mean {near}?" if near else what)
    try:
        trust = TlsConfig(directory)
        trust.load_token(token_file)
        return trust
    except CredentialsError as error:
        reason = str(error)
    # Raise this outside the handler, so that an unreadable file counts as a problem of the credentials, not of
    # the system.
    raise unusable_credentials(reason)


def _is_missing(directory: str) -> bool:
    try:
        return not is_directory(directory)
    except PermissionError:
        # Reading the files fails too, and gives the reason.
        return False


def _nearest_directory(path: str) -> str:
    """Return the existing directory with the most similar path, in case parts are misspelled; "" if none fits."""
    if os.path.isdir(path or "."):
        return path
    parent, name = os.path.split(path.rstrip("/"))
    within = _nearest_directory(parent)
    if parent and not within:
        return ""
    try:
        with os.scandir(within or ".") as entries:
            found = nearest(name, [entry.name for entry in entries if entry.is_dir()])
    except OSError:
        # Suggest nothing if permission is denied.
        return ""
    return os.path.join(within, found) if found else ""
