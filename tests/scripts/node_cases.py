"""The scripts that set up, replace or restore a node."""

import base64
import io
import json
import re
import shutil
import sys
import tarfile
import time
from pathlib import Path

import pytest
import yaml

from raftctl.recovery.dated_id import dated_id, index_of
from raftnode.storage.data_dir import origin_of
from tests.scripts.cases import Run, case
from tests.scripts.cluster_cases import members, start_cluster
from tests.scripts.machine import CLUSTERS, RECORD, Machine, write
from tests.support.paths import ROOT
from tests.support.processes import free_ports

BOOTSTRAP, RESTORE = CLUSTERS / "scripted-bootstrap.sh", CLUSTERS / "restore.sh"


def write_cluster_file(path: Path, *, name: str = "n1", cluster_id: str = "old", data_dir: str = "") -> Path:
    node = f'id = 1\nname = "{name}"\naddress = "127.0.0.1:{free_ports(1)[0]}"\n'
    directory = f'data_dir = "{data_dir}"\n' if data_dir else ""
    return write(path, f'[cluster]\nname = "prod"\nid = "{cluster_id}"\n[[node]]\n{node}{directory}')


def write_new_id(machine: Machine, data_dir: str = "") -> str:
    """Write the cluster file for a restore, and return its id."""
    new_id = dated_id(time.time())
    write_cluster_file(machine.home / "cluster.toml", cluster_id=new_id, data_dir=data_dir)
    return new_id


def new_node(machine: Machine, data_dir: str = "") -> list[str]:
    """Write the cluster file and the certificate of n1, and return the arguments that name them."""
    write_cluster_file(machine.home / "cluster.toml", data_dir=data_dir)
    machine.raftctl("tls", "init")
    machine.raftctl("tls", "node", "n1")
    return ["n1", "--cluster-file", "cluster.toml"]


def without_root(machine: Machine) -> list[str | Path]:
    """Return the options that keep a node in the directory `prefix`."""
    return ["--prefix", "prefix", "--background", "--python", machine.stubs / "python", "--timeout", "60"]


def wheels(machine: Machine) -> str:
    """Return a package whose installation links to the programs under test."""
    write(machine.home / "wheels/VERSION", "0.14.0\n")
    write(machine.home / "wheels/prelude", "")
    script = (ROOT / "tests/deployment/stand_ins/install.sh").read_text().replace("/installed", "/run/installed")
    write(machine.home / "wheels/install.sh", f"PATH=$REAL_PATH RAFT_ROOT= PYTHON={sys.executable}\n{script}")
    return "wheels"


def identities(folder: Path) -> dict[Path, dict]:
    """Return the identity of each data directory in a folder."""
    return {file.parent: json.loads(file.read_text())["content"] for file in folder.rglob("identity.json")}


@case(slow=True, live=True)
def bootstrap_in_the_background(machine: Machine) -> Run:
    words = [BOOTSTRAP, *new_node(machine), *without_root(machine)]
    return Run(words, lambda done: ("HEALTHY" in done.stdout, len(identities(machine.home))), expected=(True, 1))


@case("no-wait", "no-start", "own unit", "own config", slow=True)
def bootstrap_a_service(machine: Machine, variant: str) -> Run:
    machine.boot_systemd()
    words = [
        BOOTSTRAP,
        *new_node(machine, "/var/lib/elsewhere"),
        "--no-start" if variant == "no-start" else "--no-wait",
    ]
    if variant == "own unit":
        words += ["--prefix", "/opt/other", "--python", machine.stubs / "python"]
    else:
        words += ["--package", wheels(machine)]
    if variant == "own config":
        unit = "[Service]\nExecStart=raftnode run --data-dir /var/lib/elsewhere --config /etc/mine.toml\n"
        write(machine.root / "etc/systemd/system/raftnode.service", unit)
    return Run(words, lambda done: (machine.system(), machine.effects, done.stdout))


