"""`raftctl deploy --restart` on the machines of loopback.py."""

import pytest

from raftctl.deploy.runner import Runner
from raftctl.deploy.steps import DeployStep, Do
from tests.deployment.loopback import Loopback


def test_a_voter_is_not_restarted_if_another_has_failed_since_the_plan(
    site: Loopback, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The plan saw three voters, so only `member can-stop` shows that the restart would end the quorum."""
    site.form(1, 2, 3)
    take, survivors = Runner.take, {}

    def fail_before_the_first_restart(self: Runner, step: DeployStep) -> None:
        if step.action is Do.RESTART and not survivors:
            failed = 2 if step.places[0].name == "n1" else 1
            site.power_off(failed)
            site.raftctl("wait --leader --health degraded --timeout 60s")
            survivors.update({number: site.process(number) for number in {1, 2, 3} - {failed}})
        take(self, step)

    monkeypatch.setattr(Runner, "take", fail_before_the_first_restart)
    error = site.deploy("--restart --timeout 30s", 7)
    assert {number: site.process(number) for number in survivors} == survivors
    assert error["code"] == "E_QUORUM"
