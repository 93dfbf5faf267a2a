"""Keeps streams alive while no node answers, and says how to resume a stream that has ended."""

from collections.abc import Callable
from typing import Final, TypeVar

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.output.output import note
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, NoLeaderError, NotAllowedError, UnknownOutcomeError, Unreachable
from raftnode.client.dispatch.blocking import pause

LONG_POLL_S: Final = 2.0
"""How long a node may wait for something new. A short time also reveals a silent node early."""

RETRY_S: Final = 0.5
OUTAGE_ERRORS: Final = (Unreachable, NoLeaderError, UnknownOutcomeError)
"""The errors of a request while no node can answer it."""

T = TypeVar("T")


class Reconnector:
    """Asks for the next part of a stream, and waits as long as necessary if the cluster stops answering.

    `prepare` is called before each further try.
    """

    def __init__(self, ctx: CommandContext, cluster: Cluster, prepare: Callable[[], None] = lambda: None) -> None:
        self._prepare = prepare
        self._ctx = ctx
        self._cluster = cluster

    def ask(self, call: Callable[[], T], **position: int) -> T:
        """Return the result of `call`. `position` has the options that continue the command from here.

        Raises CommandError, which advises that command.
        """
        away = False
        while True:
            try:
                if away:
                    self._prepare()
                answer = call()
            except CommandError as error:
                if not isinstance(error, OUTAGE_ERRORS):
                    first = error.next_step + "; then " if isinstance(error, NotAllowedError) else ""
                    error.next_step = first + "resume from there: " + self._ctx.command_line(**position)
                    raise
                if not away:
                    note(self._ctx.render(advise(f"{error.what}; still trying. Check which nodes are up", "status")))
                away = True
                self._cluster.pause(RETRY_S)
            else:
                if away:
                    note("the cluster answers again: resuming")
                return answer


def repeat(ctx: CommandContext, every: float, once: Callable[[], None], times: int = 0) -> None:
    """Call `once` every `every` seconds, `times` times; 0: without end. Says it once if no node answers."""
    silence, done = "", 0
    while True:
        try:
            once()
            silence, done = "", done + 1
        except Unreachable as error:
            if error.why != silence:
                note(f"{error.what}; still trying. {error.why}")
            silence = error.why
        if done == times > 0:
            return
        pause(every, ctx.output.pipe)
