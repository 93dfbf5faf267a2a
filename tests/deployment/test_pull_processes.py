"""A pull leaves the files stale that git ignores. They never undo a colleague's work."""

import pytest

from tests.deployment.operators.checks import CLIENTS, RCLONE_FILE
from tests.deployment.operators.on_call import advice_in
from tests.deployment.operators.team import BACKUP, Team

RESTORE = f"--restore {BACKUP} --yes"
ROTATION = ("init --rotate trust", "init --rotate sign", "renew --all", "init --rotate forget")


@pytest.fixture(autouse=True)
def _formed(team: Team):
    team.form(1)
    team.copy("prod", "colleague")
    yield
    assert team.faults == []


def rotate(team: Team, directory: str, steps: tuple[str, ...] = ROTATION) -> None:
    for words in steps:
        assert team.tls(directory, f"{words} --install --timeout 2m").code == 0


def test_a_colleague_finishes_a_rotation_only_with_the_new_key(team: Team) -> None:
    rotate(team, "prod", ROTATION[:1])
    team.pull("prod", "colleague")
    new = team.directory("colleague").authorities[-1]
    assert team.tls("colleague", "init --rotate sign --install").code == 2
    assert team.tls("colleague", "init --rotate forget --install").code == 2
    team.shell("cp -p prod/pki/next.key colleague/pki")
    rotate(team, "colleague", ROTATION[1:])
    assert team.scene.machines[1].authorities == {new}


def test_the_next_key_of_a_finished_rotation_does_not_count_for_another(team: Team) -> None:
    rotate(team, "prod", ROTATION[:1])
    team.copy("prod", "colleague")
    rotate(team, "colleague", ROTATION[1:])
    team.pull("colleague", "prod")
    former = team.scene.machines[1].authorities
    rotate(team, "prod")
    assert team.scene.machines[1].authorities.isdisjoint(former)


def test_a_restore_replaces_the_certificates_of_a_forgotten_ca(team: Team) -> None:
    rotate(team, "prod")
    team.pull("prod", "colleague")
    team.wipe(1)
    refusal = team.deploy("colleague", RESTORE)
    assert (refusal.code, "colleague/pki/ca.key" in refusal.output) == (2, True)
    team.hand_over_keys("prod", "colleague")
    assert team.deploy("colleague", RESTORE).code == 0


def test_the_plan_names_an_rclone_conf_that_differs(team: Team) -> None:
    team.set_remote("prod", "old")
    assert "rclone.conf" not in team.deploy("prod").output
    team.copy("prod", "colleague")
    team.set_remote("prod", "new")
    team.deploy("prod")
    team.pull("prod", "colleague")
    assert "colleague/rclone.conf" in team.deploy("colleague", "--dry-run").output
    team.shell("rm colleague/rclone.conf")
    assert "rclone.conf" not in team.deploy("colleague").output
    assert team.scene.machines[1].setup[RCLONE_FILE] == b"new\n"


def test_a_clone_names_the_clients_that_it_cannot_renew(team: Team) -> None:
    """They still have unexpired certificates of a forgotten CA too."""
    rotate(team, "prod")
    team.revoke("prod", "intern")
    team.clone("prod", "clone")
    team.hand_over_keys("prod", "clone")
    rotate(team, "clone", ROTATION[:2])
    run = team.tls("clone", "renew --all --install")
    assert [name for name in CLIENTS if f"tls client {name} --role writer" in run.output] == ["billing", "search"]
    assert team.tls("clone", "init --rotate forget --install").code == 6


@pytest.mark.long
def test_only_a_failure_advises_the_former_package(team: Team) -> None:
    team.write_nodes("prod", {"n1": 1, "n2": 2, "n3": 3})
    team.deploy("prod")
    runs = [team.deploy("prod", f"--upgrade --package {team.site.package('0.14.0+2')}")]
    team.wipe(3)
    runs.append(team.deploy("prod", "--remove n3 --yes"))
    team.stop_node(2)
    runs.append(team.deploy("prod"))
    for run in runs:
        assert (run.code, [offer for offer in advice_in(run) if "--upgrade" in offer]) == (0, [])
