"""A step that fails on some of the machines of loopback.py."""

from pathlib import Path

import pytest

from raftctl import main
from raftctl.deploy.machines import MachineError
from raftctl.deploy.site import Site
from tests.deployment.loopback import Loopback


def break_step(patch: pytest.MonkeyPatch, step: str, *names: str) -> list[str]:
    """Make a step of steps.sh fail for some nodes. The returned list gets a name for each failure."""
    failed, run = [], Site.run

    def fail_or_run(self, place, *words, files=None):
        if words[0] == step and place.name in names:
            failed.append(place.name)
            raise MachineError("No space left on device")
        return run(self, place, *words, files=files)

    patch.setattr(Site, "run", fail_or_run)
    return failed


def test_settings_that_fail_on_one_node_reach_no_other(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    site.form(1, 2)
    Path("prod/node.toml").write_text('[log]\nlevel = "warn"\n')
    failed = break_step(monkeypatch, "settings", "n1", "n2")
    assert site.deploy(code=7)["error"] == "cannot send and reload node.toml (log.level)"
    assert len(failed) == 1


def test_after_a_failure_the_running_nodes_keep_their_settings(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    """The run continues with the other machines, but new settings may have caused the failure."""
    site.form(1, 2)
    site.raftctl("tls renew n2 -f prod/cluster.toml")
    Path("prod/node.toml").write_text('[log]\nlevel = "warn"\n')
    break_step(monkeypatch, "certificate", "n2")
    site.deploy(code=7)
    assert 'level = "warn"' not in (site.data(1) / "node.toml").read_text()


@pytest.mark.long
def test_a_change_needs_one_machine_that_records_it(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    site.form(1, 2)
    Path("prod/node.toml").write_text('[log]\nlevel = "warn"\n')
    settings = [site.data(number) / "node.toml" for number in (1, 2)]
    before = [path.read_text() for path in settings]
    with monkeypatch.context() as patch:
        break_step(patch, "record", "n1", "n2")
        assert site.deploy(code=7)["code"] == "E_MACHINE_FAILED"
    assert [path.read_text() for path in settings] == before

    break_step(monkeypatch, "record", "n2")
    assert any("cannot record the deployment on n2" in note for note in site.deploy()["notes"])
    assert all('level = "warn"' in path.read_text() for path in settings)


def test_json_hides_no_warning_of_a_restore(
    site: Loopback, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    site.form(1)
    site.raftctl("snapshot save backup.snap")
    site.power_off(1)
    site.write_file(2)
    assert main.run(["deploy", "prod/cluster.toml", "--restore", "backup.snap", "--dry-run", "-o", "jsonl"]) == 0
    assert "cannot stop n1" in capsys.readouterr().err

    break_step(monkeypatch, "backup", "n2")
    assert "cannot stop n1" in str(site.deploy("--restore backup.snap --yes", 7))
