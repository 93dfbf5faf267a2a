"""The Python reference: the public names of each package, with their signatures and docstrings.

Signatures come from the source, because what `inspect` prints differs between versions of Python.
"""

import ast
import copy
import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

from docs.tools.manual import link_citations
from docs.tools.pages import DOCS, ROOT, WIDTH, fenced, paragraph

Function = ast.FunctionDef | ast.AsyncFunctionDef
SIGNATURE_WIDTH: Final = 88
SPECIAL_METHODS: Final = ("__enter__", "__aenter__", "__iter__", "__aiter__", "__next__", "__anext__")
"""Listed if they have a docstring."""
UNLISTED_METHODS: Final = ("encoded", "send", "throw", "asend", "athrow")
"""Methods of raftnode.client that only the library or the generator protocol calls."""
TWINS: Final = {"AsyncClient": "Client", "AsyncMirror": "Mirror", "BlockingNode": "Node"}
"""The entry of each key links to that of its value, and has only the text that differs."""
SECTION: Final = re.compile(r"(Args|Attributes|Raises|Returns|Yields):\n")
LIST_MARKER: Final = re.compile(r"^(- |\d+\. )", re.MULTILINE)


class Package(NamedTuple):
    """One page of the reference.

    Attributes:
        guide: The page in docs/how-to that introduces the package.
        first: The main names. The others follow in alphabetical order.
        has_introduction: The package's docstring is for users, and is not a map of its files.
    """

    module: str
    file: str
    purpose: str
    guide: str
    first: tuple[str, ...]
    has_introduction: bool = False


PACKAGES: Final = (
    Package(
        "raftnode.client",
        "python-client.md",
        "Keys, transactions, watches and locks",
        "python-client.md",
        ("Client", "AsyncClient"),
    ),
    Package(
        "raftnode.embedded",
        "python-embedded.md",
        "A replicated object in your program",
        "embedded.md",
        ("Machine", "command", "Node"),
    ),
    Package(
        "raftnode",
        "python-core.md",
        "The Raft core, without I/O",
        "core.md",
        ("RaftNode", "RaftConfig", "Ready"),
        has_introduction=True,
    ),
    Package(
        "raftnode.testing",
        "python-testing.md",
        "Simulated clusters, checks and pytest fixtures",
        "core.md",
        ("Stage",),
        has_introduction=True,
    ),
)
SUBMODULES: Final = {
    "raftnode.testing": {
        "raftnode.testing.pytest": (),
        "raftnode.testing.cluster": ("running_cluster", "RaftCluster", "Fault"),
    }
}
"""Public modules that a package does not import, with their public names."""


class Definition(NamedTuple):
    """The statement that defines a name, its module, and its docstring."""

    module: str
    node: ast.stmt
    doc: str

    @property
    def as_class(self) -> ast.ClassDef:
        assert isinstance(self.node, ast.ClassDef), f"{ast.unparse(self.node)} is not a class"
        return self.node

    @property
    def as_function(self) -> Function:
        assert isinstance(self.node, Function), f"{ast.unparse(self.node)} is not a function"
        return self.node


def pages() -> Iterator[tuple[Path, str]]:
    """Yield the overview and the page of each package."""
    rows = [f"| [`{package.module}`]({package.file}) | {package.purpose} |" for package in PACKAGES]
    overview = [
        "# Python API",
        "`docs/build` generates these pages from the docstrings, which `help()` shows too.",
        "\n".join(["| Package | Purpose |", "| --- | --- |", *rows]),
    ]
    for file, blocks in (("python.md", overview), *((package.file, _package(package)) for package in PACKAGES)):
        yield DOCS / "reference" / file, "\n\n".join(blocks) + "\n"


def markdown(doc: str) -> Iterator[str]:
    """Yield a docstring's paragraphs, lists, Google-style sections and indented examples as Markdown blocks."""
    for is_indented, group in groupby(re.findall(r"(?:.+\n?)+\n*", doc), lambda block: block.startswith("    ")):
        if is_indented:
            code = textwrap.dedent("".join(group)).strip("\n")
            yield fenced("python" if _is_python(code) else "text", code)
            continue
        for block in group:
            yield from _prose(link_citations(block.strip()))


def _prose(block: str) -> Iterator[str]:
    if section := SECTION.match(block):
        items = re.split(r"\n(?=\S)", textwrap.dedent(block[section.end() :]))
        yield f"{section[1]}:"
        yield "\n".join(paragraph(re.sub(r"^([\w*]+):", r"`\1`:", item), "- ") for item in items)
    elif re.search(r"\n-{3,}$", block):
        yield f"### {block.splitlines()[0]}"
    else:
        first, *rest = LIST_MARKER.split(block)
        if first:
            yield paragraph(first)
        if rest:
            yield "\n".join(paragraph(text, marker) for marker, text in zip(rest[::2], rest[1::2], strict=True))


