"""cluster.toml: a cluster's name and members, from which data directories are formatted.

[cluster]
name = "demo"
id = "6a0f..."          # optional: derived from the name and the nodes if absent

[[node]]
id = 1
name = "n1"
address = "127.0.0.1:7001"
data_dir = "data/n1"    # relative to the file; nodes on different machines may have equal paths
kind = "voter"          # optional: or "learner", or "observer"
"""

import os
import uuid
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final, NamedTuple

import tomli_w

from raftnode.cli_common.advice import advise_shell, raftctl
from raftnode.cli_common.errors import NotFound, RefusedError
from raftnode.cli_common.text import did_you_mean, nearest, quote, quote_path
from raftnode.config import data_files
from raftnode.config.settings import SettingsError, one_of, parse_toml, read_file, unknown, whole_number
from raftnode.core.membership import Configuration, make_configuration
from raftnode.wire.address import is_loopback, normal_address, parse_address, parse_member_address, parse_node_name
from raftnode.wire.files import decode_text, expand_home, open_regular
from raftnode.wire.frame import FrameError
from raftnode.wire.peer import decode_member_context, encode_member_context

ID_NAMESPACE: Final = uuid.UUID("5b0fdc3e-8a55-4c8e-9a0c-1d0d1f7c2b6e")
"""The uuid5 namespace of the cluster ids that are derived from a cluster file."""

NODE_ID_MAX: Final = 2**31 - 1

KINDS: Final = ("voter", "learner", "observer")

_Flawed = Callable[[SettingsError, str], None]
"""Called with an error that does not harm an existing cluster, and advice. Raises the error for a new cluster."""


@dataclass(frozen=True)
class ClusterNode:
    """One [[node]]. A relative `data_dir` has been joined to the directory of the file."""

    id: int
    name: str
    address: str
    data_dir: Path | None
    kind: str = "voter"
    """One of KINDS. The voters form the cluster; the other nodes join it later."""

    @property
    def data_path(self) -> str:
        """The absolute data directory. Only for files read with `data_dirs=True`."""
        assert self.data_dir is not None, "a file whose data directories are needed was read with data_dirs=True"
        return os.path.abspath(self.data_dir)


