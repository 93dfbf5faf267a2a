"""Runs a machine's code in the same context on every node, and keeps the program from running a command itself."""

import decimal
import weakref
from collections.abc import Callable
from contextvars import Context, ContextVar
from functools import cache
from typing import Any, Final

from raftnode.embedded.snapshot_check import SnapshotCheck
from raftnode.wire.calls import EXACT_LEVEL

DECIMAL_CONTEXT: Final = decimal.Context(
    prec=28,
    rounding=decimal.ROUND_HALF_EVEN,
    Emin=-999_999,
    Emax=999_999,
    capitals=1,
    clamp=0,
    flags=[],
    traps=[decimal.DivisionByZero, decimal.InvalidOperation, decimal.Overflow],
)
"""Python's default. It is spelled out, because a program can change `decimal.DefaultContext`."""

_level: Final = ContextVar("raftnode.embedded.level", default=0)
"""The feature level at which a node runs this code; 0: the program runs it."""

CHECK: Final[ContextVar[SnapshotCheck | None]] = ContextVar("raftnode.embedded.check")
"""What `Machine.dump()` compares its pieces with. It is None while an entry is applied, which must lose nothing."""

OWNERS: Final[weakref.WeakValueDictionary[int, Any]] = weakref.WeakValueDictionary()
"""The adapter of each machine, by the machine's id(). Two adapters would run each command twice on it."""


@cache
def _template(level: int) -> Context:
    context = Context()
    context.run(_level.set, level)
    context.run(CHECK.set, None)
    return context


def isolated(level: int) -> Callable[..., Any]:
    """Return `run(function, *args)` of a new context, which has none of the program's context variables.

    Below EXACT_LEVEL, decimal makes its context from `decimal.DefaultContext`, as in a replay of version 0.2.0.
    """
    run = _template(level).copy().run
    if level >= EXACT_LEVEL:
        run(decimal.setcontext, DECIMAL_CONTEXT.copy())
    return run


def current_level() -> int:
    """Return the feature level at which a node runs this code. Without a node, values are kept exactly."""
    return _level.get() or EXACT_LEVEL


def bypassed_owner(machine: object) -> Any:
    """Return the adapter that has this machine, if the code that asks was not started by a node; else None."""
    return None if _level.get() else OWNERS.get(id(machine))
