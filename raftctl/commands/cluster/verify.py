"""raftctl cluster verify: check that all members of a running cluster have the same data."""

from typing import Any, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster import Cluster
from raftctl.inspect.comparison import Comparison, Difference, Side
from raftctl.output.report import Column, Report, table_rows
from raftctl.output.text import escape_text
from raftctl.view.cluster_view import FOREIGN, Member, View
from raftctl.view.problems import replaced_problems
from raftctl.view.take import view_with_leader
from raftnode.config.errors import ConditionFalse, NoLeaderError, Unreachable
from raftnode.config.text import quote
from raftnode.wire.client import NodeStatus
from raftnode.wire.counted import counted

POLL_S: Final = 0.1
EQUAL, DIFFERS, UNCHECKED = "equal", "differs", "unchecked"


@command("cluster verify", connects=True, timeout=30.0)
def verify(ctx: CommandContext) -> None:
    """Check that all members hold the same configuration, log and keys.

    It first compares the members' cluster, configuration, term and instance. Then it compares every log entry that all
    members still have and that was committed at the start. Last, it compares every key with its value and revisions,
    which also covers entries that are no longer in the logs. Sessions are not compared, because nodes do not show them.
    The index of the configuration is compared only if both nodes still have that entry, because a node that began with
    a snapshot has its configuration from the snapshot. Embedded nodes have no keys: it compares digests of their
    machines.

    The command only reads, and clients may continue to write: committed entries never change, and the members' keys are
    compared as of the same entry. If constant writes prevent that, each member's keys are compared with the leader's
    keys, read before and after them, and without their times to live.

    --timeout limits how long the members may take to reach the same state, and then how long a member may take for each
    page. The exit codes are:

    - 0: All are equal.
    - 3: Something differs. The output names the members, and the first log entry or key that differs.
    - 4: A member could not be read completely. It counts as unchecked, never as equal.
    - 5: There is no leader.

    The fields of the JSON are:

    - verdict: One of equal, different and unchecked.
    - differences: A list of objects with what (cluster_id, configuration, term, instance_id, log or keys), members,
      undecided, index, key and text. If undecided is true, the members differ from each other and it is not known which
      of them is right.
    - log: The SHA-256 of the entries that were compared, if all are equal.
    - keys: The SHA-256 of the keys if all are equal, and the index at which they were read. Both are null if writes
      prevented reading all members at the same index.

    Example: raftctl cluster verify --timeout 1m
    """
    report = ctx.progress()
    with ctx.cluster() as cluster:
        view, target = _settle(ctx, cluster)
        view = _with_own_names(view)
        sides, differences = _sides(view, target)
        # The cluster continued while some members caught up, so compare everything that all of them have now.
        target = min((r for m in view.members if (r := _reached(m)) >= target), default=target)
        comparison = Comparison(cluster, sides, ctx.timeout, report)
        comparison.differences.extend(differences)
        comparison.identify()
        comparison.compare_logs(max(m.status.first_log_index for m in view.members if m.status is not None), target)
        (comparison.compare_machines if view.is_embedded else comparison.compare_keys)()
    verdicts = {m.name: _verdict(m.name, comparison) for m in view.members}
    ctx.output.emit(_report(view, target, comparison, verdicts))
    _check_equal(view, comparison, verdicts)


def _settle(ctx: CommandContext, cluster: Cluster) -> tuple[View, int]:
    """Wait until all members agree and have applied everything that is committed now, or until the time is over."""
    view = view_with_leader(cluster)
    assert view.leader is not None, "view_with_leader returns a view with a leader"
    target = view.leader.commit_index
    report = ctx.progress()
    while waiting := [text for m in view.members if (text := _unsettled(view, m, target))]:
        report(f"still waiting: {'; '.join(waiting)}")
        if not cluster.deadline.pause(POLL_S):
            break
        view = view_with_leader(cluster)
    return view, target


def _with_own_names(view: View) -> View:
    """Return the view, with ids instead of names that several members share. Commands accept ids too."""
    names = [m.name for m in view.members]
    return view._replace(
        members=tuple(m._replace(name=str(m.id)) if names.count(m.name) > 1 else m for m in view.members)
    )


def _unsettled(view: View, member: Member, target: int) -> str:
    """Return why to keep waiting for a member; "" if it has caught up or is down."""
    if member.status is None:
        return f"{member.name} does not answer" if member.up else ""
    return "; ".join(d.text for d in _state_differences(view, member)) or _behind(member, target)


