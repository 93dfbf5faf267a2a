"""Checks a machine of raftnode.embedded."""

from collections.abc import Iterable
from typing import Any

lazy from raftnode.testing.machine_trials import run_trials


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

    It replays each sequence of commands, saves and loads each state, looks for reads of a clock, and compares two
    processes: see DETERMINISM in raftnode-embedded(7). With a `machine_previous`, some runs begin in that version and
    upgrade. A pass is evidence, not proof.

    While it runs, it turns logging off and changes the time zone and the locale, so other threads should be idle.

    Args:
        machine: The class.
        seed: The same seed gives the same commands.
        runs: How many sequences of commands to try.
        steps: How many commands each sequence has.
        examples: Calls to mix in, such as `(Bank.open, "DE02")`, for arguments that random values do not reach.
        processes: Also compare two new processes, which import the class's module. Only they differ in their hash
            seeds. This is left out for a class that is defined in a function or in `__main__`.

    Raises:
        AssertionError: With the first command and field that differ, and the shortest sequence that was found.
        TypeError: The class cannot be replicated, or no arguments were found for a command.
    """
    run_trials(machine, seed, runs, steps, list(examples), processes=processes)
