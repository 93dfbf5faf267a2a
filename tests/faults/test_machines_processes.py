"""Three machines with a network: what `raftctl doctor --data-dir` says on the one that is in trouble.

What doctor prints is typed as it stands there.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults.disk import small_disk
from tests.faults.machines import Machines, ip
from tests.support.scale import SECONDS_MAX

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[Machines]:
    """Give three machines whose nodes have a leader. The data of n3 has a disk of its own."""
    if os.geteuid() != 0 or shutil.which("ip") is None:
        pytest.skip("only root can make networks, with ip")
    found = Machines(tmp_path, f"raft-{os.getpid()}")
    with small_disk(found.directory(3), "24m"):
        try:
            found.connect()
            for machine in (1, 2, 3):
                found.format(machine)
                found.start(machine)
            for machine in (1, 2, 3):
                found.examine(machine, "")
            yield found
            found.verify()
        finally:
            found.end()


def test_doctor_knows_on_the_machine_itself_what_is_wrong(machines: Machines) -> None:
    """Without a word from the other members, and its commands are the cure."""
    ip("-n", machines.name(0), "link", "set", "v3", "down")
    found = machines.examine(3, "node.cut-off")
    assert any("n1 at 10.9.8.11:7001: " in line for line in found["evidence"])
    ip("-n", machines.name(0), "link", "set", "v3", "up")
    machines.examine(3, "")

    ballast = machines.directory(3) / "ballast"
    subprocess.run(["dd", "if=/dev/zero", f"of={ballast}", "bs=1M"], capture_output=True, timeout=60)
    assert str(ballast) in machines.type(3, machines.examine(3, "disk.full")["next"])
    ballast.unlink()
    machines.examine(3, "")

    ip("-n", machines.name(3), "addr", "del", "10.9.8.13/24", "dev", "eth0")
    ip("-n", machines.name(3), "addr", "add", "10.9.8.23/24", "dev", "eth0")
    found = machines.examine(3, "address.unreachable")
    assert "at 10.9.8.13:7001" in found["text"]
    machines.type(3, found["next"])
    machines.examine(3, "")


def test_a_wiped_node_whose_data_has_its_own_disk_joins_again(machines: Machines) -> None:
    """A mount point cannot be renamed: the data is moved off it."""
    machines.stop(3)
    for path in machines.directory(3).iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    machines.format(3)
    machines.start(3)
    found = machines.examine(3, "node.refused")
    machines.type(3, f"{found['next']} --yes")
    machines.stop(3)
    move, join = (line.partition(": ")[2] for line in found["evidence"])
    machines.type(3, move)
    assert list(machines.path.glob("n3.removed-*/identity.json"))
    machines.type(3, join)
    machines.start(3)
    machines.examine(3, "")
