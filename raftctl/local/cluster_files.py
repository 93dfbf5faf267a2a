"""The cluster file that a command line names, and its nodes' addresses, credentials and data on this machine."""

import errno
import os
import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from raftctl.local.contexts import EndpointSource
from raftctl.output.output import note
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, ConditionFalse, UsageError
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.variables import CREDENTIALS, read_path
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.paths import exists
from raftnode.config.settings import NodeSettings, SettingsError
from raftnode.config.tls_path import tls_dir_of
from raftnode.wire.address import parse_address, parse_member_address, same_address
from raftnode.wire.client import GetStatus
from raftnode.wire.files import expand_home
lazy from raftctl.local.admin import admin_in
lazy from raftctl.local.credentials import load_credentials
lazy from raftnode.client.connections.tls import TlsConfig
lazy from raftnode.provisioning.format import existing_identity
lazy from raftnode.provisioning.lost_data import PEER_QUERY_TIMEOUT_S, LostData
lazy from raftnode.provisioning.peer_query import Caller, ask_nodes, caller_for
lazy from raftnode.provisioning.peer_records import readable_identity
lazy from raftnode.storage.address_overrides import own_address, read_overrides
lazy from raftnode.storage.data_dir import DataDirError, read_identity
lazy from raftnode.storage.inspect import StorageError

EXAMPLE: Final = advise("see node.toml(5), or create one", "cluster init DIR")
WRONG_DIRECTORY: Final = advise("run this in your cluster's directory, or create one", "cluster init DIR")


def load_cluster_file(path: str, *, data_dirs: bool = True, warn: Callable[..., None] | None = None) -> ClusterFile:
    """Return a cluster file's content; `data_dirs`: every node must have one. Raises UsageError.

    `warn` is for commands that do not form a cluster: flaws are then passed to it, and are not errors.
    """
    try:
        return ClusterFile.load(Path(path), data_dirs=data_dirs, tolerate=None if warn is None else _printing(warn))
    except SettingsError as error:
        lacks_default = path == "cluster.toml" and not os.path.exists(path)
        raise UsageError(error.what, error.why, WRONG_DIRECTORY if lacks_default else EXAMPLE) from error


def _printing(warn: Callable[..., None]) -> Callable[[SettingsError], None]:
    return lambda flaw: warn(f"warning: {flaw}", "  " + flaw.next_step)


def load_compared_file(path: str, *, warn: Callable[..., None] | None = None) -> ClusterFile:
    """Return a cluster file that will be compared with the cluster.

    Raises ConditionFalse if it is damaged, as for a bundle or a data directory; UsageError if there is no file. For
    `warn`, see `load_cluster_file()`.
    """
    try:
        return load_cluster_file(path, data_dirs=False, warn=warn)
    except UsageError as error:
        if not os.path.isfile(path) or not os.access(path, os.R_OK):
            raise
        raise ConditionFalse(error.what, error.why, error.next_step, code="E_DAMAGED") from error


def chosen_credentials(file: ClusterFile) -> str:
    """Return the credentials for a cluster file's nodes on this machine; "" if there are none, or without TLS.

    RAFTCTL_CREDENTIALS comes before the credentials beside the file, which may be from another authority.
    """
    given = os.environ.get(CREDENTIALS)
    return expand_home(given) if given and tls_data_dirs(file) else local_credentials(file)


def local_credentials(file: ClusterFile) -> str:
    """Return local credentials for a cluster file's nodes that this user may read; "" if there are none or no TLS.

    These are the administrator's, else a node's own, which have the same rights.
    """
    with_tls = tls_data_dirs(file)
    if not with_tls:
        return ""
    own = (str(path) for path in map(tls_dir_of, with_tls) if os.access(path / "node.key", os.R_OK))
    return admin_in(file.path.parent / "pki", with_tls) or next(own, "")


