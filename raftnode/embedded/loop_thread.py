"""A thread with an event loop, which runs coroutines for threads that wait for their results."""

import asyncio
import contextlib
import os
import queue
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from raftnode.client.dispatch import blocking
from raftnode.daemon.loop import new_event_loop
from raftnode.embedded.thread import block_signals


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
        self._start_lock = threading.Lock()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this thread."""
        return threading.current_thread() is self._thread

    def start(self) -> bool:
        """Start the thread. Return False if it was started before."""
        with self._start_lock:
            if self.pid is not None:
                return False
            self._loop = new_event_loop()
            self._thread.start()
            self.pid, self._is_open = os.getpid(), True
            return True

    def run[T](self, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Return the result of `await call()`. An exception of a signal handler, such as Ctrl-C, cancels it."""
        # No lock is held here, because a signal handler may interrupt this method and wait for the thread's end.
        tasks: list[asyncio.Task[T]] = []
        done: queue.SimpleQueue[object] = queue.SimpleQueue()

        def begin() -> None:
            tasks.append(self._loop.create_task(call()))
            tasks[0].add_done_callback(done.put)

        try:
            is_taken = self._submit(begin) and self._is_open
            if is_taken:
                done.get()
            else:
                self._thread.join()
        except BaseException:
            self._submit(lambda: [task.cancel() for task in tasks])
            raise
        if is_taken or (tasks and tasks[0].done() and not tasks[0].cancelled()):
            return tasks[0].result()
        # It came after `finish()`.
        return blocking.run(call())

    def _submit(self, work: Callable[[], object]) -> bool:
        """Give work to the loop. Return False if it takes none. It surely runs only if `_is_open` holds afterwards."""
        if not self._is_open:
            return False
        try:
            self._loop.call_soon_threadsafe(work)
        except RuntimeError:
            return False  # The loop has just been closed.
        return True

    def close(self) -> None:
        """End the thread, and wait for that. In another process than the thread's, do nothing."""
        if self.pid != os.getpid():
            return
        self._submit(self._must_close.set)
        self._thread.join()

    def _run_loop(self) -> None:
        block_signals()
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            main = runner.get_loop().create_task(self._serve())
            while not main.done():
                # A command has raised one of these. Its node fails, and the loop must tell the callers.
                with contextlib.suppress(KeyboardInterrupt, SystemExit):
                    self._loop.run_until_complete(main)

    async def _serve(self) -> None:
        await self._must_close.wait()
        await self._finish()
        self._is_open = False
        # The calls that were submitted until now become tasks.
        await asyncio.sleep(0)
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(others)