@case("fits", "does not fit")
def bootstrap_with_a_debian_package(machine: Machine, fit: str) -> Run:
    machine.boot_systemd()
    if not any(Path("/usr/bin/python3").resolve().name == f"python3.{minor}" for minor in range(11, 20)):
        pytest.skip("a Debian package needs /usr/bin/python3")
    del machine.environment["PYTHON"]
    machine.stand_in("dpkg-deb", "echo 0.14.0")
    machine.stand_in("dpkg-query", "exit 1")
    machine.stand_in("dpkg", f"{RECORD}; bash {wheels(machine)}/install.sh")
    words = [BOOTSTRAP, *new_node(machine), "--install-only", "--package", write(machine.home / "raftctl.deb", "")]
    if fit == "fits":
        machine.stand_in("apt-get", "")
        return Run(words, lambda _: machine.system())
    machine.stand_in("apt-get", "echo ' raftctl : Depends: python3 (>= 3.99~)'; exit 100")
    return Run(words, None, lambda: not machine.effects)


@case()
def bootstrap_checks(machine: Machine) -> Run:
    return Run([BOOTSTRAP, *new_node(machine), *without_root(machine), "--check"], lambda done: done.stdout)


@case("cluster file", "unit")
def bootstrap_beside_other_data(machine: Machine, named_by: str) -> Run:
    """A second data directory would make the node forget its votes."""
    words = [BOOTSTRAP, *new_node(machine), "--no-start"]
    first = write(machine.home / "first/identity.json", '{"content": {}}').parent
    if named_by == "unit":
        machine.boot_systemd()
        write(machine.root / "etc/systemd/system/raftnode.service", f"ExecStart=raftnode run --data-dir {first}\n")
        words += ["--package", wheels(machine)]
    else:
        write_cluster_file(machine.home / "prefix/cluster.toml", data_dir=str(first))
        words += without_root(machine)
    return Run(words, None, lambda: list(identities(machine.folder)) == [first])


@case("dead", "live", slow=True, live=True)
def replace(machine: Machine, state: str) -> Run:
    client = start_cluster(machine, "prod", "--tls", nodes=3)
    client.put("a", "1")
    old = members(machine)
    text = (machine.home / "prod/cluster.toml").read_text().replace('n3"', 'n4"')
    write(machine.home / "prod/new.toml", text.replace(old["n3"]["address"], f"127.0.0.1:{free_ports(1)[0]}"))
    machine.raftctl("tls", "node", "n4", "-f", "prod/new.toml")
    words = [CLUSTERS / "replace-dead-node.sh", "n3", "n4", "--cluster-file", "prod/new.toml", *without_root(machine)]

    def voters() -> list[str]:
        return sorted(name for name, member in members(machine).items() if member["kind"] == "voter")

    if state == "live":
        return Run(words, None, lambda: voters() == ["n1", "n2", "n3"])
    machine.raftctl("cluster", "down", "prod", "--node", "n3")
    return Run(words, lambda _: voters(), lambda: len(voters()) == 3, ["n1", "n2", "n4"])


def save_backups(machine: Machine, *names: str) -> None:
    """Save backups with different keys. Their cluster has the certificates that `restore_words()` names."""
    client = start_cluster(machine, "prod", "--tls")
    for name in names:
        client.put(name, "1")
        machine.raftctl("snapshot", "save", name)
    machine.raftctl("cluster", "down", "prod")


def restore_words(machine: Machine) -> list[str | Path]:
    return [
        "n1",
        "--cluster-file",
        "cluster.toml",
        "--credentials",
        "prod/pki/n1",
        *without_root(machine),
        "--no-start",
    ]


