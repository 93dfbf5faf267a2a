"""Finds the characters of a key that are invisible or look like others, and must be shown as escapes.

- a blank at the beginning or the end, and a second blank between wide letters, which looks like a Japanese space
- a character without a shape
- an accent that should be one character with its letter, and a character that has a second code (Unicode's NFC)
"""

import re
from typing import Final
from unicodedata import combining, is_normalized

from raftnode.cli_common.text import EMOJI

_HIDDEN: Final = re.compile(
    r"\A | \Z|(?<=[^\x00-\x7f] ) |(?<= ) (?=[^\x00-\x7f])"
    "|[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180d\u180f\u2800\u3164\uffa0\ufe00-\ufe0d\U000e0100-\U000e01ef]"
    f"|(?<![{EMOJI}])[\ufe0e\ufe0f](?!\u20e3)"
)

MARKS_MAX: Final = 30
"""The most accents on one letter that are compared, more than in any language."""


def lookalikes(text: str) -> set[int]:
    """Return the positions of these characters."""
    hidden = {found.start() for found in _HIDDEN.finditer(text)}
    return hidden if text.isascii() else hidden | _composed_otherwise(text)


def _composed_otherwise(text: str) -> set[int]:
    """Return the positions of characters that NFC would replace, or combine with the characters before them."""
    if not combining(text[0]) and is_normalized("NFC", text):
        return set()
    found = set()
    letter = ""
    for at, character in enumerate(text):
        is_mark = combining(character) > 0
        if (is_mark and not 0 < len(letter) <= MARKS_MAX) or not is_normalized("NFC", letter + character):
            # Escape the next accent too, or it would combine with the escape.
            found.add(at)
            letter = ""
        else:
            letter = letter + character if is_mark else character
    return found
