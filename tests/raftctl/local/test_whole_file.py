"""Files that commands write: whole under their name or not there, and nothing else is touched."""

import errno
import os
import signal
import stat
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from raftctl.local.atomic_write import rename, whole_directory, whole_file
from raftnode.cli_common.errors import RefusedError, UsageError
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import make_data_dir


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def test_a_file_appears_when_it_is_whole(tmp_path: Path) -> None:
    """Until then, it is a file of its own that only the user may read."""
    with whole_file(str(tmp_path / "file")) as write:
        write(b"one ")
        (part,) = tmp_path.iterdir()
        assert (part.name[:5], part.suffix, mode(part)) == ("file.", ".part", 0o600)
        write(b"two")
    assert os.listdir(tmp_path) == ["file"]
    assert ((tmp_path / "file").read_bytes(), mode(tmp_path / "file")) == (b"one two", 0o600)


def test_the_data_is_on_the_disk_before_its_name_and_the_name_before_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a power failure could leave an empty file under the name, after the older backups were removed."""
    synced = []

    def note(descriptor: int) -> None:
        names = sorted(name for name in os.listdir(tmp_path) if ".part" not in name)
        synced.append(("parent" if os.path.samestat(os.fstat(descriptor), tmp_path.stat()) else "part", *names))

    monkeypatch.setattr("os.fsync", note)
    with whole_file(str(tmp_path / "a")) as write:
        write(b"data")
    rename(str(tmp_path / "a"), str(tmp_path / "b"))
    with whole_directory(str(tmp_path / "c")):
        pass
    assert synced == [("part",), ("parent", "a"), ("parent", "b"), ("part", "b"), ("parent", "b", "c")]


def test_a_directory_is_replaced_whole_and_only_on_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the new one cannot get the name, the old one gets it back."""
    path, move = tmp_path / "tls", os.rename

    def write(name: str, *, replace: bool) -> None:
        with whole_directory(str(path), replace=replace) as part:
            Path(part, name).touch()

    def fail_for_the_new_one(source: str, target: str) -> None:
        if source.endswith(".part"):
            raise OSError(errno.EIO, "Input/output error")
        move(source, target)

    write("first", replace=False)
    with pytest.raises(RefusedError):
        write("second", replace=False)
    with monkeypatch.context() as patch:
        patch.setattr("os.rename", fail_for_the_new_one)
        with pytest.raises(UsageError):
            write("second", replace=True)
    assert (os.listdir(tmp_path), os.listdir(path)) == (["tls"], ["first"])
    write("third", replace=True)
    assert (os.listdir(tmp_path), os.listdir(path)) == (["tls"], ["third"])


def test_an_edited_file_keeps_its_mode_and_its_owner(tmp_path: Path) -> None:
    """The nodes' user must still be able to read a cluster file that root has changed."""
    path, owner = tmp_path / "file", os.geteuid() or 65534
    path.touch()
    path.chmod(0o640)
    os.chown(path, owner, -1)
    with whole_file(str(path), replace=True, keep_access=True) as write:
        write(b"data")
    assert (mode(path), path.stat().st_uid) == (0o640, owner)


def test_a_backup_may_be_for_others_too(tmp_path: Path, cli: Cli) -> None:
    """Whatever the umask is. Without the option it is for its owner."""
    directory, old = make_data_dir(tmp_path / "data"), os.umask(0o077)
    try:
        for command in (f"snapshot save {tmp_path}/file", f"log export 1 1 --file {tmp_path}/file"):
            assert cli(f"{command} --force --data-dir {directory} --mode 644").code == 0
            assert mode(tmp_path / "file") == 0o644
            assert cli(f"{command} --force --data-dir {directory}").code == 0
            assert mode(tmp_path / "file") == 0o600
            got = cli(f"{command} --force --data-dir {directory} --mode 888")
            assert (got.code, "--mode cannot be '888'" in got.err) == (2, True)
    finally:
        os.umask(old)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_what_root_writes_for_a_service_belongs_to_its_user(tmp_path: Path) -> None:
    """Backups and certificates. Any other file is for root only."""
    os.chown(tmp_path, 65534, 65534)
    for name, shared in (("backup", True), ("other", False)):
        with whole_file(str(tmp_path / name), shared=shared) as write:
            write(b"data")
    with whole_directory(str(tmp_path / "tls")) as part:
        Path(part, "node.key").touch(0o600)
    owners = {path.name: path.stat().st_uid for path in tmp_path.rglob("*")}
    assert owners == {"backup": 65534, "other": 0, "tls": 65534, "node.key": 65534}


def test_of_two_writers_of_one_name_each_writes_a_whole_file(tmp_path: Path) -> None:
    """The second one to finish is refused, or replaces the first one's if it was told to."""
    path = tmp_path / "file"

    def write_both(*, replace: bool) -> None:
        with whole_file(str(path), replace=replace) as slow:
            slow(b"slow")
            with whole_file(str(path), replace=replace) as fast:
                fast(b"fast")
            assert path.read_bytes() == b"fast"

    with pytest.raises(RefusedError, match="exists already"):
        write_both(replace=False)
    assert path.read_bytes() == b"fast"
    write_both(replace=True)
    assert path.read_bytes() == b"slow"
    assert os.listdir(tmp_path) == ["file"]


