"""Tests give their ports back. A worker with over 1,023 open files would fail in the next select()."""

import os

import pytest

from raftnode.testing.nodes import reserve_port
from tests.support.processes import free_ports, neighboring_ports


def open_files():
    return len(os.listdir("/proc/self/fd"))


def test_a_row_with_a_taken_port_is_not_kept(monkeypatch):
    taken = [OSError("the port is in use")] * 50

    def reserve(port):
        if port and taken:
            raise taken.pop()
        return reserve_port(port)

    monkeypatch.setattr("tests.support.processes.reserve_port", reserve)
    before = open_files()
    neighboring_ports(3)
    assert not taken
    assert open_files() - before < 50


@pytest.fixture(scope="module")
def shared():
    return free_ports(1)[0], open_files()


@pytest.mark.parametrize("turn", [1, 2])
def test_a_test_keeps_only_the_ports_of_shared_fixtures(shared, turn):
    port, before = shared
    assert open_files() - before < 50
    free_ports(100)
    with pytest.raises(OSError, match="in use"):
        reserve_port(port)
