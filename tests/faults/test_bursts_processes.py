"""Many clients connect to the leader at once, as after an election. All are served, and the leader stays in office.

The time that this takes depends on the machine, so it is a row of the benchmarks.
"""

from pathlib import Path

import pytest

from raftnode.daemon.network.connection_limit import CONNECTIONS_RESERVED
from tests.benchmarks.connections import BURST, serve_burst
from tests.faults.clusters import running_cluster, running_target
from tests.support.processes import PATIENT
from tests.support.scale import scaled

pytestmark = pytest.mark.alone


def test_a_burst_of_plain_clients_is_served(tmp_path: Path) -> None:
    with running_cluster(tmp_path, settings=PATIENT) as cluster:
        serve_burst(cluster, scaled(2 * CONNECTIONS_RESERVED, BURST))


def test_a_burst_of_clients_with_tls_is_served(tmp_path: Path) -> None:
    with running_target(tmp_path, PATIENT) as target:
        serve_burst(target.cluster, scaled(CONNECTIONS_RESERVED + 50, BURST))
