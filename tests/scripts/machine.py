"""A machine on which every program is a stub that can be made to fail, and on which no script changes the real one."""

import os
import re
import shutil
import signal
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from raftnode.client.deadline import Deadline
from tests.support.forks.client import fork_variables
from tests.support.paths import ROOT

HERE = Path(__file__).parent
CLUSTERS = ROOT / "examples" / "clusters"
BASH = shutil.which("bash")
REAL_PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin:/sbin"

RECORD = 'echo "${0##*/} $*" >>"$STUBS/effects"'
"""A line for a stand-in, which notes its call in `Machine.effects`."""

STAND_INS = {
    **dict.fromkeys(("ssh", "sudo", "dpkg", "apt-get", "ip", "arping", "deb-systemd-invoke", "rclone"), RECORD),
    "journalctl": "",
    "systemctl": f"""
        case $1 in
          is-active | is-enabled) exit 3 ;;
          show) case $* in
            *LoadState*) echo loaded ;;
            *--value*) cat "$STUBS/main-pid" 2>/dev/null || echo 0 ;;
            *) printf 'ActiveState=inactive\\nMainPID=0\\n' ;;
          esac ;;
          reset-failed) ;;
          *) {RECORD} ;;
        esac""",
    "useradd": """
        [ -n "$IS_THROWAWAY" ] && ! id "${!#}" &>/dev/null || exit 9
        number=$((60000 + $(wc -l </etc/passwd)))
        echo "${!#}:x:$number:$number::/:/bin/false" >>/etc/passwd
        echo "${!#}:x:$number:" >>/etc/group""",
}
"""These programs never run for real."""

INSTALLATIONS = ("/etc/raftnode", "/opt/raft", "/usr/lib/raftctl", "/usr/local/lib/raftctl", "/var/lib/raftnode")
_RANDOM = re.compile(r"(?<=env\.)\w{6}\b|(?<=old-)\d{8}T\d{6}Z")


def _in_namespace(folder: Path, path: str) -> list[str | Path]:
    return ["unshare", "--mount", HERE / "namespace.sh", folder, path]


@cache
def has_namespaces() -> bool:
    if os.geteuid() != 0 or not shutil.which("unshare"):
        return False
    with TemporaryDirectory() as folder:
        Path(folder, "home").mkdir()
        return subprocess.run([*_in_namespace(Path(folder), REAL_PATH), "true"], capture_output=True).returncode == 0


def link_stubs(folder: Path) -> Path:
    """Fill a directory with a stub for each program, so that the table needs no list of what a script calls."""
    programs = {file.name for each in REAL_PATH.split(":") if each for file in Path(each).glob("*")}
    # pyenv has shims for versions that are not installed. They search the PATH, and would find their stubs forever.
    programs -= {f"python3.{minor}" for minor in range(11, 20) if minor != sys.version_info.minor}
    for name in {*programs, *STAND_INS, "dpkg-deb", "dpkg-query", "systemd-analyze", "list-machines"}:
        (folder / name).symlink_to(HERE / "stub.sh")
    return folder


