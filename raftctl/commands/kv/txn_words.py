"""Reads the words of `raftctl kv txn`.

    [if CONDITION [and CONDITION]...] [then] [OPERATION]... [else OPERATION...]

Each condition and operation has a fixed number of words. So a key or a value may be any word, even "then".
On standard input, a second condition or operation in a line may be the rest of a value that lacks its quotes. So it is
refused.
"""

from collections.abc import Iterable, Sized
from typing import Final

from raftctl.commands.kv.txn_lines import InputError, Word
from raftctl.output.text import duration
from raftctl.store.values import decode_key, decode_text
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import did_you_mean, nearest
from raftnode.command_line.command import whole_number
from raftnode.config.values import WHOLE_MAX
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


def transaction(words: Iterable[Word], *, hex_: bool) -> kv.Transact:
    """Return the transaction that these words describe. Raises UsageError."""
    reader = _Reader(words, hex_=hex_)
    try:
        return reader.transaction()
    except UsageError as error:
        if reader.line and not isinstance(error, InputError):
            error.what = f"line {reader.line}: {error.what}"
        raise


class _Reader:
    """Takes the words one after the other."""

    def __init__(self, words: Iterable[Word], *, hex_: bool) -> None:
        self._words = iter(words)
        self._ahead = next(self._words, None)
        self._hex = hex_
        self.line = 0
        """The line of the last word that was taken."""
        self._used_line = 0
        """The line of the last condition or operation."""

    def transaction(self) -> kv.Transact:
        when: list[kv.Condition] = []
        while self._skip("and" if when else "if"):
            self._check_line_is_free("and")
            when.append(self._condition())
            self._used_line = self.line
            _check_count(when, "conditions")
        if not self._skip("then") and when and self._ahead and self._ahead.text != "else":
            raise _mistake(f"{self._next()[:40]!r} follows a condition", "and, then or else must follow it")
        then = self._operations(until="else")
        if self._ahead and not when:
            raise _mistake("else has no matching if", "without a condition, else never runs")
        otherwise = []
        if self._skip("else"):
            self._check_line_is_free("else")
            otherwise = self._operations()
        if not (when or then):
            raise _mistake("the transaction is empty", "it has neither a condition nor an operation")
        return kv.Transact(when, then, otherwise)

    def _check_line_is_free(self, word: str) -> None:
        """Raise UsageError if the last word is in the same line as the condition or operation before it."""
        if self.line and self.line == self._used_line:
            raise UsageError(
                f"{word!r} follows a condition or an operation",
                "it may be a keyword, or a part of a key or value",
                f"quote a key or value that has spaces, or begin a new line before {word!r}",
            )

    def _condition(self) -> kv.Condition:
        text, verb = self._take("a condition", "KEY TEST")
        key = decode_key(text, hex_=self._hex)
        if verb not in CONDITIONS:
            forms = ", ".join(f"KEY {name} {rest}".strip() for name, rest in CONDITIONS.items())
            swap = "to test the opposite, swap then and else; " if verb in ("!=", "exists", "present") else ""
            raise _mistake(f"unknown condition {verb[:40]!r}", f"the conditions are: {forms}", swap)
        given = self._take(verb, CONDITIONS[verb])
        if verb == "revision":
            return kv.ModRevisionIs(key, _number(given[0], 0))
        if verb == "created":
            return kv.CreateRevisionIs(key, _number(given[0], 0))
        return kv.ValueIs(key, self._value(given[0]) if given else None)

    def _operations(self, until: str | None = None) -> list[kv.Operation]:
        found: list[kv.Operation] = []
        while self._ahead and self._ahead.text != until:
            found.append(self._operation())
            self._used_line = self.line
            _check_count(found, "operations")
        return found

    def _operation(self) -> kv.Operation:
        verb = self._next()
        if verb not in OPERATIONS:
            forms = ", ".join(f"{name} {rest}" for name, rest in OPERATIONS.items())
            hint = did_you_mean(nearest(verb[:40], OPERATIONS)) or "quote a value that has spaces; "
            raise _mistake(f"unknown operation {verb[:40]!r}", f"the operations are: {forms}", hint)
        self._check_line_is_free(verb)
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
        assert self._ahead is not None, "the caller has seen the word"
        text, self.line = self._ahead
        self._ahead = next(self._words, None)
        return text

    def _skip(self, keyword: str) -> bool:
        """Take the next word if it is this one, and return whether it was."""
        return bool(self._ahead and self._ahead.text == keyword and self._next())

    def _take(self, what: str, form: str) -> list[str]:
        """Return a word for each one in `form`. They are in the same line, so a missing one is noticed."""
        taken = []
        for name in form.split():
            if not self._ahead or self._ahead.line != self.line:
                raise _mistake(f"{what} lacks its {name}", f"it takes {form}")
            taken.append(self._next())
        return taken


def _check_count(found: Sized, noun: str) -> None:
    if len(found) > kv.OPERATIONS_MAX:
        raise UsageError(
            f"the transaction has more than {kv.OPERATIONS_MAX} {noun}",
            f"the limit is {kv.OPERATIONS_MAX} conditions, and {kv.OPERATIONS_MAX} operations on each side",
            "split it into several transactions",
            code="E_TOO_LARGE",
        )


def _number(text: str, least: int) -> int:
    return whole_number("N", text, (least, WHOLE_MAX))


def _mistake(what: str, why: str, hint: str = "") -> UsageError:
    return UsageError(what, why, advise(f"{hint}for example", "kv txn if a = 1 and b absent then put b 2 else get a"))
