"""examples/clusters: the scripts that follow, export and move keys, on real nodes and under paths with spaces."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from raftnode.client import Client
from raftnode.wire import kv
from tests.support.paths import ROOT
from tests.support.processes import READY_SECONDS, running_cluster
from tests.support.programs import started
from tests.support.waiting import wait_until


class Place:
    """The clusters "old" and "new", and a directory in which scripts run with an environment like that of cron."""

    def __init__(self, path: Path, old: Client, new: Client) -> None:
        self.path, self.old, self.new = path, old, new
        self.environment = {
            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
            "RAFTCTL_CONFIG": str(path / "contexts.toml"),
        }

    def run(self, line: str, code: int = 0) -> str:
        """Run a line of shell, which must end with this exit code, and return all that it prints."""
        with self.start(line) as process:
            said = process.communicate(timeout=100)[0]
        assert process.returncode == code, said
        return said

    def start(self, line: str) -> AbstractContextManager[subprocess.Popen[str]]:
        """Start a line of shell, in which $E is the directory of the scripts."""
        environment = self.environment | {"E": str(ROOT / "examples" / "clusters")}
        return started(["bash", "-o", "pipefail", "-c", line], environment, self.path)


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    with (
        running_cluster(tmp_path_factory.mktemp("old"), 1) as old,
        running_cluster(tmp_path_factory.mktemp("new"), 1) as new,
        Client(old.endpoints, timeout=READY_SECONDS) as of_old,
        Client(new.endpoints, timeout=READY_SECONDS) as of_new,
    ):
        made = Place(tmp_path_factory.mktemp("scripts"), of_old, of_new)
        made.run(f"raftctl context set old -e {old.endpoints[0]} && raftctl context set new -e {new.endpoints[0]}")
        made.environment["RAFTCTL_CONTEXT"] = "old"
        yield made


def pairs(client: Client, prefix: str) -> dict[bytes, bytes]:
    return {item.key: item.value for item in client.list(prefix)}


def test_a_configuration_follows_its_keys(place: Place) -> None:
    """A missing key and a failed reload do not end the script, and it makes up for both."""
    file = place.path / "site conf"
    (place.path / "site in").write_text("listen {{ port }}; name {{name}};\n")
    place.old.put("web/port", "80")
    reload = 'sh -c \'cat "site conf" && ! grep -q 81 "site conf" || [ -e repaired ]\''
    with place.start(f"exec \"$E\"/config-from-keys.sh web/ 'site in' 'site conf' {reload}") as process:

        def says(text: str) -> None:
            assert process.stdout is not None
            assert any(text in line for line in process.stdout)

        says("needs the key web/name")
        assert not file.exists()
        place.old.put("web/name", r"a&b\1")
        says("was reloaded")
        assert file.read_text() == "listen 80; name a&b\\1;\n"
        file.chmod(0o600)
        place.old.put("web/port", "81")
        says("the watch continues")
        (place.path / "repaired").touch()
        place.old.put("web/unused", "")
        says("was reloaded")
        assert (file.read_text().startswith("listen 81;"), file.stat().st_mode & 0o777) == (True, 0o600)
        process.terminate()
        assert process.wait(READY_SECONDS) == -signal.SIGTERM


def test_a_nightly_export_can_be_imported_and_a_failed_one_displaces_none(place: Place) -> None:
    """With the largest key and the largest value. An export from the future counts as the oldest."""
    place.old.put(b"big/".ljust(kv.KEY_BYTES_MAX, b"\xff"), bytes(kv.VALUE_BYTES_MAX))
    place.old.put("big/small", "")
    (directory := place.path / "ex ports").mkdir()
    (directory / "keys-20000101T000000.000Z.jsonl.gz").touch()
    (directory / "keys-29990101T000000.000Z.jsonl.gz").touch()
    (kept := directory / "keys-20000102T000000.000Z.jsonl.gz").touch()
    script = "\"$E\"/export-cron.sh 'ex ports' --prefix big/ --keep 2"
    file = place.run(f"{script} 2>/dev/null").strip()
    place.run(f"RAFTCTL_CONTEXT=missing {script}", 3)
    assert sorted(directory.iterdir()) == [directory / ".lock", kept, place.path / file]
    place.run(f"gzip -dc '{file}' | raftctl kv import - --context new")
    assert pairs(place.new, "big/") == pairs(place.old, "big/")


def test_a_prefix_moves_with_all_its_changes(place: Place) -> None:
    """Also those that are made while the script does not run."""
    for key in (b"users/1", b"users/2", b"users/\0"):
        place.old.put(key, "first")
    script = "\"$E\"/move-prefix.sh old new users/ 'move d'"
    with place.start(f"exec {script} --follow") as process:
        wait_until((place.path / "move d" / "state.json").exists)
        place.old.put(b"users/\0", b"\xff")
        wait_until(lambda: pairs(place.new, "users/") == pairs(place.old, "users/"))
        os.killpg(process.pid, signal.SIGINT)
        process.communicate(timeout=READY_SECONDS)
    place.old.delete("users/1")
    place.old.put("users/3", "late")
    place.run(script)
    assert pairs(place.new, "users/") == pairs(place.old, "users/")
    assert "already has keys" in place.run(f"{script}2", 2)
    assert "belongs to another move" in place.run(script.replace("old new", "new old"), 2)


def test_a_prefix_moves_with_its_ttls(place: Place) -> None:
    def ttls_ms(context: str) -> dict[str, int]:
        lines = map(json.loads, place.run(f"raftctl kv export ttl/ --context {context}").splitlines())
        return {line["key"]: line.get("ttl_ms", 0) for line in lines if "key" in line}

    script = '"$E"/move-prefix.sh old new ttl/ ttl.d'
    for name, ttl in {"paid": 3600, "shorter": 3600, "kept": 3600, "trial": 0, "gone": 0}.items():
        place.old.put(f"ttl/{name}", "first", ttl=ttl)
    place.run(script)
    for name, ttl in {"paid": 0, "shorter": 900.5, "kept": None, "trial": 700, "gone": 800, "gone/new": 1800}.items():
        place.old.put(f"ttl/{name}", '"ttl_ms":5,', ttl=ttl)
    place.old.put("ttl/brief", "")
    place.old.delete("ttl/brief")
    place.old.delete("ttl/gone")
    place.run(script)
    wanted = {"paid": 0, "shorter": 900_500, "kept": 3_600_000, "trial": 700_000, "gone/new": 1_800_000}
    assert ttls_ms("new") == ttls_ms("old") == {f"ttl/{name}": ttl_ms for name, ttl_ms in wanted.items()}
    assert pairs(place.new, "ttl/") == pairs(place.old, "ttl/")


def test_a_missing_context_is_not_taken_for_a_deleted_key(place: Place) -> None:
    """Both have exit code 3."""
    place.new.put("a", "stays")
    place.run('RAFT_OP=put RAFT_KEY=61 "$E"/move-prefix.sh --apply missing new </dev/null', 3)
    assert pairs(place.new, "a") == {b"a": b"stays"}
