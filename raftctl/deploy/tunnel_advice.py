"""Says how other commands can reach the nodes that a deployment has reached only over ssh."""

import shlex
from typing import Final

from raftctl.deploy.records import is_own_context
from raftctl.deploy.site import Site
from raftctl.deploy.steps import ADMIN
from raftctl.local.contexts import config_path, load_contexts
from raftnode.cli_common.advice import advise, advise_shell
from raftnode.client.connections.dialer import LOOPBACK

FIRST_PORT: Final = 17001
"""Away from the ports of a cluster on the operator's own computer."""


def tunnel_advice(site: Site) -> list[str]:
    """Return the notes for the end of a run; none if this computer reaches the members."""
    members = [place.address for place in site.state.members]
    forwards, user = site.machines.forwards, site.machines.user
    hidden = forwards.out_of_reach(members)
    if not hidden or site.state.is_retired:
        return []
    ssh = ["ssh", "-fN", "-o", "ExitOnForwardFailure=yes"]
    endpoints = []
    for port, address in enumerate(members, FIRST_PORT):
        endpoints.append(f"{LOOPBACK}:{port}")
        ssh += ["-L", f"{LOOPBACK}:{port}:{address}"]
    if user:
        ssh += ["-l", user]
    ssh.append(forwards.login_host(hidden[0]))

    name, options = site.file.name, ["-e", ",".join(endpoints)]
    saved = load_contexts(config_path()).saved.get(name)
    if saved is None or not (saved.cluster_id == site.state.cluster_id or is_own_context(saved, site.file)):
        # After a drill, the context with the cluster's name is production's.
        name = "NAME" if saved else name
        options += ["--credentials", str(site.pki.directory / ADMIN)]
    return [
        f"this computer does not reach the nodes at {', '.join(hidden)}, so this run has used ssh",
        advise_shell("for other commands, open a tunnel", shlex.join(ssh)),
        advise("and save its ports", "context set", name, *options),
    ]
