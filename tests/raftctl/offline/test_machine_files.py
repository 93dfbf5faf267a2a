"""The commands that read files, with those of an embedded machine whose class they do not have."""

import contextlib
from pathlib import Path

import pytest

from raftnode.core.types import EntryKind, HardState, LogEntry
from raftnode.embedded import Machine, command
from raftnode.embedded.adapter import Adapter
from raftnode.machine.sessions.machine import SessionMachine, encode_write
from raftnode.storage.data_dir import DataDir, read_identity
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal
from raftnode.wire.calls import MachineId, conflict
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import OLD_CLUSTER, configuration, make_data_dir


class Store(Machine):
    values: dict[str, int] = {}

    @command
    def add(self, name: str, by: int = 1) -> None:
        self.values[name] = self.values.get(name, 0) + by


def make_snapshot(path: Path, calls: int = 1) -> str:
    adapter = Adapter(Store())
    for index in range(calls):
        adapter.apply(index, adapter.encode(Store.add, ("visits",), {}))
    writer = SnapshotStore(path / "store", cluster_id=OLD_CLUSTER).writer(5, 1, configuration())
    for chunk in SessionMachine(adapter).snapshot():
        writer.write(chunk)
    return writer.finish().path


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    path, adapter = make_data_dir(tmp_path / "n1", entries=0, snapshot=0), Adapter(Store())
    with contextlib.closing(DataDir.open(path)) as opened:
        opened.keep_machine((adapter.id.name, adapter.id.version, adapter.id.shapes))
    call = encode_write(0, 0, 0, adapter.encode(Store.add, ("visits",), {"by": 2}))
    with contextlib.closing(Wal.open(path / "wal")) as wal:
        wal.save_hard_state(HardState(2, 3))
        wal.append([LogEntry(1, 1, b"", EntryKind.NOOP), LogEntry(1, 2, call)])
        wal.note_commit(2)
        wal.sync()
    return path


def test_the_log_shows_calls(cli: Cli, data_dir: Path) -> None:
    for words in ("tail", "range 1 2"):
        assert cli(f"log {words} --data-dir {data_dir} -o jsonl").lines[1]["summary"] == 'add "visits" by=2'


@pytest.mark.parametrize("has_identity", [True, False])
def test_a_directory_is_not_saved_as_an_empty_store(cli: Cli, data_dir: Path, has_identity: bool) -> None:
    if not has_identity:
        (data_dir / "identity.json").write_text("damaged")
    file = data_dir.parent / "backup.snap"
    assert cli(f"snapshot save {file} --data-dir {data_dir} --entries all --accept-damage").error == "E_MACHINE"
    assert not file.exists()


@pytest.mark.parametrize("verb", ["inspect", "verify"])
def test_a_snapshot_shows_its_machine_and_no_keys(cli: Cli, tmp_path: Path, verb: str) -> None:
    file = make_snapshot(tmp_path)
    text, record = cli(f"snapshot {verb} {file}").out, cli(f"snapshot {verb} {file} -o json").json
    assert "machine Store version 1" in text
    assert "key" not in text.replace(file, "").lower()
    assert (record["machine"]["name"], record["machine"]["version"], record["keys"]) == ("Store", 1, 0)


def test_the_commands_that_read_keys_are_refused(cli: Cli, tmp_path: Path) -> None:
    file = make_snapshot(tmp_path)
    assert cli(f"kv export --snapshot {file}").error == "E_MACHINE"
    assert cli(f"snapshot rehearse {file} --no-compare").error == "E_MACHINE"


@pytest.mark.parametrize("calls", [0, 1])
def test_a_restored_directory_belongs_to_the_machine(cli: Cli, cluster_file: Path, calls: int) -> None:
    done = cli(f"snapshot restore {make_snapshot(cluster_file.parent, calls)} -f {cluster_file} --name m1")
    assert (done.code, "start the program of Store" in done.err) == (0, True)
    restored = MachineId(*read_identity(cluster_file.parent / "m1").machine)
    assert conflict(Adapter(Store()).id, restored, "it") is None
    assert conflict(MachineId("Other", 1, (0,)), restored, "it")
