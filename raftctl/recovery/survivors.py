"""Reads the data directories of a cluster that lost its majority, and finds the best one.

Logs are compared as in an election (§5.4.1): by the last entry's term, then by its index. A directory proves only some
of its entries to be committed. Later entries may have been acknowledged or not, and the lost nodes may have had more.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

from raftctl.offline.revocations import Gathered, revocations_in_directory
from raftnode.cli_common.errors import UsageError, permission_denied
from raftnode.storage.data_dir import origin_of, read_instances
from raftnode.storage.filesystem import Filesystem
from raftnode.wire import kv
from raftnode.wire.entries import WriteEntry, decode_entry
from raftnode.wire.frame import FrameError
from raftnode.wire.leases import Grant
lazy from raftctl.offline.data_dir import chunks_of, members_record, read_again, with_progress
lazy from raftctl.offline.snapshot_contents import read_ttls
lazy from raftnode.storage.inspect import DataDirError, DataDirReader, StorageError
lazy from raftnode.storage.replay import Extent, find_extent, last_members

WHOLE: Final = "whole"
DAMAGED: Final = "damaged"
EMPTY: Final = "empty"
UNUSABLE: Final = "unusable"
REFORMATTED: Final = "reformatted"


@dataclass(frozen=True)
class Survivor:
    """One directory. Its numbers are 0 if nothing can be read."""

    data_dir: str
    state: str
    reasons: tuple[str, ...] = ()
    """Why it is not whole."""
    node: str | None = None
    id: int | None = None
    cluster_id: str = ""
    cluster_name: str = ""
    origin: str | None = None
    """The snapshot from which a founder was restored, "" if it began empty; None: not known, or it joined later."""
    last_term: int = 0
    last_index: int = 0
    committed_index: int = 0
    """The last entry that the directory proves to be committed."""
    members: Any = None
    """The Configuration at the last entry."""
    is_newer_format: bool = False
    """Whether the unreadable part is not damaged, but was written by a later version."""
    damaged_files: tuple[str, ...] = ()
    instance_id: str = ""
    formatted_at: str = ""
    known_instances: Mapping[int, str] = field(default_factory=dict)
    """The instance id under which it first met each other node."""
    level: int = 1
    """The highest feature level that it shows."""
    longest_ttl_ms: int = 0
    """The longest time to live in its snapshot or log that a lock can have; 0: there is none."""
    is_embedded: bool = False
    can_start: bool = True
    """False if its node is down on a machine with a read-only disk. Only `deploy` finds that out."""
    revoked: Gathered = field(default_factory=Gathered)

    @property
    def usable(self) -> bool:
        """Whether a snapshot can be built from it."""
        return self.last_index > 0 and self.state != REFORMATTED


def read_survivor(
    data_dir: str,
    fs: Filesystem | None = None,
    then: Callable[[DataDirReader], None] = lambda reader: None,
    *,
    reads_ttls: bool = True,
) -> Survivor:
    """Read all that a directory's newest state needs, even if it is damaged. Nothing is locked or changed.

    `then` may read more. Opening the directory again for that could take seconds.

    Raises StorageError or DataDirError if permission is denied, because this may be the best directory.
    """

    def read() -> Survivor:
        with DataDirReader(data_dir, fs or with_progress(data_dir)) as reader:
            survivor = _read(data_dir, reader, reads_ttls)
            then(reader)
            return survivor

    try:
        return read_again(read, lambda survivor: survivor.usable)
    except (DataDirError, StorageError) as error:
        if permission_denied(error):
            raise
        reason = error.reason if isinstance(error, DataDirError) else str(error)
        return Survivor(data_dir, UNUSABLE, (reason,), revoked=revocations_in_directory(data_dir))


def _read(data_dir: str, reader: DataDirReader, reads_ttls: bool) -> Survivor:
    found = reader.verify_state()
    reasons = tuple(map(str, found.damage))
    is_newer_format = any(damage.is_newer_format for damage in found.damage)
    files = tuple(damage.file for damage in found.damage)
    survivor = Survivor(
        data_dir,
        DAMAGED if reasons else WHOLE,
        reasons,
        is_newer_format=is_newer_format,
        damaged_files=files,
        revoked=revocations_in_directory(data_dir),
    )
    if (identity := found.identity) is not None:
        survivor = replace(
            survivor,
            node=identity.node_name,
            id=identity.node_id,
            cluster_id=identity.cluster_id,
            cluster_name=identity.cluster_name,
            origin=origin_of(identity.instance_id) if identity.capacity == "voter" else None,
            instance_id=identity.instance_id,
            formatted_at=identity.created_at,
            known_instances=_known_instances(data_dir),
            level=identity.level,
            is_embedded=identity.machine is not None,
        )
    extent = find_extent(reader, found)
    if extent is None or not extent.last.index:
        empty = "its log is empty: it was never used, or it was wiped"
        return survivor if reasons else replace(survivor, state=EMPTY, reasons=(empty,))
    # Without identity.json, the level is not known.
    ttls = _ttls(reader, extent) if reads_ttls and (identity is None or identity.level > 1) else set()
    return replace(
        survivor,
        level=max(survivor.level, kv.LATER_LEVEL if ttls else 1),
        longest_ttl_ms=max((ttl_ms for ttl_ms in ttls if ttl_ms <= kv.SHORT_TTL_MS_MAX), default=0),
        cluster_id=survivor.cluster_id or (extent.base.cluster_id if extent.base else ""),
        last_term=extent.last.term,
        last_index=extent.last.index,
        committed_index=extent.committed_index,
        members=last_members(extent, found),
    )


def _ttls(reader: DataDirReader, extent: Extent) -> set[int]:
    """Return the times to live in the snapshot and the log of an extent."""
    found: set[int] = set()
    # The data of another state machine has none.
    if extent.base is not None:
        with suppress(FrameError):
            found.update(ttl_ms for _, ttl_ms in read_ttls(chunks_of(extent.base)))
    for entry in reader.entries(1 if extent.base is None else extent.base.index + 1, extent.last.index):
        with suppress(FrameError):
            if entry.is_command and isinstance(data := decode_entry(entry.data), WriteEntry):
                operations = kv.operations_of(kv.decode_command(data.command))
                found.update(each.ttl_ms for each in operations if isinstance(each, kv.PutExpiring | Grant))
    return found


def _known_instances(data_dir: str) -> dict[int, str]:
    try:
        return read_instances(data_dir)
    except DataDirError as error:
        if permission_denied(error):
            raise
        # `DataDirReader.verify()` reports the damage.
        return {}


def mark_reformatted(survivors: Sequence[Survivor]) -> list[Survivor]:
    """Return the directories, with the state REFORMATTED if a node lost its data and was formatted again.

    Such a node has nothing of the old cluster, but may have formed a new, empty one with similar nodes.
    """
    return [_judge_format(survivor, survivors) for survivor in survivors]


def _judge_format(survivor: Survivor, others: Sequence[Survivor]) -> Survivor:
    older = next((s for s in others if s.cluster_id == survivor.cluster_id and _is_reformatted(survivor, s)), None)
    if older is None:
        return survivor
    reason = f"it was formatted again at {survivor.formatted_at} and has no data from the cluster of {older.data_dir}"
    return replace(survivor, state=REFORMATTED, reasons=(reason,))


def _is_reformatted(one: Survivor, other: Survivor) -> bool:
    """Return whether `one` was formatted again, and `other` belongs to the cluster before that.

    A node stores the instance id that each other node had when they first met. If `other` stored a different instance
    id for a node that has met it, that node came back with a new directory. Otherwise, the times of formatting show
    which directory is the original.
    """
    refuses, is_refused = _contradicts(other, one), _contradicts(one, other)
    if refuses and other.id is not None and one.known_instances.get(other.id) == other.instance_id:
        return True
    if is_refused and one.id is not None and other.known_instances.get(one.id) == one.instance_id:
        return False
    return (refuses or is_refused) and one.formatted_at > other.formatted_at


def _contradicts(one: Survivor, other: Survivor) -> bool:
    """Return whether `one` has recorded a different data directory for the node of `other`."""
    return other.id is not None and one.known_instances.get(other.id, other.instance_id) != other.instance_id


def rank(survivors: Sequence[Survivor]) -> list[Survivor]:
    """Return the directories that have any data, the best one first.

    A directory that does not name its cluster is left out if others do. Raises UsageError for different clusters.
    """
    usable = [s for s in survivors if s.usable]
    # Without identity.json, a directory may have its cluster's id from a snapshot, but not the name.
    names = {s.cluster_id: s.cluster_name for s in survivors if s.cluster_name}
    _check_equal(
        "the directories belong to different clusters",
        [(f"{names.get(s.cluster_id, '?')} ({s.cluster_id})", s) for s in survivors if s.cluster_id],
    )
    _check_equal(
        "the directories belong to clusters that were restored from different snapshots",
        [(f"from {s.origin or 'none'}", s) for s in usable if s.origin is not None],
    )
    known = [s for s in usable if s.cluster_id]
    return sorted(
        known or usable,
        key=lambda s: (s.last_term, s.last_index, s.state == WHOLE, s.committed_index),
        reverse=True,
    )


def _check_equal(what: str, labeled: Sequence[tuple[str, Survivor]]) -> None:
    groups: dict[str, list[str]] = {}
    for label, survivor in labeled:
        groups.setdefault(label, []).append(survivor.data_dir)
    if len(groups) > 1:
        raise UsageError(
            what,
            "; ".join(f"{label}: {', '.join(paths)}" for label, paths in groups.items()),
            "their logs cannot be compared: pass the directories of only one cluster",
        )


class Voters(NamedTuple):
    """The voters according to the best directory, divided by whether an undamaged directory of theirs is here."""

    here: tuple[str, ...]
    missing: tuple[str, ...]
    quorum: bool
    """Whether the voters that are here could elect a leader."""


def can_restart(ranked: Sequence[Survivor]) -> bool:
    """Return whether the nodes of a quorum are here and can start, so that no new cluster is needed."""
    return _is_quorum(ranked[0].members, {s.id for s in ranked if s.state == WHOLE and s.can_start})


def _is_quorum(members: Any, ids: set[int | None]) -> bool:
    halves = [half for half in (members.voters, members.voters_outgoing) if half]
    return all(2 * len(ids.intersection(half)) > len(half) for half in halves)


def count_voters(ranked: Sequence[Survivor]) -> Voters:
    """Return which voters are here. A damaged directory does not count: its node refuses to start."""
    members = ranked[0].members
    whole = {s.id for s in ranked if s.state == WHOLE}
    names = {voter.id: voter.name for voter in voters_of(members)}
    return Voters(
        tuple(names[node] for node in names if node in whole),
        tuple(names[node] for node in names if node not in whole),
        _is_quorum(members, whole),
    )


class Voter(NamedTuple):
    """A voter as the members' contexts describe it."""

    id: int
    name: str
    address: str


