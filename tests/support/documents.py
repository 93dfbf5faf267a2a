"""Reads the README and the operator's manual."""

import re
from pathlib import Path

from docs.tools.manual import TASKS
from docs.tools.pages import parse, plain
from tests.support.paths import ROOT

PARAGRAPH_WORDS_MAX = 100
README = (ROOT / "README.md").read_text()
OPERATIONS = {task: (ROOT / "docs" / "how-to" / f"{task}.md").read_text() for task in TASKS}
"""The pages of the operator's manual."""


def blocks(text: str, languages: str = r"\w+") -> list[str]:
    """Return the fenced blocks of a page in Markdown."""
    return re.findall(rf"^```(?:{languages})\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def long_paragraphs(page: Path) -> list[str]:
    """Return the first words of each paragraph, list item or table cell that is too long."""
    texts = (plain(node).split() for node in parse(page).walk() if node.type == "inline")
    return [" ".join(words[:8]) for words in texts if len(words) > PARAGRAPH_WORDS_MAX]
