"""Finds the variables that beat the current context, so that choosing a context never fails silently."""

import os
from typing import Final

from raftctl.local.contexts import EndpointSource, share_address
from raftctl.local.target import Origin, pinned_id, variable_origins
from raftnode.cli_common.errors import CommandError, UsageError
from raftnode.cli_common.text import printable, quote
from raftnode.wire.files import expand_home

_OF_PROGRAMS: Final = ("RAFT_LOCK_KEY", "RAFT_REVISION")
"""`lock` and `elect` give their program the first variable, and `kv watch` gives it the second."""


def override_warning(name: str, context: EndpointSource) -> str:
    """Return the warning that variables override this context if it is current, or "" if none does."""
    variables = [origin.variable for origin in _overriding_origins(name, context)] + _overriding_paths(context)
    if not variables:
        return ""
    advice = _use_option(name) if _is_program() else f"to use it: unset {' '.join(variables)}"
    return f"warning: context {printable(name)} is overridden by {' '.join(map(_assignment, variables))}; {advice}"


def check_choice(name: str, context: EndpointSource) -> None:
    """Raise UsageError in a program that would stay with another cluster. A warning would not stop its next command."""
    origins = _overriding_origins(name, context)
    if _is_program() and origins and not _names_cluster(origins[0], context):
        raise UsageError(
            f"cannot switch to context {printable(name)} under lock, elect or kv watch",
            f"later commands still go to the cluster of {_assignment(origins[0].variable)}",
            _use_option(name),
        )


def _overriding_origins(name: str, context: EndpointSource) -> list[Origin]:
    """Return the variables that must be unset before the endpoints come from this context, or name its cluster."""
    found = []
    for origin in variable_origins():
        # Another context of the same cluster counts too, because it may have other rights.
        agrees = origin.context == name if origin.context else _names_cluster(origin, context)
        if agrees:
            break
        found.append(origin)
    return found


def _overriding_paths(context: EndpointSource) -> list[str]:
    """Return the variables that replace the context's credentials or token."""
    found = []
    for variable, saved in ("RAFTCTL_CREDENTIALS", context.credentials), ("RAFTCTL_TOKEN_FILE", context.token_file):
        given = os.environ.get(variable)
        if given and saved and os.path.realpath(expand_home(given)) != os.path.realpath(expand_home(saved)):
            found.append(variable)
    return found


def _names_cluster(origin: Origin, context: EndpointSource) -> bool:
    """Return whether an origin is known to name the context's cluster. Ids decide first, because of tunnels."""
    try:
        source = origin.read()
    except CommandError:
        return False
    cluster_id = source.cluster_id or pinned_id(source.endpoints)
    if cluster_id and context.cluster_id:
        return cluster_id == context.cluster_id
    return share_address(source.endpoints, context.endpoints)


def _is_program() -> bool:
    return any(variable in os.environ for variable in _OF_PROGRAMS)


def _use_option(name: str) -> str:
    return f"give each command --context {quote(name)}"


def _assignment(variable: str) -> str:
    return f"{variable}={quote(os.environ[variable])}"
