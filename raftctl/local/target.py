"""Decides a command's target: its endpoints, its cluster id and its credentials.

`find_target()` implements CHOOSING A CLUSTER in raftctl(1). An origin, such as a flag or a context, supplies any of
these values. Each value has its own order of origins, and the first origin that has the value counts.
`raftnode.client.environment` follows the same order for the variables alone.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from typing import Final, NamedTuple

from raftctl.local.contexts import (
    EndpointSource,
    config_path,
    current_context,
    find_context,
    is_same_cluster,
    load_contexts,
    parse_endpoints,
    share_address,
)
from raftctl.local.node import local_data_dir
from raftnode.cli_common.errors import CommandError, UsageError
from raftnode.client.variables import (
    CONTEXT,
    CREDENTIALS,
    ENDPOINTS,
    MEMBERS,
    PINNED,
    TOKEN_FILE,
    pinned_id,
    read_cluster,
)
from raftnode.wire.files import expand_home
lazy from raftctl.local.cluster_files import source_of_node

DEFAULT_ENDPOINT: Final = "127.0.0.1:7001"


class Flags(NamedTuple):
    """The options that choose a cluster. None means that an option is not given."""

    endpoint: Sequence[str] = ()
    context: str | None = None
    cluster_id: str | None = None
    credentials: str | None = None

    def check(self) -> None:
        """Raise UsageError for an empty value that would let the command reach any other cluster."""
        why = "a shell variable may be unset"
        if self.context == "" and not self.endpoint:
            raise UsageError("--context is empty", why, "give the name of a context")
        if self.cluster_id == "":
            raise UsageError("--cluster-id is empty", why, "give the cluster's id")


class NamedFile(NamedTuple):
    """A command's cluster file, with its addresses, its id and the credentials beside it."""

    path: str
    source: EndpointSource


class Origin(NamedTuple):
    """A place that supplies values. `read` returns them, or raises CommandError if the place is broken."""

    name: str
    read: Callable[[], EndpointSource]
    context: str = ""
    """The name of the saved context; "" for other places."""
    data_dir: str = ""
    """The data directory of the local node; "" for other places."""
    file: str = ""
    """The path of the cluster file; "" for other places."""
    variable: str = ""
    """The variable that has the endpoints, the context's name or the id; "" for other places."""
    is_list: bool = False
    """Whether the user listed the endpoints, in --endpoint or RAFTCTL_ENDPOINTS."""


DEFAULT: Final = Origin("default", lambda: EndpointSource((DEFAULT_ENDPOINT,)))
ABSENT: Final = Origin("", lambda: EndpointSource(()))


class Target(NamedTuple):
    """The values of `EndpointSource` that a command uses, each with its origin. That of an empty value is ABSENT."""

    endpoints: tuple[str, ...] = ()
    origin: Origin = ABSENT
    cluster_id: str = ""
    id_origin: Origin = ABSENT
    credentials: str = ""
    credentials_origin: Origin = ABSENT
    token_file: str = ""
    token_origin: Origin = ABSENT


def find_target(flags: Flags, file: NamedFile | None = None) -> Target:
    """Return the target of a command with these options and this cluster file. Raises CommandError."""
    flags.check()
    origin = next(endpoint_origins(flags, file))
    endpoints = origin.read().endpoints
    named = origin if flags.context and not flags.endpoint else _named_context(flags)
    fallback = _credentials_fallback(flags, origin)

    ranked = (
        _given("flag --credentials", credentials=flags.credentials or ""),
        named,
        _given(f"environment {CREDENTIALS}", credentials=os.environ.get(CREDENTIALS, "")),
        _given(f"environment {TOKEN_FILE}", token_file=os.environ.get(TOKEN_FILE, "")),
        origin,
        fallback,
    )
    credentials, credentials_origin = _first("credentials", ranked)
    token_file, token_origin = _first("token_file", ranked)

    pinned = _given(f"environment {PINNED}", cluster_id=pinned_id(endpoints))._replace(variable=PINNED)
    with_id = [_given("flag --cluster-id", cluster_id=flags.cluster_id or ""), named, origin, pinned]
    if fallback in (credentials_origin, token_origin):
        # The user has not chosen these credentials, so only their own cluster may get them.
        with_id.append(fallback)
    cluster_id, id_origin = _first("cluster_id", with_id)

    members = read_cluster(MEMBERS)
    if not origin.is_list and is_same_cluster(EndpointSource(endpoints, cluster_id), members):
        endpoints = tuple(dict.fromkeys((*endpoints, *members.endpoints)))
    credentials, token_file = expand_home(credentials), expand_home(token_file)
    return Target(endpoints, origin, cluster_id, id_origin, credentials, credentials_origin, token_file, token_origin)


