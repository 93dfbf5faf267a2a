"""Takes the steps of a plan from plan.py. The command may be killed after any of them, and then continues."""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from raftctl.cluster.view import Member, View
from raftctl.launcher.certificates import give_access_file, give_certificate
from raftctl.launcher.cluster import LocalCluster
from raftctl.launcher.disks import Obstacle
from raftctl.launcher.endpoints import Endpoints
from raftctl.launcher.file_advice import file_word
from raftctl.launcher.leaver import Leaver
from raftctl.launcher.plan import Plan, cleanup_steps, text_without
from raftctl.launcher.processes import lock_held, start_node
from raftctl.launcher.settings import write_settings
from raftctl.launcher.stopping import stop_nodes
from raftctl.launcher.waiting import POLL_S
from raftctl.local.atomic_write import locked, rename
from raftctl.local.cluster_edit import text_with_node, write_ids, write_text
from raftctl.local.cluster_files import local_credentials
from raftctl.members.advance import Advance
from raftctl.members.catch_up import change_when_caught_up, progress_text
from raftctl.members.change import MemberChange, say_if_access_differs, wait_everywhere
from raftctl.members.kinds import final_kind
from raftctl.members.operations import change_of, is_removal_wanted, is_swap_wanted, swap_of, swap_question
from raftctl.output.progress import reported
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import EXIT_UNKNOWN, CommandError, ConflictError, RefusedError
from raftnode.cli_common.interrupts import Interrupted, tell_if_interrupted
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.config.cluster_file import ClusterNode
from raftnode.provisioning.join import JoinRequest, join
from raftnode.wire.client import GetStatus, MemberAction, MemberOperation, NodeStatus

EXIT_S: Final = 5.0
"""How long a node may take to notice that its data directory is gone, and to exit."""