@dataclass(frozen=True)
class ClusterFile:
    """A whole cluster.toml, checked. `given_id` is empty if the file has no id; `id` is then derived from the nodes."""

    path: Path
    name: str
    id: str
    given_id: str
    nodes: tuple[ClusterNode, ...]
    node_with_text_id: str = ""
    """The name of the first node whose `id` is a text; empty: there is none. Only `load_for_boot()` accepts that."""

    @classmethod
    def load(
        cls, path: Path, *, data_dirs: bool = False, tolerate: Callable[[SettingsError], None] | None = None
    ) -> ClusterFile:
        """Read `path`; with `data_dirs`, each node must have a data_dir. Raises SettingsError with the line.

        `tolerate` is for the file of an existing cluster. It is called with each error that matters only for a new
        cluster: an unknown key, or an address that only the machine itself can dial. Version 0.1.0 accepted both.
        """
        return cls.parse(path, read_file(path) or b"", data_dirs=data_dirs, tolerate=tolerate)

    @classmethod
    def load_for_boot(cls, path: Path) -> ClusterFile:
        """Read `path` as `load()` does, but number the nodes in their order, because the leader gives the ids.

        The boot line reads the file repeatedly, so it must be a regular file.
        """
        return cls.parse(path, read_file(path, opener=open_regular) or b"", ignore_ids=True)

    @classmethod
    def parse(
        cls,
        path: Path,
        data: bytes,
        *,
        data_dirs: bool = False,
        tolerate: Callable[[SettingsError], None] | None = None,
        ignore_ids: bool = False,
    ) -> ClusterFile:
        """Check `data` as the content of `path`. See `load()`."""
        flaws: list[SettingsError] = []

        def flawed(error: SettingsError, next_step: str) -> None:
            if tolerate is None:
                raise error
            error.next_step = next_step
            flaws.append(error)

        try:
            document = parse_toml(path, data)
            with_text_id = _number_nodes(document) if ignore_ids else ""
            file = replace(cls._checked(path, document, flawed, data_dirs=data_dirs), node_with_text_id=with_text_id)
        except SettingsError as error:
            if error.key:
                error.locate(_find_line(decode_text(data), error.key))
            raise
        if tolerate is not None:
            for flaw in flaws:
                flaw.locate(_find_line(decode_text(data), flaw.key))
                tolerate(flaw)
        return file

    @classmethod
    def _checked(cls, path: Path, document: dict[str, Any], flawed: _Flawed, *, data_dirs: bool) -> ClusterFile:
        _check_keys(path, "", document, ("cluster", "node"), (), flawed)
        cluster = document.get("cluster")
        if not isinstance(cluster, dict):
            raise SettingsError(path, "cluster", cluster, 'must be a section [cluster] with a name = "..."')
        _check_keys(path, "cluster.", cluster, ("name",), ("id",), flawed)
        name = _parsed(path, "cluster.name", cluster.get("name"), parse_node_name)
        tables = document.get("node")
        if not isinstance(tables, list) or not tables:
            raise SettingsError(path, "node", None, "there must be at least one [[node]]")
        nodes = tuple(_node(path, number, table, flawed, data_dirs) for number, table in enumerate(tables, 1))
        _check_distinct(path, nodes)
        if all(node.kind != "voter" for node in nodes):
            raise SettingsError(path, "node[1].kind", nodes[0].kind, 'must be "voter" for at least one node')
        given = cluster.get("id")
        if given is not None:
            _parsed(path, "cluster.id", given, _cluster_id)
        for number, node in enumerate(nodes, 1):
            if data_dirs and node.data_dir is None:
                raise SettingsError(path, f"node[{number}].data_dir", None, "is missing: it must be a path")
        return cls(path, name, given or derived_id(name, nodes), given or "", nodes)

    def describes(self, cluster_name: str, cluster_id: str) -> bool:
        """Return whether a cluster has the file's name, and its id if the file gives one."""
        return cluster_name == self.name and self.given_id in ("", cluster_id)

    @property
    def title(self) -> str:
        """The cluster's name for a message, with the id if the file gives one."""
        return f"{self.name} with the id {self.given_id}" if self.given_id else self.name

    def configuration(self) -> Configuration:
        """Return the first configuration: the voters."""
        contexts = {node.id: encode_member_context(node.name, node.address) for node in self.voters}
        return make_configuration(list(contexts), contexts=contexts)

    @property
    def voters(self) -> tuple[ClusterNode, ...]:
        """The nodes that vote."""
        return tuple(node for node in self.nodes if node.kind == "voter")

    @property
    def is_on_one_machine(self) -> bool:
        """Whether the addresses show that all nodes are on the same machine."""
        return _on_one_machine(self.nodes)

    def data_dir_there(self, node: ClusterNode) -> Path | None:
        """Return the data directory of `node` for a command on its own machine; None: not known.

        A path beside this file or in the home directory is this machine's. Another machine has its copy elsewhere.
        """
        if node.data_dir is None:
            return None
        path = Path(node.data_path)
        own = (os.path.abspath(self.path.parent), os.path.expanduser("~"))
        is_own = any(top != "/" and path.is_relative_to(top) for top in own)
        return None if is_own and not is_loopback(parse_address(node.address)[0]) else path

    def check_founder(self, node: ClusterNode) -> None:
        """Raise RefusedError if `node` is not a voter, because the other nodes join the cluster later."""
        if node.kind != "voter":
            raise RefusedError(
                f"{node.name} is not a voter, and only voters form a cluster",
                f"{self.path} has kind = {node.kind!r} for it",
                f"start the voters first; then, on its machine: {self.join_command(node)}",
                code="E_KIND",
            )

    def join_command(self, node: ClusterNode) -> str:
        """Return the command that makes `node` join the running cluster."""
        there = [voter.address for voter in self.voters if voter is not node]
        return join_command(there, node.name, node.address, node.data_dir, observer=node.kind == "observer")

    def node(self, name: str) -> ClusterNode | None:
        """Return the node called `name`."""
        return next((node for node in self.nodes if node.name == name), None)

    def pick(self, names: Sequence[str], *, suggest: bool = True) -> tuple[ClusterNode, ...]:
        """Return the nodes with these names in the file's order, or all for no names.

        Raises NotFound. A command that stops nodes must not `suggest` a similar name, which is another node's.
        """
        for name in names:
            if self.node(name) is None:
                known = [node.name for node in self.nodes]
                raise NotFound(
                    f"{self.path} has no node {name!r}",
                    f"its nodes are {', '.join(known)}",
                    advise_shell(
                        f"{did_you_mean(nearest(name, known) if suggest else None)}see them",
                        f"raftctl cluster list -f {quote(str(self.path))}",
                    ),
                )
        return tuple(node for node in self.nodes if not names or node.name in names)


class Outline(NamedTuple):
    """The parts of a cluster file that matter to a node with data. A text is empty if the file lacks it."""

    name: str
    given_id: str
    data_dirs: dict[str, Path]
    """By the node's name."""


