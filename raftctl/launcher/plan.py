"""Plans `cluster add`, `cluster add --replace` and `cluster remove`. All checks come before the first change.

A plan has only the steps that are left, so repeating a command continues it. steps.py takes the steps.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from raftctl.cluster.connection import Cluster
from raftctl.cluster.revocations import survey
from raftctl.cluster.view import Member, View
from raftctl.launcher.certificates import needs_certificate
from raftctl.launcher.cluster import LocalCluster
from raftctl.launcher.disks import is_running
from raftctl.launcher.file_advice import is_local
from raftctl.launcher.leaver import Leaver, find_leaver
from raftctl.launcher.newcomer import (
    Newcomer,
    check_never_had_data,
    check_no_other_directory,
    find_newcomer,
    free_name,
)
from raftctl.launcher.processes import lock_held
from raftctl.launcher.roster import Roster, leaders_roster, nodes_beside, own_directories
from raftctl.launcher.settings import NO_COPY, SettingsCopy, plan_copy, read_members
from raftctl.launcher.startable import check_no_copy
from raftctl.launcher.stopping import check_processes_seen
from raftctl.local.atomic_write import check_target
from raftctl.local.cluster_edit import text_with_node, text_without_node
from raftctl.local.cluster_files import is_taken
from raftctl.local.contexts import check_member_address
from raftctl.members.catch_up import check_newcomer, existing
from raftctl.members.change import MemberChange
from raftctl.members.kinds import final_kind
from raftctl.members.operations import change_of, swap_of
from raftctl.members.replacement import Removals, absence_warning, check_swap, excuse_absence
from raftctl.members.revocation import Revocation
from raftctl.output.text import with_article
from raftctl.pki import pki_beside
from raftnode.cli_common.advice import join
from raftnode.cli_common.errors import ConflictError, NotFound, RefusedError
from raftnode.config.cluster_file import ClusterNode
from raftnode.provisioning.format import check_writable
from raftnode.storage.data_dir import DataDirError, read_boots
from raftnode.wire.client import ChangeMembers, MemberAction, MemberOperation

STEPS: Final = {
    "certificate": "issue its certificate",
    "settings": "copy the members' settings",
    "join": "join the cluster",
    "file": "update the cluster file",
    "start": "start it",
    "promote": "make it a voter",
    "id": "write the cluster's id into the file",
    "remove": "remove {old} from the members",
    "stop": "stop {old}",
    "revoke": "revoke its certificates",
    "rename": "rename its data directory",
    "table": "delete it from the cluster file",
}
"""The steps in their order, by their names in JSON."""


@dataclass(frozen=True)
class Plan:
    """What is left to do for a node that joins, a node that leaves, or both."""

    name: str
    """That of the node that joins, if there is one."""
    steps: Sequence[str]
    again: str
    """The command that continues."""
    view: View | None
    """None: there is no leader."""
    change: MemberChange | None = None
    """The whole change of the members, for the leader to evaluate; None if there is none, or no leader."""
    newcomer: Newcomer | None = None
    """Its node has the kind that it is to have."""
    asked: str = "voter"
    """The kind that the options ask for."""
    settings: SettingsCopy = NO_COPY
    revoked: frozenset[str] = frozenset()
    """The members' list of revocations, if a node without data joins."""
    leaver: Leaver | None = None
    outgoing: Member | None = None
    """The leaver, if it is still a member."""
    revocation: Revocation | None = None
    """That of the leaver, as it is before the first step."""

    def text_of(self, steps: Sequence[str]) -> str:
        return ", ".join(STEPS[step].format(old=self.leaver and self.leaver.node.name) for step in steps)


def plan_addition(local: LocalCluster, name: str | None, asked: str) -> Plan:
    """Plan `cluster add`. Like the other plans, this changes nothing, and raises CommandError."""
    plan = _plan_join(local, local.look(), name, asked)
    assert plan.newcomer is not None, "a node joins"
    if not plan.newcomer.is_member:
        for learner in _unfinished(local, plan.view):
            what = f"warning: this adds another node, although {learner.name} has no vote yet; to continue with that: "
            local.ctx.output.warn(what + local.advice.add(learner))
    return plan


def plan_removal(local: LocalCluster, name: str) -> Plan:
    """Plan `cluster remove`."""
    view = local.with_leader()
    leaver, outgoing = _find_leaver(local, view, name)
    steps, revocation = cleanup_steps(local, view, leaver)
    change = None
    if outgoing is not None:
        change, steps = change_of(local.ctx, local.cluster, outgoing, MemberAction.REMOVE), ["remove", *steps]
    if steps and not local.file.given_id:
        steps.insert(0, "id")
    if "id" in steps or "table" in steps:
        check_target(str(local.file.path), replace=True)
    # The leader itself refuses to remove the last voter.
    if "table" in steps and any(member.kind == "voter" and member.name != name for member in view.members):
        text_without(local, view, name)
    again = local.advice.remove(name, "--yes")
    return Plan(name, steps, again, view, change, leaver=leaver, outgoing=outgoing, revocation=revocation)


