"""Machines without root: each is a loopback address and a directory, with the real steps.sh and a real node.

stand_ins/ plays ssh, systemctl and the installation of a package.
"""

import fcntl
import json
import os
import platform
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from raftctl.main import run
from raftnode.client import Client
from raftnode.client.deadline import Deadline

STAND_INS = Path(__file__).with_name("stand_ins")
PROGRAMS = {
    "sudo": 'shift; exec "$@"',
    "journalctl": 'tail -n 8 "$RAFT_ROOT/journal"',
    "useradd": "",
    "chown": "",
    # Another user could not enter the test's directory.
    "setpriv": 'shift 5; exec "$@"',
    # A test may put the output into a machine's file `calendar`.
    "systemd-analyze": """
        cat "$RAFT_ROOT/calendar" 2>/dev/null || date -u -d "${NEXT_BACKUP:-12 hours}" "+Next elapse: %a %F %T UTC"
    """,
    # A remote without hashes or exact times. As in rclone, only an option makes it replace a file of the same size.
    "rclone": """
        test -s "$3" && options=$* && shift $(($# - 2)) && mkdir -p "$2" || exit
        case $options in *--files-from-raw*) files=$(cat) ;; *) files=$(cd "$1" && ls -- *.snap) ;; esac
        for file in $files; do
          if [ -e "$2/$file" ]; then
            case $options in
              *--immutable*) exit 1 ;;
              *--ignore-existing*) continue ;;
              *--ignore-times*) ;;
              *) [ "$(wc -c <"$1/$file")" != "$(wc -c <"$2/$file")" ] || continue ;;
            esac
          fi
          cp "$1/$file" "$2" || exit
        done""",
}
NODE = '[[node]]\nid = {0}\nname = "n{0}"\naddress = "127.0.0.{0}:{1}"\nkind = "{2}"\n'
FIRST = "0.14.0+1"
"""The version of the package with which clusters are formed."""


