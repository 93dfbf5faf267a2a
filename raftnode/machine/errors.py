"""Failures of a program's machine. A replica handles them like those of the disk, but gives other advice."""

from raftnode.core.errors import StorageError


class MachineFailed(StorageError):
    """This node's machine cannot follow the log. The node stops, so that its state does not differ from the others'."""


class StateNotSaved(StorageError):
    """A snapshot would not give the state back. The node keeps its log, reports the reason and goes on."""

    def __init__(self, machine: str, reason: str) -> None:
        advice = "the log keeps everything and grows until the state is corrected"
        super().__init__(f"the state of {machine} cannot be saved: {reason}; {advice}")