def _is_python(code: str) -> bool:
    try:
        ast.parse(code)
    except SyntaxError:
        return False
    return True


def _package(package: Package) -> Iterator[str]:
    module = import_module(package.module)
    yield f"# Python API: {package.module}"
    yield from markdown(inspect.getdoc(module) or "") if package.has_introduction else [f"{package.purpose}."]
    yield f"`docs/build` generates this page from the docstrings. See also [the guide](../how-to/{package.guide})."
    names = sorted(name for name in module.__all__ if not name.startswith("_"))
    yield textwrap.fill(", ".join(f"[`{name}`](#{name.lower()})" for name in names), WIDTH)
    for name in dict.fromkeys([*package.first, *names]):
        yield from _entry(package.module, name)
    for submodule, public in SUBMODULES.get(package.module, {}).items():
        yield f"## {submodule}"
        yield from markdown(ast.get_docstring(_source(submodule)) or "")
        for name in public:
            yield from _entry(submodule, name)


@cache
def _source(module: str) -> ast.Module:
    """Parse a module without importing it: the pytest plugin needs pytest."""
    path = ROOT / module.replace(".", "/")
    return ast.parse((path / "__init__.py" if path.is_dir() else path.with_suffix(".py")).read_text(encoding="utf-8"))


@cache
def _find(module: str, name: str) -> Definition | None:
    """Follow the imports of a name to its definition. Return None if it is not defined in raftnode."""
    body = [inner for node in _source(module).body for inner in (node.body if isinstance(node, ast.If) else [node])]
    for node, following in reversed(list(zip(body, [*body[1:], None], strict=True))):
        match node:
            case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef() if node.name == name:
                return Definition(module, node, ast.get_docstring(node) or "")
            case ast.Assign(targets=[ast.Name(id=target)]) | ast.AnnAssign(target=ast.Name(id=target)) if (
                target == name
            ):
                return Definition(module, node, _attribute_doc(following))
            case ast.ImportFrom(module=str(home)) if home.startswith("raftnode"):
                for alias in node.names:
                    if (alias.asname or alias.name) == name:
                        return _find(home, alias.name)
    return None


def _attribute_doc(following: ast.stmt | None) -> str:
    match following:
        case ast.Expr(value=ast.Constant(value=str(doc))):
            return inspect.cleandoc(doc)
    return ""


@cache
def _public() -> set[Definition | None]:
    exported = {package.module: import_module(package.module).__all__ for package in PACKAGES}
    for submodules in SUBMODULES.values():
        exported |= submodules
    return {_find(module, name) for module, names in exported.items() for name in names}


def _entry(module: str, name: str) -> Iterator[str]:
    found = _find(module, name)
    assert found is not None, f"{module} does not define {name}"
    yield f"## {name}"
    if isinstance(found.node, ast.ClassDef):
        yield from _class(module, name, found)
    else:
        code = _signature(found) if isinstance(found.node, Function) else _assignment(found)
        yield from (fenced("python", code), *markdown(found.doc))


def _private_bases(found: Definition) -> list[Definition]:
    """Return a class and those of its bases that have no entry, in the order in which Python looks for a method."""
    names = [ast.unparse(base).partition("[")[0] for base in found.as_class.bases]
    bases = [base for name in names if (base := _find(found.module, name)) and base not in _public()]
    return [found, *(inherited for base in bases for inherited in _private_bases(base))]


def _members(found: Definition) -> dict[str, Definition]:
    """Return the fields and methods of a class, with those that it inherits from private classes."""
    members: dict[str, Definition] = {}
    for owner in _private_bases(found):
        body = owner.as_class.body
        for node, following in zip(body, [*body[1:], None], strict=True):
            match node:
                case ast.FunctionDef() | ast.AsyncFunctionDef() if "@overload" not in _decorators(node):
                    members.setdefault(node.name, Definition(owner.module, node, ast.get_docstring(node) or ""))
                case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                    members.setdefault(name, Definition(owner.module, node, _attribute_doc(following)))
    return members


def _class(module: str, name: str, found: Definition) -> Iterator[str]:
    members = _members(found)
    fields = {key: it for key, it in members.items() if not key.startswith("_") and not isinstance(it.node, Function)}
    methods = {key: it for key, it in members.items() if isinstance(it.node, Function) and _is_listed(key, it)}
    body = [_assignment(field) for field in fields.values()]
    if (constructor := members.get("__init__")) and not _takes_private_class(constructor):
        if constructor.doc:
            methods = {"__init__": constructor, **methods}
        else:
            body.append(_signature(constructor))
    bases = [
        text
        for owner in _private_bases(found)
        for text in map(ast.unparse, owner.as_class.bases)
        if _find(owner.module, text.partition("[")[0]) in (None, *_public())
    ]
    head = _decorators(found.as_class) + (f"class {name}({', '.join(bases)}):" if bases else f"class {name}:")
    yield fenced("python", "\n".join([head, textwrap.indent("\n".join(body), "    ")]) if body else f"{head} ...")
    yield from markdown(found.doc)
    if documented := [paragraph(f"`{key}`: {field.doc}", "- ") for key, field in fields.items() if field.doc]:
        yield "\n".join(documented)
    if name in TWINS:
        twin = _find(module, TWINS[name])
        assert twin is not None, f"{module} does not define {TWINS[name]}"
        yield from _differences(name, methods, _members(twin))
    else:
        for key, method in methods.items():
            yield from (*_heading(name, key, method), *markdown(method.doc))


