"""member update --data-dir: what stopped nodes are told of members that moved."""

from pathlib import Path

import pytest

from raftnode.storage.address_overrides import FILE_NAME, AddressOverride, read_overrides
from raftnode.storage.data_dir import DataDir
from raftnode.testing.nodes import NodeProcesses
from tests.raftctl.conftest import Cli


@pytest.fixture
def data_dir(tmp_path: Path) -> str:
    """The data directory of n1, in a cluster whose members are at 127.0.0.1:7001 to 7003."""
    return str(NodeProcesses(tmp_path, [f"127.0.0.1:{port}" for port in (7001, 7002, 7003)]).data_dir("n1"))


def test_a_new_address_is_told_once_and_can_be_corrected(data_dir: str, cli: Cli) -> None:
    """The last one counts; the old one is always that of the configuration."""
    for address, changed in (("10.0.0.2:7001", True), ("10.0.0.2:7001", False), ("10.0.0.3:7001", True)):
        got = cli(f"member update n2 -o json --address {address} --data-dir", data_dir).json
        assert [directory["changed"] for directory in got["directories"]] == [changed]
    assert read_overrides(data_dir) == {2: AddressOverride("127.0.0.1:7002", "10.0.0.3:7001")}


def test_a_dry_run_tells_nothing(data_dir: str, cli: Cli) -> None:
    """It says what would change."""
    (got,) = cli("member update 2 --dry-run -o json --address 10.0.0.2:1 --data-dir", data_dir).json["directories"]
    assert (got["changed"], got["would_change"], got["previous_address"]) == (False, True, "127.0.0.1:7002")
    assert read_overrides(data_dir) == {}


@pytest.mark.parametrize(
    ("arguments", "code", "reason"),
    [
        ("n9 --address 10.0.0.2:1", 3, "the cluster has: n1, n2, n3"),
        ("n2 --address 127.0.0.1:7003", 6, "n3 (id 3) has it"),
        ("n2 --address 0.0.0.0:7001", 2, "0.0.0.0:7001 cannot be a member"),
    ],
)
def test_an_impossible_move_is_refused(data_dir: str, cli: Cli, arguments: str, code: int, reason: str) -> None:
    """As the leader would refuse it."""
    got = cli(f"member update {arguments} --data-dir", data_dir)
    assert (got.code, reason in got.err) == (code, True), got.err


def test_a_running_node_is_not_told(data_dir: str, cli: Cli) -> None:
    """It reads the addresses when it starts."""
    running = DataDir.open(data_dir)
    try:
        got = cli("member update n2 --address 10.0.0.2:1 --data-dir", data_dir)
    finally:
        running.close()
    assert got.code != 0
    assert "stop that process first" in got.err


def test_a_damaged_file_says_how_to_replace_it(data_dir: str, cli: Cli) -> None:
    """Nothing else is lost with it."""
    Path(data_dir, FILE_NAME).write_text("{")
    got = cli("member update n2 --address 10.0.0.2:1 --data-dir", data_dir)
    assert f"delete {FILE_NAME}" in got.err
