"""A small model of the benchmark of a fleet. It judges no speed."""

import re
import socket

import pytest

from raftnode.client import Client, ClientError
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.wire.tls import TlsStream
from tests.benchmarks import fleet
from tests.benchmarks.fleet_worker import Counts, count_traffic
from tests.support.target import running_target


@pytest.fixture(autouse=True)
def _short_phases_and_long_limits(monkeypatch):
    for name, seconds in {"SETTLE_S": 0, "OUTAGE_S": 0, "AFTERWARD_S": 0, "TTL_S": 600, "LIMIT_S": 300}.items():
        monkeypatch.setattr(fleet, name, seconds)


def column(table: str, name: str) -> list[str]:
    return [row.split("|")[1 + fleet.COLUMNS.index(name)].strip() for row in table.splitlines()[2:]]


@pytest.mark.parametrize("options", [[], ["--blocking"]], ids=["asyncio", "blocking"])
def test_all_clients_are_served_and_their_traffic_is_counted(capsys, options):
    code = fleet.main(["--clients", "3", "--idle-seconds", "0", *options])
    table, errors = capsys.readouterr()
    assert code == 0, table + errors
    assert column(table, "Phase") == ["admission", "idle", "failover", "outage", "return", "afterward"]
    assert column(table, "Served") == ["-", "-", "3", "-", "3", "-"]
    assert column(table, "Kept") == ["-", "3", "3", "-", "3", "3"]
    assert any(map(float, column(table, "Requests")[1:]))
    assert any(map(float, column(table, "Dials")[1:]))
    notes = dict(zip(column(table, "Phase"), column(table, "Note"), strict=True))
    assert re.fullmatch(r"\d+ connections/s", notes["admission"])
    assert notes["return"] in ("the survivor leads", "a restarted node leads")


def test_only_an_accepted_dial_counts_as_a_handshake(tmp_path, monkeypatch):
    # Undo the patches of count_traffic() after the test.
    for owner, name in [(ClientProtocol, "send"), (socket.socket, "connect_ex"), (TlsStream, "data_to_send")]:
        monkeypatch.setattr(owner, name, getattr(owner, name))
    counts = Counts()
    with running_target(tmp_path) as target, target.client() as client:
        count_traffic(counts)
        client.get("a")
    dials, handshakes = counts.dials, counts.handshakes
    assert 0 < handshakes <= dials
    with target.client(timeout=1) as client, pytest.raises(ClientError):
        client.get("a")
    assert counts.dials > dials
    assert counts.handshakes == handshakes


def test_a_key_that_is_lost_after_the_last_fault_fails_the_run_although_it_returns(capsys, monkeypatch):
    def lose_key(self):
        with Client(self._cluster.endpoints, credentials=self._store.credentials, timeout=fleet.LIMIT_S) as client:
            client.delete("services/0")
            client.put("services/0", "up")

    monkeypatch.setattr(fleet.Fleet, "failover", lose_key)
    assert fleet.main(["--clients", "2", "failover"]) == 1
    assert column(capsys.readouterr().out, "Kept") == ["1"]