class Steps:
    """One run of a plan. The methods raise CommandError."""

    def __init__(self, local: LocalCluster, plan: Plan) -> None:
        self._local, self._ctx, self._plan = local, local.ctx, plan
        self.node = None if plan.newcomer is None else plan.newcomer.node
        """The node that joins. Its id is a placeholder until it is a member."""
        self.done: list[str] = []
        self.contexts: list[str] = []
        """The names of the contexts that were updated."""
        self.advice: list[str] = []
        """The commands that lead the other contexts and the shell to the members."""

    def confirm(self, *, yes: bool) -> None:
        """Ask as `member remove` or `member replace` does, and let the leader check the whole change."""
        plan, change = self._plan, self._plan.change
        if change is None:
            return
        assert plan.view is not None, "only a leader changes the members"
        if plan.outgoing is None or yes:
            change.evaluate()
            return
        assert plan.revocation is not None, "a node leaves"
        if self.node is None:
            is_removal_wanted(change, plan.view, plan.outgoing, plan.revocation, yes=False, dry_run=False)
        else:
            question = swap_question(plan.view, plan.outgoing, self.node.name)
            is_swap_wanted(change, question, plan.again, yes=False, dry_run=False, revocation=plan.revocation)
        self._local.restart_timeout()

    @contextmanager
    def explained(self) -> Iterator[None]:
        """Add what was done to an error of the block. Repeating `cluster add` without a name would add another node."""
        plan, name = self._plan, self._plan.name
        left = f"{name} may be partly {'removed' if self.node is None else 'added'}"
        try:
            with tell_if_interrupted(lambda: ("interrupted", left, "continue: " + plan.again)):
                yield
        except CommandError as error:
            if self.done:
                how = "continue" if self.node is None else "a repeated command must name it"
                error.details = (*error.details, f"done for {name}: {plan.text_of(self.done)}; {how}: " + plan.again)
                if not isinstance(error, Interrupted):
                    error.exit_code = EXIT_UNKNOWN
            raise

    def begin(self) -> None:
        """Take the steps up to the cluster file. The caller has locked that file since before the plan."""
        local, steps = self._local, self._plan.steps
        if "id" in steps:
            write_ids(local.file, local.id, {})
            self.done.append("id")
        if self.node is None:
            return
        if "certificate" in steps:
            give_certificate(self._ctx, local.file, self.node, self._plan.revoked, is_new="join" in steps)
            self.done.append("certificate")
        if "settings" in steps:
            # Before the join, after which `cluster up` may start the node.
            write_settings(Path(self.node.data_path), self._plan.settings.text)
            self.done.append("settings")
        if "join" in steps:
            self.node = self._join(self.node)
        if "file" in steps or "join" in steps:
            self._write(self.node)

    def change_members(self) -> View | None:
        """Start the new node, and change the votes. Return the leader's view; None if there is no leader.

        If a node leaves, the caller keeps the lock. Otherwise two replacements of one node could both give a vote.
        """
        return self._remove() if self.node is None else self._bring_in(self.node)

    def finish(self, view: View) -> None:
        """Let this machine follow the members. The caller has no lock, because the contexts may be beside the file."""
        self.follow([member.address for member in view.members], dry_run=False)
        if self._plan.leaver is None:
            say_if_access_differs(self._ctx, view)
            return
        with locked(str(self._local.file.path)):
            self._clean_up(self._plan.leaver)

    def follow(self, members: Sequence[str], *, dry_run: bool) -> None:
        """Give the contexts the members' addresses. A failure only warns, because the members have changed."""
        local, leaver = self._local, self._plan.leaver
        nodes = [*local.file.nodes, *([leaver.node] if leaver and leaver.node.address else [])]
        endpoints = Endpoints(local.id, list(dict.fromkeys(filter(None, members))), [node.address for node in nodes])
        try:
            self.contexts = endpoints.update_contexts(dry_run=dry_run)
            self.advice = endpoints.advice(self._lasting_credentials())
        except CommandError as error:
            what = f"warning: the contexts were not updated: {error.what}: {error.why}; after a repair, repeat: "
            self._ctx.output.warn(what + self._plan.again)

    def _lasting_credentials(self) -> str:
        """Return the command's credentials, or those of the file if it revokes its own."""
        file, revocation = self._local.file, self._plan.revocation
        if revocation is None or not revocation.revokes_caller:
            return self._ctx.target.credentials
        return local_credentials(replace(file, nodes=tuple(n for n in file.nodes if n.name != revocation.name)))

    # The node that joins.

    def _join(self, node: ClusterNode) -> ClusterNode:
        local, view = self._local, self._plan.view
        assert node.data_dir is not None, "a newcomer has one"
        assert view is not None, "only a leader admits a node"
        endpoints = tuple(member.address for member in view.members if member.up)
        is_observer, seconds = node.kind == "observer", local.patience.remaining()
        request = JoinRequest(
            endpoints, node.name, node.address, node.data_dir, is_observer, seconds, cluster_id=local.id
        )
        try:
            with reported(f"adding {node.name}"):
                joined = join(request)
        except CommandError as error:
            # Its advice is for the options of `raftnode join`.
            error.next_step = advise("see the cluster's state", "status") + "; continue: " + self._plan.again
            raise
        self.done.append("join")
        return replace(node, id=joined.node_id)

    def _write(self, node: ClusterNode) -> None:
        local = self._local
        if (text := text_with_node(local.file, local.id, node)) is not None:
            write_text(local.file, text)
            if "file" not in self.done:
                self.done.append("file")
        local.read_file()

    def _bring_in(self, node: ClusterNode) -> View | None:
        """Start the node, and give it its vote. Without a leader, a member that needs no vote only gets a warning."""
        local, plan = self._local, self._plan
        try:
            self._start(node)
        except Interrupted:
            raise
        except CommandError:
            # Another command may have removed the node, and stopped it.
            if (view := local.look()) is not None:
                self._member_in(view, node)
            raise
        view = local.look()
        if view is None:
            error = local.no_leader()
            if "promote" in plan.steps:
                error.why = f"{node.name} runs, but is still a learner: " + error.why
            if "promote" in plan.steps or plan.leaver is not None:
                raise error
            self._ctx.output.warn(self._ctx.render(f"warning: no leader: {error.why}; " + error.next_step))
            return None
        member = self._member_in(view, node)
        kind = final_kind(member.name, member.kind, plan.asked, local.advice.remove(member.name))
        self.node = node = replace(node, kind=kind)
        if plan.view is None:
            with locked(str(local.file.path)):
                local.read_file()
                self._write(node)
        if (old := plan.outgoing) is not None and all(each.id != old.id for each in view.members):
            raise ConflictError(
                f"{old.name} is no longer a member, and {node.name} has not replaced it",
                "another command has removed it, and may have given its vote to another node",
                f"if {node.name} is still to vote: "
                + local.advice.add(node)
                + "; clean up: "
                + local.advice.remove(old.name),
            )
        if node.kind != member.kind:
            change_when_caught_up(self._promotion, view, member, plan.again, added=False, data_dir=node.data_dir)
            self.done.append("promote")
        elif plan.outgoing is not None:
            self._promotion(member).make(view)
        if plan.outgoing is not None:
            self.done.append("remove")
        return self._wait_everywhere(node)

    def _promotion(self, member: Member) -> MemberChange:
        """Return the change that gives a member its vote. In a replacement, it also removes the other."""
        cluster, old = self._local.cluster, self._plan.outgoing
        if old is None:
            return change_of(self._ctx, cluster, member, MemberAction.PROMOTE)
        return swap_of(self._ctx, cluster, old.name, old, member.name, MemberOperation(MemberAction.PROMOTE, member.id))

    def _start(self, node: ClusterNode) -> None:
        local = self._local
        children = []
        if not lock_held(node.data_path):
            give_access_file(local.file, node)
            children.append(start_node(node))
        try:
            local.wait_for_answers([node], children)
        finally:
            if any(child.poll() is None for child in children):
                self.done.append("start")

    def _member_in(self, view: View, node: ClusterNode) -> Member:
        for member in view.members:
            if member.id == node.id:
                return member
        why, clean_up = "the leader does not list it", "clean up: " + self._local.advice.remove(node.name)
        raise RefusedError(f"{node.name} was removed from the cluster", why, clean_up, code="E_MEMBER_REMOVED")

    def _wait_everywhere(self, node: ClusterNode) -> View:
        """Wait until every member lists the node with its kind and not the leaver, and the node answers the leader.

        A learner must also have caught up, because `member promote` would refuse it before.
        """
        advance, old = Advance(self._local.patience), self._plan.outgoing

        def knows(status: NodeStatus) -> bool:
            kinds = {member.id: member.kind for member in status.members}
            return kinds.get(node.id) == node.kind and (old is None or old.id not in kinds)

        def missing(view: View) -> str:
            member = self._member_in(view, node)
            advance.observe(view, member)
            if member.kind == "learner" and not member.promotable:
                return progress_text(view, member)
            return "" if member.up else f"{member.name} is {member.condition}"

        return wait_everywhere(self._ctx, self._local.cluster, knows, f"the addition of {node.name}", missing)

    # The node that leaves.

    def _remove(self) -> View:
        change, view = self._plan.change, self._plan.view
        assert view is not None, "only a leader shows that a node has left"
        if change is None:
            return view
        change.make(view)
        self.done.append("remove")
        return change.wait_everywhere()

    def _clean_up(self, leaver: Leaver) -> None:
        """The table goes last, so that other commands show the node until nothing else is left of it."""
        local, node = self._local, leaver.node
        # Another command may have changed the file and the members while this one had no lock.
        local.read_file()
        view, file = local.with_leader(), local.file
        if any(member.name == node.name for member in view.members):
            why = "another command has added a node with that name"
            raise ConflictError(f"{node.name} is a member again", why, advise("see the members", "member list"))
        if leaver.running(file):
            self._stop(leaver)
            self.done.append("stop")
        self._wait_until_silent(node)
        # Only now, because a node that waited without data would have kept its certificates.
        steps, revocation = cleanup_steps(local, view, leaver)
        if "revoke" in steps:
            revocation.make()
            self.done.append("revoke")
        elif steps or self.done:
            revocation.warn()
        if "rename" in steps:
            self._rename(leaver)
        else:
            self.warn_if_directory_stays()
        if "table" in steps:
            write_text(file, text_without(local, view, node.name))
            self.done.append("table")
            local.read_file()

    def _rename(self, leaver: Leaver) -> None:
        path = leaver.node.data_path
        try:
            rename(path, leaver.new_place(self._local.file))
        except Interrupted:
            raise
        except CommandError as error:
            if not os.path.lexists(path):
                raise
            self._warn_of(leaver, Obstacle(error.why, f"move {path} away"))
        else:
            self.done.append("rename")

    def warn_if_directory_stays(self) -> None:
        """Warn if it is known in advance that the leaver's directory cannot be renamed."""
        leaver = self._plan.leaver
        if leaver is not None and (obstacle := leaver.obstacle(self._local.file)):
            self._warn_of(leaver, obstacle)

    def _warn_of(self, leaver: Leaver, obstacle: Obstacle) -> None:
        node = leaver.node
        what = f"warning: {node.data_path} is not renamed: {obstacle.why}; before a new node can use that path, "
        self._ctx.output.warn(what + obstacle.way_out)

    def _stop(self, leaver: Leaver) -> None:
        file = self._local.file
        kill = advise("wait, or kill it", "cluster down", file_word(file), "--node", leaver.node.name, "--kill")
        stop_nodes(leaver.running(file), self._ctx.timeout, kill)

    def _wait_until_silent(self, node: ClusterNode) -> None:
        """Warn if the node keeps answering. A node whose directory was deleted has no lock, and exits soon."""
        deadline = Deadline(EXIT_S)
        while node.address:
            answer = ask_all([node.address], GetStatus(0), Deadline(1.0), trust=self._ctx.trust).answers.get(
                node.address
            )
            if answer is None or (answer.status.cluster_id, answer.status.node_id) != (self._local.id, node.id):
                return
            if not deadline.pause(POLL_S):
                what = f"{node.name} still answers at {node.address}, but its process is not visible from here"
                self._ctx.output.warn(f"warning: {what}; stop it")
                return
