"""Scripted nodes and their cluster file, for the tests of `cluster plan` and `cluster apply`."""

from pathlib import Path

import msgspec

from raftnode.config.cluster_file import ClusterNode, render
from raftnode.wire.client import ChangeMembers
from tests.support.fake_node import CLUSTER_ID, FakeCluster


class Demo:
    """Scripted nodes 1 to 5: n1 leads n2 and n3, and the others are no members yet."""

    def __init__(self, nodes: FakeCluster, directory: Path) -> None:
        self.nodes = nodes
        self.all = {member.name: member for member in nodes.members}
        self.path = directory / "cluster.toml"
        nodes.members = nodes.members[:3]

    def write(self, name: str = "demo", cluster_id: str = CLUSTER_ID, **kinds: str) -> str:
        """Write a cluster file with these nodes, and return the option that names it."""
        nodes = [ClusterNode(m.id, n, m.address, Path("data", n), kinds[n]) for n, m in self.all.items() if n in kinds]
        self.path.write_text(render(name, cluster_id, nodes))
        return f"-f {self.path}"

    def join(self, name: str, kind: str = "learner") -> None:
        """Do what raftnode join does."""
        self.nodes.members = [*self.nodes.members, msgspec.structs.replace(self.all[name], kind=kind)]

    @property
    def changes(self) -> list[str]:
        """The changes that were asked for, and made."""
        made = [r for node in self.nodes.nodes.values() for r in node.requests if isinstance(r, ChangeMembers)]
        return [f"{o.action.value} {o.node_id}" for r in made if not r.dry_run for o in r.operations]
