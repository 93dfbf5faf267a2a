"""The smallest story of each accident of operators. The simulator's checks follow every command."""

import json
import shutil
from pathlib import Path

import pytest

from raftctl.deploy import runner
from raftctl.deploy.steps import Do
from raftctl.pki import open_pki
from tests.deployment.operators.on_call import advice_in, reach_healthy_cluster
from tests.deployment.operators.team import BACKUP, Interruption, Team

RESTORE = f"--restore {BACKUP} --yes"


@pytest.fixture(autouse=True)
def _formed(team: Team):
    team.form(1)
    team.copy("prod", "colleague")
    yield
    assert team.faults == []


def begin_drill(team: Team, name: str = "n1") -> None:
    team.copy("prod", "drill", same_computer=True)
    team.write_nodes("drill", {name: 6})


def test_a_drill_leaves_production_alone(team: Team) -> None:
    begin_drill(team)
    assert team.deploy("drill", RESTORE).code == 6
    team.cut_off(1)
    assert team.deploy("drill", RESTORE).code == 0
    team.heal()
    team.revoke("prod", "intern")

    _stop, forget, _repeat = advice_in(team.deploy("drill"))
    assert team.deploy("prod", RESTORE).code == 0
    assert team.deploy("drill", f"{RESTORE} --again").code == 7
    assert team.deploy("drill", "--retire --yes").code == 0
    assert team.run("drill", f"{forget} --restart").code == 0
    assert "changed: false" in team.deploy("prod").output


def test_a_drill_that_removes_a_namesake_leaves_production_alone(team: Team) -> None:
    """The drill is told that it gets its own folder at the backups' remote."""
    team.shell(f"echo 'remote = \"{Path('offsite').absolute()}\"' >prod/backup.toml")
    begin_drill(team, "n7")
    team.cut_off(1)
    assert "offsite/NEW_CLUSTER_ID/NODE" in team.deploy("drill", RESTORE).output
    team.heal()
    team.deploy("drill", "--forget n1")
    team.deploy("drill", "--remove n1 --yes")


def test_a_copy_with_other_machines_does_not_join_them_to_production(team: Team) -> None:
    begin_drill(team, "n7")
    for line in ("deploy", "tls token ci --role reader --install -f"):
        assert "E_STILL_RUNS" in team.run("drill", f"{line} drill/cluster.toml").output


@pytest.mark.long
def test_the_wiped_machine_of_a_drill_can_join_production(team: Team) -> None:
    """Its record is a descendant of production's, and revokes n1."""
    begin_drill(team)
    team.cut_off(1)
    team.deploy("drill", RESTORE)
    team.revoke("drill", "intern")
    team.heal()
    team.wipe(6)
    team.write_nodes("prod", {"n1": 1, "n6": 6})
    assert team.deploy("prod").code == 0


def test_a_revocation_survives_the_data_directories(team: Team) -> None:
    """The machine begins as version 0.5.0 left it, and that version still finds the record."""
    spare, own = (
        team.site.root(1) / "var/lib/raftnode-backups/deployment.json",
        team.site.data(1) / "tls/deployment.json",
    )
    team.revoke("prod", "intern")
    before = own.read_text()
    team.shell(f"rm {spare}")
    assert (team.deploy("prod").code, spare.read_text(), own.read_text()) == (0, before, before)

    team.wipe(1)
    (adopt,) = advice_in(team.deploy("colleague", RESTORE))
    team.run("colleague", adopt)
    assert team.deploy("colleague", RESTORE).code == 0
    assert json.loads(own.read_text())["state"] == team.directory("colleague").state


def test_a_wiped_machine_gets_only_the_record_beside_its_backups(team: Team) -> None:
    """Its data volume may only be unmounted."""
    team.write_nodes("prod", {"n1": 1, "n2": 2, "n3": 3})
    team.deploy("prod")
    team.wipe(3)
    assert team.deploy("prod").code == 6
    team.tls("prod", "revoke intern --timeout 1s")
    team.tls("prod", "node n1 n2 n3 --install --timeout 1s")
    assert list(team.site.data(3).iterdir()) == []
    assert "intern" in (team.site.root(3) / "var/lib/raftnode-backups/deployment.json").read_text()


