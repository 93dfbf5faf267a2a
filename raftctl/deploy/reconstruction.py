"""Derives the cluster file and the settings from machines that have no record of them, as after version 0.4.0."""

from collections.abc import Mapping
from pathlib import Path

import tomli_w

from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import view_when_led
from raftctl.deploy.facts import MachineReport
from raftctl.deploy.machines import Machines
from raftctl.deploy.settings import HEAD
from raftctl.deploy.ssh import MachineError
from raftctl.deploy.state import CLUSTER_FILE, Placement
from raftctl.local.cluster_files import load_cluster_file
from raftctl.local.credentials import load_credentials
from raftctl.local.scratch import scratch_directory
from raftnode.cli_common.errors import NotAllowedError, NotFound, Unreachable
from raftnode.client.deadline import Deadline
from raftnode.config.cluster_file import ClusterNode
from raftnode.wire.identity import NODE


def members_of(machines: Machines, place: Placement, report: MachineReport) -> list[ClusterNode]:
    """Return the members of a machine's cluster; if no node answers, those at its last start. Raises CommandError."""
    if not report.cluster_file:
        raise NotFound(f"{place.host} has no cluster file", "it was not set up by raftctl", "name another machine")
    with scratch_directory("adopt") as folder:
        Path(folder, CLUSTER_FILE).write_bytes(report.cluster_file.encode())
        nodes = load_cluster_file(f"{folder}/{CLUSTER_FILE}", data_dirs=False, warn=lambda *_: None).nodes
        try:
            key = machines.run(place, {}, "key", NODE)
        except MachineError as error:
            raise Unreachable(f"cannot use {place.host}", str(error), "name another machine") from error
        files = {"ca.crt": report.authorities.encode(), "node.crt": report.node.certificate.encode(), "node.key": key}
        for name, content in files.items():
            Path(folder, name).touch(0o600)
            Path(folder, name).write_bytes(content)
        endpoints, trust = [node.address for node in nodes], load_credentials(str(folder), "")
        try:
            machines.forwards.reach(endpoints)
            with Cluster(endpoints, Deadline(machines.timeout), report.cluster_id, trust) as cluster:
                return [ClusterNode(m.id, m.name, m.address, None, m.kind) for m in view_when_led(cluster).members]
        except Unreachable, NotAllowedError:
            return list(nodes)


def reconstructed_files(machines: Machines, reports: Mapping[Placement, MachineReport]) -> dict[str, str]:
    """Return the files of a directory that matches the machines of these members, by name. Raises CommandError."""
    reports = {place: report for place, report in reports.items() if report.identity}
    if not reports:
        raise Unreachable("no member's machine can be used", "ssh must reach the members' hosts", "correct the login")
    place, first = next(iter(reports.items()))
    directories = {place.name: report.data_dir for place, report in reports.items()}
    tables = ["[cluster]\n" + tomli_w.dumps({"name": first.cluster_name, "id": first.cluster_id})]
    for node in members_of(machines, place, first):
        table = {"id": node.id, "name": node.name, "address": node.address, "kind": node.kind}
        table |= {"data_dir": directories[node.name]} if node.name in directories else {}
        tables.append("[[node]]\n" + tomli_w.dumps(table))
    return {CLUSTER_FILE: "\n".join(tables), **_settings(reports, len(tables) - 1)}


def _settings(reports: Mapping[Placement, MachineReport], members: int) -> dict[str, str]:
    """Return one node.toml if all members have the same settings, and otherwise a file for each."""
    texts = {
        f"node.{place.name}.toml": report.settings.removeprefix(HEAD).replace(
            f'"{place.address.rpartition(":")[0]}:', '"{host}:'
        )
        for place, report in reports.items()
        if report.settings
    }
    common = set(texts.values())
    return {"node.toml": common.pop()} if len(texts) == members and len(common) == 1 else texts
