"""raftctl snapshot rehearse: a backup is tried out beside the live cluster, and nothing is left of it."""

from collections.abc import Mapping
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.cluster.comparison import KeyPage
from raftctl.commands.snapshot.rehearse import Rehearsal
from raftnode.wire.client import ErrorCode, Failed, GetStatus, LogEntryView, Read, StatusResult
from raftnode.wire.kv import KeyValue
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.support.fake_node import CLUSTER_ID, FakeCluster


def page(applied: int, revisions: Mapping[str, int]) -> KeyPage:
    """Return keys whose values tell their revisions."""
    items = [KeyValue(key.encode(), b"%d" % revision, revision, revision, 1) for key, revision in revisions.items()]
    return KeyPage(applied, {item.key: item for item in items}, None)


@pytest.mark.parametrize(
    ("live", "changed", "difference"),
    [
        (page(10, {"a": 3, "b": 7}), 0, ""),
        (page(13, {"a": 11, "c": 12}), 3, ""),
        (page(12, {"a": 2, "b": 7}), 1, "key a: revision 3"),
        (page(12, {"a": 3, "b": 7, "c": 5}), 1, "key c: absent in the backup"),
        (page(11, {}), 2, "2 keys differ, though the live cluster has only 1 entry"),
    ],
    ids=["equal", "written since", "another value", "missing in the backup", "lost by the live cluster"],
)
def test_only_what_was_written_since_may_differ(live: KeyPage, changed: int, difference: str) -> None:
    """The backup ends at entry 10, with a at revision 3 and b at revision 7."""
    found = Rehearsal(10)
    found.compare(page(11, {"a": 3, "b": 7}), live, None)
    found.finish()
    assert found.changed == changed
    assert found.difference.startswith(difference)
    assert bool(found.difference) == bool(difference)


def test_keys_that_end_or_change_together_are_no_difference() -> None:
    """The lock has ended in the restored cluster only. One entry of the live cluster has deleted two keys."""
    found = Rehearsal(10, frozenset([b"lock"]), keys_per_entry=1000)
    found.compare(page(12, {"a": 3, "b": 7}), page(11, {"lock": 5}), None)
    found.finish()
    assert (found.changed, found.difference) == (2, "")


def test_a_backup_is_compared_with_its_own_cluster_only(cluster: FakeCluster, tmp_path: Path, cli: Cli) -> None:
    """Exit 8 before anything is restored, with the way to do without."""
    file = make_snapshot(tmp_path, log_entries(20)).path
    got = cli(f"snapshot rehearse {file}")
    assert (got.code, got.err.endswith(f"raftctl snapshot rehearse --no-compare {file}\n")) == (8, True)
    got = cli(f"snapshot rehearse {file} --credentials {tmp_path / 'nowhere'}")
    assert (got.code, got.err.endswith(f"snapshot rehearse --no-compare {file}\n")) == (2, True)


def test_a_new_leader_has_not_lost_what_it_has_yet_to_commit(cluster: FakeCluster, tmp_path: Path, cli: Cli) -> None:
    """The commit index in its status is below the backup's index."""
    file = make_snapshot(tmp_path, log_entries(2), CLUSTER_ID).path
    cluster.log = [LogEntryView(entry, "") for entry in log_entries(2)]
    cluster.interfere = lambda node, request: (
        StatusResult(0, replace(cluster.status(node), commit_index=1)) if isinstance(request, GetStatus) else None
    )
    got = cli(f"snapshot rehearse {file} -o json")
    assert (got.code, got.json["live"]["entries_behind"]) == (0, 0)


def test_who_may_read_no_keys_is_first_told_to_do_without(cluster: FakeCluster, tmp_path: Path, cli: Cli) -> None:
    """The role backup is meant to have no such right."""
    cluster.interfere = lambda _, request: (
        Failed(request.id, ErrorCode.DENIED, "bk may not read") if isinstance(request, Read) else None
    )
    file = make_snapshot(tmp_path, log_entries(20)).path
    got = cli(f"snapshot rehearse {file}")
    assert (got.code, got.advice[0]) == (9, f"snapshot rehearse --no-compare {file}")
    assert "comparing needs the right to read keys; check your identity" in " ".join(got.err.split())
