"""Another data directory appears at the path of a node's own, as a volume does that is mounted late."""

import asyncio
import io
import itertools
import zlib
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftnode.cli_common.errors import ConflictError
from raftnode.client.errors import ClientError
from raftnode.config import data_files
from raftnode.daemon import server
from raftnode.daemon.log import LogWriter
from raftnode.daemon.quota_file import save_quotas
from raftnode.daemon.start_check import lost_while_running
from raftnode.daemon.tls.files import TlsFiles
from raftnode.embedded import Node, NodeFailed
from raftnode.provisioning.format import formatting
from raftnode.storage.address_overrides import try_save_overrides
from raftnode.storage.data_dir import DataDir, DataDirError, read_identity
from raftnode.storage.data_dir_check import DataDirCheck
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.guard import LATE_VOLUME, DataDirTaken
from raftnode.storage.wal import Wal
from tests.embedded.nodes import Counters, address
from tests.storage.directories import make
from tests.support.waiting import until


class Volume:
    """A data directory that can be mounted at `path`. Two renames stand for the mount."""

    def __init__(self, top: Path) -> None:
        self.path, self._unmounted, self._hidden = top / "data", top / "volume", top / "hidden"
        # It differs from the node's own only in its instance.
        make(str(self._unmounted))
        self.is_mounted = False
        self._mounted_files: dict[Path, bytes | None] = {}

    def add(self, name: str, content: bytes = b"") -> None:
        (self._unmounted / name).write_bytes(content)

    def mount(self) -> None:
        self.path.rename(self._hidden)
        self._unmounted.rename(self.path)
        self.is_mounted, self._mounted_files = True, self._files()

    def unmount(self) -> None:
        self.path.rename(self._unmounted)
        self._hidden.rename(self.path)

    def mount_after(self, changes: int, patch: pytest.MonkeyPatch) -> None:
        """Mount it after this many changes by path, whichever code makes them."""
        count = itertools.count(1)

        def counted(method: Callable[..., Any]) -> Callable[..., Any]:
            def call(*arguments: Any) -> Any:
                result = method(*arguments)
                if next(count) == changes:
                    self.mount()
                return result

            return call

        for name in ("create", "make_directory", "rename", "remove", "lock"):
            patch.setattr(RealFilesystem, name, counted(getattr(RealFilesystem, name)))

    def assert_untouched(self) -> None:
        assert self._files() == self._mounted_files

    def _files(self) -> dict[Path, bytes | None]:
        return {path: path.read_bytes() if path.is_file() else None for path in self.path.rglob("*")}


@pytest.fixture
def volume(tmp_path: Path) -> Volume:
    return Volume(tmp_path)


@pytest.fixture
def data_dir(volume: Volume) -> Iterator[DataDir]:
    make(str(volume.path))
    with closing(DataDir.open(volume.path)) as opened:
        yield opened


def tls_files(data_dir: DataDir) -> TlsFiles:
    return TlsFiles(data_dir.path, "demo", "n1", fs=data_dir.fs)


WRITES: dict[str, Callable[[DataDir], object]] = {
    "end of the join": DataDir.finish_join,
    "level": lambda data_dir: data_dir.raise_level(2),
    "instance": lambda data_dir: data_dir.remember_instance(2, "other"),
    "boot": DataDir.next_boot,
    "addresses": lambda data_dir: try_save_overrides(data_dir, {}),
    "record of the TLS directory": lambda data_dir: tls_files(data_dir).record_directory(in_use=True),
    "end of plaintext": lambda data_dir: tls_files(data_dir).legacy_plaintext.end(),
    "file that exists": lambda data_dir: data_dir.fs.open(f"{data_dir.path}/identity.json", writable=True),
}


@pytest.mark.parametrize("write", WRITES)
def test_a_write_is_refused_with_the_advice_for_a_late_volume(volume: Volume, data_dir: DataDir, write: str) -> None:
    volume.add(data_files.NEVER_TLS)
    volume.mount()
    with pytest.raises(DataDirTaken, match="belongs to another node") as caught:
        WRITES[write](data_dir)
    volume.assert_untouched()
    error = lost_while_running(caught.value, data_dir.identity)
    assert (error.code, error.next_step) == ("E_DATA_DIR", LATE_VOLUME)


