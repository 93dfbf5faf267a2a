"""What a command of raftctl has besides its own parameters: the common options, and where it can run.

raftnode/command_line/command.py shows how to declare one.
"""

import sys
from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, Final

from raftctl.output.text import duration
from raftnode.cli_common.errors import UsageError, linux_error
from raftnode.command_line.command import BaseCommand, Opt, Param, RawValue

FORMATS: Final = ("table", "wide", "json", "jsonl", "yaml", "name")


class Command(BaseCommand):
    """A command. `path` is its words; `connects`: it talks to a cluster; `timed`: it has --timeout without that.

    `timeout` is the default of --timeout, in seconds. `from_bundle`: it can read from a bundle. `from_file`: it finds
    the nodes in the cluster file if nothing else names any. `runs_nodes`: it starts or stops nodes on this machine.
    The first parameter of its function is a CommandContext.
    """

    program = "raftctl"
    manual = "The whole manual: man raftctl"
    help_paragraphs = 1

    def __init__(
        self,
        path: str,
        *,
        connects: bool = False,
        from_bundle: bool = False,
        from_file: bool = False,
        runs_nodes: bool = False,
        timed: bool = False,
        prints: bool = True,
        timeout: float = 5.0,
    ) -> None:
        super().__init__(path)
        self.connects = connects
        self.from_bundle = from_bundle
        self.from_file = from_file
        self.runs_nodes = runs_nodes
        self.timed = timed
        self.prints = prints
        self.timeout = timeout

    @cached_property
    def common_params(self) -> tuple[Param, ...]:
        """The parameters that commands have in common; their values are in the CommandContext."""
        connect = CONNECT_PARAMS if self.connects else ()
        bundle = (BUNDLE_PARAM,) if self.from_bundle else ()
        timeout = (TIMEOUT_PARAM,) if self.connects or self.timed else ()
        return (*connect, *bundle, *timeout, *(PRINT_PARAMS if self.prints else PRINT_PARAMS[1:]))

    @property
    def runs_program(self) -> bool:
        """Whether the command can run a program."""
        return any(param.is_program for param in self.own_params)

    def shown_default(self, param: Param) -> Any:
        """Return the default that --help shows for a parameter. Two common ones get theirs at run time."""
        common = {"timeout": self.timeout, "output": FORMATS[0]}
        return common[param.name] if param.name in common else super().shown_default(param)


command = Command
"""Turns the function below it into a command."""


ENDPOINT_FLAGS: Final = "-e/--endpoints/--endpoint"
"""The plural is etcdctl's spelling. Messages use the last one."""

CREDENTIALS: Final = Opt("--credentials", "The directory with your TLS files.", "DIR")

CONNECT_PARAMS: Final = (
    Param(
        "endpoint",
        Opt(ENDPOINT_FLAGS, "A node to ask. May be repeated or comma-separated.", "HOST:PORT"),
        str,
        many=True,
        default=(),
    ),
    Param("context", Opt("--context", "The saved context to use.", "CONTEXT"), str),
    Param("cluster_id", Opt("--cluster-id", "Talk to this cluster only.", "ID"), str),
    Param("credentials", CREDENTIALS, str),
)

BUNDLE_PARAM: Final = Param("bundle", Opt("--bundle", "Read this bundle instead of asking nodes.", "FILE"), str)

TIMEOUT_PARAM: Final = Param(
    "timeout", Opt("--timeout", "The command's time limit.", "DURATION", convert=duration), float
)

PRINT_PARAMS: Final = (
    Param("output", Opt("-o/--output", "Output format.", "FORMAT", FORMATS), str),
    Param(
        "color",
        Opt(
            "--color",
            "When to use color. Every color is also spelled out as a word.",
            "WHEN",
            ("auto", "always", "never"),
        ),
        str,
        default="auto",
    ),
)

COMMON_PARAMS: Final = (*CONNECT_PARAMS, BUNDLE_PARAM, TIMEOUT_PARAM, *PRINT_PARAMS)


_NO_NODE: Final = "a bundle contains recorded responses, so no node is contacted"
_NO_NEWS: Final = "nothing in a bundle changes"
_OTHER_FILES: Final = "a command reads only one source"

EXCLUDED: Final = {
    "endpoint": _NO_NODE,
    "context": _NO_NODE,
    "cluster_id": _NO_NODE,
    "credentials": _NO_NODE,
    "data_dir": _OTHER_FILES,
    "pki": _OTHER_FILES,
    "watch": _NO_NEWS,
    "follow": _NO_NEWS,
}
"""The parameters that cannot be used with --bundle, each with the reason."""


def check_bundle_option(command: Command, values: Mapping[str, Any]) -> None:
    """Raise UsageError if an option cannot be used with --bundle."""
    if values.get(BUNDLE_PARAM.name) is None:
        return
    for param in command.params:
        if param.name in EXCLUDED and values[param.name] != param.default:
            name = param.declaration.names[-1]  # type: ignore[union-attr]  # all of them are options
            raise UsageError(
                f"--bundle and {name} cannot be used together", EXCLUDED[param.name], "use only one of them"
            )


def check_system(command: Command, raw: Mapping[str, RawValue]) -> None:
    """Raise UsageError if the command would start or stop processes on a system other than Linux."""
    if sys.platform == "linux":
        return
    advice = "run it on a Linux machine, or in a Linux container"
    if command.runs_nodes:
        raise linux_error(command.path, "it starts or stops nodes on this machine, and a node needs Linux", advice)
    if any(param.is_program and raw.get(param.name) for param in command.own_params):
        why = "on this system, raftctl cannot find and stop all processes of the program"
        raise linux_error(f"{command.path} with a COMMAND", why, advice)


def explain_bundle_option(command: Command, words: Sequence[str], error: UsageError) -> None:
    """If the mistake is --bundle with a command that cannot read bundles, say so in the error."""
    options = words[: words.index("--")] if "--" in words else words
    if command.connects and not command.from_bundle and any(w.partition("=")[0] == "--bundle" for w in options):
        error.what = f"{command.path} does not take --bundle"
        error.why = "it needs the running cluster, and a bundle is read-only"
