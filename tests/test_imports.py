"""Who may import whom: the data goes one way, and the consensus core knows no clock, socket, file or log.

raftctl -> config, wire -> core <- machine, storage <- replica <- daemon <- main
"""

import ast
import re
import sysconfig
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftctl.cli import registry
from tests.support.imports import Import, arrows_of, read_imports
from tests.support.paths import ROOT

OUTSIDE_WORLD = frozenset(
    {
        "asyncio",
        "concurrent",
        "contextvars",
        "cryptography",
        "datetime",
        "fcntl",
        "http",
        "io",
        "logging",
        "multiprocessing",
        "os",
        "pathlib",
        "sched",
        "secrets",
        "select",
        "selectors",
        "shutil",
        "signal",
        "socket",
        "socketserver",
        "ssl",
        "subprocess",
        "sys",
        "tempfile",
        "threading",
        "urllib",
        "uuid",
        "zoneinfo",
    }
)
CLOCK_AND_DICE = frozenset({"time", "random"})
EVENT_LOOP = frozenset({"asyncio", "uvloop"})


@dataclass(frozen=True)
class Rule:
    """What the modules whose names begin with `prefix` may import of this project, and what of nobody.

    `lazily` may be imported inside functions only.
    """

    prefix: str
    own: frozenset[str]
    lazily: frozenset[str] = frozenset()
    forbidden: frozenset[str] = frozenset()


def _own(*names: str) -> frozenset[str]:
    return frozenset(f"raftnode.{name}" for name in names)


_WHOLE_NODE = _own(
    "daemon", "client", "replica", "provisioning", "cli_common", "config", "machine", "storage", "wire", "core"
)

