"""Deploy a node with the imported release: prod/ is the operator's directory, and n1/ the node's data directory.

The node is real. `LocalMachine` replaces ssh and systemd, so it must know the steps of the release that is recorded.
"""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest.mock import patch

from raftctl.deploy.machine.report import identity, text
from raftctl.main import run
from raftnode import __version__

DATA, FILE = Path("n1"), Path("prod/cluster.toml")
SPARE_RECORD = Path("backups/deployment.json")
PACKAGE, PLATFORM = f"{__version__}+1", ("wheels", "3.11", "x86_64")
RAFTNODE = (sys.executable, "-m", "raftnode")
LIFETIMES = {
    "raftctl.pki.rules.NODE_DAYS": 365_000,
    "raftctl.pki.rules.CLIENT_DAYS": 365_000,
    "raftctl.pki.certificates.CA_DAYS": 365_000,
    "raftctl.pki.certificates.BACKDATED": timedelta(days=3650),
}
"""With these constants, the tests of the certificates do not depend on the date."""


class LocalMachine:
    """Takes the steps of a deployment in the working directory. `stack` stops the node."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._is_installed = self._is_running = False
        self._backup_job: dict[str, str] | None = None
        self._backup = b""

    def run(self, _place: object, files: dict[str, Any], step: str, *words: str) -> bytes:
        match step:
            case "report":
                return json.dumps(self._report()).encode()
            case "install":
                self._is_installed = True
            case "certificate" | "settings" | "record":
                (DATA / "tls").mkdir(0o700, parents=True, exist_ok=True)
                for name in files.keys() - {"cluster.toml"}:
                    # tls/deployed-from has the path of the cluster file.
                    (DATA / name).write_bytes(files[name].replace(os.getcwdb(), b"/home/admin"))
                    (DATA / name).chmod(0o600)
                if step == "record":
                    SPARE_RECORD.parent.mkdir(exist_ok=True)
                    shutil.copyfile(DATA / "tls" / "deployment.json", SPARE_RECORD)
            case "schedule_backups":
                job = {Path(name).name: files[name] for name in files if name.startswith("job/")}
                self._backup_job = {name: hashlib.sha256(content).hexdigest() for name, content in job.items()}
            case "format":
                subprocess.check_call([*RAFTNODE, "format", "--cluster-file", FILE, "--name", "n1", "--data-dir", DATA])
            case "stop":
                assert not self._is_running, "the recorder restores only on a new machine"
            case "backup":
                self._backup = files["backup.snap"].read_bytes()
            case "restore":
                restore = ("snapshot", "restore", "-", "-f", FILE, "--name", "n1", "--data-dir", DATA, *words)
                subprocess.run([sys.executable, "-m", "raftctl", *restore], input=self._backup, check=True)
            case "start":
                node = self._stack.enter_context(subprocess.Popen([*RAFTNODE, "run", "--data-dir", DATA]))
                self._stack.callback(node.terminate)
                self._is_running = True
            case "reload":
                if self._is_running:
                    subprocess.check_call([*RAFTNODE, "config", "reload", "--data-dir", DATA])
            case _:
                raise NotImplementedError(f"the recorder lacks the step {step}")
        return b""

    def _report(self) -> dict[str, object]:
        tls = {file.name: hashlib.sha256(file.read_bytes()).hexdigest() for file in DATA.glob("tls/*")}
        return {
            "platform": PLATFORM,
            "has_programs": self._is_installed,
            "package": PACKAGE if self._is_installed else "",
            "has_data": bool(identity(DATA)),
            "has_run": self._is_running,
            **identity(DATA),
            "backup_job": self._backup_job,
            "record": text(DATA / "tls" / "deployment.json"),
            "spare_record": text(SPARE_RECORD),
            "settings": text(DATA / "node.toml"),
            "authorities": text(DATA / "tls" / "ca.crt"),
            "node": {"is_enabled": self._is_running, "is_running": self._is_running, "tls": tls},
        }


def raftctl(line: str) -> None:
    """Run a command line that has to succeed. It runs in this process, where the machine is replaced."""
    if run(line.split()):
        sys.exit(f"raftctl {line} failed")


@contextmanager
def deploying(address: str, schedule: str) -> Iterator[str]:
    """Write the operator's directory with this backup.toml, and yield the command line of its first deployment."""
    FILE.parent.mkdir()
    FILE.write_text(f'[cluster]\nname = "prod"\n\n[[node]]\nid = 1\nname = "n1"\naddress = "{address}"\n')
    FILE.with_name("node.toml").write_text('[storage]\nsegment_bytes = "64KiB"\n')
    FILE.with_name("backup.toml").write_text(schedule)
    with tempfile.TemporaryDirectory() as wheels, ExitStack() as stack:
        Path(wheels, "VERSION").write_text(" ".join((PACKAGE, *PLATFORM[1:])) + "\n")
        for name, value in LIFETIMES.items():
            stack.enter_context(patch(name, value))
        machine = LocalMachine(stack)
        stack.enter_context(patch("raftctl.deploy.publisher.operator", return_value="admin@ops"))
        stack.enter_context(
            patch.multiple("raftctl.deploy.machines.Machines", run=machine.run, _run_and_lock=machine.run)
        )
        yield f"deploy {FILE} --package {wheels}"


def record_deployment(address: str) -> None:
    with deploying(address, "keep = 3\n") as deploy:
        raftctl(deploy)
        shutil.copy(FILE.parent / "deployed" / "state.json", "stale-state.json")
        for line in (
            f"tls client billing --role writer --prefix billing/ -f {FILE}",
            f"tls client intern --role writer -f {FILE}",
            f"tls revoke intern -f {FILE}",
            f"deploy {FILE}",
            "kv put billing/1 paid",
            "snapshot trigger",
        ):
            raftctl(line)


def record_access(address: str) -> None:
    """No deployment follows the revocations, so on the machine only revoked.json has them."""
    with deploying(address, "keep = 3\n") as deploy:
        raftctl(deploy)
        for line in (
            f"tls client shop --read config/ --write orders/ -f {FILE}",
            f"tls token ci --read config/ --write orders/ -f {FILE}",
            f"tls client intern --role writer -f {FILE}",
            f"tls token script --role writer -f {FILE}",
            f"deploy {FILE}",
            "kv put config/color blue",
            f"tls revoke intern -f {FILE}",
            f"tls revoke script -f {FILE}",
            "snapshot save backup.snap",
        ):
            raftctl(line)


def record_drill(address: str, backup: Path) -> None:
    """Restore a backup on a new machine, which gives the cluster its own folder at the remote."""
    shutil.copy(backup, "backup.snap")
    with deploying(address, 'remote = "offsite:raft"\n') as deploy:
        raftctl(f"{deploy} --restore backup.snap --yes")
    Path("backup.snap").unlink()
