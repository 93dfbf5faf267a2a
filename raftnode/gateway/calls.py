"""The table of calls, and the way from a request of either protocol to its handler."""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import aclosing, contextmanager
from typing import Any, Final, NamedTuple

from raftnode.gateway import cluster, elections, health, keyspace, leases
from raftnode.gateway import messages as m
from raftnode.gateway.caller import Caller
from raftnode.gateway.connection import Connection
from raftnode.gateway.errors import Code, EtcdError, no_leader, too_many_requests, unavailable
from raftnode.gateway.limits import CALLS_MAX, CALLS_RESERVED
from raftnode.gateway.service import Service
from raftnode.gateway.store import Store
from raftnode.wire.identity import Right
from raftnode.wire.limits import Limit
from raftnode.wire.traffic import Traffic

_ANYONE: Final = Caller("", Right(0))


class Call(NamedTuple):
    """A call: its gRPC name, its paths for JSON, its request, and its handler, which checks the caller's rights."""

    name: str
    paths: str
    request: type[m.Message]
    handler: Callable[[Store, Caller, Any], Any]
    is_stream: bool = False
    waits: bool = False
    """Whether a unary call waits for other clients, without a time limit. It must end when its own client leaves."""
    is_public: bool = False
    """Whether it needs no credentials."""
    only_reads: bool = False
    """Whether it only reads the mirror. It fails while that is copied, because clients repeat it at another gateway."""

    @property
    def grpc_path(self) -> str:
        """Its path in gRPC. A name without a package is in etcd's main one."""
        return f"/{self.name}" if "." in self.name else f"/etcdserverpb.{self.name}"


async def _authenticate(store: Store, caller: Caller, request: m.AuthenticateRequest) -> m.AuthenticateResponse:
    """Return the password, which `Connection.log_in()` has checked. So the token works at every gateway."""
    return m.AuthenticateResponse(store.header(), request.password)


_PRELIMINARY: Final = (_authenticate, health.check)
"""The handlers that use no keys, and that a client calls before its own work."""

CALLS: Final = (
    Call("KV/Range", "kv/range", m.RangeRequest, keyspace.read, only_reads=True),
    Call("KV/Put", "kv/put", m.PutRequest, keyspace.put),
    Call("KV/DeleteRange", "kv/deleterange", m.DeleteRangeRequest, keyspace.delete_range),
    Call("KV/Txn", "kv/txn", m.TxnRequest, keyspace.txn),
    Call("KV/Compact", "kv/compaction", m.CompactionRequest, keyspace.compact),
    Call("Watch/Watch", "watch", m.WatchRequest, keyspace.watch, is_stream=True, only_reads=True),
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
    Call("v3lockpb.Lock/Lock", "lock/lock", m.LockRequest, elections.lock, waits=True),
    Call("v3lockpb.Lock/Unlock", "lock/unlock", m.UnlockRequest, elections.unlock),
    Call("v3electionpb.Election/Campaign", "election/campaign", m.CampaignRequest, elections.campaign, waits=True),
    Call("v3electionpb.Election/Proclaim", "election/proclaim", m.ProclaimRequest, elections.proclaim),
    Call("v3electionpb.Election/Resign", "election/resign", m.ResignRequest, elections.resign),
    Call("v3electionpb.Election/Leader", "election/leader", m.LeaderRequest, elections.leader),
    Call("v3electionpb.Election/Observe", "election/observe", m.LeaderRequest, elections.observe, is_stream=True),
    Call("grpc.health.v1.Health/Check", "", m.HealthCheckRequest, health.check, is_public=True),
    Call("grpc.health.v1.Health/Watch", "", m.HealthCheckRequest, health.watch, is_stream=True, is_public=True),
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
        self, call: Call, connection: Connection, token: str, traffic: Traffic, request: m.Message, needs_leader: bool
    ) -> m.Message:
        """Return the response of a unary call. `needs_leader` is etcd's metadata `hasleader`. Raises EtcdError."""
        with self.service.serving(needs_leader, call.only_reads) as store:
            if isinstance(request, m.AuthenticateRequest):
                caller = connection.log_in(request.name, request.password)
            else:
                caller = _ANYONE if call.is_public else connection.caller(token, traffic)
            if caller.is_gateway:
                await self._check_again(connection, token)
            response: m.Message = await call.handler(store, caller, request)
            if type(response) is m.LeaseGrantResponse:
                connection.note_lease(response.TTL)
            return response

    async def stream(
        self,
        call: Call,
        connection: Connection,
        token: str,
        traffic: Traffic,
        requests: AsyncIterator[m.Message],
        needs_leader: bool,
    ) -> AsyncGenerator[m.Message]:
        """Yield the responses of a streaming call. Raises EtcdError."""
        try:
            with self.service.serving(needs_leader, call.only_reads) as store:
                caller = _ANYONE if call.is_public else connection.caller(token, traffic)
                if caller.is_gateway:
                    await self._check_again(connection, token)
                responses = call.handler(store, caller, requests)
                async with aclosing(responses):
                    next_of = self.service.outage.interrupting if needs_leader else lambda each: anext(each, None)
                    while (response := await next_of(responses)) is not None:
                        if type(response) is m.LeaseKeepAliveResponse:
                            connection.note_lease(response.TTL)
                        yield response
        except EtcdError as error:
            if error.text == no_leader().text and not (needs_leader and self.service.outage.has_begun):
                raise unavailable() from error
            raise

    async def _check_again(self, connection: Connection, token: str) -> None:
        """Raise EtcdError if the node of a caller with a gateway's certificate has just been removed."""
        await self.service.check_members()
        connection.caller(token)

    async def drain(self) -> None:
        """Refuse new calls, and wait for the calls in progress, except streams and the waiters of locks."""
        self._drained = asyncio.Event()
        if self._unary:
            await self._drained.wait()

    @contextmanager
    def counted(self, call: Call, connection: Connection) -> Iterator[None]:
        """Count a call from its arrival until it is answered. Raises EtcdError if the gateway has no room for it."""
        status = "CANCELLED"
        self.in_progress += 1
        is_brief = not (call.is_stream or call.waits)
        self._unary += is_brief
        connection.lasting_calls += not is_brief
        try:
            if self._drained is not None:
                raise EtcdError(Code.UNAVAILABLE, "server stopped")
            self._require_room(call, connection)
            if call.handler not in _PRELIMINARY:
                connection.uses += 1
            yield
            status = "OK"
        except EtcdError as error:
            status = error.code.name
            raise
        finally:
            self.ended[call.name.partition("/")[2], status] += 1
            self.in_progress -= 1
            self._unary -= is_brief
            connection.lasting_calls -= not is_brief
            if self._drained is not None and not self._unary:
                self._drained.set()

    def _require_room(self, call: Call, connection: Connection) -> None:
        if not call.is_public and not connection.take_slot():
            raise unavailable()
        if self.in_progress > CALLS_MAX + (CALLS_RESERVED if call.handler in _PRELIMINARY else 0):
            connection.count_refusal(Limit.CALLS)
            raise unavailable() if call.is_stream else too_many_requests()