# The longest prefix that fits a module decides.
RULES = (
    Rule("raftnode", _own("core", "lazy", "moved", "storage", "wire"), forbidden=OUTSIDE_WORLD | CLOCK_AND_DICE),
    Rule("raftnode.moved", frozenset(), forbidden=OUTSIDE_WORLD - {"sys"}),
    # What both programs say of a node to Prometheus, whose library loads much: nothing else may import it.
    Rule("raftnode.findings", _own("wire", "config"), forbidden=OUTSIDE_WORLD | CLOCK_AND_DICE),
    Rule("raftnode.metrics", _own("wire", "findings"), forbidden=OUTSIDE_WORLD - {"datetime"} | CLOCK_AND_DICE),
    Rule("raftnode.core", _own("core"), forbidden=OUTSIDE_WORLD | CLOCK_AND_DICE),
    # A clock and a generator are given to the core: these name their types and defaults.
    Rule("raftnode.core.clock", frozenset(), forbidden=OUTSIDE_WORLD - {"sys"} | {"random"}),
    Rule("raftnode.core.config", _own("core"), forbidden=OUTSIDE_WORLD),
    Rule("raftnode.core.node", _own("core"), forbidden=OUTSIDE_WORLD | {"time"}),
    Rule("raftnode.core.state", _own("core"), forbidden=OUTSIDE_WORLD | {"time"}),
    Rule("raftnode.testing", _own("testing", "core"), forbidden=OUTSIDE_WORLD | {"time"}),
    # It holds storages with files against their contract.
    Rule("raftnode.testing.files", _own("testing", "core"), forbidden=OUTSIDE_WORLD - {"os", "pathlib", "tempfile"}),
    # Programs that embed only the core need not load a whole node.
    Rule("raftnode.testing.machines", frozenset(), lazily=_own("testing")),
    Rule("raftnode.testing.machine_calls", _own("embedded")),
    *(
        Rule(f"raftnode.testing.machine_{name}", _own("testing", "embedded", "machine", "wire", "core"))
        for name in ("process", "replay", "trials")
    ),
    # Real nodes, for tests of services and of this project.
    Rule(
        "raftnode.testing.nodes",
        _own("client", "cli_common", "config", "provisioning", "storage", "wire"),
        forbidden=EVENT_LOOP | {"threading"},
    ),
    Rule("raftnode.testing.proxy", _own("wire"), forbidden=frozenset({"threading"})),
    Rule("raftnode.testing.cluster", _own("testing", "client"), forbidden=EVENT_LOOP | {"threading"}),
    Rule("raftnode.testing.pytest", _own("testing", "client"), forbidden=EVENT_LOOP | {"threading"}),
    Rule("raftnode.wire", _own("wire", "core"), forbidden=OUTSIDE_WORLD | CLOCK_AND_DICE),
    # Files that people write, keys among them, as both programs and the client library read them, also without `ssl`.
    Rule("raftnode.wire.files", frozenset(), forbidden=OUTSIDE_WORLD - {"os", "logging"}),
    Rule("raftnode.wire.pem", _own("wire"), forbidden=OUTSIDE_WORLD - {"os", "ssl"}),
    # It reads certificates, and only it speaks TLS.
    Rule("raftnode.wire.tls", _own("wire"), forbidden=OUTSIDE_WORLD - {"datetime", "os", "pathlib", "ssl", "sys"}),
    Rule("raftnode.machine", _own("machine", "wire", "core"), forbidden=OUTSIDE_WORLD | CLOCK_AND_DICE),
    # These files may hold only revocations that frames can carry.
    *(
        Rule(f"raftnode.storage.{name}_file", _own("storage", "config", "wire", "core"), forbidden=OUTSIDE_WORLD)
        for name in ("revocation", "snapshot")
    ),
    Rule(
        "raftnode.storage",
        _own("storage", "config", "quoting", "core"),
        forbidden=EVENT_LOOP | {"random", "socket", "threading"},
    ),
    Rule("raftnode.config", _own("cli_common", "config", "wire", "core"), forbidden=EVENT_LOOP),
    # Exit codes, streams and advice are for commands: neither the storage nor the replica may import them.
    Rule("raftnode.cli_common", _own("cli_common", "quoting", "wire", "core"), forbidden=EVENT_LOOP),
    # It reads the client's failures, for both raftctl and `raftnode join`.
    Rule("raftnode.cli_common.old_nodes", _own("cli_common", "client", "wire"), forbidden=EVENT_LOOP),
    Rule(
        "raftnode.provisioning",
        _own("provisioning", "cli_common", "config", "storage", "wire", "core"),
        forbidden=EVENT_LOOP,
    ),
    # Only these two ask other nodes, for both programs.
    Rule(
        "raftnode.provisioning.peer_query",
        _own("provisioning", "client", "cli_common", "config", "wire"),
        forbidden=EVENT_LOOP,
    ),
    Rule(
        "raftnode.provisioning.join",
        _own("provisioning", "client", "cli_common", "config", "storage", "wire", "core"),
        forbidden=EVENT_LOOP,
    ),
    Rule("raftnode.client", _own("client", "lazy", "wire", "core"), forbidden=EVENT_LOOP),
    Rule("raftnode.client.async_client", _own("client", "wire", "core")),
    Rule("raftnode.client.connections.async_dialer", _own("client")),
    Rule("raftnode.client.watches.async_iterators", _own("client", "wire")),
    Rule("raftnode.client.locks.async_locks", _own("client")),
    Rule("raftnode.client.dispatch.async_network", _own("client", "wire")),
    Rule("raftnode.client.dispatch.lanes", _own("client", "wire")),
    Rule("raftnode.client.connections.async_connection", _own("client", "wire")),
    Rule("raftnode.client.locks.async_renewer", _own("client")),
    Rule("raftnode.client.connections.timeouts", _own("client")),
    # The simulation runs these with a clock, a network and a disk of its own.
    Rule(
        "raftnode.replica",
        _own("replica", "quoting", "config", "machine", "storage", "wire", "core"),
        forbidden=EVENT_LOOP | {"os", "pathlib", "select", "selectors", "socket", "ssl", "threading", "time"},
    ),
    Rule(
        "raftnode.daemon",
        _WHOLE_NODE | _own("metrics"),
    ),
    Rule(
        "raftnode.embedded",
        _WHOLE_NODE | _own("embedded"),
    ),
    Rule("raftnode.__main__", _own("main", "daemon", "cli_common", "config")),
    Rule("raftnode.main", _own("commands", "usage", "command_line", "cli_common")),
    Rule("raftnode.usage", _own("commands", "command_line", "cli_common")),
    Rule("raftnode.command_line", _own("command_line", "cli_common", "config", "wire"), forbidden=EVENT_LOOP),
    Rule("raftnode.gateway", _own("gateway", "client", "daemon", "cli_common", "config", "wire")),
    Rule(
        "raftnode.commands",
        _own("command_line", "cli_common", "config"),
        lazily=_own("daemon", "gateway", "provisioning", "storage", "wire"),
    ),
    Rule(
        "raftctl",
        _own("wire", "cli_common", "config", "provisioning", "client", "storage", "machine", "metrics", "findings")
        | {"raftctl", "raftnode.command_line"},
        forbidden=EVENT_LOOP | {"cryptography"},
    ),
    # They say why a node or a gateway would not start, in its own words.
    *(
        Rule(
            module,
            _own("wire", "cli_common", "config", "provisioning", "storage") | {"raftctl"},
            lazily=lazily,
            forbidden=EVENT_LOOP | {"cryptography"},
        )
        for module, lazily in (
            ("raftctl.diagnosis.node_directory", _own("daemon")),
            ("raftctl.launcher.restart_checks", _own("daemon", "gateway")),
        )
    ),
    Rule(
        "raftctl.completion.offer",
        _own("wire", "cli_common", "command_line", "config") | {"raftctl"},
        lazily=_own("commands"),
        forbidden=EVENT_LOOP | {"cryptography"},
    ),
    # It alone makes certificates, with a library that is slow to load.
    Rule("raftctl.pki.certificates", _own("wire")),
)

