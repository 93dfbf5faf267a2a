"""Command lines that several test files run."""

import shlex
from pathlib import Path

from raftctl.exports.export_file import Item
from raftctl.pki.directory import Pki
from raftnode.config.cluster_file import ClusterNode, render
from raftnode.wire.identity import Identity
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.raftctl.keys import export_of
from tests.support.fake_node import CLUSTER_ID, FakeCluster

COMMANDS = (
    "status -o json",
    "cluster health -o json",
    "cluster plan -f FILE -o json",
    "doctor -o name",
    "member list -o json",
    "log info -o json",
    "log range 1 99 -o json",
    "log tail -n 5",
    "log stats -o json",
    "log export 1 99",
    "log diff LEADER OTHER -o json",
    "log bisect LEADER OTHER -o json",
    "events list -o json",
    "events explain -o json",
    "events tail -n 5",
    "snapshot list -o json",
    "tls status -o json",
    "metrics -o name",
    "config effective -o json",
)


ARGUMENTS = {
    "status": "",
    "clients": "",
    "top": "--count 1 --every 10ms",
    "tls status": "",
    "tls init": "--rotate trust --pki PKI",
    "tls node": "n4 --pki PKI",
    "tls gateway": "n4 --host n4.test --pki PKI",
    "tls client": "anna --role reader --pki PKI",
    "tls renew": "n1 --pki PKI",
    "tls revoke": "n1 --pki PKI",
    "tls token": "ci --role reader --pki PKI",
    "wait": "--leader",
    "whoami": "",
    "version": "",
    "cluster bench": "--connections 2 --seconds 0.1",
    "doctor": "",
    "cluster health": "",
    "cluster plan": "-f CLUSTER",
    "cluster apply": "-f CLUSTER",
    "cluster verify": "",
    "member list": "",
    "member add": "n4 --address 127.0.0.1:1 --learner --dry-run",
    "member promote": "n2 --dry-run",
    "member demote": "n2 --dry-run",
    "member remove": "n2 --yes --dry-run",
    "member replace": "n2 n4 --address 127.0.0.1:1 --dry-run",
    "member transfer": "n2 --dry-run",
    "member can-stop": "n2",
    "member drain": "n2 --dry-run",
    "member undrain": "n2 --dry-run",
    "member forget-gateway": "n2 --dry-run",
    "member update": "n2 --address 127.0.0.1:1 --dry-run",
    "log range": "1 1",
    "log tail": "",
    "log info": "",
    "log stats": "",
    "log diff": "n1 n2",
    "log bisect": "n1 n2",
    "log export": "1 1",
    "snapshot trigger": "",
    "snapshot list": "",
    "bundle create": "- --dry-run",
    "config effective": "",
    "metrics": "",
    "snapshot save": "- --dry-run",
    "snapshot rehearse": "BACKUP",
    "events list": "",
    "events tail": "",
    "events explain": "",
    "kv get": "k",
    "kv list": "",
    "kv watch": "",
    "kv put": "k v",
    "kv delete": "k",
    "kv cas": "k v w",
    "kv incr": "n",
    "kv history": "k",
    "kv usage": "",
    "lease list": "",
    "lease show": "7",
    "lease revoke": "7",
    "kv export": "",
    "kv import": "EXPORT",
    "kv restore": "k --yes",
    "kv txn": "put k v",
    "lock": "k true",
    "elect": "k true --ttl 1ms",  # which the leader refuses, so the candidacy ends
}
"""Arguments for every command that connects. `arguments_for()` makes the files BACKUP, CLUSTER, EXPORT and PKI."""


def arguments_for(path: str, directory: Path, nodes: FakeCluster) -> list[str]:
    """Return the arguments for a command, with the files that they name."""
    made = {
        # Of another cluster, so that nothing is restored.
        "BACKUP": lambda: str(make_snapshot(directory, log_entries(1)).path),
        "CLUSTER": lambda: str(_cluster_file(directory, nodes)),
        "EXPORT": lambda: str(export_of(directory / "keys.jsonl", [Item(b"k", b"v")])),
        "PKI": lambda: str(_pki(directory)),
    }
    return [made[word]() if word in made else word for word in shlex.split(ARGUMENTS[path])]


def _pki(directory: Path) -> Path:
    """Make an authority that has issued a certificate for n1."""
    pki = Pki(str(directory / "pki"))
    with pki.changing():
        pki.create("demo")
        pki.issue(Identity("demo", "node", "n1"), 30, pki.signer)
    return pki.directory


def _cluster_file(directory: Path, nodes: FakeCluster) -> Path:
    """Make a cluster file that names the members which the cluster has."""
    file = directory / "cluster.toml"
    members = [ClusterNode(i, f"n{i}", node.address, Path(f"n{i}")) for i, node in nodes.nodes.items()]
    file.write_text(render("demo", CLUSTER_ID, members))
    return file
