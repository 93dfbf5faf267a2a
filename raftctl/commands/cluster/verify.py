"""raftctl cluster verify: check that all members of a running cluster have the same data.

It compares the members' cluster, configuration, term and instance, then the committed entries that all members still
have, then every key, which covers compacted entries too. Nodes do not expose their sessions. A node that was started
from a snapshot shows that snapshot's index as its configuration index. A member that has not caught up with an election
or a membership change is unchecked, not different.

The keys are compared as of the same entry. If constant writes prevent that, each member's keys are compared with the
leader's keys, read before and after them, ignoring TTLs.
"""

from typing import Annotated, Any, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import FILE_ARGUMENT
from raftctl.cluster.comparison import Difference
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.cluster.problems import replaced_problems
from raftctl.cluster.verification import DIFFERS, EQUAL, UNCHECKED, Verification, verify_members
from raftctl.cluster.view import Member, View
from raftctl.output.progress import reported
from raftctl.output.report import Column, Report, table_rows
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import advise, advise_shell, join, keep_option, raftctl
from raftnode.cli_common.errors import ConditionFalse, NoLeaderError, Unreachable
lazy from raftctl.cli.named_file import check_answering_cluster, open_cluster_file


@command("cluster verify", connects=True, timeout=30.0)
def verify(ctx: CommandContext, path: Annotated[str | None, FILE_ARGUMENT] = None) -> None:
    """Check that all members have the same configuration, log and keys.

    It compares values and revisions, or digests for embedded nodes, but not sessions. Clients may continue to write,
    but under constant writes the command may ignore TTLs. Equal members may show different configuration indexes.

    --timeout applies to the wait for the same state, and then to each digest or page. Without it, the command waits
    while a digest advances. These exit codes have a special meaning:

    - 3: Something differs.
    - 4: A member is behind, or could not be read completely. It counts as unchecked, never as equal.

    The JSON has these fields:

    - verdict: One of equal, different and unchecked.
    - differences: A list of objects with what (cluster_id, configuration, term, instance_id, log or keys), members,
      undecided, index, key and text. If undecided is true, it is unknown which member is correct.
    - log: The SHA-256 of the entries that were compared, if all are equal.
    - keys: The SHA-256 of the keys if all are equal, and the index at which they were read. Both are null if writes
      prevented reading all members at the same index.

    With FILE, it asks that file's nodes as `cluster plan` does, and fails if another cluster answers.

    Example: raftctl cluster verify --timeout 1m
    """
    file = None if path is None else open_cluster_file(ctx, path, warn=ctx.note)
    with ctx.cluster() as cluster, reported("waiting for the leader and the members") as progress:
        if file is not None:
            check_answering_cluster(ctx, file, fetch_view(cluster, ROUND_S))
        found = verify_members(cluster, ctx.timeout, progress, is_fixed=ctx.has_timeout)
    ctx.output.emit(_report(found))
    _check_equal(found, raftctl("cluster verify") if file is None else ctx.command_line())


COLUMNS: Final = (
    *map(Column, ("NAME", "ID", "ROLE", "VERDICT", "TERM")),
    Column("COMMIT", of="commit_index"),
    Column("APPLIED", of="applied_index"),
    Column("CONFIGURATION", of="configuration_index"),
    Column("INSTANCE", wide=True, of="instance_id"),
)


def _report(found: Verification) -> Report:
    view, target, comparison = found
    verdict, verdicts = found.verdict, found.verdicts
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
            else f"  log   no entry up to {target} is left in all logs: a snapshot has replaced them",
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


def _check_equal(found: Verification, again: str) -> None:
    """Raise CommandError if a member differs or could not be checked. `again` repeats this command."""
    view, comparison, verdicts = found.view, found.comparison, found.verdicts
    unchecked = [f"{s.name}: {s.unchecked}" for s in comparison.sides if s.unchecked]
    if comparison.differences:
        difference = comparison.differences[-1]
        names = [n for n, v in verdicts.items() if v == DIFFERS]
        what = f"{', '.join(names)} {'differ' if len(names) > 1 else 'differs'} from the other members"
        if difference.undecided:
            what = f"{', '.join(difference.members)} disagree, and it is not known which of them is correct"
        told = [d.text for d in comparison.differences] + [f"not checked: {text}" for text in unchecked]
        raise ConditionFalse(what, "; ".join(told), _next_step(view, difference), code="E_DIFFERENT")
    if unchecked:
        names = [n for n, v in verdicts.items() if v == UNCHECKED]
        kind = Unreachable if view.voters_up >= view.quorum else NoLeaderError
        raise kind(
            f"not every member could be checked: {', '.join(names)}",
            "; ".join(unchecked),
            advise("check which nodes are up", "status") + "; then repeat: " + again,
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
        raftctl("member replace", name, "NEW", "--address", "HOST:PORT", "--yes")
        if member.kind == "voter"
        else raftctl("member remove", name, "--yes", *keep_option(view.has_certificates))
        + advise_shell("; then, with an empty data directory", "raftnode join --help")
    )
    if member.role == "leader":
        new = raftctl("member transfer") + "; then " + new
    look = ""
    if difference.what == "log":
        others = difference.members if difference.undecided else [m.name for m in view.members]
        other = next(n for n in others if n != name and (difference.undecided or n not in difference.members))
        index = difference.index
        shown = [raftctl("log range", index, index, "--node", each) for each in (name, other)]
        look = "inspect both: " + join("; ", shown) + "; "
    match difference.what:
        case "log" | "keys" if difference.undecided:
            wait = "do not replace a member yet: a new member copies the leader's data; keep every data directory, and "
            return look + wait + advise("compare them with a backup", "snapshot inspect FILE")
        case "log" | "keys":
            return look + f"keep the data directory of {name}, and replace the member: " + new
        case "instance_id" | "cluster_id":
            return advise("stop the node that is not a member", "member list -o wide") + "; or: " + new
        case _:
            return advise("it may still catch up", "wait --lag", "<1") + "; see " + raftctl("events list --node", name)
