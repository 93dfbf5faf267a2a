"""Finds out whether a revision lies inside a deletion.

A large deletion takes many entries, its *batches*: the client repeats one command until no key is left.
"""

from typing import Final

from raftctl.log.key_ranges import KeyRange, deleted_ranges
from raftctl.log.source import LogSource, pages_backward
from raftctl.offline.log_entries import command_of
from raftctl.output.output import note
from raftctl.store.paging import Lister
from raftnode.cli_common.errors import CommandError
from raftnode.wire import kv
from raftnode.wire.gateway import GATEWAYS_MAX, OWN
from raftnode.wire.txn import DeleteRange

GAP_MAX: Final = 2000
"""How many entries are read beside a revision or a snapshot, to see whether it lies inside a deletion."""


def is_for_range(command: kv.KvCommand) -> bool:
    """Return whether a command deletes a range, and so may take several batches."""
    return type(command) is kv.DeletePrefix or (type(command) is DeleteRange and command.end is not None)


def oldest_creation(list_keys: Lister, prefix: bytes, keys: KeyRange) -> int:
    """Return the lowest create_revision of a range's first keys under a prefix; 0: it has no key."""
    left = list_keys(kv.List(prefix, keys.start, 2 * GATEWAYS_MAX, keys_only=True)).result.items
    created = (each.create_revision for each in left if keys.has(each.key) and not each.key.startswith(OWN))
    return min(created, default=0)


def unfinished_deletion(source: LogSource, list_keys: Lister, prefix: bytes, revision: int) -> int:
    """Return the first batch of a deletion that had only removed a part of its range at a revision; 0: there is none.

    `list_keys` has the state of that revision. A batch was not the last one if its range still has an older key.
    """
    first, wanted = 0, KeyRange.of_prefix(prefix)
    oldest: dict[KeyRange, int] = {}
    for view in (view for page in pages_backward(source, source.first_index, revision) for view in reversed([*page])):
        if (index := view.entry.index) < (first or revision) - GAP_MAX:
            break
        command = command_of(view)
        if command is not None and is_for_range(command) and wanted.overlaps(keys := deleted_ranges(command)[0]):
            if keys not in oldest:
                oldest[keys] = oldest_creation(list_keys, prefix, keys) or revision
            if oldest[keys] < index:
                first = index
    return first


def warn_if_inside_deletion(source: LogSource, list_keys: Lister, prefix: bytes, revision: int) -> None:
    """Warn if a revision lies between two batches of a deletion. The arguments are those of `unfinished_deletion()`."""
    if first := unfinished_deletion(source, list_keys, prefix, revision):
        note(
            f"warning: revision {revision} lies inside a deletion, which had already removed some of its keys",
            f"for the state before it, use --revision {first - 1}",
        )


def warn_of_unchecked(revision: int, error: CommandError) -> None:
    """Warn that an error has prevented that check. The state of the revision does not depend on it."""
    note(f"warning: cannot check whether revision {revision} lies inside a deletion: {error.what}")
