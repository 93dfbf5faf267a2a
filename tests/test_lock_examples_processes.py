"""examples/clusters: the cron job, the standby, the virtual address and the reboots, as their files say."""

import contextlib
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from raftctl import main as raftctl_main
from tests.faults.machines import PATIENCE, PORT, Machines, ip
from tests.support import waiting
from tests.support.paths import ROOT
from tests.support.processes import neighboring_ports
from tests.support.programs import started

CLUSTERS = ROOT / "examples" / "clusters"
PROGRAMS = Path(sys.executable).parent


def raftctl(*words: object) -> None:
    assert raftctl_main.run(list(map(str, words))) == 0


wait_until = partial(waiting.wait_until, seconds=PATIENCE)


class Site:
    """A cluster with TLS. Its directory stands for /opt, and its pki for /etc/raftctl."""

    def __init__(self, path: Path) -> None:
        self.path, self.file = path, path / "cluster.toml"
        base = neighboring_ports(3)
        self.endpoints = ",".join(f"127.0.0.1:{base + number}" for number in range(3))
        raftctl("cluster", "init", path, "--name", "demo", "--nodes", 3, "--base-port", base, "--tls")
        example = (CLUSTERS / "endpoints.env").read_text()
        (path / "pki" / "endpoints").write_text(re.sub(r"(?<==)10\..*", self.endpoints, example))

    def install(self, name: str) -> tuple[str, dict[str, str]]:
        """Make the certificate that an example asks for. Return its text for this site, and its variables."""
        text = (CLUSTERS / name).read_text()
        (certificate,) = re.findall(r"^#   raftctl (tls client .*) -f cluster.toml$", text, re.MULTILINE)
        raftctl(*certificate.split(), "-f", self.file)
        for old, new in (
            ("/usr/local/bin", PROGRAMS),
            ("ExecStart=raftctl", f"ExecStart={PROGRAMS}/raftctl"),
            ("/usr/local/lib/raftctl", CLUSTERS),
            ("/etc/raftctl/", f"{self.path}/pki/"),
            ("/opt/report.sh", self.path / "program"),
            ("/usr/bin/billing", self.path / "program"),
        ):
            text = text.replace(old, str(new))
        files = [Path(file).read_text() for file in re.findall(r"^EnvironmentFile=(.*)$", text, re.MULTILINE)]
        return text, dict(re.findall(r"^(?:Environment=)?([A-Z_]+)=(.*)$", "".join([text, *files]), re.MULTILINE))

    def write_program(self, script: str) -> None:
        (self.path / "program").write_text(f"#!/bin/sh\n{script}\n")
        (self.path / "program").chmod(0o755)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    path = tmp_path_factory.mktemp("site")
    with pytest.MonkeyPatch.context() as patch:
        # `cluster init` saves a context.
        patch.setenv("RAFTCTL_CONFIG", str(path / "contexts.toml"))
        made = Site(path / "demo")
    try:
        raftctl("cluster", "up", "-f", made.file, "--timeout", "60s")
        yield made
    finally:
        raftctl("cluster", "down", "-f", made.file, "--kill")


def exec_start(unit: str) -> list[str]:
    (line,) = re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE)
    return shlex.split(line)


def test_a_cron_job_runs_once(site: Site) -> None:
    """Two hosts start it at the same time, and the clock of the third one is late. Cron has nothing to mail."""
    crontab, environment = site.install("run-once.cron")
    runs = site.path / "runs"
    site.write_program(f"raftctl kv put cron/last today --locked >/dev/null && echo ran >>{runs}")
    words = ["/bin/sh", "-c", crontab.splitlines()[-1].split(maxsplit=6)[6]]
    for hosts in (2, 1):
        with contextlib.ExitStack() as stack:
            jobs = [stack.enter_context(started(words, environment)) for _ in range(hosts)]
            assert [(job.communicate()[0], job.returncode) for job in jobs] == [("", 0)] * hosts
    assert runs.read_text() == "ran\n"


def test_a_standby_takes_over_when_the_service_is_stopped(site: Site, tmp_path: Path) -> None:
    """The test plays systemd: both hosts report that they have started."""
    unit, environment = site.install("systemd/standby.service")
    site.write_program("echo serves; exec /bin/sleep 300")
    environment["NOTIFY_SOCKET"] = f"@{tmp_path.name}-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.settimeout(PATIENCE)
        systemd.bind(environment["NOTIFY_SOCKET"].replace("@", "\0"))
        with started(exec_start(unit), environment) as first:
            assert systemd.recv(4096).startswith(b"READY=1\nSTATUS=holds svc/billing")
            assert first.stdout is not None
            assert first.stdout.readline() == "serves\n"
            with started(exec_start(unit), environment) as second:
                assert systemd.recv(4096).startswith(b"READY=1\nSTATUS=waits for svc/billing")
                first.terminate()
                assert f"\nSuccessExitStatus={first.wait(PATIENCE)}\n" in unit
                assert second.stdout is not None
                assert second.stdout.readline() == "serves\n"


