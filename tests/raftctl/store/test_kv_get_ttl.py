"""raftctl kv get shows a key's time to live beside its value."""

import pytest

from raftnode.wire import client as wire
from raftnode.wire.kv import LATER_LEVEL, KeyValue
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster


def shown(cli: Cli, words: str) -> tuple[object, ...]:
    record = cli(f"kv get {words} -o json").json
    return record["value"], record["ttl_ms"], record["ttl_remaining_ms"]


def test_the_value_and_the_time_come_from_one_answer(cluster: FakeCluster, cli: Cli) -> None:
    answer = wire.KeyTtl(0, KeyValue(b"k", b"v", 1, 1, 1), 1, 90_000, 12_500, 0)
    cluster.interfere = lambda _node, request: answer if isinstance(request, wire.GetTtl) else None
    assert shown(cli, "k") == ("v", 90_000, 12_500)
    assert [line.split()[-3:] for line in cli("kv get k -o wide").out.splitlines()] == [
        ["TTL", "REMAINING", "LEASE"],
        ["1m30s", "12.5s", "-"],
    ]
    assert cluster.count(wire.Read) == 0


def test_only_the_last_write_has_a_time(cluster: FakeCluster, cli: Cli) -> None:
    cluster.machine.raise_level(LATER_LEVEL)
    cli("kv put k old --ttl 10s")
    cli("kv put k new --ttl 20s")
    assert shown(cli, "k --revision 1") == ("old", None, None)
    assert shown(cli, "k --revision 2") == ("new", 20_000, 20_000)
    assert cli("kv get missing -o json").code == 3


@pytest.mark.parametrize("words", ["", "--raw -o json", "-o name", "--consistency local -o json"])
def test_other_reads_do_not_ask_for_the_time(cluster: FakeCluster, cli: Cli, words: str) -> None:
    cli("kv put k v")
    assert cli(f"kv get k {words}").code == 0
    assert cluster.count(wire.GetTtl) == 0


def test_a_local_read_needs_no_leader(cluster: FakeCluster, cli: Cli) -> None:
    cli("kv put k v")
    cluster.leader = 0
    assert shown(cli, "k --consistency local") == ("v", None, None)
