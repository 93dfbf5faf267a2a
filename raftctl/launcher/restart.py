"""Restarts the nodes of a cluster on this machine in turn.

It keeps no journal. A run that is killed leaves at most one more node or gateway stopped, which the next run takes
first.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from raftctl.cluster.view import Member, View
from raftctl.launcher.certificates import gateway_credentials
from raftctl.launcher.cluster import LocalCluster
from raftctl.launcher.file_advice import file_word
from raftctl.launcher.gateways import (
    advise_free_port,
    first_port_of,
    gateway_of,
    start_gateways,
    wait_for_gateways,
    without_gateway,
)
from raftctl.launcher.processes import Child, lock_held, start_node
from raftctl.launcher.removed_nodes import non_members
from raftctl.launcher.restart_checks import (
    check_disks,
    check_gateway_files,
    check_grpc,
    check_node,
    check_quotas,
    check_turn,
    must_pause,
)
from raftctl.launcher.startable import check_stopped, on_this_machine, pick, skip_removed, startable
from raftctl.launcher.stopping import check_processes_seen, stop_nodes
from raftctl.launcher.waiting import check_alive
from raftctl.members.advance import Advance
from raftctl.members.change import wait_everywhere
from raftctl.output.progress import reported
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import EXIT_CONFLICT, EXIT_UNKNOWN, CommandError, RefusedError
from raftnode.cli_common.interrupts import Interrupted, tell_if_interrupted
from raftnode.config.cluster_file import ClusterNode


class Restart:
    """One run of `cluster restart`. The constructor checks all that it can. All methods raise CommandError.

    Attributes:
        nodes: The nodes to restart, in the expected order.
        gateways: The nodes whose gateways are to be restarted afterward.
        is_checked: Whether the order was checked. Without a leader, that waits until the stopped nodes run.
        warnings: What could not be checked in advance. `run()` warns of what it still cannot check at a node's turn.
        done: The nodes and gateways that are back.
    """

    def __init__(self, local: LocalCluster, names: Sequence[str], *, gateway: bool) -> None:
        self._local, self._ctx = local, local.ctx
        self.done: list[str] = []
        self.warnings: list[str] = []
        self._has_changed = False
        file, advice = local.file, local.advice
        chosen = startable(on_this_machine(self._ctx, file, pick(file, names, advice), advice, is_named=bool(names)))
        view = local.look()
        removed = skip_removed(self._ctx, file, chosen, non_members(file, chosen, local.roster()), advice)
        members = [node for node in chosen if node.name not in removed]
        check_disks(members, advice)
        self.nodes = sorted(members, key=self._rank)
        self.gateways = self._choose_gateways() if gateway else []
        self._check_processes()
        self.is_checked = view is not None
        if view is not None:
            self._check_order(view, self.nodes)
        elif not self._stopped():
            raise self._no_leader()

    def _member(self, node: ClusterNode) -> Member | None:
        members = () if self._local.view is None else self._local.view.members
        return next((member for member in members if member.name == node.name), None)

    def _rank(self, node: ClusterNode) -> tuple[bool, bool, bool]:
        """Sort the stopped nodes first, then those that do not work, and the leader last."""
        member = self._member(node)
        is_running = lock_held(node.data_path)
        return is_running, bool(member and member.up), bool(member and member.role == "leader")

    def _stopped(self) -> list[ClusterNode]:
        return [node for node in self.nodes if not lock_held(node.data_path)]

    def _choose_gateways(self) -> list[ClusterNode]:
        """Return the nodes that have ever had a gateway, those whose gateway is stopped first."""
        file = self._local.file
        nodes = [node for node in self.nodes if first_port_of(file, node) is not None]
        stopped = without_gateway(file, nodes)
        return sorted(nodes, key=lambda node: node not in stopped)

    def _check_processes(self) -> None:
        local = self._local
        gateways = [gateway_of(local.file, node) for node in self.gateways]
        check_processes_seen([*self.nodes, *gateways], "choose the other nodes with --node")
        check_stopped(local.file, self._stopped(), local.advice, local.patience, self._ctx.trust)
        for node in self.nodes:
            check_node(node)
        for node in self.gateways:
            if self._ctx.trust is not None:
                check_gateway_files(local.file, node)
            for warning in check_grpc(gateway_of(local.file, node)):
                self._ctx.output.warn(warning)

    def _check_order(self, view: View, nodes: Sequence[ClusterNode]) -> None:
        check_quotas(nodes, view)
        names = [node.name for node in nodes]
        for place, node in enumerate(nodes):
            if lock_held(node.data_path):
                self._local.restart_timeout()
                self.warnings += check_turn(self._local.cluster, view, node.name, names[:place])

    def _no_leader(self) -> CommandError:
        error = self._local.no_leader()
        error.what = f"cluster {self._local.file.name} has no leader, so no node can be restarted safely"
        return error

    @property
    def pauses_writes(self) -> bool:
        """Whether a running voter is to stop, although the quorum needs it."""
        roster = self._local.roster()
        voters = {each.name for each in (roster.members if roster else self._local.file.nodes) if each.kind == "voter"}
        return must_pause(len(voters)) and any(node.name in voters and lock_held(node.data_path) for node in self.nodes)

    def run(self) -> None:
        """Start the stopped nodes, restart the others, and then the gateways."""
        with self._explained():
            stopped = self._stopped()
            waiting = [node for node in self.nodes if node not in stopped]
            # Together, because each of them may be needed for a quorum.
            self._start(stopped)
            if waiting and not self.is_checked:
                self._check_order(self._with_leader(), waiting)
            while waiting:
                view = self._with_leader()
                # The leader may have changed.
                waiting.sort(key=self._rank)
                self._restart(view, waiting.pop(0))
            for node in self.gateways:
                self._restart_gateway(node)

    def _with_leader(self) -> View:
        self._local.restart_timeout()
        if (view := self._local.look()) is None:
            raise self._no_leader()
        return view

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """Add the state to an error of the block. After a change, only the exit code 7 is true."""
        again = self._ctx.command_line()
        try:
            with tell_if_interrupted(lambda: ("interrupted", "a node may be stopped", "continue: " + again)):
                yield
        except CommandError as error:
            if self._has_changed and not isinstance(error, Interrupted):
                error.exit_code = EXIT_UNKNOWN
                error.details = (*error.details, self._state())
                error.next_step += "; then continue: " + again
            raise

    def _state(self) -> str:
        file = self._local.file
        everything = [*self.nodes, *(gateway_of(file, node) for node in self.gateways)]
        stopped = [each.name for each in everything if not lock_held(each.data_path)]
        return f"finished: {', '.join(self.done) or 'nothing'}; not running: {', '.join(stopped) or 'nothing'}"

    def _restart(self, view: View, node: ClusterNode) -> None:
        if lock_held(node.data_path):
            for warning in check_turn(self._local.cluster, view, node.name):
                self._ctx.output.warn(warning)
            # The files may have changed while the earlier nodes restarted.
            check_node(node)
            self._stop(node, node)
        self._start([node])

    def _stop(self, process: ClusterNode, node: ClusterNode) -> None:
        self._has_changed = True
        kill = advise("wait, or kill it", "cluster down", file_word(self._local.file), "--node", node.name, "--kill")
        with reported(f"stopping {process.name}"):
            stop_nodes([process], self._ctx.timeout, kill)

    def _start(self, nodes: Sequence[ClusterNode]) -> None:
        if not nodes:
            return
        self._has_changed = True
        self._local.restart_timeout()
        children = [start_node(node) for node in nodes]
        self._local.wait_for_answers(nodes, children)
        for node in nodes:
            self._wait_until_caught_up(node, children)
            self.done.append(node.name)

    def _wait_until_caught_up(self, node: ClusterNode, children: Sequence[Child]) -> None:
        """Wait until the node has applied all that was committed when it returned, and the leader hears from it."""
        local = self._local
        local.restart_timeout()
        advance, goal = Advance(local.patience), 0

        def missing(view: View) -> str:
            nonlocal goal
            check_alive(children)
            goal = goal or view.commit_index
            member = next((each for each in view.members if each.name == node.name), None)
            if member is None:
                clean_up = "clean up: " + local.advice.remove(node.name)
                raise RefusedError(f"{node.name} was removed", "the leader does not list it", clean_up)
            advance.observe(view, member)
            local.patience.observe("applied", min(member.applied_index or 0, goal))
            if not member.up:
                return f"{node.name} is {member.condition}"
            if (member.applied_index or 0) < goal:
                return f"{node.name} has applied {member.applied_index or 0} of {goal} entries"
            return ""

        wait_everywhere(self._ctx, local.cluster, lambda _: True, f"the restart of {node.name}", missing)

    def _restart_gateway(self, node: ClusterNode) -> None:
        """Its clients must find it at its former port."""
        local, file = self._local, self._local.file
        gateway, first_port = gateway_of(file, node), first_port_of(file, node)
        assert first_port is not None, "it has had a gateway"
        certificates = {} if self._ctx.trust is None else gateway_credentials(file, [node])
        self._stop(gateway, node)
        local.restart_timeout()
        try:
            with reported(f"waiting for {gateway.name} to start"):
                wait_for_gateways(start_gateways(file, [node], first_port, certificates), local.patience)
        except CommandError as error:
            if error.exit_code == EXIT_CONFLICT:
                advise_free_port(error)
            raise
        self.done.append(gateway.name)
