"""Starts the nodes and gateways of `cluster up`, and waits for a leader."""

from collections.abc import Sequence

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.launcher.certificates import gateway_credentials
from raftctl.launcher.disks import without_failed_disks
from raftctl.launcher.file_advice import FileAdvice
from raftctl.launcher.gateways import advise_free_port, gateway_of, start_gateways, wait_for_gateways, without_gateway
from raftctl.launcher.processes import Child, lock_held, start_node
from raftctl.launcher.removed_nodes import non_members
from raftctl.launcher.roster import find_roster, nodes_beside, unlisted_nodes
from raftctl.launcher.start_advice import left_running, offer_other_addresses, offer_other_credentials, say_what_runs
from raftctl.launcher.startable import check_stopped, on_this_machine, pick, skip_removed, startable
from raftctl.launcher.waiting import loading_s, still_running, wait_for_answers, wait_for_leader, wait_for_start
from raftctl.local.cluster_files import chosen_credentials, cluster_id_here, load_cluster_file
from raftctl.local.credentials import load_credentials
from raftctl.output.progress import ProgressReporter, reported
from raftctl.output.report import Report
from raftnode.cli_common.errors import EXIT_CONFLICT, CommandError, NotAllowedError
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.variables import TOKEN_FILE, read_path


class Startup:
    """Chooses and checks what to start. The constructor and `run()` raise CommandError.

    Args:
        path: The cluster file, as the user has named it.
        names: The nodes of --node.
        credentials: The option.
        needs_credentials: Whether unusable credentials are an error.

    Attributes:
        picked: The nodes of this machine that can use their data directories.
        removed: The names of the picked nodes that are no longer members.
        chosen: The picked nodes that have joined and are not removed.
        stopped: The chosen nodes that do not run.
        without_gateway: The chosen nodes whose gateways are to be started.
        addresses: The address of each node that is not removed, by its name.
    """

    def __init__(
        self,
        ctx: CommandContext,
        path: str,
        names: Sequence[str],
        credentials: str | None,
        *,
        gateway: bool,
        needs_credentials: bool,
    ) -> None:
        self._ctx, self._path = ctx, path
        self.file = file = load_cluster_file(path, warn=ctx.note)
        self.advice = advice = FileAdvice(file, credentials)
        here = on_this_machine(ctx, file, pick(file, names, advice), advice, is_named=bool(names))
        self.picked = without_failed_disks(file, here, advice, ctx.output.warn)
        self._is_whole = not names and len(self.picked) == len(file.nodes)
        chosen = startable(self.picked)
        self._deadline, self._loading = ctx.patience(), ctx.patience()
        self.credentials = credentials or chosen_credentials(file)
        self._trust = _load_trust(self.credentials, needed=needs_credentials) if self.credentials else None
        running_unlisted, beside = unlisted_nodes(file), nodes_beside(file)
        self.roster = find_roster(file, [*running_unlisted, *beside], self._trust)
        self._unlisted = advice.for_unlisted(beside, self.roster)
        for line in self._unlisted:
            ctx.note(line)
        gone = non_members(file, [*chosen, *running_unlisted], self.roster)
        self.removed = skip_removed(ctx, file, chosen, gone, advice)
        self.chosen = [node for node in chosen if node.name not in self.removed]
        self.stopped = [node for node in self.chosen if not lock_held(node.data_path)]
        self.without_gateway = without_gateway(file, self.chosen) if gateway else []
        check_stopped(file, self.stopped, advice, self._deadline, self._trust)
        self.addresses = {n.name: n.address for n in (*file.nodes, *self.chosen) if n.name not in self.removed}
        self._cluster_id = cluster_id_here(file)
        options = ("--credentials", self.credentials) if self.credentials else ()
        self._reach = ("-e", ",".join(self.addresses.values()), *options)
        self._children: list[Child] = []
        self._gateways: list[Child] = []

    @property
    def names(self) -> list[str]:
        """The names of the nodes and gateways to start."""
        gateways = (gateway_of(self.file, node) for node in self.without_gateway)
        return [each.name for each in (*self.stopped, *gateways)]

    def run(self, gateway_port: int, *, wait: bool) -> Report | None:
        """Start them. With `wait`, return the cluster's status."""
        with (
            tell_if_interrupted(lambda: left_running(self._children, self._path, self._reach)),
            reported("waiting for the nodes to start", terminal_only=True) as progress,
        ):
            try:
                for node in self.stopped:
                    self._children.append(start_node(node))
                report = None
                if wait:
                    report = self._wait_for_leader(progress)
                else:
                    wait_for_start(self.stopped, self._cluster_id, self._children, self._deadline, self._trust)
                self._start_gateways(gateway_port)
                if report is not None and any(member["role"] == "leader" for member in report.data["members"]):
                    progress("waiting for the gateways")
                    wait_for_gateways(self._gateways, self._deadline)
            except CommandError as error:
                self._explain(error)
                raise
        return report

    def _wait_for_leader(self, progress: ProgressReporter) -> Report:
        self._loading.allow(loading_s(self.chosen))
        wait_for_answers(self.chosen, self._cluster_id, self._children, self._loading, self._trust, progress)
        self._deadline.allow(self._ctx.timeout)
        progress("waiting for a leader")
        with Cluster(list(self.addresses.values()), self._deadline, self._cluster_id, self._trust) as cluster:
            return wait_for_leader(
                cluster, self._children, self._reach, required=self._is_whole, missing_voters=self._unlisted
            )

    def _start_gateways(self, first_port: int) -> None:
        nodes = self.without_gateway
        certificates = gateway_credentials(self.file, nodes) if self.credentials and nodes else {}
        self._gateways = start_gateways(self.file, nodes, first_port, certificates)
        self._children += self._gateways

    def _explain(self, error: CommandError) -> None:
        running = still_running(self.stopped, self._cluster_id, self._children, self._deadline, self._trust)
        if isinstance(error, NotAllowedError):
            offer_other_credentials(error, self.file, self.credentials)
        elif error.exit_code == EXIT_CONFLICT and any(child.poll() == EXIT_CONFLICT for child in self._gateways):
            advise_free_port(error)
            error.next_step += ", or repeat the command with another --gateway-port"
        elif error.exit_code == EXIT_CONFLICT:
            offer_other_addresses(error, self.file, self.stopped, self.removed)
        say_what_runs(error, running, self._path)


def _load_trust(credentials: str, *, needed: bool) -> TlsConfig | None:
    """Load the credentials. If they are unusable and not `needed`, return None."""
    try:
        return load_credentials(credentials, read_path(TOKEN_FILE))
    except CommandError:
        if needed:
            raise
        return None
