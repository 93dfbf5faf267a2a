"""Every command in the messages of raftctl and raftnode is one that their parsers take."""

import ast
from collections.abc import Iterator
from itertools import islice, product
from pathlib import Path
from typing import Final

import pytest

import raftctl
import raftnode
from tests.support.printed_commands import wrong_commands

PACKAGES: Final = [Path(package.__path__[0]) for package in (raftctl, raftnode)]

NO_MESSAGES: Final = {
    "shells.py": "completion scripts for shells",
    "command_lists.py": "examples, which tests/raftctl/cli/test_examples_processes.py runs",
    "legacy.py": "what earlier nodes said",
}

FILLED: Final = ("1", "", "client", "-e 1", "reader")
"""What may stand in a message in place of a value: a word, nothing, a choice, or an option."""

Parts = list[str | None]


def messages(source: str) -> Iterator[tuple[int, Parts]]:
    """Give every text in a module that is not a docstring or a pattern, with None for values, and its line."""
    nodes: list[ast.AST] = [ast.parse(source)]
    for node in nodes:
        if isinstance(node, ast.JoinedStr):
            yield node.lineno, [part.value if isinstance(part, ast.Constant) else None for part in node.values]
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.lineno, [node.value]
        elif isinstance(node, ast.Call) and ast.unparse(node.func) == "re.sub":
            nodes += node.args[1:]
        elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
            nodes += ast.iter_child_nodes(node)


def problems(parts: Parts) -> list[str]:
    """Return the commands in a message that no values make valid."""
    texts = (
        "".join(next(values) if part is None else part for part in parts)
        for values in map(iter, islice(product(FILLED, repeat=parts.count(None)), 2000))
    )
    fewest: list[str] | None = None
    for text in texts:
        found = list(wrong_commands(text))
        if not found:
            return []
        fewest = found if fewest is None else min(fewest, found, key=len)
    return fewest or []


@pytest.mark.long
@pytest.mark.parametrize("package", PACKAGES, ids=lambda path: path.name)
def test_every_command_in_a_message_can_be_typed(package: Path) -> None:
    wrong = [
        f"{path.relative_to(package)}:{line}: {problem}"
        for path in sorted(package.rglob("*.py"))
        if path.name not in NO_MESSAGES
        for line, parts in messages(path.read_text())
        if any(part is not None and "raft" in part for part in parts)
        for problem in problems(parts)
    ]
    assert wrong == []


@pytest.mark.parametrize(
    ("text", "wrong"),
    [
        ("see: raftctl status; raftctl kv get KEY, or: raftnode run --data-dir DIR", 0),
        ("this is raftctl 0.2.0, and raftnode that wrote it", 0),
        ("make one: raftctl tls client NAME --role ROLE (as root)", 0),
        ("raftctl status shows them", 1),
        ("have one taken: raftctl snapshot save without --existing", 1),
        ("raftctl snapshot trigger --now; raftnode join", 2),
        ("raftctl log tail -n many", 1),
        ("raftctl kv put 'it' 's' 'x'; raftctl statsu", 2),
    ],
)
def test_a_wrong_command_is_found(text: str, wrong: int) -> None:
    assert len(list(wrong_commands(text))) == wrong
