"""Starts the gateways of `cluster up --gateway`.

Each has the directory gateways/NODE beside the cluster file, with its log, its URL, its offset, and a lock like a
node's.
"""

import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import chain, count
from pathlib import Path
from typing import Final

from raftnode.cli_common.errors import CommandError, UnknownOutcomeError, UsageError
from raftnode.cli_common.text import quote
from raftnode.client.deadline import Deadline
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.wire.gateway import GATEWAY_SUFFIX
lazy from raftctl.launcher.processes import Child, launch, lock_held, locked_by, raftnode_command
lazy from raftctl.launcher.waiting import POLL_S, check_alive
lazy from raftctl.local.atomic_write import whole_file

URL_FILE: Final = "url"
OFFSET_FILE: Final = "offset"
"""How far a gateway's port is above --gateway-port. Unlike a node's place in the file, it stays as nodes leave."""

FIRST_PORT: Final = 2379

_LOCK_AND_RUN: Final = (
    f"import fcntl, os, sys; lock = os.open({data_files.LOCK!r}, os.O_RDWR | os.O_CREAT, 0o600); "
    "fcntl.flock(lock, fcntl.LOCK_EX); os.set_inheritable(lock, True); os.execv(sys.argv[1], sys.argv[1:])"
)
"""A program that locks the working directory, and then becomes the command in its arguments."""


def gateway_of(file: ClusterFile, node: ClusterNode) -> ClusterNode:
    """Return a node's gateway in the form of a node, so that the same functions find and stop it."""
    directory = file.path.absolute().parent / "gateways" / node.name
    return replace(node, name=node.name + GATEWAY_SUFFIX, data_dir=directory)


def gateway_ports(file: ClusterFile, first_port: int) -> dict[str, int]:
    """Return the port of each node's gateway. A new one takes its node's place in the file, or the first free port."""
    directories = {node.name: Path(gateway_of(file, node).data_path) for node in file.nodes}
    # A node that has left the file may still have a running gateway.
    everyone = directories[file.nodes[0].name].parent.glob("*")
    ports = {path.name: port for path in everyone if locked_by(str(path)) and (port := _number_in(path / URL_FILE))}
    for place, node in enumerate(file.nodes):
        offset = _number_in(directories[node.name] / OFFSET_FILE)
        if offset is None and (last := _number_in(directories[node.name] / URL_FILE)):
            offset = last - first_port if last - first_port in _earlier_places(place, node) else None
        if offset is not None and first_port + offset not in ports.values():
            ports.setdefault(node.name, first_port + offset)
    for place, node in enumerate(file.nodes):
        wanted = chain([first_port + place], count(first_port))
        ports.setdefault(node.name, next(port for port in wanted if port not in ports.values()))
    return ports


def first_port_of(file: ClusterFile, node: ClusterNode, port: int | None = None) -> int | None:
    """Return the --gateway-port that gives a node's gateway this port, or its last one; None if it never had one."""
    directory = Path(gateway_of(file, node).data_path)
    if (port := port or _number_in(directory / URL_FILE)) is None:
        return None
    if (offset := _number_in(directory / OFFSET_FILE)) is not None:
        return port - offset
    # The other gateways show how many nodes before this one have left.
    places = {each.name: place for place, each in enumerate(file.nodes)}
    place, found = places.get(node.name, node.id - 1), []
    for other in directory.parent.iterdir():
        offset = _number_in(other / OFFSET_FILE)
        if (last := _number_in(other / URL_FILE)) is not None:
            found.append(last - (places.get(other.name, 0) if offset is None else offset))
    return min([port - place, *(first for first in found if port - first in _earlier_places(place, node))])


def _earlier_places(place: int, node: ClusterNode) -> range:
    """Return the possible offsets of a gateway of 0.12.0, which used its node's place in the file, and kept no record.

    That place can only have fallen since, and was below the node's id.
    """
    return range(place, node.id)


def _number_in(path: Path) -> int | None:
    """Return the number at the end of a gateway's file; None if it is missing or damaged."""
    try:
        return int(path.read_text(encoding="utf-8").rpartition(":")[2])
    except OSError, ValueError:
        return None


def start_gateways(
    file: ClusterFile, nodes: Sequence[ClusterNode], first_port: int, credentials: Mapping[str, str]
) -> list[Child]:
    """Start the gateways of these nodes. Raises CommandError.

    `credentials` has each gateway's directory of certificates by the name of its node. It is empty without TLS.
    """
    if not nodes:
        return []
    ports = gateway_ports(file, first_port)
    uses_tls = bool(credentials)
    children = []
    for node in nodes:
        gateway, listen = gateway_of(file, node), f"{node.address.rpartition(':')[0]}:{ports[node.name]}"
        try:
            os.makedirs(gateway.data_path, exist_ok=True)
        except OSError as error:
            raise UsageError(
                f"cannot make {gateway.data_path}", error.strerror or str(error), "check the path and its permissions"
            ) from error
        with whole_file(os.path.join(gateway.data_path, OFFSET_FILE), replace=True) as write:
            write(b"%d\n" % (ports[node.name] - first_port))
        with whole_file(os.path.join(gateway.data_path, URL_FILE), replace=True) as write:
            write(f"{'https' if uses_tls else 'http'}://{listen}\n".encode())
        tls = ("--credentials", credentials[node.name]) if uses_tls else ()
        command = raftnode_command("gateway", "--node", node.address, "--listen", listen, *tls)
        children.append(launch(gateway.name, gateway.data_path, [sys.executable, "-ISc", _LOCK_AND_RUN, *command]))
    return children


def wait_for_gateways(children: Sequence[Child], deadline: Deadline) -> None:
    """Wait until each started gateway serves or has ended. Raises CommandError unless all serve."""
    waiting = list(children)
    while waiting := [child for child in waiting if _is_starting(child)]:
        if not deadline.pause(POLL_S):
            break
    check_alive(children)
    if waiting:
        raise UnknownOutcomeError(
            f"{', '.join(child.name for child in waiting)} did not serve within {deadline.seconds:.4g} s",
            "the processes still run",
            f"see {quote(waiting[0].log_path)}",
            code="E_TIMEOUT",
        )


def advise_free_port(error: CommandError) -> None:
    """Replace the advice of a gateway whose port is taken, because that names an option of the gateway itself."""
    error.details = error.details[:-1]
    error.next_step = "stop that program"


def _is_starting(gateway: Child) -> bool:
    return gateway.poll() is None and not any("gateway.serving" in line for line in gateway.log_tail())


def has_served_grpc(gateway: ClusterNode) -> bool | None:
    """Return whether a gateway served gRPC at its last start; None if its log does not show that."""
    try:
        with open(Path(gateway.data_path, data_files.LOG), "rb") as log:
            starts = [line for line in log if b" event=gateway.serving " in line]
    except OSError:
        return None
    return b"grpc=true" in starts[-1].split() if starts else None


def url_of(gateway: ClusterNode) -> str:
    """Return the URL with which a gateway was last started."""
    return Path(gateway.data_path, URL_FILE).read_text(encoding="utf-8").strip()


def without_gateway(file: ClusterFile, nodes: Sequence[ClusterNode]) -> list[ClusterNode]:
    """Return the nodes whose gateways do not run."""
    return [node for node in nodes if not lock_held(gateway_of(file, node).data_path)]
