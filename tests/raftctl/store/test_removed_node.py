"""Commands whose endpoint is a removed node that still runs."""

import re

import pytest

from tests.client.helpers import reads_at_first, remove_first
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster
from tests.support.paths import ROOT


@pytest.mark.parametrize("command", ["kv get k", "kv list", "kv list --count"])
def test_a_local_read_prefers_a_member_and_otherwise_warns(cli: Cli, cluster: FakeCluster, command: str) -> None:
    cli("kv put k v")
    remove_first(cluster)
    got = cli(f"{command} --consistency local")
    assert (got.code, got.err, reads_at_first(cluster)) == (0, "", 0)
    cluster.stop(2)
    cluster.stop(3)
    rescued = cli(f"{command} --consistency local")
    assert (rescued.code, rescued.out, rescued.err.count("may be stale")) == (0, got.out, 1)


def test_the_health_check_of_the_containers_fails_on_a_removed_node(cli: Cli, cluster: FakeCluster) -> None:
    (check,) = re.findall(r'"raftctl (wait .*) --timeout', (ROOT / "examples/clusters/docker/compose.yaml").read_text())
    remove_first(cluster)
    codes = [cli(f"{check} --timeout 0".replace("$$HOSTNAME", name)).code for name in ("n1", "n2")]
    assert codes == [3, 0]
