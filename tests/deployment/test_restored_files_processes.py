"""The files that `raftctl deploy --restore` leaves on the machines of loopback.py."""

import shutil
import time
import tomllib
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.deploy import runner
from raftctl.local.contexts import config_path, load_contexts
from tests.deployment.loopback import FIRST, Loopback


@pytest.fixture(autouse=True)
def _no_wait_for_locks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "time", SimpleNamespace(time=time.time, sleep=lambda _: None))


def test_a_new_directory_inherits_the_revocations_of_the_record_beside_the_backup(site: Loopback) -> None:
    """The directory has no state, so only its CA shows that the record belongs to the same deployment."""
    site.form(1)
    site.raftctl("tls client former --role admin -f prod/cluster.toml")
    shutil.copytree("prod/pki", "new/pki")
    site.raftctl("tls revoke former --offline -f prod/cluster.toml")
    site.deploy()
    Path("fetched").mkdir()
    site.raftctl("snapshot save fetched/backup.snap")
    shutil.copy(site.data(1) / "tls/deployment.json", "fetched")
    site.power_off(1)

    site.write_file(2, directory="new")
    site.deploy(f"--restore fetched/backup.snap --package {FIRST} --yes", directory="new")
    put = f"kv put key value -e 127.0.0.2:{site.port} --credentials new/pki"
    site.raftctl(f"{put}/admin")
    site.raftctl(f"{put}/former", 9)


def test_a_restore_replaces_the_cluster_file_of_a_machine(site: Loopback) -> None:
    """The boot line and `--adopt` read that file, which would name the former cluster and its members."""
    site.form(1)
    site.raftctl("snapshot save backup.snap")
    site.write_file(1, 2)
    restored = site.deploy("--restore backup.snap --yes")["cluster"]["id"]
    for number in (1, 2):
        file = tomllib.loads((site.root(number) / "etc/raftnode/cluster.toml").read_text())
        assert (file["cluster"].get("id"), len(file["node"])) == (restored, 2)


def test_a_drill_that_becomes_the_current_context_ends_with_the_way_back(site: Loopback) -> None:
    site.write_file(1)
    assert "context use" not in str(site.deploy(f"--package {FIRST}")["notes"])
    site.raftctl("snapshot save backup.snap")
    site.write_file(2, directory="drill", name="drill")
    warning = site.deploy(f"--restore backup.snap --package {FIRST} --yes", directory="drill")["notes"][-1]
    assert warning.startswith("warning: ")
    assert load_contexts(config_path()).current == "drill"

    site.follow(warning)
    assert "context use" not in str(site.deploy(directory="drill")["notes"])
    assert load_contexts(config_path()).current == "prod"


def test_a_new_context_that_a_variable_overrides_says_so(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", "127.0.0.1:1")
    site.write_file(1)
    notes = site.deploy(f"--package {FIRST}")["notes"]
    assert notes[-1].startswith("warning: context prod is overridden by RAFTCTL_ENDPOINTS=127.0.0.1:1; ")
