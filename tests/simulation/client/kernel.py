"""An operating system in virtual time. A thread is a greenlet, and the test's own greenlet advances the clock."""

import asyncio
import itertools
import math
import os
import random
import select
import selectors
import socket
import time
from contextlib import ExitStack, contextmanager
from functools import partial
from threading import get_ident
from types import SimpleNamespace
from unittest.mock import patch

from greenlet import getcurrent, greenlet

from raftnode.client.connections.connection import Connection
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.dispatch import blocking
from raftnode.client.locks import background_renewer, lease
from raftnode.client.locks.renewer import HeldKey
from raftnode.client.watches import mirror

WAKE_S = 20e-6
"""How long a thread takes to wake. Without it, a loop that polls would never reach its deadline."""

CLOCK_READS_MAX = 200_000


class Kernel:
    def __init__(self, clock, seed):
        self.clock = clock
        self.sockets = {}
        """The open sockets, by descriptor."""
        self.threads = []
        """The threads that have not ended."""
        self.errors = []
        """The exceptions that no thread or task has handled."""
        self.on_wait = lambda: None
        """Called whenever a thread has run, so that a check sees each state that a program could see."""
        self._rng = random.Random(seed)
        self._scheduler = getcurrent()
        self._clock_reads = 0
        self._hashes = itertools.count()

    def now(self):
        self._clock_reads += 1
        assert self._clock_reads < CLOCK_READS_MAX, "a thread spins without waiting"
        return self.clock.now

    def spawn(self, target):
        def run():
            try:
                target()
            except Exception as error:
                self.errors.append(error)
            finally:
                self.threads.remove(getcurrent())

        self.threads.append(greenlet(run, self._scheduler))
        self.clock.after(0, self._resume, [self.threads[-1]])

    def wait(self, seconds, sources=()):
        """Suspend this thread until a source calls its `wake()`, or until the time is over. None is no limit."""
        waiting = [getcurrent()]
        for source in sources:
            source.wake = partial(self.clock.after, WAKE_S, self._resume, waiting)
        if seconds is not None:
            self.clock.after(seconds + WAKE_S, self._resume, waiting)
        self._scheduler.switch()

    def _resume(self, waiting):
        """Run the thread in the list, unless an earlier event has taken it out."""
        if waiting:
            self._clock_reads = 0
            waiting.pop().switch()
            self.on_wait()

    def poll(self, masks, seconds, *sources):
        """Return the descriptors that are ready, with their events. The system rounds a wait up to a millisecond."""

        def ready():
            return [(each.fileno(), events) for each, mask in watched if (events := each.events() & mask)]

        watched = [(self.sockets[descriptor], mask) for descriptor, mask in masks.items()]
        if not ready():
            self.wait(seconds and math.ceil(seconds * 1000) / 1000, [*sources, *dict(watched)])
        return ready()

    def _new_thread(self, target, **_):
        return SimpleNamespace(start=partial(self.spawn, target))

    def _hash(self, each):
        if not hasattr(each, "simulated_hash"):
            each.simulated_hash = next(self._hashes)
        return each.simulated_hash

    @contextmanager
    def installed(self, new_socket):
        with ExitStack() as stack:
            for owner, name, simulated in [
                (time, "monotonic", self.now),
                (lease, "BOOT_CLOCK", self.now),
                (time, "sleep", self.wait),
                (os, "urandom", self._rng.randbytes),
                (socket, "socket", new_socket),
                (select, "poll", partial(Poll, self)),
                (blocking, "Lock", partial(Lock, self)),
                (blocking, "get_ident", getcurrent),
                (mirror, "Thread", self._new_thread),
                (background_renewer, "Thread", self._new_thread),
                # The client iterates over sets of these objects. Their order must not depend on addresses in memory.
                *((kind, "__hash__", self._hash) for kind in (Task, LongPoll, HeldKey, Connection)),
            ]:
                stack.enter_context(replaced(owner, name, simulated))
            yield


def replaced(owner, name, simulated):
    """Patch a function for this thread only, because the test process has real threads too."""
    real, thread = getattr(owner, name), get_ident()

    def call(*arguments, **options):
        return (simulated if get_ident() == thread else real)(*arguments, **options)

    return patch.object(owner, name, call)


class Source:
    """Something for which one thread can wait."""

    def wake(self):
        """Do nothing, until `Kernel.wait()` replaces this method."""


class Poll:
    def __init__(self, kernel):
        self._kernel, self._masks = kernel, {}

    def register(self, file, mask):
        self._masks[file if isinstance(file, int) else file.fileno()] = mask

    def unregister(self, file):
        del self._masks[file.fileno()]

    def poll(self, milliseconds):
        return self._kernel.poll(self._masks, milliseconds / 1000)


class Lock(Source):
    """A lock as `ThreadEvent` uses it."""

    def __init__(self, kernel):
        self._kernel, self._is_held = kernel, False

    def acquire(self, timeout=None):
        if self._is_held:
            self._kernel.wait(timeout, [self])
        self._is_held = True

    def release(self):
        self._is_held = False
        self.wake()

    def locked(self):
        return self._is_held


class Task(asyncio.Task):
    """A task whose hash can be patched."""


class Selector(selectors.SelectSelector, Source):
    def __init__(self, kernel):
        super().__init__()
        self._kernel = kernel

    def select(self, timeout=None):
        # The loop never waits for both events, because these sockets take any amount of data.
        keys = self._fd_to_key
        masks = {fd: select.POLLIN if key.events & selectors.EVENT_READ else select.POLLOUT for fd, key in keys.items()}
        return [(keys[fd], keys[fd].events) for fd, _ in self._kernel.poll(masks, timeout, self)]


class Loop(asyncio.selector_events.BaseSelectorEventLoop):
    """asyncio's own loop and transports."""

    def __init__(self, kernel):
        super().__init__(Selector(kernel))
        self.set_task_factory(lambda loop, work, **options: Task(work, loop=loop, **options))
        self.set_exception_handler(lambda _, context: kernel.errors.append(context.get("exception", context)))

    def _write_to_self(self):
        self._selector.wake()

    _make_self_pipe = _close_self_pipe = lambda self: None
