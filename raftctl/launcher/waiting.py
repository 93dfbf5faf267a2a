"""Waits until the started nodes answer and one of them leads, and reports a node that has ended."""

import os
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from raftctl.cluster.connection import Cluster, command_error
from raftctl.cluster.fetch import ROUND_S
from raftctl.cluster.health import count_up, view_of
from raftctl.cluster.status_report import status_report
from raftctl.cluster.view import REJECTED
from raftctl.launcher.processes import Child, lock_held, locked_by
from raftctl.output.output import note
from raftctl.output.progress import ProgressReporter
from raftctl.output.report import Report
from raftnode.cli_common.advice import Arguments, advise, join
from raftnode.cli_common.errors import (
    EXIT_INTERNAL,
    EXIT_OK,
    EXIT_STATUS,
    ConflictError,
    InternalError,
    NotAllowedError,
    UnknownOutcomeError,
    Unreachable,
)
from raftnode.cli_common.text import quote
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.errors import ConnectionDenied, denied_error
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterNode
from raftnode.storage.data_dir import IF_REPLACED
from raftnode.wire.client import GetStatus, NodeStatus

POLL_S: Final = 0.05
HOW_TO_MOVE: Final = "see MOVE A NODE TO ANOTHER ADDRESS in raft-operations(7)"

SETTLE_S: Final = 3.0
"""How long a node may take to end if another program listens at its address. That program may answer us first."""

LOADED_BYTES_PER_S: Final = 2 * 1024 * 1024
"""Even a slow and busy machine loads data at this rate."""
LOADING_S_MAX: Final = 900.0


def loading_s(nodes: Sequence[ClusterNode]) -> float:
    """Return a generous time for these nodes to load their data. A node reports no progress until it has done so."""
    size = 0
    for node in nodes:
        for directory, _, names in os.walk(node.data_path):
            for name in names:
                # A running node may have removed the file since.
                with suppress(FileNotFoundError):
                    size += os.lstat(os.path.join(directory, name)).st_size
    return min(size / LOADED_BYTES_PER_S, LOADING_S_MAX)


def wait_for_answers(
    nodes: Sequence[ClusterNode],
    cluster_id: str,
    children: Sequence[Child],
    deadline: Deadline,
    trust: TlsConfig | None,
    report: ProgressReporter | None = None,
) -> None:
    """Wait until every node answers at its address. Raises CommandError if one ended, or another node answers there."""
    settled = Deadline(SETTLE_S if children else 0.0)
    while True:
        if is_launching := _is_launching(children):
            settled = Deadline(SETTLE_S)
        check_alive(children)
        found = ask_all([n.address for n in nodes], GetStatus(0), deadline.capped(1.0), trust=trust)
        for failure in found.failures.values():
            if isinstance(failure, ConnectionDenied) and settled.passed and not is_launching:
                raise command_error(denied_error(failure))
        answering = {address: a.status for address, a in found.answers.items()}
        for node in nodes:
            if node.address in answering:
                check_identity(node, cluster_id, answering[node.address])
        if len(answering) == len(nodes):
            return
        silent = [n for n in nodes if n.address not in answering]
        if report is not None:
            report(f"waiting for {', '.join(n.name for n in silent)} to load the data and answer")
        if not deadline.pause(POLL_S):
            raise _no_answer(silent, children, deadline)


def _no_answer(silent: Sequence[ClusterNode], children: Sequence[Child], deadline: Deadline) -> UnknownOutcomeError:
    """Return the error for nodes that have not answered. A node that was already running may have ended since."""
    started = {child.name for child in children if child.poll() is None}
    ended = [n for n in silent if n.name not in started and not lock_held(n.data_path)]
    why, then = "the processes still run", "keep waiting"
    if ended:
        why, then = f"{', '.join(n.name for n in ended)} started, but then exited", "restart the stopped nodes"
    return UnknownOutcomeError(
        f"{', '.join(f'{n.name} at {n.address}' for n in silent)} did not answer within {deadline.seconds:.4g} s",
        why,
        f"see {quote(os.path.join((ended or silent)[0].data_path, data_files.LOG))}; repeat the command to {then}",
        code="E_TIMEOUT",
    )


def wait_for_start(
    nodes: Sequence[ClusterNode],
    cluster_id: str,
    children: Sequence[Child],
    deadline: Deadline,
    trust: TlsConfig | None,
) -> None:
    """Wait until every node answers, or after SETTLE_S has locked its data directory: it may have a long log to read.

    Raises CommandError if a node ended, or another node answers at its address.
    """
    try:
        wait_for_answers(nodes, cluster_id, children, deadline.capped(SETTLE_S), trust)
    except NotAllowedError, UnknownOutcomeError:
        # A node may refuse this command's credentials. On a busy machine, it may still be loading.
        _wait_for_launch(children, deadline)
        check_alive(children)


def _wait_for_launch(children: Sequence[Child], deadline: Deadline) -> None:
    while _is_launching(children):
        if not deadline.pause(POLL_S):
            break