def _is_listed(name: str, method: Definition) -> bool:
    """Whether a method has an entry. One without a docstring is an override, which its base class describes."""
    is_internal = name in UNLISTED_METHODS and method.module.startswith("raftnode.client")
    return bool(method.doc) and not is_internal and (not name.startswith("_") or name in SPECIAL_METHODS)


def _heading(owner: str, name: str, method: Definition) -> tuple[str, str]:
    return f"### `{owner}.{name}`", fenced("python", _signature(method))


def _differences(name: str, methods: dict[str, Definition], originals: dict[str, Definition]) -> Iterator[str]:
    """Yield links to the methods that a class shares with its twin, then the other methods without the shared text."""
    twin = TWINS[name]
    same: dict[str, list[str]] = {}
    entries: list[str] = []
    for key, method in methods.items():
        blocks = list(markdown(method.doc))
        if original := originals.get(key):
            shared, target = set(markdown(original.doc)), f"#{twin.lower()}{key}"
            if shared.issuperset(blocks) and _interface(method) == _interface(original):
                how = ", with `await`" if isinstance(method.node, ast.AsyncFunctionDef) else ""
                same.setdefault(how, []).append(f"[`{key}`]({target})")
                continue
            summary, *details = blocks
            if shared.intersection(details):
                own = [block for block in details if block not in shared]
                blocks = [summary, *own, f"See [`{twin}.{key}`]({target}) for the rest."]
        entries += [*_heading(name, key, method), *blocks]
    for how, links in same.items():
        yield textwrap.fill(f"As in `{twin}`{how}: {', '.join(links)}.", WIDTH)
    yield from entries


def _interface(method: Definition) -> str:
    """Return a method's parameters and return type."""
    return " ".join(map(ast.unparse, filter(None, (method.as_function.args, method.as_function.returns))))


def _takes_private_class(constructor: Definition) -> bool:
    """Whether only the library can call a constructor."""
    names = (node.id for node in ast.walk(constructor.as_function.args) if isinstance(node, ast.Name))
    found = (_find(constructor.module, name) for name in names)
    return any(it is not None and isinstance(it.node, ast.ClassDef) and it not in _public() for it in found)


def _decorators(node: Function | ast.ClassDef) -> str:
    """Return the lines of the public decorators."""
    return "".join(f"@{name}\n" for name in map(ast.unparse, node.decorator_list) if not name.startswith("_"))


def _assignment(found: Definition) -> str:
    node = copy.copy(found.node)
    assert isinstance(node, ast.Assign | ast.AnnAssign), f"{ast.unparse(node)} is not an assignment"
    node.value = node.value and _value(found.module, node.value)
    return ast.unparse(node)


def _value(module: str, node: ast.expr) -> ast.expr:
    """Replace the name of a constant with its value."""
    if isinstance(node, ast.Name) and isinstance(
        value := getattr(import_module(module), node.id, node), int | float | str
    ):
        return ast.Constant(value)
    return node


def _signature(found: Definition) -> str:
    node, args = found.as_function, found.as_function.args

    def shown(arg: ast.arg, default: ast.expr | None = None) -> str:
        return ast.unparse(arg) + (f" = {ast.unparse(_value(found.module, default))}" if default else "")

    positional = [*args.posonlyargs, *args.args]
    parameters = list(map(shown, positional, [None] * (len(positional) - len(args.defaults)) + args.defaults))
    if args.posonlyargs:
        parameters.insert(len(args.posonlyargs), "/")
    if args.vararg or args.kwonlyargs:
        parameters.append(f"*{shown(args.vararg) if args.vararg else ''}")
    parameters += map(shown, args.kwonlyargs, args.kw_defaults)
    if args.kwarg:
        parameters.append(f"**{shown(args.kwarg)}")
    start = f"{'async ' if isinstance(node, ast.AsyncFunctionDef) else ''}def {node.name}("
    assert node.returns is not None, f"{node.name} has no return type"
    end = f") -> {ast.unparse(node.returns)}: ..."
    text = start + ", ".join(parameters) + end
    if len(text) > SIGNATURE_WIDTH:
        text = "\n".join([start, *(f"    {parameter}," for parameter in parameters), end])
    return _decorators(node) + text
