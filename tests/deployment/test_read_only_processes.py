"""`raftctl deploy` with a machine whose disk has turned read-only."""

import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftctl.deploy import runner
from raftctl.deploy.state import load_state
from raftctl.deploy.steps import DeployStep, Do
from tests.deployment.loopback import Loopback
from tests.deployment.operators.team import Interruption, Team

RESTORE = "--restore backup.snap --yes"


@pytest.fixture(autouse=True)
def _skip_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "time", SimpleNamespace(time=time.time, sleep=lambda _: None))


def unstopped() -> list[str]:
    return [place.name for place in load_state(Path("prod/cluster.toml")).unstopped]


def reboot_warning(result: dict[str, Any]) -> str:
    return [note for note in result["notes"] if "reboot" in note][-1]


@pytest.mark.long
def test_a_restore_leaves_a_read_only_machine_out_and_looks_for_it_until_it_is_disabled(site: Loopback) -> None:
    site.form(1, 2)
    site.deploy("--gateway")
    site.raftctl("snapshot save backup.snap")
    site.make_read_only(2)
    before = site.process(1), site.process(2)
    assert site.deploy(RESTORE, 6)["code"] == "E_REFUSED"
    assert (site.process(1), site.process(2)) == before

    site.write_file(1)
    assert "n2" in reboot_warning(site.deploy(f"{RESTORE} --dry-run"))
    result = site.deploy(RESTORE)
    assert not any("is back" in note for note in result["notes"])
    assert (site.process(2), list(site.root(2).glob("running*")), unstopped()) == (0, [], ["n2"])
    site.raftctl("kv put new write")

    site.power_off(2)
    site.boot(2)
    site.finding("cluster.replaced-runs")
    assert any("is back" in note for note in site.deploy(RESTORE)["notes"])
    assert (site.process(2), unstopped()) == (0, ["n2"])

    site.make_writable(2)
    site.follow(reboot_warning(result))
    assert (list(site.root(2).glob("enabled*")), unstopped(), site.deploy()["steps"]) == ([], [], [])
    site.raftctl("kv get new")


@pytest.mark.parametrize("voters", [(1, 2), (1,)])
def test_the_only_survivor_is_recovered_on_another_machine(site: Loopback, voters: tuple[int, ...]) -> None:
    """A single voter has the data of a majority, but cannot start."""
    site.form(*voters)
    site.raftctl("kv put last write")
    site.power_off(2)
    site.systemctl(1, "stop")
    site.make_read_only(1)
    site.write_file(1)
    assert site.deploy("--recover --yes", 6)["next"].endswith("--stop 127.0.0.1")

    site.write_file(3)
    result = site.deploy("--recover --yes --stop 127.0.0.1")
    assert not any("do not form" in note for note in result["notes"])
    site.raftctl("kv get last")
    advice = reboot_warning(site.deploy())
    assert (reboot_warning(result), "n1" in unstopped()) == (advice, True)

    site.make_writable(1)
    site.follow(advice)
    assert (list(site.root(1).glob("enabled*")), "n1" in unstopped()) == ([], False)


def test_an_interrupted_recovery_keeps_the_writes_after_a_reboot(team: Team, site: Loopback) -> None:
    team.form(1)
    team.stop_node(1)
    team.write_nodes("prod", {"n2": 2})
    options = "--recover --yes --stop 127.0.0.1"
    with team.read_only_disk(1):
        assert team.deploy("prod", options, interruption=Interruption(Do.OUTWAIT_LOCKS)).code == 130
    team.power_off(1)
    team.heal()
    with site.client(1) as client:
        client.put("late", "write")
    site.deploy(options)
    site.raftctl("kv get late")


def test_a_disk_may_turn_read_only_after_the_survey(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    site.form(1, 2)
    site.raftctl("snapshot save backup.snap")
    take = runner.Runner.take

    def fail_before_the_stop(self: runner.Runner, step: DeployStep) -> None:
        if step.action is Do.SAVE_LIVE:
            site.make_read_only(2)
        take(self, step)

    monkeypatch.setattr(runner.Runner, "take", fail_before_the_stop)
    site.write_file(1)
    assert any("reboot" in note and "Failed to disable" in note for note in site.deploy(RESTORE)["notes"])
    assert (site.process(2), unstopped()) == (0, ["n2"])


@pytest.mark.long
def test_a_record_that_cannot_be_written_is_reported_once(team: Team) -> None:
    team.form(2)
    team.write_nodes("prod", {"n1": 1})
    with team.read_only_disk(2):
        assert team.deploy("prod", RESTORE).output.count("cannot record") == 1


@pytest.mark.long
def test_other_stops_fail_if_they_cannot_disable(site: Loopback) -> None:
    site.form(1, learner=2)
    site.deploy("--gateway")
    site.make_read_only(2)
    assert "Failed to disable" in site.deploy("--no-gateway", 7)["why"]
    assert "Failed to disable" in site.deploy("--retire --yes", 7)["why"]
    assert (site.process(2), unstopped()) == (0, [])


def test_a_restore_fails_if_a_read_only_machine_cannot_even_stop_its_gateway(site: Loopback) -> None:
    site.form(1, learner=2)
    site.raftctl("snapshot save backup.snap")
    site.make_read_only(2)
    (site.root(2) / "running.gateway").mkdir()
    site.write_file(1)
    assert "running.gateway" in site.deploy(RESTORE, 7)["why"]


@pytest.mark.long
def test_a_package_does_not_come_from_a_read_only_machine(site: Loopback) -> None:
    site.form(1, 2)
    site.raftctl("snapshot save backup.snap")
    Path("prod/deployed/packages").rename("lost")
    site.make_read_only(1)
    site.write_file(2, 3)
    site.deploy(RESTORE)
