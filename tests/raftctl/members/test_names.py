"""Each command that takes a member, with each way to name a member or to miss it."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from raftctl.cli import registry
from raftctl.cluster.view import find_member
from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster, FakeNode

IP = "127.0.0.3"

OTHER_WORDS = {
    "wait": "--timeout 0",
    "member remove": "--yes",
    "member replace": "n9 --address 127.0.0.1:9 --yes",
    "member update": "--address 127.0.0.1:9 --dry-run",
    "log range": "1 1",
    "snapshot save": "saved.snap --dry-run",
}


def lines_with_a_member() -> Iterator[str]:
    """Yield a command line for each parameter that takes a member, with {} in its place."""
    for path in registry.COMMANDS:
        for param in registry.load(path).own_params:
            metavar = param.declaration.metavar
            if metavar in ("MEMBER", "OLD"):
                option = getattr(param.declaration, "names", [""])[-1]
                yield f"{path} {option} {{}} {OTHER_WORDS.get(path, '')}"
            elif metavar in ("A", "B"):
                yield f"{path} {{}} n1" if metavar == "A" else f"{path} n1 {{}}"


LINES = [" ".join(line.split()) for line in lines_with_a_member()]


@pytest.fixture
def hosts(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, tmp_path) -> FakeCluster:
    """n1 and n2 share 127.0.0.1, and n3 is alone at IP. n4 was removed."""
    monkeypatch.chdir(tmp_path)
    cluster.nodes[3].close()
    cluster.nodes[3] = FakeNode(cluster._handler(3), node_id=3, listen=(IP, 0))
    cluster.members[2] = replace(cluster.members[2], address=cluster.nodes[3].address)
    cluster.highest_id = 4
    cluster.append(b"entry", "an entry")
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", cluster.endpoints)
    return cluster


def test_the_registry_yields_the_commands():
    assert {"status {}", "events list --node {}", "log diff n1 {}", "member remove {} --yes"} <= set(LINES)


@pytest.mark.long
@pytest.mark.parametrize("which", ["n3", IP])
@pytest.mark.parametrize("line", LINES)
def test_a_name_or_an_ip_address_finds_the_member(hosts, cli: Cli, line, which):
    got = cli(line.format(which))
    assert got.code == 0, got.err
    if line.startswith("member "):
        assert "n3" in got.out + got.err


@pytest.mark.long
@pytest.mark.parametrize("line", LINES)
def test_a_missed_member_is_an_error_that_lists_the_members(hosts, cli: Cli, line):
    before = list(hosts.members)
    for which in ("node3", "''", "127.0.0.4", "localhost", "n4", "4", "127.0.0.1"):
        got = cli(line.format(which))
        if which == "''" and line.startswith("member replace"):
            assert got.error == "E_USAGE"
            continue
        is_ambiguous = which == "127.0.0.1"
        assert (got.code, got.out) == (2 if is_ambiguous else 3, ""), (which, got.err)
        for member in before[:2] if is_ambiguous else before:
            assert f"{member.name} at {member.address}" in got.err, which
        assert ("is the host of n1 and n2" in got.err) == (which == "localhost")
    assert hosts.members == before


@pytest.mark.parametrize(
    ("which", "ids"),
    [
        ("10.0.0.1", [1]),
        ("::ffff:10.0.0.1", [1]),
        ("fd00::2", [2]),
        ("[fd00::2]", [2]),
        ("FD00:0:0:0:0:0:0:02", [2]),
        ("[fd00:0::2]:7001", [2]),
        ("[fd00::2]:7002", []),
        ("fe80::3%eth0", [3]),
        ("DB4:7001", [4]),
        ("db4", []),
        ("10.1", []),
        ("167772161", []),
        ("10.0.0.5", [6]),
        ("[", []),
        ("", []),
    ],
)
def test_spellings(which, ids):
    """Only a literal IP address counts, and a member's name comes before it."""
    addresses = ["10.0.0.1:7001", "[fd00::2]:7001", "[fe80::3%eth0]:7001", "db4:7001", "10.0.0.5:7001", ""]
    members = [wire.MemberStatus(i, f"n{i}", address, "voter") for i, address in enumerate(addresses, 1)]
    members[5] = replace(members[5], name="10.0.0.5")
    assert [member.id for member in find_member(members, which)] == ids


def test_if_exists_removes_the_member_at_an_ip_address(hosts, cli: Cli):
    line = f"member remove {IP} --yes --if-exists -o json"
    assert [cli(line).json["changed"], cli(line).json["changed"]] == [True, False]
    assert [member.name for member in hosts.members] == ["n1", "n2"]
    assert cli("member remove 127.0.0.1 --yes --if-exists").code == 2


@pytest.mark.parametrize("option", ["--yes", "--dry-run"])
def test_if_exists_is_not_advised_for_a_host_and_warns_of_it(hosts, cli: Cli, option):
    refused = cli(f"member remove localhost {option}")
    assert (refused.code, "--if-exists" in refused.err) == (3, False)
    got = cli(f"member remove localhost {option} --if-exists -o json")
    assert (got.code, got.json["changed"], len(hosts.members)) == (0, False, 3)
    assert "host of n1 and n2" in got.json["warnings"][0]
    assert "warnings" not in cli(f"member remove n4 {option} --if-exists -o json").json


READERS = [
    "member list",
    "member can-stop n3",
    "log info",
    "log range 1 1",
    "log diff n1 n2",
    "snapshot list",
    "events list",
    "events tail",
    "events explain",
    "tls status",
    "metrics",
    "config effective",
    "version",
]
STALE = "the members may have changed"


@pytest.mark.parametrize("line", READERS)
def test_members_that_no_leader_confirms_come_with_a_warning(hosts, cli: Cli, line):
    hosts.members[2] = replace(hosts.members[2], kind="learner")
    led = cli(line)
    assert (led.code, STALE in led.err) == (0, False)
    hosts.leader = 0
    got = cli(line)
    assert (got.code, got.err.count(STALE)) == (0, 1)


@pytest.mark.parametrize("condition", ["--applied-to 1", "--lag 0"])
def test_a_condition_on_all_members_waits_until_a_leader_confirms_them(hosts, cli: Cli, condition):
    assert cli(f"wait {condition} --timeout 0").code == 0
    hosts.leader = 0
    got = cli(f"wait {condition} --timeout 0")
    assert (got.code, STALE in got.err) == (3, True)


def test_the_warning_is_in_json_and_in_the_error_for_a_missed_member(hosts, cli: Cli):
    hosts.leader = 0
    assert STALE in cli("member list -o json").json["warnings"][0]
    assert STALE in cli("metrics n5").err


def test_a_leader_without_a_quorum_confirms_no_members(hosts, cli: Cli):
    hosts.stop(2)
    hosts.stop(3)
    assert STALE in cli("member list").err