def endpoint_origins(flags: Flags, file: NamedFile | None = None) -> Iterator[Origin]:
    """Yield every origin of endpoints, in order of precedence.

    An origin is read only when it is needed, so that a broken one affects only commands that depend on it.
    """
    if flags.endpoint:
        yield Origin("flag --endpoint", lambda: EndpointSource(parse_endpoints(flags.endpoint)), is_list=True)
    if flags.context:
        yield _named_context(flags)
    yield from variable_origins()

    path = config_path()
    try:
        name = load_contexts(path).current
    except CommandError:
        # The file is broken, so reading this origin raises the error.
        yield _context(f"contexts file {path}", "")
    else:
        current = _context(f"context {name} of {path}", name)
        if name and (file is None or _shares_cluster(current.read(), file.source)):
            yield current
    if file is not None:
        # The file's id is not pinned: its command compares it with the cluster that answers, and explains a mismatch.
        yield Origin(f"cluster file {file.path}", lambda: file.source._replace(cluster_id=""), file=file.path)
    if data_dir := local_data_dir():
        yield _local_node(data_dir)
    yield DEFAULT


def variable_origins() -> Iterator[Origin]:
    """Yield the origins of endpoints that the environment has, in order of precedence."""
    if listed := os.environ.get(ENDPOINTS):
        yield Origin(
            f"environment {ENDPOINTS}",
            lambda: EndpointSource(parse_endpoints([listed])),
            variable=ENDPOINTS,
            is_list=True,
        )
    if name := os.environ.get(CONTEXT):
        yield _context(f"environment {CONTEXT} {name}", name)._replace(variable=CONTEXT)


def _credentials_fallback(flags: Flags, origin: Origin) -> Origin:
    """Return the current context for --endpoint, or the local node for a cluster file, if it has an endpoint."""
    source = origin.read()
    if flags.endpoint:
        name, current = current_context(source.endpoints)
        return Origin(f"context {name}, which has this endpoint", lambda: current, context=name)
    if origin.file and not source.credentials and (data_dir := local_data_dir()):
        node = _local_node(data_dir)
        try:
            return node if share_address(node.read().endpoints, source.endpoints) else ABSENT
        except CommandError, PermissionError:
            # The file names the cluster, so a broken local node must not stop the command.
            return ABSENT
    return ABSENT


def _first(field: str, origins: Sequence[Origin]) -> tuple[str, Origin]:
    """Return the first value that the origins have for a field of `EndpointSource`, and its origin."""
    for origin in origins:
        if value := getattr(origin.read(), field):
            return value, origin
    return "", ABSENT


def _shares_cluster(context: EndpointSource, file: EndpointSource) -> bool:
    shares_id = bool(file.cluster_id) and file.cluster_id == context.cluster_id
    return shares_id or share_address(context.endpoints, file.endpoints)


def _given(name: str, **values: str) -> Origin:
    return Origin(name, lambda: EndpointSource((), **values))


def _named_context(flags: Flags) -> Origin:
    return _context(f"flag --context {flags.context}", flags.context) if flags.context else ABSENT


def _context(name: str, context: str) -> Origin:
    """Return a saved context. It is read once, so its values fit together even if the file changes."""
    path = config_path()
    return Origin(name, cache(lambda: find_context(load_contexts(path), context, path)), context=context)


def _local_node(data_dir: str) -> Origin:
    return Origin(f"local node in {data_dir}", cache(lambda: source_of_node(data_dir)), data_dir=data_dir)