# Of the clock and the generator the core may name only these, and call none but the generator's class.
NAMED = {"time": {"clock_gettime", "CLOCK_MONOTONIC", "monotonic"}, "random": {"Random"}}
CALLED = {"time": set[str](), "random": {"Random"}}


def _package(module: str) -> str:
    """Return what a rule speaks of: `raftnode.wire`, `raftctl`, or somebody else's top name."""
    parts = module.split(".")
    return ".".join(parts[:2]) if parts[0] == "raftnode" else parts[0]


def _rule_for(module: str) -> Rule:
    fitting = [rule for rule in RULES if module == rule.prefix or module.startswith(rule.prefix + ".")]
    return max(fitting, key=lambda rule: len(rule.prefix))


def _check_imports(module: str, imports: list[Import]) -> Iterator[str]:
    rule = _rule_for(module)
    for found in imports:
        package = _package(found.module)
        where = f"{module}:{found.line}"
        if package == "(relative)":
            yield f"{where} imports relatively"
        elif package in {"raftnode.__version__", "raftnode"}:
            continue
        elif package.split(".")[0] in {"raftnode", "raftctl"}:
            if package not in rule.own and not (found.lazy and package in rule.lazily):
                yield f"{where} imports {package}"
        elif package in rule.forbidden or (package.startswith("_") and package not in {"__future__", "_typeshed"}):
            yield f"{where} imports {package}"


def _check_clock_and_dice(module: str, tree: ast.Module) -> Iterator[str]:
    for node in ast.walk(tree):
        match node:
            case ast.Call(func=ast.Attribute(value=ast.Name(id=name), attr=attribute)):
                if name in CALLED and attribute not in CALLED[name]:
                    yield f"{module}:{node.lineno} calls {name}.{attribute}"
            case ast.Attribute(value=ast.Name(id=name), attr=attribute):
                if name in NAMED and attribute not in NAMED[name]:
                    yield f"{module}:{node.lineno} uses {name}.{attribute}"
            case ast.ImportFrom(module=name) if name in NAMED:
                yield f"{module}:{node.lineno} imports a name from {name}"


def violations(root: Path) -> list[str]:
    """Return what in the packages under `root` breaks a rule."""
    found: list[str] = []
    for module, imports in read_imports(root).items():
        found += _check_imports(module, imports)
    for path in sorted((root / "raftnode" / "core").rglob("*.py")):
        found += _check_clock_and_dice(str(path.relative_to(root)), ast.parse(path.read_bytes()))
    return found


def circles(arrows: dict[str, set[str]]) -> list[list[str]]:
    """Return every group of modules that import each other, directly or through others (Tarjan's algorithm)."""
    numbers: dict[str, int] = {}
    lowest: dict[str, int] = {}
    stack: list[str] = []
    found: list[list[str]] = []

    def visit(module: str) -> None:
        numbers[module] = lowest[module] = len(numbers)
        stack.append(module)
        for target in sorted(arrows.get(module, ())):
            if target not in numbers:
                visit(target)
                lowest[module] = min(lowest[module], lowest[target])
            elif target in stack:
                lowest[module] = min(lowest[module], numbers[target])
        if lowest[module] == numbers[module]:
            at = stack.index(module)
            if len(stack) - at > 1:
                found.append(sorted(stack[at:]))
            del stack[at:]

    for module in sorted(arrows):
        if module not in numbers:
            visit(module)
    return found


