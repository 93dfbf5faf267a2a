"""The advice of `doctor` for real nodes and gateways of `cluster up`."""

import re
import shlex
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftctl.launcher.processes import lock_held, locked_by, send_signal
from tests.raftctl.conftest import Cli
from tests.support.processes import neighboring_ports
from tests.support.waiting import wait_until


@pytest.fixture
def trial(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Run three nodes and their gateways in the working directory."""
    port = neighboring_ports(6)
    assert cli(f"cluster init --base-port {port}", str(tmp_path / "a trial")).code == 0
    monkeypatch.chdir(tmp_path / "a trial")
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", f"127.0.0.1:{port}")
    try:
        assert cli(f"cluster up --gateway --gateway-port {port + 3}").code == 0
        wait_until(lambda: len(serving(cli)) == 3)
        yield
    finally:
        assert cli("cluster down").code == 0


def serving(cli: Cli) -> list[str]:
    return [each["url"] for each in cli("status -o json").json["gateways"] if each["state"] == "healthy"]


def finding(cli: Cli, code: str, subject: str | None = None, options: str = "") -> dict[str, Any]:
    """Wait for a finding. No finding on the way may name a firewall or systemd."""
    found = {}

    def is_found() -> bool:
        done = cli(f"doctor -o json {options}")
        assert not re.search("firewall|systemctl|journalctl", done.out)
        found.update({(each["code"], each["subject"]): each for each in done.json["findings"]})
        return (code, subject) in found

    wait_until(is_found)
    return found[code, subject]


@pytest.mark.usefixtures("trial")
def test_the_advice_brings_back_what_was_stopped(cli: Cli) -> None:
    urls = serving(cli)
    send_signal("gateways/n2", signal.SIGKILL)
    wait_until(lambda: not lock_held("gateways/n2"))
    with socket.create_server(("127.0.0.1", 0)) as taken:
        # The port of this failed start must not get into the advice.
        assert cli(f"cluster up --gateway --gateway-port {taken.getsockname()[1] - 1}").code == 8
    assert cli("cluster down --node n2 --node n3").code == 0
    finding(cli, "quorum.lost")
    assert b"gateway.serving" in subprocess.check_output(["sh", "-c", finding(cli, "gateway.unhealthy", "n1")["next"]])
    for command in [finding(cli, "gateway.down", name)["next"] for name in ("n2", "n3")]:
        assert cli(*shlex.split(command)[1:]).code == 0
    wait_until(lambda: serving(cli) == urls)


@pytest.mark.usefixtures("trial")
def test_a_restart_a_renamed_file_and_a_removal_need_no_service(cli: Cli) -> None:
    Path("data/n1/node.toml").write_text("[limits]\nquota_bytes = 12345678\n")
    restart = finding(cli, "settings.waiting", "n1", "--data-dir data/n1")["next"]
    assert restart == f"raftctl cluster restart -f '{Path('cluster.toml').absolute()}' --node n1"

    send_signal("gateways/n2", signal.SIGKILL)
    wait_until(lambda: not lock_held("gateways/n2"))
    renamed = Path("cluster.toml").rename("other.toml")
    try:
        assert "other.toml" in finding(cli, "gateway.down", "n2", "-f other.toml")["next"]
        assert "other.toml" in finding(cli, "gateway.down", "n2")["next"]
    finally:
        renamed.rename("cluster.toml")

    done = cli("member remove n3 --yes")
    assert done.code == 0, done.err
    assert finding(cli, "gateway.removed")["next"] == f"kill {locked_by('gateways/n3')}"
