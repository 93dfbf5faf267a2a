"""Finds the variables that beat the current context, so that choosing a context never fails silently."""

import os
from typing import Final

from raftctl.local.contexts import Contexts, EndpointSource, is_same_cluster, share_address
from raftctl.local.target import Origin, variable_origins
from raftnode.cli_common.advice import advise_shell
from raftnode.cli_common.errors import CommandError, UsageError
from raftnode.cli_common.text import printable, quote
from raftnode.client.variables import CREDENTIALS, TOKEN_FILE, pinned_id
from raftnode.wire.files import expand_home

_OF_PROGRAMS: Final = ("RAFT_LOCK_KEY", "RAFT_REVISION")
"""`lock` and `elect` give their program the first variable, and `kv watch` gives it the second."""


def override_warning(contexts: Contexts) -> str:
    """Return the warning that variables override the current context, or "" if none does."""
    name = contexts.current
    variables = _overriding(name, contexts)
    if not variables:
        return ""
    advice = _use_option(name, contexts.saved[name]) if _is_program() else f"to use it: unset {' '.join(variables)}"
    return f"warning: context {printable(name)} is overridden by {_assignments(variables)}; {advice}"


def check_choice(name: str, contexts: Contexts) -> None:
    """Raise UsageError if variables would override this context. A warning would not stop a script's next command."""
    variables = _overriding(name, contexts)
    if not variables:
        return
    what, why = (
        f"cannot switch to context {printable(name)}",
        f"later commands would still use {_assignments(variables)}",
    )
    if _is_program():
        raise UsageError(f"{what} under lock, elect or kv watch", why, _use_option(name, contexts.saved[name]))
    raise UsageError(what, why, advise_shell("repeat the command after this", f"unset {' '.join(variables)}"))


def _overriding(name: str, contexts: Contexts) -> list[str]:
    """Return the variables that must be unset before commands use this context's cluster and credentials."""
    origins = []
    for origin in variable_origins():
        # Another context of the same cluster counts too, because it may have other rights.
        agrees = origin.context == name if origin.context else _names_cluster(origin, name, contexts)
        if agrees:
            break
        origins.append(origin)
    is_elsewhere = bool(origins) and not _names_cluster(origins[0], name, contexts)
    return [origin.variable for origin in origins] + _overriding_paths(contexts.saved[name], is_elsewhere=is_elsewhere)


def _overriding_paths(context: EndpointSource, *, is_elsewhere: bool) -> list[str]:
    """Return the variables that replace the context's credentials or token, or that are in use for another cluster."""
    found = []
    for variable, saved in (CREDENTIALS, context.credentials), (TOKEN_FILE, context.token_file):
        given = os.environ.get(variable, "")
        overrides = _real_path(given) != _real_path(saved) if saved else is_elsewhere
        if given and overrides:
            found.append(variable)
    return found


def _real_path(path: str) -> str:
    return os.path.realpath(expand_home(path))


def _names_cluster(origin: Origin, name: str, contexts: Contexts) -> bool:
    """Return whether an origin is known to name the context's cluster. A broken origin names none."""
    try:
        source = origin.read()
    except CommandError:
        return False
    context = contexts.saved[name]
    source = source._replace(cluster_id=source.cluster_id or pinned_id(source.endpoints))
    if context.cluster_id and not source.cluster_id:
        # An address proves nothing if another cluster has had it too, as local clusters have the default port.
        for other in contexts.saved.values():
            if other.cluster_id not in ("", context.cluster_id) and share_address(other.endpoints, source.endpoints):
                return False
    return is_same_cluster(source, context)


def _is_program() -> bool:
    return any(variable in os.environ for variable in _OF_PROGRAMS)


def _use_option(name: str, context: EndpointSource) -> str:
    advice = f"give each command --context {quote(name)}"
    if os.environ.get(CREDENTIALS) and not context.credentials:
        return f"{advice}, and an empty RAFTCTL_CREDENTIALS"
    return advice


def _assignments(variables: list[str]) -> str:
    return " ".join(f"{variable}={quote(os.environ[variable])}" for variable in variables)
