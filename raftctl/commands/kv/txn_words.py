"""Reads the words of `raftctl kv txn`.

    [if CONDITION [and CONDITION]...] [then] [OPERATION]... [else OPERATION...]

Each condition and operation has a fixed number of words. So a key or a value may be any word, even "then".
"""

import os
import re
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from raftctl.commands.kv.values import decode_key, decode_text
from raftctl.output.text import duration
from raftnode.config.errors import UsageError
from raftnode.config.text import did_you_mean, nearest
from raftnode.config.values import WHOLE_MAX, parse_whole
from raftnode.wire import kv

CONDITIONS: Final = {"=": "VALUE", "absent": "", "revision": "N", "created": "N"}
OPERATIONS: Final = {
    "put": "KEY VALUE",
    "put-ttl": "KEY VALUE DURATION",
    "delete": "KEY",
    "incr": "KEY",
    "add": "KEY N",
    "get": "KEY",
}
"""The verbs, each with the words that follow it."""

_PIECE: Final = r"""([^ \t'"\\]++)|'([^']*+)'|"((?:[^"\\]++|\\.)*+)"|\\(.)"""
"""A piece of a word, as in a shell. shlex would take minutes for a value of some MiB."""


class Word(NamedTuple):
    """A word, and its line in standard input; 0: it is from the command line."""

    text: str
    line: int = 0


def words_of(data: bytes) -> Iterator[Word]:
    """Give the words of these lines, without comment lines. Raises UsageError."""
    if data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):
        why = "an editor or PowerShell has written it so"
        raise UsageError("standard input is in UTF-16", why, "convert it: iconv -f UTF-16 -t UTF-8")
    for number, line in enumerate(os.fsdecode(data).removeprefix("\ufeff").split("\n"), start=1):
        if line.lstrip().startswith("#"):
            continue
        for word in re.finditer(rf"(?P<word>(?:{_PIECE})++)|[^ \t]", line.removesuffix("\r")):
            if word["word"] is None:
                raise UsageError(
                    f"line {number}: {word[0]} has no end",
                    "quotes and backslashes work as in a shell, but within one line",
                    "close the quote, or put a backslash before it",
                )
            pieces = re.findall(_PIECE, word["word"])
            yield Word("".join(a + b + re.sub(r'\\(["\\$`])', r"\1", c) + d for a, b, c, d in pieces), number)


def transaction(words: Iterable[Word], *, hex_: bool) -> kv.Transact:
    """Return the transaction that these words describe. Raises UsageError."""
    reader = _Reader(words, hex_=hex_)
    try:
        return reader.transaction()
    except UsageError as error:
        if reader.line:
            error.what = f"line {reader.line}: {error.what}"
        raise


class _Reader:
    """Takes the words one after the other."""

    def __init__(self, words: Iterable[Word], *, hex_: bool) -> None:
        self._words = deque(words)
        self._hex = hex_
        self.line = 0
        """The line of the last word that was taken."""

    def transaction(self) -> kv.Transact:
        when: list[kv.Condition] = []
        while self._skip("and" if when else "if"):
            when.append(self._condition())
        if not self._skip("then") and when and self._words and self._words[0].text != "else":
            raise _mistake(f"{self._next()[:40]!r} follows a condition", "and, then or else must follow it")
        then = self._operations(until="else")
        if self._words and not when:
            raise _mistake("there is else, but no if", "without a condition, else is never done")
        otherwise = self._operations() if self._skip("else") else []
        if not (when or then):
            raise _mistake("the transaction is empty", "it has neither a condition nor an operation")
        return kv.Transact(when, then, otherwise)

    def _condition(self) -> kv.Condition:
        text, verb = self._take("a condition", "KEY TEST")
        key = decode_key(text, hex_=self._hex)
        if verb not in CONDITIONS:
            forms = ", ".join(f"KEY {name} {rest}".strip() for name, rest in CONDITIONS.items())
            swap = "to test the opposite, swap then and else; " if verb in ("!=", "exists", "present") else ""
            raise _mistake(f"there is no test {verb[:40]!r}", f"the conditions are: {forms}", swap)
        given = self._take(verb, CONDITIONS[verb])
        if verb == "revision":
            return kv.ModRevisionIs(key, _number(given[0], 0))
        if verb == "created":
            return kv.CreateRevisionIs(key, _number(given[0], 0))
        return kv.ValueIs(key, self._value(given[0]) if given else None)

    def _operations(self, until: str | None = None) -> list[kv.Operation]:
        found: list[kv.Operation] = []
        while self._words and self._words[0].text != until:
            found.append(self._operation())
        return found

    def _operation(self) -> kv.Operation:
        verb = self._next()
        if verb not in OPERATIONS:
            forms = ", ".join(f"{name} {rest}" for name, rest in OPERATIONS.items())
            hint = did_you_mean(nearest(verb[:40], OPERATIONS)) or "quote a value that has spaces; "
            raise _mistake(f"there is no operation {verb[:40]!r}", f"the operations are: {forms}", hint)
        text, *given = self._take(verb, OPERATIONS[verb])
        key = decode_key(text, hex_=self._hex)
        match verb:
            case "put":
                return kv.Put(key, self._value(given[0]))
            case "put-ttl":
                return kv.PutExpiring(key, self._value(given[0]), kv.whole_ms(duration(given[1])))
            case "incr" | "add":
                return kv.Increment(key, _number(given[0], -WHOLE_MAX - 1) if given else 1)
        return kv.Delete(key) if verb == "delete" else kv.GetKey(key)

    def _value(self, text: str) -> bytes:
        return decode_text(text, hex_=self._hex, what="value")

    def _next(self) -> str:
        text, self.line = self._words.popleft()
        return text

    def _skip(self, keyword: str) -> bool:
        """Take the next word if it is this one, and return whether it was."""
        return bool(self._words and self._words[0].text == keyword and self._next())

    def _take(self, what: str, form: str) -> list[str]:
        """Return a word for each one in `form`. They are in the same line, so a missing one is noticed."""
        taken = []
        for name in form.split():
            if not self._words or self._words[0].line != self.line:
                raise _mistake(f"{what} lacks its {name}", f"it takes {form}")
            taken.append(self._next())
        return taken


def _number(text: str, least: int) -> int:
    try:
        return parse_whole(text, least)
    except ValueError as error:
        raise UsageError(f"N cannot be {text[:40]!r}", f"it {error}", "write digits only") from None


def _mistake(what: str, why: str, hint: str = "") -> UsageError:
    return UsageError(what, why, f"{hint}for example: raftctl kv txn if a = 1 and b absent then put b 2 else get a")