def plan_replacement(
    local: LocalCluster, name: str | None, old: str, read_removals: Callable[[Cluster, View, Member], Removals]
) -> Plan:
    """Plan `cluster add --replace`. `read_removals` asks for the members' events."""
    view, advice = local.with_leader(), local.advice
    leaver, outgoing = _find_leaver(local, view, old)
    present = next((member for member in view.members if member.name == name), None)
    if outgoing is not None:
        check_swap(view, outgoing, present, advice.remove, advice.remove, is_joining=outgoing.awaits_vote)
    elif present is not None and present.kind == "voter":
        reasons = excuse_absence(old, present, view.members, read_removals(local.cluster, view, present))
        local.ctx.output.warn(absence_warning(reasons))
    else:
        next_step = f"correct --replace, or leave it out; to clean up after {old}: " + advice.remove(old)
        raise NotFound(f"there is no member {old!r}", "it was removed, and only a voter can be replaced", next_step)
    if name is None and (learners := _unfinished(local, view)):
        raise RefusedError(
            f"{learners[0].name} has joined, but has no vote yet",
            "it may be left from an interrupted command, and this one would add another node",
            f"let it replace {old}: "
            + advice.replace(old, learners[0].name)
            + "; or first remove it: "
            + advice.remove(learners[0].name, "--yes"),
        )

    plan = _plan_join(local, view, name, "voter")
    assert plan.newcomer is not None, "a node joins"
    node, change = plan.newcomer.node, None
    steps, revocation = cleanup_steps(local, view, leaver)
    if outgoing is not None:
        joins = _operation(node, is_member=plan.newcomer.is_member)
        change, steps = swap_of(local.ctx, local.cluster, old, outgoing, node.name, joins), ["remove", *steps]
    if "table" in steps:
        check_target(str(local.file.path), replace=True)
    again = advice.replace(old, node.name)
    plan = replace(plan, steps=[*plan.steps, *steps], again=again, change=change)
    return replace(plan, leaver=leaver, outgoing=outgoing, revocation=revocation)


def _in_order(needs: Mapping[str, bool]) -> list[str]:
    return [step for step in STEPS if needs.get(step)]


# The node that joins.


def _plan_join(local: LocalCluster, view: View | None, name: str | None, asked: str) -> Plan:
    file, roster, advice = local.file, local.roster(), local.advice
    found = find_newcomer(file, name or free_name(file, roster), roster)
    now = found.node
    kind = final_kind(now.name, now.kind, asked, advice.remove(now.name)) if found.is_member else asked
    node, again = replace(now, kind=kind), advice.add(replace(now, kind=asked))
    check_no_copy(local.file, [node], local.patience, local.ctx.trust)
    if found.is_member:
        check_no_other_directory(file, found, local.used_directories(), again)
    if found.has_data and view is not None and any(m.id == now.id and m.has_lost_data for m in view.members):
        why = "a member whose directory was formatted again, or rolled back, cannot rejoin under its old id"
        raise RefusedError(f"{now.name} has lost its data", why, advice.rebuild(now), code="E_MEMBER_WIPED")
    if not found.has_data:
        if view is None:
            raise local.no_leader()
        if found.is_member:
            check_never_had_data(now, view, local.nodes, advice)
        _check_can_join(local, view, node, is_member=found.is_member)
        if not found.is_member and file.node(node.name) is not None:
            node = replace(node, id=_next_id(local, node))

    revocations = frozenset[str]()
    if view is not None and view.has_certificates and not found.has_data:
        revocations = survey(local.cluster, view).shared
    is_stopped = not lock_held(node.data_path)
    settings = _plan_settings(local, view, roster, node) if is_stopped and not _has_run(node) else NO_COPY
    # Without a leader, the kind may be out of date. A new table is still better than none.
    may_write = view is not None or file.node(node.name) is None
    needs = {
        "certificate": is_stopped and needs_certificate(file, node, revocations, is_new=not found.has_data),
        "settings": bool(settings.copied),
        "join": not found.has_data,
        "file": may_write and text_with_node(file, local.id, node) is not None,
        "start": is_stopped,
        "promote": asked == "voter" and (now.kind == "learner" or not found.is_member),
    }
    if needs["file"]:
        check_target(str(file.path), replace=True)
    change = None
    if view is not None and (needs["promote"] or not found.is_member):
        joins, what = _operation(node, is_member=found.is_member), f"the addition of {node.name}"

        def holds(view: View) -> bool:
            return any((member.name, member.kind) == (node.name, kind) for member in view.members)

        change = MemberChange(local.ctx, local.cluster, "cluster.add", node.name, what, [joins], holds, waits=True)
    newcomer = found._replace(node=node)
    return Plan(node.name, _in_order(needs), again, view, change, newcomer, asked, settings, revocations)


def _has_run(node: ClusterNode) -> bool:
    """Return whether a node was ever started. Its settings are its own from then on."""
    try:
        return read_boots(node.data_path) > 0
    except DataDirError:
        # Only a start writes the damaged file.
        return True


