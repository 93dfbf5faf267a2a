"""After a restore, running gateways serve the backup, and nothing that was written after it."""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import islice, product
from pathlib import Path

import pytest

from raftctl.recovery.dated_id import dated_id
from raftnode.gateway import messages as etcd
from tests.gateway.faults import NODES, deployed, freeze_gateway
from tests.gateway.links import LINKS, UNAVAILABLE, Failed, Json, JsonLink, Link, text
from tests.gateway.processes import WAIT_S
from tests.gateway.services import EVERYTHING, txn
from tests.support.processes import ProcessCluster
from tests.support.scale import DEEP

SAVED_LEASE, LOST_LEASE = 1, 2
SAVED = [
    etcd.LeaseGrantRequest(600, SAVED_LEASE),
    etcd.PutRequest(b"leased", b"saved", SAVED_LEASE),
    etcd.PutRequest(b"changed", b"saved"),
]
LOST = [
    etcd.LeaseRevokeRequest(SAVED_LEASE),
    etcd.LeaseGrantRequest(600, LOST_LEASE),
    etcd.PutRequest(b"changed", b"lost"),
    etcd.PutRequest(b"added", b"lost", LOST_LEASE),
]
QUESTIONS = [
    etcd.RangeRequest(**EVERYTHING),
    etcd.RangeRequest(**EVERYTHING, serializable=True),
    txn([etcd.Compare(key=b"changed", target=etcd.CompareTarget.VALUE, value=b"lost")]),
    etcd.LeaseLeasesRequest(),
    etcd.LeaseKeepAliveRequest(SAVED_LEASE),
    etcd.LeaseKeepAliveRequest(LOST_LEASE),
]
SKIPPED_INDEXES = {"a given gap": 2**40, "the time of the id": 0}


def _answer(link: Link, request: etcd.Message) -> Json:
    """Ask until the gateway answers. Return the response without its header."""
    deadline = time.monotonic() + WAIT_S
    with closing(link):
        while True:
            try:
                return link.call(request) | {"header": None}
            except Failed as error:
                if not error.reason or time.monotonic() > deadline:
                    raise
                time.sleep(0.05)


def _restore(cluster: ProcessCluster, backup: Path, skipped: int) -> None:
    file, cluster_id = cluster.cluster_file, dated_id(time.time())
    file.write_text(file.read_text().replace("[cluster]", f'[cluster]\nid = "{cluster_id}"'))
    for name in cluster.names:
        old = cluster.data_dir(name).rename(cluster.path / f"{name}.old")
        cluster.raftctl(
            "snapshot", "restore", str(backup), "-f", str(file), "--name", name, f"--skip-indexes={skipped}"
        )
        shutil.copy(old / "node.toml", cluster.data_dir(name))
    cluster.start()
    cluster.wait_leader()


@pytest.mark.parametrize("variant", list(SKIPPED_INDEXES)[: None if DEEP else 1])
def test_no_gateway_serves_its_old_copy_after_a_restore(tmp_path: Path, variant: str) -> None:
    """The third gateway is frozen throughout, and finds the questions waiting when it resumes."""
    with ThreadPoolExecutor(64) as pool, deployed(tmp_path) as deployment, ExitStack() as stack:
        cluster, backup = deployment.cluster, tmp_path / "backup.snap"
        ways = list(product(LINKS, (deployment.gateways[node].port for node in NODES)))
        writer = stack.enter_context(closing(JsonLink(deployment.gateways[1].port)))
        for request in SAVED:
            writer.call(request)
        saved = [_answer(writer, question) for question in QUESTIONS]
        cluster.raftctl("snapshot", "save", str(backup))

        for request in LOST:
            writer.call(request)
        watch = etcd.WatchRequest(etcd.WatchCreateRequest(**EVERYTHING))
        watches = [stack.enter_context(closing(link(port))).stream(watch) for link, port in ways]
        assert all(next(responses)["created"] for responses in watches)
        seen = int(writer.call(etcd.PutRequest(b"last", b"lost"))["header"]["revision"])
        for responses in watches:
            assert text(next(responses)["events"][0]["kv"], "key") == "last", "the gateway's copy has all writes"

        with freeze_gateway(deployment, 3):
            for name in cluster.names:
                cluster.stop(name)
            asked = [[pool.submit(_answer, link(port), question) for question in QUESTIONS] for link, port in ways]
            _restore(cluster, backup, SKIPPED_INDEXES[variant])

        for (link, port), answers, responses in zip(ways, asked, watches, strict=True):
            assert [answer.result() for answer in answers] == saved
            assert "compact_revision" in next(responses)
            with pytest.raises(Failed) as ended:
                next(responses)
            assert ended.value.reason == UNAVAILABLE
            assert [_answer(link(port), question) for question in QUESTIONS] == saved

        watch = etcd.WatchRequest(etcd.WatchCreateRequest(**EVERYTHING, start_revision=seen + 1))
        for link, port in ways:
            _, response = islice(stack.enter_context(closing(link(port))).stream(watch), 2)
            assert int(response["compact_revision"]) > seen + 1

        revision = int(writer.call(etcd.PutRequest(b"new", b"new"))["header"]["revision"])
        watch = etcd.WatchRequest(etcd.WatchCreateRequest(**EVERYTHING, start_revision=revision))
        for link, port in ways:
            _, response = islice(stack.enter_context(closing(link(port))).stream(watch), 2)
            assert [text(event["kv"], "value") for event in response["events"]] == ["new"]
