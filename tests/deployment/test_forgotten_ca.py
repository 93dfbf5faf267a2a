"""The certificates that a pull leaves behind after a colleague's rotation."""

import shutil
from pathlib import Path

from raftctl.deploy import certificates
from raftctl.pki import open_pki, rotation
from tests.deployment.world import World


def test_a_certificate_of_a_forgotten_ca_gives_way_to_an_older_one_on_the_machine(tmp_path: Path) -> None:
    """The directory has renewed it with the old key, after the colleague's renewal."""
    world, pki = World(), open_pki(str(tmp_path / "pki"))
    world.deploy()
    certificates.issue(pki, world.file, ["n1"])
    stale = shutil.copytree(pki.directory, tmp_path / "stale")
    for step in (rotation.trust, rotation.sign):
        step(pki, dry_run=False)
    certificates.issue(pki, world.file, ["n1"])
    rotation.forget(pki, dry_run=False)
    world.change("m1", "node", certificate=(pki.directory / "n1/node.crt").read_text())
    certificates.issue(open_pki(str(stale)), world.file, ["n1"])
    shutil.copy(pki.authorities_file, stale)
    assert list(certificates.with_certificates(open_pki(str(stale)), world.facts()).newer) == ["n1"]
