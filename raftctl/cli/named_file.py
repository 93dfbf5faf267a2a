"""A cluster file that names a command's cluster: its nodes are asked, and the cluster that answers must match it."""

from collections.abc import Callable

from raftctl.cli.context import CommandContext
from raftctl.cli.options import cluster_file_at
from raftctl.cluster.view import View
from raftctl.local.admin import admin_in
from raftctl.local.cluster_files import cluster_id_here, load_compared_file, local_credentials
from raftctl.local.contexts import config_path, load_contexts
from raftctl.local.deployment import is_deployment, with_deployed_id
from raftnode.cli_common.advice import completed
from raftnode.cli_common.errors import CommandError, UsageError
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.settings import SettingsError


def open_cluster_file(ctx: CommandContext, path: str, *, warn: Callable[..., None] | None = None) -> ClusterFile:
    """Return the cluster file, and make it an origin of the command's target. Raises as `load_compared_file()`."""
    file = with_deployed_id(load_compared_file(path, warn=warn), warn)
    ctx.use_cluster_file(file, _credentials_beside(file))
    return file


def _credentials_beside(file: ClusterFile) -> str:
    """Return the credentials for the file's nodes, or "" if this user has none there or the nodes need none."""
    of_admin = admin_in(file.path.parent / "pki")
    if of_admin and is_deployment(file.path.parent):
        return of_admin
    try:
        return local_credentials(file)
    except PermissionError, SettingsError:
        # The data directories do not show whether the nodes use TLS. The nodes will say so if they do not.
        return of_admin


def asking_advice(ctx: CommandContext, word: str, **changes: object) -> str:
    """Return the advice to repeat a command with the options that reach the cluster of a file.

    `word` is the file or its directory. `changes` are as for `command_line()`. Any other file gets no advice.
    """
    try:
        file = load_compared_file(cluster_file_at(word), warn=lambda *_: None)
        options = _options_for(with_deployed_id(file, ctx.note), ctx.flags.credentials or "")
    except CommandError:
        return ""
    line = completed(ctx.command_line(**changes), lambda arguments: (*arguments, *options))
    return f"to ask the cluster of {file.path}: " + line


def _options_for(file: ClusterFile, credentials: str) -> list[str]:
    """Return the options that reach only a file's cluster, with the user's `credentials` if there are any."""
    cluster_id = cluster_id_here(file)
    contexts = load_contexts(config_path())
    # A context may have the tunnels without which the nodes cannot be reached.
    names = [name for name, saved in contexts.saved.items() if cluster_id and saved.cluster_id == cluster_id]
    if contexts.current in names:
        options = ["--context", contexts.current]
    elif file.name in names:
        options = ["--context", file.name]
    else:
        options = ["-e", ",".join(node.address for node in file.nodes)]
        if cluster_id:
            options += ["--cluster-id", cluster_id]
        credentials = credentials or _credentials_beside(file)
    if credentials:
        options += ["--credentials", credentials]
    return options


def check_answering_cluster(ctx: CommandContext, file: ClusterFile, view: View) -> None:
    """Raise UsageError if the name or the id of the cluster that answers differs from the file's."""
    if file.describes(view.name, view.cluster_id):
        return
    what = f"{file.path} describes cluster {file.name}, but the nodes belong to cluster {view.name}"
    why = f"the id of {view.name} is {view.cluster_id}{f', and not {file.given_id}' if file.given_id else ''}"
    next_step = f"pass a node of {file.name} with -e, or the file of {view.name}"
    correct = f'write name = "{view.name}" under [cluster] in {file.path}'
    if file.given_id == view.cluster_id:
        what = f"{file.path} calls the cluster {file.name}, but its name is {view.name}"
        why, next_step = f"both have the id {view.cluster_id}, so it is the same cluster", correct
    elif not file.given_id:
        why = "the names differ, and the file has no id"
        next_step = f"if it is the same cluster, {correct}; otherwise {next_step}"
    elif ctx.recording is None and not ctx.target.origin.file:
        next_step = asking_advice(ctx, str(file.path)) or next_step
    if ctx.recording is None:
        why += f"; the endpoints come from the {ctx.target.origin.name}"
    raise UsageError(what, why, next_step, code="E_WRONG_CLUSTER")
