"""What programs can use of a release, as JSON on standard output.

It describes whichever release is imported. Its arguments are further names to describe if they exist, such as
raftnode.wire.tls.Credentials.
"""

import enum
import importlib
import inspect
import json
import re
import sys
from collections.abc import Iterable, Iterator
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from raftctl.cli import registry
from raftnode.cli_common import errors
from raftnode.config.event_types import EVENT_LEVELS
from raftnode.config.settings import SETTINGS
from raftnode.metrics import describe as describe_metrics
from tests.raftctl.diagnosis import cases

DOCUMENTS = ("README.md", "CHANGELOG.md", "docs/how-to/*.md", "docs/reference/*.md", "man/*", "examples/**/*")
"""What users of the library read and copy from."""
MODULE = re.compile(r"\braftnode(?:\.\w+)*|(?<=from )raftctl(?:\.\w+)*(?= import )|(?<=import )raftctl(?:\.\w+)+")
"""What may be the path of a module. Elsewhere than in an import, "raftctl.bundle" is the name of a JSON schema."""
SIMPLE = (type(None), bool, int, float, str, bytes)


def has(name: str) -> bool:
    try:
        return find_spec(name) is not None
    except ModuleNotFoundError:
        return False


def shown(value: Any) -> str:
    """Return a default as text: by its type, where its text would differ in each process."""
    if isinstance(value, list | dict | set) or repr(value) == "<factory>":
        return "a new one"
    plain = isinstance(value, SIMPLE) or (isinstance(value, tuple) and all(isinstance(part, SIMPLE) for part in value))
    return repr(value) if plain else type(value).__name__


def signature(function: Any) -> list[list[str | None]] | None:
    """Return each parameter's name, kind and default; None if Python cannot tell."""
    try:
        found = inspect.signature(function).parameters.values()
    except TypeError, ValueError:
        return None
    return [[p.name, p.kind.name, None if p.default is p.empty else shown(p.default)] for p in found]


def describe(value: Any) -> dict[str, Any]:
    """Return what a program can do with a public name."""
    if not inspect.isclass(value):
        return {"call": signature(value)} if callable(value) else {}
    if issubclass(value, enum.Enum):
        return {"values": {member.name: shown(member.value) for member in value}}
    members = {}
    for name in dir(value):
        if not name.startswith("_"):
            member = getattr(value, name)
            members[name] = signature(member) if inspect.isroutine(member) else None
    return {"call": signature(value), "members": members}


def documents() -> list[str]:
    """Return the text of each document and example of the release."""
    root = Path(str(importlib.import_module("raftnode").__file__)).parents[1]
    files = [file for pattern in DOCUMENTS for file in root.glob(pattern) if file.is_file() and file.suffix != ".pyc"]
    return [file.read_text(encoding="utf-8", errors="replace") for file in files]


def modules_in(text: str) -> set[str]:
    """Return the modules that a text imports or names. A module in front of a name counts, as in a.b.f()."""
    found = set()
    for path in set(MODULE.findall(text)):
        while not has(path):
            path = path.rpartition(".")[0]
        found.add(path)
    return found


def documented(texts: Iterable[str]) -> set[str]:
    """Return the public names of the modules in these texts, and of the modules in the help() of those.

    The public names are `__all__`, and each name of the module that a text has beside the module's path.
    """
    found, unread, seen = set(), list(texts), set()
    while unread:
        text = unread.pop()
        for path in modules_in(text):
            module = importlib.import_module(path)
            if path not in seen:
                seen.add(path)
                unread.append(module.__doc__ or "")
            imported = " ".join(re.findall(rf"from {re.escape(path)} import (\([^)]*\)|.*)", text))
            defined = {name for name, value in vars(module).items() if getattr(value, "__module__", "") == path}
            mentioned = {name for name in defined & set(re.findall(r"\w+", text)) if not name.startswith("_")}
            public = {*getattr(module, "__all__", mentioned), *re.findall(r"\w+", imported)}
            found |= {f"{path}.{name}" for name in public if hasattr(module, name)}
    return found


def names(further: Iterable[str]) -> dict[str, Any]:
    """Describe the documented names, and these further ones if they exist."""
    found = {}
    for full_name in sorted({*documented(documents()), *further}):
        path, _, name = full_name.rpartition(".")
        if has(path) and hasattr(module := importlib.import_module(path), name):
            found[full_name] = describe(getattr(module, name))
    return found


def commands() -> dict[str, Any]:
    """Return the arguments of each command in their order, and its options by each of their spellings."""
    found = {}
    for path in registry.COMMANDS:
        arguments, options = [], {}
        for param in registry.load(path).params:
            choices = [*param.declaration.choices, *getattr(param.declaration, "internal", ())]
            told = {"choices": choices, "many": param.many, "default": shown(param.default)}
            if hasattr(param.declaration, "flags"):
                told |= {"kind": param.kind.__name__, "bare": param.declaration.bare}
                negative = (param.declaration.negative,) if param.declaration.negative else ()
                options |= dict.fromkeys((*param.declaration.names, *negative), told)
            else:
                arguments.append(told | {"required": param.required})
        found[path] = {"arguments": arguments, "options": options}
    return found


def settings() -> dict[str, str]:
    """Return the default of every key of node.toml, as it would stand there."""
    return {setting.key: setting.show(setting.default) for setting in SETTINGS}


def texts(pattern: str) -> list[str]:
    """Return what the source holds between quotes that has this form."""
    return sorted({text for source in sources() for text in re.findall(rf'"({pattern})"', source)})


def sources() -> Iterator[str]:
    for package in ("raftnode", "raftctl"):
        folder = Path(str(importlib.import_module(package).__file__)).parent
        for file in sorted(folder.rglob("*.py")):
            yield file.read_text(encoding="utf-8")


def exit_codes() -> dict[str, int]:
    return {name: value for name, value in vars(errors).items() if name.startswith("EXIT_") and isinstance(value, int)}


def interface(further_names: Iterable[str]) -> dict[str, Any]:
    """Return everything, by kind."""
    return {
        "names": names(further_names),
        "commands": commands(),
        "settings": settings(),
        "metrics": sorted(name for name, _ in describe_metrics()),
        "events": sorted(EVENT_LEVELS),
        # Many codes are put together, so the source's strings do not show them.
        "findings": cases.codes(),
        "exit codes": exit_codes(),
        "error codes": texts(r"E_[A-Z_]+"),
        "environment": texts(r"RAFT(?:CTL|NODE)_[A-Z_]+"),
    }


if __name__ == "__main__":
    json.dump(interface(sys.argv[1:]), sys.stdout)
