"""Builds the commands that save the data after a lost majority, and form a new cluster from it with the same TLS."""

import math
import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.local.contexts import config_path, load_contexts
from raftctl.offline.revocations import tls_mode_of
from raftctl.recovery.dated_id import LONG, dated_id
from raftnode.cli_common.errors import CommandError
from raftnode.cli_common.text import quote, quote_path
from raftnode.client.variables import CREDENTIALS
from raftnode.config import data_files
from raftnode.config.access_file import ACCESS_FILE
from raftnode.config.cluster_file import ClusterNode, render
from raftnode.config.paths import exists
from raftnode.wire.address import is_loopback, parse_address
lazy from raftctl.recovery.survivors import DAMAGED, Survivor, voters_of

PKI: Final = "PKI"
"""Stands in a command for the directory of the authority, if it is not known."""


class Protection(NamedTuple):
    """The TLS settings and files of the old nodes, so that the new nodes admit the same clients."""

    mode: str
    """The tls.mode of the old nodes; "" if a new node has the same mode by default."""
    directories: Mapping[str, str]
    """The remaining data directories, by node name. Their settings and certificates are still used."""
    pki: str
    """The authority's directory, or PKI."""

    def commands(self, name: str, target: str) -> list[str]:
        """Return the commands that give the new data directory `target` of a node its settings and TLS files."""
        own, tls = self.directories.get(name, ""), quote(f"{target}/{data_files.TLS}")
        files = [
            quote_path(Path(own, n)) for n in (data_files.SETTINGS, data_files.TLS) if own and exists(Path(own, n))
        ]
        found = []
        if files:
            found.append(f"cp -Rp {' '.join(files)} {quote(target)}/")
        elif self.mode:
            # With this setting, a node without its certificate does not start. Without the setting, it might
            # admit everybody.
            text = f'\\n[tls]\\nmode = "{self.mode}"\\n'
            found.append(f"printf {quote(text)} >> {quote(f'{target}/{data_files.SETTINGS}')}")
        # Prefer the authority's file, because a copy may lack the last revocations.
        lists = [Path(self.pki, ACCESS_FILE)]
        if not (own and exists(Path(own, data_files.TLS))):
            if self.mode in ("", "off"):
                return found
            # The node is lost, or has run with --credentials.
            found.append(f"cp -Rp {quote_path(Path(self.pki, name))} {tls}")
            lists += [Path(path, data_files.TLS, ACCESS_FILE) for path in self.directories.values()]
        if access := next((path for path in lists if _may_exist(path)), None):
            found.append(f"cp -p {quote_path(access)} {tls}/")
        return found


def read_protection(survivors: Sequence[Survivor], addresses: Iterable[str]) -> Protection:
    """Return how the nodes of these data directories use TLS; `addresses` are those of the new nodes."""
    modes = [tls_mode_of(survivor.data_dir) for survivor in survivors]
    mode = next((mode for mode in modes if mode != "off"), "off")
    if mode == "off" and all(is_loopback(parse_address(address)[0]) for address in addresses if address):
        mode = ""
    return Protection(mode, {s.node: s.data_dir for s in reversed(survivors) if s.node}, _find_authority(survivors))


def _may_exist(path: Path) -> bool:
    """Return whether a file exists, or is hidden from this user. The rescue must not leave out the revocations."""
    try:
        return exists(path)
    except PermissionError:
        return True


def _find_authority(survivors: Sequence[Survivor]) -> str:
    """Return the authority's directory: beside the cluster file, or beside the credentials in use; else PKI."""
    beside = [parent / "pki" for s in survivors for parent in list(Path(os.path.abspath(s.data_dir)).parents)[:2]]
    used = [os.environ.get(CREDENTIALS, "")]
    # A broken contexts file must not prevent the other commands.
    with suppress(CommandError):
        saved = load_contexts(config_path()).saved.values()
        used += [context.credentials for context in saved if context.cluster_id == survivors[0].cluster_id]
    found = [*beside, *(Path(os.path.abspath(directory)).parent for directory in used if directory)]
    return next((str(directory) for directory in found if os.path.exists(directory / "ca.key")), PKI)


