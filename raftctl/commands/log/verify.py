"""raftctl log verify: checks a data directory for damage."""

from typing import Annotated, Any, Final

from msgspec import structs, to_builtins

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.offline.data_dir import members_record, of_later_version, storage_errors, warn_if_cached, with_progress
from raftctl.output.report import Column, Report
from raftctl.output.text import escape_text, format_bytes, shown_time
from raftnode.cli_common.errors import ConditionFalse
from raftnode.command_line.command import Opt
from raftnode.storage.inspect import DataDirReader
from raftnode.wire.counted import counted
lazy from raftctl.diagnosis.healing import KEEP_RUNNING, advise_healing
lazy from raftctl.launcher.processes import locked_by

IDENTITY_FIELDS: Final = ("cluster_id", "cluster_name", "node_id", "node_name", "instance_id")


@command("log verify")
def verify(
    ctx: CommandContext,
    *,
    data_dir: Annotated[str, Opt("--data-dir", "The data directory; a node may be running on it.", "DIR")],
) -> None:
    """Read all of a data directory (identity, log, snapshots) and check that it is intact. It changes nothing.

    It reads the disk, not the page cache.

    If there is damage, the exit code is 3. An incomplete last entry is not damage, because it was never acknowledged.

    Do not restart a running node that has damage. In JSON, `damage` is a list of file, offset, index, reason and
    advice. `only_past` is true if the damage costs only the retained past: the node can then start.

    Example: raftctl log verify --data-dir demo/data/n1
    """
    with storage_errors():
        with DataDirReader(data_dir, with_progress(data_dir, is_uncached=True)) as look:
            found = look.verify()
        damage = list(found.damage)
        if damage and not damage[0].is_newer_format and locked_by(data_dir) is not None:
            is_embedded = found.identity is not None and found.identity.machine is not None
            for position, each in enumerate(damage):
                healing = advise_healing(data_dir, [each.file], is_embedded=is_embedded)
                damage[position] = structs.replace(each, advice=f"{KEEP_RUNNING}; " + healing.advice)
        damage += found.past_damage
        record = {
            "ok": not damage,
            "data_dir": data_dir,
            "identity": found.identity and {name: getattr(found.identity, name) for name in IDENTITY_FIELDS},
            "boots": found.boots,
            "hard_state": {"term": found.hard_state.current_term, "voted_for": found.hard_state.voted_for},
            "log": {
                "first_index": found.first_index,
                "last_index": found.last_index,
                "entries": found.last_index - found.first_index + 1,
                "segments": found.segments,
                "terms": to_builtins(found.terms),
            },
            "snapshots": [
                {
                    "index": s.index,
                    "term": s.term,
                    "size_bytes": s.size_bytes,
                    "created_at": s.created_at,
                    "file": s.path,
                    "configuration": members_record(s.configuration),
                }
                for s in found.snapshots
            ],
            "torn_tail": to_builtins(found.torn_tail),
            "unfinished": found.unfinished,
            "damage": to_builtins(damage, enc_hook=str),
        }
    warn_if_cached(ctx.output.warn)
    first = damage[0] if damage else None
    later = None if first is None or not first.is_newer_format else of_later_version(data_dir, first.reason)
    if first is None:
        verdict = "whole"
    elif later is not None:
        verdict = "OF A LATER VERSION"
    else:
        verdict = "ONLY ITS PAST IS DAMAGED" if first.only_past else "DAMAGED"
    ctx.output.emit(
        Report(
            "log.verify",
            record,
            f"{escape_text(data_dir)}  {verdict}",
            [Column("WHAT"), Column("FOUND")],
            _contents(record),
            names=["damaged" if record["damage"] else "whole"],
        )
    )
    if first is not None:
        raise later or ConditionFalse(
            f"{first.file} is damaged at byte {first.offset}"
            + (f" (log index {first.index})" if first.index else "")
            + (f", and {len(damage) - 1} more" if len(damage) > 1 else ""),
            first.reason,
            first.advice,
            code="E_DAMAGED",
        )


def _contents(record: dict[str, Any]) -> list[list[str | None]]:
    identity, state, log = record["identity"], record["hard_state"], record["log"]
    who = identity and escape_text(
        f"{identity['node_name']} (id {identity['node_id']}) of cluster {identity['cluster_name']} "
        f"({identity['cluster_id']}), instance {identity['instance_id']}"
    )
    vote = "no vote" if state["voted_for"] is None else f"vote for {state['voted_for']}"
    entries = f"no entries, the next is {log['last_index'] + 1}"
    if log["entries"]:
        entries = f"entries {log['first_index']}..{log['last_index']} ({log['entries']})"
    rows: list[list[str | None]] = [
        ["identity", who],
        ["starts", str(record["boots"])],
        ["hard state", f"term {state['term']}, {vote}"],
        ["log", f"{entries}, segments {log['segments']}"],
    ]
    rows += [["term", f"{t['term']}: entries {t['first_index']}..{t['last_index']}"] for t in log["terms"]]
    for s in record["snapshots"]:
        head = f"index {s['index']}, term {s['term']}, {format_bytes(s['size_bytes'])}, {shown_time(s['created_at'])}"
        rows.append(["snapshot", f"{head}, {escape_text(s['file'])}"])
    if (tail := record["torn_tail"]) is not None:
        torn = f"{counted(tail['size_bytes'], 'byte')} from byte {tail['offset']} of {escape_text(tail['file'])}"
        rows.append(["note", f"torn tail: {torn} were only partly written; the next start truncates them"])
    rows += [["note", f"incomplete, not used: {escape_text(name)}"] for name in record["unfinished"]]
    for damage in record["damage"]:
        where = f", log index {damage['index']}" if damage["index"] else ""
        rows.append(["damage", escape_text(f"{damage['file']}, byte {damage['offset']}{where}: {damage['reason']}")])
    return rows
