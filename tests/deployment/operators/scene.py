"""What the machines, their clusters and a working directory show at one moment. Nothing here asks `raftctl deploy`."""

import json
import os
import re
import stat
import tomllib
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import fetch_view
from raftctl.cluster.view import View
from raftctl.local.credentials import load_credentials
from raftctl.pki.certificates import read_certificates, subjects_of
from raftnode.cli_common.errors import CommandError
from raftnode.client.deadline import Deadline
from tests.deployment.loopback import Loopback

SECRETS = (".key", "rclone.conf", ".snap")
SETUP = ("etc/**/*", "enabled*", "running*", "installed", "var/lib/raftnode/node.toml", "var/lib/raftnode/tls/*")
"""The files of a machine that only an operator changes."""


def text_of(path: Path) -> str:
    return path.read_text() if path.exists() else ""


def contents(root: Path, *patterns: str) -> dict[str, bytes]:
    found = (path for pattern in patterns for path in root.glob(pattern) if path.is_file())
    return {str(path.relative_to(root)): path.read_bytes() for path in found}


def revoked_clients(access: str) -> set[str]:
    return {entry["name"] for entry in tomllib.loads(access).get("revoked", ()) if "name" in entry}


def authorities_in(path: Path) -> set[str]:
    return set(subjects_of(path.read_bytes())) if path.exists() else set()


def number_of(address: str) -> int:
    return int(re.search(r"127\.0\.0\.(\d+)", address)[1])


def exposed_secrets(root: Path) -> list[Path]:
    """Return the secrets below `root` that another user could read."""
    found = []
    for folder, folders, files in os.walk(root):
        folders[:] = [name for name in folders if _is_open(Path(folder, name), stat.S_IXOTH)]
        secrets = [Path(folder, name) for name in files if name.endswith(SECRETS)]
        found += [path for path in secrets if _is_open(path, stat.S_IROTH)]
    return found


def _is_open(path: Path, permission: int) -> bool:
    # A step removes its directory after its connection has ended, and a node its old snapshots.
    with suppress(FileNotFoundError):
        return bool(path.lstat().st_mode & permission)
    return False


@dataclass(frozen=True)
class Machine:
    process: int
    cluster_id: str
    setup: dict[str, bytes]
    revoked: set[str]
    authorities: set[str]
    lost_authorities: set[str]
    issuer: str
    """The CA of the node's certificate; "" if it has none."""

    @classmethod
    def read(cls, site: Loopback, number: int) -> Machine:
        data = site.data(number)
        identity = json.loads(text_of(data / "identity.json") or "{}")
        record = json.loads(text_of(data / "tls/deployment.json") or "{}")
        certificate = text_of(data / "tls/node.crt").encode()
        return cls(
            site.process(number),
            identity["content"]["cluster_id"] if identity else "",
            contents(site.root(number), *SETUP, "var/lib/*/deployment.json"),
            revoked_clients(text_of(data / "tls/access.toml")),
            authorities_in(data / "tls/ca.crt"),
            set(record.get("state", {}).get("lost_authorities", ())),
            read_certificates(certificate)[0].issuer if certificate else "",
        )


@dataclass(frozen=True)
class Directory:
    nodes: dict[str, int]
    """The machine of each node in the cluster file."""
    state: dict
    files: dict[str, bytes]
    revoked: set[str]
    issuers: dict[str, str]
    """The CA of each issued certificate, by its file's name."""
    authorities: list[str]
    """The trusted CAs, the newest last."""

    @classmethod
    def read(cls, path: Path) -> Directory:
        nodes = tomllib.loads(text_of(path / "cluster.toml")).get("node", ())
        issued = contents(path / "pki/issued", "*.crt")
        authorities = text_of(path / "pki/ca.crt").encode()
        return cls(
            {node["name"]: number_of(node["address"]) for node in nodes},
            json.loads(text_of(path / "deployed/state.json") or "{}"),
            contents(path, "*.toml", "pki/ca.*"),
            revoked_clients(text_of(path / "pki/access.toml")),
            {name: read_certificates(pem)[0].issuer for name, pem in issued.items()},
            subjects_of(authorities) if authorities else [],
        )


@dataclass(frozen=True)
class Scene:
    machines: dict[int, Machine]
    working: dict[str, View]
    """The clusters that have a leader and a quorum, by id."""

    def hosts_of(self, cluster_id: str) -> set[int]:
        return {number_of(member.address) for member in self.working[cluster_id].members}


def read_scene(site: Loopback, earlier: Scene | None) -> Scene:
    machines = {number: Machine.read(site, number) for number in site.numbers}
    working = {}
    for cluster_id in sorted({machine.cluster_id for machine in machines.values() if machine.process}):
        running = [n for n, machine in machines.items() if machine.process and machine.cluster_id == cluster_id]
        # If these processes did not work before, the full wait would only repeat.
        is_stuck = (
            earlier and cluster_id not in earlier.working and all(earlier.machines[n] == machines[n] for n in running)
        )
        if view := _settled_view(site, cluster_id, running, Deadline(2 if is_stuck else 60)):
            working[cluster_id] = view
    return Scene(machines, working)


def _settled_view(site: Loopback, cluster_id: str, running: list[int], deadline: Deadline) -> View | None:
    """Return the view after any election; None if the nodes that run are not a quorum, or never elect a leader."""
    while True:
        views = [view for number in running if (view := _view_from(site, cluster_id, number))]
        for view in views:
            if view.leader and view.voters_up >= view.quorum and _count_voters(view, running) >= view.quorum:
                return view
        newest = max(views, key=lambda view: view.commit_index, default=None)
        if (newest and _count_voters(newest, running) < newest.quorum) or not deadline.pause(0.1):
            return None


def _count_voters(view: View, running: list[int]) -> int:
    return sum(member.kind == "voter" and number_of(member.address) in running for member in view.members)


def _view_from(site: Loopback, cluster_id: str, number: int) -> View | None:
    """Ask with the node's own certificate, which works whatever the directories have."""
    with suppress(CommandError):
        trust = load_credentials(str(site.data(number) / "tls"), "")
        with Cluster([f"127.0.0.{number}:{site.port}"], Deadline(20), cluster_id, trust) as cluster:
            return fetch_view(cluster)
    return None
