"""A restore from an old copy of the directory locks out the lost machines of loopback.py."""

import shutil
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftctl.deploy import runner
from raftctl.deploy.state import load_state
from raftctl.deploy.steps import DeployStep, Do
from raftctl.pki import open_pki
from raftnode.cli_common.errors import RefusedError
from tests.deployment.loopback import FIRST, Loopback


@pytest.fixture(autouse=True)
def _no_wait_for_locks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "time", SimpleNamespace(time=time.time, sleep=lambda _: None))


def back_up(site: Loopback) -> None:
    Path("fetched").mkdir()
    site.raftctl("snapshot save fetched/backup.snap")
    shutil.copy("fetched/backup.snap", "alone.snap")
    shutil.copy(site.data(1) / "tls/deployment.json", "fetched")


def restore(site: Loopback, backup: str = "fetched/backup.snap", code: int = 0) -> dict[str, Any]:
    return site.deploy(f"--restore {backup} --package {FIRST} --yes", code, directory="copy")


def connect(site: Loopback, credentials: str | Path, code: int = 0, machine: int = 3) -> None:
    """Ask for no data, because a former member gets none even with a valid certificate."""
    site.raftctl(f"whoami -e 127.0.0.{machine}:{site.port} --credentials {credentials}", code)


@pytest.fixture
def lost(site: Loopback) -> Loopback:
    """The copy lacks n1's renewal, n2 and the gateways. Both machines are lost, and its file has n1 on a third."""
    site.form(1)
    shutil.copytree("prod", "copy")
    site.write_file(1, learner=2)
    site.raftctl("tls renew n1 -f prod/cluster.toml")
    site.raftctl("tls gateway n1 n2 -f prod/cluster.toml")
    site.deploy()
    back_up(site)
    site.power_off(1)
    site.power_off(2)
    file = Path("copy/cluster.toml")
    file.write_text(file.read_text().replace("127.0.0.1:", "127.0.0.3:"))
    return site


def assert_locked_out(site: Loopback) -> None:
    for name in ("n1", "n2", "n1-gateway", "n2-gateway"):
        connect(site, f"prod/pki/{name}", 9)
    connect(site, site.data(3) / "tls")
    connect(site, "prod/pki/admin")


@pytest.mark.parametrize("has_state", [True, False])
def test_a_restore_revokes_the_keys_that_only_the_record_shows(lost: Loopback, has_state: bool) -> None:
    if not has_state:
        shutil.rmtree("copy/deployed")
    shutil.copytree("copy/pki/n1", "first")
    planned = restore(lost, "fetched/backup.snap --dry-run")["steps"]
    assert [step["nodes"] for step in planned if step["action"] == "revoke"] == [["n1"], ["n2"]]
    restore(lost)
    assert_locked_out(lost)
    connect(lost, "first", 9)

    assert not restore(lost)["changed"]
    revoked = open_pki("copy/pki").access.revoked_serials
    restore(lost, "fetched/backup.snap --again")
    assert open_pki("copy/pki").access.revoked_serials == revoked


@pytest.mark.long
@pytest.mark.parametrize(("before", "backup"), [(Do.REVOKE, "alone.snap"), (Do.COMMIT, "fetched/backup.snap")])
def test_an_interrupted_restore_revokes_them_too(lost: Loopback, before: Do, backup: str) -> None:
    take = runner.Runner.take

    def fail(self: runner.Runner, step: DeployStep) -> None:
        if step.action is before:
            raise RefusedError("interrupted", "by the test", "repeat it")
        take(self, step)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(runner.Runner, "take", fail)
        restore(lost, code=7)
    restore(lost, backup)
    assert_locked_out(lost)


def test_a_restore_without_the_record_warns_and_can_be_repeated_with_it(lost: Loopback) -> None:
    first = restore(lost, "alone.snap")
    assert any("deployment*.json" in note for note in first["notes"])
    assert restore(lost)["cluster"] == first["cluster"]
    assert_locked_out(lost)


@pytest.mark.long
def test_a_restore_names_the_keys_that_it_cannot_judge(site: Loopback) -> None:
    """An empty machine has n1's address, and n2 has a certificate but was never deployed."""
    site.form(1)
    shutil.copytree("prod", "copy")
    site.write_file(1, 2)
    site.raftctl("tls node n2 -f prod/cluster.toml")
    site.write_file(1)
    site.raftctl("tls renew n1 -f prod/cluster.toml")
    site.deploy()
    back_up(site)
    site.wipe(1)
    shutil.rmtree(site.root(1) / "var/lib/raftnode-backups")

    notes = restore(site)["notes"]
    assert any("keys of n1 are used again" in note for note in notes)
    connect(site, "copy/pki/n1", machine=1)
    connect(site, "prod/pki/n1", 9, machine=1)
    connect(site, "prod/pki/n2", machine=1)
    (advice,) = (note for note in notes if "tls revoke" in note)
    site.follow(advice)
    connect(site, "prod/pki/n2", 9, machine=1)


def test_a_restore_does_not_sign_with_a_ca_that_the_record_lists_as_lost(site: Loopback) -> None:
    site.form(1)
    shutil.move("prod", "copy")
    site.deploy("--adopt 127.0.0.1 --yes")
    back_up(site)
    site.power_off(1)
    site.write_file(3, directory="copy")

    assert restore(site, code=2)["code"] == "E_TLS_FILES"
    assert list(load_state(Path("copy/cluster.toml")).lost_authorities) == open_pki("copy/pki").authority_names
    assert not Path("copy/pki/n3").exists()


@pytest.mark.long
def test_a_repetition_with_the_record_locks_out_a_machine_whose_address_is_used_again(site: Loopback) -> None:
    site.form(1)
    shutil.copytree("prod", "copy")
    site.raftctl("tls renew n1 -f prod/cluster.toml")
    site.deploy()
    back_up(site)
    site.wipe(1)
    shutil.rmtree(site.root(1) / "var/lib/raftnode-backups")

    restore(site, "alone.snap")
    assert any("deployment*.json" in note for note in restore(site, "alone.snap")["notes"])
    restore(site)
    connect(site, "prod/pki/n1", 9, machine=1)
    connect(site, site.data(1) / "tls", machine=1)


@pytest.mark.long
def test_a_listed_machine_that_is_off_is_admitted_until_it_is_removed(site: Loopback) -> None:
    site.form(1, learner=2)
    shutil.copytree("prod", "copy")
    back_up(site)
    site.power_off(2)

    assert any("--remove n2" in note for note in restore(site, code=7)["notes"])
    connect(site, site.data(2) / "tls", machine=1)
    site.write_file(1, directory="copy")
    site.deploy("--remove n2 --yes", directory="copy")
    connect(site, site.data(2) / "tls", 9, machine=1)
