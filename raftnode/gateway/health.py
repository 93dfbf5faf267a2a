"""The service grpc.health.v1. It agrees with /health, and needs no credentials either."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

from raftnode.gateway.caller import Caller
from raftnode.gateway.errors import Code, EtcdError, unavailable
from raftnode.gateway.messages import HealthCheckRequest, HealthCheckResponse, ServingStatus
from raftnode.gateway.store import Store

POLL_S: Final = 1.0


async def check(store: Store, caller: Caller, request: HealthCheckRequest) -> HealthCheckResponse:
    """Return whether the gateway can serve. As in etcd, the only service is the one without a name."""
    if request.service:
        raise EtcdError(Code.NOT_FOUND, "unknown service", prefix="")
    return HealthCheckResponse(_status(store))


async def watch(
    store: Store, caller: Caller, requests: AsyncIterator[HealthCheckRequest]
) -> AsyncGenerator[HealthCheckResponse]:
    """Yield the status, and then each change of it."""
    request, sent = await anext(requests, HealthCheckRequest()), None
    while not store.watches.is_closed:
        status = ServingStatus.SERVICE_UNKNOWN if request.service else _status(store)
        if status is not sent:
            yield HealthCheckResponse(status)
            sent = status
        await asyncio.sleep(POLL_S)
    raise unavailable()


def _status(store: Store) -> ServingStatus:
    return ServingStatus.NOT_SERVING if store.problem() else ServingStatus.SERVING
