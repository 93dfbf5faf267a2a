"""Both protocols end a waiting call if its client leaves, or if it has sent `hasleader` and the leader is gone."""

import asyncio
import json
from pathlib import Path

import pytest
from grpclib import GRPCError

from raftnode.gateway import messages as m
from raftnode.gateway.errors import no_leader
from tests.gateway.processes import running_gateway, streaming, unary
from tests.support.processes import frozen, running_cluster
from tests.support.waiting import wait_until

JOB = "am9i"
"""The name "job" in base64."""


def test_a_client_that_leaves_gives_up_its_place_at_a_lock(tmp_path: Path) -> None:
    def wait_for_keys(count: int) -> None:
        wait_until(lambda: gateway.metric("keys") == count)

    async def by_grpc() -> None:
        async with gateway.channel() as channel:
            call = asyncio.create_task(unary(channel, "v3lockpb.Lock/Lock", m.LockResponse)(m.LockRequest(b"job", 2)))
            await asyncio.to_thread(wait_for_keys, 2)
            call.cancel()
            await asyncio.to_thread(wait_for_keys, 1)

    with running_cluster(tmp_path, 1) as cluster, running_gateway(tmp_path, cluster.endpoints[0]) as gateway:
        for lease in (1, 2):
            gateway.post("/v3/lease/grant", {"ID": lease, "TTL": 3600})
        _, held = gateway.post("/v3/lock/lock", {"name": JOB, "lease": 1})
        asyncio.run(by_grpc())
        with gateway.connect() as connection:
            connection.request("POST", "/v3/lock/lock", json.dumps({"name": JOB, "lease": 2}))
            wait_for_keys(2)
        wait_for_keys(1)
        gateway.post("/v3/lock/unlock", {"key": held["key"]})
        status, error = gateway.post("/v3/election/leader", {"name": JOB})
        assert (status, error["code"], error["message"]) == (500, 2, "election: no leader")


def test_only_the_watches_that_sent_hasleader_end_in_an_outage(tmp_path: Path) -> None:
    async def by_grpc() -> None:
        async with gateway.channel() as channel:
            watch = streaming(channel, "Watch/Watch", m.WatchResponse)
            await watch([m.WatchRequest(m.WatchCreateRequest(b"job"))], metadata={"hasleader": "true"})

    with (
        running_cluster(tmp_path, 1) as cluster,
        running_gateway(tmp_path, cluster.endpoints[0]) as gateway,
        gateway.watch(JOB) as patient,
        gateway.connect() as connection,
    ):
        body = json.dumps({"create_request": {"key": JOB}})
        connection.request("POST", "/v3/watch", body, {"Grpc-Metadata-hasleader": "true"})
        with connection.getresponse() as response, frozen(cluster, "n1"):
            with pytest.raises(GRPCError) as failed:
                asyncio.run(by_grpc())
            *_, last = map(json.loads, response)
        assert failed.value.message == last["error"]["message"] == no_leader().text
        wait_until(lambda: gateway.post("/v3/kv/put", {"key": JOB})[0] == 200)
        assert json.loads(patient.readline())["result"]["events"]
