"""Helpers for the tests that run a scripted replica on an event loop."""

import asyncio
from collections.abc import Coroutine

from raftnode.daemon.loop import new_event_loop
from raftnode.wire.client import (
    ReadResult,
)
from raftnode.wire.hello import (
    Welcome,
    decode_hello_answer,
)
from tests.conftest import use_default_signals
from tests.replica.fakes import CLIENT_HELLO, Node, Wire

LOOPS = {"asyncio": asyncio.new_event_loop, "best": new_event_loop}


class Run:
    def __init__(self, loop: str) -> None:
        self.loop = loop

    def __call__(self, main: Coroutine[object, object, None]) -> None:
        try:
            with asyncio.Runner(loop_factory=LOOPS[self.loop]) as runner:
                runner.run(main)
        finally:
            # uvloop leaves the handlers of a closed loop in place: a later test's SIGINT would go nowhere.
            use_default_signals()


async def client(node: Node) -> Wire:
    """Return a client's connection that was welcomed."""
    wire = await Wire.open(node.address, CLIENT_HELLO)
    body = await wire.body()
    assert body is not None
    assert isinstance(decode_hello_answer(body), Welcome)
    return wire


def echo(node: Node) -> None:
    """Let each turn answer every request with its own id."""

    def answer_all() -> None:
        for handle, request in node.replica.requests:
            node.runtime.answer(handle, ReadResult(request.id, 0, b"x"))
        node.replica.requests.clear()

    node.replica.on_turn = answer_all