def voters_of(members: Any) -> list[Voter]:
    """Return every voter of a Configuration; one without a name is called by its id."""
    record = members_record(members)
    found = {
        m["id"]: Voter(m["id"], m["name"] or f"n{m['id']}", m["address"])
        for g in ("voters", "voters_outgoing")
        for m in record[g]
    }
    return [found[node] for node in sorted(found)]


def remarks(survivor: Survivor, ranked: Sequence[Survivor]) -> list[str]:
    """Return remarks for the operator: what is undamaged, what is certainly committed, and what may be missing."""
    said = [f"{survivor.state}: {reason}" for reason in survivor.reasons]
    said += [f"some of its revocations cannot be read: {gap}" for gap in survivor.revoked.gaps]
    if not survivor.usable:
        return said
    if survivor not in ranked:
        return [*said, "it does not say which cluster it belongs to, and is not compared"]
    best = ranked[0]
    last, committed = survivor.last_index, survivor.committed_index
    said.append(f"entries 1 to {committed} are committed" if committed else "no entry is known to be committed")
    if committed < last:
        said.append(
            f"the entries after {committed}, up to {last}, may or may not be committed: they may contain both "
            "acknowledged and unacknowledged writes"
        )
    if survivor is not best:
        same = (survivor.last_term, last) == (best.last_term, best.last_index)
        return [*said, f"it holds {'the same as' if same else 'less than'} {best.data_dir}"]
    voters = count_voters(ranked)
    if voters.quorum:
        advice = "; start its nodes, and do not form a new cluster" if can_restart(ranked) else ""
        said.append(f"a quorum is here ({', '.join(voters.here)}): no acknowledged write is lost{advice}")
    else:
        # Without identity.json the members may not be known.
        lost = ", ".join(voters.missing) if best.node else "the lost nodes"
        said.append(f"acknowledged writes after entry {last} may be missing, if they had reached only {lost}")
    return said
