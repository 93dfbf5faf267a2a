"""Which directories may deploy, and which record an adoption takes."""

from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from raftctl.deploy.adoption import Adoption
from raftctl.deploy.facts import MachineReport
from raftctl.deploy.lineage import HISTORY, check_current, includes, successor
from raftctl.deploy.machines import Machines
from raftctl.deploy.standing import binding_records
from raftctl.deploy.state import Deployment, Placement, Stamp, State, decode_deployment, load_state
from raftctl.pki.certificates import make_authority
from raftnode.cli_common.errors import ConflictError
from raftnode.config.access_file import AccessList, render_revoked
from tests.deployment.world import EMPTY, World

MEMBERS = tuple(Placement(f"n{number}", f"m{number}:7001") for number in (1, 2, 3))


def stamp(changes: str) -> Stamp:
    """Return the stamp after some changes, each of which is a letter."""
    found = Stamp()
    for end in range(len(changes)):
        found = successor(found, changes[: end + 1], "digest", "admin@ops", "noon")
    return found


def machine(changes: str, **files: str) -> MachineReport:
    """Return a machine whose cluster file and revoked client show which changes it has."""
    state, access = State("first", name="prod", members=MEMBERS, stamp=stamp(changes)), render_revoked("name", changes)
    record = Deployment(state, {"cluster.toml": changes, **files}, "", access, files)
    return replace(EMPTY, record=msgspec.json.encode(record).decode(), access=access)


@pytest.mark.parametrize(
    ("own", "other", "is_current"),
    [
        ("ab", "ab", True),
        ("abc", "a", True),
        ("a", "ab", False),
        ("ab", "ac", False),
        ("abb", "ac", False),
        ("", "a", False),
        ("bb", "a", False),
    ],
)
def test_one_machine_that_knows_better_is_enough(own: str, other: str, is_current: bool) -> None:
    world = World()
    world.state = State(stamp=stamp(own))
    world.machines["m3"] = replace(machine(other), access="")
    if is_current:
        check_current(world.facts(), AccessList())
    else:
        with pytest.raises(ConflictError) as caught:
            check_current(world.facts(), AccessList())
        assert caught.value.next_step.endswith("--adopt m3")


@pytest.mark.parametrize("content", [b"", b"\xff\xfe{", b'{"state": 1}', b'{"x":' + b"[" * 100_000], ids=range(4))
def test_another_file_beside_a_backup_is_no_record(content: bytes) -> None:
    assert decode_deployment(content) is None


def test_a_new_directory_may_follow_one_that_never_formed_its_cluster() -> None:
    world, record = World(), Deployment(State(name="prod", stamp=stamp("a")), {}, "", "", {})
    world.change("m3", record=msgspec.json.encode(record).decode())
    assert binding_records(world.facts()) == {}


def test_a_machine_may_be_off_for_longer_than_the_history() -> None:
    own = stamp("a" * (HISTORY + 3))
    assert len(own.ancestors) < HISTORY
    assert all(includes(own, stamp("a" * serial)) for serial in range(1, 7))
    assert not includes(own, stamp("b"))


def adopt(path: Path, patch: pytest.MonkeyPatch, *reports: MachineReport) -> None:
    found = {place.host: msgspec.json.encode(report) for place, report in zip(MEMBERS, reports, strict=True)}
    patch.setattr(Machines, "run", lambda _self, place, *_: found[place.host])
    path.parent.mkdir(exist_ok=True)
    Adoption(path, "m1", Machines("", 1)).write()


def test_an_adoption_takes_the_newest_descendant_and_every_revocation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, changes = tmp_path / "prod.toml", ("ab", "abb", "accc")
    adopt(path, monkeypatch, *map(machine, changes))
    assert path.read_text() == "abb"
    assert all(includes(load_state(path).stamp, stamp(one)) for one in changes)
    assert AccessList.load(tmp_path / "pki/access.toml").revoked_names == set(changes)


def test_an_adopted_ca_file_is_public_unless_it_has_a_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pair = make_authority("prod")
    (tmp_path / "pki").mkdir()
    (tmp_path / "pki/ca.key").write_bytes(pair.key)
    for extra, mode in ((b"", 0o644), (pair.key, 0o600), (b"\r\n", 0o644)):
        report = replace(machine("a"), authorities=(pair.certificate + extra).decode())
        adopt(tmp_path / "prod.toml", monkeypatch, report, report, report)
        assert (tmp_path / "pki/ca.crt").stat().st_mode & 0o777 == mode


def test_a_file_from_only_some_members_does_not_replace_the_recorded_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The machines of the other members were wiped, so they cannot confirm the file."""
    recorded = machine("a")
    edited = replace(recorded, access="# edited by hand\n" + recorded.access)
    adopt(tmp_path / "cluster.toml", monkeypatch, edited, EMPTY, EMPTY)
    assert (tmp_path / "pki/access.toml").read_text() == recorded.access


def test_a_record_cannot_name_other_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    report = machine("a", **dict.fromkeys(("../up", "node./../x.toml", ".envrc"), "stray"))
    adopt(tmp_path / "prod/cluster.toml", monkeypatch, report, report, report)
    assert not [path for path in tmp_path.rglob("*") if path.is_file() and path.read_text() == "stray"]