SKIP_INDEXES: Final = 1_000_000
"""More entries than the lost nodes can have had after the best directory's last one: clients may know them."""

SKIP_TOKENS: Final = 2**40
"""The same for a cluster that may have had locks: a token that is given twice defeats fencing."""

NO_ADDRESS: Final = "HOST:PORT"
"""Stands in the new cluster file for an address that is not known."""

HOST: Final = "HOST"
"""Stands in a command for a machine that is not known."""


class RescueStep(NamedTuple):
    """Commands to paste, and what they are for."""

    purpose: str
    commands: tuple[str, ...]


class OldNodes(NamedTuple):
    """Where the old cluster's nodes are, as seen from the machine on which the directories were compared."""

    hosts: Mapping[str, str]
    """The machine of each voter, by the voter's name; "": this machine, HOST: not known."""
    processes: Sequence[int]
    """The processes that run here on one of the directories. They occupy the addresses of the new nodes."""
    ports: Mapping[str, Sequence[int]]
    """The ports of other old nodes, by machine. Their processes are not known, as their directories here are copies."""


def rescue_steps(
    best: Survivor, folder: str, now: float, places: OldNodes, survivors: Sequence[Survivor]
) -> list[RescueStep]:
    """Return the steps from `best` to a new cluster with the old names and addresses.

    `folder` is a new directory for the snapshot, the cluster file and the data. `now` dates the new cluster's id.
    `survivors` are all remaining directories, from which the new nodes get their TLS settings.

    Everything is made on this machine, which has the directories. Then each machine gets the files of its nodes.
    """
    snapshot, cluster_file = f"{folder}/rescue.snap", f"{folder}/cluster.toml"
    save = f"raftctl snapshot save {quote(snapshot)} --data-dir {quote(best.data_dir)}"
    if best.state == DAMAGED:
        save += " --accept-damage"
    for other in survivors:
        # The node with the longest log may have missed a revocation. A damaged directory may name no cluster.
        if other is not best and other.revoked.revocations:
            save += f" --revocations-from {quote(other.data_dir)}"
    nodes = [
        ClusterNode(v.id, v.name, v.address or NO_ADDRESS, Path(data_files.LOCAL_DATA, v.name))
        for v in voters_of(best.members)
        if v.id in best.members.voters
    ]
    text = render(best.cluster_name or "recovered", dated_id(now), nodes)
    is_here = not any(places.hosts.values())
    skip = SKIP_TOKENS if any(survivor.level > 1 for survivor in survivors) else SKIP_INDEXES
    # A wrong clock, or indexes that an earlier restore skipped, can put the old log ahead of the clock.
    is_ahead = max(survivor.last_index for survivor in survivors) + SKIP_INDEXES > LONG.index_at(now)
    gap = f"--skip-indexes {skip} " if is_ahead else ""
    make = "Create its data directories." if is_here else "Create its data directories, all of them here."
    if is_ahead:
        make += " The old log is ahead of this clock. If these directories were recovered before, skip more."
    return [
        RescueStep(
            "Save the best directory. Do not restart the survivors before this has succeeded.",
            (f"mkdir {quote(folder)}", save),
        ),
        *_stop(places, snapshot),
        RescueStep(
            "Describe the new cluster. Change the addresses of nodes that get another machine"
            + ("." if is_here else ", here and in what follows."),
            (f"cat > {quote(cluster_file)} <<'END'\n{text}END",),
        ),
        # These files come first, so that the restore joins their revocations, and checks the certificates.
        *_protect(read_protection(survivors, [n.address for n in nodes if n.address != NO_ADDRESS]), folder, nodes),
        RescueStep(
            make,
            tuple(
                f"raftctl snapshot restore {quote(snapshot)} -f {quote(cluster_file)} {gap}--name {quote(n.name)}"
                for n in nodes
            ),
        ),
        *_outwait_locks(survivors),
        *_start(places, folder, [n.name for n in nodes]),
    ]