@pytest.mark.long
def test_no_modules_import_each_other_in_a_circle() -> None:
    """Arrows point down only, those inside functions and behind TYPE_CHECKING included."""
    assert circles(arrows_of(ROOT)) == []


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("from raftctl.b import x", "from raftctl.a import y"),
        ("from raftctl import b", "def f():\n    import raftctl.a"),
        ("from raftctl.b import x", "if TYPE_CHECKING:\n    from raftctl.c import y"),
    ],
)
def test_a_planted_circle_is_found(tmp_path: Path, first: str, second: str) -> None:
    """At the top, inside a function, behind TYPE_CHECKING, and through a third module."""
    (tmp_path / "raftctl").mkdir()
    (tmp_path / "raftnode").mkdir()
    for name, source in (("a", first), ("b", second), ("c", "from raftctl.a import z"), ("d", "import raftctl.a")):
        (tmp_path / "raftctl" / f"{name}.py").write_text(source)
    (found,) = circles(arrows_of(tmp_path))
    assert {"raftctl.a", "raftctl.b"} <= set(found)
    assert "raftctl.d" not in found


def test_command_modules_do_not_import_each_other() -> None:
    """A verb's module is nobody's library: what two verbs need stands in their group's shared module or in a street."""
    commands = {f"raftctl.commands.{entry.location.partition(':')[0]}" for entry in registry.COMMANDS.values()}
    arrows = arrows_of(ROOT)
    found = {(name, target) for name in arrows for target in arrows[name] if target in commands}
    assert found == set()


def test_no_test_file_is_imported() -> None:
    """Shared code belongs in a support module. Searching the text also finds a module's name in a string."""
    pattern = re.compile(r"(?:tests|from \.)[\w.]*(?: import (?:\([^)]*|[\w, ]*))?\btest_\w+")
    assert [path for path in (ROOT / "tests").rglob("*.py") if pattern.search(path.read_text())] == []


def test_the_files_that_a_docstring_of_raftnode_names_exist() -> None:
    """Docstrings are the map of the source, and a moved file leaves a wrong one behind."""
    paths = sorted((ROOT / "raftnode").rglob("*.py"))
    files = [path.as_posix() for path in (*paths, *(ROOT / "raftctl").rglob("*.py"))]
    # The docstrings in testing/ name the files of their examples.
    named = {
        name
        for path in paths
        if path.parent.name != "testing"
        for name in re.findall(r"[\w/]+\.py\b", _docstring_of(path))
    }
    assert {name for name in named if not any(file.endswith(f"/{name}") for file in files)} == set()


def _docstring_of(path: Path) -> str:
    """Return a module's docstring, without the time that parsing takes."""
    text = path.read_text()
    assert text.startswith('"""'), f"{path} has no docstring"
    return text.split('"""', 2)[1]


def test_every_module_imports_only_what_its_room_may() -> None:
    """The core imports nothing above it, and so on upwards; the rules are the table above."""
    assert violations(ROOT) == []


