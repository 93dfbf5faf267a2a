"""Stops the nodes and gateways on this machine."""

import signal
from collections.abc import Sequence
from typing import Final

from raftctl.launcher.processes import lock_held, locked_by, send_signal
from raftctl.launcher.waiting import POLL_S
from raftctl.output.output import note
from raftnode.cli_common.errors import RefusedError, UnknownOutcomeError
from raftnode.client.deadline import Deadline
from raftnode.config.cluster_file import ClusterNode

KILL_S: Final = 5.0
"""How long a killed process may take to end."""


def check_processes_seen(running: Sequence[ClusterNode], otherwise: str) -> None:
    """Raise RefusedError for a running node whose process is not visible from here. `otherwise` ends its advice."""
    # A process may take its lock, or end, between two looks.
    hidden = [n for n in running if lock_held(n.data_path) and not locked_by(n.data_path) and lock_held(n.data_path)]
    if hidden:
        raise RefusedError(
            f"cannot stop {', '.join(n.name for n in hidden)}: the process is not visible from here",
            f"{hidden[0].data_path} is locked, by a process in another container or on another machine",
            f"stop it there; {otherwise}",
            code="E_PROCESS_HIDDEN",
        )


def ask_to_stop(nodes: Sequence[ClusterNode]) -> None:
    """Send SIGTERM, upon which a leader hands over. Raises UsageError."""
    for node in nodes:
        send_signal(node.data_path, signal.SIGTERM)
        # A stopped process would not act on it.
        send_signal(node.data_path, signal.SIGCONT)


def stop_nodes(nodes: Sequence[ClusterNode], timeout: float, next_step: str, *, kill: bool = False) -> list[str]:
    """Stop nodes or gateways, and wait until they have ended. With `kill`, kill the rest, and return their names.

    Raises UnknownOutcomeError with `next_step` if any still runs.
    """
    deadline = Deadline(timeout)
    ask_to_stop(nodes)
    left = wait_for_end(nodes, deadline)
    killed = [node.name for node in left]
    if left and kill:
        note(f"killing the nodes that are still running after {timeout:g} s: {', '.join(killed)}")
        for node in left:
            send_signal(node.data_path, signal.SIGKILL)
        left = wait_for_end(left, Deadline(KILL_S))
    if left:
        raise UnknownOutcomeError(
            f"still running after {timeout:g} s: {', '.join(node.name for node in left)}",
            f"SIGTERM was sent to process {', '.join(str(locked_by(node.data_path)) for node in left)}",
            next_step,
            code="E_TIMEOUT",
        )
    return killed


def wait_for_end(nodes: Sequence[ClusterNode], deadline: Deadline) -> list[ClusterNode]:
    """Wait until the nodes have ended, and return those that still run at the deadline."""
    while True:
        left = [n for n in nodes if lock_held(n.data_path)]
        if not left or not deadline.pause(POLL_S):
            return left
