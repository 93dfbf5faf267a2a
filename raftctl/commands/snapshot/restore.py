"""raftctl snapshot restore: a new cluster from a backup."""

import os
from pathlib import Path
from typing import Annotated

from msgspec.structs import replace

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CLUSTER_FILE
from raftctl.exports.export_sources import snapshot_file
from raftctl.local.cluster_files import caller_here, is_surely_here, load_cluster_file
from raftctl.offline.data_dir import storage_errors
from raftctl.output.report import Report
from raftctl.output.text import escape_text, format_bytes
from raftctl.recovery.new_id import indexes_to_skip
from raftctl.snapshots.files import had_tls, head_record, is_stream, level_of, machine_of, name_of, opened, sha256_of
from raftctl.snapshots.restored_access import check_certificate, join_revocations, update_authority
from raftctl.snapshots.restoring import restore_node
from raftnode.cli_common.advice import advise, advise_shell
from raftnode.cli_common.errors import InternalError, RefusedError
from raftnode.cli_common.text import quote
from raftnode.command_line.command import Arg, Opt
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.tls_path import tls_dir_of
from raftnode.provisioning.format import leave_template
from raftnode.provisioning.peer_query import ask_nodes, check_new_directory
from raftnode.storage.data_dir import DataDirError
from raftnode.storage.inspect import StorageError
from raftnode.storage.restore import check_unused


@command("snapshot restore")
def restore(
    ctx: CommandContext,
    file: Annotated[str, Arg("SNAPSHOT", "A file that snapshot save wrote; - reads standard input.")],
    *,
    cluster_file: Annotated[str, CLUSTER_FILE._replace(help="The new cluster's file, with a new cluster id.")],
    name: Annotated[str, Opt("--name", "The node of the cluster file to create.", "NODE")],
    data_dir: Annotated[
        str | None, Opt("--data-dir", "The directory to create.", "DIR", default_text="the one in the cluster file")
    ] = None,
    skip_indexes: Annotated[
        int, Opt("--skip-indexes", "Start the new log this many indexes after the snapshot; 0 lets the id decide.", "N")
    ] = 0,
    dry_run: Annotated[bool, Opt("--dry-run", "Check everything, and create nothing.")] = False,
) -> None:
    """Create the data directory of one node of a new cluster from a snapshot file.

    For a cluster on this machine, use raftctl cluster init DIR --restore SNAPSHOT instead.

    Follow RESTORE A BACKUP BY HAND in raft-operations(7). The nodes of the cluster file become the voters, and sessions
    are kept, so a write in the snapshot is not applied again. If the command fails, it leaves nothing in the directory.
    It refuses a node that lost its data after the new cluster's start, and stops if a node of the file refuses to
    answer. It asks with the certificate in the directory's tls, or with that in RAFTCTL_CREDENTIALS.

    The node keeps the revocations of the backup, of the revoked.json and tls/access.toml in its directory, and of
    pki/access.toml beside the cluster file. So leave the old node's revoked.json in the directory. The node is refused
    if such a file cannot be read, or if its own certificate is revoked. pki/access.toml gets the revocations that it
    lacks. If admin is revoked, pki/ gets admin2, which the contexts then use.

    Standard input or a pipe is first checked and copied to TMPDIR or /tmp, which needs as much space as SNAPSHOT.

    The new cluster's id must end with the current time, which decides where its log begins. A refusal prints such an
    id. See THE NEW ID in raft-operations(7).

    Example: raftctl snapshot restore backup.snap -f new/cluster.toml --name n1
    """
    cluster = load_cluster_file(cluster_file, data_dirs=data_dir is None)
    (node,) = cluster.pick([name])
    path = os.path.normpath(data_dir or node.data_path)
    if is_stream(file):
        # Refuse before the stream is used up.
        cluster.check_founder(node)
        _check_unused(path)
    with snapshot_file(file) as source, opened(source) as (stored, chunks):
        # The id comes first: on a machine that will only join, restore.sh learns from a dry run whether it is usable.
        skipped = indexes_to_skip(cluster, stored, skip_indexes)
        cluster.check_founder(node)
        if skip_indexes and not stored.cluster_id:
            ctx.output.warn("the snapshot does not name its cluster: make sure that the new id is not the old one")
        _check_unused(path)
        revocations = tuple(sorted(join_revocations(cluster, node, path, stored.revocations)))
        if revocations:
            check_certificate(cluster, node, path, revocations)
        findings = ask_nodes(cluster, node, Path(path), caller_here(cluster, Path(path)), own_address=True)
        if dry_run and findings.refusals:
            # Scripts check a backup in this way before they put the certificate in place.
            refusing = ", ".join(refusal.address for refusal in findings.refusals)
            ctx.output.warn(f"warning: {refusing} refused to answer; without --dry-run, that stops the command")
            findings = findings._replace(refusals=())
        check_new_directory(findings, "restoring", "set RAFTCTL_CREDENTIALS to its directory")
        sha256 = sha256_of(source)
        level = level_of(stored, name_of(file))
        machine = machine_of(stored)
        if dry_run or revocations:
            # A damaged backup must not change pki/.
            for _ in chunks:
                pass
        if revocations:
            update_authority(ctx, cluster, revocations, dry_run=dry_run)
        if not dry_run:
            restore_node(ctx, replace(stored, revocations=revocations), cluster, node, path, skipped)
            _leave_settings(path)
    restored = (
        f"{escape_text(node.name)} of cluster {escape_text(cluster.name)} in {escape_text(path)}: "
        f"index {stored.index}, term {stored.term}, {format_bytes(stored.size_bytes)}\nsha256 {sha256}"
    )
    record = ctx.changed(
        True,
        f"restored {restored}",
        f"would restore {restored}",
        data_dir=path,
        node=node.name,
        id=node.id,
        cluster={"id": cluster.given_id, "name": cluster.name},
        first_log_index=stored.index + skipped + 1,
        sha256=sha256,
        snapshot=head_record(stored) | {"file": file},
    )
    if level > 1 and not dry_run:
        ctx.output.warn(
            "if programs use locks, stop all nodes of the old cluster and wait for the longest TTL of a lock before "
            "you start the new cluster: until then, a holder may still be running"
        )
    if had_tls(stored) and not machine and not os.path.exists(tls_dir_of(path) / "node.crt"):
        ctx.output.warn(
            f"the backup's cluster had TLS, but {tls_dir_of(path)} has no certificate: put it there before the start, "
            "or start with --credentials, because a node without TLS admits everyone"
        )
    ctx.output.emit(Report("snapshot.restore", *record, names=[path]))
    if dry_run:
        return
    if machine:
        ctx.note(f"when every node is restored from the same file, start the program of {machine} on each directory")
    else:
        # A directory that is copied to its machine may have another path there.
        is_final = bool(data_dir) or cluster.is_on_one_machine or is_surely_here(node.address)
        start = _how_to_start(cluster, cluster_file, path if is_final else "")
        ctx.note("when every node is restored from the same file, " + start)


