"""The file that `bundle create` writes, as it stands and below its checksums, read by the commands that take it."""

import contextlib
import hashlib
import zipfile
import zlib
from collections.abc import Mapping
from io import BytesIO
from pathlib import Path

from raftctl.bundle.format import MANIFEST
from raftctl.bundle.recording import Recording
from raftctl.cluster.connection import Cluster
from raftnode.cli_common.errors import CommandError
from raftnode.client.deadline import Deadline
from raftnode.wire.client import EventRecord, GetDetails, SnapshotInfo
from tests.fuzz.command_targets import run_command
from tests.fuzz.target import Target
from tests.support.fake_node import FakeCluster

COMMANDS = (
    ("status", "-o", "yaml"),
    ("cluster", "health"),
    ("log", "range", "1", "99", "-o", "json"),
    ("log", "tail"),
    ("log", "stats"),
    ("log", "export", "1", "99"),
    ("events", "list", "--since", "10m"),
    ("events", "tail", "--since", "1:1"),
    ("snapshot", "list"),
)


def bundle_targets(directory: Path) -> list[Target]:
    """Return every target of this room. The files are in `directory`."""
    path = directory / "bundle.zip"
    with FakeCluster(2) as cluster:
        cluster.append(b"\x95\x02\x01\x01\x00\xc4\x01x", "put")
        cluster.events = [
            EventRecord(f"1:{n}", "2026-11-23T03:10:12.677Z", "n1", "role.changed", n, {}) for n in (3, 4)
        ]
        cluster.snapshots[1] = [SnapshotInfo(1, 1, 9, "2026-11-23T03:10:12.677Z", "1.snap", [1])]
        run_command("bundle", "create", str(path), "-e", cluster.endpoints)
    whole = path.read_bytes()
    with zipfile.ZipFile(BytesIO(whole)) as found:
        files = {name: found.read(name) for name in found.namelist()}
    names = sorted(files)

    def look(data: bytes) -> None:
        path.write_bytes(data)
        run_command(*COMMANDS[zlib.crc32(data) % len(COMMANDS)], "--bundle", str(path))

    def look_at_file(data: bytes) -> None:
        name = names[data[0] % len(names) if data else 0]
        sums = files[MANIFEST].replace(_sha256(files[name]), _sha256(data[1:]))
        look(_zipped({**files, MANIFEST: sums, name: data[1:]}))
        _ask_for_details(path)

    return [
        Target("a bundle", [whole], look),
        Target("a bundle's files, sealed", [bytes([n]) + files[name] for n, name in enumerate(names)], look_at_file),
    ]


def _ask_for_details(path: Path) -> None:
    with contextlib.suppress(CommandError):
        recording = Recording(str(path))
        with Cluster(recording.endpoints, Deadline(1), recording=recording) as cluster:
            cluster.ask(recording.endpoints, GetDetails(0, 5), cluster.deadline)


def _sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).hexdigest().encode()


def _zipped(files: Mapping[str, bytes]) -> bytes:
    target = BytesIO()
    with zipfile.ZipFile(target, "w") as made:
        for name, data in files.items():
            made.writestr(name, data)
    return target.getvalue()