def test_a_disk_without_hard_links_is_written_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file that came into being meanwhile is still not replaced."""

    def refuse(*_: object) -> None:
        raise PermissionError(1, "Operation not permitted")

    monkeypatch.setattr("os.link", refuse)
    with whole_file(str(tmp_path / "file")) as write:
        write(b"data")
    with pytest.raises(RefusedError, match="exists already"), whole_file(str(tmp_path / "other")) as write:
        (tmp_path / "other").touch()
    assert sorted(os.listdir(tmp_path)) == ["file", "other"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_an_interrupted_writer_removes_its_own_file_only(tmp_path: Path, number: signal.Signals) -> None:
    """What others have called .part is theirs."""
    (tmp_path / "file.part").mkdir()
    (tmp_path / "file.0011223344556677.part").touch()
    before = signal.getsignal(number)
    with pytest.raises(KeyboardInterrupt), whole_file(str(tmp_path / "file")):
        signal.raise_signal(number)
    assert sorted(os.listdir(tmp_path)) == ["file.0011223344556677.part", "file.part"]
    assert signal.getsignal(number) is before


def test_what_is_ignored_does_not_interrupt(tmp_path: Path) -> None:
    """As under nohup(1)."""
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with whole_file(str(tmp_path / "file")):
            signal.raise_signal(signal.SIGHUP)
    finally:
        signal.signal(signal.SIGHUP, before)
    assert (tmp_path / "file").exists()


def test_a_link_stays_and_a_fifo_is_written_to(tmp_path: Path) -> None:
    """Neither is ever replaced by a plain file."""
    (tmp_path / "disk").mkdir()
    (tmp_path / "disk" / "file").write_bytes(b"old")
    (tmp_path / "link").symlink_to("disk/file")
    with whole_file(str(tmp_path / "link"), replace=True) as write:
        write(b"new")
    assert (tmp_path / "link").is_symlink()
    assert (tmp_path / "disk" / "file").read_bytes() == b"new"
    assert os.listdir(tmp_path / "disk") == ["file"]

    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    got: list[bytes] = []
    reader = threading.Thread(target=lambda: got.append(fifo.read_bytes()))
    reader.start()
    with whole_file(str(fifo), replace=True) as write:
        write(b"data")
    reader.join()
    assert (got, fifo.is_fifo()) == ([b"data"], True)


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (lambda path: path.mkdir(), "directory"),
        (lambda path: path.symlink_to("missing/file"), "missing does not exist"),
    ],
)
def test_what_cannot_be_written_says_why(tmp_path: Path, make: Callable[[Path], None], reason: str) -> None:
    """Exit 2, and nothing is left."""
    make(tmp_path / "it")
    with pytest.raises(UsageError) as caught, whole_file(str(tmp_path / "it"), replace=True):
        pass
    assert reason in caught.value.why
    assert os.listdir(tmp_path) == ["it"]


@pytest.mark.parametrize("name", ["missing/file", "link/file"])
def test_a_missing_directory_may_be_a_disk_that_is_not_mounted(tmp_path: Path, name: str) -> None:
    """raftctl neither makes it nor says how: the backups would go to the local disk."""
    (tmp_path / "link").symlink_to("missing")
    target = tmp_path / name
    with pytest.raises(UsageError) as caught, whole_file(str(target)):
        pass
    assert caught.value.next_step == f"check the path, and whether the disk of {target.parent} is mounted"
    assert os.listdir(tmp_path) == ["link"]


def test_a_disk_without_fsync_for_directories_is_written_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Shared folders of VirtualBox are such disks."""
    fsync = os.fsync

    def refuse_directories(descriptor: int) -> None:
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        fsync(descriptor)

    monkeypatch.setattr("os.fsync", refuse_directories)
    with whole_file(str(tmp_path / "file")) as write:
        write(b"data")
    with whole_directory(str(tmp_path / "directory")) as part:
        Path(part, "in it").touch()
    assert sorted(os.listdir(tmp_path)) == ["directory", "file"]


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="this system has no /dev/full")
@pytest.mark.parametrize("words", ["log export 1 2 --data-dir {} --file", "snapshot save --data-dir {}"])
def test_a_full_disk_is_exit_6(tmp_path: Path, cli: Cli, words: str) -> None:
    """For every command that writes a file."""
    (tmp_path / "full").symlink_to("/dev/full")
    got = cli(words.format(make_data_dir(tmp_path / "data")), str(tmp_path / "full"), "--force")
    assert got.code == 6
    assert "E_NO_SPACE" in got.err
    assert (tmp_path / "full").is_char_device()


def test_force_is_not_advised_for_a_directory(tmp_path: Path) -> None:
    with pytest.raises(UsageError) as caught, whole_file(str(tmp_path)):
        pass
    assert caught.value.next_step == "specify a file name"