@pytest.mark.long
def test_revocations_and_a_lost_ca_survive_the_machine_beside_a_copied_backup(team: Team) -> None:
    """The older directory's certificate of n1 is among them."""
    leaked = open_pki("prod/pki").current["n1"].serial
    team.revoke("prod", "intern")
    assert team.tls("prod", "renew n1 --install").code == 0
    team.revoke("prod", leaked)
    team.clone("prod", "clone")
    team.deploy("clone", "--adopt 127.0.0.1 --yes")
    team.back_up(1)
    team.wipe(1)
    shutil.move(team.site.root(1) / "var/lib/raftnode-backups", "fetched")
    restore = f"--restore {next(Path('fetched').glob('*.snap'))} --yes"
    refusal = team.deploy("colleague", restore)
    assert "must not sign" in refusal.output
    team.shell("rm colleague/pki/ca.key")
    for line in advice_in(refusal):
        team.run("colleague", line)
    assert team.deploy("colleague", restore).after.machines[1].revoked == {"intern"}
    assert leaked in (team.site.data(1) / "tls/access.toml").read_text()


def test_a_revocation_in_the_spare_record_outlasts_a_restore_by_an_older_version(team: Team) -> None:
    """Version 0.5.0 neither reads nor writes that record."""
    team.revoke("prod", "intern")
    spare = team.site.root(1) / "var/lib/raftnode-backups/deployment.json"
    unseen = spare.read_text()
    spare.unlink()
    team.wipe(1)
    team.memory.revoked[1].clear()
    team.deploy("colleague", RESTORE)
    spare.write_text(unseen)
    assert team.deploy("colleague").after.machines[1].revoked == {"intern"}


@pytest.mark.long
def test_a_question_is_asked_again_if_its_plan_has_changed(team: Team) -> None:
    def once(act):
        acts = [act]
        return lambda: acts and acts.pop()()

    team.shell("rm colleague/pki/ca.key")
    run = team.deploy(
        "new", "--adopt 127.0.0.1", before_answer=once(lambda: team.deploy("colleague", "--adopt 127.0.0.1 --yes"))
    )
    assert run.output.count("[y/N]") == 2
    run = team.deploy(
        "new", f"--restore {BACKUP}", before_answer=once(lambda: team.write_nodes("new", {"n1": 1, "n2": 2}))
    )
    assert run.output.count("[y/N]") == 2


def test_a_wrong_clock_neither_restores_nor_issues_certificates(team: Team) -> None:
    for clock in (-3600, 400, 3600):
        assert "E_CLOCK" in team.deploy("prod", RESTORE, clock=clock).output
    assert team.deploy("prod", clock=3600).code == 0
    assert "E_CLOCK" in team.deploy("prod", clock=400 * 86400).output
    assert "E_CLOCK" in team.tls("prod", "renew n1 --install", clock=7200).output
    team.clone("prod", "clone")
    assert "E_CLOCK" in team.deploy("clone", "--adopt 127.0.0.1 --yes", clock=7200).output
    for clock in (200, -200):
        team.wipe(1)
        assert team.deploy("prod", RESTORE, clock=clock).code == 0