@case("new machine", "old data", "old data elsewhere", "again", slow=True)
def restore(machine: Machine, state: str) -> Run:
    save_backups(machine, "a.snap")
    prefix, options = machine.home / "prefix", restore_words(machine)
    if state.startswith("old data"):
        write_cluster_file(machine.home / "cluster.toml", data_dir="other" if "elsewhere" in state else "")
        machine.must_run(BOOTSTRAP, *options)
    new_id = write_new_id(machine)
    if state == "again":
        machine.must_run(RESTORE, "a.snap", *options)
    before = identities(prefix)

    def result(_) -> list[tuple[bool, str]]:
        """A time in the id says where the log begins."""
        found = identities(prefix).items()
        return sorted((".old-" in path.name, origin_of(each["instance_id"])[:16]) for path, each in found)

    def is_unharmed() -> bool:
        now = identities(prefix)
        if state == "again":
            return now == before
        is_empty = any(each["cluster_id"] == new_id and not origin_of(each["instance_id"]) for each in now.values())
        return all(each in now.values() for each in before.values()) and not is_empty

    expected = [(False, str(index_of(new_id))), *[(True, "")] * state.startswith("old data")]
    return Run([RESTORE, "a.snap", *options], result, is_unharmed, expected)


@case("began empty", "other backup", "id of the backup", slow=True)
def restore_over_the_same_id(machine: Machine, data: str) -> Run:
    save_backups(machine, "a.snap", "b.snap")
    options = restore_words(machine)
    (of_backup,) = identities(machine.home / "prod").values()
    cluster_id = of_backup["cluster_id"] if data == "id of the backup" else dated_id(time.time())
    write_cluster_file(machine.home / "cluster.toml", cluster_id=cluster_id)
    machine.must_run(*([RESTORE, "b.snap"] if data == "other backup" else [BOOTSTRAP]), *options)
    before = identities(machine.home)
    return Run([RESTORE, "a.snap", *options], None, lambda: identities(machine.home) == before)


@case("scripted-bootstrap.sh", "restore.sh")
def unmounted_disk(machine: Machine, script: str) -> Run:
    """The service would mount it over the new directory, and start the old data."""
    machine.boot_systemd()
    save_backups(machine, "a.snap")
    write_new_id(machine, data_dir="/var/lib/the disk/n1")
    write(machine.root / "etc/fstab", "/dev/vda / ext4\n/dev/vdb\t/var//lib/the\\040disk/ ext4 defaults 0 2")
    words = [CLUSTERS / script, *["a.snap"] * (script == "restore.sh"), *restore_words(machine)]
    return Run(words, None, lambda: not identities(machine.root))


@case()
def set_up_containers(machine: Machine) -> Run:
    write_cluster_file(machine.home / "cluster.toml", data_dir="data/n1")
    files = ("data/n1/identity.json", "data/n1/tls/node.key", "pki/admin/client.key")
    words = [CLUSTERS / "docker/setup.sh", machine.home]
    return Run(words, lambda _: all((machine.home / file).exists() for file in files), expected=True)


def fill_in_user_data(machine: Machine) -> list[str]:
    """Return the command from the comment of cloud-init.yaml, for a shell without options."""
    template = shutil.copy(CLUSTERS / "cloud-init.yaml", machine.home)
    return ["-c", *re.findall(r"^#   (.*)", Path(template).read_text(), re.MULTILINE)]


@case("whole", "no key", "no directory")
def make_user_data(machine: Machine, pki: str) -> Run:
    if pki != "no directory":
        write(machine.home / "pki/n1/ca.crt", "certificate")
    if pki != "whole":
        return Run(fill_in_user_data(machine), None, lambda: not (machine.home / "n1.yaml").exists())
    write(machine.home / "pki/n1/node.key", "key")

    def result(_) -> list[str]:
        content = yaml.safe_load((machine.home / "n1.yaml").read_text())["write_files"][-1]["content"]
        if content is None:
            return []
        with tarfile.open(fileobj=io.BytesIO(base64.b64decode(content))) as archive:
            return sorted(Path(each.name).name for each in archive if each.isfile())

    return Run(fill_in_user_data(machine), result, expected=["ca.crt", "node.key"])


@case()
def first_boot(machine: Machine) -> Run:
    machine.boot_systemd()
    machine.must_run("-c", "useradd raft && echo key >node.key && tar -czf /run/raftnode-tls.tar.gz node.key")
    commands = yaml.safe_load((CLUSTERS / "cloud-init.yaml").read_text())["runcmd"]
    return Run(["-c", "".join(commands)], lambda _: (machine.system(), machine.effects))
