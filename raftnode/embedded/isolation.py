"""Runs a machine's code in the same context on every node, and keeps the program from running a command itself."""

import decimal
import weakref
from collections.abc import Callable
from contextvars import Context, ContextVar
from typing import Any, Final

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

_is_isolated: Final = ContextVar("raftnode.embedded.is_isolated", default=False)
_TEMPLATE: Final = Context()
_TEMPLATE.run(_is_isolated.set, True)

OWNERS: Final["weakref.WeakValueDictionary[int, object]"] = weakref.WeakValueDictionary()
"""The adapter of each machine, by the machine's id(). Two adapters would run each command twice on it."""


def isolated(level: int) -> Callable[..., Any]:
    """Return `run(function, *args)` of a new context, which has none of the program's context variables.

    Below EXACT_LEVEL, decimal makes its context from `decimal.DefaultContext`, as in a replay of version 0.2.0.
    """
    run = _TEMPLATE.copy().run
    if level >= EXACT_LEVEL:
        run(decimal.setcontext, DECIMAL_CONTEXT.copy())
    return run


def is_off_limits(machine: object) -> bool:
    """Return whether a node has this machine, and the code that asks was not started by a node."""
    return not _is_isolated.get() and id(machine) in OWNERS
