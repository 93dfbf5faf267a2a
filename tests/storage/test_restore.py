"""A data directory made from a snapshot: whole under its name, or not there."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftnode.config.data_files import WATERMARK_BOOT
from raftnode.core.errors import StorageError
from raftnode.core.membership import make_configuration
from raftnode.core.types import HardState
from raftnode.storage.data_dir import DataDir, DataDirError, NodeIdentity, origin_of, read_identity, restored_index_of
from raftnode.storage.restore import restore_data_dir
from raftnode.storage.snapshot_file import StoredSnapshot
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal


def a_snapshot(directory: Path, state: bytes = b"state") -> StoredSnapshot:
    """Take a snapshot of entry 10 in another cluster."""
    writer = SnapshotStore(directory, cluster_id="old").writer(10, 3, make_configuration([7]))
    writer.write(state)
    writer.write(b"more of it")
    return writer.finish()


def restore(path: Path, source: StoredSnapshot, **more: object) -> tuple[NodeIdentity, StoredSnapshot]:
    """Make node 1 of a new cluster of two."""
    return restore_data_dir(
        path,
        source,
        cluster_id="new",
        cluster_name="demo",
        node_id=1,
        node_name="n1",
        address="127.0.0.1:7001",
        voters={1: b"", 2: b""},
        **more,
    )


def test_a_restored_node_goes_on_after_the_snapshot(tmp_path: Path) -> None:
    """It has the state, the new members, and a log that ends where the snapshot does, in its term.

    What is returned is where it says that it is, and not where it was made.
    """
    source = a_snapshot(tmp_path / "old")
    _, stored = restore(tmp_path / "n1", source, skip_indexes=5)
    assert (stored.index, stored.term, stored.cluster_id) == (15, 3, "new")
    assert stored.configuration.voters == (1, 2)
    store = SnapshotStore(tmp_path / "n1" / "snapshots")
    assert store.latest() == stored
    assert list(store.chunks(stored)) == [b"state", b"more of it"]
    wal = Wal.open(tmp_path / "n1" / "wal")
    assert (wal.snapshot_metadata(), wal.last_index, wal.load_hard_state()) == ((15, 3), 15, HardState(3, None))
    wal.close()


def test_a_restored_directory_says_from_what(tmp_path: Path) -> None:
    """The same of each node that was restored from one snapshot, whoever took it and when; another of every other."""
    first = a_snapshot(tmp_path / "a")
    same, other = a_snapshot(tmp_path / "b"), a_snapshot(tmp_path / "c", b"later")
    made = [restore(tmp_path / f"n{at}", source)[0] for at, source in enumerate((first, same, other))]
    made.append(restore(tmp_path / "skipped", first, skip_indexes=1)[0])
    origins = [origin_of(identity.instance_id) for identity in made]
    assert origins[0] == f"10-3-{first.checksum:08x}" == origins[1]
    assert len({*origins}) == 3
    assert len({identity.instance_id for identity in made}) == 4


def test_an_empty_directory_is_restored_to(tmp_path: Path) -> None:
    """As a mount point is, whose parent may be another user's; what the operator put there stays."""
    (tmp_path / "n1" / "lost+found").mkdir(parents=True)
    (tmp_path / "n1" / "node.toml").write_text("mine")
    (tmp_path / "n1" / "tls").mkdir()
    restore(tmp_path / "n1", a_snapshot(tmp_path / "old"))
    DataDir.open(tmp_path / "n1").close()
    assert sorted(os.listdir(tmp_path / "n1")) == [
        "LOCK",
        "identity.json",
        "lost+found",
        "node.toml",
        "snapshots",
        "tls",
        "wal",
        "watermark-boot.json",
    ]
    assert (tmp_path / "n1" / "node.toml").read_text() == "mine"


def test_nothing_is_restored_over(tmp_path: Path) -> None:
    """Nor over what comes into being meanwhile, as from another restore to the same directory."""
    source = a_snapshot(tmp_path / "old")
    (tmp_path / "file").touch()
    with pytest.raises(DataDirError, match="not a directory"):
        restore(tmp_path / "file", source)
    first: list[NodeIdentity] = []

    def overtake(_size: int) -> None:
        if not first:
            first.append(restore(tmp_path / "n1", source)[0])

    with pytest.raises(DataDirError, match=r"not empty: it has identity\.json, snapshots, wal and 1 more"):
        restore(tmp_path / "n1", source, progress=overtake)
    assert read_identity(tmp_path / "n1") == first[0]
    assert sorted(os.listdir(tmp_path / "n1")) == ["identity.json", "snapshots", "wal", WATERMARK_BOOT]


def test_of_two_restores_that_finish_at_once_one_wins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both have found the directory empty; the other's part is moved back and removed."""
    source = a_snapshot(tmp_path / "old")
    winner, _ = restore(tmp_path / "n1", source)
    monkeypatch.setattr("raftnode.storage.restore.check_unused", lambda path: None)
    with pytest.raises(StorageError, match="cannot rename"):
        restore(tmp_path / "n1", source)
    DataDir.open(tmp_path / "n1").close()
    assert read_identity(tmp_path / "n1") == winner
    assert not list((tmp_path / "n1").glob("*.part"))


def test_a_restore_removes_what_it_made_and_nothing_else(tmp_path: Path) -> None:
    """If it fails, the directory goes too, unless it was there before. What others call `.part` stays."""
    source = a_snapshot(tmp_path / "old")
    (tmp_path / "n1.part").mkdir()
    (tmp_path / "n1.part" / "precious").touch()
    (tmp_path / "n2" / "restore-killed.part").mkdir(parents=True)

    def give_up(size: int) -> None:
        raise KeyboardInterrupt

    for name in ("n1", "n2"):
        with pytest.raises(KeyboardInterrupt):
            restore(tmp_path / name, source, progress=give_up)
    assert sorted(os.listdir(tmp_path)) == ["n1.part", "n2", "old"]
    for name in ("n1", "n2"):
        restore(tmp_path / name, source)
    assert os.listdir(tmp_path / "n1.part") == ["precious"]
    assert "restore-killed.part" in os.listdir(tmp_path / "n2")


@pytest.mark.parametrize(
    ("capacity", "own", "known", "expected"),
    [
        ("voter", "a.15-3-0a0b0c0d+bumped", ["b.9-3-0a0b0c0d"], 15),
        ("voter", "a", ["b.15-3-0a0b0c0d"], 0),
        ("learner", "a.15", ["b.9-3-0a0b0c0d"], 15),
        ("learner", "a", ["b", "c.99-3-0a0b0c0d", "d.15-3-0a0b0c0d"], 15),
        ("observer", "a", ["b", "c.15"], 15),
        ("learner", "a", ["b", "c.", "d.x", "e.²"], 0),
    ],
    ids=["restored", "formatted", "joined", "joined before 0.8.0", "met no founder", "never restored"],
)
def test_each_member_knows_the_index_of_the_restore(
    tmp_path: Path, capacity: str, own: str, known: list[str], expected: int
) -> None:
    identity, _ = restore(tmp_path / "n1", a_snapshot(tmp_path / "old"), skip_indexes=5)
    assert restored_index_of(identity, []) == 15
    assert restored_index_of(replace(identity, capacity=capacity, instance_id=own), known) == expected