def read_outline(path: Path) -> Outline:
    """Read these parts, even if the rest of the file is invalid. Raises SettingsError if it is no TOML file."""
    document = parse_toml(path, read_file(path, opener=open_regular) or b"")
    cluster = document.get("cluster")
    if not isinstance(cluster, dict):
        cluster = {}
    data_dirs: dict[str, Path] = {}
    for table in _node_tables(document):
        if isinstance(data_dir := table.get("data_dir"), str) and data_dir:
            data_dirs.setdefault(str(table.get("name")), _data_path(path, data_dir))
    return Outline(str(cluster.get("name", "")), str(cluster.get("id", "")), data_dirs)


def _node_tables(document: dict[str, Any]) -> list[dict[str, Any]]:
    tables = document.get("node")
    return [table for table in tables if isinstance(table, dict)] if isinstance(tables, list) else []


def _number_nodes(document: dict[str, Any]) -> str:
    """Replace the nodes' ids with their positions. Return the name of the first node whose id was a text, or ""."""
    with_text_id = ""
    for number, table in enumerate(_node_tables(document), 1):
        if isinstance(table.get("id"), str) and not with_text_id:
            with_text_id = str(table.get("name"))
        table["id"] = number
    return with_text_id


def _data_path(file: Path, data_dir: str) -> Path:
    return file.parent / expand_home(data_dir, str(file.parent))


def founders(configuration: Configuration, data: Path) -> tuple[ClusterNode, ...]:
    """Return the nodes in a configuration from `ClusterFile.configuration()`, each with its directory in `data`.

    The core accepts any bytes as a context. Contexts that do not describe a member are left out.
    """
    nodes = []
    for node_id, context in configuration.contexts.items():
        with suppress(FrameError):
            member = decode_member_context(context)
            nodes.append(ClusterNode(node_id, member.name, member.address, data / member.name))
    return tuple(nodes)


def join_command(
    cluster: Sequence[str], name: str, address: str, data_dir: Path | None = None, *, observer: bool = False
) -> str:
    """Return the command that makes a new node join the cluster at the addresses `cluster`, on its own machine."""
    words = ["--cluster", ",".join(cluster), "--name", name, "--address", address, "--data-dir", data_dir or "DIR"]
    return " ".join(map(quote, ("raftnode", "join", *words, *(["--observer"] if observer else []))))


def reload_command(data_dir: str | Path) -> str:
    """Return the command that makes the node of a data directory reload."""
    return f"raftnode config reload --data-dir {quote(data_dir)}"


def move_away(data_dir: Path) -> str:
    """Return the command that empties a data directory, except for the node's settings and certificates.

    It moves the files, not the directory itself, which may be a mount point and then cannot be renamed. The files go to
    a new directory each time, because a node may be removed more than once.
    """
    old = quote_path(data_dir.with_name(f"{data_dir.name}.removed-XXXXXX"))
    kept = " ".join(f"! -name {name}" for name in (data_files.SETTINGS, data_files.TLS, "lost+found"))
    move = f'find {quote_path(data_dir)} -mindepth 1 -maxdepth 1 {kept} -exec mv -t "$old" {{}} +'
    return f"old=$(mktemp -d {old}) && {move}"


def render(name: str, cluster_id: str, nodes: Sequence[ClusterNode]) -> str:
    """Return the text of a new cluster file, with the data directories as they are in `nodes`."""
    # Write each table separately: a whole document would get an inline array, to which no [[node]] can be added.
    parts = [f"[cluster]\n{tomli_w.dumps({'name': name, 'id': cluster_id})}"]
    return "\n".join([*parts, *(f"[[node]]\n{tomli_w.dumps(node_table(node))}" for node in nodes)])


def node_table(node: ClusterNode) -> dict[str, object]:
    """Return the values of a node's [[node]]."""
    table = {"id": node.id, "name": node.name, "address": node.address, "data_dir": str(node.data_dir)}
    return table if node.kind == "voter" else table | {"kind": node.kind}


def derived_id(name: str, nodes: tuple[ClusterNode, ...]) -> str:
    """Return the cluster id of a file without one: uuid5 of the name and each node's id, name and address.

    The hashed text is the name, then "id name address" of each node in order of its id, joined by newlines.
    """
    lines = [f"{node.id} {node.name} {node.address}" for node in sorted(nodes, key=lambda node: node.id)]
    return str(uuid.uuid5(ID_NAMESPACE, "\n".join([name, *lines])))