class Loopback:
    """Six empty machines, 127.0.0.1 to 127.0.0.6, and the operator's commands in the working directory."""

    def __init__(self, port: int, patch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
        self.port, self._capsys = port, capsys
        self._machines, self.numbers = Path("machines").absolute(), range(1, 7)
        for number in self.numbers:
            for folder in ("run/systemd/system", "var/tmp", "var/lib"):
                (self.root(number) / folder).mkdir(parents=True)
        (self._machines / "bin").mkdir()
        for name, line in PROGRAMS.items():
            (self._machines / "bin" / name).write_text(f"#!/bin/sh\n{line}\n")
            (self._machines / "bin" / name).chmod(0o755)
        patch.setenv("PATH", str(STAND_INS), prepend=":")
        patch.setenv("MACHINES", str(self._machines))
        patch.setenv("PYTHON", sys.executable)
        patch.setenv("RAFTCTL_CONFIG", os.path.abspath("contexts.toml"))
        self.package(FIRST)

    def root(self, number: int) -> Path:
        return self._machines / f"127.0.0.{number}"

    def data(self, number: int) -> Path:
        return self.root(number) / "var/lib/raftnode"

    def installed(self, number: int) -> list[str]:
        """Return the versions that a machine has installed, in their order."""
        return (self.root(number) / "installed").read_text().split()

    def systemctl(self, number: int, words: str) -> str:
        environment = {**os.environ, "RAFT_ROOT": str(self.root(number))}
        return subprocess.check_output([STAND_INS / "systemctl", *words.split()], env=environment, text=True)

    def process(self, number: int) -> int:
        """Return the process of a machine's node; 0 if none runs."""
        with suppress(FileNotFoundError), (self.data(number) / "LOCK").open() as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return int(lock.read())
        return 0

    def power_off(self, number: int) -> None:
        (self.root(number) / "off").touch()
        if process := self.process(number):
            os.kill(process, signal.SIGKILL)
            subprocess.run(["flock", self.data(number) / "LOCK", "true"], check=True)

    def boot(self, number: int) -> None:
        (self.root(number) / "off").unlink()
        if (self.root(number) / "enabled").exists():
            self.systemctl(number, "start")

    def make_read_only(self, number: int) -> None:
        """Let the steps fail to change a machine's files and units. Its node can still write."""
        programs = self.root(number) / "read-only"
        programs.mkdir()
        for name in ("touch", "mktemp", "mkdir", "install", "mv", "rm"):
            (programs / name).symlink_to(STAND_INS / "read_only.sh")

    def make_writable(self, number: int) -> None:
        shutil.rmtree(self.root(number) / "read-only")

    def wipe(self, number: int, keep: str = "") -> None:
        """Stop a node, and empty its data directory."""
        self.systemctl(number, "disable --now")
        words = ["-mindepth", "1", "-maxdepth", "1", "!", "-name", keep, "-exec", "rm", "-r", "{}", "+"]
        subprocess.run(["find", self.data(number), *words], check=True)

    @contextmanager
    def broken_download(self, number: int) -> Iterator[None]:
        """Break the connection of a machine's next download. Its step keeps waiting until the end of the block."""
        fifo = self.root(number) / "breaks-download"
        os.mkfifo(fifo)
        with fifo.open("r+b", buffering=0):
            try:
                yield
            finally:
                fifo.unlink(missing_ok=True)

    def package(self, version: str, prelude: str = "") -> str:
        """Make a package, whose path is its version. Its node first runs the line `prelude`."""
        Path(version).mkdir()
        Path(version, "VERSION").write_text(f"{version} 3.{sys.version_info.minor} {platform.machine()}\n")
        Path(version, "prelude").write_text(prelude)
        shutil.copy(STAND_INS / "install.sh", version)
        return version

    def install_python(self, *numbers: int) -> None:
        """Give machines the python3.15 that a package needs from 0.15.0 on."""
        for number in numbers:
            (self.root(number) / "usr/local/bin").mkdir(parents=True, exist_ok=True)
            (self.root(number) / "usr/local/bin/python3.15").symlink_to(os.path.realpath(sys.executable))

    def write_file(self, *voters: int, learner: int = 0, directory: str = "prod", name: str = "prod") -> None:
        kinds = dict.fromkeys(voters, "voter") | ({learner: "learner"} if learner else {})
        nodes = "".join(NODE.format(number, self.port, kind) for number, kind in kinds.items())
        Path(directory).mkdir(exist_ok=True)
        Path(directory, "cluster.toml").write_text(f'[cluster]\nname = "{name}"\n{nodes}')

    def form(self, *voters: int, learner: int = 0) -> None:
        self.write_file(*voters, learner=learner)
        self.deploy(f"--package {FIRST}")

    def raftctl(self, line: str, code: int = 0) -> dict[str, Any]:
        """Run a command, and return the fields of its result and of its error."""
        self._capsys.readouterr()
        found = run([*shlex.split(line), "-o", "json"])
        out, err = self._capsys.readouterr()
        assert found == code, out + err
        return json.loads(out or "{}") | (json.loads(err) if code else {})

    def deploy(self, options: str = "", code: int = 0, directory: str = "prod") -> dict[str, Any]:
        return self.raftctl(f"deploy {directory}/cluster.toml {options}", code)

    def follow(self, advice: str, code: int = 0) -> dict[str, Any]:
        """Run the command at the end of a message."""
        return self.raftctl(advice.rpartition("raftctl ")[2], code)

    def findings(self, options: str = "") -> dict[str, dict[str, Any]]:
        """Return what the doctor finds, by code."""
        self._capsys.readouterr()
        run(["doctor", *shlex.split(options), "-o", "json"])
        return {each["code"]: each for each in json.loads(self._capsys.readouterr().out or "{}").get("findings", ())}

    def finding(self, code: str, options: str = "") -> dict[str, Any]:
        """Wait until the doctor has a finding, and return it."""
        deadline = Deadline(60)
        while code not in (found := self.findings(options)):
            assert deadline.pause(0.2), found
        return found[code]

    def await_unlocked(self, number: int) -> None:
        subprocess.run(["flock", self.root(number) / "run/raftctl-deploy.run", "true"], check=True)

    def client(self, number: int = 1, credentials: str = "prod/pki/admin") -> Client:
        return Client(f"127.0.0.{number}:{self.port}", credentials=credentials, timeout=120)
