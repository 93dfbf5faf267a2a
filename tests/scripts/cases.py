"""A row of the table: a function that prepares a machine, and returns the script to run on it."""

import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple


class Run(NamedTuple):
    words: Sequence[str | Path]
    """The arguments for bash."""
    result: Callable[[subprocess.CompletedProcess[str]], object] | None
    """Returns what a run has achieved. None: the script must refuse, whatever fails."""
    is_unharmed: Callable[[], object] = lambda: True
    """Must be true after every run."""
    expected: object = None
    """The right result. None: that of a run in which nothing fails."""


class Case(NamedTuple):
    name: str
    prepare: Callable[..., Run]
    slow: bool = False
    """Whether only the deep run has it."""
    live: bool = False
    """Whether a run can start or change a node. A copy of the files cannot undo that, so each run is prepared anew."""
    tour: bool = False
    """Whether it takes too long to fail each call separately."""


CASES: list[Case] = []


def case(*variants: str, **kind: bool) -> Callable[[Callable[..., Run]], Callable[..., Run]]:
    """Add a row to the table, or one for each variant, which the function then gets as its second argument."""

    def add(function: Callable[..., Run]) -> Callable[..., Run]:
        if not variants:
            CASES.append(Case(function.__name__, function, **kind))
        for variant in variants:
            name = f"{function.__name__}-{variant.replace(' ', '_')}"
            CASES.append(Case(name, lambda machine, variant=variant: function(machine, variant), **kind))
        return function

    return add
