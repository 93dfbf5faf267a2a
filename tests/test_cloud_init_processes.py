"""The examples for the boot line agree with their guide, and form a cluster. The test plays cloud-init and systemd."""

import base64
import re
import shlex
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import yaml

from tests.support.documents import shell_environment, snippets_of, with_ports
from tests.support.paths import ROOT
from tests.support.processes import free_ports

CLUSTERS = ROOT / "examples" / "clusters"
TEMPLATE = (CLUSTERS / "cloud-init.yaml").read_text()
SECTION = "Use cloud-init or Ansible"
DROP_IN = "/etc/systemd/system/raftnode.service.d/boot.conf"

STAND_INS = 'chown() { :; }; systemctl() { echo "$*"; }\n'
"""For the commands that need root."""


def test_the_examples_have_the_files_and_the_commands_of_the_guide() -> None:
    config = yaml.safe_load(TEMPLATE)
    files = {file["path"]: file["content"] for file in config["write_files"]}
    (cluster_file,), (drop_in,) = snippets_of(SECTION, "toml"), snippets_of(SECTION, "ini")
    assert TEMPLATE.startswith("#cloud-config\n")
    assert (files["/etc/raftnode/cluster.toml"], files[DROP_IN]) == (cluster_file, drop_in)
    assert (CLUSTERS / "systemd" / "boot.conf").read_text().endswith(f"\n\n{drop_in}")
    assert config["runcmd"][-1].endswith(snippets_of(SECTION)[1].replace("sudo ", ""))


def test_the_drop_in_has_no_specifier() -> None:
    """systemd expands one before some clouds set the host name, so the node would refuse its data after a reboot."""
    assert "%" not in snippets_of(SECTION, "ini")[0]


def shell(folder: Path, script: str) -> str:
    command = ["sh", "-ec", script]
    done = subprocess.run(command, cwd=folder, env=shell_environment(folder), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def first_boot(root: Path, user_data: str) -> list[str]:
    """Apply user data to the directory that stands for a machine, and return the command of its service."""
    config: Any = yaml.safe_load(re.sub(r" (?=/(etc|run|var)/)", f" {root}", user_data))
    for file in config["write_files"]:
        path, content = Path(file["path"]), file["content"].encode()
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(base64.b64decode(content) if file.get("encoding") == "b64" else content)
    assert shell(root, STAND_INS + "".join(config["runcmd"])) == "daemon-reload\nenable --now raftnode\n"
    return shlex.split(Path(f"{root}{DROP_IN}").read_text().rpartition("ExecStart=")[2])


def test_three_machines_form_a_cluster_from_their_user_data(tmp_path: Path) -> None:
    ports = free_ports(3)
    certificates, _start, check, _id = snippets_of(SECTION)
    (tmp_path / "cloud-init.yaml").write_text(with_ports(TEMPLATE, 0, ports))
    (tmp_path / "cluster.toml").write_text(with_ports(snippets_of(SECTION, "toml")[0], 0, ports))
    shell(tmp_path, certificates)
    (fill_in,) = re.findall(r"^#   (.*)", TEMPLATE, re.MULTILINE)
    with ExitStack() as running:
        for name in ("n1", "n2", "n3"):
            shell(tmp_path, fill_in.replace("n1", name))
            command = first_boot(tmp_path / name, (tmp_path / f"{name}.yaml").read_text())
            node = running.enter_context(subprocess.Popen(command, env=shell_environment(tmp_path)))
            running.callback(node.kill)
        shell(tmp_path, with_ports(check, 0, ports))


def test_a_volume_keeps_its_revocations_on_a_machine_from_older_user_data(tmp_path: Path) -> None:
    older = shell(tmp_path, "echo older | tee access.toml >ca.crt; tar -cz access.toml ca.crt | base64 -w0")
    tls = tmp_path / "var/lib/raftnode/tls"
    tls.mkdir(parents=True)
    (tls / "access.toml").write_text("newer\n")
    first_boot(tmp_path, TEMPLATE.replace("NODE_TLS", older))
    assert {file.name: file.read_text() for file in tls.iterdir()} == {"access.toml": "newer\n", "ca.crt": "older\n"}
