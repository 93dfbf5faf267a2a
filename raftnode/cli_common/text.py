"""Makes untrusted text safe for a terminal or a shell, and finds similar names for a misspelled one.

Names, keys, paths and reasons may contain any characters. Some invisible ones change how the characters around them
look: emoji, Persian and Indic words need them, and Japanese has a space as wide as a letter. Anywhere else they have no
visible effect, so two different texts would look the same. There they are shown as escapes.
"""

import re
from collections.abc import Callable, Iterable
from typing import Final
lazy from difflib import get_close_matches

from raftnode.quoting import quote as quote


def printable(text: str, *, keep: str = "") -> str:
    """Return `text` with escapes for the characters that a terminal would act on, except those in `keep`.

    These are control characters (also above 0x7f), characters that change the direction of text, and invisible ones.
    Backslashes do not change, because the result is for reading, and text that was already escaped must stay the same.
    """
    if text.isprintable():
        return text
    return escape_parts(
        text, lambda part: "".join(c if c.isprintable() or c in keep else escape_character(c) for c in part)
    )


def escape_parts(text: str, escape: Callable[[str], str]) -> str:
    """Return `text` with each part escaped, and the joiners between the parts as they are."""
    if text.isascii():
        return escape(text)
    # The joiners are the second part, the fourth, and so on.
    return "".join(part if at % 2 else escape(part) for at, part in enumerate(re.split(_VISIBLE, text)))


def escape_character(character: str) -> str:
    """Return one character as an escape. Only bytes that were not UTF-8 become \\x80 to \\xff."""
    if character in _SHORT:
        return _SHORT[character]
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:
        return f"\\x{code - 0xDC00:02x}"
    return f"\\x{code:02x}" if code < 0x80 else f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


_SHORT: Final = {"\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"}


def path_word(path: object) -> str:
    """Return a path as an argument of a command, which must not read it as an option or a home directory."""
    return f"./{path}" if str(path).startswith(("-", "~")) else str(path)


def quote_path(path: object) -> str:
    """Return `path_word()`, quoted for a shell."""
    return quote(path_word(path))


def nearest(name: str, known: Iterable[str]) -> str | None:
    """Return the known name that is most similar to `name`; None if none is similar."""
    by_folded = {text.casefold(): text for text in known}
    found = get_close_matches(name.casefold(), by_folded, n=1)
    return by_folded[found[0]] if found else None


def misspelled(word: str, known: Iterable[str]) -> str | None:
    """Return the command or option of which `word` is a typo; None if there is none, or more than one.

    A typo is one wrong, missing or extra letter, or two swapped ones. This is stricter than `nearest()`, because a
    similar word is usually another word: leader and lease. So is a word with another first letter: stop and top.
    """
    typed = word.lower().lstrip("-")
    found = [name for name in known if _is_typo(typed, name.lstrip("-"))]
    return found[0] if len(found) == 1 else None


def _is_typo(typed: str, name: str) -> bool:
    if len(typed) < 3 or typed[0] != name[:1]:
        return False
    one, other = typed, name
    while one and one[0] == other[:1]:
        one, other = one[1:], other[1:]
    is_swapped = one[:2] == other[:2][::-1] and one[2:] == other[2:]
    return is_swapped or one[1:] in (other, other[1:]) or one == other[1:]


def did_you_mean(found: str | None) -> str:
    """Return the question to put before the advice of an error, such as "did you mean 'n2'? If not, "; "" for None."""
    return "" if found is None else f"did you mean '{found}'? If not, "


def name_list(names: Iterable[str]) -> str:
    """Return "n1", "n1 and n2", or "n1, n2 and n3"."""
    *most, last = names
    return f"{', '.join(most)} and {last}" if most else last


EMOJI: Final = "\u2190-\u21ff\u2300-\u23ff\u25a0-\u27bf\u2900-\u297f\u2b00-\u2bff\U0001f000-\U0001faff"
_JOINS_FOLLOWING: Final = (
    "\u0620\u0626\u0628\u062a-\u062e\u0633-\u063f\u0641-\u0647\u0649\u064a\u066e\u066f\u0678-\u0687\u069a-\u06bf"
    "\u06c1\u06c2\u06cc\u06ce\u06d0\u06d1\u06fa-\u06fc"
)
"""Arabic letters that join the next letter. Only after them does a non-joiner have a visible effect."""
_VIRAMA: Final = "\u094d\u09cd\u0a4d\u0acd\u0b4d\u0bcd\u0c4d\u0ccd\u0d4d\u0dca"
_WIDE: Final = "\u3001-\u9fff\uac00-\ud7a3\uf900-\ufaff\uff01-\uff60\U00020000-\U0003ffff"

_VISIBLE: Final = (
    "("
    f"(?<=[\ufe0f{EMOJI}])\u200d(?=[{EMOJI}])"
    f"|(?<=[{_JOINS_FOLLOWING}])\u200c(?=[\u0620-\u064a\u066e-\u06d3\u06fa-\u06fc])"
    f"|(?<=[{_VIRAMA}])[\u200c\u200d](?=[\u0900-\u0dff])"
    f"|(?<=[{_WIDE}])\u3000(?=[{_WIDE}])"
    "|(?<=\U0001f3f4)[\U000e0020-\U000e007e]+\U000e007f"
    ")"
)
"""The joiners that change how a text looks.

Compiled when it is first needed, which takes 5 ms: few texts have such characters, and every command loads this.
"""
