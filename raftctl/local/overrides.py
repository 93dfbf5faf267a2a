"""Finds the variables that beat the current context, so that choosing a context never fails silently."""

import os
from typing import Final

from raftctl.local.contexts import EndpointSource, is_same_cluster
from raftctl.local.target import Origin, pinned_id, variable_origins
from raftnode.cli_common.errors import CommandError, UsageError
from raftnode.cli_common.text import printable, quote
from raftnode.wire.files import expand_home

_OF_PROGRAMS: Final = ("RAFT_LOCK_KEY", "RAFT_REVISION")
"""`lock` and `elect` give their program the first variable, and `kv watch` gives it the second."""


def override_warning(name: str, context: EndpointSource) -> str:
    """Return the warning that variables override this context if it is current, or "" if none does."""
    origins = _overriding_origins(name, context)
    variables = [origin.variable for origin in origins]
    variables += _overriding_paths(context, is_elsewhere=_lead_elsewhere(origins, context))
    if not variables:
        return ""
    advice = _use_option(name, context) if _is_program() else f"to use it: unset {' '.join(variables)}"
    return f"warning: context {printable(name)} is overridden by {' '.join(map(_assignment, variables))}; {advice}"


def check_choice(name: str, context: EndpointSource) -> None:
    """Raise UsageError in a program that would stay with another cluster. A warning would not stop its next command."""
    origins = _overriding_origins(name, context)
    if _is_program() and _lead_elsewhere(origins, context):
        raise UsageError(
            f"cannot switch to context {printable(name)} under lock, elect or kv watch",
            f"later commands still go to the cluster of {_assignment(origins[0].variable)}",
            _use_option(name, context),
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


def _lead_elsewhere(origins: list[Origin], context: EndpointSource) -> bool:
    return bool(origins) and not _names_cluster(origins[0], context)


def _overriding_paths(context: EndpointSource, *, is_elsewhere: bool) -> list[str]:
    """Return the variables that replace the context's credentials or token, or that are in use for another cluster."""
    found = []
    for variable, saved in ("RAFTCTL_CREDENTIALS", context.credentials), ("RAFTCTL_TOKEN_FILE", context.token_file):
        given = os.environ.get(variable, "")
        overrides = _real_path(given) != _real_path(saved) if saved else is_elsewhere
        if given and overrides:
            found.append(variable)
    return found


def _real_path(path: str) -> str:
    return os.path.realpath(expand_home(path))


def _names_cluster(origin: Origin, context: EndpointSource) -> bool:
    """Return whether an origin is known to name the context's cluster. A broken origin names none."""
    try:
        source = origin.read()
    except CommandError:
        return False
    return is_same_cluster(source._replace(cluster_id=source.cluster_id or pinned_id(source.endpoints)), context)


def _is_program() -> bool:
    return any(variable in os.environ for variable in _OF_PROGRAMS)


def _use_option(name: str, context: EndpointSource) -> str:
    advice = f"give each command --context {quote(name)}"
    if os.environ.get("RAFTCTL_CREDENTIALS") and not context.credentials:
        return f"{advice}, and an empty RAFTCTL_CREDENTIALS"
    return advice


def _assignment(variable: str) -> str:
    return f"{variable}={quote(os.environ[variable])}"
