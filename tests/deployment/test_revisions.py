"""A restore gets short revisions only if they cannot fall."""

import dataclasses
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.deploy.backups import restore_options
from raftctl.deploy.facts import BackupFile, DataOwner, Inheritance, Wishes
from raftctl.deploy.revisions import Evidence, choose_id, earlier_clusters
from raftctl.recovery.dated_id import LONG, SHORT, Scale, dated_id, index_of
from raftctl.recovery.revisions import choose_scale
from raftnode.cli_common.errors import RefusedError
from tests.deployment.world import EMPTY, World
from tests.raftctl.data_dirs import log_entries, make_snapshot

NOW = 1_800_000_000
WAS_LONG, WAS_SHORT = "a@20260601T000000Z", "a@20260601T000000Z-short"
SAFE, UNKNOWN, UNSAFE = [SHORT, SHORT], [LONG, SHORT], [LONG, LONG]
"""The scales without and with --short-revisions."""


def formed(cluster_id: str, *old_ids: str) -> World:
    world = World()
    world.given_id = cluster_id
    world.deploy()
    world.state = replace(world.state, old_ids=old_ids)
    return world


def scales(world: World, evidence: Evidence, now: float = NOW) -> list[Scale]:
    found = [
        choose_scale(earlier_clusters(world.facts(), Wishes(short_revisions=given), evidence), now)
        for given in (False, True)
    ]
    assert all(bool(warnings) == (scale is LONG) for scale, warnings in found)
    return [scale for scale, _ in found]


@pytest.mark.parametrize(
    ("ids", "evidence", "expected"),
    [
        (["first"], Evidence("first", 9), SAFE),
        ([WAS_SHORT, "first"], Evidence("first", SHORT.index_at(NOW) - 1), SAFE),
        ([WAS_SHORT, "first"], Evidence("first", SHORT.index_at(NOW)), UNSAFE),
        ([WAS_LONG, "first"], Evidence("first", 9), UNSAFE),
        (["empty", WAS_LONG], Evidence("empty", 9), UNSAFE),
        (["first"], Evidence(WAS_LONG, 9), UNSAFE),
        (["first"], Evidence("foreign", 9), UNKNOWN),
        (["first"], Evidence("", 9), UNKNOWN),
        (["first"], Evidence("first", 9, has_log=False), UNKNOWN),
        (["by-hand"], Evidence("by-hand", 2**40 + 9), UNKNOWN),
    ],
)
def test_the_scale_follows_from_all_earlier_clusters(ids: list[str], evidence: Evidence, expected: list[Scale]) -> None:
    assert scales(formed(*ids), evidence) == expected


def test_the_machines_must_confirm_the_directory() -> None:
    world, evidence = formed("first"), Evidence("first", 9)
    world.machines |= {"m2": EMPTY, "m3": EMPTY}
    assert scales(world, evidence) == SAFE
    world.change("m1", is_restored=True)
    assert scales(world, evidence) == UNKNOWN
    world.machines["m1"] = EMPTY
    assert scales(world, evidence) == UNKNOWN
    world.change("m4", identity=DataOwner(WAS_LONG, "prod", 4, "n4"))
    assert scales(world, evidence) == UNSAFE


@pytest.mark.parametrize("now", [NOW, NOW - 60, SHORT.epoch - 60])
def test_a_clock_that_has_not_passed_the_last_restore_lowers_nothing(now: int) -> None:
    assert scales(formed(dated_id(NOW, SHORT), "first"), Evidence("first", 9), now) == UNSAFE


@pytest.mark.parametrize("source", ["id", "log", "record", "backup"])
def test_the_new_log_begins_above_every_known_revision(source: str) -> None:
    ahead = dated_id(NOW + 3600, LONG)
    world = formed(ahead if source == "id" else "first")
    if source == "backup":
        world.change("m2", backups=(BackupFile("prod-20260101T000000.000Z.snap", 1, "other", index_of(ahead)),))
    facts = dataclasses.replace(world.facts(), inheritance=Inheritance(cluster_ids=(ahead,) * (source == "record")))
    cluster_id, _ = choose_id(facts, Wishes(), Evidence("first", index_of(ahead) if source == "log" else 9), NOW)
    assert index_of(cluster_id) > index_of(ahead) + 10**8


def test_a_log_beyond_every_id_is_refused() -> None:
    with pytest.raises(RefusedError):
        choose_id(formed("first").facts(), Wishes(), Evidence("first", 2**53), NOW)


def test_an_old_machine_is_told_where_a_short_log_begins(tmp_path: Path) -> None:
    stored = make_snapshot(tmp_path / "store", log_entries(60))
    options = restore_options("a@20260101T000001Z-short", Path(stored.path))
    assert options == [f"--skip-indexes={100_000 - stored.index}"]