def test_an_ignored_refusal_is_reported_once_and_lasts(volume: Volume, data_dir: DataDir) -> None:
    reported: list[DataDirTaken] = []
    data_dir.fs.on_taken = reported.append
    with closing(Wal.open(data_dir.wal_path, data_dir.fs)) as wal:
        volume.mount()
        save_quotas(data_dir, {1: 1}, LogWriter("n1", wall_clock=lambda: 0.0, stream=io.StringIO()))
        volume.assert_untouched()
        volume.unmount()
        with pytest.raises(DataDirTaken):
            DataDirCheck(data_dir, wal).check()
    assert len(reported) == 1


@pytest.mark.parametrize("state", ["changed", "missing", "damaged"])
def test_only_the_valid_identity_of_another_is_refused(data_dir: DataDir, state: str) -> None:
    file = Path(data_dir.path, "identity.json")
    data_dir.raise_level(2)
    if state == "missing":
        file.unlink()
    elif state == "damaged":
        file.write_bytes(b"damaged")
    data_dir.finish_join()
    assert read_identity(data_dir.path) == data_dir.identity


def test_the_identity_of_a_newer_version_is_anothers(volume: Volume, data_dir: DataDir) -> None:
    content = b'{"format_version":99}'
    volume.add("identity.json", b'{"checksum":"%08x","content":%b}\n' % (zlib.crc32(content), content))
    volume.mount()
    with pytest.raises(DataDirTaken, match="has format 99"):
        data_dir.finish_join()


def test_a_format_does_not_replace_a_damaged_identity(volume: Volume, monkeypatch: pytest.MonkeyPatch) -> None:
    volume.add("identity.json", b"damaged")
    volume.mount_after(1, monkeypatch)
    with pytest.raises(DataDirError, match="already holds"):
        make(str(volume.path))
    assert (volume.path / "identity.json").read_bytes() == b"damaged"


def test_a_format_explains_a_mount_between_a_check_and_its_change(
    volume: Volume, monkeypatch: pytest.MonkeyPatch
) -> None:
    rename = RealFilesystem.rename

    def late(fs: RealFilesystem, source: str, target: str) -> None:
        if target.endswith("identity.json"):
            volume.mount()
        rename(fs, source, target)

    monkeypatch.setattr(RealFilesystem, "rename", late)
    with pytest.raises(ConflictError) as caught, formatting(volume.path):
        make(str(volume.path))
    volume.assert_untouched()
    assert caught.value.next_step == LATE_VOLUME


def embedded(volume: Volume) -> Node[Counters]:
    return Node(volume.path, Counters(), name="a", members={"a": address()}, settings={"snapshot": {"keep": 1}})


def test_a_volume_that_appears_at_any_step_of_a_node_stays_as_it_is(tmp_path: Path) -> None:
    """The node formats its directory, starts, takes and prunes snapshots, and stops."""

    async def live(volume: Volume) -> None:
        async with embedded(volume) as node:
            for _ in range(2):
                await node.apply(Counters.add, "x")
                await node.snapshot()

    for changes in itertools.count(2):
        volume, failure = Volume(tmp_path / str(changes)), ""
        with pytest.MonkeyPatch.context() as patch:
            volume.mount_after(changes, patch)
            try:
                asyncio.run(live(volume))
            except (NodeFailed, ClientError) as error:
                failure = str(error)
        if not volume.is_mounted:
            break
        if "it belongs to node n1" in failure:
            # It appeared between the format and the start, so the node has opened it as its directory.
            (volume.path / data_files.LOCK).unlink()
        else:
            assert LATE_VOLUME in failure, changes
        volume.assert_untouched()
    assert not failure
    assert changes > 20


def test_a_refused_event_stops_the_node_before_its_next_regular_check(
    volume: Volume, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server.Server, "_watch_data", lambda *_: asyncio.Event().wait())

    async def main() -> None:
        async with embedded(volume) as node:
            await node.apply(Counters.add, "x")
            volume.mount()
            # A node that works notes that beside its events.
            await until(lambda: node.leader is None)

    with pytest.raises(NodeFailed, match="start the node again"):
        asyncio.run(main())
    volume.assert_untouched()
