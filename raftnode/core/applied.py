"""The state of the caller's machine when a node starts: the arguments of `RaftNode.restore()`."""

import warnings
from dataclasses import dataclass

from raftnode.core.arguments import InvalidArgumentType, check_index
from raftnode.core.membership import Configuration, SnapshotMeta, check_snapshot_meta


@dataclass(frozen=True, slots=True)
class Applied:
    """Like SnapshotMeta, but the caller may leave out any field.

    Attributes:
        index: The last entry that the machine has applied; None: the log's snapshot point.
        term: That entry's term; None: take it from the log.
        configuration: The members in force there; None: the stored members.
    """

    index: int | None = None
    term: int | None = None
    configuration: Configuration | None = None


def applied_from(
    snapshot: SnapshotMeta | int | None,
    configuration: Configuration | None,
    applied_term: int | None,
    applied_index: int | None,
) -> Applied:
    """Return the arguments of `RaftNode.restore()`, in its present or its deprecated form, as one value.

    An applied index that was passed by position arrives as `snapshot`. Raises TypeError.
    """
    older = (applied_index, configuration, applied_term) != (None, None, None)
    if not isinstance(snapshot, int | None):
        check_snapshot_meta(snapshot)
        if older:
            raise InvalidArgumentType("a SnapshotMeta has the members and the term: restore() takes nothing else")
        return Applied(snapshot.index, snapshot.term, snapshot.configuration)
    if snapshot is None and not older:
        return Applied()
    warnings.warn(
        "restore(applied_index, configuration, applied_term) is deprecated: "
        "pass SnapshotMeta(index, term, configuration)",
        DeprecationWarning,
        stacklevel=3,
    )
    if snapshot is not None:
        if applied_index is not None:
            raise InvalidArgumentType("restore() got applied_index twice")
        applied_index = snapshot
    for name, value in (("applied_index", applied_index), ("applied_term", applied_term)):
        if value is not None:
            check_index(name, value)
    if not isinstance(configuration, Configuration | None):
        raise InvalidArgumentType(f"configuration is a Configuration, not {type(configuration).__name__}")
    return Applied(applied_index, applied_term, configuration)
