"""Which certificates a deployment's directory fetches from the machines."""

import shutil
from pathlib import Path

from raftctl.deploy import certificates
from raftctl.pki import open_pki, rotation
from tests.deployment.world import World


def test_a_certificate_is_fetched_only_while_its_ca_is_trusted(tmp_path: Path) -> None:
    """The machine has missed a rotation, and the directory lacks the node's files, as a clone does."""
    world, pki = World(), open_pki(str(tmp_path / "pki"))
    world.deploy()
    certificates.issue(pki, world.file, ["n1"])
    world.change("m1", "node", certificate=(pki.directory / "n1/node.crt").read_text())
    for step in (rotation.trust, rotation.sign):
        step(pki, dry_run=False)
    certificates.issue(pki, world.file, ["n1"])

    def fetched_by_a_clone(name: str) -> list[str]:
        clone = shutil.copytree(pki.directory, tmp_path / name, ignore=shutil.ignore_patterns("n1"))
        return list(certificates.with_certificates(open_pki(str(clone)), world.facts()).newer)

    assert fetched_by_a_clone("before") == ["n1"]
    rotation.forget(pki, dry_run=False)
    assert fetched_by_a_clone("after") == []
