"""An operator deploys from macOS, with packages that were built elsewhere."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.deployment.loopback import FIRST, Loopback
from tests.support.old_python import on_macos


def raftctl(line: str, code: int = 0) -> dict[str, Any]:
    done = subprocess.run([*on_macos("raftctl"), *line.split(), "-o", "json"], capture_output=True, text=True)
    assert done.returncode == code, done.stdout + done.stderr
    return json.loads(done.stderr if code else done.stdout)


@pytest.mark.long
def test_a_cluster_is_formed_grown_upgraded_and_adopted(site: Loopback) -> None:
    site.write_file(1)
    assert raftctl("deploy prod/cluster.toml", 2)["code"] == "E_NEEDS_LINUX"
    assert not site.data(1).exists()
    assert raftctl(f"deploy prod/cluster.toml --package {FIRST}")["changed"]
    raftctl("kv put greeting hello")

    # The kept copy of the package serves a new machine.
    site.write_file(1, 2, 3)
    assert raftctl("deploy prod/cluster.toml")["changed"]
    assert raftctl("deploy prod/cluster.toml --upgrade", 2)["code"] == "E_NEEDS_LINUX"
    raftctl(f"deploy prod/cluster.toml --upgrade --yes --package {site.package('0.14.0+2')}")
    assert site.installed(3) == [FIRST, "0.14.0+2"]

    raftctl("tls renew n1 -f prod/cluster.toml --install")
    raftctl("deploy other/cluster.toml --adopt 127.0.0.1 --yes")
    assert Path("other/cluster.toml").read_text() == Path("prod/cluster.toml").read_text()
    assert raftctl("kv get greeting")["value"] == "hello"
