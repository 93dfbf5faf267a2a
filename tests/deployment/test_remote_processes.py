"""The backups' remote across restores and drills, on the machines of loopback.py."""

import json
import shutil
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.deploy import runner
from raftctl.main import run
from tests.deployment.loopback import FIRST, Loopback


@pytest.fixture(autouse=True)
def no_wait_for_locks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "time", SimpleNamespace(time=time.time, sleep=lambda _: None))


def files(directory: str | Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in Path(directory).rglob("*") if path.is_file()}


def form_with_remote(site: Loopback) -> Path:
    """Form a cluster on the first machine, and return the copy of its backup."""
    site.write_file(1)
    Path("prod/backup.toml").write_text(f'remote = "{Path("offsite").absolute()}"\n')
    Path("prod/rclone.conf").write_text("secret")
    site.deploy(f"--package {FIRST}")
    site.raftctl("kv put key value")
    site.systemctl(1, "start raftnode-backup")
    (copy,) = Path("offsite/n1").glob("*.snap")
    return copy


def test_a_drill_copies_into_its_own_folder_which_a_later_restore_inherits(
    site: Loopback, capsys: pytest.CaptureFixture[str]
) -> None:
    copy = form_with_remote(site)
    assert site.deploy("--list-backups")["remote_folder"] is None
    production = files("offsite/n1")
    shutil.copytree("prod", "drill")
    file = Path("drill/cluster.toml")
    file.write_text(file.read_text().replace("127.0.0.1:", "127.0.0.2:"))
    site.power_off(1)

    first = site.deploy(f"--restore {copy} --yes", directory="drill")
    folder = first["cluster"]["id"]
    assert any("offsite/NEW_CLUSTER_ID/NODE" in note for note in first["notes"])
    site.systemctl(2, "start raftnode-backup")
    second = site.deploy(f"--restore {copy} --again --yes", directory="drill")
    assert second["cluster"]["id"] != folder
    site.systemctl(2, "start raftnode-backup")
    assert files("offsite/n1") == production
    assert len(list(Path("offsite", folder, "n1").glob("*.snap"))) == 2

    Path("bare").mkdir()
    shutil.copy(file, "bare")
    for directory in ("drill", "bare"):
        assert site.deploy("--list-backups", directory=directory)["remote_folder"] == folder
    for code in (0, 4):
        assert run(["deploy", str(file), "--list-backups"]) == code
        assert f"offsite/{folder}/NODE" in capsys.readouterr().err
        site.power_off(2)


def test_after_the_loss_of_everything_the_key_is_kept_and_no_folder_is_guessed(
    site: Loopback, capsys: pytest.CaptureFixture[str]
) -> None:
    """The operator has only the remote, an offline copy of the CA's key, and the clients' files."""
    copy = form_with_remote(site)
    site.power_off(1)
    Path("new/pki").mkdir(parents=True)
    site.write_file(2, directory="new")
    for name in ("backup.toml", "rclone.conf", "pki/ca.key"):
        shutil.copy(f"prod/{name}", f"new/{name}")

    capsys.readouterr()
    assert run(["deploy", "new/cluster.toml", "--list-backups"]) == 0
    assert "offsite/CLUSTER_ID/NODE" in capsys.readouterr().err

    before = files("new")
    site.deploy(f"--restore {copy} --yes", 6, "new")
    assert files("new") == before

    shutil.copy("prod/pki/admin/ca.crt", "new/pki")
    site.deploy(f"--restore {copy} --yes --package {FIRST}", directory="new")
    assert Path("new/pki/ca.key").read_bytes() == Path("prod/pki/ca.key").read_bytes()
    assert (site.data(2) / "tls/ca.crt").read_bytes() == Path("prod/pki/ca.crt").read_bytes()


def test_the_newest_record_beside_a_backup_is_taken_over_only_after_the_confirmation(site: Loopback) -> None:
    """The remote has kept the first deployment.json, so the revocation is only under a name with a serial."""
    copy = form_with_remote(site)
    shutil.copytree("prod", "older")
    site.raftctl("tls revoke 0123456789 -f prod/cluster.toml")
    site.deploy()
    record = (site.data(1) / "tls/deployment.json").read_text()
    copy.with_name(f"deployment-{json.loads(record)['state']['stamp']['serial']}-0a1b2c3d.json").write_text(record)
    site.power_off(1)
    site.write_file(2, directory="older")

    before = files("older")
    plan = site.deploy(f"--restore {copy} --dry-run", directory="older")
    assert any(note.startswith("backup: cluster ") and ", 1 key," in note for note in plan["notes"])
    assert {"inherit", "restore"} <= {step["action"] for step in plan["steps"]}
    site.deploy(f"--restore {copy}", 2, "older")
    assert files("older") == before

    done = site.deploy(f"--restore {copy} --yes", directory="older")
    assert sum(note.startswith("backup: cluster ") for note in done["notes"]) == 1
    assert "123456789" in (site.data(2) / "tls/access.toml").read_text()


def test_a_restore_sends_no_certificate_that_the_record_beside_its_backup_revokes(site: Loopback) -> None:
    """The confirmed plan was made before the record was taken over, so it would send that certificate."""
    copy = form_with_remote(site)
    site.raftctl("tls node n2 -f prod/cluster.toml")
    shutil.copytree("prod", "older")
    revoked = Path("older/pki/n2/node.crt").read_bytes()
    site.raftctl("tls revoke n2 -f prod/cluster.toml")
    site.deploy()
    shutil.copy(site.data(1) / "tls/deployment.json", copy.parent)
    site.power_off(1)
    site.write_file(2, directory="older")
    site.deploy(f"--restore {copy} --yes", directory="older")
    assert (site.data(2) / "tls/node.crt").read_bytes() != revoked
