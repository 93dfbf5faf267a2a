"""A thread with an event loop, which runs coroutines for threads that wait for their results."""

import asyncio
import concurrent.futures
import contextlib
import os
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from raftnode.client import blocking
from raftnode.daemon.loop import new_event_loop
from raftnode.embedded.thread import block_signals

T = TypeVar("T")


class LoopThread:
    """Runs once. At its end it awaits `finish()`, after which all coroutines must end, and new ones must not suspend.

    Attributes:
        pid: The process that has started the thread; None: it has not started. A forked child has no such thread.
    """

    _loop: asyncio.AbstractEventLoop

    def __init__(self, name: str, finish: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self.pid: int | None = None
        self._finish = finish
        # Python waits for other threads before it calls the functions of `atexit`, which may close this one.
        self._thread = threading.Thread(target=self._run_loop, name=name, daemon=True)
        self._must_close = asyncio.Event()
        self._is_open = False
        self._has_ended: concurrent.futures.Future[None] = concurrent.futures.Future()
        self._lock = threading.RLock()
        """Guards `_is_open`. It is reentrant because a signal handler may make a call."""

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this thread."""
        return threading.current_thread() is self._thread

    def start(self) -> bool:
        """Start the thread. Return False if it was started before."""
        with self._lock:
            if self.pid is not None:
                return False
            self._loop = new_event_loop()
            self._thread.start()
            self.pid, self._is_open = os.getpid(), True
            return True

    def run(self, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Return the result of `await call()`. An exception of a signal handler, such as Ctrl-C, cancels it."""
        with self._lock:
            future = asyncio.run_coroutine_threadsafe(_outcome(call), self._loop) if self._is_open else None
        if future is None:
            return blocking.run(call())
        try:
            outcome = future.result()
        except BaseException:
            future.cancel()
            raise
        if isinstance(outcome, Exception):
            raise outcome
        return outcome[0]

    def close(self) -> None:
        """End the thread, and wait for that. In another process than the thread's, do nothing."""
        if self.pid != os.getpid():
            return
        with self._lock:
            if self._is_open:
                self._loop.call_soon_threadsafe(self._must_close.set)
        # Not join(): after Ctrl-C in it, Python before 3.13 takes the thread for ended.
        self._has_ended.result()

    def _run_loop(self) -> None:
        block_signals()
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                main = runner.get_loop().create_task(self._serve())
                while not main.done():
                    # A command has raised one of these. Its node fails, and the loop must tell the callers.
                    with contextlib.suppress(KeyboardInterrupt, SystemExit):
                        self._loop.run_until_complete(main)
        finally:
            self._has_ended.set_result(None)

    async def _serve(self) -> None:
        await self._must_close.wait()
        await self._finish()
        with self._lock:
            self._is_open = False
        # The calls that were submitted until now become tasks.
        await asyncio.sleep(0)
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(others)


async def _outcome(call: Callable[[], Coroutine[Any, Any, T]]) -> tuple[T] | Exception:
    """Return the result or the exception. A future would replace some exceptions, such as TimeoutError, by copies."""
    try:
        return (await call(),)
    except Exception as error:
        return error
