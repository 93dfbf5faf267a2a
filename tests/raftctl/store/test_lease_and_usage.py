"""raftctl lease and kv usage show what fills the store, in bounded steps."""

import pytest

from raftctl.commands import lease
from raftnode.machine.kv import queries, usage
from raftnode.machine.protocol import CommandRefused
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import Grant
from raftnode.wire.txn import Assign, Txn
from raftnode.wire.usage import MeasureKeys
from tests.raftctl.conftest import Cli
from tests.raftctl.keys import apply, contents
from tests.support.fake_node import FakeCluster

LEASED = ["a/b/1", "a/b/2", "a/c"]
ALL = ["-5", "1a", "1b", "1c", "1d"]


@pytest.fixture(autouse=True)
def store(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (usage, queries):
        monkeypatch.setattr(module, "KEYS_AT_ONCE", 2)
    monkeypatch.setattr(usage, "DESCRIBED_LEASES_MAX", 2)
    monkeypatch.setattr(lease, "REVOKED_AT_ONCE", 2)
    cluster.machine.raise_level(4)
    apply(cluster, Grant(-5, 9000), *(Grant(number, 9000, "app") for number in range(0x1A, 0x1E)))
    apply(cluster, Txn([], [Assign(key.encode(), b"v", 0x1A) for key in LEASED]))
    apply(cluster, kv.PutExpiring(b"b/\0", b"v", 8000), kv.Put(b"plain", bytes(5000)))


def ids(cli: Cli, options: str = "") -> list[str]:
    return cli(f"lease list -o name {options}").out.split()


def test_the_usage_adds_up_to_the_size_that_the_quota_limits(cluster: FakeCluster, cli: Cli) -> None:
    found = cli("kv usage -o json").json
    sizes = [group["bytes"] for group in found["groups"]]
    assert found["bytes"] == sum(sizes) == cluster.machine.size_bytes
    assert sizes == sorted(sizes, reverse=True)
    assert {each["owner"]: each["count"] for each in found["groups"] if each["kind"] == "leases"} == {"app": 4, "": 1}
    assert (cluster.count(wire.Read), cluster.count(wire.GetLeases)) == (3, 3)
    apply(cluster, kv.Delete(b"plain"))
    assert "raftctl lease revoke --empty" in cli("kv usage").err


@pytest.mark.parametrize(
    ("words", "groups"),
    [
        ("a", {"a/": 3}),
        ("a/", {"a/b/": 2, "a/": 1}),
        ("a --depth 9", {"a/b/": 2, "a/": 1}),
        ("a --depth 0", {"a": 3}),
        ("p --separator ai", {"plai": 1}),
        ("x", {}),
    ],
)
def test_each_key_counts_in_one_group(cli: Cli, words: str, groups: dict[str, int]) -> None:
    assert {each["prefix"]: each["count"] for each in cli(f"kv usage {words} -o json").json["groups"]} == groups


def test_an_empty_separator_is_refused(cluster: FakeCluster, cli: Cli) -> None:
    assert cli("kv usage --separator=").error == "E_USAGE"
    with pytest.raises(CommandRefused):
        cluster.machine.query(kv.encode(MeasureKeys(b"", separator=b"")))


def test_leases_and_keys_name_each_other(cli: Cli) -> None:
    assert (ids(cli), ids(cli, "--owner app --empty")) == (ALL, ALL[2:])
    assert cli("lease list").out.splitlines()[2].split() == ["1a", "app", "9.0s", "9.0s", "3"]
    listed = cli("lease list -o json").json["leases"][1]
    assert listed == {"id": "1a", "owner": "app", "ttl_ms": 9000, "ttl_remaining_ms": 9000, "key_count": 3}
    assert cli("lease show 000000000000001a -o name").out.split() == LEASED
    assert [cli(f"kv get {key} -o json").json["lease"] for key in ("a/c", "plain")] == ["1a", None]
    rows = [line.split()[-2:] for line in cli("kv list -o wide").out.splitlines()]
    assert rows[3:] == [["9.0s", "1a"], ["8.0s", "-"], ["none", "-"]]


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("", 2),
        ("1a --empty", 2),
        ("--empty", 2),
        ("xyz", 2),
        ("f" * 16, 2),
        ("1a 19", 3),
        ("0", 3),
        ("--owner '' --yes", 2),
        ("--owner '' --empty --yes", 2),
        ("--empty --all --yes", 2),
        ("1a --dry-run", 0),
    ],
)
def test_a_mistake_or_a_dry_run_revokes_nothing(cli: Cli, words: str, code: int) -> None:
    assert (cli(f"lease revoke {words}").code, ids(cli)) == (code, ALL)


def test_only_the_selected_leases_are_revoked(cluster: FakeCluster, cli: Cli) -> None:
    assert cli("lease revoke --empty --owner app --yes -o name").out.split() == ALL[2:]
    assert (ids(cli), len(contents(cluster))) == (ALL[:2], 5)
    assert cli("lease revoke 1a 1b --if-exists -o json").json["key_count"] == 3
    assert ["--if-exists" in cli(f"lease {verb} 1a").err for verb in ("revoke", "show")] == [True, False]
    assert (ids(cli), len(contents(cluster))) == (ALL[:1], 2)
    assert cli("lease revoke --owner '' --all --yes -o name").out.split() == ALL[:1]


def test_a_lease_that_gets_a_key_during_the_question_stays(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease, "require_yes", lambda *_: None)
    monkeypatch.setattr(lease, "confirm", lambda _: apply(cluster, Txn([], [Assign(b"k", b"", 0x1B)]), Grant(9, 9000)))
    assert (cli("lease revoke --empty").code, ids(cli)) == (0, ["1a", "1b", "9"])
