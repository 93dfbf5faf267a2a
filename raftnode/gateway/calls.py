"""The table of calls, and the way from a request of either protocol to its handler."""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import aclosing, contextmanager
from typing import Any, Final, NamedTuple

from raftnode.gateway import cluster, keyspace, leases
from raftnode.gateway import messages as m
from raftnode.gateway.caller import Caller
from raftnode.gateway.connection import Connection
from raftnode.gateway.errors import Code, EtcdError, too_many_requests
from raftnode.gateway.limits import CALLS_MAX
from raftnode.gateway.service import Service
from raftnode.gateway.store import Store


class Call(NamedTuple):
    """A call: its gRPC name, its paths for JSON, its request, and its handler, which checks the caller's rights."""

    name: str
    paths: str
    request: type[m.Message]
    handler: Callable[[Store, Caller, Any], Any]
    is_stream: bool = False
    waits: bool = False
    """Whether a unary call waits for other clients, without a time limit. It must end when its own client leaves."""

    @property
    def grpc_path(self) -> str:
        """Its path in gRPC. A name without a package is in etcd's main one."""
        return f"/{self.name}" if "." in self.name else f"/etcdserverpb.{self.name}"


async def _authenticate(store: Store, caller: Caller, request: m.AuthenticateRequest) -> m.AuthenticateResponse:
    """Return the password, which `Connection.log_in()` has checked. So the token works at every gateway."""
    return m.AuthenticateResponse(m.ResponseHeader(), request.password)


CALLS: Final = (
    Call("KV/Range", "kv/range", m.RangeRequest, keyspace.read),
    Call("KV/Put", "kv/put", m.PutRequest, keyspace.put),
    Call("KV/DeleteRange", "kv/deleterange", m.DeleteRangeRequest, keyspace.delete_range),
    Call("KV/Txn", "kv/txn", m.TxnRequest, keyspace.txn),
    Call("KV/Compact", "kv/compaction", m.CompactionRequest, keyspace.compact),
    Call("Watch/Watch", "watch", m.WatchRequest, keyspace.watch, is_stream=True),
    Call("Lease/LeaseGrant", "lease/grant", m.LeaseGrantRequest, leases.grant),
    Call("Lease/LeaseRevoke", "lease/revoke kv/lease/revoke", m.LeaseRevokeRequest, leases.revoke),
    Call("Lease/LeaseKeepAlive", "lease/keepalive", m.LeaseKeepAliveRequest, leases.keep_alive, is_stream=True),
    Call("Lease/LeaseTimeToLive", "lease/timetolive kv/lease/timetolive", m.LeaseTimeToLiveRequest, leases.time_left),
    Call("Lease/LeaseLeases", "lease/leases kv/lease/leases", m.LeaseLeasesRequest, leases.list_all),
    Call("Cluster/MemberList", "cluster/member/list", m.MemberListRequest, cluster.member_list),
    Call("Maintenance/Status", "maintenance/status", m.StatusRequest, cluster.status),
    Call("Maintenance/Alarm", "maintenance/alarm", m.AlarmRequest, cluster.alarm),
    Call("Maintenance/Defragment", "maintenance/defragment", m.DefragmentRequest, cluster.defragment),
    Call("Auth/Authenticate", "auth/authenticate", m.AuthenticateRequest, _authenticate),
)


class Calls:
    """Passes calls to their handlers, and counts them."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.ended: Counter[tuple[str, str]] = Counter()
        """How many calls have ended, by method and status."""
        self.in_progress = 0
        self._unary = 0
        self._drained: asyncio.Event | None = None

    async def answer(
        self, call: Call, connection: Connection, token: str, request: m.Message, needs_leader: bool
    ) -> m.Message:
        """Return the response of a unary call. `needs_leader` is etcd's metadata `hasleader`. Raises EtcdError."""
        with self.service.serving(needs_leader) as store:
            if isinstance(request, m.AuthenticateRequest):
                caller = connection.log_in(request.name, request.password)
            else:
                caller = connection.caller(token)
            response: m.Message = await call.handler(store, caller, request)
            return response

    async def stream(
        self, call: Call, connection: Connection, token: str, requests: AsyncIterator[m.Message], needs_leader: bool
    ) -> AsyncGenerator[m.Message, None]:
        """Yield the responses of a streaming call. Raises EtcdError."""
        with self.service.serving(needs_leader) as store:
            async with aclosing(call.handler(store, connection.caller(token), requests)) as responses:
                async for response in responses:
                    yield response

    async def drain(self) -> None:
        """Refuse new calls, and wait until the unary calls in progress have ended."""
        self._drained = asyncio.Event()
        if self._unary:
            await self._drained.wait()

    @contextmanager
    def counted(self, call: Call) -> Iterator[None]:
        """Count a call from its arrival until it is answered. Raises EtcdError if the gateway has no room for it."""
        status = "CANCELLED"
        self.in_progress += 1
        self._unary += not call.is_stream
        try:
            if self._drained is not None:
                raise EtcdError(Code.UNAVAILABLE, "server stopped")
            if self.in_progress > CALLS_MAX:
                raise too_many_requests()
            yield
            status = "OK"
        except EtcdError as error:
            status = error.code.name
            raise
        finally:
            self.ended[call.name.partition("/")[2], status] += 1
            self.in_progress -= 1
            self._unary -= not call.is_stream
            if self._drained is not None and not self._unary:
                self._drained.set()
