"""Says how other commands can reach the nodes that a deployment has reached only over ssh."""

import hashlib
import shlex
from collections.abc import Iterable
from typing import Final

from raftctl.deploy.certificates import admin_credentials
from raftctl.deploy.facts import place_of
from raftctl.deploy.records import is_own_context
from raftctl.deploy.site import Site
from raftctl.deploy.state import Placement, State
from raftctl.local.admin import ADMIN
from raftctl.local.contexts import config_path, load_contexts
from raftnode.cli_common.advice import Advice, ShellCommand, advise
from raftnode.client.connections.dialer import LOOPBACK
from raftnode.config.cluster_file import ClusterFile

PORTS: Final = range(18000, 32768)
"""Above the tunnels of 0.9.0, which begin at 17001, and below the ports that Linux gives to outgoing connections."""

SSH_OPTIONS: Final = (
    # A shared master would own the port, and would ignore the timeouts below.
    "-oControlPath=none",
    "-oClearAllForwardings=no",
    "-oExitOnForwardFailure=yes",
    # A dead machine must neither hold up the next line nor keep its port.
    "-oConnectTimeout=10",
    "-oServerAliveInterval=15",
)


def tunnel_advice(site: Site, state: State) -> list[str]:
    """Return the notes that lead to the cluster of `state`, or none if this computer reaches its members.

    Each member gets a login on its own machine, so that a dead machine takes only one port away.
    """
    if state.is_retired or not state.cluster_id:
        return []
    listed_hosts = {place_of(node).host for node in site.file.nodes}
    if listed_hosts.isdisjoint(place.host for place in state.members):
        # Until its restore is done, a drill in a copy of the directory has production's members and id.
        return []
    hidden = site.machines.forwards.out_of_reach([place.address for place in state.members])
    if not hidden:
        return []

    notes = [
        f"this computer does not reach the nodes at {', '.join(hidden)}, so this run has used ssh",
        "for other commands, open a tunnel to each member whose machine is on:",
    ]
    endpoints = []
    for place, port in _ports(site.file, state.members).items():
        endpoint = f"{LOOPBACK}:{port}"
        endpoints.append(endpoint)
        notes.append(_ssh_command(endpoint, place, site.machines.user))
    notes.append(_context_advice(site, state.cluster_id, endpoints))
    return notes


def _ports(file: ClusterFile, members: Iterable[Placement]) -> dict[Placement, int]:
    """Return a distinct port for each member. If two hashes collide, the older member keeps its port."""
    ids = {node.name: node.id for node in file.nodes}
    ports: dict[Placement, int] = {}
    for place in sorted(members, key=lambda place: (ids.get(place.name, 0), place)):
        number = int.from_bytes(hashlib.sha256(f"{file.name} {place.address}".encode()).digest())
        while PORTS[number % len(PORTS)] in ports.values():
            number += 1
        ports[place] = PORTS[number % len(PORTS)]
    return ports


def _ssh_command(endpoint: str, place: Placement, user: str) -> Advice:
    words = ["ssh", "-fN", *SSH_OPTIONS, "-L", f"{endpoint}:{place.address}"]
    if user:
        words += ["-l", user]
    if place.host.startswith("-"):
        words.append("--")
    return Advice(ShellCommand(shlex.join([*words, place.host])))


def _context_advice(site: Site, cluster_id: str, endpoints: list[str]) -> Advice:
    """Return the command that saves the ports. It has the id, because another cluster's tunnel may hold a port."""
    name, options = site.file.name, ["-e", ",".join(endpoints), "--cluster-id", cluster_id]
    saved = load_contexts(config_path()).saved.get(name)
    if saved is None or not (saved.cluster_id == cluster_id or is_own_context(saved, site.file)):
        # After a drill, the context with the cluster's name is production's.
        name = "NAME" if saved else name
        options += ["--credentials", admin_credentials(site.pki) or str(site.pki.directory / ADMIN)]
    return advise("and save their ports", "context set", name, *options)