def _reached(member: Member) -> int:
    """Return the last entry that a member has committed and applied; -1 if it does not answer."""
    status = member.status
    return -1 if status is None else min(status.commit_index, status.applied_index)


def _behind(member: Member, target: int) -> str:
    reached = _reached(member)
    return f"{member.name} has applied {reached} of the {counted(target, 'entry')}" if reached < target else ""


def _state_differences(view: View, member: Member) -> list[Difference]:
    """Return the differences between a member's status and the leader's."""
    leader, status = view.leader, member.status
    assert leader is not None, "view_with_leader returns a view with a leader"
    assert status is not None, "only members that answer are asked"
    found = []
    if status.term != leader.term:
        text = f"{member.name} is in term {status.term}, {leader.node_name} leads in term {leader.term}"
        found.append(Difference("term", (member.name,), text))
    if _membership(status) != _membership(leader):
        look = f"raftctl member list -e {quote(member.address)}"
        text = f"{member.name} and {leader.node_name} list different members: see {look}"
        found.append(Difference("configuration", (member.name,), text))
    elif _entries_differ(status, leader):
        text = (
            f"{member.name} has the configuration of entry {status.configuration_index}, {leader.node_name} "
            f"that of entry {leader.configuration_index}"
        )
        found.append(Difference("configuration", (member.name,), text, index=status.configuration_index))
    return found


def _membership(status: NodeStatus) -> tuple[Any, ...]:
    return (status.joint, sorted((m.id, m.name, m.address, m.kind) for m in status.members))


def _entries_differ(status: NodeStatus, leader: NodeStatus) -> bool:
    """Return whether two nodes have their configurations from different entries of the log.

    A node that began with a snapshot has its configuration from there, so only entries that both still have count.
    """
    both_have = max(status.first_log_index, leader.first_log_index)
    return (
        status.configuration_index != leader.configuration_index
        and min(status.configuration_index, leader.configuration_index) >= both_have
    )


def _sides(view: View, target: int) -> tuple[list[Side], list[Difference]]:
    """Return the members to compare, the leader first, and the differences that their statuses show."""
    differences: list[Difference] = []
    sides = []
    for member in sorted(view.members, key=lambda m: m.role != "leader"):
        side = Side(member.id, member.name, member.address)
        sides.append(side)
        if member.status is None:
            side.unchecked = f"it is {member.condition}"
            if member.state == FOREIGN:
                text = f"another cluster answers at {member.address}, the address of {member.name}"
                differences.append(Difference("cluster_id", (member.name,), text))
        else:
            side.unchecked = _behind(member, target)
            differences += _state_differences(view, member)
    instances: dict[str, list[str]] = {}
    for member in view.members:
        if member.status is not None:
            instances.setdefault(member.status.instance_id, []).append(member.name)
    for instance, names in instances.items():
        if len(names) > 1:
            text = f"{', '.join(names)} are all instance {instance}: one data directory is a copy of another"
            differences.append(Difference("instance_id", tuple(names), text, undecided=True))
    return sides, differences


def _verdict(name: str, comparison: Comparison) -> str:
    if any(name in d.members for d in comparison.differences):
        return DIFFERS
    return UNCHECKED if any(s.unchecked for s in comparison.sides if s.name == name) else EQUAL


COLUMNS: Final = (
    *map(Column, ("NAME", "ID", "ROLE", "VERDICT", "TERM")),
    Column("COMMIT", of="commit_index"),
    Column("APPLIED", of="applied_index"),
    Column("CONFIGURATION", of="configuration_index"),
    Column("INSTANCE", wide=True, of="instance_id"),
)


