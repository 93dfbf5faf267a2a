"""Prints the tables that a release's own tests of raftctl did not print. record.py runs this with the release."""

from pathlib import Path

import msgspec
import pytest

from raftctl.deploy.machines import Machines
from tests.deployment.world import EMPTY
from tests.raftctl.conftest import Cli, clean_environment, cli  # noqa: F401


def test_the_backups_of_a_deployment(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    monkeypatch.setattr(Machines, "run", lambda *_: msgspec.json.encode(EMPTY))
    file = tmp_path / "cluster.toml"
    file.write_text('[cluster]\nname = "prod"\n[[node]]\nid = 1\nname = "n1"\naddress = "m1:7001"\n')
    assert cli("deploy --list-backups", str(file)).code == 0
