"""The steps of `raftctl deploy`, and the scripts in packaging/. All but the build need a throwaway system."""

import json
import platform
import shutil
import subprocess
import zipfile
from pathlib import Path

import pytest

from raftctl.deploy.machines import SCRIPTS
from raftctl.deploy.site import step_files
from raftctl.deploy.tls_files import extract
from tests.scripts.cases import Run, case
from tests.scripts.machine import HERE, Machine, write
from tests.scripts.node_cases import identities, new_node, save_backups, wheels, write_new_id
from tests.support.paths import ROOT

FIND_PYTHON = ROOT / "raftctl/deploy/machine/find-python.sh"
PACKAGING = ROOT / "packaging"
DATA = "/var/lib/elsewhere"


def step(*words: str) -> list[str]:
    return ["steps.sh", "n1", "60", *words]


def send_cluster_file(machine: Machine) -> None:
    file = machine.home / "cluster.toml"
    for name, content in step_files(file, file.read_bytes(), "n1").items():
        (machine.home / name).write_bytes(content)


def deployed(machine: Machine, *earlier: str, main_pid: int = 0) -> Path:
    """Install the programs, take the `earlier` steps, and return the data directory as it is seen from outside."""
    machine.boot_systemd(main_pid)
    new_node(machine, DATA)
    send_cluster_file(machine)
    for name in SCRIPTS:
        shutil.copy(ROOT / "raftctl/deploy/machine" / name, machine.home)
    shutil.copytree(machine.home / "pki/n1", machine.home / "tls")
    write(machine.home / "put-tls.sh", extract(""))
    write(machine.home / "tls/deployment.json", "{}")
    write(machine.home / "job/backup.py", "")
    write(machine.home / "node.toml", "[raft]\npriority = 0.5\n")
    machine.stand_in("systemd-analyze", "echo 'Next elapse: tomorrow'")
    for each in (f"install {wheels(machine)}", *earlier):
        machine.must_run(*step(*each.split()))
    return machine.root / DATA[1:]


def compared(machine: Machine, *words: str, is_unharmed=lambda: True) -> Run:
    return Run(step(*words), lambda done: (machine.system(), machine.effects, len(done.stdout.split())), is_unharmed)


@case("certificate", "format", "gateway_certificate", slow=True)
def step_on_a_new_machine(machine: Machine, words: str) -> Run:
    deployed(machine)
    return compared(machine, *words.split())


@case(
    *("install wheels", "package", "key node", "settings", "start", "restart", "start_gateway --x"),
    *("examine", "copy"),
    slow=True,
)
def step_on_a_node(machine: Machine, words: str) -> Run:
    data = deployed(machine, "certificate", "format", *([] if words == "start" else ["start"]))
    before = identities(data)
    return compared(machine, *words.split(), is_unharmed=lambda: identities(data) == before)


@case()
def step_report(machine: Machine) -> Run:
    """The services cannot run the machine's Python. A failure may give another reason for that, but never hides it."""
    deployed(machine, "certificate", "format", "start")
    machine.stand_in("setpriv", "echo Permission denied >&2; exit 126")

    def result(done) -> dict[str, object]:
        report = json.loads(done.stdout.splitlines()[2])
        assert report["python_problem"]
        return report | {"clock": None, "python_problem": None}

    return Run(step("report"), result)


@case(slow=True)
def step_schedule_backups(machine: Machine) -> Run:
    """The job also works without its reserved status file, so a warning is enough for that."""
    deployed(machine, "certificate", "format", "start")

    def result(done) -> tuple[object, ...]:
        system = machine.system()
        _mode, owner, _text = system.get("var/lib/raftnode-backups/status.json", (0, 0, 0))
        rest = {name: file for name, file in system.items() if "raftnode-backups" not in name}
        return rest, machine.effects, owner != 0 or "cannot write" in done.stdout

    return Run(step("schedule_backups", "daily"), result)


@case("stop", "stop_gateway", "stop_backups", "set_aside")
def step_without_a_cluster_file(machine: Machine, words: str) -> Run:
    """Only the unit says where the data is. Another directory must stay as it is."""
    deployed(machine, "certificate", "format", "start", "schedule_backups daily")
    for name in ("cluster.toml", "node.txt"):
        (machine.home / name).unlink()
    other = write(machine.root / "var/lib/raftnode/identity.json", '{"content": {}}')
    return compared(machine, words, is_unharmed=lambda: other.exists() and len(identities(machine.root)) == 2)


@case("backup", "restore", slow=True)
def step_of_a_restore(machine: Machine, name: str) -> Run:
    deployed(machine, "certificate")
    save_backups(machine, "backup.snap")
    write_new_id(machine, data_dir=DATA)
    send_cluster_file(machine)
    if name == "restore":
        machine.must_run(*step("backup"))
    return Run(step(name), lambda _: {name for name in machine.system() if "cluster.toml" not in name})


