"""Findings about the etcd gateways."""

from collections.abc import Iterator

from raftctl.diagnosis.findings import Facts, Finding, Severity
from raftctl.output.text import escape_key


def find_waiting_keys(facts: Facts) -> Iterator[Finding]:
    """Keys that outlive their etcd leases, because only a gateway deletes them."""
    if facts.waiting_key is not None and facts.view.leader is not None:
        yield Finding(
            Severity.WARNING,
            "gateway.keys_waiting",
            "",
            f"keys of ended etcd leases still exist, such as {escape_key(facts.waiting_key)}: no gateway deletes them",
            "systemctl restart raftnode-gateway",
            facts.machine_of(facts.view.leader.node_name),
            ("any gateway deletes them when it starts; in a test cluster, use cluster up with --gateway",),
        )
