"""Runs a command that the program calls on `node.machine`. It may read, but a change would reach only this node."""

import copy
from collections.abc import Callable
from typing import Any

from raftnode.embedded.equality import differences
from raftnode.embedded.fields import codecs_of
from raftnode.embedded.isolation import isolated
from raftnode.embedded.machine import Machine
from raftnode.embedded.notices import warn
from raftnode.embedded.structure import encode
from raftnode.embedded.undeclared import find_dropped
from raftnode.embedded.version import Version
from raftnode.wire.calls import EXACT_LEVEL


class DirectCalls:
    """The direct calls on one node's machine."""

    def __init__(self, version: Version) -> None:
        self._version = version
        self._warned: set[str] = set()

    def run(self, machine: Machine, method: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Return the result of the method on a copy of the machine. Raises TypeError if it changes the copy."""
        version, title = self._version, f"{type(machine).__name__}.{method.__name__}"
        copied = version.copy(machine) if version.has_own_dump else isolated(EXACT_LEVEL)(version.copy, machine)
        # An argument may be a part of the state.
        given = copy.deepcopy((args, kwargs))
        before = self._content(copied)
        try:
            result = method(copied, *given[0], **given[1])
        finally:
            if self._content(copied) != before or differences(given, (args, kwargs)) or self._differs(machine, copied):
                raise TypeError(_refusal(title, args, kwargs))
        if title not in self._warned:
            self._warned.add(title)
            warn(f"each direct call of the command {title} copies the state: read through a method without @command")
        return result

    def _differs(self, machine: Machine, copied: Machine) -> bool:
        """Return whether the copy has other data in an undeclared attribute, which `_content()` does not show."""
        if self._version.has_own_dump:
            return False
        for name, codec in codecs_of(type(machine)).items():
            one, other = getattr(copied, name), getattr(machine, name)
            # The copy may lack callbacks, which count in only one direction.
            if not codec.is_plain(one) and any(find_dropped(one, other)) and any(find_dropped(other, one)):
                return True
        return False

    def _content(self, machine: Machine) -> list[bytes]:
        return list(map(bytes, machine.dump())) if self._version.has_own_dump else [encode(machine)]


def _refusal(title: str, args: tuple[object, ...], kwargs: dict[str, object]) -> str:
    given = [*map(repr, args), *(f"{name}={value!r}" for name, value in kwargs.items())]
    shown = ", ".join([title, *given] if sum(map(len, given)) <= 100 else [title, "..."])
    return (
        f"{title} is a command, and a direct call would change only this node's copy; "
        f"call it through the node: await node.apply({shown}), or without await on a BlockingNode"
    )