def _outwait_locks(survivors: Sequence[Survivor]) -> list[RescueStep]:
    """Return the step that waits for the holders of locks, which the saved data may lack."""
    seconds = math.ceil(max(survivor.longest_ttl_ms for survivor in survivors) / 1000)
    if not seconds:
        return []
    purpose = (
        f"According to these directories, the longest lock TTL is {seconds} s. After the last node of the old cluster "
        "has stopped, wait that long before you start the new cluster: until then, a holder may still be running."
    )
    return [RescueStep(purpose, (f"sleep {seconds}",))]


def _stop(places: OldNodes, snapshot: str) -> list[RescueStep]:
    """Return the step that stops the old nodes, which occupy the addresses until they have ended."""
    # Verify the snapshot before anything is stopped, because the old nodes may have the only other copy.
    commands = [f"raftctl snapshot verify {quote(snapshot)}"]
    if places.processes:
        # A container may keep ended processes as zombies.
        files = " ".join(f"/proc/{process}/status" for process in places.processes)
        ended = f"while grep -qs '^State:.[^Z]' {files}; do sleep 1; done"
        commands += [f"kill {' '.join(map(str, places.processes))}", ended]
    for host, ports in places.ports.items():
        sockets = " ".join(f"{port}/tcp" for port in ports)
        # The loop would also end if fuser is missing.
        stop = f"while fuser -k -TERM {sockets} >/dev/null 2>&1; do sleep 1; done"
        commands.append(_at(host, f"hash fuser && {stop}"))
    if len(commands) == 1:
        return []
    purpose = "Stop the old cluster permanently."
    if places.ports:
        purpose += (
            " This stops every program that listens on these ports. Disable the nodes' units too, if they have any."
        )
    # `sh -e` stops only if the last command of such a list fails.
    return [RescueStep(purpose, (" && ".join(commands) + " || false",))]


def _start(places: OldNodes, folder: str, names: Sequence[str]) -> list[RescueStep]:
    """Return the steps that copy the new directories to each machine, and start the nodes."""
    cluster_file = f"{folder}/cluster.toml"
    up = f"raftctl cluster up -f {quote(cluster_file)}"
    if not any(places.hosts.values()):
        return [RescueStep("Start it.", (up,))]
    by_host: dict[str, list[str]] = {}
    for name in names:
        by_host.setdefault(places.hosts.get(name, ""), []).append(name)
    bring: list[str] = []
    for host in filter(None, by_host):
        target = f"[{host}]" if ":" in host else host
        directories = " ".join(quote(f"{folder}/data/{name}") for name in by_host[host])
        bring += [
            _at(host, f"mkdir {quote(folder)} {quote(f'{folder}/data')}"),
            f"scp -p {quote(cluster_file)} {quote(f'{target}:{folder}/')}",
            f"scp -rp {directories} {quote(f'{target}:{folder}/data/')}",
        ]
    *first, last = [(host, name) for host in by_host for name in by_host[host]]
    purpose = "Copy each node's files to its machine, as the user that runs the node."
    if HOST in by_host:
        purpose += f" Replace {HOST} with the machine."
    start = [_at(host, f"{up} --node {quote(name)} --no-wait") for host, name in first]
    return [
        RescueStep(purpose, tuple(bring)),
        RescueStep(
            "Start the nodes. The last command waits for a leader.",
            (*start, _at(last[0], f"{up} --node {quote(last[1])}")),
        ),
    ]


def _at(host: str, command: str) -> str:
    """Return a command that runs on a machine; "" is this one. It does not read the script from standard input."""
    return f"ssh -n {quote(host)} {quote(command)}" if host else command


def _protect(protection: Protection, folder: str, nodes: Sequence[ClusterNode]) -> list[RescueStep]:
    """Return the step that copies settings and TLS files to the new nodes, if they need any."""
    commands = []
    for node in nodes:
        target = f"{folder}/{node.data_dir}"
        if own := protection.commands(node.name, target):
            commands += [f"mkdir -p -m 700 {quote(target)}", *own]
    purpose = "Install the nodes' settings and certificates."
    if any(f" {PKI}/" in command for command in commands):
        purpose += f" Replace {PKI} with the CA directory."
    return [RescueStep(purpose, tuple(commands))] if commands else []
