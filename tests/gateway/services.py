"""Services on scripted nodes with a real key-value machine, and short forms of etcd's requests."""

import asyncio
import functools
import inspect
import re
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, aclosing
from types import SimpleNamespace
from typing import Any

import pytest

from raftnode.client import AsyncClient
from raftnode.gateway import messages as etcd
from raftnode.gateway import service as service_module
from raftnode.gateway.caller import ANONYMOUS, Caller
from raftnode.gateway.calls import CALLS, Calls
from raftnode.gateway.errors import Code, EtcdError
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.identity import CLIENT, Identity
from raftnode.wire.leases import LEASE_LEVEL
from tests.support.fake_node import FakeCluster

WAIT_S = 30
CALLS_BY_METHOD = {
    re.sub(r"\B([A-Z])", r"_\1", call.name.replace("Health/", "/Health").partition("/")[2]).lower(): call
    for call in CALLS
}


class Service(service_module.Service):
    """A service with a method for each call, named as in gRPC, such as `lease_grant(caller, request)`."""

    def __getattr__(self, name: str) -> Callable[..., Any]:
        call = CALLS_BY_METHOD[name]

        def method(caller: Caller, request: Any, needs_leader: bool = False) -> Any:
            serve = Calls(self).stream if call.is_stream else Calls(self).answer
            connection = SimpleNamespace(caller=lambda *_: caller, note_lease=lambda ttl_s: None)
            return serve(call, connection, "", caller.traffic, request, needs_leader)

        return method


async def _stop(task: asyncio.Task[None]) -> None:
    """Cancel a service. If it has failed, raise its error."""
    task.cancel()
    await asyncio.wait([task])
    if not task.cancelled():
        task.result()


class Gateways:
    """A cluster, and the services that a test starts on it."""

    def __init__(self, cluster: FakeCluster, stack: AsyncExitStack) -> None:
        self.cluster = cluster
        self.stack = stack
        self.events: list[str] = []

    async def start(self, node: int = 1, *, copied: bool = True) -> Service:
        address = self.cluster.nodes[node].address
        service = Service(
            lambda: AsyncClient(address), address, f"http://g{node}", lambda _, event, **__: self.events.append(event)
        )
        await service.open()
        if copied:
            await service.store.sync()
        self.stack.push_async_callback(_stop, asyncio.create_task(service.run()))
        # A task that is cancelled before its first step would not close the store.
        await asyncio.sleep(0)
        return service

    def write(self, command: kv.KvCommand) -> int:
        """Write as a client of the nodes would, and return the entry's index."""
        with self.cluster.machine.lock:
            index = self.cluster.append(kv.encode(command), "")
            self.cluster.machine.apply(index, kv.encode(command))
        return index

    def before_next_write(self, command: kv.KvCommand) -> None:
        """Let another client's write overtake the next write of a gateway."""
        waiting = [command]

        def interfere(_: int, request: Any) -> None:
            if isinstance(request, wire.Write) and waiting:
                self.write(waiting.pop())

        self.cluster.interfere = interfere

    async def watch(
        self, service: Service, caller: Caller = ANONYMOUS, needs_leader: bool = False, **fields: Any
    ) -> Watching:
        """Open a stream with one watch, and read the reply to its creation."""
        watching = Watching(service, caller, needs_leader)
        await self.stack.enter_async_context(aclosing(watching.responses))
        watching.created = await watching.create(**fields)
        return watching


class Watching:
    """A stream of watches."""

    created: etcd.WatchResponse

    def __init__(self, service: Service, caller: Caller, needs_leader: bool = False) -> None:
        self.requests: asyncio.Queue[etcd.WatchRequest] = asyncio.Queue()
        self.responses = service.watch(caller, self._requests(), needs_leader)

    async def _requests(self) -> AsyncIterator[etcd.WatchRequest]:
        while True:
            yield await self.requests.get()

    async def ask(self, **fields: Any) -> etcd.WatchResponse:
        self.requests.put_nowait(etcd.WatchRequest(**fields))
        return await self.next()

    async def create(self, **fields: Any) -> etcd.WatchResponse:
        return await self.ask(create_request=etcd.WatchCreateRequest(**fields))

    async def next(self) -> etcd.WatchResponse:
        async with asyncio.timeout(WAIT_S):
            return await anext(self.responses)

    async def events(self, count: int) -> list[etcd.Event]:
        found: list[etcd.Event] = []
        while len(found) < count:
            response = await self.next()
            assert not response.canceled
            found += response.events
        return found


