"""Reads the token of a client that has no certificate."""

import os
from typing import Final

from raftnode.wire.files import decode_text, exposure, open_regular, read_limited
from raftnode.wire.tls import CredentialsError

TOKEN_FILE: Final = "token"
"""The token's default file in a directory of credentials."""


def read_token(directory: str, path: str) -> str:
    """Return the token in a file that others cannot read; without `path`, in the directory's own file.

    Raises CredentialsError.
    """
    path = path or os.path.join(directory, TOKEN_FILE)
    if not os.path.lexists(path):
        raise CredentialsError(f"{directory} has no client.crt and client.key, and there is no token in {path}")
    try:
        with open(path, "rb", opener=open_regular) as file:
            reason = exposure(path, os.fstat(file.fileno()))
            token = decode_text(read_limited(file)).strip()
    except OSError as error:
        raise CredentialsError(f"{path} cannot be read: {error.strerror}") from error
    except ValueError as error:
        raise CredentialsError(f"{path} contains no token: it {error}") from error
    if reason:
        raise CredentialsError(reason)
    if not token:
        raise CredentialsError(f"{path} is empty")
    if not token.isascii():
        raise CredentialsError(f"{path} contains no token")
    return token
