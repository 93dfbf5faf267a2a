"""The directory of a cluster file, and the ways to reach its machines and nodes."""

import io
from collections.abc import Iterable
from contextlib import redirect_stdout
from pathlib import Path

from raftctl.cli import registry
from raftctl.cli.context import run_command
from raftctl.cli.parser import parse
from raftctl.cluster import Cluster
from raftctl.deploy.certificates import admin_credentials
from raftctl.deploy.facts import place_of
from raftctl.deploy.machines import Machines
from raftctl.deploy.packages import Packages
from raftctl.deploy.settings import wanted_settings
from raftctl.deploy.state import DIRECTORY, Placement, State, load_state, save_state
from raftctl.deploy.steps import ADMIN
from raftctl.local.cluster_files import load_cluster_file
from raftctl.local.credentials import load_credentials
from raftctl.pki import open_pki_beside
from raftctl.remote.ssh import Files
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import UsageError
from raftnode.client.deadline import Deadline


class Site:
    """One deployment. The constructor checks its files, and raises CommandError."""

    def __init__(self, path: str, user: str, timeout: float, package: str | None, *, upgrade: bool) -> None:
        self.path, self.timeout = Path(path), timeout
        self.read_file()
        self.state = load_state(self.path)
        self.pki = open_pki_beside(path)
        self.settings = {node.name: wanted_settings(self.path.parent, place_of(node)) for node in self.file.nodes}
        self.machines = Machines(user, timeout)
        self.own_directory = self.path.parent.absolute() / DIRECTORY
        self.rescue_file = self.own_directory / "rescue.snap"
        self.packages = Packages(package, self.own_directory / "packages", upgrade=upgrade)

    def read_file(self) -> None:
        """Read the cluster file. The machines get this content, even if the file is edited during the run."""
        self.flaws: list[str] = []
        self.file = load_cluster_file(str(self.path), data_dirs=False, warn=lambda flaw, _: self.flaws.append(flaw))
        self._content = self.path.read_bytes()
        hosts = [place_of(node).host for node in self.file.nodes]
        if shared := next((host for host in hosts if hosts.count(host) > 1), None):
            advice = advise("give each its own; for a cluster on one machine", "cluster up -f", self.path)
            raise UsageError(f"two nodes are on {shared}", "a machine runs one node", advice)
        if self.file.node(ADMIN):
            raise UsageError(f"a node cannot be called {ADMIN}", "your own certificate has that name", "rename it")

    def save(self, state: State) -> None:
        if state != self.state:
            save_state(self.path, state)
            self.state = state

    def files_for(self, place: Placement) -> Files:
        """Return the files that every step on this machine needs."""
        return {"cluster.toml": self._content} if place in map(place_of, self.file.nodes) else {}

    def run(self, place: Placement, *words: str, files: Files | None = None) -> bytes:
        """Run a step of machine/steps.sh, and return its output. Raises MachineError."""
        return self.machines.run(place, {**self.files_for(place), **(files or {})}, *words)

    @property
    def endpoints(self) -> list[str]:
        return list(dict.fromkeys(place.address for place in (*self.state.members, *map(place_of, self.file.nodes))))

    def cluster(self, cluster_id: str, endpoints: Iterable[str]) -> Cluster:
        """Return a connection that the caller closes. The machines' reports show the nodes of other clusters."""
        trust = load_credentials(admin_credentials(self.pki), "")
        return Cluster(list(endpoints), Deadline(self.timeout), cluster_id, trust, warn=lambda text: None)

    def ask(self, path: str, *words: str) -> None:
        """Run a command of raftctl on the cluster. Raises CommandError."""
        cluster = ("-e", ",".join(self.endpoints), f"--cluster-id={self.state.cluster_id}")
        run_quietly(path, *words, *cluster, "--credentials", admin_credentials(self.pki), f"--timeout={self.timeout}s")


def run_quietly(path: str, *words: str) -> None:
    """Run a command of raftctl in this process, without its output. Raises CommandError."""
    command = registry.load(path)
    raw = parse(command, [*words, "-o", "json"])
    assert raw is not None, "the command line is valid"
    with redirect_stdout(io.StringIO()):
        run_command(command, command.bind(raw))
