"""`raftctl deploy` and the members' shared revocations, on the machines of loopback.py."""

import re
import shutil
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftctl.deploy import runner
from raftctl.deploy.steps import DeployStep, Do
from raftctl.pki import open_pki
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.revocation_file import read_revocations, write_revocations
from raftnode.wire.revocations import by_serial
from tests.deployment.loopback import FIRST, Loopback


@pytest.fixture(autouse=True)
def no_wait_for_locks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "time", SimpleNamespace(time=time.time, sleep=lambda seconds: None))


def shared(site: Loopback, number: int = 1) -> set[str]:
    return set(read_revocations(RealFilesystem(), str(site.data(number))).revocations)


def certificate(name: str, directory: str = "prod") -> str:
    return by_serial(open_pki(f"{directory}/pki").current[name].serial)


def texts(result: dict[str, Any], action: str) -> list[str]:
    return [step["text"] for step in result["steps"] if step["action"] == action]


def as_colleague(site: Loopback, line: str) -> None:
    """Run a command with another admin's credentials and without the directory, so that only the list learns of it."""
    if not Path("elsewhere").exists():
        site.raftctl("tls client colleague --role admin -f prod/cluster.toml")
        Path("elsewhere").mkdir()
        shutil.move("prod/pki/colleague", "elsewhere")
    site.raftctl(f"{line} -e 127.0.0.1:{site.port} --credentials elsewhere/colleague")


def test_the_revocations_of_the_file_are_carried_over_once(site: Loopback) -> None:
    site.form(1)
    open_pki("prod/pki").add_revocations(["name:billing", "serial:0A"])
    assert texts(site.deploy("--dry-run"), "share") == ["add to the members' shared revocations: 0A, billing"]
    assert shared(site) == set()
    site.deploy()
    assert (shared(site), site.deploy()["steps"]) == ({"name:billing", "serial:0A"}, [])


def test_the_file_gets_the_revocations_of_the_list(site: Loopback) -> None:
    """A node needs them there after a downgrade."""
    site.form(1)
    as_colleague(site, "tls revoke billing --unknown")
    site.deploy("--remove n1", 6)
    assert texts(site.deploy("--dry-run"), "send_certificate")
    assert open_pki("prod/pki").access.revocations == set(), "a refusal and a dry run change nothing"
    site.deploy()
    assert "billing" in (site.data(1) / "tls/access.toml").read_text()
    assert site.deploy()["steps"] == []


def test_a_node_that_was_removed_by_hand_joins_with_a_new_certificate(site: Loopback) -> None:
    site.form(1, 2, 3)
    old = certificate("n3")
    site.wipe(3, keep="tls")
    as_colleague(site, "member remove n3 --yes")
    assert old in shared(site) - open_pki("prod/pki").access.revocations
    site.deploy()
    assert certificate("n3") != old
    site.raftctl("wait --up n3")


def test_a_rebuilt_node_loses_its_old_key_and_works(site: Loopback) -> None:
    site.form(1, 2, 3)
    old = certificate("n3")
    site.wipe(3)
    site.deploy("--remove n3 --yes")
    assert shared(site) | shared(site, 2) == {old}
    assert site.deploy()["steps"] == []
    site.raftctl("wait --up n3")


def test_a_deployment_goes_on_after_its_admin_was_revoked_elsewhere(site: Loopback) -> None:
    site.form(1)
    as_colleague(site, "tls revoke admin --unknown")
    site.deploy()
    assert site.deploy()["steps"] == []


@pytest.mark.parametrize("has_ca", [True, False], ids=["stale directory", "new CA"])
def test_a_restore_keeps_the_revocations_and_admits_its_admin(site: Loopback, has_ca: bool) -> None:
    site.form(1)
    site.raftctl("kv put key value")
    as_colleague(site, "tls revoke admin --unknown")
    as_colleague(site, "snapshot save backup.snap")
    site.power_off(1)
    if not has_ca:
        shutil.rmtree("prod")
    site.write_file(2)

    notes = site.deploy(f"--restore backup.snap --package {FIRST} --yes")["notes"]
    assert any("admin is revoked, so you get the admin admin2" in note for note in notes)
    assert site.raftctl("whoami")["name"] == "admin2"
    assert site.raftctl("kv get key")["value"] == "value"
    assert "name:admin" in shared(site, 2) & open_pki("prod/pki").access.revocations
    assert site.deploy()["steps"] == []


