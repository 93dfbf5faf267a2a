"""The environment variables that name a cluster, for raftctl and for `Client.from_environment()`.

Their names and formats are only here, so that both choose the same cluster. An empty variable counts as unset. Every
command of raftctl loads this module, so it imports little.
"""

import os
import shlex
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from raftnode.wire.address import split_endpoints
from raftnode.wire.files import expand_home

ENDPOINTS: Final = "RAFTCTL_ENDPOINTS"
CREDENTIALS: Final = "RAFTCTL_CREDENTIALS"
TOKEN_FILE: Final = "RAFTCTL_TOKEN_FILE"
CONTEXT: Final = "RAFTCTL_CONTEXT"
CONFIG: Final = "RAFTCTL_CONFIG"

PINNED: Final = "RAFTCTL_PINNED"
"""The cluster id of exactly these endpoints, as "ID ENDPOINTS". Other endpoints ignore it."""

MEMBERS: Final = "RAFTCTL_MEMBERS"
"""A command names new members to its program in this variable, as "ID ENDPOINTS". They only extend an origin of the
same cluster, so they never beat the program's choice."""

RESOLVED: Final = "RAFTCTL_RESOLVED"
"""A command passes its cluster to its program in this variable, if it was not given endpoints.

Only the client reads it, because the client reads no contexts and no data directories. ENDPOINTS would not do: in the
program's raftctl commands, it would beat a context that the program chooses.

It has shell words: the contexts file and the value of CONTEXT for which it holds, and the fields of an
`EndpointSource`. Add new words at the end, because the program may have an older client.
"""

CONFIG_NAME: Final = ("raftctl", "config.toml")
"""The path of the contexts file within the user's configuration directory."""


class EndpointSource(NamedTuple):
    """The endpoints and credentials from one place, such as a context."""

    endpoints: tuple[str, ...]
    cluster_id: str = ""
    """The id of the endpoints' cluster; "": the first node that answers decides."""
    credentials: str = ""
    """The directory of the TLS credentials; "" for none."""
    token_file: str = ""


def read_path(variable: str) -> str:
    """Return the path in a variable, with a leading ~ expanded; "" if it is unset."""
    return expand_home(os.environ.get(variable, ""))


def config_path(environment: Mapping[str, str] | None = None) -> str:
    """Return where the contexts file is, whether or not it exists. A relative XDG_CONFIG_HOME is ignored."""
    env = os.environ if environment is None else environment
    if env.get(CONFIG):
        return expand_home(env[CONFIG])
    base = env.get("XDG_CONFIG_HOME", "")
    if not os.path.isabs(base):
        base = os.path.join(env.get("HOME") or os.path.expanduser("~"), ".config")
    return os.path.join(base, *CONFIG_NAME)


def absolute_path(path: str) -> str:
    """Return a path for a program, which may change its directory; "" stays empty."""
    return os.path.abspath(expand_home(path)) if path else ""


def variables_for(source: EndpointSource) -> dict[str, str]:
    """Return the variables that name a cluster. The unused ones are empty, and so replace those of another cluster."""
    return {
        ENDPOINTS: ",".join(source.endpoints),
        CREDENTIALS: absolute_path(source.credentials),
        TOKEN_FILE: absolute_path(source.token_file),
        PINNED: format_cluster(source.cluster_id, source.endpoints) if source.cluster_id else "",
        CONTEXT: "",
    }


def format_cluster(cluster_id: str, endpoints: Sequence[str]) -> str:
    """Return a value for PINNED or MEMBERS."""
    return f"{cluster_id} {','.join(endpoints)}"


def read_cluster(variable: str) -> EndpointSource:
    """Return the id and the endpoints in PINNED or MEMBERS."""
    cluster_id, _, listed = os.environ.get(variable, "").rpartition(" ")
    return EndpointSource(split_endpoints([listed]), cluster_id)


def pinned_id(endpoints: Sequence[str]) -> str:
    """Return the cluster id that the environment has for these endpoints, or ""."""
    pinned = read_cluster(PINNED)
    return pinned.cluster_id if pinned.endpoints == tuple(endpoints) else ""


def format_resolved(context: str, source: EndpointSource) -> str:
    """Return the value of RESOLVED for a program that gets `context` in CONTEXT, and this process's contexts file."""
    paths = absolute_path(source.credentials), absolute_path(source.token_file)
    return shlex.join((absolute_path(config_path()), context, ",".join(source.endpoints), source.cluster_id, *paths))


def read_resolved() -> EndpointSource | None:
    """Return the cluster in RESOLVED; None if it is unset, or holds for another context. Raises ValueError."""
    if not (text := os.environ.get(RESOLVED)):
        return None
    try:
        config, context, listed, cluster_id, credentials, token_file, *_ = shlex.split(text)
    except ValueError:
        raise ValueError(f"{RESOLVED} has a value that raftctl did not write: unset it, and set {ENDPOINTS}") from None
    if config != absolute_path(config_path()) or context != os.environ.get(CONTEXT, ""):
        return None
    return EndpointSource(split_endpoints([listed]), cluster_id, credentials, token_file)
