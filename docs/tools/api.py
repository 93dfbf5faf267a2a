"""The Python reference: the names that api_contents.py selects, with their signatures and docstrings.

Signatures come from the source, because what `inspect` prints differs between versions of Python.
"""

import ast
import inspect
import math
import re
import textwrap
from collections.abc import Iterable, Iterator
from functools import cache, partial
from importlib import import_module
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

from docs.tools.api_contents import (
    GROUP_NOTES,
    GROUPS,
    MAIN_METHODS,
    PACKAGES,
    SUMMARIZED,
    TWINS,
    UNLISTED_METHODS,
    Package,
)
from docs.tools.manual import link_citations
from docs.tools.pages import DOCS, ROOT, fenced, paragraph

Function = ast.FunctionDef | ast.AsyncFunctionDef
SIGNATURE_WIDTH: Final = 88
SECTION: Final = re.compile(r"(Args|Attributes|Raises|Returns|Yields):\n")
ATTRIBUTES: Final = re.compile(r"^Attributes:\n((?:    .*\n?)+)", re.MULTILINE)
EXAMPLE: Final = re.compile(r"(?<=\.)\n(?:\n+    .*)+")
"""Indented code after a complete sentence. Code after a colon belongs to the text."""
LIST_MARKER: Final = re.compile(r"^(- |\d+\. )", re.MULTILINE)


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
        "These pages show the public classes with their members. `help()` also has examples and internal methods.",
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
    yield paragraph(
        f"{package.purpose}. Start with [the guide](../how-to/{package.guide}). `docs/build` generates this page from "
        "the docstrings, which `help()` shows in full."
    )
    if package.rules:
        yield paragraph(f"[A separate page]({package.rules}) has further rules.")
    if package.aliases:
        yield paragraph(package.aliases)
    yield paragraph(" ".join(f"{start} {_series(names.split())}." for start, names in package.elsewhere))
    names = [name for name in _names(package) if not any(name in group.split() for _, group in package.elsewhere)]
    errors = [it for name in names if inspect.isclass(it := getattr(module, name)) and issubclass(it, Exception)]
    for name in names:
        if getattr(module, name) not in errors:
            yield from _entry(package.module, name)
    for home, returned in package.returned:
        for name in returned.split():
            yield from _entry(home, name)
    if errors:
        yield from ("## Errors", "A subclass is listed under its base class.", _errors(package.module, errors))
    for submodule, public in package.submodules:
        yield from (f"## {submodule}", *_introduction(submodule))
        for name in public.split():
            yield from _entry(submodule, name)


def _series(names: Iterable[str]) -> str:
    *first, last = (f"`{name}`" for name in names)
    return f"{', '.join(first)} and {last}" if first else last


def _names(package: Package) -> list[str]:
    names = dict.fromkeys([*package.first.split(), *sorted(import_module(package.module).__all__)])
    return [name for name in names if not name.startswith("_") and name not in package.internal.split()]


def _introduction(module: str) -> Iterator[str]:
    """Return a module's docstring up to its first heading, where a tutorial for `help()` begins."""
    return markdown(re.split(r".+\n-{3,}\n", ast.get_docstring(_source(module)) or "")[0])


def _errors(module: str, errors: list[type[Exception]], base: type[Exception] | None = None) -> str:
    """Return the subclasses of `base` as a nested list."""
    items = []
    for error in errors:
        if next((it for it in error.__mro__[1:] if it in errors), None) is base:
            items.append(_item(error.__name__, markdown(_doc(error.__name__, _get(module, error.__name__)))))
            if subclasses := _errors(module, errors, error):
                items.append(textwrap.indent(subclasses, "  "))
    return "\n\n".join(items)


def _item(code: str, blocks: Iterable[str]) -> str:
    """Return a list item that begins with `code`."""
    first, *rest = blocks
    return textwrap.indent("\n\n".join([f"- `{code}`:\n{first}", *rest]), "  ").lstrip()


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


def _get(module: str, name: str) -> Definition:
    found = _find(module, name)
    assert found is not None, f"{module} does not define {name}"
    return found


@cache
def _public() -> set[Definition]:
    found = {_get(package.module, name) for package in PACKAGES for name in _names(package)}
    submodules = (submodule for package in PACKAGES for submodule in package.submodules)
    return found | {_get(module, name) for module, names in submodules for name in names.split()}


def _doc(name: str, found: Definition) -> str:
    """Return the part of a docstring that the page shows. Examples are left to the guides and to `help()`."""
    return found.doc.partition("\n\n")[0] if name in SUMMARIZED.split() else EXAMPLE.sub("", found.doc)


def _entry(module: str, name: str) -> Iterator[str]:
    found = _get(module, name)
    twin = TWINS.get(name, name.removeprefix("Async"))
    yield f"## {name}"
    if twin != name:
        yield from _differences(found, _get(module, twin))
    elif isinstance(found.node, ast.ClassDef):
        yield from (*_class(name, found), *_methods(name, found))
    else:
        code = _signature(name, found, SIGNATURE_WIDTH) if isinstance(found.node, Function) else ast.unparse(found.node)
        yield from (fenced("python", code), *markdown(_doc(name, found)))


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


def _class(name: str, found: Definition) -> Iterator[str]:
    """Yield the docstring, the constructor and the fields of a class."""
    members, doc = _members(found), _doc(name, found)
    yield from markdown(ATTRIBUTES.sub("", doc))
    if (constructor := members.get("__init__")) and not _takes_private_class(constructor):
        yield from (fenced("python", _signature(name, constructor, SIGNATURE_WIDTH)), *markdown(constructor.doc))
    fields = {key: it for key, it in members.items() if not key.startswith("_") and not isinstance(it.node, Function)}
    texts = {key: it.doc for key, it in fields.items() if it.doc}
    texts |= re.findall(r"^    (\w+): (.*(?:\n     .*)*)", "".join(ATTRIBUTES.findall(doc)), re.MULTILINE)
    if plain := [f"`{_field(key, it)}`" for key, it in fields.items() if key not in texts]:
        yield paragraph(f"Fields: {', '.join(plain)}.")
    if texts:
        yield "\n".join(paragraph(f"`{_field(key, fields.get(key))}`: {text}", "- ") for key, text in texts.items())


