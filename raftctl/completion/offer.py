"""Finds the possible completions of a command line's last word: options, choices, and existing names.

A parameter's metavar says which names it accepts: members and keys of the live cluster, contexts, nodes of a cluster
file, snapshots, events. Each function that finds names gives at least those that begin like the typed word. It raises
CommandError, OSError or ValueError if it cannot find them.
"""

import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, Self

from raftctl.cli import registry
from raftctl.cli.command import BUNDLE_PARAM, COMMON_PARAMS, CONNECT_PARAMS, Command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import FILE_ARGUMENT, cluster_file_at
from raftctl.cli.words import leading_options
from raftctl.local.contexts import config_path, load_contexts
from raftctl.output.text import common_prefix, duration
from raftnode.cli_common.errors import CommandError
from raftnode.command_line.command import FILES, Arg, Opt, Param, RawValue
from raftnode.command_line.parser import fill_bare, find_command, sort_words
from raftnode.config import data_files
from raftnode.config.event_types import EVENT_PATTERNS
lazy from raftctl.store.search import list_keys, readable_prefixes
lazy from raftctl.store.values import decode_text
lazy from raftnode.commands import COMMANDS as RAFTNODE_COMMANDS
lazy from raftnode.config.cluster_file import ClusterFile
lazy from raftnode.wire.client import GetStatus, Request

BUDGET_S: Final = 0.17
"""How long the program may run. With the shell's own work, the user then waits at most 200 ms."""

ANSWER_MIN_S: Final = 0.1
"""The least time for the nodes to answer, if a busy machine needed most of BUDGET_S to start the program."""

KEYS: Final = 50
"""The most keys to offer, without those that `_keys_below()` adds."""

CERTIFICATES: Final = {"node.crt", "client.crt"}


class Line(NamedTuple):
    """The command line so far: the command, if it is one of raftctl's, the values of its options, and its arguments."""

    command: Command | None
    raw: Mapping[str, RawValue]
    arguments: Sequence[str]

    def text(self, name: str) -> str:
        """Return an option's value, or its default; "" without either."""
        default = next((p.default for p in self.command.params if p.name == name), None) if self.command else None
        return str(self.raw.get(name, default) or "")


def _contexts(_line: Line, _begun: str) -> Iterable[str]:
    return load_contexts(config_path()).saved


def _nodes(line: Line, _begun: str) -> Iterable[str]:
    """Return the nodes of the cluster file that the line names."""
    path = cluster_file_at(line.text("cluster_file"))
    if line.arguments and line.command and any(param.declaration is FILE_ARGUMENT for param in line.command.params):
        path = cluster_file_at(line.arguments[0])
    return [node.name for node in ClusterFile.load(Path(path), tolerate=lambda _flaw: None).nodes] if path else ()


def _newcomers(line: Line, begun: str) -> Iterable[str]:
    """Return the names that `cluster add` and `cluster remove` know. For other commands, a NAME is new."""
    if line.command is None or line.command.path not in ("cluster add", "cluster remove"):
        return ()
    data = Path(cluster_file_at(line.arguments[0])).with_name(data_files.LOCAL_DATA)
    beside = (path.parent.name for path in data.glob(f"*/{data_files.IDENTITY}"))
    return [*_nodes(line, begun), *(name for name in beside if ".removed-" not in name)]


def _holders(line: Line, _begun: str) -> Iterable[str]:
    """Return the holders of certificates from the authority that the line names."""
    directory = line.text("pki") or os.path.join(os.path.dirname(cluster_file_at(line.text("cluster_file"))), "pki")
    with os.scandir(directory) as entries:
        return [e.name for e in entries if e.is_dir() and CERTIFICATES.intersection(os.listdir(e.path))]


def _event_types(_line: Line, _begun: str) -> Iterable[str]:
    return EVENT_PATTERNS


