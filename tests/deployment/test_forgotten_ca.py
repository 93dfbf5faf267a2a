"""What a pull or an old copy of the directory still has after a rotation."""

import shutil
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.deploy import certificates
from raftctl.deploy.facts import Facts
from raftctl.deploy.forgotten_ca import find_forgotten_ca
from raftctl.deploy.lineage import successor
from raftctl.deploy.state import Deployment, Stamp, State
from raftctl.pki import open_pki, rotation
from raftctl.pki.directory import Pki
from raftnode.cli_common.errors import RefusedError
from raftnode.config.values import rfc3339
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


class History:
    """A directory whose every step is deployed, so that it leaves a copy and a record."""

    def __init__(self, root: Path) -> None:
        self.world, self.root = World(), root
        self.pki = open_pki(str(root / "pki"))
        self.copies: dict[str, Pki] = {}
        self.records: dict[str, Deployment] = {}
        self._stamp = Stamp()
        certificates.issue(self.pki, self.world.file, ["n1"])
        self.keep("before")
        rotation.trust(self.pki, dry_run=False)
        self.keep("trust")
        rotation.sign(self.pki, dry_run=False)
        self.keep("sign")
        certificates.issue(self.pki, self.world.file, ["n1"])
        self.keep("renew")
        rotation.forget(self.pki, dry_run=False)
        self.keep("forget")

    def keep(self, step: str) -> None:
        self._stamp = successor(self._stamp, step, "", "alice", rfc3339(time.time()))
        state = State("old", name=self.world.file.name, stamp=self._stamp)
        self.records[step] = Deployment(state, {}, *self.pki.public_texts())
        self.copies[step] = open_pki(str(shutil.copytree(self.pki.directory, self.root / step)))

    def refusal(self, pki: Pki, state: State, record: Deployment) -> RefusedError | None:
        return find_forgotten_ca(pki, Facts(self.world.file, state, {}), record)


@pytest.fixture
def history(tmp_path: Path) -> History:
    return History(tmp_path)


STEPS = ("before", "trust", "sign", "renew", "forget")


@pytest.mark.long
@pytest.mark.parametrize("recorded", STEPS)
@pytest.mark.parametrize("copied", STEPS)
def test_a_copy_is_refused_only_if_it_trusts_a_ca_that_the_record_has_forgotten(
    history: History, copied: str, recorded: str
) -> None:
    refusal = history.refusal(history.copies[copied], history.records[copied].state, history.records[recorded])
    assert bool(refusal) == (recorded == "forget" and copied != "forget")


@pytest.mark.parametrize("stamp", [Stamp("before", 9, "diverged"), Stamp("other lineage", 1, "x"), Stamp(), None])
def test_no_state_excuses_a_ca_that_has_signed_for_the_record_and_is_gone(
    history: History, stamp: Stamp | None
) -> None:
    """None: git has brought the newest state, and the whole pki/ comes from an old copy."""
    record = history.records["forget"]
    state = replace(record.state, stamp=stamp or record.state.stamp)
    assert history.refusal(history.copies["before"], state, record)


def test_a_ca_that_never_signed_is_forgotten_if_a_descendant_of_the_directory_lacks_it(history: History) -> None:
    """The new CA's key was lost after `trust`, so its certificate was deleted."""
    later = replace(history.records["sign"], authorities=history.records["before"].authorities)
    assert history.refusal(history.copies["trust"], history.records["trust"].state, later)


def test_a_ca_that_is_younger_than_a_later_record_is_not_forgotten(history: History) -> None:
    """The old copy has got the current key, but the rotation came after the last backup."""
    old = history.records["before"]
    stamp = successor(old.state.stamp, "next", "", "alice", rfc3339(time.time() - 600))
    assert not history.refusal(history.copies["forget"], old.state, replace(old, state=replace(old.state, stamp=stamp)))


@pytest.mark.parametrize("lineage", ["before", "other"])
def test_the_record_of_a_drill_or_a_namesake_that_never_saw_the_ca_refuses_nothing(
    history: History, lineage: str
) -> None:
    old = history.records["before"]
    stamp = Stamp(lineage, 50, "drill", at=rfc3339(time.time() + 600))
    record = replace(old, state=replace(old.state, stamp=stamp))
    assert not history.refusal(history.copies["forget"], history.records["forget"].state, record)


@pytest.mark.parametrize(
    ("copied", "seconds_later", "source", "is_refused"),
    [
        ("before", 60, "sha", True),
        ("forget", 60, "sha", False),
        ("before", -60, "sha", False),
        ("before", 60, "", False),
    ],
)
def test_a_deployment_that_was_restored_without_its_directory_still_refuses_an_old_copy(
    history: History, copied: str, seconds_later: int, source: str, is_refused: bool
) -> None:
    """Its record has a new lineage, and no certificate of the forgotten CA."""
    stamp = successor(Stamp(), "rebuilt", "", "alice", rfc3339(time.time() + seconds_later))
    state = State("new", source, name=history.world.file.name, stamp=stamp)
    record = replace(history.records["forget"], state=state, issued={})
    assert bool(history.refusal(history.copies[copied], history.records[copied].state, record)) == is_refused


def test_a_directory_without_a_state_may_trust_only_the_cas_of_the_record(history: History) -> None:
    refused = {
        (copied, recorded)
        for copied in ("before", "sign", "forget")
        for recorded in ("before", "sign", "forget")
        if history.refusal(history.copies[copied], State(), history.records[recorded])
    }
    assert refused == {("before", "forget"), ("sign", "forget"), ("sign", "before"), ("forget", "before")}


def test_a_record_of_another_name_or_without_a_ca_refuses_nothing(history: History) -> None:
    record = history.records["forget"]
    for other in (replace(record, state=replace(record.state, name="staging")), replace(record, authorities="")):
        assert not history.refusal(history.copies["before"], State(), other)


def test_a_damaged_certificate_in_the_record_hides_no_forgotten_ca(history: History) -> None:
    record = history.records["forget"]
    damaged = replace(record, issued={"00": "rubbish", **record.issued})
    assert history.refusal(history.copies["before"], State("other"), damaged)
