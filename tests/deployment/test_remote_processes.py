"""The backups' remote across restores and drills, on the machines of loopback.py."""

import json
import shutil
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.deploy import runner
from raftctl.deploy.steps import DeployStep, Do
from raftctl.main import run
from raftnode.cli_common.errors import Unreachable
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


@pytest.mark.long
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


@pytest.mark.long
def test_the_newest_record_beside_a_backup_is_taken_over_only_after_the_confirmation(site: Loopback) -> None:
    """The remote has kept the first deployment.json, so the revocation is only under a name with a serial."""
    copy = form_with_remote(site)
    shutil.copytree("prod", "older")
    site.raftctl("tls revoke 0123456789 --unknown --offline -f prod/cluster.toml")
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


@pytest.mark.long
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


def rotate(site: Loopback, directory: str = "prod") -> None:
    for words in ("init --rotate trust", "init --rotate sign", "renew --all", "init --rotate forget"):
        site.raftctl(f"tls {words} --install -f {directory}/cluster.toml")


def is_admitted(site: Loopback, number: int, credentials: str) -> bool:
    """Return whether a client may write, after it has got the new ca.crt."""
    shutil.copy(site.data(number) / "tls/ca.crt", credentials)
    code = run(["kv", "put", "probe", "1", "-e", f"127.0.0.{number}:{site.port}", "--credentials", credentials])
    assert code in (0, 9)
    return code == 0


def lose_site_after_a_rotation(site: Loopback) -> Path:
    """Return a backup from before the rotation. `older` is a copy from that time, for the second machine."""
    copy = form_with_remote(site)
    site.raftctl("tls token ci --role writer --install -f prod/cluster.toml")
    shutil.copytree("prod", "older")
    shutil.copytree("prod/pki/admin", "leaver")
    site.write_file(2, directory="older")
    rotate(site)
    site.raftctl("tls revoke ci -f prod/cluster.toml")
    site.deploy()
    site.systemctl(1, "start raftnode-backup")
    site.power_off(1)
    return copy


def make_room_for_a_new_ca(directory: str) -> None:
    Path("forgotten").mkdir()
    for path in Path(directory, "pki").iterdir():
        if path.name != "access.toml":
            path.rename(Path("forgotten", path.name))


@pytest.mark.long
@pytest.mark.parametrize(("way_out", "has_state"), [("current key", True), ("new CA", True), ("current key", False)])
def test_a_restore_refuses_a_forgotten_ca_and_each_way_out_survives_an_interruption(
    site: Loopback, monkeypatch: pytest.MonkeyPatch, way_out: str, has_state: bool
) -> None:
    copy = lose_site_after_a_rotation(site)
    if not has_state:
        shutil.rmtree("older/deployed")
        Path("older/pki/access.toml").unlink()
    restore, before = f"--restore {copy} --package {FIRST}", files("older")
    for option in ("--dry-run", "--yes"):
        assert site.deploy(f"{restore} {option}", 6, "older")["code"] == "E_FORGOTTEN_CA"
    assert files("older") == before

    if way_out == "current key":
        shutil.copy("prod/pki/ca.key", "older/pki")
        assert site.deploy(f"{restore} --yes", 6, "older")["code"] == "E_FORGOTTEN_CA"
        record = json.loads(copy.with_name("deployment.json").read_text())
        Path("older/pki/ca.crt").write_text(record["authorities"])
    else:
        make_room_for_a_new_ca("older")

    take = runner.Runner.take

    def fail_before_the_commit(own: runner.Runner, step: DeployStep) -> None:
        if step.action is Do.COMMIT:
            raise Unreachable("the network is down", "", "")
        take(own, step)

    with monkeypatch.context() as patch:
        patch.setattr(runner.Runner, "take", fail_before_the_commit)
        site.deploy(f"{restore} --yes", 7, "older")
    if has_state:
        assert 'name = "ci"' in (site.data(2) / "tls/access.toml").read_text().partition("[[revoked]]")[2]
    site.deploy(f"{restore} --yes", directory="older")
    assert not site.deploy(f"{restore} --yes", directory="older")["changed"]
    assert is_admitted(site, 2, "older/pki/admin")
    assert not is_admitted(site, 2, "leaver")


