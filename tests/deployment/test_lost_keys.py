"""Which real certificates the plan of a restore or a recovery revokes, on the machines of world.py."""

import dataclasses
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.deploy import certificates
from raftctl.deploy.facts import BackupFile, Wishes, place_of
from raftctl.deploy.lost_keys import find_lost_keys, lost_key_warnings
from raftctl.deploy.plan import make_plan
from raftctl.deploy.state import Deployment, Removal, Stamp
from raftctl.deploy.steps import Do
from raftctl.pki import open_pki
from tests.deployment.world import EMPTY, World, node

RESTORE, RECOVER = Wishes(restore_sha256="backup"), Wishes(recover=True)
both_commands = pytest.mark.parametrize("wishes", [RESTORE, RECOVER], ids=["restore", "recover"])


class Scene:
    """Three nodes with gateways. `plan()` sets `revoked` and `notes`."""

    def __init__(self, root: Path) -> None:
        self.world, self.pki = World(), open_pki(str(root / "pki"))
        self.world.deploy(gateways=True)
        self.first = {number: self.renew(number) for number in (1, 2, 3)}
        self.record: Deployment | None = None
        self.due: set[str] = set()

    def renew(self, number: int) -> set[str]:
        """Give a machine new certificates, and return their serial numbers."""
        names = {"node": f"n{number}", "gateway": f"n{number}-gateway"}
        certificates.issue(self.pki, self.world.file, names.values())
        serials = set()
        for service, name in names.items():
            serial = self.pki.current[name].serial
            self.world.change(f"m{number}", service, certificate=self.pki.record_of(serial).read_text())
            serials.add(serial)
        return serials

    def keep_record(self, stamp_id: str = "") -> None:
        """Put a record beside the backup. The directory has never had one with a `stamp_id`."""
        self.record = Deployment(replace(self.world.state, stamp=Stamp(id=stamp_id)), {}, *self.pki.public_texts())

    def plan(self, wishes: Wishes = RESTORE) -> None:
        facts = certificates.with_certificates(self.pki, self.world.facts())
        due = {name: facts.certificates[name]._replace(is_due=True) for name in self.due}
        facts = dataclasses.replace(facts, certificates={**facts.certificates, **due})
        if not wishes.recover:
            facts = dataclasses.replace(facts, lost_keys=find_lost_keys(self.pki, facts, self.record))
        plan = make_plan(facts, wishes)
        self.revoked = {serial for step in plan.steps if step.action is Do.REVOKE for serial in step.arguments}
        self.notes = "\n".join(plan.notes)

    def warnings(self, **options: bool) -> str:
        facts = certificates.with_certificates(self.pki, self.world.facts())
        return "\n".join(lost_key_warnings(self.pki, facts, self.record, (), **options))


@pytest.fixture
def scene(tmp_path: Path) -> Scene:
    return Scene(tmp_path)


@pytest.mark.long
@both_commands
@pytest.mark.parametrize("case", ["same", "alone", "other port", "moved"])
def test_a_listed_machine_that_is_off_keeps_its_certificates(scene: Scene, wishes: Wishes, case: str) -> None:
    """It may have either the first certificates or their renewals, which are due."""
    world = scene.world
    scene.renew(3)
    scene.keep_record()
    scene.due, world.off = {"n3", "n3-gateway"}, {"m3", "m4"}
    if case == "alone":
        world.machines |= {"m1": EMPTY, "m2": EMPTY}
    elif case == "other port":
        world.nodes[2] = dataclasses.replace(node(3), address="m3:7002")
    elif case == "moved":
        world.nodes[2] = world.members["n3"] = node(3, on=4)
    scene.plan(wishes)
    assert not scene.revoked
    assert "--remove n3" in scene.notes


@pytest.mark.long
@both_commands
def test_machines_that_keep_their_disks_keep_their_certificates(scene: Scene, wishes: Wishes) -> None:
    scene.renew(3)
    scene.keep_record()
    scene.due = {"n2", "n3"}
    scene.plan(wishes)
    assert (scene.revoked, scene.notes, scene.warnings()) == (set(), "", "")


@pytest.mark.long
@both_commands
@pytest.mark.parametrize(("due", "reused"), [("n3", "n3-gateway"), ("n3-gateway", "n3")])
def test_each_key_of_a_replaced_machine_is_revoked_or_named(
    scene: Scene, wishes: Wishes, due: str, reused: str
) -> None:
    scene.renew(3)
    scene.due, scene.world.machines["m3"] = {due}, EMPTY
    scene.plan(wishes)
    assert scene.revoked == {*scene.first[3], scene.pki.current[due].serial}
    assert f"keys of {reused} are used again" in scene.notes


