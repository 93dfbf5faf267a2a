"""Each fault of a deployed cluster is cured by the command that `doctor` prints."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raftctl.main import run
from tests.deployment.loopback import FIRST, Loopback


def cure(site: Loopback, command: str) -> None:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "EDITOR": "touch"}
    subprocess.run(["bash", "-c", f"{command} --yes"], env=environment, check=True)
    site.raftctl("wait --health healthy --timeout 2m")


def advised(finding: dict[str, Any], option: str) -> str:
    (line,) = (line for line in finding["evidence"] if option in line)
    return line[line.index("raftctl ") :]


@pytest.mark.long
def test_the_printed_commands_cure_a_deployed_cluster(site: Loopback, capsys: pytest.CaptureFixture[str]) -> None:
    site.write_file(1, 2, 3)
    words = ["format", "--cluster-file", "prod/cluster.toml", "--name", "n3", "--data-dir", "empty"]
    subprocess.run([sys.executable, "-m", "raftnode", *words], check=True)
    site.form(1, 2, 3)
    site.raftctl("kv put kept yes")
    deploy = f"raftctl deploy {Path('prod/cluster.toml').absolute()}"
    shutil.copytree("prod/pki/admin", "monitor")

    # Start. The advice is the same for the operator, for a monitor, and on the machine.
    site.systemctl(3, "disable --now")
    assert site.finding("voter.down", "--credentials monitor")["next"] == deploy
    assert site.finding("process.none", f"--data-dir {site.data(3)}")["next"] == deploy
    assert (run(["status"]), deploy in capsys.readouterr().err) == (0, True)
    cure(site, site.finding("voter.down")["next"])

    # Change a setting that was edited on a machine.
    (site.data(2) / "node.toml").write_text('[raft]\nheartbeat_interval = "70ms"\n')
    cure(site, site.finding("settings.differ")["next"])
    assert "70ms" not in (site.data(2) / "node.toml").read_text()

    # Renew.
    site.systemctl(2, "disable --now")
    (site.data(2) / "tls/node.crt").write_text("")
    cure(site, site.raftctl(f"doctor --data-dir {site.data(2)}", 3)["findings"][0]["next"])

    # Rebuild a node that was formatted again.
    site.wipe(3, keep="tls")
    shutil.copytree("empty", site.data(3), dirs_exist_ok=True)
    site.systemctl(3, "start")
    rejected = site.finding("voter.rejected")
    assert "raftnode join" not in str(rejected)
    cure(site, rejected["next"])

    # Replace.
    site.power_off(3)
    site.raftctl("kv put led again --timeout 2m")
    site.write_file(1, 2, 4)
    cure(site, advised(site.finding("voter.down"), "--remove"))

    # Recover.
    for number in (2, 4):
        site.power_off(number)
    site.write_file(1)
    cure(site, advised(site.finding("quorum.lost"), "--recover"))
    assert site.raftctl("kv get kept")["value"] == "yes"


@pytest.mark.long
def test_the_printed_commands_reach_a_node_with_credentials(site: Loopback, capsys: pytest.CaptureFixture[str]) -> None:
    site.form(1, 2, 3)
    site.systemctl(2, "stop")
    own = site.root(2) / "credentials"
    (site.data(2) / "tls").rename(own)
    # A node keeps the --credentials of its last start.
    (site.data(2) / "tls-path").write_text(f"{own}\n")
    site.systemctl(2, "start")
    site.raftctl("tls client app --role writer -f prod/cluster.toml")
    site.raftctl("tls revoke app --offline -f prod/cluster.toml")
    site.raftctl("tls token ci --role writer -f prod/cluster.toml")
    site.deploy()
    site.raftctl(f"kv put k v -e 127.0.0.2:{site.port} --credentials prod/pki/app", 9)

    command = site.finding("tls.access-differs")["next"]
    for words in (["status"], ["tls", "status"]):
        assert (run(words), "--install" in capsys.readouterr().err) == (0, True)
    site.follow(command)
    site.raftctl(f"whoami -e 127.0.0.2:{site.port} --credentials prod/pki/ci")

    (own / "node.crt").write_text("")
    site.follow(site.finding("start.refused", f"--data-dir {site.data(2)}")["next"])
    assert (own / "node.crt").read_text() == Path("prod/pki/n2/node.crt").read_text()


def test_a_deployment_replaces_an_old_access_toml_of_a_gateway(site: Loopback) -> None:
    site.write_file(1)
    site.deploy(f"--package {FIRST} --gateway")
    site.raftctl("tls revoke 0123456789 --unknown --offline -f prod/cluster.toml")
    site.deploy()
    own = site.root(1) / "etc/raftnode-gateway/tls/access.toml"
    own.write_text("# from an older image\n")
    site.deploy()
    assert own.read_text() == Path("prod/pki/access.toml").read_text()
