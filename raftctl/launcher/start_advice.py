"""Adds the advice to an error of `cluster up`: what keeps running, and what to do about addresses and credentials."""

from collections.abc import Sequence
from pathlib import Path

from raftctl.launcher.processes import Child, lock_held
from raftctl.launcher.taken_ports import init_command, is_unused
from raftctl.launcher.waiting import HOW_TO_MOVE
from raftctl.local.cluster_files import is_taken, local_credentials
from raftnode.cli_common.advice import Arguments, advise, join, raftctl
from raftnode.cli_common.errors import EXIT_UNKNOWN, CommandError, NotAllowedError
from raftnode.cli_common.text import name_list, quote
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.settings import NodeSettings
from raftnode.provisioning.peer_records import is_without_data
from raftnode.storage.data_dir import IF_REPLACED
from raftnode.wire.address import same_address


def say_what_runs(error: CommandError, running: Sequence[Child], cluster_file: str) -> None:
    """Give an error the exit code 7 if started processes keep running, because the others promise no change."""
    if running:
        error.exit_code = EXIT_UNKNOWN
        names = ", ".join(child.name for child in running)
        error.details = (
            *error.details,
            advise(f"started and running: {names}; to stop", "cluster down -f", cluster_file),
        )


def offer_other_addresses(
    error: CommandError, file: ClusterFile, started: Sequence[ClusterNode], removed: Sequence[str]
) -> None:
    """Say what to do about the nodes that have ended because other programs have their addresses."""
    blocked = [node for node in started if not lock_held(node.data_path) and is_taken(node.address)]
    if not blocked:
        return
    free = f"{IF_REPLACED}; otherwise stop the program that has {name_list(node.address for node in blocked)}"
    if not file.is_on_one_machine or any(map(has_listen, blocked)):
        error.next_step = f"{free}, or {HOW_TO_MOVE}"
        return
    if all(map(is_unused, file.nodes)):
        _offer_new_cluster(error, file, blocked)
        return
    members = [n for n in file.nodes if n.name not in removed and not is_without_data(Path(n.data_path))]
    directories = [word for node in members for word in ("--data-dir", node.data_path)]
    moves = [raftctl("cluster down -f", file.path)]
    for node in blocked:
        (listed,) = file.pick([node.name])
        new = "HOST:PORT" if same_address(listed.address, node.address) else listed.address
        moves.append(raftctl("member update", node.name, "--address", new, *directories))
    error.next_step = (
        f"{free}; or move {name_list(node.name for node in blocked)}, which editing {file.path} alone does not: "
    ) + join("; then: ", moves)


def _offer_new_cluster(error: CommandError, file: ClusterFile, blocked: Sequence[ClusterNode]) -> None:
    """Advise a new cluster in place of an unused one. Its files stay, because its running nodes may get a write."""
    taken = name_list(node.address for node in blocked)
    if error.code == "E_NODE_EXITED":
        # The node's own advice is for a cluster with data.
        error.why, error.details = "its address is already in use", ()
    if any(node not in file.nodes for node in blocked):
        error.details = (f"editing an address in {file.path} does not move its node",)
    steps = [init_command(file)]
    if any(lock_held(node.data_path) for node in file.nodes):
        steps.insert(0, raftctl("cluster down -f", file.path))
    error.next_step = f"stop the program that has {taken}; or create another cluster, because this one is empty: "
    error.next_step += join("; then: ", steps)


def offer_other_credentials(error: NotAllowedError, file: ClusterFile, used: str) -> None:
    """Suggest the credentials beside the cluster file if other credentials were refused."""
    beside = local_credentials(file)
    if beside and used and not Path(used).samefile(beside):
        error.next_step = (
            f"use the credentials next to the cluster file: --credentials {quote(beside)}; or " + error.next_step
        )


def left_running(children: Sequence[Child], cluster_file: str, reach: Arguments) -> tuple[str, str, str]:
    """Return the three parts of the error for an interrupted start."""
    running = ", ".join(child.name for child in children)
    stop = raftctl("cluster down -f", cluster_file)
    return (
        f"interrupted: {f'{running} keep running' if running else 'nothing was started'}",
        "there is no leader yet",
        advise("check them", "status", *reach) + "; stop them: " + stop,
    )


def has_listen(node: ClusterNode) -> bool:
    """Return whether a node's settings say where it listens, which may differ from its address as a member."""
    return NodeSettings.load(Path(node.data_path, data_files.SETTINGS)).listen is not None