def _report(view: View, target: int, comparison: Comparison, verdicts: dict[str, str]) -> Report:
    values = set(verdicts.values())
    verdict = "different" if DIFFERS in values else UNCHECKED if UNCHECKED in values else EQUAL
    reasons = {s.name: s.unchecked for s in comparison.sides}
    log, keys = comparison.log, comparison.keys
    # A digest stands for the whole cluster only if all members are equal.
    log_sha256 = log.sha256 if verdict == EQUAL and log.first <= log.last else None
    keys_sha256 = keys.sha256 if verdict == EQUAL else None
    members = [_member_record(m, verdicts[m.name], reasons[m.name]) for m in view.members]
    record = {
        "verdict": verdict,
        "cluster": {"id": view.cluster_id, "name": view.name},
        "index": target,
        "log": {"first": log.first, "last": log.last, "sha256": log_sha256},
        "keys": {"count": keys.count, "index": keys.index, "sha256": keys_sha256},
        "differences": [d.record() for d in comparison.differences],
        "members": members,
    }
    equal = sum(v == EQUAL for v in verdicts.values())
    lines = [
        f"cluster {escape_text(view.name)}  {verdict.upper()}  {equal} of {len(view.members)} members are checked "
        f"and equal up to entry {target}"
    ]
    if verdict == EQUAL:
        lines += [
            f"  log   entries {log.first} to {log.last}, sha256 {log_sha256}"
            if log_sha256
            else f"  log   no entry up to {target} is left in all logs: a snapshot has taken their place",
            ("  state" if view.is_embedded else f"  keys  {keys.count}")
            + (f" at entry {keys.index}, sha256 {keys_sha256}" if keys_sha256 else ", read while they changed"),
        ]
    return Report("cluster.verify", record, "\n".join(lines), COLUMNS, table_rows(COLUMNS, members), names=[verdict])


def _member_record(member: Member, verdict: str, reason: str) -> dict[str, Any]:
    of_status = ("term", "commit_index", "applied_index", "configuration_index", "instance_id")
    return {
        "id": member.id,
        "name": member.name,
        "address": member.address,
        "role": member.role,
        "verdict": verdict,
        "unchecked_because": reason or None,
        **{name: getattr(member.status, name) if member.status else None for name in of_status},
    }


def _check_equal(view: View, comparison: Comparison, verdicts: dict[str, str]) -> None:
    """Raise CommandError if a member differs or could not be checked."""
    unchecked = [f"{s.name}: {s.unchecked}" for s in comparison.sides if s.unchecked]
    if comparison.differences:
        difference = comparison.differences[-1]
        names = [n for n, v in verdicts.items() if v == DIFFERS]
        what = f"{', '.join(names)} {'differ' if len(names) > 1 else 'differs'} from the other members"
        if difference.undecided:
            what = f"{', '.join(difference.members)} do not agree, and nothing shows which of them is right"
        told = [d.text for d in comparison.differences] + [f"not checked: {text}" for text in unchecked]
        raise ConditionFalse(what, "; ".join(told), _next_step(view, difference), code="E_DIFFERENT")
    if unchecked:
        names = [n for n, v in verdicts.items() if v == UNCHECKED]
        kind = Unreachable if view.voters_up >= view.quorum else NoLeaderError
        raise kind(
            f"not every member could be checked: {', '.join(names)}",
            "; ".join(unchecked),
            "see who is up: raftctl status; then repeat: raftctl cluster verify",
            code="E_UNCHECKED",
        )


def _next_step(view: View, difference: Difference) -> str:
    """Return the first thing that an operator should do about a difference."""
    if replaced := replaced_problems([m.status for m in view.members if m.status is not None]):
        return replaced[0].text
    # Prefer to replace a member that does not lead.
    named = {m.name: m for m in view.members}
    member = min((named[name] for name in difference.members), key=lambda m: m.role == "leader")
    name = member.name
    new = (
        f"raftctl member replace {quote(name)} NEW --address HOST:PORT --yes"
        if member.kind == "voter"
        else f"raftctl member remove {quote(name)} --yes; then, with an empty data directory: raftnode join --help"
    )
    if member.role == "leader":
        new = f"raftctl member transfer; then {new}"
    look = ""
    if difference.what == "log":
        others = difference.members if difference.undecided else [m.name for m in view.members]
        other = next(n for n in others if n != name and (difference.undecided or n not in difference.members))
        index = difference.index
        shown = [f"raftctl log range {index} {index} --node {quote(each)}" for each in (name, other)]
        look = f"look at both: {'; '.join(shown)}; "
    match difference.what:
        case "log" | "keys" if difference.undecided:
            return (
                f"{look}replace no member yet: a new one copies what the leader holds; keep every data directory, and "
                "compare them with a backup: raftctl snapshot inspect FILE"
            )
        case "log" | "keys":
            return f"{look}keep the data directory of {name}, and put a new member in its place: {new}"
        case "instance_id" | "cluster_id":
            return f"stop the node that is not a member: raftctl member list -o wide; or: {new}"
        case _:
            return f"it may still catch up: raftctl wait --lag '<1'; see raftctl events list --node {quote(name)}"
