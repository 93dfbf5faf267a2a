"""Reads and writes Markdown as a code host renders it."""

import re
import textwrap
from collections import Counter
from functools import cache
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode

ROOT: Final = Path(__file__).parents[2]
DOCS: Final = ROOT / "docs"
PATTERNS: Final = ("*.md", "docs/*.md", "docs/*/*.md", "examples/*/*.md", "tests/*.md")
"""Where the pages are, relative to ROOT."""
WIDTH: Final = 120


def all_pages() -> list[Path]:
    """Return every page of the checkout."""
    return sorted(page for pattern in PATTERNS for page in ROOT.glob(pattern))


@cache
def parse(page: Path) -> SyntaxTreeNode:
    """Return the syntax tree of a page."""
    return SyntaxTreeNode(MarkdownIt().enable("table").parse(page.read_text(encoding="utf-8")))


def plain(node: SyntaxTreeNode) -> str:
    """Return the text of a node without its markup."""
    if node.type in ("softbreak", "hardbreak"):
        return " "
    return node.content if node.type in ("text", "code_inline") else "".join(map(plain, node.children))


def anchors(titles: list[str]) -> list[str]:
    """Return GitHub's anchor for each heading of a page. A repeated one gets a number."""
    seen: Counter[str] = Counter()
    found = []
    for title in titles:
        anchor = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
        found.append(f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor)
        seen[anchor] += 1
    return found


@cache
def headings(page: Path) -> dict[str, SyntaxTreeNode]:
    """Return the headings of a page by their anchors, the title first."""
    nodes = [node for node in parse(page).children if node.type == "heading"]
    return dict(zip(anchors([plain(node) for node in nodes]), nodes, strict=True))


def links(page: Path) -> list[str]:
    """Return the targets of a page's links and images."""
    nodes = (node for node in parse(page).walk() if node.type in ("link", "image"))
    return [str(node.attrs["href" if node.type == "link" else "src"]) for node in nodes]


def resolve(page: Path, link: str) -> tuple[Path, str] | None:
    """Return the file and the anchor that a link on `page` leads to; None if it leaves the checkout."""
    url = urlsplit(link)
    if url.scheme:
        return None
    return (page.parent / unquote(url.path)).resolve() if url.path else page, unquote(url.fragment)


def paragraph(text: str, marker: str = "") -> str:
    """Return prose from the source code as a Markdown paragraph, or as a list item if there is a `marker`."""
    pieces = re.split(r"(`[^`]*`)", " ".join(text.split()))
    pieces[::2] = (re.sub(r"[*\\]|<(?=[\w/])|(?<!\w)_", r"\\\g<0>", piece) for piece in pieces[::2])
    # These words would begin a list, a quotation or a heading at the start of a line.
    joined = re.sub(r" (?=(?:[-+>]|#+|\d+[.)])(?: |$))", "\0", "".join(pieces))
    wrapper = textwrap.TextWrapper(WIDTH, marker, " " * len(marker), break_long_words=False, break_on_hyphens=False)
    return wrapper.fill(joined).replace("\0", " ")


def fenced(language: str, code: str) -> str:
    """Return a code block."""
    return f"```{language}\n{code}\n```"
