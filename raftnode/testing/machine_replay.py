"""Replays calls for `check_machine()` as another host would, and records what each of them does."""

import contextlib
import locale
import os
import time
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from raftnode.core.errors import RaftError
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.declarations import text_of
from raftnode.embedded.machine import Machine
from raftnode.embedded.structure import children, fields_of, is_mutable
from raftnode.embedded.version import version_of
from raftnode.machine.errors import MachineFailed
from raftnode.machine.protocol import load_all
from raftnode.wire.calls import EXACT_LEVEL, read_call

Sequence = list[bytes]
Trace = list[dict[str, str]]
"""For each command, the texts of its result and of the fields after it."""


class Host(NamedTuple):
    """A time zone, and locales of which the first installed one is used."""

    zone: str
    locales: tuple[str, ...]


# No place has these zones, so they differ from the caller's. They need no time zone database.
HOSTS: Final = (
    Host("EAST-13:37EDST,M10.1.0,M4.1.0", ("de_DE.UTF-8", "fr_FR.UTF-8", "en_US.UTF-8", "en_GB.UTF-8", "C.UTF-8")),
    Host("WEST11:23WDST,M3.2.0,M11.1.0", ("C",)),
)


def new_adapter(cls: type[Machine]) -> Adapter[Machine]:
    """Return the adapter of a new machine in a cluster that has the newest feature level."""
    adapter = Adapter(cls())
    adapter.raise_level(EXACT_LEVEL)
    return adapter


def replay(cls: type[Machine], sequence: Sequence, host: Host, *, restarts: bool = False) -> Trace:
    """Run the calls on a new machine. With `restarts`, each runs on a loaded snapshot whose sets have another order."""
    trace: Trace = []
    with _on_host(host):
        adapter = new_adapter(cls)
        for position, call in enumerate(sequence):
            try:
                if restarts:
                    _replace_sets(adapter := reloaded(adapter), set, ReversedSet)
                result = adapter.apply(position, call)
                if restarts:
                    _replace_sets(adapter, ReversedSet, set)
                trace.append(observed(adapter, outcome_of(adapter, call, result)))
            except RaftError as error:
                return [*trace, {"the result": repr(error)}]
    return trace


@contextlib.contextmanager
def _on_host(host: Host) -> Iterator[None]:
    zone, language = os.environ.get("TZ"), locale.setlocale(locale.LC_ALL)
    try:
        os.environ["TZ"] = host.zone
        time.tzset()
        for name in host.locales:
            with contextlib.suppress(locale.Error):
                locale.setlocale(locale.LC_ALL, name)
                break
        yield
    finally:
        locale.setlocale(locale.LC_ALL, language)
        if zone is None:
            del os.environ["TZ"]
        else:
            os.environ["TZ"] = zone
        time.tzset()


def outcome_of(adapter: Adapter[Machine], call: bytes, result: bytes) -> object:
    """Return the result or the exception that the caller gets. A call of an earlier version gives its bytes."""
    read = read_call(call)
    if read is None or read.version != adapter.id.version:
        return getattr(result, "answer", result)
    try:
        return adapter.decode(getattr(adapter.cls, read.command), result)
    except Exception as error:
        return error


def state_of(adapter: Adapter[Machine]) -> Machine:
    """Return the state in the newest version. Raises MachineFailed if it cannot be migrated."""
    try:
        return adapter.machine
    except Exception as error:
        raise MachineFailed(f"migrate() raises {error!r}") from error


def observed(adapter: Adapter[Machine], outcome: object) -> dict[str, str]:
    """Return one step of a Trace. Raises RaftError."""
    digest = adapter.digest().hex()[:16]
    # With its own dump(), a field may hold an object whose text has its address.
    fields = {} if version_of(adapter.cls).has_own_dump else children(state_of(adapter))
    texts = {f"the field {name}": text_of(value) for name, value in fields.items()}
    return {**texts, "the result": text_of(outcome), "the digest of the snapshot": digest}


def reloaded(adapter: Adapter[Machine]) -> Adapter[Machine]:
    """Return a new adapter that has loaded a snapshot of this one."""
    loaded = new_adapter(adapter.cls)
    load_all(loaded.loader(), adapter.snapshot())
    return loaded


class ReversedSet(set[Any]):
    """A set in the opposite order."""

    def __iter__(self) -> Iterator[Any]:
        return iter(list(super().__iter__())[::-1])

    def pop(self) -> Any:
        if not self:
            return super().pop()
        self.remove(item := next(iter(self)))
        return item


def _replace_sets(adapter: Adapter[Machine], old: type[set[Any]], new: type[set[Any]]) -> None:
    # One set may be in several places. The old one stays alive, so that its id() is not used again.
    replaced: dict[int, tuple[object, object]] = {}

    def replace(value: Any) -> Any:
        if type(value) is old:
            return replaced.setdefault(id(value), (value, new(value)))[1]
        if isinstance(value, dict | list):
            for key in list(value) if isinstance(value, dict) else range(len(value)):
                value[key] = replace(value[key])
        elif is_mutable(value):
            for name in fields_of(type(value)) or ():
                setattr(value, name, replace(getattr(value, name)))
        return value

    if not version_of(adapter.cls).has_own_dump:
        replace(state_of(adapter))
