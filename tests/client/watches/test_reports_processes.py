"""The progress reports of real nodes keep a service quiet, and it still leaves a node that is cut off or frozen."""

import pytest

from raftnode.testing.cluster import running_cluster
from tests.support.service import KINDS, service, traffic
from tests.support.waiting import wait_until


def is_quiet():
    """A stalled machine rightly causes probes, so the caller waits for one quiet period."""
    requests, dials = traffic(3)
    return requests.total() <= 1 and not requests["GetStatus"] and not dials


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("fault", "role"), [("cut", "leader"), ("freeze", "follower")])
def test_a_quiet_service_follows_the_store_through_a_fault_of_its_node(tmp_path, kind, fault, role):
    with running_cluster(tmp_path) as cluster:
        name = cluster.wait_leader() if role == "leader" else cluster.followers()[0]
        with service(kind, cluster.endpoints[cluster.names.index(name)], timeout=30) as (flags, _):
            wait_until(is_quiet)
            with getattr(cluster, fault)(name):
                cluster.client().put("flags/a", "on")
                wait_until(lambda: flags.get("flags/a") == b"on" and flags.failure is None)
                wait_until(is_quiet)
