"""The steps of `cluster add`. All checks come before the first change, and the command can continue after each step."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from raftctl.cluster.view import Member, View
from raftctl.local.atomic_write import check_target, locked
from raftctl.local.cluster_edit import text_with_node, write_text
from raftctl.local.cluster_files import answering_for, is_taken, listening_address
from raftctl.local.contexts import check_member_address
from raftctl.local.growth import file_word
from raftctl.local.newcomer import check_never_had_data, check_no_other_directory, copy_error, find_newcomer, free_name
from raftctl.local.processes import loading_s, lock_held, raftnode_command, start_node, wait_for_answers
from raftctl.members.advance import Advance
from raftctl.members.catch_up import change_when_caught_up, check_newcomer, existing, progress_text
from raftctl.members.change import say_if_access_differs, wait_everywhere
from raftctl.members.kinds import final_kind
from raftctl.members.local_cluster import LocalCluster
from raftctl.members.operations import change_of
from raftctl.output.progress import reported
from raftctl.output.text import with_article
from raftctl.pki.local_cluster import give_certificate, needs_certificate, needs_tls_off, turn_off
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import EXIT_UNKNOWN, CommandError, ConflictError, RefusedError
from raftnode.cli_common.interrupts import Interrupted, tell_if_interrupted
from raftnode.config import data_files
from raftnode.config.settings import NodeSettings
from raftnode.provisioning.format import check_writable
from raftnode.provisioning.join import JoinRequest, join
from raftnode.wire.client import ChangeMembers, MemberAction, MemberOperation, MembersChanged, NodeStatus

STEPS: Final = {
    "certificate": "issue its certificate",
    "join": "join the cluster",
    "file": "update the cluster file",
    "start": "start it",
    "promote": "make it a voter",
}
"""The steps in their order, by their names in JSON."""


def steps_text(steps: Sequence[str]) -> str:
    return ", ".join(STEPS[step] for step in steps)


class LocalAddition:
    """The addition of one node. The constructor checks it, changes nothing, and raises CommandError."""

    def __init__(self, local: LocalCluster, name: str | None, asked: str) -> None:
        self.local, self._asked = local, asked
        self._first_view = view = local.look()
        file, roster = local.file, local.roster()
        found = find_newcomer(file, name or free_name(file, roster), roster)
        node = found.node
        self.is_member = found.is_member
        self.node = replace(node, kind=final_kind(node.name, node.kind, asked) if self.is_member else asked)
        """The node with the kind that it is to have. Its id is a placeholder until it `is_member`."""
        self.again = local.advice.command(replace(node, kind=asked))
        self._check_no_copy()
        if self.is_member:
            check_no_other_directory(file, found, local.used_directories(), self.again)
        if not found.has_data:
            if view is None:
                raise local.no_leader()
            if self.is_member:
                check_never_had_data(node, view, local.nodes, self.again)
            self._check_can_join(view)

        is_stopped = not lock_held(node.data_path)
        self._needs_tls_off = is_stopped and needs_tls_off(file, Path(node.data_path))
        needs = {
            "certificate": is_stopped and needs_certificate(file, node, is_new=not found.has_data),
            "join": not found.has_data,
            # Without a leader, the kind may be out of date. A new table is still better than none.
            "file": (view is not None or file.node(node.name) is None) and self._new_text() is not None,
            "start": is_stopped,
            "promote": asked == "voter" and (node.kind == "learner" or not self.is_member),
        }
        self.steps = [step for step in STEPS if needs[step]]
        self.done: list[str] = []
        if needs["file"]:
            check_target(str(file.path), replace=True)
        self.effect = None if view is None else self._evaluate()
        """The leader's evaluation; None if the members would not change, or there is no leader."""

    # The checks.

    def _check_no_copy(self) -> None:
        """Raise ConflictError if this node, or another one of the file, runs on another directory."""
        local = self.local
        others = [replace(n, address=listening_address(n)) for n in local.file.nodes if n.name != self.node.name]
        stopped = [node for node in (self.node, *others) if not lock_held(node.data_path)]
        for node in answering_for(stopped, local.patience, local.ctx.trust):
            # Another command may have started it on this directory since the first look.
            if not lock_held(node.data_path):
                raise copy_error(node, "another directory")

    def _check_can_join(self, view: View) -> None:
        file, node = self.local.file, self.node
        table = file.node(node.name)
        if table is not None and table.kind not in ("voter", self._asked) and not self.is_member:
            raise ConflictError(
                f"{file.path} has kind = {table.kind!r} for {node.name}",
                f"without --{table.kind}, the command makes it {with_article(self._asked)}",
                "delete that line, or run: " + self.local.advice.command(table),
            )
        check_member_address(node.address)
        if existing(view, node.name, node.address) is None:
            check_newcomer(view, node.name, node.address, self.local.ctx.trust)
        if is_taken(node.address):
            advice = f"stop that program, or give {node.name} another address in {file.path}"
            if self.is_member:
                advice = advise("stop that program, or first remove the member", "member remove", node.name)
            why = "another program listens there"
            raise ConflictError(f"{node.name} cannot listen at {node.address}", why, advice, code="E_ADDRESS_IN_USE")
        check_writable(Path(node.data_path))
        NodeSettings.load(Path(node.data_path, data_files.SETTINGS))

    def _evaluate(self) -> MembersChanged | None:
        """Let the leader check the whole change and the caller's rights, as if the node had caught up."""
        node = self.node
        if not self.is_member:
            operation = MemberOperation(MemberAction(f"add_{node.kind}"), name=node.name, address=node.address)
        elif "promote" in self.steps:
            operation = MemberOperation(MemberAction.PROMOTE, node_id=node.id)
        else:
            return None
        return self.local.cluster.call_leader(ChangeMembers(0, [operation], dry_run=True, force=True, wait_ms=1))

    def _new_text(self) -> str | None:
        return text_with_node(self.local.file, self.local.id, self.node)

    # The steps.

    @contextmanager
    def explained(self) -> Iterator[None]:
        """Add what was done to an error of the block. Repeating the command without the name would add another node."""
        name = self.node.name
        try:
            with tell_if_interrupted(lambda: ("interrupted", f"{name} may be partly added", "continue: " + self.again)):
                yield
        except CommandError as error:
            if self.done:
                done = f"done for {name}: {steps_text(self.done)}; a repeated command must name it: " + self.again
                error.details = (*error.details, done)
                if not isinstance(error, Interrupted):
                    error.exit_code = EXIT_UNKNOWN
            raise

    def admit(self) -> None:
        """Take the steps up to the cluster file. The caller has locked that file since before the checks."""
        if "certificate" in self.steps:
            give_certificate(self.local.ctx, self.local.file, self.node)
            self.done.append("certificate")
        if "join" in self.steps:
            self._join()
        if "file" in self.steps or "join" in self.steps:
            self._write()

    def _join(self) -> None:
        local, node = self.local, self.node
        assert node.data_dir is not None, "a newcomer has one"
        assert self._first_view is not None, "only a leader admits a node"
        endpoints = tuple(member.address for member in self._first_view.members if member.up)
        is_observer, seconds = node.kind == "observer", local.patience.remaining()
        request = JoinRequest(
            endpoints, node.name, node.address, node.data_dir, is_observer, seconds, cluster_id=local.id
        )
        try:
            with reported(f"adding {node.name}"):
                joined = join(request)
        except CommandError as error:
            # Its advice is for the options of `raftnode join`.
            error.next_step = advise("see the cluster's state", "status") + "; continue: " + self.again
            raise
        self.node, self.is_member = replace(node, id=joined.node_id), True
        self.done.append("join")

    def _write(self) -> None:
        if (text := self._new_text()) is not None:
            write_text(self.local.file, text)
            if "file" not in self.done:
                self.done.append("file")
        self.local.read_file()

    def finish(self) -> None:
        """Start the node, and give it its vote. Without a leader, a member that needs no vote only gets a warning."""
        local = self.local
        self._start()
        view = local.look()
        if view is None:
            error = local.no_leader()
            if "promote" in self.steps:
                error.why = f"{self.node.name} runs, but is still a learner: " + error.why
                raise error
            local.ctx.output.warn(local.ctx.render(f"warning: no leader: {error.why}; " + error.next_step))
            return
        member = self._member_in(view)
        self.node = replace(self.node, kind=final_kind(member.name, member.kind, self._asked))
        if self._first_view is None:
            with locked(str(local.file.path)):
                local.read_file()
                self._write()
        if self.node.kind != member.kind:
            promotion = partial(change_of, local.ctx, local.cluster, action=MemberAction.PROMOTE)
            change_when_caught_up(promotion, view, member, self.again, added=False, data_dir=self.node.data_dir)
            self.done.append("promote")
        say_if_access_differs(local.ctx, self._wait_everywhere())

    def _start(self) -> None:
        local, node = self.local, replace(self.node, address=listening_address(self.node))
        children = []
        if not lock_held(node.data_path):
            if self._needs_tls_off:
                turn_off(Path(node.data_path))
            children.append(
                start_node(node.name, node.data_path, raftnode_command("run", "--data-dir", node.data_path))
            )
        local.patience.allow(local.ctx.timeout + loading_s([node]))
        try:
            with reported(f"waiting for {node.name} to start") as progress:
                wait_for_answers([node], local.id, children, local.patience, local.ctx.trust, progress)
        finally:
            if any(child.poll() is None for child in children):
                self.done.append("start")

    def _member_in(self, view: View) -> Member:
        name = self.node.name
        for member in view.members:
            if member.id == self.node.id:
                return member
        stop = advise("stop it", "cluster down", file_word(self.local.file), "--node", name)
        why = "the leader does not list it"
        raise RefusedError(f"{name} was removed from the cluster", why, stop, code="E_MEMBER_REMOVED")

    def _wait_everywhere(self) -> View:
        """Wait until every member lists the node with its kind, and the node answers the leader.

        A learner must also have caught up, because `member promote` would refuse it before.
        """
        node, advance = self.node, Advance(self.local.patience)

        def knows(status: NodeStatus) -> bool:
            return any((member.id, member.kind) == (node.id, node.kind) for member in status.members)

        def missing(view: View) -> str:
            member = self._member_in(view)
            advance.observe(view, member)
            if member.kind == "learner" and not member.promotable:
                return progress_text(view, member)
            return "" if member.up else f"{member.name} is {member.condition}"

        return wait_everywhere(self.local.ctx, self.local.cluster, knows, f"the addition of {node.name}", missing)
