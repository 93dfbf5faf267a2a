"""Reads the README and the manual pages."""

import re
from pathlib import Path

from tests.support.paths import ROOT

README = (ROOT / "README.md").read_text()


TASKS = ("install", "tls", "membership", "maintenance", "backup", "disaster-recovery", "troubleshooting", "monitoring")
OPERATIONS = {task: (ROOT / "docs" / "how-to" / f"{task}.md").read_text() for task in TASKS}
"""The pages of the operator's manual."""


def blocks(text: str, languages: str = r"\w+") -> list[str]:
    """Return the fenced blocks of a page in Markdown."""
    return re.findall(rf"^```(?:{languages})\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def page_text(page: Path) -> str:
    """Return a manual page's source without its fonts and escapes."""
    text = re.sub(r"\\f[BIR]", "", page.read_text())
    return text.replace("\\-", "-").replace("\\&", "").replace("\\e", "\\")
