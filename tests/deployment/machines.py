"""Debian machines with systemd, sshd and sudo: containers of systemd-nspawn on a network of their own.

The host must be Debian, with debootstrap, systemd-container, iproute2 and micromamba, and the caller must be root. The
host need not run systemd. Machine N has the address 10.0.0.N, and no route to the host or beyond.
"""

import contextlib
import os
import platform
import shlex
import subprocess
import sys
import tempfile
import tomllib
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from tests.compatibility.releases import COMMITS, LAST
from tests.support import waiting
from tests.support.documents import OPERATIONS, blocks
from tests.support.git import git_output
from tests.support.paths import ROOT

PACKAGES = "systemd,systemd-sysv,dbus,openssh-server,sudo,python3,python3-venv,man-db,fish,tcsh"
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "LANG": "C.UTF-8"}
STEP_SECONDS = 600
PACK_PYTHON, UNPACK_PYTHON = blocks(OPERATIONS["install"].replace("\n   ", "\n"), "sh")[:2]
"""The guide's two steps that give Debian a Python 3.15."""

PREPARE_IMAGE = r"""
useradd --create-home --shell /bin/bash admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
runuser -l admin -c 'ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/id_ed25519'
runuser -l admin -c 'cp ~/.ssh/id_ed25519.pub ~/.ssh/authorized_keys'
sed 's/^/10.0.0.* /' /etc/ssh/ssh_host_ed25519_key.pub >/etc/ssh/ssh_known_hosts
: >/etc/machine-id
: >/etc/resolv.conf
"""

BOOT = """
group=$1 disk=$2 image=$3 cgroups=$4
echo $$ >"$group/cgroup.procs"
mount -t tmpfs tmpfs /run
mount --bind "$cgroups" /sys/fs/cgroup
mount -t overlay overlay -o "lowerdir=$image,upperdir=$disk/changes,workdir=$disk/work" "$disk/root"
SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --boot --directory "$disk/root" --machine "${disk##*/}" \
  --register=no --keep-unit --console=read-only --resolv-conf=off --link-journal=no
"""
"""Runs in the machine's own mount and network namespaces."""


def host(*words: str | Path) -> str:
    """Run a command on the host, and return its output."""
    done = subprocess.run(words, capture_output=True, text=True, stdin=subprocess.DEVNULL)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


wait_until = partial(waiting.wait_until, seconds=STEP_SECONDS)


def requirement_sets() -> Iterator[list[str]]:
    """Yield the libraries of this checkout, and of each release that tests install. Their ranges may conflict."""
    released = [git_output("show", f"{commit}:pyproject.toml").decode() for commit in COMMITS.values()]
    for text in ((ROOT / "pyproject.toml").read_text(), *released):
        project = tomllib.loads(text)["project"]
        extras = project["optional-dependencies"]
        yield [
            *project["dependencies"],
            *(name for extra in ("etcd", "speed", "tls") for name in extras.get(extra, ())),
        ]


def pack_python(archive: Path) -> None:
    """Take the guide's first step, with a strict umask."""
    with tempfile.TemporaryDirectory(dir=archive.parent) as folder:
        host("env", "--chdir", folder, "bash", "-ec", f"umask 077\n{PACK_PYTHON}")
        Path(folder, "python.tar.gz").rename(archive)


def make_image(cache: Path) -> Path:
    """Return the root directory of a fresh machine, which is built once. Its /srv/wheels stands in for PyPI."""
    image = cache / "image"
    if not image.exists():
        partial = cache / f"image-{uuid.uuid4().hex}"
        partial.mkdir(parents=True)
        suite = platform.freedesktop_os_release()["VERSION_CODENAME"]
        mirrors = host("apt-get", "indextargets", "--format", "$(REPO_URI)", f"Release: {suite}", "Origin: Debian")
        assert mirrors, "apt has no package lists: run apt-get update"
        options = ("--variant=minbase", f"--include={PACKAGES}")
        host("unshare", "--mount", "debootstrap", *options, suite, partial, mirrors.split()[0])
        host("chroot", partial, "bash", "-ec", PREPARE_IMAGE)
        partial.rename(image)
    if not (image / "usr/local/bin/python3.15").is_symlink():
        pack_python(cache / "python.tar.gz")
        host("tar", "-xzf", cache / "python.tar.gz", "-C", image)
    download = (sys.executable, "-m", "pip", "download", "--only-binary", ":all:", "--dest", image / "srv/wheels")
    # The tests' gRPC client needs h2.
    host(*download, "pip", "setuptools", "h2")
    host(*download, "--requirement", ROOT / "packaging/requirements.txt")
    # The releases run on Debian's own Python.
    version = host("chroot", image, "/usr/bin/python3", "--version").split()[1]
    (cache / "pins.txt").write_bytes(git_output("show", f"{COMMITS[LAST]}:packaging/requirements.txt"))
    _, *released = requirement_sets()
    for requirements in (["pip", "setuptools"], ["--requirement", cache / "pins.txt"], *released):
        host(*download, "--python-version", version, *requirements)
    return image