@pytest.mark.long
def test_a_wiped_machines_record_refuses_a_forgotten_ca_too(site: Loopback) -> None:
    """The machine has joined after the copy was made, so the copy does not know it as a member."""
    copy = lose_site_after_a_rotation(site)
    backups = site.root(2) / "var/lib/raftnode-backups"
    backups.mkdir()
    copy.with_name("deployment.json").rename(backups / "deployment.json")
    refusal = site.deploy(f"--restore {copy} --yes", 6, "older")
    assert refusal["code"] == "E_FORGOTTEN_CA"
    assert "on 127.0.0.2" in refusal["why"]


@pytest.mark.long
def test_the_way_out_works_on_a_machine_that_has_missed_the_rotation(site: Loopback) -> None:
    form_with_remote(site)
    site.raftctl("tls revoke 0123456789 --unknown -f prod/cluster.toml")
    site.deploy()
    shutil.copytree("prod", "older")
    site.power_off(1)
    site.write_file(2)
    (copy,) = Path("offsite/n1").glob("*.snap")
    site.deploy(f"--restore {copy} --yes")
    rotate(site)
    site.systemctl(2, "start raftnode-backup")
    site.power_off(2)
    (site.root(1) / "off").unlink()

    restore = f"--restore {max(Path('offsite').glob('*/n2/*.snap'))} --yes"
    assert site.deploy(restore, 6, "older")["next"].startswith("on 127.0.0.1, stop the node")
    site.wipe(1)
    make_room_for_a_new_ca("older")
    site.deploy(restore, directory="older")
    assert not is_admitted(site, 1, "forgotten/admin")


@pytest.mark.long
def test_a_restore_without_the_directory_names_what_else_the_record_has(site: Loopback) -> None:
    copy = form_with_remote(site)
    for words in (
        "client billing --role writer --prefix billing/",
        "client gone --role reader",
        "revoke gone",
        "token ci --role writer",
        "gateway n1 --host etcd.example.org",
    ):
        site.raftctl(f"tls {words} -f prod/cluster.toml")
    site.deploy("--gateway")
    site.systemctl(1, "start raftnode-backup")
    site.power_off(1)
    site.write_file(2, directory="new")
    restore = f"--restore {copy} --package {FIRST}"

    def warnings(options: str) -> str:
        notes = site.deploy(f"{restore} --dry-run {options}", directory="new")["notes"]
        return "\n".join(note for note in notes if "the record beside the backup" in note)

    for word in ("--gateway", "--host=etcd.example.org", "backup.toml", "tokens of ci,", "the clients billing of"):
        assert word in warnings("")
    assert "--gateway" not in warnings("--gateway") + warnings("--no-gateway")

    Path("new/pki").mkdir()
    for name in ("ca.key", "ca.crt"):
        shutil.copy(f"prod/pki/{name}", "new/pki")
    assert "billing" not in warnings("")
    notes = site.deploy(f"{restore} --yes", directory="new")["notes"]
    site.follow(next(note for note in notes if "--host=" in note))
    started = site.follow(notes[-1])
    assert "start_gateway" in {step["action"] for step in started["steps"]}

    site.deploy("--no-gateway", directory="new")
    for words in ("init --rotate trust", "init --rotate sign", "renew --all"):
        site.raftctl(f"tls {words} --install -f new/cluster.toml")
    refusal = site.raftctl("tls init --rotate forget --install -f new/cluster.toml", 6)
    assert "certificates of billing, which" in refusal["why"]
    site.follow(refusal["next"])
    site.raftctl("tls init --rotate forget --install -f new/cluster.toml")


def test_a_restore_from_before_an_unfinished_rotation_says_so(site: Loopback) -> None:
    copy = form_with_remote(site)
    shutil.copytree("prod", "older")
    site.raftctl("tls init --rotate trust --install -f prod/cluster.toml")
    site.systemctl(1, "start raftnode-backup")
    site.power_off(1)
    site.write_file(2, directory="older")
    notes = site.deploy(f"--restore {copy} --dry-run", directory="older")["notes"]
    assert sum("an unfinished rotation" in note for note in notes) == 1