def _snapshots(_line: Line, begun: str) -> Iterator[str]:
    """Give the snapshots in the typed directory, and its subdirectories."""
    directory, name = os.path.split(begun)
    with os.scandir(directory or ".") as entries:
        for entry in entries:
            if entry.name.startswith(".") and not name.startswith("."):
                continue
            if entry.is_dir():
                yield os.path.join(directory, entry.name, "")
            elif entry.name.endswith(".snap"):
                yield os.path.join(directory, entry.name)


def _time_left() -> float:
    """Return how many seconds a node has to answer."""
    given = os.environ.get("RAFTCTL_COMPLETION_TIMEOUT")
    return duration(given) if given else max(ANSWER_MIN_S, BUDGET_S - time.process_time())


class _Nodes:
    """The nodes or the bundle that the line names. Raises ValueError if its command asks no nodes."""

    def __init__(self, line: Line) -> None:
        if line.command is None or not line.command.connects or "data_dir" in line.raw:
            raise ValueError("the command asks no cluster")
        # Loading this takes much of the available time.
        import raftctl.cluster.connection  # noqa: F401

        given = {p.name: line.raw[p.name] for p in (*CONNECT_PARAMS, BUNDLE_PARAM) if p.name in line.raw}
        context = CommandContext(line.command, line.command.bind(given) | {"timeout": _time_left()})
        context.saves_id = False
        self._endpoints = (context.recording or context.target).endpoints
        self.named = context.recording is None and context.trust is not None
        """Whether the nodes know this client by name."""
        self._cluster = context.cluster()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._cluster.close()

    def ask[T](self, request: Request[T]) -> T:
        """Return the first node's answer. Raises ValueError without one."""
        deadline = self._cluster.deadline
        found = self._cluster.ask(self._endpoints, request, deadline, enough=lambda asked: bool(asked.answers))
        for answer in found.answers.values():
            return answer
        raise ValueError("no node answers")


def _members(line: Line, _begun: str) -> Iterable[str]:
    with _Nodes(line) as nodes:
        return [member.name for member in nodes.ask(GetStatus(0)).status.members]