@pytest.mark.long
@pytest.mark.parametrize("host", [3, 4], ids=["without data", "moved disk"])
def test_the_certificates_that_a_listed_machine_reports_are_not_lost(scene: Scene, host: int) -> None:
    """No member's identity vouches for them, and pki/ has no keys for them. Only their predecessors are lost."""
    world = scene.world
    scene.renew(3)
    scene.keep_record()
    for name in ("n3", "n3-gateway"):
        shutil.rmtree(scene.pki.directory / name)
    disk = world.machines["m3"]
    if host == 3:
        world.machines["m3"] = replace(EMPTY, node=disk.node, gateway=disk.gateway)
    else:
        world.machines |= {"m3": EMPTY, "m4": disk}
        world.nodes[2] = node(3, on=4)
    facts = certificates.with_certificates(scene.pki, world.facts())
    assert {key.serial for key in find_lost_keys(scene.pki, facts, scene.record)} == scene.first[3]


def test_a_node_with_its_own_credentials_keeps_its_certificates(scene: Scene) -> None:
    scene.renew(3)
    scene.keep_record()
    scene.world.change("m3", credentials="/etc/raftnode/tls")
    scene.world.change("m3", "node", certificate="")
    scene.plan()
    assert not scene.revoked


def test_without_the_cas_key_a_due_certificate_is_used_again(scene: Scene) -> None:
    scene.keep_record()
    scene.due, scene.world.machines["m3"] = {"n3"}, EMPTY
    scene.pki.key_file.unlink()
    scene.plan()
    assert not scene.revoked
    assert "keys of n3, n3-gateway are used again" in scene.notes


@pytest.mark.parametrize(("service", "name"), [("node", "n3"), ("gateway", "n3-gateway")])
def test_a_clone_revokes_the_key_on_the_one_lost_volume(scene: Scene, service: str, name: str) -> None:
    serial = scene.pki.current[name].serial
    shutil.rmtree(scene.pki.directory / name)
    scene.world.change("m3", service, certificate="")
    scene.plan()
    assert scene.revoked == {serial}


def test_a_restore_revokes_the_keys_of_an_interrupted_removal(scene: Scene) -> None:
    world = scene.world
    del world.members["n3"], world.nodes[2]
    world.state = replace(world.state, removals=(Removal(place_of(node(3)), 3, tuple(scene.first[3])),))
    scene.plan()
    assert scene.revoked == scene.first[3]


def test_a_repeated_restore_revokes_only_keys_that_a_machine_shows_to_be_unused(scene: Scene) -> None:
    """n1 has new keys, n2 has its former keys, and n3 is off."""
    scene.keep_record("later")
    scene.world.deploy(restore_sha256="backup")
    scene.renew(1)
    scene.renew(3)
    scene.world.off = {"m3"}
    scene.plan()
    assert scene.revoked == scene.first[1]
    for words in ("dates from", "keys of n2, n2-gateway are used again", "--remove n3"):
        assert words in scene.warnings(is_complete=True)


def test_a_new_machine_with_the_directorys_record_does_not_end_the_warning(scene: Scene) -> None:
    """A restore sends the record before its first step, which may fail."""
    for host in ("m1", "m2", "m3"):
        scene.world.machines[host] = replace(EMPTY, record=scene.world.machines[host].record)
    assert "no record" in scene.warnings()


def test_a_repeated_restore_warns_unless_it_has_a_record_or_machine_of_the_former_cluster(scene: Scene) -> None:
    former_id = scene.world.state.cluster_id
    scene.world.deploy(restore_sha256="backup")
    assert "no record" in scene.warnings(is_complete=True)
    scene.keep_record()
    assert "the restored cluster's" in scene.warnings(is_complete=True)
    scene.world.change("m1", backups=(BackupFile("former.snap", 1, former_id),))
    assert not scene.warnings(is_complete=True)


def test_a_machine_of_an_earlier_cluster_shows_nothing_about_the_replaced_one(scene: Scene) -> None:
    first_id = scene.world.state.cluster_id
    scene.world.deploy(restore_sha256="earlier backup")
    scene.world.deploy(restore_sha256="backup")
    scene.world.change("m1", backups=(BackupFile("first.snap", 1, first_id),))
    assert "no record" in scene.warnings(is_complete=True)


def test_a_lost_machine_also_has_the_key_of_a_stopped_gateway(scene: Scene) -> None:
    scene.world.deploy(gateways=False)
    scene.renew(3)
    scene.world.machines["m3"] = EMPTY
    scene.plan()
    assert scene.revoked == scene.first[3]


def test_a_recorded_key_is_lost_although_the_nodes_next_machine_is_off(scene: Scene) -> None:
    world = scene.world
    scene.keep_record()
    scene.renew(3)
    world.nodes[2], world.off = node(3, on=4), {"m3", "m4"}
    facts = certificates.with_certificates(scene.pki, world.facts())
    assert {key.serial for key in find_lost_keys(scene.pki, facts, scene.record)} == scene.first[3]