def _find_line(text: str, key: str) -> int:
    """Return the line of a key such as "node[2].kind". If it is missing, return the line of its table, or 0."""
    table, _, name = key.rpartition(".")
    found = nodes = 0
    here = ""
    for number, line in enumerate(text.splitlines(), 1):
        word = line.partition("=")[0].split("#")[0].strip()
        if word.startswith("["):
            here = word.strip("[] ")
            if word.startswith("[["):
                nodes += here == "node"
                here = f"{here}[{nodes}]" if here == "node" else here
            if here in (table, key):
                found = number
        elif here == table and word.strip("\"'") == name:
            return number
    return found


def _node(path: Path, number: int, table: object, flawed: _Flawed, data_dirs: bool) -> ClusterNode:
    where = f"node[{number}]."
    if not isinstance(table, dict):
        raise SettingsError(path, f"node[{number}]", table, "must be a [[node]] table")
    needed = ("id", "name", "address", *(["data_dir"] if data_dirs else []))
    _check_keys(path, where, table, needed, ("data_dir", "kind"), flawed)
    data_dir = table.get("data_dir")
    if data_dir is not None and (not isinstance(data_dir, str) or not data_dir):
        raise SettingsError(path, f"{where}data_dir", data_dir, "must be a path")
    if data_dir is not None and any(character < " " for character in data_dir):
        # Windows paths with backslashes cause this: "data\n1" has a line break.
        raise SettingsError(path, f"{where}data_dir", data_dir, "has a control character: write / in place of \\")
    node = ClusterNode(
        id=_parsed(path, f"{where}id", table.get("id"), whole_number(1, NODE_ID_MAX)),
        name=_parsed(path, f"{where}name", table.get("name"), parse_node_name),
        address=_parsed(path, f"{where}address", table.get("address"), _address),
        data_dir=None if data_dir is None else _data_path(path, data_dir),
        kind=_parsed(path, f"{where}kind", table.get("kind", "voter"), one_of(*KINDS)),
    )
    try:
        parse_member_address(node.address)
    except ValueError as error:
        port = node.address.rpartition(":")[2]
        update = raftctl("member update", node.name, "--address", f"HOST:{port}", "-e", node.address)
        next_step = f"give {node.name} such an address: " + update + "; then write it into the file"
        flawed(SettingsError(path, f"{where}address", node.address, str(error)), next_step)
    return node


def _on_one_machine(nodes: tuple[ClusterNode, ...]) -> bool:
    hosts = {normal_address(node.address)[0] for node in nodes}
    # The other nodes can dial a loopback address only on the same machine.
    return len(hosts) == 1 or any(map(is_loopback, hosts))


def _check_distinct(path: Path, nodes: tuple[ClusterNode, ...]) -> None:
    one_machine = _on_one_machine(nodes)

    def identity(node: ClusterNode, what: str) -> object:
        """Return the value that must differ between nodes."""
        if what == "address":
            return normal_address(node.address)
        if what == "data_dir" and node.data_dir is not None:
            return "" if one_machine else normal_address(node.address)[0], node.data_path
        return getattr(node, what)

    for what in ("id", "name", "address", "data_dir"):
        seen: dict[object, int] = {}
        for number, node in enumerate(nodes, 1):
            value = identity(node, what)
            if value is not None and value in seen:
                where = ", on the same machine" if what == "data_dir" else ""
                allowed = f"must be unique: node[{seen[value]}] has the same{where}"
                raise SettingsError(path, f"node[{number}].{what}", str(getattr(node, what)), allowed)
            seen[value] = number


def _check_keys(
    path: Path, where: str, table: dict[str, Any], needed: Sequence[str], optional: Sequence[str], flawed: _Flawed
) -> None:
    """Report unknown keys. If a needed key is missing, they are always an error, because one may be its misspelling."""
    names = {*needed, *optional}
    for name, value in table.items():
        if name not in names:
            shown = None if isinstance(value, dict | list) else value
            error = SettingsError(path, f"{where}{name}", shown, unknown("key", name, names))
            if any(key not in table for key in needed):
                raise error
            flawed(error, "it is ignored here, and refused when a cluster is formed: delete it, or comment it out")


def _parsed(path: Path, key: str, value: object, parse: Any) -> Any:
    try:
        return parse(value)
    except ValueError as error:
        missing = "is missing: it " if value is None else ""
        raise SettingsError(path, key, value, f"{missing}{error}") from None


def _address(value: object) -> str:
    parse_address(value)
    return str(value)


def _cluster_id(value: object) -> str:
    if not isinstance(value, str) or not 1 <= len(value) <= 64 or not value.isprintable() or " " in value:
        raise ValueError("must be 1 to 64 printable characters without a space, such as a UUID")
    return value
