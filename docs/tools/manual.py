"""The manual pages: pages of docs/, joined and written as man(7) source.

Headings of the first two levels become sections, in the capitals in which messages cite them. A guide's subsections get
capitals too; those of the reference are often commands or settings. A link becomes its text and, in brackets, the
section or file that it leads to. The output depends only on the pages and on raftctl's version.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from markdown_it.tree import SyntaxTreeNode

import raftnode
from docs.tools.pages import DOCS, ROOT, headings, parse, plain, resolve

TABLE_WIDTH: Final = 71
"""The columns that an 80-column terminal has left for text. A wider table becomes a list."""
ESCAPES: Final = str.maketrans(
    {"\\": r"\e", "-": r"\-", "'": r"\(aq", '"': r"\(dq", "`": r"\(ga", "~": r"\(ti", "^": r"\(ha"}
)
FONTS: Final = {"code_inline": "B", "strong": "B", "em": "I"}


class Manual(NamedTuple):
    """A manual page. `sources` are its pages, relative to docs/ and without the suffix."""

    name: str
    section: int
    summary: str
    sources: tuple[str, ...]

    @property
    def pages(self) -> list[Path]:
        return [DOCS / f"{source}.md" for source in self.sources]

    def __str__(self) -> str:
        return f"{self.name}({self.section})"


TASKS: Final = (
    "install",
    "deploy",
    "remote-access",
    "tls",
    "membership",
    "maintenance",
    "upgrade",
    "backup",
    "disaster-recovery",
    "troubleshooting",
    "monitoring",
    "by-hand",
)
"""The pages in docs/how-to that make up the operator's manual."""
MANUALS: Final = (
    Manual(
        "raftctl",
        1,
        "operate a Raft cluster from the terminal and from scripts",
        ("reference/raftctl", "reference/conventions", "reference/errors", "reference/findings", "reference/locks"),
    ),
    Manual(
        "node.toml",
        5,
        "the settings of a Raft node, and the cluster file",
        ("reference/node.toml", "reference/cluster.toml"),
    ),
    Manual("raftnode-files", 5, "the data directory of a Raft node", ("reference/files",)),
    Manual("raft-departures", 7, "where raftnode departs from the Raft paper, and why", ("reference/raft-departures",)),
    Manual(
        "raft-operations",
        7,
        "install, change, back up and repair a Raft cluster",
        (
            *(f"how-to/{task}" for task in TASKS),
            *(f"reference/{subject}" for subject in ("alerts", "deploy", "backup.toml", "restore", "tls")),
            "guarantees",
        ),
    ),
    Manual(
        "raftnode-embedded", 7, "replicate an object of a Python program", ("how-to/embedded", "reference/embedded")
    ),
    Manual(
        "raftnode-gateway",
        7,
        "run programs that were written for etcd on a Raft cluster",
        ("reference/gateway", "how-to/etcd", "how-to/kubernetes"),
    ),
    Manual("raftnode-protocol", 7, "the wire protocol between Raft nodes and their clients", ("reference/protocol",)),
    Manual(
        "raftnode", 8, "run one node of a Raft cluster", ("reference/raftnode", "reference/events", "reference/metrics")
    ),
)
MANUAL_OF: Final = {page: manual for manual in MANUALS for page in manual.pages}
CITATION: Final = re.compile(r"(?:\b([A-Z][A-Z\s]+[A-Z])\s+in\s+)?([a-z][a-z.-]+\(\d\))")
"""A manual page, perhaps with a section: REPLACE A NODE in raft-operations(7)."""


def pages() -> Iterator[tuple[Path, str]]:
    """Yield each file of man/ and its text."""
    for manual in MANUALS:
        yield ROOT / "man" / f"{manual.name}.{manual.section}", "\n".join(_manual(manual)) + "\n"


def _manual(manual: Manual) -> Iterator[str]:
    yield r".\" Generated from docs/ by docs/build. Do not edit."
    yield f'.TH {escape(manual.name.upper())} {manual.section} "" "raftctl {raftnode.__version__}" "raftctl manual"'
    # Without justification and hyphenation, a search finds every option and setting.
    yield from (".ad l", ".nh", ".SH NAME", rf"{escape(manual.name)} \- {manual.summary}")
    for page in manual.pages:
        title, *rest = parse(page).children
        if plain(title) == manual.name:
            yield ".SH DESCRIPTION"
        else:
            yield from block(page, title)
        for node in rest:
            yield from block(page, node)
    yield ".SH SEE ALSO"
    yield ",\n".join(f".BR {escape(other.name)} ({other.section})" for other in MANUALS if other != manual)
    yield ".PP"
    yield "Paths that begin with docs/ or examples/ are in the source tree, and are installed in share/doc/raftctl."


def link_citations(text: str) -> str:
    """Turn each citation of our manual pages into a link, for a page in docs/reference."""

    def link(found: re.Match[str]) -> str:
        manual = next((manual for manual in MANUALS if str(manual) == found[2]), None)
        if manual is None:
            return found[0]
        if found[1] is None:
            return f"[{manual}]({os.path.relpath(manual.pages[0], DOCS / 'reference')})"
        for page in manual.pages:
            # The caller may be about to write the reference of raftctl, so it must not be parsed yet.
            for anchor, heading in headings(page).items() if page.stem != "raftctl" else ():
                if _title(page, heading).split() == found[1].split():
                    return f"[{plain(heading)}]({os.path.relpath(page, DOCS / 'reference')}#{anchor})"
        raise ValueError(f"there is no {found[0]}")

    return CITATION.sub(link, text)


