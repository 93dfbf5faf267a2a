"""Asks git which lines have changed since a commit."""

import re
import subprocess
from pathlib import Path

from tests.support.paths import ROOT

HUNK = re.compile(r"@@ -\S+ \+(\d+)(?:,(\d+))? @@")
DIFF = ("diff", "--unified=0", "--inter-hunk-context=0", "--find-renames", "--no-prefix", "--no-color", "--no-ext-diff")
"""The options override a developer's settings."""


def changed_lines(commit: str, checkout: Path = ROOT) -> set[tuple[str, int]]:
    """Return the path and the number of each new or changed line of Python, also if it is not committed yet.

    Raises CalledProcessError if git does not know the commit.
    """

    def git(*arguments: str) -> list[str]:
        return subprocess.check_output(["git", "-C", checkout, *arguments, "--", "*.py"], text=True).splitlines()

    changed, path = set(), ""
    for line in git(*DIFF, "--output-indicator-new=>", commit):
        if line.startswith("+++ "):
            path = line.removeprefix("+++ ")
        elif hunk := HUNK.match(line):
            first, count = int(hunk[1]), int(hunk[2] or 1)
            changed.update((path, number) for number in range(first, first + count))
    for path in git("ls-files", "--others", "--exclude-standard"):
        count = len((checkout / path).read_bytes().splitlines())
        changed.update((path, number) for number in range(1, count + 1))
    return changed