def _methods(name: str, found: Definition) -> Iterator[str]:
    methods = _listed(found)
    main = MAIN_METHODS.get(name, "").split()
    for key in main:
        method = methods.pop(key)
        yield from (f"### `{name}.{key}`", fenced("python", _signature(key, method, SIGNATURE_WIDTH)))
        yield from markdown(_doc(f"{name}.{key}", method))
    for title, keys in GROUPS.get(name, {"Other methods" if main else "": " ".join(methods)}).items():
        if title:
            yield f"### {title}"
        if title in GROUP_NOTES:
            yield paragraph(GROUP_NOTES[title])
        for key in keys.split():
            yield _item(_signature(key, methods[key]), markdown(_doc(f"{name}.{key}", methods[key])))


def _listed(found: Definition) -> dict[str, Definition]:
    """Return the public methods of a class. One without a docstring is an override, which its base class describes."""
    return {
        name: it
        for name, it in _members(found).items()
        if isinstance(it.node, Function) and it.doc and name not in UNLISTED_METHODS and not name.startswith("_")
    }


def _differences(found: Definition, twin: Definition) -> Iterator[str]:
    """Yield the text of a class and of its methods, without the paragraphs that its twin has too."""
    originals, name = _listed(twin), twin.as_class.name
    summary = next(markdown(found.doc))
    yield from dict.fromkeys([summary, *_own_text(found, twin)])
    for key, method in _listed(found).items():
        original = originals.get(key)
        if own := _own_text(method, original):
            yield _item(key if original else _signature(key, method), own)
    yield f"The rest is as in [`{name}`](#{name.lower()})."


def _own_text(found: Definition, original: Definition | None) -> list[str]:
    def words(block: str) -> list[str]:
        return re.sub(r"\b(?:async|await|an?)\s", "", block).split()

    shared = [words(block) for block in markdown(original.doc)] if original else []
    return [block for block in markdown(EXAMPLE.sub("", found.doc)) if words(block) not in shared]


def _takes_private_class(constructor: Definition) -> bool:
    """Whether only the library can call a constructor, because a required argument has a private type."""
    args = constructor.as_function.args
    required = args.args[: len(args.args) - len(args.defaults)]
    names = (node.id for arg in required for node in ast.walk(arg) if isinstance(node, ast.Name))
    found = (_find(constructor.module, name) for name in names)
    return any(it is not None and isinstance(it.node, ast.ClassDef) and it not in _public() for it in found)


def _decorators(node: Function) -> list[str]:
    return [f"@{ast.unparse(decorator)}" for decorator in node.decorator_list]


def _field(name: str, found: Definition | None) -> str:
    if found is None or not isinstance(found.node, ast.AnnAssign):
        return name
    return _parameter(found.module, ast.arg(name, found.node.annotation), found.node.value)


def _parameter(module: str, arg: ast.arg, default: ast.expr | None = None) -> str:
    """Return a parameter or a field. The type is left out if the default shows it."""
    if default is None:
        return ast.unparse(arg)
    value = _value(module, default)
    if isinstance(value, ast.Constant) and ast.unparse(arg) == f"{arg.arg}: {type(value.value).__name__}":
        return f"{arg.arg}={ast.unparse(value)}"
    return f"{ast.unparse(arg)} = {ast.unparse(value)}"


def _value(module: str, node: ast.expr) -> ast.expr:
    """Replace the name of a constant with its value."""
    if isinstance(node, ast.Name) and isinstance(
        value := getattr(import_module(module), node.id, node), int | float | str
    ):
        return ast.Constant(value)
    return node


def _signature(name: str, found: Definition, width: float = math.inf) -> str:
    """Return a function as its caller sees it, with a line for each parameter if it is wider than `width`."""
    node, args = found.as_function, found.as_function.args
    assert node.returns is not None, f"{node.name} has no return type"
    returns = ast.unparse(node.returns).strip("'").replace("builtins.", "")
    if "@property" in _decorators(node):
        return f"{name}: {returns}"
    if "@contextlib.contextmanager" in _decorators(node):
        returns = returns.replace("Iterator", "ContextManager", 1)
    shown = partial(_parameter, found.module)
    positional = [*args.posonlyargs, *args.args]
    parameters = list(
        map(shown, positional, [None] * (len(positional) - len(args.defaults)) + args.defaults, strict=True)
    )
    if args.posonlyargs:
        parameters.insert(len(args.posonlyargs), "/")
    if args.vararg or args.kwonlyargs:
        parameters.append(f"*{shown(args.vararg) if args.vararg else ''}")
    parameters += map(shown, args.kwonlyargs, args.kw_defaults, strict=True)
    if args.kwarg:
        parameters.append(f"**{shown(args.kwarg)}")
    parameters = [parameter for parameter in parameters if parameter not in ("self", "cls")]
    kind = "classmethod " if "@classmethod" in _decorators(node) else ""
    start = f"{kind}{'async ' if isinstance(node, ast.AsyncFunctionDef) else ''}{name}("
    end = ")" if returns == "None" else f") -> {returns}"
    text = start + ", ".join(parameters) + end
    return text if len(text) <= width else "\n".join([start, *(f"    {it}," for it in parameters), end])
