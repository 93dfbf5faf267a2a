"""A small model of the benchmark of a fleet. It judges no speed."""

import pytest

from raftnode.client import Client
from tests.benchmarks import fleet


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
    assert column(table, "Phase") == ["idle", "failover", "outage", "return", "afterward"]
    assert column(table, "Served") == ["-", "3", "-", "3", "-"]
    assert column(table, "Kept") == ["3", "3", "-", "3", "3"]
    assert any(map(float, column(table, "Requests")))
    assert any(map(float, column(table, "Dials")))


def test_a_key_that_is_lost_after_the_last_fault_fails_the_run_although_it_returns(capsys, monkeypatch):
    def lose_key(self):
        with Client(self._cluster.endpoints, credentials=self._store.credentials, timeout=fleet.LIMIT_S) as client:
            client.delete("services/0")
            client.put("services/0", "up")

    monkeypatch.setattr(fleet.Fleet, "failover", lose_key)
    assert fleet.main(["--clients", "2", "failover"]) == 1
    assert column(capsys.readouterr().out, "Kept") == ["1"]
