"""Checks a machine of raftnode.embedded."""

from collections.abc import Iterable
from typing import Any


def check_machine(
    machine: type[Any],
    *,
    seed: int = 0,
    runs: int = 50,
    steps: int = 20,
    examples: Iterable[tuple[Any, ...]] = (),
    processes: bool = True,
) -> None:
    """Run random commands on a subclass of `raftnode.embedded.Machine`, and look for ways in which nodes could differ.

    It finds commands that use a clock, random numbers, `id()`, `hash()`, the order of a set or state outside the
    fields, results that do not fit their annotation, and states that change when they are saved and loaded. It also
    finds what depends on the process, such as its time zone, locale or environment: see DETERMINISM in
    raftnode-embedded(7).
    With a `machine_previous`, some runs begin in that version and upgrade. A pass is evidence, not proof.

    For some runs it changes settings of the whole process, such as the time zone and the working directory, so other
    threads should be idle. It restores the settings, and empties the `functools` caches that the commands use.

    Args:
        machine: The class.
        seed: The same seed gives the same commands.
        runs: How many sequences of commands to try.
        steps: How many commands each sequence has.
        examples: Calls to mix in, such as `(Bank.open, "DE02")`, for arguments that random values do not reach.
        processes: Also compare two new processes with different hash seeds and time zones, which import the class's
            module. They find some further uses of the order of a set, such as `pop()`. This is left out for a class
            that is defined in a function or in `__main__`.

    Raises:
        AssertionError: With the fault and the shortest sequence of commands that was found for it.
        TypeError: The class cannot be replicated, or no arguments were found for a command.
    """
    from raftnode.testing.machine_trials import run_trials

    run_trials(machine, seed, runs, steps, list(examples), processes=processes)