def _plan_settings(local: LocalCluster, view: View | None, roster: Roster | None, node: ClusterNode) -> SettingsCopy:
    """Compare the settings of the other members, including one that `node` replaces, and warn of the differences."""
    own = own_directories(local.nodes, local.id)
    members = {}
    for other in local.nodes:
        identity = own.get(other.data_path)
        if identity is not None and other.name != node.name and not (roster and roster.lacks(other, identity)):
            members[other.name] = replace(other, id=identity.node_id)
    if view is not None:
        view = view._replace(members=tuple(member for member in view.members if member.name != node.name))
    copy = plan_copy(node, read_members(view, local.details(), list(members.values())))
    for warning in copy.warnings:
        local.ctx.output.warn(f"warning: {warning}")
    return copy


def _operation(node: ClusterNode, *, is_member: bool) -> MemberOperation:
    """Return the operation that gives a node its kind at once, as if it had caught up."""
    if is_member:
        return MemberOperation(MemberAction.PROMOTE, node_id=node.id)
    return MemberOperation(MemberAction(f"add_{node.kind}"), name=node.name, address=node.address)


def _next_id(local: LocalCluster, node: ClusterNode) -> int:
    """Return the id that the leader would give a new member. If its table has another one, the file must change."""
    addition = MemberOperation(MemberAction.ADD_LEARNER, name=node.name, address=node.address)
    members = local.cluster.call_leader(ChangeMembers(0, [addition], dry_run=True)).members
    return next(member.id for member in members if member.name == node.name)


def _check_can_join(local: LocalCluster, view: View, node: ClusterNode, *, is_member: bool) -> None:
    file, table = local.file, local.file.node(node.name)
    if table is not None and table.kind not in ("voter", node.kind) and not is_member:
        raise ConflictError(
            f"{file.path} has kind = {table.kind!r} for {node.name}",
            f"without --{table.kind}, the command makes it {with_article(node.kind)}",
            "delete that line, or run: " + local.advice.add(table),
        )
    check_member_address(node.address)
    if existing(view, node.name, node.address) is None:
        check_newcomer(view, node.name, node.address, local.ctx.trust)
    if is_taken(node.address):
        advice = f"stop that program, or give {node.name} another address in {file.path}"
        if is_member:
            advice = "stop that program, or first remove the member: " + local.advice.remove(node.name)
        why = "another program listens there"
        raise ConflictError(f"{node.name} cannot listen at {node.address}", why, advice, code="E_ADDRESS_IN_USE")
    check_writable(Path(node.data_path))


def _unfinished(local: LocalCluster, view: View | None) -> list[ClusterNode]:
    """Return the learners on this machine that the file does not call learners, each as the voter it may become."""
    settled = {node.name for node in local.file.nodes if node.kind != "voter"}
    return [
        ClusterNode(member.id, member.name, member.address, None)
        for member in (view.members if view else ())
        if member.kind == "learner" and member.name not in settled and is_local(local.file, member.address)
    ]


# The node that leaves.


def _find_leaver(local: LocalCluster, view: View, name: str) -> tuple[Leaver, Member | None]:
    assert view.leader is not None, "the view is the leader's"
    leaver = find_leaver(local.file, name, leaders_roster(view.leader), local.used_directories())
    check_no_copy(local.file, [leaver.node], local.patience, local.ctx.trust)
    if not any(map(is_running, local.nodes)):
        # The nodes that answer have no directory here, so their identities could not be compared.
        raise ConflictError(
            f"{local.file.path} may be a copy: cluster {view.name} runs, but not on its data directories",
            "the command would remove a member of the original",
            "work with the directory that the nodes use, and move the copy away",
            code="E_ADDRESS_TAKEN",
        )
    return leaver, next((member for member in view.members if member.name == name), None)


def cleanup_steps(local: LocalCluster, view: View, leaver: Leaver) -> tuple[list[str], Revocation]:
    """Return the steps after a node has left the members, and its revocation. Raises CommandError if one would fail."""
    file = local.file
    running = leaver.running(file)
    needs = {
        "stop": bool(running),
        "rename": bool(leaver.new_place(file)),
        "table": file.node(leaver.node.name) is not None,
    }
    check_processes_seen(running, "then repeat the command")
    pki = pki_beside(str(file.path))
    revocation = Revocation(local.ctx, local.cluster, view, leaver.node, pki=pki, is_thorough=any(needs.values()))
    return _in_order(needs | {"revoke": revocation.is_needed}), revocation


def text_without(local: LocalCluster, view: View, name: str) -> str:
    """Return the file's text without a node. Raises RefusedError if the file lacks all the other voters."""
    file, voters = local.file, [member.name for member in view.members if member.kind == "voter"]
    if (text := text_without_node(file, local.id, name, voters)) is None:
        unlisted = local.advice.for_unlisted(nodes_beside(file), local.roster())
        next_step = join("; ", unlisted) or "write the other voters into it"
        raise RefusedError(f"{name} is the last voter in {file.path}", "the other voters are not in it", next_step)
    return text
