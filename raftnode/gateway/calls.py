"""The table of calls, and the way from a request of either protocol to the service."""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, contextmanager
from typing import Final, NamedTuple

from raftnode.gateway import messages as m
from raftnode.gateway.connection import Connection
from raftnode.gateway.errors import Code, EtcdError
from raftnode.gateway.limits import CALLS_MAX, too_many
from raftnode.gateway.service import Service


class Call(NamedTuple):
    """A call: its gRPC name, its paths for JSON, the method of `Service`, and its request."""

    name: str
    paths: str
    method: str
    request: type[m.Message]
    is_stream: bool = False


CALLS: Final = (
    Call("KV/Range", "kv/range", "range", m.RangeRequest),
    Call("KV/Put", "kv/put", "put", m.PutRequest),
    Call("KV/DeleteRange", "kv/deleterange", "delete_range", m.DeleteRangeRequest),
    Call("KV/Txn", "kv/txn", "txn", m.TxnRequest),
    Call("KV/Compact", "kv/compaction", "compact", m.CompactionRequest),
    Call("Watch/Watch", "watch", "watch", m.WatchRequest, is_stream=True),
    Call("Lease/LeaseGrant", "lease/grant", "lease_grant", m.LeaseGrantRequest),
    Call("Lease/LeaseRevoke", "lease/revoke kv/lease/revoke", "lease_revoke", m.LeaseRevokeRequest),
    Call("Lease/LeaseKeepAlive", "lease/keepalive", "lease_keep_alive", m.LeaseKeepAliveRequest, is_stream=True),
    Call(
        "Lease/LeaseTimeToLive", "lease/timetolive kv/lease/timetolive", "lease_time_to_live", m.LeaseTimeToLiveRequest
    ),
    Call("Lease/LeaseLeases", "lease/leases kv/lease/leases", "lease_leases", m.LeaseLeasesRequest),
    Call("Cluster/MemberList", "cluster/member/list", "member_list", m.MemberListRequest),
    Call("Maintenance/Status", "maintenance/status", "status", m.StatusRequest),
    Call("Maintenance/Alarm", "maintenance/alarm", "alarm", m.AlarmRequest),
    Call("Maintenance/Defragment", "maintenance/defragment", "defragment", m.DefragmentRequest),
    Call("Auth/Authenticate", "auth/authenticate", "authenticate", m.AuthenticateRequest),
)


class Calls:
    """Passes calls to the service, and counts them."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.ended: Counter[tuple[str, str]] = Counter()
        """How many calls have ended, by method and status."""
        self.in_progress = 0
        self._unary = 0
        self._drained: asyncio.Event | None = None

    async def answer(self, call: Call, connection: Connection, token: str, request: m.Message) -> m.Message:
        """Return the response of a unary call. Raises EtcdError."""
        with self._counted(call):
            if isinstance(request, m.AuthenticateRequest):
                return _authenticate(connection, request)
            response: m.Message = await getattr(self.service, call.method)(connection.caller(token), request)
            return response

    async def stream(
        self, call: Call, connection: Connection, token: str, requests: AsyncIterator[m.Message]
    ) -> AsyncGenerator[m.Message, None]:
        """Yield the responses of a streaming call. Raises EtcdError."""
        with self._counted(call):
            async with aclosing(getattr(self.service, call.method)(connection.caller(token), requests)) as responses:
                async for response in responses:
                    yield response

    async def drain(self) -> None:
        """Refuse new calls, and wait until the unary calls in progress have ended."""
        self._drained = asyncio.Event()
        if self._unary:
            await self._drained.wait()

    @contextmanager
    def _counted(self, call: Call) -> Iterator[None]:
        status = "CANCELLED"
        self.in_progress += 1
        self._unary += not call.is_stream
        try:
            if self._drained is not None:
                raise EtcdError(Code.UNAVAILABLE, "server stopped")
            if self.in_progress > CALLS_MAX:
                raise too_many()
            yield
            status = "OK"
        except EtcdError as error:
            status = error.code.name
            raise
        finally:
            self.ended[call.method, status] += 1
            self.in_progress -= 1
            self._unary -= not call.is_stream
            if self._drained is not None and not self._unary:
                self._drained.set()


def _authenticate(connection: Connection, request: m.AuthenticateRequest) -> m.AuthenticateResponse:
    """Check a raftctl token, given as the password. It is also etcd's token, so it works at every gateway."""
    if not connection.has_tls:
        raise EtcdError(Code.FAILED_PRECONDITION, "authentication is not enabled")
    failed = EtcdError(Code.INVALID_ARGUMENT, "authentication failed, invalid user ID or password")
    if not (request.password and request.password.isascii()):
        raise failed
    try:
        caller = connection.caller(request.password)
    except EtcdError:
        raise failed from None
    if caller.name != request.name:
        raise failed
    return m.AuthenticateResponse(m.ResponseHeader(), request.password)
