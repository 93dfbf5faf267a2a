"""The warnings about a machine, which go to the logger LOGGER."""

import logging
from collections.abc import Callable
from typing import Final

from raftnode.embedded.errors import LOGGER

BELOW_LEVEL: Final = "the cluster keeps values as version 0.2.0 does, until its next call"


def warn(text: str) -> None:
    """Log a warning. If the program has not set up logging, it goes to standard error."""
    logging.getLogger(LOGGER).warning("%s", text)


class Losses:
    """Warns once for each field, argument or result that is not kept exactly."""

    def __init__(self, report: Callable[[str], None] = warn) -> None:
        self._report = report
        self._warned: set[str] = set()

    def is_new(self, what: str) -> bool:
        """Return whether a loss of `what` would be logged. Otherwise it is not worth looking for one."""
        return what not in self._warned

    def summaries(self) -> list[str]:
        """Return the warnings so far without their values, which may be secret. Any thread may call it."""
        return [f"{what} is not kept exactly" for what in sorted(self._warned)]

    def note(self, what: str, loss: str, advice: str = "correct the annotation or the value") -> None:
        """Log what a value loses, unless that was done."""
        if self.is_new(what):
            self._warned.add(what)
            self._report(f"{what} is not kept exactly: {loss}; {advice}")