@case()
def step_with_an_unmounted_disk(machine: Machine) -> Run:
    deployed(machine)
    write(machine.root / "etc/fstab", f"# disks\n/dev/vdb {DATA} ext4 defaults 0 2")
    return Run(step("report"), None)


@case(slow=True)
def step_whose_settings_are_not_loaded(machine: Machine) -> Run:
    """The service's process is no node, so the reload cannot succeed."""
    process = machine.start("/usr/lib/raftctl/current/bin/raftnode")
    deployed(machine, "certificate", "format", "start", main_pid=process.pid)
    return Run(step("settings", "reload"), None, lambda: process.poll() is None)


@case()
def step_without_the_lock(machine: Machine) -> Run:
    deployed(machine)
    for file in (machine.home / "run", machine.root / "run/raftctl-deploy.run"):
        write(file, "a run that has ended")
    return Run(step("format"), None, lambda: not identities(machine.root))


# packaging/


def installed(machine: Machine, root: str) -> Path:
    """Put the files of a package in place, beside two older environments. A process uses only the first."""
    machine.boot_systemd(machine.start(f"{root}/env.running/bin/python").pid)
    for name in ("packages/raftctl/__init__.py", "env.running/file", "env.unneeded/file"):
        write(machine.root / root[1:] / name, "")
    if subprocess.run(["sh", FIND_PYTHON], capture_output=True).returncode:
        pytest.skip("a package needs a python3.15 in /usr/local/bin or /usr/bin")
    shutil.copy(FIND_PYTHON, machine.root / root[1:] / "find-python")
    shutil.copy(PACKAGING / "activate.sh", machine.root / root[1:] / "activate")
    (machine.root / root[1:] / "activate").chmod(0o755)
    return machine.root / root[1:] / "env.running/file"


@case("activate", "postinst", "prerm", "postrm", slow=True)
def debian_package(machine: Machine, script: str) -> Run:
    in_use = installed(machine, "/usr/lib/raftctl")
    words = {
        "activate": ["/usr/lib/raftctl/activate", machine.stubs / "python"],
        "postinst": [PACKAGING / "debian/postinst", "configure"],
    }.get(script, [PACKAGING / "debian" / script, "remove"])
    return Run(words, lambda _: (machine.system(), machine.effects), lambda: script == "postrm" or in_use.exists())


@case()
def checkout_environment(machine: Machine) -> Run:
    """An environment of another Python must be neither used nor changed."""
    for file in ("packaging/venv.sh", "raftctl/deploy/machine/common.bash"):
        write(machine.home / file, (ROOT / file).read_text())
    other = write(machine.home / ".venv/pyvenv.cfg", "version = 3.11")
    machine.stand_in("python", 'if [ "$2" = venv ]; then mkdir -p "$3"; fi')
    wanted = f"{machine.home}/.venv/3.15\n"
    return Run(["packaging/venv.sh"], lambda done: done.stdout, lambda: other.read_text() == "version = 3.11", wanted)


@case(slow=True)
def install_wheels(machine: Machine) -> Run:
    in_use = installed(machine, "/usr/local/lib/raftctl")
    package = machine.home / "wheels"
    write(package / "VERSION", f"0.15.0 3.15 {platform.machine()}\n")
    write(package / "files/lib/raftctl/activate", (PACKAGING / "activate.sh").read_text())
    write(package / "files/lib/raftctl/find-python", FIND_PYTHON.read_text())
    shutil.copy(PACKAGING / "install-wheels.sh", package / "install.sh")
    with zipfile.ZipFile(package / "pip-1.whl", "w") as wheel:
        wheel.write(HERE / "pip_stand_in.py", "pip/__main__.py")
    return Run([package / "install.sh"], lambda _: (machine.system(), machine.effects), in_use.exists)


@case("deb", "wheels", slow=True)
def build(machine: Machine, kind: str) -> Run:
    """An earlier build must stay until the new one is there."""
    if not shutil.which("dpkg-deb"):
        pytest.skip("dpkg-deb is not installed")
    write(machine.home / "pip/__init__.py", "")
    shutil.copy(HERE / "pip_stand_in.py", machine.home / "pip/__main__.py")
    machine.environment["PIP_NO_INDEX"] = "1"
    output = machine.home / "dist"
    architecture = "amd64" if platform.machine() == "x86_64" else "arm64"
    write(output / ("raftctl_0_wheels" if kind == "wheels" else f"raftctl_0_{architecture}.deb"), "")
    # Without git, the version has the time of the newest file, as it does with uncommitted changes.
    machine.stand_in("git", "echo ' M README.md'")
    # The package is its tree, so that it can be compared.
    machine.stand_in("dpkg-deb", 'cp -R "${@: -2}"')

    def result(done) -> dict[str, bytes]:
        built = Path(done.stdout.strip())
        files = [path for path in built.rglob("*") if path.is_file()]
        return {str(path.relative_to(output)): path.read_bytes() for path in files}

    words = [PACKAGING / "build.sh", "--output", output, *["--wheels"] * (kind == "wheels")]
    return Run(words, result, lambda: list(output.rglob("raftctl_*")))
