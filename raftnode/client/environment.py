"""Finds the arguments of a client in raftctl's variables, in the order of CHOOSING A CLUSTER in raftctl(1).

The client reads no contexts. If raftctl would need one, the client fails instead of guessing.
"""

import os
from shlex import quote
from typing import NamedTuple

from raftnode.client import variables
from raftnode.client.arguments import check_text, parse_endpoints
from raftnode.client.connections.guard import load_client_credentials
from raftnode.client.variables import CONTEXT, CREDENTIALS, ENDPOINTS, TOKEN_FILE, EndpointSource


class ClientArguments(NamedTuple):
    """The arguments of `Client` that the environment can supply."""

    endpoints: tuple[str, ...]
    cluster_id: str
    credentials: str | os.PathLike[str] | None
    token: str


def read_arguments(cluster_id: str | None, credentials: str | os.PathLike[str] | None, token: str) -> ClientArguments:
    """Complete the caller's arguments, which beat the variables as raftctl's options do.

    Raises ValueError, CredentialsError.
    """
    source = _read_source()
    directory = credentials or variables.read_path(CREDENTIALS) or source.credentials or None
    token_file = variables.read_path(TOKEN_FILE) or source.token_file
    # The client itself reads only the token in the directory.
    if token_file and (trust := load_client_credentials(directory, check_text("token", token), token_file)):
        token = trust.token
    return ClientArguments(source.endpoints, cluster_id or source.cluster_id, directory, token)


def _read_source() -> EndpointSource:
    """Return the endpoints, with the values that belong to them. Raises ValueError."""
    if listed := os.environ.get(ENDPOINTS):
        try:
            endpoints = tuple(parse_endpoints(listed))
        except ValueError as error:
            raise ValueError(f"{ENDPOINTS}={listed!r} cannot be used: {error}; write HOST:PORT,HOST:PORT") from None
        return EndpointSource(endpoints, variables.pinned_id(endpoints))
    if (resolved := variables.read_resolved()) is not None:
        return resolved
    if context := os.environ.get(CONTEXT):
        raise ValueError(
            f"{CONTEXT} names the context {context!r}, but the client reads no contexts, and {ENDPOINTS} is not set; "
            f"set the context's variables in the shell: {_export_command(context)}"
        )
    raise ValueError(
        f"{ENDPOINTS} is not set, and the client has no default address; set it to HOST:PORT,HOST:PORT, "
        f"or set the variables of raftctl's current context in the shell: {_export_command('')}"
    )


def _export_command(context: str) -> str:
    """Return the shell command that sets the variables of a context; "" means the current one."""
    words = "raftctl context show --export"
    if context:
        words += f" -- {quote(context)}" if context.startswith("-") else f" {quote(context)}"
    command = f'eval "$({words})"'
    # These beat the context in raftctl. Without them, the program would get the context's rights.
    own = [f"{name}={quote(os.environ[name])}" for name in (CREDENTIALS, TOKEN_FILE) if os.environ.get(name)]
    return f"{command}; export {' '.join(own)}" if own else command
