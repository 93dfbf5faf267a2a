"""The ports of `cluster up --gateway`, while nodes come and go."""

import fcntl
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftctl.launcher.gateways import first_port_of, gateway_ports, start_gateways
from raftnode.config.cluster_file import ClusterFile, ClusterNode


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("raftctl.launcher.gateways.launch", Mock())


def file_of(*ids):
    nodes = tuple(ClusterNode(i, f"n{i}", f"127.0.0.1:{7000 + i}", Path(f"data/n{i}")) for i in ids)
    return ClusterFile(Path("cluster.toml"), "demo", "c", "c", nodes)


def ports(ids, first_port):
    found = gateway_ports(file_of(*ids), first_port)
    return [found[f"n{i}"] for i in ids]


def start(*ids, by_0_12=False):
    start_gateways(file_of(*ids), file_of(*ids).nodes, 100, {})
    for path in Path().glob("gateways/*/offset") if by_0_12 else ():
        path.unlink()


@pytest.mark.parametrize("by_0_12", [False, True])
@pytest.mark.parametrize(
    ("before", "after", "first_port", "expected"),
    [
        ((1, 2, 3), (1, 2, 3), 100, [100, 101, 102]),
        ((1, 2, 3), (1, 2, 3), 99, [99, 100, 101]),
        ((1, 2, 3), (1, 2, 3), 101, [101, 102, 103]),
        ((3, 1, 2), (3, 1, 2), 100, [100, 101, 102]),
        ((1, 2, 3), (1, 2, 3, 4), 100, [100, 101, 102, 103]),
        ((1, 2, 3), (2, 3), 100, [101, 102]),
        ((1, 2, 3), (3,), 100, [102]),
        ((1, 2, 3), (2, 3, 4), 100, [101, 102, 100]),
        ((1, 2, 3), (1, 3, 4, 5), 100, [100, 102, 101, 103]),
    ],
)
def test_a_gateway_keeps_its_port_and_a_new_one_gets_a_free_one(before, after, first_port, expected, by_0_12):
    start(*before, by_0_12=by_0_12)
    assert ports(after, first_port) == expected


def test_a_name_that_returns_does_not_take_its_port_back():
    start(1, 2, 3)
    start(2, 3, 4)
    assert ports((2, 3, 4, 1), 100) == [101, 102, 100, 103]
    start(2, 4, 5)
    assert ports((2, 4, 5, 3), 100) == [101, 100, 102, 103]


def test_the_port_of_a_running_gateway_is_not_given_away_after_its_node_has_left():
    start(1, 2, 3)
    with ExitStack() as locks:
        fcntl.flock(locks.enter_context(open("gateways/n1/LOCK", "w")), fcntl.LOCK_EX)
        assert ports((2, 3, 4), 100) == [101, 102, 103]


def test_a_damaged_record_is_like_none():
    start(1, 2, 3)
    Path("gateways/n3/offset").write_bytes(b"\xff")
    assert ports((2, 3), 100) == [101, 102]


@pytest.mark.parametrize("by_0_12", [False, True])
def test_the_first_port_is_found_again(by_0_12):
    start(1, 2, 3, by_0_12=by_0_12)
    *_, n3, n4 = file_of(1, 2, 3, 4).nodes
    assert [first_port_of(file_of(*ids), n3) for ids in ((1, 2, 3), (1, 2))] == [100, 100]
    assert (first_port_of(file_of(1, 2, 3), n3, 202), first_port_of(file_of(1, 2, 3, 4), n4)) == (200, None)


@pytest.mark.parametrize(("left", "is_first_kept"), [((2, 3), True), ((3,), True), ((1, 3), True), ((2, 3, 4), False)])
def test_the_first_port_of_0_12_is_found_after_other_nodes_have_left(left, is_first_kept):
    start(1, 2, 3, by_0_12=True)
    if not is_first_kept:
        start_gateways(file_of(*left), file_of(4).nodes, 100, {})
        Path("gateways/n1/url").unlink()
    assert first_port_of(file_of(*left), file_of(3).nodes[0]) == 100
