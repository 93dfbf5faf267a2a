"""Keeps streams alive while no node answers, and says how to resume a stream that has ended."""

from collections.abc import Callable
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.output.output import note
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, NoLeaderError, NotAllowedError, UnknownOutcomeError, Unreachable
from raftnode.client.dispatch.blocking import pause
from raftnode.client.errors import WrongCluster

LONG_POLL_S: Final = 2.0
"""How long a node may wait for something new. A short time also reveals a silent node early."""

RETRY_S: Final = 0.5
OUTAGE_ERRORS: Final = (Unreachable, NoLeaderError, UnknownOutcomeError)
"""The errors of a request while no node can answer it."""


class Reconnector:
    """Asks for the next part of a stream, and waits as long as necessary if the cluster stops answering.

    `prepare` is called before each further try.
    """

    def __init__(self, ctx: CommandContext, cluster: Cluster, prepare: Callable[[], None] = lambda: None) -> None:
        self._prepare = prepare
        self._ctx = ctx
        self._cluster = cluster

    def ask[T](self, call: Callable[[], T], **position: int) -> T:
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
                    error.next_step = self._advice(error, position)
                    raise
                if not away:
                    note(self._ctx.render(advise(f"{error.what}; still trying. Check which nodes are up", "status")))
                away = True
                self._cluster.pause(RETRY_S)
            else:
                if away:
                    note("the cluster answers again: resuming")
                return answer

    def _advice(self, error: CommandError, position: dict[str, int]) -> str:
        """Return how to go on. A position belongs to one cluster, so the command also has the cluster's id."""
        command, cause = self._ctx.command_line, error.__cause__
        if not isinstance(cause, WrongCluster):
            first = error.next_step + "; then " if isinstance(error, NotAllowedError) else ""
            return first + "resume from there: " + command(**position, cluster_id=self._cluster.cluster_id)
        restored = {status.cluster_id for status in cause.statuses if status.restored_index > max(position.values())}
        if len(cause.found) == len(restored) == 1:
            resume = "that cluster was restored above this position, so it reports a gap; resume from there: "
            return resume + command(**position, cluster_id=restored.pop())
        anew = "; a position means nothing in another cluster: to follow that one, read its data, and begin anew"
        return error.next_step + anew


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
