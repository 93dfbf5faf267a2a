"""Feature flags in a Starlette service, which answers from a local copy of the cluster's keys.

    export RAFTCTL_ENDPOINTS=10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001
    export RAFTCTL_CREDENTIALS=pki/flags   # with TLS
    pip install starlette uvicorn
    uvicorn flags:app
    curl -X PUT -d on localhost:8000/flags/new-checkout

Reading a flag never waits for the cluster. The service needs the cluster to start. If no node answers later, the
service continues with the flags that it has, and /health says so. /health still answers 200 then, because a service
with old flags is better than none: alert on "follows", but keep the service in the load balancer.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TypedDict

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route

from raftnode.client import AsyncClient, AsyncMirror, NotDone, OutcomeUnknown, Refused


class State(TypedDict):
    """What the requests share."""

    client: AsyncClient
    flags: AsyncMirror


@asynccontextmanager
async def lifespan(_: Starlette) -> AsyncIterator[State]:
    async with AsyncClient.from_environment() as client, client.mirror("flags/") as flags:
        yield {"client": client, "flags": flags}


async def show(request: Request[State]) -> Response:
    """Return a flag: on or off."""
    return PlainTextResponse(request.state["flags"].get(f"flags/{request.path_params['name']}", b"off"))


async def change(request: Request[State]) -> Response:
    """Set a flag. After a 200, this process answers with the new value; others follow within moments."""
    value = await request.body()
    if value not in (b"on", b"off"):
        return PlainTextResponse("a flag is on or off", 400)
    try:
        written = await request.state["client"].put(f"flags/{request.path_params['name']}", value)
    except Refused as error:
        return PlainTextResponse(str(error), 400)
    except NotDone as error:
        return PlainTextResponse(f"the flag was not changed: {error}", 503)
    except OutcomeUnknown as error:
        return PlainTextResponse(f"the flag may change or not, so set it again: {error}", 504)
    is_here = await request.state["flags"].wait(written.revision, timeout=5.0)
    return PlainTextResponse(value, 200 if is_here else 202)


async def health(request: Request[State]) -> Response:
    """Say whether the local copy follows the cluster."""
    failure = request.state["flags"].failure
    return JSONResponse({"follows": failure is None, "reason": str(failure or "")})


app = Starlette(
    routes=[
        Route("/flags/{name}", show),
        Route("/flags/{name}", change, methods=["PUT"]),
        Route("/health", health),
    ],
    lifespan=lifespan,
)
