"""One test for each rule of standing.py, in the order of the rules. Production runs on m1, m2 and m3."""

import dataclasses
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from raftctl.deploy.facts import DataOwner, Facts, Wishes
from raftctl.deploy.lineage import check_current, successor
from raftctl.deploy.standing import Standing, binding_records, find_standings, related_reports
from raftctl.deploy.state import Deployment, Founding, Placement, Removal, Stamp, State
from raftctl.deploy.steps import Do
from raftnode.cli_common.errors import CommandError
from raftnode.config.access_file import AccessList, render_revoked
from tests.deployment.world import EMPTY, World, drill, kill_after, node, refusal

PRODUCTION = ("m1", "m2", "m3")
OURS = successor(Stamp(), "ours", "digest", "admin@ops", "noon")
LATER = successor(OURS, "later", "digest", "colleague@ops", "noon")
THEIRS = successor(Stamp(), "theirs", "digest", "stranger@ops", "noon")


@pytest.fixture
def world() -> World:
    formed = World()
    formed.state = State(stamp=OURS)
    formed.deploy()
    formed.log.clear()
    return formed


def record(state: State) -> str:
    return msgspec.json.encode(Deployment(state, {}, "", "", {})).decode()


def standing(world: World, host: str, **options: Any) -> Standing:
    return find_standings(world.facts(), Wishes(**options))[host]


def is_stale(world: World) -> bool:
    try:
        check_current(world.facts(), AccessList())
    except CommandError as error:
        if error.code != "E_STALE":
            raise
        return True
    return False


def stop_nodes(world: World, *hosts: str) -> None:
    for host in hosts:
        world.change(host, "node", is_running=False, is_enabled=False)


def copy_for_m4(world: World) -> World:
    """Make the directory a copy of production's whose file names only another machine."""
    world.nodes = [node(4)]
    return world


def standing_in_a_restore(facts: Facts, host: str) -> Standing:
    return find_standings(facts, Wishes(restore_sha256="backup"))[host]


# Does the machine belong to this deployment?


def test_a_machine_that_does_not_answer_is_silent(world: World) -> None:
    world.off.add("m3")
    assert standing(world, "m3") is Standing.SILENT


def test_a_node_with_our_id_and_another_cluster_name_is_foreign(world: World) -> None:
    world.change("m4", identity=DataOwner(world.state.cluster_id, "staging", 1, "n1"))
    assert standing(world, "m4") is Standing.FOREIGN


def test_the_wiped_machine_of_a_drill_is_foreign(world: World) -> None:
    world.change("m4", spare_record=record(replace(world.state, stamp=LATER)))
    world.nodes.append(node(4))
    assert (standing(world, "m4"), is_stale(world)) == (Standing.FOREIGN, False)


def test_a_wiped_member_is_own(world: World) -> None:
    world.machines["m3"] = replace(EMPTY, spare_record=record(replace(world.state, stamp=LATER)))
    assert (standing(world, "m3"), is_stale(world)) == (Standing.OWN, True)


def test_a_machine_that_a_colleague_has_restored_is_own(world: World) -> None:
    restored = replace(world.state, cluster_id="restored", stamp=LATER)
    world.change("m4", identity=DataOwner("restored", "prod", 1, "n1"), record=record(restored))
    assert (standing(world, "m4"), is_stale(world)) == (Standing.OWN, True)


def test_a_listed_node_is_own_before_the_survey_knows_its_cluster(world: World) -> None:
    """The directory has lost its state."""
    facts = dataclasses.replace(world.facts(), state=State(), cluster_id="", view=None)
    assert find_standings(facts, Wishes())["m1"] is Standing.OWN
    with pytest.raises(CommandError, match="is behind its machines"):
        check_current(facts, AccessList())


@pytest.mark.parametrize("cluster_id", ["found", "recorded", "replaced", "unknown"])
def test_an_unlisted_node_without_a_record_is_judged_by_its_cluster_id(world: World, cluster_id: str) -> None:
    world.change("m4", identity=DataOwner(cluster_id, "prod", 4, "n4"))
    state = replace(world.state, cluster_id="recorded", old_ids=("replaced",))
    facts = dataclasses.replace(world.facts(), cluster_id="found", state=state)
    assert ("m4" in related_reports(facts)) == (cluster_id != "unknown")


def test_an_unlisted_machine_with_only_the_record_of_another_lineage_is_foreign(world: World) -> None:
    world.change("m4", record=record(State("theirs", name="prod", stamp=THEIRS)))
    assert (standing(world, "m4"), is_stale(world)) == (Standing.FOREIGN, False)


def test_a_listed_machine_with_the_record_of_a_formed_cluster_is_own() -> None:
    world = World()
    world.change("m3", record=record(State("theirs", name="prod", stamp=THEIRS)))
    assert (standing(world, "m3"), is_stale(world)) == (Standing.OWN, True)


