"""The running nodes of a cluster file on this machine, as the commands that change them ask them."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Self

from raftctl.cli.context import CommandContext
from raftctl.cluster.fetch import POLL_S, ROUND_S, ask_details, fetch_view, known_directories
from raftctl.cluster.health import count_up
from raftctl.cluster.view import View
from raftctl.launcher.file_advice import FileAdvice, file_word
from raftctl.launcher.processes import Child, locked_by
from raftctl.launcher.roster import Roster, leaders_roster, nodes_beside, own_directories, stored_roster, unlisted_nodes
from raftctl.launcher.waiting import loading_s, wait_for_answers
from raftctl.local.cluster_files import chosen_credentials, cluster_id_here, listening_address, load_cluster_file
from raftctl.local.target import Target
from raftctl.output.progress import reported
from raftnode.cli_common.advice import advise, join
from raftnode.cli_common.errors import CommandError, NoLeaderError, NotFound, Unreachable, UsageError
from raftnode.cli_common.text import name_list
from raftnode.client.dispatch.dispatcher import EXPLAIN_S
from raftnode.client.dispatch.leader_search import settled_leader
from raftnode.client.errors import WrongCluster
from raftnode.client.variables import TOKEN_FILE, read_path
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.storage.data_dir import IF_REPLACED, MOUNT
from raftnode.wire.details import NodeDetails


class LocalCluster:
    """Reads the file, and makes its nodes the command's target. Only nodes with the id of its directories count.

    `credentials` is the option. The certificate of a node that is `leaving` is the last choice, because the command
    revokes it. Raises CommandError.
    """

    def __init__(self, ctx: CommandContext, path: str, credentials: str | None, leaving: str | None = None) -> None:
        self.ctx, self._credentials, self._path = ctx, credentials, path
        self.read_file()
        self.id = cluster_id_here(self.file)
        if not own_directories(self.nodes, self.id):
            raise _no_data(self.file)
        endpoints = tuple(dict.fromkeys(map(listening_address, self.nodes)))
        staying = replace(self.file, nodes=tuple(node for node in self.nodes if node.name != leaving))
        directory = credentials or chosen_credentials(staying) or chosen_credentials(self.file)
        token_file = read_path(TOKEN_FILE)
        ctx.use_target(Target(endpoints, cluster_id=self.id, credentials=directory, token_file=token_file))
        self.cluster = ctx.cluster()
        self.restart_timeout()
        self.view: View | None = None
        """The result of the last `look()`; None if no node answered."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.close()

    def restart_timeout(self) -> None:
        self.cluster.deadline = self.patience = self.ctx.patience()

    def read_file(self) -> None:
        """Read the file and the directories beside it. The caller has reported the file's flaws."""
        self.file = load_cluster_file(self._path, warn=lambda *_: None)
        self._beside = nodes_beside(self.file)
        self.nodes = [*self.file.nodes, *self._beside]
        self.advice = FileAdvice(self.file, self._credentials)

    def look(self) -> View | None:
        """Return the view once a leader can change the members; None if too few voters run, or at the deadline."""
        self.patience.allow(self.ctx.timeout)
        with reported("waiting for a leader"):
            while True:
                self.view = self._fetch_view()
                if self.view is not None and _is_settled(self.view):
                    return self.view
                if not self._may_elect() or not self.patience.pause(POLL_S):
                    return None

    def with_leader(self) -> View:
        """Return the result of `look()`. Raises CommandError if there is no leader."""
        if (view := self.look()) is None:
            raise self.no_leader()
        return view

    def _fetch_view(self) -> View | None:
        try:
            return fetch_view(self.cluster, ROUND_S, at_least=EXPLAIN_S)
        except Unreachable:
            return None
        except UsageError as error:
            if isinstance(error.__cause__, WrongCluster):
                error.what = f"another cluster answers at the addresses of {self.file.path}"
                error.why += f"; the data directories belong to {self.file.name} ({self.id})"
                otherwise = f"{IF_REPLACED}; otherwise stop that cluster, and start this one"
                error.next_step = advise(otherwise, "cluster up", file_word(self.file))
                error.code = "E_WRONG_CLUSTER"
            raise

    def _may_elect(self) -> bool:
        """Return whether enough voters run. One that is loading its data does not answer yet."""
        directories = own_directories(self.nodes, self.id)
        running = {identity.node_id for path, identity in directories.items() if locked_by(path)}
        if self.view is None:
            return bool(running)
        voters = [member for member in self.view.members if member.kind == "voter"]
        return sum(voter.up or voter.id in running for voter in voters) >= self.view.quorum

    def wait_for_answers(self, nodes: Sequence[ClusterNode], children: Sequence[Child]) -> None:
        """Wait until these nodes have loaded their data, and answer. `children` are those that this command started."""
        nodes = [replace(node, address=listening_address(node)) for node in nodes]
        self.patience.allow(self.ctx.timeout + loading_s(nodes))
        with reported(f"waiting for {name_list(node.name for node in nodes)} to start") as progress:
            wait_for_answers(nodes, self.id, children, self.patience, self.ctx.trust, progress)

    def roster(self) -> Roster | None:
        """Return the members according to the last `look()`, or without a leader from the directories."""
        if self.view is not None and self.view.leader is not None and _is_settled(self.view):
            return leaders_roster(self.view.leader)
        return stored_roster(self.nodes, self.id)

    def used_directories(self) -> list[str]:
        """Return the directories of the unlisted nodes that run here, and each member's last reported directory."""
        running = [node.data_path for node in unlisted_nodes(self.file)]
        return [*running, *known_directories(self.details()).values()]

    def details(self) -> dict[int, NodeDetails]:
        """Ask the members that answered the last `look()` for their details, and return these by id."""
        routes = {m.id: m.route for m in self.view.members if m.status is not None} if self.view else {}
        found, *_ = ask_details(self.cluster, routes.values(), self.patience.capped(ROUND_S))
        return {member: found[route].details for member, route in routes.items() if route in found}

    def no_leader(self) -> CommandError:
        """Return the error after a `look()` that has found no leader."""
        file, view = self.file, self.view
        steps = self.advice.for_unlisted(self._beside, self.roster())
        if not all(locked_by(path) for path in own_directories(file.nodes, self.id)):
            steps.append(advise("start the nodes of the file", "cluster up", file_word(file)))
        steps = steps or [advise("see what to do", "doctor")]
        if view is None:
            return Unreachable(f"cluster {file.name} does not run", "none of its nodes answers", join("; ", steps))
        why = f"{count_up(view.voters_up)}, {view.quorum} are needed"
        if view.voters_up >= view.quorum:
            why = join("; ", view.reasons) or "another change of the members is still in progress"
        return NoLeaderError(f"cluster {file.name} has no leader that can change the members", why, join("; ", steps))


def _is_settled(view: View) -> bool:
    """Return whether a leader has a quorum, and its list of members is committed."""
    is_committed = view.leader is not None and settled_leader([view.leader], view.cluster_id) is not None
    return is_committed and view.can_commit and not view.joint


def _no_data(file: ClusterFile) -> NotFound:
    return NotFound(
        f"no data directory of {file.path} belongs to cluster {file.title}",
        "without one, the command cannot tell the cluster's nodes from others at these addresses",
        f"check the file; {MOUNT}; for a cluster on other machines, " + FileAdvice(file).for_other_machines(),
        code="E_NO_DATA_DIR",
    )
