"""A cluster, a route to it, and a program with clients of one kind. The same test serves both kinds:

with World("asyncio", route="haproxy") as world:
    client = world.client()
    world.call(client.put, "k", "v")
    world.faults.strike("kill", 1)
    read = world.start(client.get, "k")
    assert world.wait(read).value == b"v"
"""

import asyncio
import gc
import inspect
from concurrent.futures import Future
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

from raftnode.client import AsyncClient, Client
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.dispatch.blocking import run
from tests.simulation.client.faults import Faults
from tests.simulation.client.inbound import Handshake
from tests.simulation.client.kernel import Kernel, Loop, replaced
from tests.simulation.client.routes import PeerLinks, Route
from tests.simulation.client.tcp import Net, Socket
from tests.support.replicas import SETTINGS, Cluster

KINDS = ("blocking", "asyncio")

HEARTBEAT_S = 0.25
"""With the default, most of a run's time would go into heartbeats."""

CLOSE_S = 3.0
"""How long a thread may take to notice that its client was closed."""


class World:
    """The nodes campaign in the `order` of their ids, so by default n1 leads, and n2 succeeds it."""

    def __init__(self, kind, *, route="direct", own="drop", round_trip_s=0.001, tls=True, order=(1, 2, 3), seed=0):
        settings = replace(SETTINGS, heartbeat_interval=HEARTBEAT_S)
        self.cluster = cluster = Cluster(len(order), seed=seed, campaign_order=order, settings=settings)
        cluster.check_node = lambda _: None  # The nodes have their own simulation.
        cluster.redial_seconds = HEARTBEAT_S
        self.kind, self.clock = kind, cluster.clock
        self.run_for, self.run_until = cluster.run_for, cluster.run_until
        self.route = Route(cluster, route, own, round_trip_s)
        cluster.network = PeerLinks(cluster, self.route.distant_node)
        self.kernel = Kernel(self.clock, seed)
        self.net = Net(self.kernel, cluster, self.route, self.log)
        self.faults = Faults(cluster, self.net)
        self._events = []
        self._tls = tls
        self._loop = None
        self._patches, self._entered = ExitStack(), ExitStack()

    def log(self, *words):
        self._events.append((self.clock.now, words))

    def trace(self):
        return "\n".join(f"{at:9.3f} {' '.join(map(str, words))[:200]}" for at, words in self._events)

    def __enter__(self):
        self.cluster.leader()
        self.run_for(1.0)
        self._patches.enter_context(self.kernel.installed(partial(Socket, self.net)))
        if self._tls:
            self._patches.enter_context(replaced(ClusterGuard, "stream", lambda _, address: Handshake(address)))
        if self.kind == "asyncio":
            self._loop = Loop(self.kernel)
            self.kernel.spawn(self._loop.run_forever)
        self._patches.callback(self._end_program)
        return self

    def __exit__(self, failure, *_):
        """Close all that the program has entered, and check the last point of the contract."""
        with self._patches:
            self._entered.close()
            until = self.clock.now + CLOSE_S
            self.run_until(lambda: not self._leftovers() or self.clock.now > until)
            # asyncio reports a task's unhandled exception when it frees the task.
            gc.collect(1)
            if failure is None:
                assert not self.kernel.errors, f"close: unhandled exceptions: {self.kernel.errors}"
                assert not self._leftovers(), f"close: these remain: {self._leftovers()}"

    def _leftovers(self):
        running = self.kernel.threads if self._loop is None else asyncio.all_tasks(self._loop)
        return [*self.kernel.sockets, *running]

    def _end_program(self):
        if self._loop is not None:
            for task in asyncio.all_tasks(self._loop):
                task.cancel()
            self.call(self._loop.shutdown_asyncgens)
            self._loop.call_soon_threadsafe(self._loop.stop)
            self.run_until(lambda: not self._loop.is_running())
            self._loop.close()
        for thread in self.kernel.threads.copy():
            thread.throw()

    # The program.

    def start(self, function, *arguments, **options):
        """Call a function in a new thread or task, and return a future. Only `wait()` can wait for that."""
        future = Future()

        async def call():
            try:
                result = function(*arguments, **options)
                future.set_result(await result if inspect.iscoroutine(result) else result)
            except Exception as error:
                future.set_exception(error)

        if self._loop is None:
            self.kernel.spawn(lambda: run(call()))
        else:
            self._loop.call_soon_threadsafe(self._loop.create_task, call())
        return future

    def wait(self, future):
        self.run_until(future.done, 120, "the end of a call")
        return future.result()

    def call(self, function, *arguments, **options):
        return self.wait(self.start(function, *arguments, **options))

    def enter(self, function, *arguments, **options):
        """Enter the context manager that a function returns, until the world ends."""
        manager = self.call(function, *arguments, **options)
        enter, leave = ("__enter__", "__exit__") if self._loop is None else ("__aenter__", "__aexit__")
        entered = self.call(getattr(manager, enter))
        self._entered.callback(self.call, getattr(manager, leave), None, None, None)
        return entered

    def client(self, endpoints=None, **options):
        return self.enter(Client if self._loop is None else AsyncClient, endpoints or self.route.endpoints, **options)