def test_a_listed_machine_with_the_record_of_a_failed_first_run_is_foreign() -> None:
    world = World()
    world.change("m3", record=record(State(name="prod", stamp=THEIRS)))
    assert (standing(world, "m3"), is_stale(world)) == (Standing.FOREIGN, False)


# Was its cluster replaced on other machines?


def test_a_machine_with_the_record_of_the_restore_is_stopped_unasked(world: World) -> None:
    drill(world).change("m2", record=record(replace(world.state, members=())))
    world.deploy()
    assert (standing(world, "m2"), world.did(Do.STOP)) == (Standing.OWN, ["n2"])


def test_an_old_machine_that_is_stopped_and_listed_joins_the_new_cluster(world: World) -> None:
    drill(world).nodes.append(node(2))
    assert standing(world, "m2") is Standing.LEFT_BEHIND
    stop_nodes(world, "m2", "m3")
    assert (standing(world, "m2"), standing(world, "m3")) == (Standing.OWN, Standing.LEFT_BEHIND)
    world.deploy()
    assert world.did(Do.JOIN) == ["n2"]


def test_a_member_that_was_off_during_the_restore_is_own(world: World) -> None:
    """Its record is older than its membership, so it names no machine of the new cluster."""
    world.change("m3", record=record(replace(world.state, members=(Placement("n9", "m9:7001"),))))
    world.off.add("m3")
    world.deploy(restore_sha256="backup")
    world.off.clear()
    assert standing(world, "m3") is Standing.OWN
    assert world.deploy().left == []


def test_an_old_node_is_stopped_unasked_if_the_new_cluster_has_a_machine_of_the_old_one(world: World) -> None:
    world.nodes[2], world.off = node(4), {"m3"}
    world.deploy(restore_sha256="backup")
    world.off.clear()
    world.log.clear()
    assert standing(world, "m3") is Standing.OWN
    world.deploy()
    assert world.did(Do.STOP) == ["n3"]


def test_a_drill_does_not_stop_the_old_nodes_that_production_has_yet_to_stop(world: World) -> None:
    """Production was recovered on m3, and the two others are back with a quorum of the old cluster."""
    world.nodes, world.off = [node(3)], {"m1", "m2"}
    world.deploy(restore_sha256="backup")
    copy_for_m4(world).off = {"m3"}
    old = {host: world.machines[host] for host in ("m1", "m2")}
    assert standing(world, "m1") is Standing.LEFT_BEHIND
    world.deploy(restore_sha256="another backup")
    assert world.machines.items() >= old.items()


def test_without_a_record_the_unstopped_nodes_stand_for_the_old_cluster(world: World) -> None:
    """m2 belongs to both clusters."""
    world.change("m3", record="")
    world.nodes, world.off = [node(2), node(4), node(5)], {"m2", "m3"}
    world.deploy(restore_sha256="backup")
    world.off.clear()
    assert standing(world, "m3") is Standing.OWN


def test_a_machine_whose_data_has_not_run_is_judged_by_its_record(world: World) -> None:
    drill(world).change("m2", identity=None, has_run=False)
    assert standing(world, "m2") is Standing.LEFT_BEHIND


def test_a_node_of_a_cluster_that_was_replaced_elsewhere_is_left_behind_even_if_forgotten(world: World) -> None:
    drill(world)
    world.state = replace(world.state, unstopped=())
    assert standing(world, "m2") is Standing.LEFT_BEHIND


def test_production_stays_left_behind_after_its_own_restore(world: World) -> None:
    restored = replace(world.state, cluster_id="restored", old_ids=(world.state.cluster_id,), stamp=LATER)
    drill(world).change("m2", identity=DataOwner("restored", "prod", 2, "n2"), record=record(restored))
    assert (standing(world, "m2"), is_stale(world)) == (Standing.LEFT_BEHIND, False)


@pytest.mark.parametrize("has_joined", [True, False])
def test_an_unstopped_machine_without_another_cluster_is_own(world: World, has_joined: bool) -> None:
    drill(world)
    recorded = State(world.state.cluster_id if has_joined else "", name="prod", stamp=OURS)
    world.machines["m2"] = replace(EMPTY, record=record(recorded))
    assert standing(world, "m2") is Standing.OWN


def test_a_machine_that_is_left_behind_does_not_make_the_directory_stale(world: World) -> None:
    later = record(replace(world.state, stamp=LATER))
    drill(world).change("m2", record=later, access=render_revoked("name", "intern"))
    assert ("m2" in binding_records(world.facts()), is_stale(world)) == (False, False)


# Is it a member of a cluster outside the file?


