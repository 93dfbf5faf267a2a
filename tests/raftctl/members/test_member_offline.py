"""member update --data-dir: what stopped nodes are told of members that moved."""

from contextlib import closing
from pathlib import Path

import pytest

from raftnode.core.membership import make_configuration
from raftnode.core.types import EntryKind, HardState, LogEntry
from raftnode.storage.address_overrides import FILE_NAME, AddressOverride, read_overrides
from raftnode.storage.data_dir import DataDir
from raftnode.storage.wal import Wal
from raftnode.testing.nodes import NodeProcesses
from raftnode.wire.peer import encode_member_context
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


def test_the_last_members_in_the_log_count(data_dir: str, cli: Cli) -> None:
    """n2 has returned as node 4, and n3 has left."""
    contexts = {1: encode_member_context("n1", "127.0.0.1:7001"), 4: encode_member_context("n2", "127.0.0.1:7004")}
    with closing(Wal.open(f"{data_dir}/wal")) as wal:
        wal.save_hard_state(HardState(1, 1))
        wal.append([LogEntry(1, 1, make_configuration([1, 4], contexts=contexts).encode(), EntryKind.CONFIGURATION)])
        wal.sync()
    assert cli("member update n2 --address 127.0.0.1:7003 --data-dir", data_dir).code == 0
    assert read_overrides(data_dir) == {4: AddressOverride("127.0.0.1:7004", "127.0.0.1:7003")}


def test_a_dry_run_tells_nothing(data_dir: str, cli: Cli) -> None:
    """It says what would change."""
    (got,) = cli("member update 2 --dry-run -o json --address 10.0.0.2:1 --data-dir", data_dir).json["directories"]
    assert (got["changed"], got["would_change"], got["previous_address"]) == (False, True, "127.0.0.1:7002")
    assert read_overrides(data_dir) == {}


@pytest.mark.parametrize(
    ("arguments", "code", "reason"),
    [
        ("n9 --address 10.0.0.2:1", 3, "has: n1 at 127.0.0.1:7001, n2 at 127.0.0.1:7002, n3 at 127.0.0.1:7003"),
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


def test_a_member_is_found_at_its_present_address(data_dir: str, cli: Cli) -> None:
    def update(which: str, address: str) -> int:
        return cli("member update", which, "--address", address, "--data-dir", data_dir).code

    assert update("127.0.0.1", "10.0.0.2:7001") == 2
    assert update("127.0.0.1:7002", "10.0.0.2:7001") == 0
    assert update("10.0.0.2", "10.0.0.3:7001") == 0
    assert [update(which, "10.0.0.4:7001") for which in ("10.0.0.2", "localhost", "")] == [3, 3, 3]
    assert read_overrides(data_dir) == {2: AddressOverride("127.0.0.1:7002", "10.0.0.3:7001")}


def test_an_address_names_the_same_member_in_each_directory(data_dir: str, cli: Cli) -> None:
    """Only the first directory has recorded an earlier move."""
    other = str(Path(data_dir).with_name("n3"))
    cli("member update n2 --address 10.0.0.2:7001 --data-dir", data_dir)
    got = cli("member update 10.0.0.2 --address 10.0.0.3:7001 -o json --data-dir", data_dir, "--data-dir", other)
    assert [directory["member"] for directory in got.json["directories"]] == ["n2", "n2"]
