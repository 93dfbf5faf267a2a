"""How docstrings become Markdown, and how Markdown becomes a manual page."""

import collections.abc
import inspect
import re
import typing
from importlib import import_module
from pathlib import Path

import pytest

from docs.tools import api, manual
from docs.tools.api_contents import GROUPS, PACKAGES, TWINS, UNLISTED_METHODS, Package
from docs.tools.pages import DOCS, anchors, paragraph, parse
from raftnode import RaftNode


def roff(folder: Path, markdown: str) -> list[str]:
    """Return the lines that a manual page has for some Markdown."""
    page = folder / "page.md"
    page.write_text(markdown, encoding="utf-8")
    blocks = (manual.block(DOCS / "how-to" / "tls.md", node) for node in parse(page).children)
    return [line for block in blocks for line in "\n".join(block).splitlines()]


def test_anchors_are_those_of_github() -> None:
    """Punctuation is dropped, and a repeated heading gets a number."""
    assert anchors(["node.toml and --tls", "Limits", "limits"]) == ["nodetoml-and---tls", "limits", "limits-1"]


def test_a_wrapped_line_does_not_begin_a_list() -> None:
    """The dash takes the word before it to the next line."""
    assert paragraph(f"{'x' * 116} or - for standard input").splitlines()[1] == "or - for standard input"


def test_a_docstring_keeps_its_examples_lists_and_sections() -> None:
    """An example may have empty lines."""
    doc = "Do this:\n1. one\n   more\n2. two\n\n    x = 1\n\n    y = 2\n\nAttributes:\n    x: First\n        line."
    expected = [
        "Do this:",
        "1. one more\n2. two",
        "```python\nx = 1\n\ny = 2\n```",
        "Attributes:",
        "- `x`: First line.",
    ]
    assert list(api.markdown(doc)) == expected


def test_the_python_reference_has_no_internal_methods_and_no_repeated_text() -> None:
    """`AsyncClient` has only what differs from `Client`, and the main methods come first."""
    pages = {path.name: " ".join(text.split()) for path, text in api.pages()}
    client, core = pages["python-client.md"], pages["python-core.md"]
    assert client.count("read is never stale") == client.count("The lock is not reentrant") == 1
    assert "`on_lost` runs in the event loop" in client
    assert not re.findall(r"`(?:async )?(?:encoded|a?send|a?throw)\(|is_later|## Written", client)
    assert re.findall(r"### `(.*?)`", client)[:2] == ["Client.get", "Client.put"]
    assert len(re.findall(r"### `RaftNode\.", core)) == 10
    assert "retire_damaged" not in core


@pytest.mark.parametrize("package", PACKAGES, ids=lambda package: package.module)
def test_the_python_reference_has_every_exported_name_that_is_not_internal(package: Package) -> None:
    """The names that it leaves out stay importable."""
    text = dict(api.pages())[DOCS / "reference" / package.file]
    exported = {name for name in import_module(package.module).__all__ if not name.startswith("_")}
    assert exported >= {*package.internal.split(), *(name for _, names in package.elsewhere for name in names.split())}
    assert exported - set(re.findall(r"(?:## |`)(\w+)[`\n]", text)) <= set(package.internal.split())


def test_the_python_reference_describes_every_public_name_of_the_core() -> None:
    """Each has a heading, or a list item with a text. None is only listed."""
    text = (
        dict(api.pages())[DOCS / "reference" / "python-core.md"].partition("\n## RaftNode\n")[2].partition("\n## ")[0]
    )
    described = {*re.findall(r"^### `RaftNode\.(\w+)`", text, re.M), *re.findall(r"^- `(\w+).*`:\n  \S", text, re.M)}
    assert described == {name for name in dir(RaftNode) if not name.startswith("_")}
    assert "See `help()`" not in text


def entries_of(package: Package) -> dict[str, str]:
    """Return the text below each heading of a package's page."""
    text = dict(api.pages())[DOCS / "reference" / package.file]
    return dict(entry.split("\n", 1) for entry in text.split("\n## ")[1:])


def public_members(kind: type) -> set[str]:
    """Return the methods, properties and fields that `help()` shows for a class, also those of its bases."""
    names = set()
    for owner in kind.__mro__:
        if owner.__module__.startswith("raftnode"):
            names.update(vars(owner), inspect.get_annotations(owner))
    return {name for name in names if not name.startswith("_")}


