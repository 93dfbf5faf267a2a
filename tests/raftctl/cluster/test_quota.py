"""What the commands say about the quota, against scripted nodes."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.codes import Refusal
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import FIVE, export_of
from tests.raftctl.past import LoggedCluster
from tests.support.fake_node import FakeCluster


@pytest.mark.parametrize(
    ("size", "own", "expected"),
    [
        (79, 200, []),
        (80, 200, [("quota.nearly-full", "n2", "warning")]),
        (100, 200, [("quota.exceeded", "n2", "critical")]),
        (50, 60, [("quota.small-member", "n3", "warning")]),
        (50, 600, [("quota.too-high", "n3", "warning")]),
    ],
)
def test_status_doctor_and_metrics_show_the_quota(
    cluster: FakeCluster, cli: Cli, size: int, own: int, expected: list[tuple[str, str, str]]
) -> None:
    def with_quota(node: int, request: wire.AnyRequest) -> wire.StatusResult | None:
        if not isinstance(request, wire.GetStatus):
            return None
        quota = wire.QuotaStatus(size, 100, "n2", own if node == 3 else 100, 1000, 0, 12)
        return wire.StatusResult(0, replace(cluster.status(node), quota=quota))

    cluster.interfere = with_quota
    status = cli("status -o json").json
    assert status["health"] == "healthy", "a rolling restart must be able to raise the quota"
    assert status["quota"] == {"data_bytes": size, "quota_bytes": 100, "member": "n2", "exceeded": size >= 100}
    assert ("limits.quota_bytes" in cli("status").err) == (size >= 0.8 * min(own, 100))
    findings = [each for each in cli("doctor -o json").json["findings"] if each["code"].startswith("quota.")]
    assert [(each["code"], each["subject"], each["severity"]) for each in findings] == expected
    assert ("limits.quota_bytes" in cli("cluster health").err) == (is_near := size >= 0.8 * min(own, 100))
    assert cli("cluster health --check").code == (2 if size >= 100 else int(is_near))
    assert ("12 leases: raftctl lease list" in cli("doctor").out) == is_near
    assert f"quota {size}% of 100 B" in cli("top -n 1 --every 10ms -o table").out
    samples = {each["name"]: each["value"] for each in cli("metrics -o json").json["samples"]}
    assert (samples["raftnode_data_bytes"], samples["raftnode_quota_bytes"]) == (size, 100)


def test_a_refused_write_does_not_blame_the_disk(cluster: FakeCluster, cli: Cli) -> None:
    refusal = wire.Failed(0, wire.ErrorCode.NO_SPACE, "too much: delete keys", reason_code=Refusal.QUOTA)
    cluster.interfere = lambda node, request: refusal if isinstance(request, wire.Write) else None
    outcome = cli("kv put a b")
    assert (outcome.error, outcome.advice) == ("E_QUOTA", ["kv usage"])


def test_an_import_that_does_not_fit_writes_nothing(logged: LoggedCluster, cli: Cli, tmp_path: Path) -> None:
    """Keys that the cluster already has need no room, and the last one may cross the quota."""
    file = export_of(tmp_path / "keys", FIVE)
    logged.write(*(kv.Put(item.key, item.value) for item in FIVE[:2]))
    logged.quota_bytes = 2 * logged.machine.size_bytes
    for option in ("", "--dry-run", "--if-absent"):
        assert (cli(f"kv import {file} {option}").error, len(logged.log)) == ("E_QUOTA", 2)
    logged.quota_bytes += 1
    assert [cli(f"kv import {file} -o json").json["written"] for _ in range(2)] == [3, 0]


@pytest.mark.parametrize("own", [60, 200])
def test_plans_show_a_falling_quota(cluster: FakeCluster, cli: Cli, tmp_path: Path, own: int) -> None:
    def with_quota(node: int, request: wire.AnyRequest) -> wire.Answer | None:
        if isinstance(request, wire.ChangeMembers):
            return wire.MembersChanged(0, True, 1, cluster.status(node).members, 2, 3, 2, 2, 0, 1, 100, min(own, 100))
        quota = wire.QuotaStatus(10, 100, "n2", own if node == 3 else 100, 1000)
        status = wire.StatusResult(0, replace(cluster.status(node), quota=quota))
        return status if isinstance(request, wire.GetStatus) else None

    members = cluster.status(1).members
    nodes = "".join(f'[[node]]\nid = {m.id}\nname = "{m.name}"\naddress = "{m.address}"\n' for m in members)
    (file := tmp_path / "cluster.toml").write_text(f'[cluster]\nname = "demo"\n{nodes}')
    assert cli("member demote n3").code == 0
    cluster.interfere = with_quota
    for words in (f"cluster plan -f {file}", "member promote n3 --dry-run", "member promote n3 --no-wait"):
        outcome = cli(words)
        assert (outcome.code, "100 B -> " in outcome.out + outcome.err) == (0, own < 100)
