"""`raftctl deploy --remove` and a node of the boot line whose machine cannot be reached."""

from pathlib import Path

import pytest

from raftctl.deploy.runner import Runner
from raftctl.deploy.steps import DeployStep, Do
from raftnode.provisioning.join import JoinRequest, join
from tests.deployment.loopback import Loopback


def test_a_node_that_joins_before_its_revocation_is_removed_once_more(
    site: Loopback, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.form(1, learner=2)
    site.power_off(2)
    site.write_file(1)
    take, first, second = Runner.take, f"127.0.0.1:{site.port}", f"127.0.0.2:{site.port}"

    def take_and_join(runner: Runner, step: DeployStep) -> None:
        take(runner, step)
        if step.action is Do.REMOVE:
            join(JoinRequest((first,), "n2", second, Path("new disk"), credentials=Path("prod/pki/n2")))

    monkeypatch.setattr(Runner, "take", take_and_join)
    site.deploy("--remove n2 --yes")
    assert Path("new disk/identity.json").exists()
    assert [member["name"] for member in site.raftctl("member list")["members"]] == ["n1"]