class Machine(ExitStack):
    """Scripts run in `home`. `root` has what they changed in /etc, /opt, /run, /usr and /var.

    Leaving the context ends what was started, and deletes `folder`.
    """

    def __init__(self, folder: Path, stubs: Path) -> None:
        super().__init__()
        self.folder, self.stubs = folder, stubs
        self.home, self.root, self._state = folder / "home", folder / "root", folder / "stubs"
        for each in (self.home, self.root, folder / "tmp", self._state / "stand-ins"):
            each.mkdir(parents=True)
        self.callback(shutil.rmtree, folder)
        self.callback(self._kill_processes)
        self.environment = {
            **fork_variables(),
            "HOME": str(self.home),
            "TMPDIR": str(folder / "tmp"),
            "PATH": REAL_PATH,
            "PYTHON": str(stubs / "python"),
            "RAFTCTL_CONFIG": str(self.home / "contexts.toml"),
            "REAL_PATH": REAL_PATH,
            "STUBS": str(self._state),
            "IS_THROWAWAY": "yes" if has_namespaces() else "",
        }
        for name, lines in STAND_INS.items():
            self.stand_in(name, lines)

    def stand_in(self, name: str, lines: str) -> None:
        write(self._state / "stand-ins" / name, f"#!{BASH}\n{lines}\n").chmod(0o755)

    def boot_systemd(self, main_pid: int = 0) -> None:
        """Call this before a script that writes to the system's directories. It skips the test without a namespace."""
        if not has_namespaces():
            pytest.skip("a throwaway /etc, /usr and /var need root and overlayfs")
        if any(map(os.path.exists, INSTALLATIONS)):
            pytest.skip("the scripts would see the node that is installed on this machine")
        for folder in ("run/systemd/system", "etc/systemd/system"):
            (self.root / folder).mkdir(parents=True, exist_ok=True)
        write(self.root / "etc/fstab", "# no disks\n")
        write(self._state / "main-pid", f"{main_pid}\n")

    def run(self, *words: str | Path, failing: str = "", stdout: int | None = None) -> subprocess.CompletedProcess[str]:
        """Run a script. `failing` is a program, or PROGRAM:N for its Nth call."""
        shutil.rmtree(self._state / "calls", ignore_errors=True)
        (self._state / "calls").mkdir()
        write(self._state / "effects", "")
        enter = _in_namespace(self.folder, str(self.stubs)) if has_namespaces() else ["env", f"PATH={self.stubs}"]
        # Files, because a node that was started would keep a pipe open.
        with (self._state / "out").open("w+") as out, (self._state / "err").open("w+") as err:
            process = subprocess.Popen(
                [*enter, BASH, *words],
                cwd=self.home,
                env=self.environment | {"FAILING": failing},
                stdin=subprocess.DEVNULL,
                stdout=out if stdout is None else stdout,
                stderr=err,
                start_new_session=True,
            )
            try:
                code = process.wait(600)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        out, err = ((self._state / name).read_text(errors="replace") for name in ("out", "err"))
        return subprocess.CompletedProcess(words, code, out, err)

    def save(self) -> None:
        """Keep a copy of the machine's files for `restore()`."""
        subprocess.run(["cp", "-a", self.folder, f"{self.folder}.saved"], check=True)
        self.callback(shutil.rmtree, f"{self.folder}.saved")

    def restore(self) -> None:
        self._kill_processes()
        shutil.rmtree(self.folder)
        subprocess.run(["cp", "-a", f"{self.folder}.saved", self.folder], check=True)

    def _kill_processes(self) -> None:
        """Kill what has inherited this machine's environment: a faulty script may start a node anywhere."""
        mark, deadline = f"\0STUBS={self._state}\0".encode(), Deadline(60)
        for file in Path("/proc").glob("[0-9]*/environ"):
            # The process may have ended, or belong to another user.
            with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
                while mark in b"\0" + file.read_bytes():
                    os.kill(int(file.parent.name), signal.SIGKILL)
                    assert deadline.pause(0.01)

    def must_run(self, *words: str | Path) -> None:
        done = self.run(*words)
        assert done.returncode == 0, done.stderr

    def raftctl(self, *words: str | Path) -> str:
        """Run the real program outside the namespace, and return its output."""
        done = subprocess.run(["raftctl", *words], cwd=self.home, env=self.environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def start(self, title: str) -> subprocess.Popen[bytes]:
        """Start a process that only waits, and has `title` in its command line."""
        process = self.enter_context(subprocess.Popen([title], executable=shutil.which("cat"), stdin=subprocess.PIPE))
        self.callback(process.kill)
        return process

    @property
    def calls(self) -> Counter[str]:
        """How often the last run has called each program."""
        return Counter({file.name: file.stat().st_size for file in sorted((self._state / "calls").iterdir())})

    @property
    def effects(self) -> list[str]:
        """The calls of stand-ins in the last run that would have changed something."""
        return (self._state / "effects").read_text().splitlines()

    def system(self) -> dict[str, tuple[object, ...]]:
        """Return each changed file of the system with its mode and owner, and the text of its settings and units."""
        found = {}
        for path in self.root.rglob("*"):
            name, stat = _RANDOM.sub("X", str(path.relative_to(self.root))), path.lstat()
            is_setting = path.is_file() and (name.startswith("etc/") or path.name == "node.toml")
            text = _RANDOM.sub("X", path.read_text()) if is_setting else ""
            if "__pycache__" not in name and not name.startswith("run/"):
                found[name] = (oct(stat.st_mode), stat.st_uid, text)
        return found


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path
