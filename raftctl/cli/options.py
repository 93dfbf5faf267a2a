"""Options that several groups of commands share."""

import os
import re
import sys
from collections.abc import Mapping
from typing import Final

from raftctl.cli.command import Command
from raftctl.output.text import positive_duration
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.interrupts import Interrupted
from raftnode.cli_common.text import path_word
from raftnode.command_line.command import Arg, Opt, RawValue
from raftnode.wire.files import expand_home
lazy from raftctl.output.shell_commands import terminal_width, wrap_lines


def cluster_file_at(text: str) -> str:
    """Return the path of the cluster file that an argument names: a directory stands for its cluster.toml.

    Commands get only the file's path, so pki, data directories and advice are the same for both.
    """
    path = expand_home(text)
    return os.path.join(path, "cluster.toml") if os.path.isdir(path) else path


def names_cluster_file(text: str) -> bool:
    """Return whether an argument names a file, or a directory with a cluster.toml."""
    try:
        os.stat(cluster_file_at(text))
    except (OSError, ValueError) as error:
        # The file may exist, and reading it reports the denial.
        return isinstance(error, PermissionError)
    return True


def directory_for(path: str) -> str:
    """Return the argument with which `cluster init` creates this missing file or directory, or a placeholder."""
    directory = os.path.dirname(path) if os.path.basename(path) == "cluster.toml" else path
    return "DIR" if directory in ("", ".") or directory.endswith(".toml") else path_word(os.path.join(directory, ""))


def check_file_argument(command: Command, raw: Mapping[str, RawValue]) -> None:
    """Raise UsageError if FILE_ARGUMENT names no file, or another file than FILE_OPTION."""
    given = {param.declaration: str(raw[param.name]) for param in command.own_params if param.name in raw}
    # `deploy` has its own declaration, because its file may be missing. It must not be equal: `Annotated` has a cache.
    if not any(declaration is FILE_ARGUMENT for declaration in given):
        return
    path = cluster_file_at(given[FILE_ARGUMENT])
    if not names_cluster_file(path):
        why = "the first argument must be a cluster file or its directory; cluster init creates both"
        raise UsageError(f"there is no cluster file {path!r}", why, _missing_file_advice(command, path))
    other = cluster_file_at(given.get(FILE_OPTION, path))
    if _place(path) != _place(other):
        raise UsageError(f"two cluster files are given: {path} and {other}", "nothing was done", "give only one")


def _missing_file_advice(command: Command, path: str) -> str:
    if command.path not in ("cluster up", "cluster add", "cluster remove"):
        return "check the path"
    if command.path == "cluster remove":
        return advise("check the path; a node's name follows the cluster's directory", "cluster remove DIR NAME")
    if names_cluster_file("cluster.toml"):
        return "check the path, or leave it out to use cluster.toml in this directory"
    create = advise("check the path and the working directory, or create it", "cluster init", directory_for(path))
    if command.path == "cluster add":
        return advise("a node's name follows the cluster's directory", "cluster add DIR NAME") + "; otherwise " + create
    return create


def _place(path: str) -> tuple[str, str]:
    """Return a file's real directory and its name. A link to the file differs, because its paths are relative."""
    directory, name = os.path.split(path)
    return os.path.realpath(directory), name


FOLLOW: Final = Opt("-f/--follow", "Keep running, and show new ones as they arrive.")
CHECK: Final = Opt("--check", "Print one line, and use the exit codes of Nagios and Icinga plugins.")
YES: Final = Opt("-y/--yes", "Do not ask for confirmation.")
REPLACE_FILE: Final = Opt("--force", "Replace FILE if it exists.", minor=True)
FILE_MODE: Final = Opt(
    "--mode", "Who may read FILE, as for chmod(1).", "MODE", ("600", "640", "644"), default_text="600", minor=True
)
CLUSTER_FILE: Final = Opt("-f/--cluster-file", "The cluster file, or its directory.", "FILE", convert=cluster_file_at)
FILE_ARGUMENT: Final = Arg("FILE", CLUSTER_FILE.help, convert=cluster_file_at)
FILE_OPTION: Final = CLUSTER_FILE._replace(help="The same as the argument FILE.")
ONLY_NODES: Final = Opt("--node", "Only this node; may be repeated.", "NODE")
DATA_DIR: Final = Opt("--data-dir", "Read this data directory instead of asking a node; it may be in use.", "DIR")
WATCH: Final = Opt(
    "--watch", "Refresh every 2s, or as often as given.", "DURATION", bare="2s", convert=positive_duration
)


def refuse_duration_as_member(path: str, member: str | None, watch: float | None) -> None:
    """Raise UsageError if the value of --watch has taken the place of MEMBER."""
    if watch is not None and member is not None and re.fullmatch(r"[\d.]+(ms|s|m|h)", member):
        advice = advise("join it to its option", path, f"--watch={member}")
        raise UsageError(f"{member} is a duration, not a member", "the value of --watch is optional", advice)


def require_yes(yes: bool, what: str, what_next: str) -> None:
    """Raise UsageError if a command must ask but there is no terminal: `what` then needs --yes."""
    # sys.stdin is None if the descriptor is closed.
    if not yes and (sys.stdin is None or not sys.stdin.isatty()):
        raise UsageError(what, "standard input is not a terminal", what_next)


def confirm(question: str) -> None:
    """Ask the person at the terminal. Raises UsageError unless the answer is yes, Interrupted."""
    sys.stderr.write(wrap_lines(f"{question} [y/N]", terminal_width(sys.stderr)) + " ")
    sys.stderr.flush()
    answer = ""
    try:
        answer = sys.stdin.readline()
    except KeyboardInterrupt:
        raise Interrupted("interrupted", "nothing was changed", "answer y or n, or pass --yes") from None
    finally:
        if not answer.endswith("\n"):
            sys.stderr.write("\n")
    if answer.strip().lower() not in ("y", "yes"):
        raise UsageError("not confirmed", "nothing was changed", "answer y, or pass --yes")
