"""`raftctl deploy --restore` and `--recover` on the machines of loopback.py."""

import time
from types import SimpleNamespace

import pytest

from raftctl.deploy import runner
from raftctl.recovery.dated_id import INDEXES_PER_S
from tests.deployment.loopback import Loopback


@pytest.fixture(autouse=True)
def waits(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The waits for old locks, which are skipped."""
    found: list[float] = []
    monkeypatch.setattr(runner, "time", SimpleNamespace(time=time.time, sleep=found.append))
    return found


def test_a_lost_majority_is_recovered_from_the_best_survivor(site: Loopback, waits: list[float]) -> None:
    """The learner n1 survives too, without the last write."""
    begun = int(time.time())
    site.form(2, 3, learner=1)
    with site.client(2) as client:
        site.systemctl(1, "disable --now")
        client.put("lock", "held", ttl=577)
        client.put("last", "write")
    site.power_off(3)
    site.write_file(2)
    process = site.process(2)
    site.deploy("--recover", 2)
    assert site.process(2) == process, "nothing happens without a confirmation"

    site.deploy("--recover --yes")
    with site.client(2) as client:
        assert client.get("last").value == b"write"
        assert client.put("new", "").revision > begun * INDEXES_PER_S
    assert waits == [577]
    site.raftctl("kv get last --credentials prod/pki/n3", 9)
    (aside,) = site.data(2).parent.glob("raftnode.old-*")
    site.raftctl(f"snapshot save old.snap --data-dir {aside} --entries all")
    assert site.raftctl("snapshot inspect old.snap")["keys"] == 2