def tls_data_dirs(file: ClusterFile) -> list[Path]:
    """Return the data directories whose nodes speak TLS.

    If a directory or its settings cannot be read, the other nodes decide. Without any, this raises that error.
    """
    readable, found, problem = [], [], None
    for directory in (node.data_dir for node in file.nodes if node.data_dir is not None):
        try:
            if exists(tls_dir_of(directory)) and not is_tls_off(directory):
                found.append(directory)
            readable.append(directory)
        except (PermissionError, SettingsError) as error:
            problem = problem or error
    if problem is not None and not any(map(readable_identity, readable)):
        raise problem
    return found


def is_tls_off(data_dir: Path) -> bool:
    """Return whether a node's settings turn TLS off."""
    return NodeSettings.load(data_dir / data_files.SETTINGS).tls_mode == "off"


def nodes_here(file: ClusterFile, nodes: Sequence[ClusterNode]) -> tuple[ClusterNode, ...]:
    """Return the nodes that are on this machine. Raises CommandError if a data directory is unreadable.

    If the nodes are on several machines, the identities in the data directories decide, because all directories may
    have the same path.
    """
    if file.is_on_one_machine:
        return tuple(nodes)
    owners = {path: existing_identity(Path(path)) for path in {node.data_path for node in nodes}}
    return tuple(n for n in nodes if (owner := owners[n.data_path]) is not None and owner.node_name == n.name)


def made_for_other_machines(file: ClusterFile) -> tuple[ClusterNode, ...]:
    """Return the nodes whose data directories here are copies, such as those that the plan of `recover` leaves.

    The address alone does not show a copy: behind NAT, a machine does not have the address of its node. So the
    directories here must also be those of several hosts.
    """
    if file.is_on_one_machine:
        return ()
    with_data = [n for n in file.nodes if holder_of(n.data_path) == (file.name, n.name)]
    if len({parse_address(n.address)[0] for n in with_data}) < 2:
        return ()
    return tuple(n for n in with_data if not is_of_this_machine(listening_address(n)))


def answering_for(nodes: Sequence[ClusterNode], deadline: Deadline, trust: TlsConfig | None) -> list[ClusterNode]:
    """Return the nodes at whose addresses a process answers with the identity that their data directories here have."""
    answers = ask_all(
        [n.address for n in nodes], GetStatus(0), deadline.capped(PEER_QUERY_TIMEOUT_S), trust=trust
    ).answers
    found = {address: (a.status.cluster_id, a.status.node_id) for address, a in answers.items()}
    owners = ((n, existing_identity(Path(n.data_path))) for n in nodes if n.address in found)
    return [n for n, owner in owners if owner is not None and (owner.cluster_id, owner.node_id) == found[n.address]]


def listening_address(node: ClusterNode) -> str:
    """Return the address at which a node on this machine listens. Its data directory decides, not the cluster file."""
    assert node.data_dir is not None, "a node that is started has a data directory"
    try:
        identity = existing_identity(node.data_dir)
        own = node.address if identity is None else own_address(identity, read_overrides(node.data_path))
        listen = NodeSettings.load(node.data_dir / data_files.SETTINGS).listen
    except CommandError, DataDirError:
        # The node will not start, and will report the reason itself.
        return node.address
    if listen is None:
        return node.address if same_address(own, node.address) else own
    try:
        parse_member_address(listen)
    except ValueError:
        # The node listens at all addresses of this machine.
        port = parse_address(listen)[1]
        return node.address if port == parse_address(node.address)[1] else f"127.0.0.1:{port}"
    return listen


def source_of_node(data_dir: str) -> EndpointSource:
    """Return the address, cluster and credentials of the node in a local data directory. Raises CommandError."""
    path = Path(data_dir)
    identity = existing_identity(path)
    if identity is None:
        raise UsageError(f"{data_dir} is not a data directory", "it has no identity", "name a node with -e")
    address = listening_address(ClusterNode(identity.node_id, identity.node_name, identity.address, path))
    has_tls = exists(tls_dir_of(path)) and not is_tls_off(path)
    return EndpointSource((address,), identity.cluster_id, str(tls_dir_of(path)) if has_tls else "")