def back_up_and_revoke(site: Loopback) -> None:
    """Only the members' list gets the revocation."""
    site.raftctl("snapshot save backup.snap")
    as_colleague(site, "tls revoke billing --unknown")


@pytest.fixture
def first_lists(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> list[set[str]]:
    """Gets the list of n1 before each start."""
    found, take = [], runner.Runner.take

    def look_and_take(self: runner.Runner, step: DeployStep) -> None:
        if step.action is Do.START:
            found.append(shared(site))
        take(self, step)

    monkeypatch.setattr(runner.Runner, "take", look_and_take)
    return found


@pytest.mark.parametrize("identity", ["intact", "damaged"])
def test_the_restore_of_an_earlier_backup_starts_with_the_list(
    site: Loopback, first_lists: list[set[str]], identity: str
) -> None:
    site.form(1)
    back_up_and_revoke(site)
    if identity == "damaged":
        site.systemctl(1, "stop raftnode.service")
        (site.data(1) / "identity.json").write_text("damaged")
    site.deploy("--restore backup.snap --yes")
    assert first_lists == [set(), {"name:billing"}]


def test_a_revocation_during_a_restore_is_kept(
    site: Loopback, first_lists: list[set[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    site.form(1)
    site.raftctl("snapshot save backup.snap")
    take = runner.Runner.take

    def take_and_revoke(self: runner.Runner, step: DeployStep) -> None:
        take(self, step)
        if step.action is Do.STOP:
            write_revocations(RealFilesystem(), str(site.data(1)), ["name:billing"])

    monkeypatch.setattr(runner.Runner, "take", take_and_revoke)
    assert site.deploy("--restore backup.snap --yes", 7)["code"] == "E_STALE"
    site.deploy("--restore backup.snap --yes")
    assert first_lists == [set(), {"name:billing"}]


@pytest.mark.long
def test_a_restore_names_each_unreadable_list_and_needs_an_intact_one(site: Loopback) -> None:
    site.form(1, 2)
    back_up_and_revoke(site)
    for number in (1, 2):
        site.systemctl(number, "stop raftnode.service")
    intact = (site.data(2) / "revoked.json").read_bytes()
    for number, file in ((1, "revoked.json"), (2, "revoked.json"), (1, "tls/access.toml")):
        (site.data(number) / file).write_text("damaged")
    site.deploy("--restore backup.snap --yes", 6)
    (site.data(2) / "revoked.json").write_bytes(intact)
    notes = " ".join(site.deploy("--restore backup.snap --yes")["notes"])
    assert re.findall(r"cannot read (\S+) on ([\d.]+)", notes) == [
        ("revoked.json", "127.0.0.1"),
        ("access.toml", "127.0.0.1"),
    ]
    assert shared(site) == {"name:billing"}


@pytest.mark.long
def test_the_backup_of_a_drill_locks_production_out_neither_before_its_restore_nor_after(site: Loopback) -> None:
    site.form(1)
    old = certificate("n1")
    site.raftctl("snapshot save backup.snap")
    shutil.copytree("prod", "drill")
    site.power_off(1)
    site.write_file(2, directory="drill")
    site.deploy(f"--restore backup.snap --package {FIRST} --yes", directory="drill")
    site.raftctl(f"snapshot save drill.snap -e 127.0.0.2:{site.port} --credentials drill/pki/admin")
    assert site.raftctl("snapshot inspect drill.snap")["revoked"] == [old]

    site.boot(1)
    site.deploy("--restore drill.snap", 2)
    site.deploy()
    assert old not in shared(site) | open_pki("prod/pki").access.revocations
    site.deploy("--restore drill.snap --yes")
    assert certificate("n1") != old
    assert old in shared(site)


@pytest.mark.long
def test_a_recovery_keeps_the_revocations_despite_a_damaged_list(site: Loopback) -> None:
    site.form(1, 2, 3, 4)
    as_colleague(site, "tls revoke billing --unknown")
    for number in (3, 4):
        site.power_off(number)
    (site.data(1) / "revoked.json").write_text("damaged")
    site.write_file(1)
    site.deploy("--recover --yes")
    assert "name:billing" in site.raftctl("snapshot inspect prod/deployed/rescue.snap")["revoked"]
    assert shared(site) >= {"name:billing", certificate("n2"), certificate("n3")}