def _how_to_start(cluster: ClusterFile, cluster_file: str, data_dir: str) -> str:
    """Return the advice for starting the restored nodes. `data_dir` is empty if its path on the node is not known."""
    run = advise_shell("", f"raftnode run --data-dir {quote(data_dir)}") if data_dir else ""
    if cluster.is_on_one_machine:
        return advise("start them", "cluster up -f", cluster_file) + ", or on each machine" + run
    return "and has its node.toml and the directory tls, start each on its machine" + run


def _check_unused(path: str) -> None:
    with storage_errors():
        try:
            check_unused(path)
        except DataDirError as error:
            reason, advice = error.reason, error.advice
            if os.path.isdir(path):
                # The reason names only the first file.
                reason += ", for example" * (len(os.listdir(path)) > 1)
                advice = "move away all its files except node.toml, revoked.json and tls, or choose another directory"
            raise RefusedError(f"cannot restore to {path}", reason, advice, code="E_EXISTS") from error


def _leave_settings(path: str) -> None:
    """Leave a node.toml to edit, as raftnode format does."""
    try:
        leave_template(Path(path))
    except StorageError as error:
        reason = str(error)
    else:
        return
    # Do not use the exit code of a full disk, because it means that nothing was done.
    raise InternalError(
        f"{path} is restored and intact, but has no node.toml",
        reason,
        "the node starts without it, with the default settings; see node.toml(5)",
        code="E_SETTINGS",
    )
