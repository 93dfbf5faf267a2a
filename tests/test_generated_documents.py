"""How docstrings become Markdown, and how Markdown becomes a manual page."""

import re
from importlib import import_module
from pathlib import Path

import pytest

from docs.tools import api, manual
from docs.tools.api_contents import PACKAGES, Package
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