def with_gateways(test: Callable[..., Any]) -> Callable[..., None]:
    """Run an async test, whose first argument is a `Gateways` of three nodes."""

    async def run(**arguments: Any) -> None:
        with FakeCluster(level=LEASE_LEVEL) as cluster:
            async with AsyncExitStack() as stack:
                await test(Gateways(cluster, stack), **arguments)

    @functools.wraps(test)
    def wrapper(**arguments: Any) -> None:
        asyncio.run(run(**arguments))

    wrapper.__signature__ = inspect.Signature(list(inspect.signature(test).parameters.values())[1:])
    return wrapper


def caller_with(identity: Identity) -> Caller:
    return Caller(identity.name, identity.rights, identity)


def limited_to(name: str, role: str, prefixes: tuple[bytes, ...]) -> Caller:
    return caller_with(Identity("demo", CLIENT, name, (role,), prefixes))


async def is_allowed(gateways: Gateways, service: Service, caller: Caller, name: str, request: Any) -> bool:
    if name == "watch":
        return "permission denied" not in (await gateways.watch(service, caller, **request)).created.cancel_reason
    try:
        if CALLS_BY_METHOD[name].is_stream:
            async with aclosing(getattr(service, name)(caller, only(request))) as responses:
                await anext(responses)
        else:
            await getattr(service, name)(caller, request)
    except EtcdError as error:
        if error.text == "election: not leader":
            return True
        if error.code is not Code.PERMISSION_DENIED:
            raise
        return False
    return True


async def error_of(call: Any) -> str:
    """Return the text with which a call fails, without etcd's prefix."""
    with pytest.raises(EtcdError) as failed:
        await call
    return failed.value.text.removeprefix("etcdserver: ")


async def only(request: etcd.Message) -> AsyncIterator[etcd.Message]:
    """Yield one request, and keep the stream open."""
    yield request
    await asyncio.Event().wait()


def under(prefix: bytes) -> dict[str, bytes]:
    return {"key": prefix, "range_end": kv.prefix_end(prefix)}


EVERYTHING = {"key": b"\0", "range_end": b"\0"}


async def put(service: Service, key: bytes, value: bytes = b"", **fields: Any) -> int:
    """Write a key, and return the revision."""
    return (await service.put(ANONYMOUS, etcd.PutRequest(key, value, **fields))).header.revision


async def read(service: Service, **fields: Any) -> list[etcd.KeyValue]:
    return (await service.range(ANONYMOUS, etcd.RangeRequest(**(fields or EVERYTHING)))).kvs


async def keys(service: Service, **fields: Any) -> list[bytes]:
    return [item.key for item in await read(service, **fields)]


async def grant(service: Service, lease: int = 0, caller: Caller = ANONYMOUS) -> int:
    return (await service.lease_grant(caller, etcd.LeaseGrantRequest(60, lease))).ID


def renewals(
    service: Service, *leases: int, caller: Caller = ANONYMOUS, stays_open: bool = False, needs_leader: bool = False
) -> Any:
    """Return the responses of a stream that renews these leases."""

    async def requests() -> AsyncIterator[etcd.LeaseKeepAliveRequest]:
        for lease in leases:
            yield etcd.LeaseKeepAliveRequest(lease)
        if stays_open:
            await asyncio.Event().wait()

    return service.lease_keep_alive(caller, requests(), needs_leader)


async def keep_alive(service: Service, caller: Caller, request: etcd.LeaseKeepAliveRequest) -> int:
    """Renew a lease, and return the TTL."""
    (response,) = [response async for response in renewals(service, request.ID, caller=caller)]
    return response.TTL


_FIELDS = {
    etcd.RangeRequest: "request_range",
    etcd.PutRequest: "request_put",
    etcd.DeleteRangeRequest: "request_delete_range",
    etcd.TxnRequest: "request_txn",
}


def txn(when: Any = (), then: Any = (), otherwise: Any = ()) -> etcd.TxnRequest:
    branches = ([etcd.RequestOp(**{_FIELDS[type(each)]: each}) for each in branch] for branch in (then, otherwise))
    return etcd.TxnRequest(list(when), *branches)