def test_a_restore_stays_above_a_cluster_that_is_ahead_of_the_clock(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    team.wipe(1)
    with monkeypatch.context() as patch:
        patch.setattr(runner, "machines_ahead_s", lambda _: 86400)
        team.deploy("prod", RESTORE)
    team.wipe(1)
    assert "ahead of the clock" in team.deploy("prod", RESTORE).output
    assert team.scene.working


def test_a_restore_checks_the_machine_before_it_stops_the_node(team: Team) -> None:
    full = Path("machines/bin/df")
    full.write_text("#!/bin/sh\necho 0\n")
    full.chmod(0o755)
    process = team.site.process(1)
    assert ("MiB left" in team.deploy("prod", RESTORE).output, team.site.process(1)) == (True, process)


def test_a_restore_does_not_start_if_the_old_cluster_is_back_after_the_wait(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    team.write_nodes("prod", {"n2": 2})
    team.cut_off(1)
    monkeypatch.setattr(runner.time, "sleep", lambda _: team.unreachable.clear())
    assert ("E_STILL_RUNS" in team.deploy("prod", RESTORE).output, team.site.process(2)) == (True, 0)


@pytest.mark.parametrize(("colleague", "code"), [("colleague", 8), ("prod", 0)])
def test_an_open_question_holds_no_lock(team: Team, colleague: str, code: int) -> None:
    """After the answer, the run sees what has happened since. It stops the gateway too."""
    team.deploy("prod", "--gateway")
    team.copy("prod", "colleague")
    assert team.deploy("prod", "--retire", before_answer=lambda: team.revoke(colleague, "intern")).code == code


def test_a_stale_clone_starts_a_node_and_names_what_needs_the_key(team: Team) -> None:
    team.shell("rm prod/.gitignore")
    team.deploy("prod")
    team.clone("prod", "clone")
    team.tls("prod", "revoke intern --timeout 1s")
    team.deploy("prod")
    team.stop_node(1)
    authorities = team.scene.machines[1].authorities
    reach_healthy_cluster(team, "clone")
    assert team.scene.machines[1].authorities == authorities

    team.stop_node(1)
    team.write_nodes("clone", {"n1": 1, "n2": 2})
    run = team.deploy("clone")
    assert "n2 (127.0.0.2) needs a certificate" in run.output
    assert (run.code, len(run.after.working)) == (7, 1)


def test_an_adoption_keeps_the_revocations_of_the_directory(team: Team) -> None:
    team.revoke("prod", "billing")
    team.tls("colleague", "revoke intern --offline")
    assert team.deploy("colleague", "--adopt 127.0.0.1").directory_after.revoked == {"billing", "intern"}


def test_a_colleague_finishes_a_recovery_with_the_backup_on_the_machines(team: Team) -> None:
    """The colleague's directory has the backup of an earlier recovery, which lacks the later writes."""
    Path("colleague/deployed/rescue.snap").touch(0o600)
    Path("colleague/deployed/rescue.snap").write_bytes(Path(BACKUP).read_bytes())
    team.write_nodes("prod", {"n1": 1, "n2": 2})
    team.deploy("prod")
    team.power_off(2)
    team.write_nodes("prod", {"n1": 1})
    assert team.deploy("prod", "--recover --yes", interruption=Interruption(Do.RESTORE)).code == 130
    reach_healthy_cluster(team, "colleague")


def test_a_clone_finishes_a_restore_with_the_backup_on_the_machines(team: Team) -> None:
    team.clone("prod", "clone")
    assert team.deploy("prod", RESTORE, interruption=Interruption(Do.RESTORE)).code == 130
    Path(BACKUP).unlink()
    reach_healthy_cluster(team, "clone")


@pytest.mark.parametrize("refresh", ["adopt", "pull"])
def test_a_lost_key_does_not_finish_the_rotation(team: Team, refresh: str) -> None:
    team.shell("rm -r prod")
    team.deploy("prod", "--adopt 127.0.0.1 --yes")
    if refresh == "adopt":
        assert "tls renew" not in team.deploy("colleague", "--adopt 127.0.0.1 --yes").output
    else:
        team.pull("prod", "colleague")
    for words in ("renew --all --install", "init --rotate forget --install", "client new --role admin"):
        assert team.tls("colleague", words).code == 2
    assert len(team.scene.machines[1].authorities) == 2


def test_nodes_that_crash_after_an_upgrade_get_the_former_package_back(team: Team) -> None:
    package = team.site.package("0.14.0+2", f"[ ! -e {Path('broken').absolute()} ] || exit 1")
    team.deploy("prod", f"--upgrade --restart --yes --package {package}")
    team.shell("touch broken")
    team.stop_node(1)
    (back,) = (offer for offer in advice_in(team.deploy("prod")) if "--upgrade" in offer)
    assert (team.run("prod", back).code, team.site.installed(1)[-1]) == (0, "0.14.0+1")