class Machine:
    """A running machine. Its user admin has sudo, and ssh to all machines."""

    def __init__(self, number: int, network: str, image: Path, disks: Path) -> None:
        self.address = f"10.0.0.{number}"
        self._network, self._name = network, f"m{number}"
        self._namespace = f"{network}-{number}"
        self._image, self._disk = image, disks / self._name
        self._cgroups = Path(host("findmnt", "--noheadings", "--types", "cgroup2", "--output", "TARGET").split()[0])
        self._group = self._cgroups / self._namespace
        self._cleanup = contextlib.ExitStack()
        self._init = ""

    def boot(self) -> None:
        host("ip", "netns", "add", self._namespace)
        self._cleanup.callback(host, "ip", "netns", "delete", self._namespace)
        cable = f"link add {self._name} up master switch type veth peer name eth0 netns {self._namespace}"
        host("ip", "-n", self._network, *cable.split())
        self._cleanup.callback(host, "ip", "-n", self._network, "link", "delete", self._name)
        # After a reboot, the other machines still have the former hardware address in their caches.
        card = f"link set eth0 address 02:00:00:00:00:{self.address.rpartition('.')[2]} up"
        for line in ("link set lo up", card, f"address add {self.address}/24 dev eth0"):
            host("ip", "-n", self._namespace, *line.split())
        for name in ("changes/etc", "work", "root"):
            (self._disk / name).mkdir(parents=True, exist_ok=True)
        (self._disk / "changes/etc/hostname").write_text(f"{self._name}\n")
        (self._disk / "changes/etc/hosts").write_text(f"127.0.0.1 localhost\n127.0.1.1 {self._name}\n")
        self._group.mkdir()
        enter = ("nsenter", f"--net=/run/netns/{self._namespace}", "unshare", "--mount")
        with (self._disk / "console.log").open("w") as console:
            process = subprocess.Popen(
                [*enter, "sh", "-ec", BOOT, "sh", self._group, self._disk, self._image, self._cgroups],
                env=ENVIRONMENT,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
            )
        self._cleanup.callback(self._kill, process)
        wait_until(lambda: process.poll() is not None or self._has_booted(), f"the boot of {self.address}")
        assert process.poll() is None, (self._disk / "console.log").read_text()

    def _has_booted(self) -> bool:
        members = self._group / "payload" / "init.scope" / "cgroup.procs"
        if not (processes := members.read_text().split() if members.exists() else []):
            return False
        self._init = min(processes, key=int)
        return self._run("systemctl", "is-active", "ssh", "--quiet").returncode == 0

    def _kill(self, process: subprocess.Popen[bytes]) -> None:
        (self._group / "cgroup.kill").write_text("1")
        process.wait()
        wait_until(lambda: "populated 0" in (self._group / "cgroup.events").read_text(), f"the end of {self.address}")
        for group, _, _ in os.walk(self._group, topdown=False):
            os.rmdir(group)

    def destroy(self) -> None:
        """Kill all its processes, and take it off the network. Its disk stays for another `boot()`."""
        self._cleanup.close()

    @contextlib.contextmanager
    def cut_off_from(self, *others: Machine) -> Iterator[None]:
        """Drop the packets between this machine and those during the block."""
        routes = [(self._namespace, other.address) for other in others]
        routes += [(other._namespace, self.address) for other in others]
        with contextlib.ExitStack() as cleanup:
            for namespace, address in routes:
                host("ip", "-n", namespace, "route", "add", "blackhole", address)
                cleanup.callback(host, "ip", "-n", namespace, "route", "delete", "blackhole", address)
            yield

    def _run(self, *words: str, timeout: float | None = STEP_SECONDS) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["nsenter", "--target", self._init, "--all", "--root", "--wd", *words],
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout,
        )

    def type(self, lines: str, code: int = 0, timeout: float | None = STEP_SECONDS) -> str:
        """Run lines of bash as admin, in the home directory. Return all that they printed."""
        script = f"export LANG=C.UTF-8; set -eo pipefail\n{lines}"
        done = self._run("runuser", "-l", "admin", "-s", "/bin/bash", "-c", script, timeout=timeout)
        assert done.returncode == code, f"on {self.address}: {lines}\n{done.stdout}"
        return done.stdout

    def write(self, path: str, text: str) -> None:
        self.type(f"printf %s {shlex.quote(text)} >{path}")

    def path(self, inside: str) -> Path:
        """Return where the host sees a file of this machine."""
        return Path(f"/proc/{self._init}/root{inside}")

    def unpack(self, archive: Path, directory: str) -> None:
        """Unpack a tar file of the host into a new directory."""
        self.path("/srv/archive.tar").write_bytes(archive.read_bytes())
        self.type(f"mkdir {directory}; sudo cat /srv/archive.tar | tar -x -C {directory}")

    def give_pypi(self) -> None:
        self.type(r"printf '[global]\nno-index = true\nfind-links = /srv/wheels\n' | sudo tee /etc/pip.conf")


@contextlib.contextmanager
def network(image: Path, disks: Path) -> Iterator[Callable[[int], Machine]]:
    """Give a function that boots the machine with a number. All machines are destroyed at the end."""
    name = f"raft-test-{uuid.uuid4().hex[:8]}"
    with contextlib.ExitStack() as cleanup:
        host("ip", "netns", "add", name)
        cleanup.callback(host, "ip", "netns", "delete", name)
        host("ip", "-n", name, "link", "add", "switch", "up", "type", "bridge")

        def boot(number: int) -> Machine:
            machine = Machine(number, name, image, disks)
            cleanup.callback(machine.destroy)
            machine.boot()
            return machine

        yield boot
