"""Reads the pages of docs/reference."""

import re

from tests.support.paths import ROOT


def reference(page: str, *headings: str) -> str:
    """Return a page, or the text under a heading with its subsections. Each heading is looked up under the last."""
    text = (ROOT / "docs" / "reference" / f"{page}.md").read_text(encoding="utf-8")
    for heading in headings:
        found = re.search(rf"^(#+) {re.escape(heading)}\n", text, re.MULTILINE)
        assert found is not None, f"{page}.md has no heading {heading}"
        text = re.split(rf"^#{{1,{len(found[1])}}} ", text[found.end() :], flags=re.MULTILINE)[0]
    return text


def rows(text: str) -> list[list[str]]:
    """Return the cells in the bodies of all tables, without backticks."""
    bodies = re.findall(r"^\| ---.*\n((?:\|.*\n)+)", text.replace("`", ""), re.MULTILINE)
    return [line[2:-2].split(" | ") for body in bodies for line in body.splitlines()]


def structs(page: str) -> list[tuple[str, list[str]]]:
    """Return the name of each struct that a page defines, and the elements of its array."""
    fenced = "".join(re.findall(r"^```text\n(.*?)^```$", reference(page), re.MULTILINE | re.DOTALL))
    definitions = re.findall(r"^(?:-> )?(\w+) \[(.*(?:\n .*)*)\]$", fenced, re.MULTILINE)
    # A comma inside inner brackets does not separate elements.
    return [(name, re.split(r",\s+", re.sub(r"\[[^][]*\]", "[]", elements))) for name, elements in definitions]
