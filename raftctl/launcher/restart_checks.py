"""The checks of `cluster restart` before it stops anything. Each raises CommandError."""

from collections.abc import Collection, Sequence
from pathlib import Path

from raftctl.cluster.connection import Cluster
from raftctl.cluster.view import DOWN, View
from raftctl.launcher.disks import repair_advice, why_unusable
from raftctl.launcher.file_advice import FileAdvice
from raftctl.launcher.gateways import gateway_of, has_served_grpc
from raftctl.launcher.processes import other_start
from raftctl.launcher.roster import own_directories
from raftctl.launcher.startable import check_ids
from raftctl.local.cluster_files import cluster_id_here
from raftctl.members.stop import Stop, check_member
from raftctl.output.text import format_bytes
from raftctl.pki import open_pki_beside
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, ConflictError, RefusedError
from raftnode.cli_common.text import name_list
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.memory_budget import memory_budget
from raftnode.config.memory_limit import memory_limit
from raftnode.config.settings import NodeSettings
from raftnode.provisioning.peer_records import readable_identity
lazy from raftnode.daemon.start_check import check_security
lazy from raftnode.gateway.no_grpc import install_advice
lazy from raftnode.gateway.server import HAS_GRPC
lazy from raftnode.gateway.tls import gateway_files


def check_file(file: ClusterFile) -> None:
    """Refuse a cluster whose nodes another program runs, or a file that has another id than all its directories."""
    what = f"cannot restart cluster {file.name} on this machine"
    if deployment := FileAdvice(file).deployment:
        raise RefusedError(what, "it is a deployment", advise("restart it", "deploy", deployment, "--restart"))
    nodes = [node for node in file.nodes if node.data_dir is not None]
    if not own_directories(nodes, cluster_id_here(file)):
        check_ids(file, nodes)
    identities = (readable_identity(Path(node.data_path)) for node in nodes)
    if any(identity and identity.machine for identity in identities):
        raise RefusedError(what, "its nodes are embedded in programs", "restart those programs, one at a time")


def check_disks(nodes: Sequence[ClusterNode], advice: FileAdvice) -> None:
    """Refuse a node that could not start on its directory. It may still run on the files that it has open."""
    for node in nodes:
        if why := why_unusable(node.data_path):
            next_step = repair_advice(node, advice) + "; or choose the other nodes with --node"
            raise ConflictError(f"{node.name} cannot start on {node.data_path}", why, next_step, code="E_DATA_DIR")


def check_node(node: ClusterNode) -> None:
    """Refuse a node that would start in another way than it runs, or that would reject its settings or TLS files."""
    if difference := other_start(node.data_path):
        raise RefusedError(
            f"cannot start {node.name} in the same way as it runs",
            difference,
            "restart it as it was started, and choose the other nodes with --node",
        )
    try:
        check_security(Path(node.data_path), _settings_of(node))
    except CommandError as error:
        raise RefusedError(
            f"{node.name} would not start again", f"{error.what}: {error.why}", error.next_step
        ) from error


def _settings_of(node: ClusterNode) -> NodeSettings:
    return NodeSettings.load(Path(node.data_path, data_files.SETTINGS))


def check_gateway_files(file: ClusterFile, node: ClusterNode) -> None:
    """Refuse a node's gateway that would reject its TLS files."""
    name, pki = gateway_of(file, node).name, open_pki_beside(str(file.path))
    pki.check_exists()
    files = gateway_files(pki.directory / name)
    try:
        # The start issues a missing certificate.
        if name in pki.gateways:
            files.load_credentials()
            files.load_access()
    except CommandError as error:
        way = f"correct that, or move {files.directory} away, and issue its certificate again"
        issue = advise(way, "tls gateway", node.name, "-f", file.path)
        raise RefusedError(f"{name} would not start again", f"{error.what}: {error.why}", issue) from error


def check_grpc(gateway: ClusterNode) -> list[str]:
    """Refuse a gateway that would lose gRPC. Return a warning if its log does not show whether it had gRPC."""
    if HAS_GRPC or (has_served := has_served_grpc(gateway)) is False:
        return []
    why = "this installation lacks the extra etcd"
    if has_served:
        raise RefusedError(f"{gateway.name} would no longer serve gRPC, which etcdctl needs", why, install_advice())
    return [f"warning: {gateway.name} will not serve gRPC, because {why}; its log does not show whether it did before"]


def check_quotas(nodes: Sequence[ClusterNode], view: View) -> None:
    """Refuse voters that would lower the cluster's quota to the data or below. A full cluster may still restart."""
    if (quota := view.quota) is None:
        return
    voters = {member.name for member in view.members if member.kind == "voter"}
    # The nodes inherit this command's limit on memory, from which "auto" follows.
    quotas = {node.name: memory_budget(_settings_of(node), memory_limit()).quota_bytes for node in nodes}
    lowered = {name: own for name, own in quotas.items() if name in voters and 0 < own < quota.quota_bytes}
    if too_low := {name: own for name, own in lowered.items() if own <= quota.data_bytes}:
        files = name_list(str(Path(node.data_path, data_files.SETTINGS)) for node in nodes if node.name in too_low)
        raise RefusedError(
            f"after the restart of {name_list(too_low)}, the cluster would refuse new data",
            f"the quota would fall from {format_bytes(quota.quota_bytes)} to {format_bytes(min(too_low.values()))}, "
            f"and the data takes {format_bytes(quota.data_bytes)}",
            advise(f"raise limits.quota_bytes in {files}, or make room", "kv usage"),
            code="E_QUOTA",
        )


def check_turn(cluster: Cluster, view: View, name: str, earlier: Collection[str] = ()) -> list[str]:
    """Refuse a member that `member can-stop` refuses, unless the cluster has no voter to spare. Return any warnings.

    The `earlier` members will be back before its turn, if they are down.
    """
    stop, unchecked = check_member(cluster, name)
    members = [each for each in view.members if each.kind == "voter"]
    back = [each for each in members if each.name in earlier and each.state == DOWN and not each.drained]
    if not _is_acceptable(stop._replace(left=stop.left + len(back))):
        error = stop.refusal()
        if not stop.obstacles and (drained := [each.name for each in members if each.drained and each.name != name]):
            error.next_step = advise(f"when the work on {drained[0]} is done", "member undrain", drained[0])
        raise error
    return unchecked


def _is_acceptable(stop: Stop) -> bool:
    return stop.allowed or (must_pause(stop.voters) and not stop.obstacles and not stop.joint)


def must_pause(voters: int) -> bool:
    """Return whether the quorum needs every voter."""
    return voters < 3
