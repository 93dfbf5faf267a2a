"""The advice for guesses that no single command stands for, such as `cluster scale`."""

import os
from collections.abc import Sequence
from typing import Final

from raftctl.cli import registry
from raftctl.cli.options import cluster_file_at, directory_for, names_cluster_file
from raftctl.cli.other_names import FILE_NAMES, NAME_NAMES, SIZE_NAMES
from raftctl.cli.translation import take_option, valid_arguments
from raftnode.cli_common.advice import advise, advise_shell, join
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import quote_path
from raftnode.command_line.parser import sort_words
from raftnode.config import data_files
lazy from raftctl.local.cluster_files import load_cluster_file


def _create_snapshot(given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for `snapshot create`: both meanings, unless the arguments fit only one."""
    if (with_file := valid_arguments("snapshot save", given, literal)) is not None:
        return advise("did you mean", "snapshot save", *with_file)
    meanings = []
    if (trigger := valid_arguments("snapshot trigger", given, literal)) is not None:
        meanings.append(advise("to take a snapshot that stays on the node", "snapshot trigger", *trigger))
    if (save := valid_arguments("snapshot save", ["backup.snap", *given], literal)) is not None:
        meanings.append(advise("to save a backup in a file", "snapshot save", *save))
    return join("; ", meanings)


def _restart_member(given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for `member restart`. The program that has started a node must restart it."""
    if any(map(names_cluster_file, given[:1])) and (whole := valid_arguments("cluster restart", given, literal)):
        return advise("did you mean", "cluster restart", *whole)
    file = take_option(FILE_NAMES, given)
    arguments = valid_arguments("member can-stop", [*given, *literal], ())
    if arguments is None:
        arguments = valid_arguments("member can-stop", ["MEMBER", *given], literal)
    if arguments is None:
        return ""
    member, *options = arguments
    file = file or ("." if names_cluster_file(".") else "DIR")
    steps = (
        advise("if cluster up has started it", "cluster restart", file, "--node", member),
        advise("otherwise, first check that it can stop", "member can-stop", member, *options),
        advise_shell("if systemd runs it, restart it on its machine", "sudo systemctl restart raftnode"),
        advise("then wait for it", "wait --up", member, *options),
    )
    return join("; ", steps)


def _step_down(given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for `member step-down`. Its member is the old leader, but `transfer` takes the new one."""
    arguments = valid_arguments("member transfer", given, literal)
    if arguments is None or sort_words(registry.load("member transfer").params, arguments).positional:
        return advise("see", "member transfer", "--help")
    return advise("did you mean", "member transfer", *arguments)


def scale_cluster(given: list[str], _literal: Sequence[str]) -> str:
    """Return the advice for `cluster scale`, and for a number of nodes that another command does not take."""
    size = take_option(SIZE_NAMES, given) or next(filter(str.isdecimal, given), "")
    named = take_option(FILE_NAMES, given)
    words = [word for word in given if not word.startswith("-") and not word.isdecimal()]
    file = named or next(filter(names_cluster_file, words), "") or next(iter(words), ".")
    exists = names_cluster_file(file)
    nodes = ("--nodes", size if size.isdecimal() else "N")
    add = advise("to add one node to a cluster on this machine", "cluster add", file if exists else "DIR")
    create = advise("to create a cluster", "cluster init", "DIR" if exists else directory_for(file), *nodes)
    return join("; ", (add, create) if exists else (create, add))


def _restore_cluster(_given: list[str], _literal: Sequence[str]) -> str:
    """Return the advice for `cluster restore`. No command replaces the data of a cluster on this machine."""
    steps = (
        advise("to make a new cluster on this machine from a backup", "cluster init NEW_DIR --restore FILE"),
        advise("for a deployment", "deploy FILE --restore SNAPSHOT"),
    )
    return join("; ", steps)


def _file_and_nodes(given: list[str]) -> tuple[str, list[str]]:
    """Return the existing cluster file in a task's words, or "", and the words that may be nodes."""
    named, node = take_option(FILE_NAMES, given), take_option(NAME_NAMES, given)
    words = [word for word in (named, *given, node) if word and not word.startswith("-")]
    file = next(filter(names_cluster_file, words), "")
    return file, [word for word in words if word != file]


def delete_cluster(given: list[str], literal: Sequence[str]) -> str:
    """Return the advice for `cluster delete`, which may mean one node or the whole cluster."""
    file, nodes = _file_and_nodes(list(given))
    if nodes and (arguments := valid_arguments("cluster remove", given, literal)) is not None:
        return advise("did you mean", "cluster remove", *arguments)
    # A single word that is no file may be a node, or a misspelled directory.
    name = nodes[0] if len(nodes) == 1 and not file else "NAME"
    steps = (
        advise("to remove one node of a cluster on this machine", "cluster remove", file or "DIR", name),
        advise("to remove a member of any cluster", "member remove", name),
        advise("to delete a whole cluster on this machine, stop it", "cluster down", file or "DIR"),
        "then delete its directory, which has all its data",
    )
    return join("; ", steps)


def _show_logs(given: list[str], _literal: Sequence[str]) -> str:
    """Return the advice for `cluster logs`, in which -f may mean --follow."""
    file, names = _file_and_nodes(given)
    try:
        listed = load_cluster_file(cluster_file_at(file or "."), warn=lambda *_: None).nodes
    except UsageError:
        listed = ()
    chosen = [node for node in listed if node.name in names] or listed
    directories = [str(node.data_dir) for node in chosen] or ["DIR/data/NAME"]
    logs = [quote_path(os.path.join(directory, data_files.LOG)) for directory in directories]
    steps = (
        advise_shell("the nodes of cluster up log to files", f"tail -n 50 {' '.join(logs)}"),
        advise("for the events of any cluster", "events tail"),
    )
    return join("; ", steps)


TASKS: Final = {
    "snapshot create": _create_snapshot,
    "member restart": _restart_member,
    "member step-down": _step_down,
    "cluster scale": scale_cluster,
    "cluster restore": _restore_cluster,
    "cluster delete": delete_cluster,
    "cluster logs": _show_logs,
}
"""Guesses that no single command stands for. Each function returns its advice, or "" if the arguments do not fit."""