@pytest.mark.parametrize(
    ("file", "source", "violation"),
    [
        ("raftnode/core/log.py", "from raftnode.wire import frame", "imports raftnode.wire"),
        ("raftnode/core/log.py", "import raftnode.storage.wal", "imports raftnode.storage"),
        ("raftnode/core/log.py", "from raftnode import replica", "imports raftnode.replica"),
        ("raftnode/core/log.py", "from ..wire import frame", "imports relatively"),
        ("raftnode/core/log.py", "import os.path", "imports os"),
        ("raftnode/core/log.py", "def f():\n    import logging", "imports logging"),
        ("raftnode/core/log.py", "import time", "imports time"),
        ("raftnode/core/log.py", "if x:\n    from datetime import datetime", "imports datetime"),
        ("raftnode/core/node.py", "import time\nx = time.time()", "calls time.time"),
        ("raftnode/core/node.py", "import time\nx = time.monotonic()", "calls time.monotonic"),
        ("raftnode/core/node.py", "import time\nf = time.time_ns", "uses time.time_ns"),
        ("raftnode/core/node.py", "import random\nx = random.random()", "calls random.random"),
        ("raftnode/core/node.py", "from random import choice", "imports a name from random"),
        ("raftnode/wire/frame.py", "from raftnode.machine.kv.machine import KvMachine", "imports raftnode.machine"),
        ("raftnode/client/connections/dialer.py", "import _socket as socket", "imports _socket"),
        ("raftnode/wire/frame.py", "import asyncio", "imports asyncio"),
        ("raftnode/machine/kv/machine.py", "from raftnode.storage import wal", "imports raftnode.storage"),
        ("raftnode/machine/kv/machine.py", "import time", "imports time"),
        ("raftnode/storage/wal.py", "from raftnode.wire import frame", "imports raftnode.wire"),
        ("raftnode/storage/wal.py", "import asyncio", "imports asyncio"),
        ("raftnode/storage/wal.py", "from raftnode.cli_common import errors", "imports raftnode.cli_common"),
        ("raftnode/replica/access.py", "from raftnode.cli_common import advice", "imports raftnode.cli_common"),
        ("raftnode/replica/replica.py", "import socket", "imports socket"),
        ("raftnode/replica/replica.py", "import time", "imports time"),
        ("raftnode/daemon/loop.py", "import raftctl.output.output", "imports raftctl"),
        ("raftnode/__init__.py", "from raftnode.replica import replica", "imports raftnode.replica"),
        ("raftctl/cluster/connection.py", "from raftnode.core.types import LogEntry", "imports raftnode.core"),
        ("raftctl/diagnosis/node_directory.py", "from raftnode.daemon import run", "imports raftnode.daemon"),
        ("raftctl/cluster/connection.py", "async def f():\n    import asyncio", "imports asyncio"),
        ("raftctl/commands/kv.py", "class C:\n    from raftnode.replica import x", "imports raftnode.replica"),
    ],
)
def test_the_checker_catches_a_planted_violation(tmp_path: Path, file: str, source: str, violation: str) -> None:
    """A check that cannot fail proves nothing: each kind of breach is found where it is planted."""
    path = tmp_path / file
    path.parent.mkdir(parents=True)
    path.write_text(source)
    assert any(violation in found for found in violations(tmp_path))


@pytest.mark.parametrize(
    ("file", "source"),
    [
        ("raftnode/core/node.py", "import random\ndef f(): return random.Random()"),
        ("raftnode/core/clock.py", "import time\nf = time.clock_gettime"),
        ("raftnode/core/log.py", "from bisect import bisect\nfrom raftnode.core import types"),
        ("raftctl/diagnosis/node_directory.py", "def f():\n    from raftnode.daemon import run"),
        ("raftctl/commands/version.py", "from raftnode import __version__\nfrom raftnode.wire import hello"),
        ("raftnode/daemon/loop.py", "import asyncio, time\nfrom raftnode.machine import kv"),
    ],
)
def test_the_checker_lets_pass_what_is_allowed(tmp_path: Path, file: str, source: str) -> None:
    """Nor may it find what is not there."""
    path = tmp_path / file
    path.parent.mkdir(parents=True)
    path.write_text(source)
    assert violations(tmp_path) == []


def test_type_checkers_find_an_editable_install() -> None:
    """They follow the paths in .pth files, and do not run the import hook that setuptools installs by default."""
    site = Path(sysconfig.get_path("purelib"))
    paths = [line for file in site.glob("*.pth") for line in file.read_text().splitlines()]
    assert str(ROOT) in paths or site == ROOT, "install the checkout again: pip install -e ."


@pytest.mark.parametrize("package", ["raftnode/client", "raftnode/replica"])
def test_the_modules_that_a_package_lists_exist(package):
    """Its docstring is the first thing that a new maintainer reads."""
    folder = ROOT / package
    text = ast.get_docstring(ast.parse((folder / "__init__.py").read_text())) or ""
    listed = re.findall(r"[\w/]+\.py\b", text) or [
        f"{name}.py" for name in re.findall(r"^    (\w+)  ", text, re.MULTILINE)
    ]
    assert len(listed) > 10
    assert [name for name in listed if not list(folder.rglob(name))] == []
