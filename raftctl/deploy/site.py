"""The directory of a cluster file, and the ways to reach its machines and nodes."""

import copy
import io
import json
import os
from collections.abc import Sequence
from contextlib import redirect_stdout
from functools import cached_property
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from raftctl.cli import registry
from raftctl.cli.context import run_command
from raftctl.cluster.connection import Cluster
from raftctl.deploy.certificates import admin_credentials
from raftctl.deploy.facts import place_of
from raftctl.deploy.machines import Machines
from raftctl.deploy.packages import Packages
from raftctl.deploy.settings import SettingsFile, gateway_arguments, settings_files, wanted_settings
from raftctl.deploy.ssh import Files
from raftctl.deploy.state import (
    CLUSTER_FILE,
    DIRECTORY,
    Deployment,
    Placement,
    Stamp,
    State,
    load_state,
    save_state,
    update_gitignore,
)
from raftctl.local.admin import ADMIN
from raftctl.local.cluster_files import load_cluster_file
from raftctl.local.credentials import load_credentials
from raftctl.pki import open_pki_beside
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import UsageError
from raftnode.client.deadline import Deadline
from raftnode.command_line.parser import parse
from raftnode.config import data_files
from raftnode.config.settings import parse_toml, read_file


class Site:
    """One deployment. The constructor checks its files, and raises CommandError."""

    def __init__(self, path: str, machines: Machines, package: str | None = None) -> None:
        self.path, self.machines, self.timeout = Path(path), machines, machines.timeout
        self.load()
        self.own_directory = self.path.parent.absolute() / DIRECTORY
        self.rescue_file = self.own_directory / "rescue.snap"
        self.packages = Packages(package, self.own_directory / "packages")

    def load(self) -> None:
        """Read the directory, or read it again after it was unlocked."""
        self.texts = {
            file.name: (read_file(file) or b"").decode(errors="replace") for file in settings_files(self.path.parent)
        }
        """The settings and the cluster file, for the machines' record."""
        self.read_file()
        self.state = load_state(self.path)
        self.pki = open_pki_beside(str(self.path), lambda: self.state.lost_authorities)
        for cached in ("settings", "gateway_arguments"):
            self.__dict__.pop(cached, None)

    @cached_property
    def settings(self) -> dict[str, SettingsFile | None]:
        """By node. Raises SettingsError."""
        return {node.name: wanted_settings(self.path.parent, place_of(node)) for node in self.file.nodes}

    @cached_property
    def gateway_arguments(self) -> tuple[str, ...]:
        """Raises SettingsError."""
        return gateway_arguments(self.path.parent)

    def read_file(self) -> None:
        """Read the cluster file. The machines get this content, even if the file is edited during the run."""
        self.flaws: list[str] = []
        self.file = load_cluster_file(str(self.path), data_dirs=False, warn=lambda flaw, _: self.flaws.append(flaw))
        self._content = self.path.read_bytes()
        self.texts[CLUSTER_FILE] = self._content.decode(errors="replace")
        hosts = [place_of(node).host for node in self.file.nodes]
        if shared := next((host for host in hosts if hosts.count(host) > 1), None):
            advice = advise("give each its own; for a cluster on one machine", "cluster up -f", self.path)
            raise UsageError(f"two nodes are on {shared}", "a machine runs one node", advice)
        if self.file.node(ADMIN):
            raise UsageError(f"a node cannot be called {ADMIN}", "your own certificate has that name", "rename it")

    def save(self, state: State, stamp: Stamp | None = None) -> None:
        """Save a state with the present stamp, or with a new one."""
        state = replace(state, stamp=stamp or self.state.stamp).with_addresses(self.state.addresses)
        if state != self.state:
            update_gitignore(self.path)
            save_state(self.path, state)
            self.state = state

    def files_for(self, place: Placement) -> Files:
        """Return the files that every step on this machine needs."""
        return step_files(self.path, self._content, place.name) if place in map(place_of, self.file.nodes) else {}

    def run(self, place: Placement, *words: str, files: Files | None = None) -> bytes:
        """Run a step of machine/steps.sh, and return its output. Raises MachineError."""
        return self.machines.run(place, {**self.files_for(place), **(files or {})}, *words)

    def send_certificate(self, place: Placement, tls_files: Files) -> None:
        """Give a node its TLS files, and the path of the cluster file that they come from. Raises MachineError."""
        origin = {f"tls/{data_files.DEPLOYED_FROM}": os.fsencode(self.path.absolute())}
        self.run(place, "certificate", files={**tls_files, **origin})

    def send_record(self, place: Placement, deployment: Deployment, *, only_spare: bool) -> str:
        """Give a machine the record, and the old nodes that may still run. Return any warning. Raises MachineError."""
        unstopped = "".join(f"{old.address}\n" for old in deployment.state.unstopped)
        files = {
            f"tls/{data_files.DEPLOYMENT}": msgspec.json.encode(deployment),
            f"tls/{data_files.UNSTOPPED}": unstopped.encode(),
        }
        return os.fsdecode(self.run(place, "record", "spare" if only_spare else "", files=files)).strip()

    @property
    def login(self) -> tuple[str, ...]:
        """The option that an advised command needs for ssh."""
        return ("--user", self.machines.user) if self.machines.user else ()

    @property
    def endpoints(self) -> list[str]:
        return list(dict.fromkeys(place.address for place in (*self.state.members, *map(place_of, self.file.nodes))))

    def cluster(self, cluster_id: str, endpoints: Sequence[str]) -> Cluster:
        """Return a connection that the caller closes. The machines' reports show the nodes of other clusters."""
        self.machines.forwards.reach(endpoints)
        trust = load_credentials(admin_credentials(self.pki), "")
        return Cluster(endpoints, Deadline(self.timeout), cluster_id, trust, warn=lambda text: None)

    def ask(self, path: str, *words: str, cluster_id: str = "") -> dict[str, Any]:
        """Run a command of raftctl on the cluster, and return its result. Raises CommandError."""
        self.machines.forwards.reach(self.endpoints)
        options = ["-e", ",".join(self.endpoints), "--credentials", admin_credentials(self.pki)]
        if known_id := cluster_id or self.state.cluster_id:
            options.append(f"--cluster-id={known_id}")
        if self.machines.is_fixed:
            options.append(f"--timeout={self.timeout}s")
        return run_quietly(path, *words, *options, default_timeout=self.timeout)


def step_files(path: Path, content: bytes, name: str) -> dict[str, bytes]:
    """Return a cluster file, and a node's address and data_dir as written. A step then needs no Python to read them."""
    (node,) = (node for node in parse_toml(path, content)["node"] if node["name"] == name)
    return {CLUSTER_FILE: content, "node.txt": f"{node['address']}\n{node.get('data_dir', '')}\n".encode()}


def run_quietly(path: str, *words: str, default_timeout: float | None = None) -> dict[str, Any]:
    """Run a command of raftctl in this process, and return its JSON instead of printing it. Raises CommandError."""
    command = copy.copy(registry.load(path))
    if default_timeout is not None:
        command.timeout = default_timeout
    raw = parse(command, [*words, "-o", "json"])
    assert raw is not None, "the command line is valid"
    with redirect_stdout(io.StringIO()) as output:
        run_command(command, command.bind(raw))
    return dict(json.loads(output.getvalue() or "{}"))
