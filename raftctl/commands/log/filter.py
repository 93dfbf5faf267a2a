"""The filters that log range, log tail and log export share."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NamedTuple

from raftctl.cli.command import Opt
from raftctl.cli.context import CommandContext
from raftctl.commands.kv.values import decode_key, key_record
from raftctl.commands.log.source import discarded
from raftctl.offline.log_entries import KINDS, data_of
from raftctl.output.text import key_shown_as
from raftnode.cli_common.errors import NotFound, UsageError
from raftnode.config.values import WHOLE_MAX, parse_whole
from raftnode.wire import kv
from raftnode.wire.client import LogEntryView
from raftnode.wire.entries import OpenEntry, decode_entry
from raftnode.wire.frame import FrameError

PAGE: Final = 1000
"""How many entries are read at a time while the last ones that match are searched."""

KIND: Final = "kind="


class TermRange(NamedTuple):
    """The terms from `first` to `last`, as `--term` takes them."""

    first: int
    last: int

    def __str__(self) -> str:
        return str(self.first) if self.first == self.last else f"{self.first}-{self.last}"


def parse_terms(text: str) -> TermRange:
    """Return the terms that "5" or "5-7" stands for. Raises UsageError."""
    first, dash, last = text.partition("-")
    try:
        terms = TermRange(parse_whole(first, 1, WHOLE_MAX), parse_whole(last if dash else first, 1, WHOLE_MAX))
    except ValueError:
        terms = None
    if terms is None or terms.first > terms.last:
        raise UsageError(
            f"--term cannot be {text[:40]!r}",
            "it is neither a term nor a range of terms",
            "use one term (--term 5) or a range (--term 5-7)",
        )
    return terms


WHERE_CHOICES: Final = tuple(KIND + kind for kind in KINDS)
WHERE: Final = Opt(
    "--where", f"One of {', '.join(WHERE_CHOICES)}. Only such entries are included.", "KIND", WHERE_CHOICES
)
TERM: Final = Opt("--term", "Only this term, or a range such as 5-7.", "TERM", convert=parse_terms)
KEY: Final = Opt("--key", "Only entries that write or delete this key.", "KEY")
SESSION: Final = Opt(
    "--session", "Only the entry that opened this session, and its writes.", "ID", bounds=(1, WHOLE_MAX)
)
RAW: Final = Opt("--raw", "Only the bytes of written values, without a newline.")


class EntryFilter(NamedTuple):
    """Selects the entries that meet every condition. A condition that is None is ignored."""

    kind: str | None = None
    terms: TermRange | None = None
    key: bytes | None = None
    session: int | None = None
    raw: bool = False
    """Whether only values are printed. Entries without a value do not match then."""
    shown_key: bytes | None = None
    """The key that `raftctl kv list` prints as `key`, if that is a different key. It matches too."""

    @property
    def active(self) -> bool:
        """Whether there is a condition."""
        return self != EntryFilter()

    @property
    def record(self) -> dict[str, Any]:
        """The conditions as JSON."""
        return {
            **({} if self.kind is None else {"kind": self.kind}),
            **({} if self.terms is None else {"terms": str(self.terms)}),
            **({} if self.key is None else key_record(self.key)),
            **({} if self.session is None else {"session": self.session}),
        }

    def select(self, views: Iterable[LogEntryView]) -> Iterator[LogEntryView]:
        """Give the entries that match."""
        return filter(self.matches, views)

    def matches(self, view: LogEntryView) -> bool:
        """Return whether an entry meets every condition."""
        entry = view.entry
        if self.kind not in (None, entry.kind.name.lower()):
            return False
        if self.terms is not None and not self.terms.first <= entry.term <= self.terms.last:
            return False
        if self.key is None and self.session is None and not self.raw:
            return True
        if not entry.is_command:
            return False
        try:
            data = decode_entry(data_of(view))
            if isinstance(data, OpenEntry):
                return self.key is None and not self.raw and self.session == entry.index
            if self.session not in (None, data.session):
                return False
            if self.key is None and not self.raw:
                return True
            command = kv.decode_command(data.command)
        except FrameError:
            # Another state machine than the key-value store may have written the entry, so it has no key.
            return False
        if self.raw:
            return bool(self._values(command))
        return any(kv.may_write(command, key) for key in self._keys)

    def value(self, view: LogEntryView) -> bytes:
        """Return the value that an entry sets a key to; the values of a transaction follow each other.

        The entry has matched this filter, which has `raw`.
        """
        data = decode_entry(data_of(view))
        assert not isinstance(data, OpenEntry), "the filter has checked it"
        return b"".join(self._values(kv.decode_command(data.command)))

    @property
    def _keys(self) -> tuple[bytes, ...]:
        return tuple(key for key in (self.key, self.shown_key) if key is not None)

    def _values(self, command: kv.KvCommand) -> list[bytes]:
        return [value for key, value in kv.values_written(command) if self.key is None or key in self._keys]

    def first_of_last(
        self, read: Callable[[int, int], Iterator[LogEntryView]], count: int, first: int, last: int
    ) -> int:
        """Return the index of the first of the last `count` matching entries in `first`..`last`. Reads from the end.

        If fewer match, returns the index of the first match, or `last + 1` if there is no match.
        """
        if not self.active or not count:
            return max(first, last - count + 1)
        start = last + 1
        while count and first <= last:
            begin = max(first, last - PAGE + 1)
            try:
                found = [view.entry.index for view in self.select(read(begin, last))][-count:]
            except NotFound as error:
                if not discarded(error):
                    raise
                # A snapshot has replaced these entries since.
                break
            start = found[0] if found else start
            count, last = count - len(found), begin - 1
        return start


def entry_filter(
    ctx: CommandContext,
    where: str | None,
    terms: TermRange | None,
    key: str | None,
    session: int | None,
    *,
    raw: bool,
) -> EntryFilter:
    """Return the filter for the values of these options. Raises UsageError."""
    kind = None if where is None else where.removeprefix(KIND)
    of_commands = {"--key": key is not None, "--session": session is not None, "--raw": raw}
    conflict = next((option for option, given in of_commands.items() if given), None)
    if kind not in (None, "command") and conflict is not None:
        raise UsageError(
            f"no entry matches both --where {where} and {conflict}",
            "only commands write keys and belong to a session",
            "use only one of them, or pass --where kind=command",
        )
    if raw and ctx.common["output"] is not None:
        raise UsageError(
            f"--raw and -o {ctx.output.format} cannot be used together",
            "--raw writes the bytes of values and nothing else",
            "use only one of them; in JSON, `data` or `data_b64` has an entry's bytes",
        )
    name = None if key is None else decode_key(key, hex_=False)
    return EntryFilter(kind, terms, name, session, raw, None if name is None else key_shown_as(name))


def no_value() -> NotFound:
    """Return the error for --raw if no entry has a value to write."""
    return NotFound(
        "there is no value to write",
        "none of the entries that match sets a key to a value",
        "see what they do: repeat the command without --raw",
    )
