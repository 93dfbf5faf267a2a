"""The folders of raftctl have the order that docs/architecture.md shows, and no module uses commands/ as a library."""

import ast
import re

import pytest

from raftctl.cli import registry
from tests.support.imports import arrows_of
from tests.support.paths import ROOT

PACKAGE = ROOT / "raftctl"
ORDER = re.findall(r"^\| `raftctl/(\w+)/` \|", (ROOT / "docs" / "architecture.md").read_text(), re.MULTILINE)
"""From the top. A folder may import only those after it."""


def wrong_imports(arrows):
    """Give each import within raftctl that breaks a rule, with the rule."""
    for module, targets in arrows.items():
        if not module.startswith("raftctl."):
            continue
        _, folder, *below = module.split(".")
        for target in sorted(targets):
            if not target.startswith("raftctl."):
                continue
            _, target_folder, *target_below = target.split(".")
            if target_folder == "commands":
                # The dispatcher loads a command by its name in the table, without an import statement.
                if folder != "commands":
                    yield module, target, "only the dispatcher loads commands"
                elif below[:1] != target_below[:1]:
                    yield module, target, "no group imports another"
            elif folder in ORDER and target_folder not in ORDER[ORDER.index(folder) :]:
                yield module, target, "imports point down"


def test_the_page_lists_every_folder_once():
    assert sorted(ORDER) == sorted(path.parent.name for path in PACKAGE.glob("*/__init__.py"))


def test_only_the_dispatcher_lies_outside_the_folders():
    assert {path.name for path in PACKAGE.glob("*.py")} == {"__init__.py", "__main__.py", "main.py"}


@pytest.mark.long
def test_imports_keep_the_order():
    assert list(wrong_imports(arrows_of(ROOT))) == []


def test_only_the_command_table_loads_a_module_by_its_name():
    """Such an import would go around the order."""
    loaders = [path for path in PACKAGE.rglob("*.py") if re.search(r"\b(import_module|__import__)\(", path.read_text())]
    assert loaders == [PACKAGE / "cli" / "registry.py"]


@pytest.mark.parametrize(
    ("file", "source", "rule"),
    [
        ("cluster/a.py", "from raftctl.store.b import x", "imports point down"),
        ("cluster/a.py", "def f():\n    from raftctl.store import b", "imports point down"),
        ("cluster/a.py", "if TYPE_CHECKING:\n    import raftctl.store.b", "imports point down"),
        ("store/a.py", "from raftctl.main import run", "imports point down"),
        ("store/a.py", "from raftctl.commands.kv.b import x", "only the dispatcher loads commands"),
        ("commands/log/a.py", "from raftctl.commands.kv.b import x", "no group imports another"),
        ("commands/lease.py", "from raftctl.commands.kv import b", "no group imports another"),
        ("commands/kv/a.py", "from raftctl.commands.kv.b import x", None),
        ("commands/kv/a.py", "from raftctl.store.b import x", None),
    ],
)
def test_a_planted_import_is_judged(tmp_path, file, source, rule):
    for name, text in {"store/b.py": "", "commands/kv/b.py": "", "main.py": "", file: source}.items():
        path = tmp_path / "raftctl" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    assert [broken for _, _, broken in wrong_imports(arrows_of(tmp_path))] == ([rule] if rule else [])


def test_every_group_has_a_command():
    groups = {path.stem for path in (PACKAGE / "commands").glob("[a-z]*.py")}
    groups |= {path.parent.name for path in (PACKAGE / "commands").glob("*/__init__.py")}
    assert groups == {re.split("[.:]", entry.location)[0] for entry in registry.COMMANDS.values()}


@pytest.mark.parametrize("path", sorted(PACKAGE.rglob("__init__.py")), ids=lambda path: path.parent.name)
def test_a_package_says_where_to_begin_and_names_only_its_own_files(path):
    text = ast.get_docstring(ast.parse(path.read_text()))
    assert re.search(r"Begin with \w+\.(py|sh)", text)
    assert [name for name in re.findall(r"[\w/-]+\.(?:py|sh)\b", text) if not (path.parent / name).exists()] == []