@pytest.mark.parametrize("name", ["standby", "raft-rebooted", "raft-backup", "virtual-address", "config-from-keys"])
def test_systemd_accepts_a_unit(tmp_path: Path, name: str) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("systemd is not installed")
    text = (CLUSTERS / "systemd" / f"{name}.service").read_text()
    unit = tmp_path / f"{name}.service"
    unit.write_text(re.sub(r"ExecStart=\S+", "ExecStart=/bin/true", text))
    done = subprocess.run(["systemd-analyze", "verify", "--man=no", unit], capture_output=True, text=True, timeout=60)
    assert unit.name not in done.stderr


def test_machines_reboot_in_turn(site: Site) -> None:
    """The second machine waits until the first one is back, and only its own machine ends a turn."""
    unit, environment = site.install("systemd/raft-rebooted.service")
    environment["PATH"] = f"{PROGRAMS}:/usr/bin:/bin"
    script, *done, _ = exec_start(unit)

    def run(*words: str) -> int:
        with started([script, *words], environment) as process:
            print(process.communicate()[0])
            return process.returncode

    assert run("--reboot", "true", "n9") == 3
    assert run("--reboot", f"raftctl cluster down -f {site.file} --node n1", "n1") == 0
    with started([script, "--reboot", "echo reboots", "n2"], environment) as second:
        assert second.stdout is not None
        assert any(line.endswith(": waiting\n") for line in second.stdout)
        raftctl("cluster", "up", "-f", site.file, "--node", "n1", "--timeout", "60s")
        assert any("E_CONFLICT" in line for line in second.stdout)
        assert run(*done, "n3") == 0
        with pytest.raises(subprocess.TimeoutExpired):
            second.wait(2)
        assert run(*done, "n1") == 0
        assert second.stdout.read().endswith("reboots\n")
    assert [run(*done, "n2"), run(*done, "n2")] == [0, 0]


def test_a_late_deletion_does_not_end_the_next_machines_turn(site: Site, tmp_path: Path) -> None:
    """The turn passes to n2 just before n1's deletion arrives, as after a timeout and a second try."""
    real = PROGRAMS / "raftctl"
    (tmp_path / "raftctl").write_text(
        f'#!/bin/sh\n[ "$2" != delete ] || {real} kv put ops/reboot n2\nexec {real} "$@"\n'
    )
    (tmp_path / "raftctl").chmod(0o755)
    admin = {"RAFTCTL_ENDPOINTS": site.endpoints, "RAFTCTL_CREDENTIALS": f"{site.path}/pki/admin"}
    environment = {**admin, "PATH": f"{tmp_path}:/usr/bin:/bin"}
    script = f"{real} kv put ops/reboot n1 && {CLUSTERS}/reboot-in-turn.sh --done n1 && {real} kv get ops/reboot"
    with started(["/bin/sh", "-c", f"{script} && {real} kv delete ops/reboot >/dev/null"], environment) as process:
        output = process.communicate()[0]
    assert (process.returncode, output.splitlines()[-1]) == (0, "n2")


def test_a_virtual_address_leaves_a_host_that_is_cut_off(tmp_path: Path) -> None:
    """Before the next host has it. After kill -9, the system removes it in time."""
    if os.geteuid() != 0 or shutil.which("ip") is None:
        pytest.skip("only root can make networks, with ip")
    script = CLUSTERS / "virtual-address.sh"
    (line,) = re.findall(r"^#   (raftctl elect .*)$", script.read_text(), re.MULTILINE)
    words = [script if word == f"./{script.name}" else word for word in line.split()]
    endpoints = ",".join(f"10.9.8.1{host}:{PORT}" for host in (1, 2, 3))
    environment = {"PATH": f"{PROGRAMS}:{os.environ['PATH']}", "RAFTCTL_ENDPOINTS": endpoints}
    machines = Machines(tmp_path, f"lock-{os.getpid()}")

    def has_address(host: int) -> bool:
        return "10.0.0.100/24" in machines.type(host, "ip -4 address show dev eth0")

    with contextlib.ExitStack() as stack:
        stack.callback(machines.end)
        machines.connect()
        for host in (1, 2, 3):
            machines.format(host)
            machines.start(host)
        wait_until(lambda: machines.type(1, f"raftctl wait --leader -e {endpoints} && echo led", check=False))

        def elect(host: int) -> subprocess.Popen[str]:
            return stack.enter_context(started(["ip", "netns", "exec", machines.name(host), *words], environment))

        first = elect(1)
        wait_until(lambda: has_address(1))
        second = elect(2)
        ip("-n", machines.name(0), "link", "set", "v1", "nomaster")
        wait_until(lambda: has_address(2))
        assert not has_address(1)
        ip("-n", machines.name(0), "link", "set", "v1", "master", "br0")
        second.kill()
        wait_until(lambda: has_address(1))
        assert not has_address(2)
        first.terminate()
        assert (first.wait(PATIENCE), has_address(1)) == (0, False)