@pytest.mark.parametrize("package", PACKAGES, ids=lambda package: package.module)
def test_the_python_reference_describes_each_public_member_of_its_classes(package: Package) -> None:
    """A member may be described at a base class, or at the blocking twin. GROUPS leaves out the daemon's methods."""
    entries = entries_of(package)
    homes = [package.module, *(home for home, _ in package.returned)]
    homes += [home for home, names in package.submodules if names]
    classes = {name: kind for home in homes for name in entries if (kind := getattr(import_module(home), name, None))}
    missing = {}
    for name, kind in classes.items():
        if not inspect.isclass(kind) or name in GROUPS:
            continue
        related = [TWINS.get(name, name.removeprefix("Async")), *(base.__name__ for base in kind.__mro__)]
        text = "".join(entries.get(other, "") for other in related)
        described = re.findall(r"(?:^- `|^### `\w+\.|^Fields: `|`,\s`)(?:async |classmethod )?(\w+)", text, re.M)
        missing[name] = public_members(kind) - {*described, *UNLISTED_METHODS}
    assert missing
    assert {name: members for name, members in missing.items() if members} == {}


@pytest.mark.parametrize("package", PACKAGES, ids=lambda package: package.module)
def test_the_python_reference_explains_each_class_that_a_method_returns(package: Package) -> None:
    """It has an entry, or the page's introduction says where to look."""
    text = dict(api.pages())[DOCS / "reference" / package.file]
    returned = {name for result in re.findall(r"\) -> ([^`\n]+)", text) for name in re.findall(r"[A-Z]\w+", result)}
    introduced = re.findall(r"`(\w+)`", text.partition("\n## ")[0])
    entries = {name for other in PACKAGES for name in entries_of(other)}
    aliases = {"Method", "NodeId", "PeerMessage", "Response"}
    standard = {"None", *dir(typing), *dir(collections.abc)}
    assert returned - {*entries, *introduced, *aliases, *standard} == set()


def test_the_python_reference_has_the_results_of_inherited_members() -> None:
    """Both were missing: a method of a private base class, and a property of a class that `keep()` returns."""
    entries = entries_of(PACKAGES[0])
    assert "- `snapshot() -> tuple[int, dict[bytes, bytes]]`:\n  Return a revision" in entries["Mirror"]
    assert "- `failure: ClientError | None`:\n  Why" in entries["Kept"]


def test_a_citation_in_a_docstring_becomes_a_link() -> None:
    """A reader in a browser has no manual pages. Those of other programs stay as they are."""
    linked = manual.link_citations("See METRICS in\nraftnode(8), node.toml(5) and chmod(1).")
    assert linked == "See [Metrics](metrics.md#metrics), [node.toml(5)](node.toml.md) and chmod(1)."
    with pytest.raises(ValueError, match="there is no RECIPES in"):
        manual.link_citations("See RECIPES in raftnode(8).")


def test_text_is_not_read_as_a_request_or_an_escape(tmp_path: Path) -> None:
    """A command that is copied from the terminal has the characters of the source."""
    lines = roff(tmp_path, "a\n.part §\n\n```sh\n./run --x '\\n'\n```\n")
    assert lines[:3] == [".PP", "a", r"\&.part \[u00A7]"]
    assert r"\&./run \-\-x \(aq\en\(aq" in lines


def test_a_table_that_is_too_wide_becomes_a_list(tmp_path: Path) -> None:
    """Each cell then has the name of its column."""
    long = "word " * 15 + "end"
    lines = roff(tmp_path, f"| A | B |\n|-|-|\n| one | 1 |\n\n| A | B | C |\n|-|-|-|\n| `x` | 2 | {long} |\n")
    assert lines[:5] == [".PP", ".nf", r"\fBA    B\fR", "one  1", ".fi"]
    assert lines[5:] == [".TP 4", r"\fBx\fR", r"\fIB:\fR 2", ".br", rf"\fIC:\fR {long}"]


@pytest.mark.parametrize(
    ("link", "shown"),
    [
        ("[guarantees](../guarantees.md)", r"\fBGUARANTEES\fR"),
        ("[it](../reference/raftctl.md)", "it [raftctl(1)]"),
        ("[it](../reference/raftctl.md#common-options)", "it [COMMON OPTIONS in raftctl(1)]"),
        ("[it](../reference/raftctl.md#raftctl-status)", "it [raftctl status in raftctl(1)]"),
        ("[it](../architecture.md)", "it [docs/architecture.md]"),
    ],
)
def test_a_link_says_where_it_leads(tmp_path: Path, link: str, shown: str) -> None:
    """It names a section of this manual page, another manual page, or a file."""
    assert roff(tmp_path, link) == [".PP", shown]


def test_a_subsection_of_a_guide_has_the_capitals_of_its_citation(tmp_path: Path) -> None:
    assert roff(tmp_path, "### Replace a node") == [".SS REPLACE A NODE"]
    assert manual.link_citations("REPLACE A NODE in raft-operations(7)") == (
        "[Replace a node](../how-to/membership.md#replace-a-node)"
    )


@pytest.mark.parametrize("markdown", ["<div>text</div>", "a <name> b"])
def test_html_is_refused(tmp_path: Path, markdown: str) -> None:
    """A code host would hide it, too."""
    with pytest.raises(ValueError, match="cannot show"):
        roff(tmp_path, markdown)
