"""If nothing names a cluster, raftctl asks the node that is installed on this machine."""

from pathlib import Path

import pytest

from tests.raftctl.conftest import Cli
from tests.support.processes import free_ports


@pytest.mark.parametrize("tls", ["--tls", "--no-tls"])
def test_the_services_data_directory_names_the_node(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tls: str
) -> None:
    """Any other source takes precedence. If the node is down, doctor names its directory."""
    (port,), data, unit = free_ports(1), tmp_path / "a b" / "data" / "n1", tmp_path / "raftnode.service"
    assert cli(f"cluster init --name demo --nodes 1 --base-port {port} {tls}", str(tmp_path / "a b")).code == 0
    (tmp_path / "contexts.toml").unlink(missing_ok=True)
    (data / "tls").mkdir(exist_ok=True)
    unit.write_text(f'[Service]\nExecStart=\nExecStart=raftnode run --data-dir "{data}"\n')
    monkeypatch.setattr("raftctl.local.node.UNITS", (str(unit),))
    found = cli("config explain -o json").json
    assert found["endpoints"] == [f"127.0.0.1:{port}"]
    assert found["credentials"] == (str(data / "tls") if tls == "--tls" else None)
    assert f"--data-dir '{data}'" in cli("doctor --timeout 0.2s").err
    assert cli("config explain -e 127.0.0.1:1 -o json").json["credentials"] is None


def test_the_last_drop_in_with_a_data_directory_counts(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a command would go to the cluster of an old directory."""
    assert cli("cluster init --nodes 2", str(tmp_path / "demo")).code == 0
    for number in (1, 2, 3):
        (tmp_path / f"{number}.conf").write_text(f"ExecStart=raftnode run --data-dir={tmp_path}/demo/data/n{number}\n")
    (tmp_path / "4.conf").mkdir()
    monkeypatch.setattr("raftctl.local.node.UNITS", (f"{tmp_path}/*.conf",))
    assert cli("config explain -o json").json["endpoints"] == ["127.0.0.1:7002"]
