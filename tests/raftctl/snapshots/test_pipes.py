"""A snapshot is read from standard input or a pipe as from a file."""

import gzip
import io
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import log_entries, make_snapshot

Pipe = Callable[[bytes], str]


@pytest.fixture
def snapshot(tmp_path: Path) -> Path:
    """A snapshot that fits into a pipe's buffer."""
    return Path(make_snapshot(tmp_path / "store", log_entries(60)).path)


@pytest.fixture(params=["standard input", "pipe"])
def pipe(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pipe]:
    """Returns the argument under which some data can be read once: -, or a path as from <(...)."""
    readers: list[int] = []

    def fill(data: bytes) -> str:
        if request.param == "standard input":
            monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
            return "-"
        reader, writer = os.pipe()
        readers.append(reader)
        with open(writer, "wb") as file:
            file.write(data)
        return f"/dev/fd/{reader}"

    yield fill
    for reader in readers:
        os.close(reader)


@pytest.mark.parametrize("command", ["snapshot verify", "snapshot inspect"])
def test_a_pipe_is_checked_like_a_file(snapshot: Path, pipe: Pipe, cli: Cli, command: str) -> None:
    name = pipe(snapshot.read_bytes())
    assert cli(f"{command} {name} -o json").json == cli(f"{command} {snapshot} -o json").json | {"file": name}


def test_keys_are_exported_from_a_pipe(snapshot: Path, pipe: Pipe, cli: Cli) -> None:
    piped = cli("kv export --snapshot", pipe(snapshot.read_bytes()))
    assert (piped.code, piped.out) == (0, cli(f"kv export --snapshot {snapshot}").out)


@pytest.mark.parametrize("options", ["", "--skip-indexes 1000"])
def test_a_pipe_is_restored_like_a_file(
    snapshot: Path, cluster_file: Path, tmp_path: Path, pipe: Pipe, cli: Cli, options: str
) -> None:
    restore = f"snapshot restore -f {cluster_file} --name m1 {options} -o json"
    expected = cli(f"{restore} {snapshot} --data-dir {tmp_path / 'other'}").json
    assert cli(f"{restore} --dry-run", pipe(snapshot.read_bytes())).json["sha256"] == expected["sha256"]
    assert not (tmp_path / "m1").exists()
    name = pipe(snapshot.read_bytes())
    expected["snapshot"]["file"] = name
    assert cli(restore, name).json == expected | {"data_dir": str(tmp_path / "m1")}
    ours, theirs = (cli(f"snapshot inspect --data-dir {tmp_path / each} -o json").json for each in ("m1", "other"))
    for field in ("index", "revision", "sessions", "prefixes"):
        assert ours[field] == theirs[field]


@pytest.mark.parametrize("options", ["", "--dry-run"])
def test_a_damaged_stream_restores_nothing(
    snapshot: Path, cluster_file: Path, tmp_path: Path, pipe: Pipe, cli: Cli, options: str
) -> None:
    data = snapshot.read_bytes()
    for damaged in (b"", data[:300], data[:-1], data + b"changed: true\n"):
        name = pipe(damaged)
        got = cli(f"snapshot restore {name} -f {cluster_file} --name m1 {options}")
        assert (got.code, got.error) == (3, "E_DAMAGED")
        assert f"{'standard input' if name == '-' else name} is damaged" in got.err
        assert not (tmp_path / "m1").exists()


def test_a_used_directory_is_refused_before_the_stream_is_read(
    cluster_file: Path, tmp_path: Path, pipe: Pipe, cli: Cli
) -> None:
    (tmp_path / "m1" / "wal").mkdir(parents=True)
    assert cli(f"snapshot restore -f {cluster_file} --name m1", pipe(b"no snapshot")).error == "E_EXISTS"


def test_advice_does_not_read_a_pipe_again(snapshot: Path, cluster_file: Path, pipe: Pipe, cli: Cli) -> None:
    restore = f"snapshot restore -f {cluster_file} --name m1"
    got = cli(restore, pipe(gzip.compress(snapshot.read_bytes())))
    assert (got.error, got.err.splitlines()[-1].strip()) == ("E_COMPRESSED", "pipe it through gzip -dc")
    got = cli(restore, pipe(snapshot.read_bytes().replace(b"\n", b"\r\n")))
    assert (got.error, got.err.splitlines()[-1].strip()) == ("E_DAMAGED", "copy it again as binary data")


def test_a_command_that_needs_a_file_refuses_a_pipe(snapshot: Path, pipe: Pipe, cli: Cli) -> None:
    got = cli("snapshot rehearse", pipe(snapshot.read_bytes()))
    assert (got.code, got.error, "needs a regular file" in got.err) == (2, "E_FILE", True)