def _keys(line: Line, begun: str) -> Iterable[str]:
    """Return the first keys that begin like this, in hexadecimal where the line says so."""
    hex_ = bool(line.raw.get("hex_"))
    typed = decode_text(begun[: len(begun) // 2 * 2] if hex_ else begun, hex_=hex_, what="key")
    found: list[str] = []
    with _Nodes(line) as nodes:
        for prefix in readable_prefixes(nodes.ask, named=nodes.named):
            if typed.startswith(prefix) or prefix.startswith(typed):
                found += _keys_below(nodes, max(typed, prefix, key=len), begun, hex_=hex_)
    return found


def _keys_below(nodes: _Nodes, prefix: bytes, begun: str, *, hex_: bool) -> list[str]:
    """Return the first keys with this prefix that begin as typed.

    Shells insert the common beginning of all offered words. If there are more keys than are offered, some others are
    added, so that the common beginning is that of all keys.
    """

    def key(text: str, half: str) -> bytes:
        """Return a key; `half` completes the last byte if only one of its digits was typed."""
        return decode_text(text + half * (len(text) % 2) if hex_ else text, hex_=hex_, what="key")

    def page(start: bytes) -> tuple[list[str], bool]:
        keys, more = list_keys(nodes.ask, prefix, start, limit=KEYS)
        texts = (k.hex() if hex_ else k.decode("utf-8", "surrogateescape") for k in keys)
        return [text for text in texts if text.isprintable() and text.startswith(begun)], more

    found, more = page(key(begun, "0"))
    # Compare characters, as the shells do.
    while more and found and len(common := common_prefix(min(found), max(found))) > len(begun):
        after = _next_key(key(common, "f"))
        others = page(after)[0] if after else []
        found += others[:1]
        more = bool(others)
    return found


def _next_key(prefix: bytes) -> bytes:
    """Return the least key after all that begin with `prefix`; empty if there can be none."""
    kept = prefix.rstrip(b"\xff")
    return kept[:-1] + bytes([kept[-1] + 1]) if kept else b""


CANDIDATES: Final[Mapping[str, Callable[[Line, str], Iterable[str]]]] = {
    "MEMBER": _members,
    "OLD": _members,
    "A": _members,
    "B": _members,
    "KEY": _keys,
    "PREFIX": _keys,
    "CONTEXT": _contexts,
    "NODE": _nodes,
    "NAME": _newcomers,
    "HOLDER": _holders,
    "HOLDER|SERIAL": _holders,
    "GLOB": _event_types,
    "SNAPSHOT": _snapshots,
}
"""The function that finds the names for a metavar."""


class Offer(NamedTuple):
    """The words to offer, and whether the shell should offer file names."""

    words: Sequence[str] = ()
    files: bool = False


class _Typed(NamedTuple):
    """A command line whose last word is being typed, and its command."""

    last: str
    params: Sequence[Param]
    before: Sequence[str]
    """The words before the last one, without the command's own."""
    command: Command | None = None


def offer(program: str, words: Sequence[str]) -> Offer:
    """Return the possible completions of the last of the `words` after a program's name.

    This may read files and ask the cluster. Words that cannot be printed are left out.
    """
    *before, last = words or [""]
    if program == "raftnode":
        found = find_command(before, RAFTNODE_COMMANDS)
        typed = _Typed(last, RAFTNODE_COMMANDS[found[0]].params if found else (), found[1] if found else before)
        paths: Iterable[str] = RAFTNODE_COMMANDS
    else:
        leading, rest = leading_options(before)
        found = registry.find(rest)
        paths = registry.COMMANDS
        if found:
            command = registry.load(found[0])
            typed = _Typed(last, command.params, fill_bare(command, [*leading, *found[1]]), command)
        else:
            before, typed = rest, _Typed(last, COMMON_PARAMS, leading)
    made = _complete(typed, None if found else lambda: _next_words(paths, before))
    return Offer(sorted({w for w in made.words if w.startswith(last) and w.isprintable()}), made.files)


def _next_words(paths: Iterable[str], before: Sequence[str]) -> list[str]:
    """Return the words that can come next in a command."""
    depth = len(before)
    return [words[depth] for words in (p.split() for p in paths) if len(words) > depth and words[:depth] == before]


def _complete(typed: _Typed, next_words: Callable[[], list[str]] | None) -> Offer:
    """Return the candidates for the last word. The caller removes those that do not begin like it."""
    words = sort_words(typed.params, typed.before)
    line = Line(typed.command, words.raw, words.positional)

    def values(param: Param, begun: str) -> Offer:
        declaration = param.declaration
        if declaration.choices:
            return Offer(declaration.choices)
        found: list[str] = []
        # Do not print errors while the user is typing.
        with suppress(CommandError, OSError, ValueError):
            if find := CANDIDATES.get(declaration.metavar):
                found = [word for word in find(line, begun) if word.startswith(begun)]
        return Offer(found, files=not found and declaration.metavar in FILES)

    last = typed.last
    if words.unfinished is not None:
        return values(words.unfinished, last)
    if last.startswith("-") and not words.options_end:
        flag, equals, begun = last.partition("=")
        if not equals:
            return Offer([*_flags(typed.params), "--help"])
        # The shell replaces the whole word.
        option = sort_words(typed.params, [flag]).unfinished
        made = values(option, begun) if option else Offer()
        return Offer([f"{flag}={word}" for word in made.words], made.files)
    if next_words is not None:
        return Offer(next_words())
    arguments = [p for p in typed.params if isinstance(p.declaration, Arg)]
    place = len(words.positional)
    if place >= len(arguments) and not (arguments and arguments[-1].many):
        return Offer()
    made = values(arguments[min(place, len(arguments) - 1)], last)
    # Without a -- before it, a word that begins with a dash would be read as an option.
    return made if words.options_end else Offer([w for w in made.words if not w.startswith("-")], made.files)


def _flags(params: Sequence[Param]) -> list[str]:
    options = [p.declaration for p in params if isinstance(p.declaration, Opt)]
    return [name for o in options for name in (*o.names, o.negative) if name.startswith("--")]