def test_the_members_are_outside_if_the_file_has_none_of_them(world: World) -> None:
    copy_for_m4(world).change("m2", record="")
    assert {standing(world, host) for host in PRODUCTION} == {Standing.OUTSIDE}
    assert refusal(world) == "E_STILL_RUNS"


def test_one_listed_member_makes_all_members_own(world: World) -> None:
    world.nodes = [node(1)]
    assert standing(world, "m2") is Standing.OWN


def test_a_removal_moves_the_cluster_to_the_machines_in_the_file(world: World) -> None:
    assert standing(copy_for_m4(world), "m2", remove=("n1",)) is Standing.OWN


def test_a_confirmed_removal_needs_no_option(world: World) -> None:
    world.state = replace(world.state, removals=(Removal(world.state.members[0], 1, ()),))
    assert standing(copy_for_m4(world), "m2") is Standing.OWN


@pytest.mark.parametrize("options", [{"restore_sha256": "backup"}, {"recover": True}, {"retire": True}])
def test_a_cluster_without_a_quorum_may_be_replaced_or_retired_but_not_changed(
    world: World, options: dict[str, Any]
) -> None:
    stop_nodes(copy_for_m4(world), "m2", "m3")
    assert (standing(world, "m1", **options), standing(world, "m1")) == (Standing.OWN, Standing.OUTSIDE)


def test_a_cluster_with_a_leader_works(world: World) -> None:
    assert standing_in_a_restore(copy_for_m4(world).facts(), "m1") is Standing.OUTSIDE


def test_a_node_without_a_leader_outweighs_the_silent_machines(world: World) -> None:
    copy_for_m4(world).off = {"m2", "m3"}
    assert standing_in_a_restore(world.facts(), "m1") is Standing.OWN


def test_a_cluster_whose_leader_is_out_of_reach_may_work(world: World) -> None:
    facts = copy_for_m4(world).facts()
    view = facts.view._replace(leader=None)
    assert standing_in_a_restore(dataclasses.replace(facts, view=view), "m1") is Standing.OUTSIDE


def test_if_no_node_answers_the_machines_show_whether_a_cluster_may_work(world: World) -> None:
    stop_nodes(copy_for_m4(world), "m2")
    world.without_ssh = {"m3"}
    assert standing_in_a_restore(dataclasses.replace(world.facts(), view=None), "m1") is Standing.OUTSIDE
    stop_nodes(world, "m1")
    assert standing_in_a_restore(dataclasses.replace(world.facts(), view=None), "m1") is Standing.OWN


def test_a_node_that_was_stopped_for_an_unfinished_restore_is_own(world: World) -> None:
    kill_after(copy_for_m4(world), Do.NEW_ID, restore_sha256="backup", stop=PRODUCTION)
    for host in ("m1", "m2"):
        world.change(host, record=record(world.state))
    world.change("m2", "node", is_enabled=True)
    found = [standing(world, host) for host in PRODUCTION]
    assert found == [Standing.OWN, Standing.OUTSIDE, Standing.OUTSIDE]


def test_the_unfinished_restore_of_a_machine_that_is_left_behind_does_not_count(world: World) -> None:
    """Its record may be production's. The leader still lists m3, and --stop names only the other old node, m5."""
    old = State("old", name="prod", founding=Founding("next", "backup", ""), stamp=OURS)
    for number in (3, 5):
        world.change(f"m{number}", identity=DataOwner("old", "prod", number, f"n{number}"), record=record(old))
    stop_nodes(copy_for_m4(world), "m3")
    unstopped = (Placement("n5", "m5:7001"),)
    world.state = replace(world.state, members=world.state.members[:2], old_ids=("old",), unstopped=unstopped)
    assert standing(world, "m3", stop=("m5",)) is Standing.LEFT_BEHIND


# Has the operator named it?


@pytest.mark.parametrize("word", ["m2", "m2:7001"])
def test_a_machine_is_named_by_its_host_or_its_address(world: World, word: str) -> None:
    assert standing(copy_for_m4(world), "m2", stop=(word,)) is Standing.OWN
    assert standing(drill(world), "m2", stop=(word,)) is Standing.RELEASED


def test_a_stopped_node_of_an_unnamed_cluster_is_spared(world: World) -> None:
    stop_nodes(drill(world), *PRODUCTION)
    world.deploy()
    assert (standing(world, "m2"), len(world.state.unstopped)) == (Standing.LEFT_BEHIND, 3)


def test_a_stopped_node_of_a_named_cluster_is_released(world: World) -> None:
    stop_nodes(drill(world), "m2")
    assert standing(world, "m2", stop=("m1",)) is Standing.RELEASED


def test_each_running_node_must_be_named(world: World) -> None:
    drill(world).deploy(stop=("m1",))
    assert world.did(Do.STOP) == ["n1"]