def escape(text: str) -> str:
    """Escape text for roff."""
    return re.sub(r"[^\0-\x7f]", lambda found: rf"\[u{ord(found[0]):04X}]", text.translate(ESCAPES))


def block(page: Path, node: SyntaxTreeNode) -> Iterator[str]:
    """Yield the lines of a block of `page`. Raises ValueError for Markdown that a manual page cannot show."""
    match node.type:
        case "heading" if node.tag in ("h1", "h2", "h3"):
            yield f"{'.SS' if node.tag == 'h3' else '.SH'} {escape(_title(page, node))}"
        case "heading":
            yield from (".PP", rf"\fB{escape(plain(node))}\fR")
        case "paragraph":
            yield from (".PP", _text(page, node))
        case "fence" | "code_block":
            yield from (".PP", ".RS 4", ".nf", _lines(escape(node.content.rstrip("\n"))), ".fi", ".RE")
        case "bullet_list" | "ordered_list":
            for item in node.children:
                yield from _item(page, item)
        case "blockquote":
            yield from _indented(page, node.children)
        case "table":
            yield from _table(page, [row.children for part in node.children for row in part.children])
        case _:
            assert node.map is not None, "a block has lines"
            raise ValueError(f"{page}:{node.map[0] + 1}: a manual page cannot show {node.type}")


def _title(page: Path, heading: SyntaxTreeNode) -> str:
    if heading.tag in ("h1", "h2") or page.parent != DOCS / "reference":
        return plain(heading).upper()
    return plain(heading)


def _item(page: Path, item: SyntaxTreeNode) -> Iterator[str]:
    yield f".IP {item.info}. 4" if item.info else r".IP \(bu 4"
    rest = item.children
    if rest and rest[0].type == "paragraph":
        yield _text(page, rest[0])
        rest = rest[1:]
    if rest:
        yield from _indented(page, rest)


def _indented(page: Path, nodes: list[SyntaxTreeNode]) -> Iterator[str]:
    yield from (".RS 4", *(line for node in nodes for line in block(page, node)), ".RE")


def _table(page: Path, rows: list[list[SyntaxTreeNode]]) -> Iterator[str]:
    widths = [max(len(plain(cell)) for cell in column) + 2 for column in zip(*rows, strict=True)]
    has_links = any(node.type == "link" for row in rows for cell in row for node in cell.walk())
    header, *body = rows
    if sum(widths) - 2 <= TABLE_WIDTH and not has_links:
        first, *rest = (escape("".join(map(str.ljust, map(plain, row), widths, strict=True)).rstrip()) for row in rows)
        yield from (".PP", ".nf", rf"\fB{first}\fR", *map(_lines, rest), ".fi")
        return
    for term, *cells in body:
        labels = [rf"\fI{escape(plain(cell))}:\fR " for cell in header[1:]] if len(cells) > 1 else [""]
        lines = (label + _text(page, cell) for label, cell in zip(labels, cells, strict=True) if plain(cell))
        yield from (".TP 4", _text(page, term) or r"\&", "\n.br\n".join(lines) or r"\&")


def _text(page: Path, node: SyntaxTreeNode) -> str:
    return _lines(_inline(page, node))


def _lines(text: str) -> str:
    """Keep roff from reading a line as a request."""
    return re.sub(r"^\.", r"\\&.", text, flags=re.MULTILINE)


def _inline(page: Path, node: SyntaxTreeNode) -> str:
    if node.type in ("softbreak", "hardbreak"):
        return "\n"
    if node.type == "html_inline":
        raise ValueError(f"{page}: a manual page cannot show {node.content}")
    text = "".join(_inline(page, child) for child in node.children) if node.children else escape(node.content)
    if node.type == "link":
        return _link(page, node, text)
    return rf"\f{FONTS[node.type]}{text}\fR" if node.type in FONTS else text


def _link(page: Path, link: SyntaxTreeNode, text: str) -> str:
    href = str(link.attrs["href"])
    target, anchor = resolve(page, href) or (None, "")
    if target in MANUAL_OF:
        manual, known = MANUAL_OF[target], headings(target)
        if anchor and anchor not in known:
            raise ValueError(f"{page}: {href} names no heading")
        title = _title(target, known[anchor or next(iter(known))])
        if target == page and title.startswith(f"{manual.name} ") and title.endswith(f" {plain(link)}"):
            return text  # The text names the command whose section this is.
        if title == manual.name.upper() or plain(link) == str(manual):
            title, place = manual.name, str(manual)
        else:
            place = title if manual == MANUAL_OF.get(page) else f"{title} in {manual}"
    else:
        place = str(target.relative_to(ROOT)) if target else href
        title = target.name if target else href
    if plain(link).lower() in (title.lower(), place.lower()):
        return rf"\fB{escape(place)}\fR"
    return f"{text} [{escape(place)}]"