def _is_launching(children: Sequence[Child]) -> bool:
    """Return whether a child has not locked its directory yet. If many start at once, that takes seconds."""
    # `lock_held()` would take the lock for a moment, and a node exits if it finds it taken.
    return any(c.poll() is None and not locked_by(os.path.dirname(c.log_path)) for c in children)


def check_identity(node: ClusterNode, cluster_id: str, status: NodeStatus) -> None:
    """Raise ConflictError if another node, or a node of another cluster, answers at the node's address."""
    if not _is_node(node, cluster_id, status):
        raise ConflictError(
            f"{node.address} is not {node.name}",
            f"node {status.node_id} of cluster {status.cluster_name} ({status.cluster_id}) listens there",
            f"{IF_REPLACED}; otherwise stop it, or {HOW_TO_MOVE}",
            code="E_ADDRESS_TAKEN",
        )


def _is_node(node: ClusterNode, cluster_id: str, status: NodeStatus) -> bool:
    # A node that was removed and has joined again has a new id, but its old name.
    return status.node_name == node.name and cluster_id in ("", status.cluster_id)


def still_running(
    nodes: Sequence[ClusterNode],
    cluster_id: str,
    children: Sequence[Child],
    deadline: Deadline,
    trust: TlsConfig | None,
) -> list[Child]:
    """Return the children that keep running after a failure. Waits until each started node has ended or answers."""
    _wait_for_launch(children, deadline)
    settled = Deadline(SETTLE_S)
    while True:
        running = {child.name for child in children if child.poll() is None}
        awaited = [node for node in nodes if node.name in running]
        found = ask_all([n.address for n in awaited], GetStatus(0), deadline.capped(1.0), trust=trust)
        is_settled = all(
            _is_node(n, cluster_id, found.answers[n.address].status)
            if n.address in found.answers
            else settled.passed and isinstance(found.failures.get(n.address), ConnectionDenied)
            for n in awaited
        )
        if is_settled or not deadline.pause(POLL_S):
            return [child for child in children if child.poll() is None]


def wait_for_leader(
    cluster: Cluster, children: Sequence[Child], reach: Arguments, *, required: bool, missing_voters: Sequence[str] = ()
) -> Report:
    """Wait for a leader, and return the status report. Unless `required`, also return if there is no quorum.

    `reach` has the options that other commands need to ask these nodes. Raises UnknownOutcomeError at the deadline. The
    nodes then keep running, and may still elect a leader. `missing_voters` is the advice if too few are up for that.
    """
    wait: str = advise("wait for a leader", "wait --leader", *reach)
    start = join("; ", [*missing_voters, advise("see how to start the other voters", "doctor", *reach)])
    known, next_step = "", wait
    while True:
        check_alive(children)
        try:
            statuses, asked = cluster.statuses(ROUND_S)
        except Unreachable:
            # The nodes answered before, so they were stopped since, or the timeout cut this round short.
            if not cluster.deadline.passed:
                known, next_step = "", start
            _pause(cluster.deadline, known or "no node answers", next_step)
            continue
        view = view_of(statuses, asked)
        report = status_report(view, asked.reasons)
        members = {m.id for m in view.members if m.state != REJECTED}
        if view.leader is not None and all(
            s.leader_id == view.leader.node_id for s in statuses if s.node_id in members
        ):
            for refused in (s for s in statuses if s.node_id not in members):
                note(
                    advise(
                        f"{refused.node_name} is running, but the others refuse it; see what to do", "doctor", *reach
                    )
                )
            return report
        if not required and view.voters_up < view.quorum:
            note(f"no leader can be elected: {count_up(view.voters_up)}, {view.quorum} are needed")
            return report
        # If the timeout has cut this round short, voters that are up may not have answered.
        if not known or not cluster.deadline.passed:
            known = join("; ", view.reasons) or "the members do not agree on a leader yet"
            next_step = start if view.voters_up < view.quorum else wait
        _pause(cluster.deadline, known, next_step)


def _pause(deadline: Deadline, known: str, next_step: str) -> None:
    if not deadline.pause(POLL_S):
        raise UnknownOutcomeError(
            f"no leader was found within {deadline.seconds:.4g} s",
            "last known: " + known,
            next_step,
            code="E_TIMEOUT",
        )


def check_alive(children: Sequence[Child]) -> None:
    """Raise CommandError if a started node has ended, with the reason from its log.

    It is fine if it ended because the same node was already running.
    """
    for child in children:
        code = child.poll()
        if code is not None and not lock_held(os.path.dirname(child.log_path)):
            first, *more = child.log_tail() or ["it logged nothing"]
            error = InternalError(
                f"{child.name} exited with code {code} during startup",
                first,
                f"its log: {quote(child.log_path)}",
                code="E_NODE_EXITED",
            )
            error.details = more
            # Exit codes have the same meaning in both programs. A node that was ended by a signal has none of them.
            error.exit_code = code if code in EXIT_STATUS and code != EXIT_OK else EXIT_INTERNAL
            raise error
