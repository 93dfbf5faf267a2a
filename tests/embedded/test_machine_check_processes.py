"""check_machine() compares two processes, whose hashes differ."""

import pytest

from raftnode.embedded import Machine, command
from raftnode.testing import check_machine
from tests.embedded.test_machine_check import Correct


class Unique(Machine):
    names: list[str] = []

    @command
    def store(self, names: list[str]) -> None:
        print("output does not disturb the check")
        self.names = list({*names})


def test_the_order_of_a_set_within_a_command_is_found() -> None:
    with pytest.raises(AssertionError, match=r"two processes differ.*\n.*\n    store [^\n]*$"):
        check_machine(Unique)


def test_a_correct_machine_passes() -> None:
    check_machine(Correct, runs=5)


def test_a_class_that_cannot_be_imported_is_not_passed_over() -> None:
    with pytest.raises(RuntimeError, match="processes=False"):
        check_machine(type("Hidden", (Unique,), {"__module__": __name__}))
