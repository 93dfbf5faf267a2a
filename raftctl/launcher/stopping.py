"""Checks that the nodes and gateways on this machine can be stopped, and waits until they have ended."""

from collections.abc import Sequence

from raftctl.launcher.processes import POLL_S, lock_held, locked_by
from raftnode.cli_common.errors import RefusedError
from raftnode.client.deadline import Deadline
from raftnode.config.cluster_file import ClusterNode


def check_processes_seen(running: Sequence[ClusterNode], otherwise: str) -> None:
    """Raise RefusedError for a running node whose process is not visible from here. `otherwise` ends its advice."""
    hidden = [n for n in running if locked_by(n.data_path) is None and lock_held(n.data_path)]
    if hidden:
        raise RefusedError(
            f"cannot stop {', '.join(n.name for n in hidden)}: the process is not visible from here",
            f"{hidden[0].data_path} is locked, by a process in another container or on another machine",
            f"stop it there; {otherwise}",
            code="E_PROCESS_HIDDEN",
        )


def wait_for_end(nodes: Sequence[ClusterNode], deadline: Deadline) -> list[ClusterNode]:
    """Wait until the nodes have ended, and return those that still run at the deadline."""
    while True:
        left = [n for n in nodes if lock_held(n.data_path)]
        if not left or not deadline.pause(POLL_S):
            return left