def is_of_this_machine(address: str) -> bool:
    """Return whether a program could listen at this address. Names are not looked up, and count as local."""
    host, _ = parse_address(address)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        socket.inet_pton(family, host)
        with socket.socket(family, socket.SOCK_DGRAM) as sock:
            sock.bind((host, 0))
    except OSError as error:
        return error.errno != errno.EADDRNOTAVAIL
    return True


def is_taken(address: str) -> bool:
    """Return whether a program on this machine listens at this address, or at any address of its name."""
    try:
        found = socket.getaddrinfo(*parse_address(address), type=socket.SOCK_STREAM)
    except OSError:
        return False
    for family, _, _, _, target in found:
        try:
            socket.create_server(target, family=family).close()
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                return True
    return False


def is_surely_here(address: str) -> bool:
    """Return whether this machine has the address. Names are not looked up; only the machine's own name counts."""
    host, _ = parse_address(address)
    is_name = not host.replace(".", "").isdigit() and ":" not in host
    return host in ("localhost", socket.gethostname()) if is_name else is_of_this_machine(address)


def data_dir_of(file: ClusterFile, node: ClusterNode) -> Path | None:
    """Return the data directory of `node` on its machine, which may be this one; None: the file does not show it."""
    is_here = node.data_dir is not None and is_surely_here(node.address)
    return Path(node.data_path) if is_here else file.data_dir_there(node)


def cluster_id_here(file: ClusterFile) -> str:
    """Return the id of the file's cluster: the given one, or that of a node's directory here; "": it is unknown."""
    found = ((node, readable_identity(node.data_dir)) for node in file.nodes if node.data_dir is not None)
    own = (i.cluster_id for node, i in found if i and (i.cluster_name, i.node_name) == (file.name, node.name))
    return file.given_id or next(own, "")


NO_HOLDER: Final = ("", "")
"""Stands for the holder of a directory that is not a data directory."""


def holder_of(data_dir: str) -> tuple[str, str] | None:
    """Return the names of the cluster and the node of a data directory on this machine.

    NO_HOLDER: it is not a data directory. None: permission was denied.
    """
    if os.path.isdir(data_dir) and not os.access(data_dir, os.R_OK | os.X_OK):
        return None
    try:
        identity = read_identity(data_dir)
    except DataDirError, StorageError:
        return NO_HOLDER
    return identity.cluster_name, identity.node_name


def find_lost_data(cluster: ClusterFile, node: ClusterNode) -> LostData:
    """Return what is left of the cluster of `node`, whose data directory is the one in the cluster file."""
    assert node.data_dir is not None, "the cluster file was read with its data directories"
    return ask_nodes(cluster, node, node.data_dir, caller_here(cluster, node.data_dir), own_address=True).lost


def caller_here(file: ClusterFile, path: Path) -> Caller:
    """Return the credentials of the node whose data directory is `path`, and then those of this user.

    Unusable credentials of the user only cause a warning, because the nodes may not need them.
    """
    caller = caller_for(file, path)
    given = read_path(CREDENTIALS)
    for directory in filter(None, (given, local_credentials(file))):
        try:
            caller.trusts.append(load_credentials(directory))
        except CommandError as error:
            note(f"warning: the credentials cannot be used: {error.why}")
    return caller


def usable_credentials(file: ClusterFile) -> TlsConfig | None:
    """Return the first credentials for a cluster file's nodes that can be used; None if there are none.

    Unusable credentials only cause a warning, because the data directories on this machine can be read without them.
    """
    problem = ""
    for directory in filter(None, (chosen_credentials(file), local_credentials(file))):
        try:
            return load_credentials(directory)
        except CommandError as error:
            problem = problem or error.why
    if problem:
        note(f"warning: nodes with TLS are skipped, because the credentials cannot be used: {problem}")
    return None
