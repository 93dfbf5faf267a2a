"""The planner of `raftctl deploy`, on the model in world.py."""

import copy
import dataclasses
import itertools
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.deploy.facts import DataOwner, Wishes, place_of
from raftctl.deploy.machine.report import other_credentials
from raftctl.deploy.plan import make_plan
from raftctl.deploy.state import State
from raftctl.deploy.steps import Do
from raftctl.recovery.dated_id import SHORT, dated_id
from raftnode.cli_common.errors import CommandError
from tests.deployment.world import EMPTY, Killed, World, drill, kill_after, make_old, node, refusal

Options = dict[str, Any]


def wipe(world: World) -> None:
    world.machines = dict.fromkeys(world.machines, EMPTY)


def form(world: World) -> Options:
    vars(world).update(vars(World()))
    world.nodes.append(node(4, "observer"))
    return {"gateways": True}


def form_with_a_new_id(world: World) -> Options:
    wipe(world)
    world.given_id = "second"
    return {}


def add(world: World) -> Options:
    world.nodes += [node(4), node(5), node(6, "learner")]
    world.settings = {"n4": ("raft.priority",)}
    return {}


def replace_dead(world: World) -> Options:
    world.nodes[2] = node(4)
    world.off.add("m3")
    return {"remove": ("n3",)}


def replace_all(world: World) -> Options:
    world.nodes = [node(4), node(5), node(6)]
    return {"remove": ("n1", "n2", "n3")}


def replace_under_the_same_name(world: World) -> Options:
    world.nodes[2] = node(3, on=4)
    world.change("m3", "node", is_running=False)
    return {"remove": ("n3",)}


def replace_on_the_same_machine(world: World) -> Options:
    world.nodes[2] = node(4, on=3)
    world.change("m3", "node", is_running=False)
    return {"remove": ("n3",)}


def remove_leader(world: World) -> Options:
    del world.nodes[0]
    return {"remove": ("n1",)}


def dead_disk(world: World) -> Options:
    world.machines["m3"] = EMPTY
    return {"remove": ("n3",)}


def damaged_disk_without_a_leader(world: World) -> Options:
    for machine in ("m2", "m3"):
        world.change(machine, "node", is_running=False)
    return {"remove": ("n3",)}


def restore(world: World) -> Options:
    world.nodes[2] = node(3, "observer")
    return {"restore_sha256": "backup"}


def restore_elsewhere(world: World) -> Options:
    world.nodes = [node(1, on=4), node(5), node(6)]
    return {"restore_sha256": "backup", "stop": ("m1", "m2", "m3")}


def restore_on_empty_machines(world: World) -> Options:
    wipe(world)
    return {"restore_sha256": "backup"}


def return_after_a_restore(world: World) -> Options:
    world.off.add("m3")
    world.deploy(restore_sha256="backup")
    world.off.clear()
    return {}


def upgrade_an_old_minority(world: World) -> Options:
    make_old(world, "m3")
    return {"upgrade": True}


def restore_over_a_stopped_old_cluster(world: World) -> Options:
    make_old(world, "m1", "m2", "m3")
    world.deploy(retire=True)
    return {"restore_sha256": "backup", "upgrade": True}


def upgrade(world: World) -> Options:
    world.version, world.state = "2", State()
    return {"upgrade": True}


def renew(world: World) -> Options:
    world.due = {"n1/0", "n2-gateway/0", "admin/0"}
    return {}


def change_settings(world: World) -> Options:
    world.settings = {"n1": ("log.level",), "n2": ("log.level", "raft.priority")}
    return {}


TASKS = [
    *(form, form_with_a_new_id, add, upgrade, renew, change_settings),
    *(replace_dead, replace_all, replace_under_the_same_name, replace_on_the_same_machine, remove_leader),
    *(upgrade_an_old_minority, restore_over_a_stopped_old_cluster),
    *(dead_disk, damaged_disk_without_a_leader),
    *(restore, restore_elsewhere, restore_on_empty_machines, return_after_a_restore),
]


def assert_matches(world: World) -> None:
    members = {(m.name, m.address, m.kind, m.up) for m in world.facts().view.members}
    assert members == {(n.name, n.address, n.kind, True) for n in world.nodes}
    assert not any(world.settings.values())
    names = {place_of(one).host: one.name for one in world.nodes}
    for at, machine in world.machines.items():
        for service, suffix in ((machine.node, ""), (machine.gateway, "-gateway")):
            if at in names:
                assert (service.is_running, service.is_outdated, machine.package) == (True, False, world.version)
                assert service.tls.items() >= world.files(names[at] + suffix).items()
                assert service.tls["crt"] not in world.revoked | world.due
            elif service.tls:
                assert service.tls["crt"] in world.revoked
                assert at in world.off or not service.is_on


@pytest.mark.long
@pytest.mark.parametrize("task", TASKS)
def test_a_task_continues_after_an_interruption_at_any_step(world: World, task: Callable[[World], Options]) -> None:
    """No node joins or restarts twice, the cluster gets one new id at most, and a further run has no step."""
    options = task(world)
    world.log.clear()
    for steps in itertools.count():
        trial = copy.deepcopy(world)
        try:
            trial.deploy(steps, **options)
        except Killed:
            assert trial.deploy(**options).left == []
        else:
            break
        assert_matches(trial)
        for action in (Do.JOIN, Do.RESTART, Do.NEW_ID, Do.RESTORE):
            assert len(trial.did(action)) == len(set(trial.did(action))), (steps, action)
        assert trial.deploy(**options).steps == []
    assert steps > 1


@pytest.mark.parametrize("task", TASKS)
def test_no_step_is_unsafe_while_any_machine_is_off(world: World, task: Callable[[World], Options]) -> None:
    """The model asserts that. When the machine is back, the same command finishes the task."""
    options = task(world)
    for machine in sorted({f"m{number}" for number in range(1, 7)} - world.off):
        trial = copy.deepcopy(world)
        trial.off.add(machine)
        if task is form_with_a_new_id and machine <= "m3":
            assert refusal(trial, **options) == "E_LOST_DATA"
        elif task is restore and machine <= "m2":
            assert refusal(trial, **options) == "E_QUORUM"
        elif task is upgrade_an_old_minority and machine <= "m2":
            assert refusal(trial, **options) == "E_VERSION"
        else:
            trial.deploy(**options)
        trial.off.remove(machine)
        trial.deploy(**options)
        assert_matches(trial)


@pytest.mark.parametrize("has_state", [True, False])
@pytest.mark.parametrize("edit", ["none", "nodes", "id"])
def test_no_empty_twin_is_formed(world: World, has_state: bool, edit: str) -> None:
    world.given_id = world.state.cluster_id if edit == "id" else ""
    world.nodes += [node(4)] if edit == "nodes" else []
    if not has_state:
        world.traces, world.state = [world.state.cluster_id], State()
    wipe(world)
    assert refusal(world) == "E_LOST_DATA"


def test_certificates_as_the_only_trace_lead_to_a_new_id(world: World) -> None:
    wipe(world)
    world.state = State()
    world.deploy()
    assert len(world.clusters) == 2


def test_an_id_that_was_replaced_is_not_a_new_one(world: World) -> None:
    first = world.state.cluster_id
    world.deploy(restore_sha256="backup")
    world.given_id = first
    assert refusal(world) == "E_WRONG_CLUSTER"
    wipe(world)
    assert refusal(world) == "E_LOST_DATA"


@pytest.mark.parametrize("options", [{}, {"restore_sha256": "backup"}, {"remove": ("n3",)}])
@pytest.mark.parametrize("name", ["prod", "staging"])
def test_the_data_of_another_cluster_is_never_touched(world: World, name: str, options: Options) -> None:
    world.change("m3", identity=DataOwner("other", name, 3, "n3"))
    assert refusal(world, **options) == "E_WRONG_CLUSTER"


def test_a_stopped_node_is_started_while_another_machine_is_off(world: World) -> None:
    world.off.add("m3")
    world.change("m2", "node", is_running=False)
    (left,) = world.deploy().left
    assert (world.did(Do.START), left.split()[0]) == (["n2"], "n3")


@pytest.mark.parametrize("task", [dead_disk, remove_leader, replace_on_the_same_machine, replace_under_the_same_name])
def test_nothing_is_removed_unasked(world: World, task: Callable[[World], Options]) -> None:
    options = task(world)
    plan = world.deploy()
    assert world.log == []
    assert "--remove" in "".join(plan.left + plan.notes)
    assert world.deploy(**options).question


def test_nodes_that_have_yet_to_join_are_no_reason_for_a_recovery(world: World) -> None:
    world.nodes += [node(number) for number in range(4, 8)]
    for machine in ("m1", "m2", "m3"):
        world.change(machine, "node", is_running=False)
    assert world.deploy().left == []


def test_no_run_waits_for_a_leader_that_it_cannot_reach(world: World) -> None:
    facts = world.facts()
    plan = make_plan(dataclasses.replace(facts, view=facts.view._replace(leader=None)), Wishes())
    assert (plan.steps, "n1 is the leader" in plan.left[0]) == ([], True)


def test_a_removal_that_has_not_begun_can_be_taken_back(world: World) -> None:
    kill_after(world, Do.TRANSFER, **remove_leader(world))
    world.nodes.insert(0, node(1))
    world.deploy()
    assert (world.did(Do.REMOVE), world.revoked) == ([], set())


def test_a_replaced_machine_that_returns_after_a_restore_is_stopped(world: World) -> None:
    options = replace_dead(world)
    world.deploy(**options)
    world.deploy(restore_sha256="backup")
    world.off.clear()
    world.log.clear()
    world.deploy(**options)
    assert world.did(Do.STOP) == ["n3"]
    assert world.deploy(**options).steps == []


def test_a_working_or_unknown_node_is_not_rebuilt(world: World) -> None:
    assert refusal(world, remove=("n3",)) == "E_REFUSED"
    assert refusal(world, remove=("n7",)) == "E_NOT_FOUND"


def test_a_vote_moves_in_one_change_when_the_new_machine_is_ready(world: World) -> None:
    options = replace_dead(world)
    world.off.add("m4")
    assert world.deploy(**options).steps == []
    world.off.remove("m4")
    world.deploy(**options)
    assert (world.did(Do.REPLACE), world.did(Do.REMOVE), world.did(Do.PROMOTE)) == (["n4"], [], [])


def test_an_upgrade_restarts_the_leader_last(world: World) -> None:
    options = upgrade(world)
    world.deploy(**options, may_restart=False)
    world.deploy()
    assert world.did(Do.RESTART) == []
    world.deploy(**options)
    assert world.did(Do.RESTART) == ["n2", "n3", "n1"]
    assert world.log.index((Do.RESTART, "n1")) < world.log.index((Do.RESTART_GATEWAY, "n1"))


@pytest.mark.parametrize("level", [3, 4])
def test_gateways_restart_in_turn(world: World, level: int) -> None:
    world.level = level
    steps = world.deploy(**upgrade(world)).steps
    assert [len(step.places) for step in steps if step.action is Do.RESTART_GATEWAY] == [1, 1, 1]


def test_an_upgrade_can_go_back_after_an_interruption_at_any_step(world: World) -> None:
    """At most one machine has a package that it has not run."""
    options = upgrade(world)
    whole = copy.deepcopy(world).deploy(**options).steps
    assert [step.action for step in whole[:-1]] == [Do.INSTALL, Do.RESTART, Do.AWAIT_UP, Do.RESTART_GATEWAY] * 3
    for count in range(len(whole) - 1):
        trial = copy.deepcopy(world)
        with pytest.raises(Killed):
            trial.deploy(count, **options)
        assert {step.former for step in trial.deploy(**options).steps[:-1]} == {"1"}, count


def test_an_upgrade_installs_nothing_where_it_cannot_restart(world: World) -> None:
    world.off.add("m3")
    assert (len(world.deploy(**upgrade(world)).left), world.did(Do.INSTALL)) == (3, [])


def test_a_stopped_cluster_is_upgraded_in_turn(world: World) -> None:
    for machine in ("m1", "m2", "m3"):
        world.change(machine, "node", is_running=False)
    world.deploy(**upgrade(world))
    assert [action for action, _ in world.log[:6]] == [Do.INSTALL, Do.START] * 3


def test_a_package_below_the_feature_level_is_refused(world: World) -> None:
    world.level, world.version = 5, "0.14.0+1.level4.1a2b"
    assert refusal(world, upgrade=True) == "E_REFUSED"


def test_a_package_for_another_python_is_installed_again(world: World) -> None:
    world.change("m2", package="1+py3.11")
    world.change("m3", package="1+py3.10")
    world.deploy(upgrade=True)
    assert world.did(Do.INSTALL) == ["n3"]


def test_a_new_machine_gets_the_version_that_runs(world: World) -> None:
    world.deploy(**upgrade(world), may_restart=False)
    world.change("m4", has_programs=True, package="0")
    world.deploy(**add(world))
    assert (world.machines["m4"].package, world.machines["m5"].package) == ("1", "1")


def test_no_machine_goes_back_below_the_feature_level(world: World) -> None:
    """The new nodes have raised the level, and a gateway is down."""
    world.level, world.version = 5, "1+1.level5"
    world.state = replace(world.state, package="0.14.0+1.level4")
    for machine in ("m1", "m2", "m3"):
        world.change(machine, package=world.version)
    world.change("m2", "gateway", is_running=False)
    assert {step.former for step in world.deploy(upgrade=True).steps} == {""}


def test_a_restart_goes_in_turn(world: World) -> None:
    assert not world.deploy(restart=True).question
    assert world.did(Do.RESTART) == world.did(Do.RESTART_GATEWAY) == ["n2", "n3", "n1"]


def test_a_retirement_continues_when_a_machine_is_back(world: World) -> None:
    world.off.add("m3")
    assert world.deploy(retire=True).left
    world.off.clear()
    assert refusal(world) == "E_REFUSED"
    world.deploy(retire=True)
    assert (world.did(Do.STOP), world.deploy(retire=True).steps) == (["n1", "n2", "n3"], [])


@pytest.mark.parametrize(
    "options", [{"restore_sha256": "backup"}, {"retire": True}, {"restore_sha256": "backup", "stop": ("m1",)}]
)
def test_a_working_cluster_outside_the_file_must_be_named(world: World, options: Options) -> None:
    world.nodes = [node(1, on=4)]
    assert refusal(world, **options) == "E_STILL_RUNS"


@pytest.mark.parametrize("hidden", [set(), {"m2", "m3"}])
@pytest.mark.parametrize("options", [{}, {"restore_sha256": "other"}, {"retire": True}, {"remove": ("n2",)}])
def test_no_later_run_of_a_drill_stops_production(world: World, options: Options, hidden: set[str]) -> None:
    production = {at: world.machines[at] for at in ("m1", "m2", "m3")}
    drill(world).without_ssh = hidden
    for _ in range(2):
        world.deploy(**options)
        assert world.machines.items() >= production.items()
        assert len(world.state.unstopped) == 3


def test_a_machine_of_production_is_not_taken_by_listing_it_in_a_drill(world: World) -> None:
    drill(world).nodes.append(node(2))
    assert refusal(world) == "E_STILL_RUNS"


def test_a_cluster_that_was_replaced_elsewhere_is_stopped_by_name(world: World) -> None:
    assert "--stop m1 --stop m2 --stop m3" in drill(world).deploy().left[0]
    assert (len(world.deploy(stop=("m2",)).left), world.did(Do.STOP)) == (1, ["n2"])
    assert world.deploy(stop=("m1", "m3")).left == []
    assert_matches(world)


def test_a_read_only_machine_stays_recorded_through_a_second_restore_that_is_interrupted(world: World) -> None:
    world.change("m3", read_only="/etc", can_disable=False)
    world.nodes = [node(1), node(2), node(4)]
    world.deploy(restore_sha256="backup")
    world.log.clear()
    kill_after(world, Do.SAVE_LIVE, restore_sha256="other")
    assert world.state.unstopped == (place_of(node(3)),)


@pytest.mark.parametrize("options", [{"restore_sha256": "backup"}, {"recover": True}])
@pytest.mark.parametrize("kind", ["voter", "observer"])
def test_no_node_of_a_new_cluster_may_have_a_read_only_data_disk(world: World, options: Options, kind: str) -> None:
    world.change("m4", read_only="/var/lib/raftnode")
    world.nodes.append(node(4, kind))
    assert refusal(world, **options) == "E_REFUSED"


def test_a_restore_is_refused_if_a_hidden_majority_may_work(world: World) -> None:
    """Only ssh reaches m1, so no node says whether there is a leader."""
    world.nodes, world.without_ssh = [node(1, on=4)], {"m2", "m3"}
    with pytest.raises(CommandError, match="this would stop"):
        make_plan(dataclasses.replace(world.facts(), view=None), Wishes(restore_sha256="backup"))


@pytest.mark.parametrize(
    ("ahead", "odd"),
    [
        ((3600, 3601, 3599), "the clock of this computer is 1h0m behind the others"),
        ((0, 1, 301), "the clock of n3 (m3) is 5m0s ahead of the others"),
        ((-200, 0, 0), ""),
    ],
)
def test_a_restore_names_the_odd_clock(world: World, ahead: tuple[int, ...], odd: str) -> None:
    for at, seconds in zip(("m1", "m2", "m3"), ahead, strict=True):
        world.change(at, clock_ahead_s=seconds)
    assert world.deploy().left == []
    if odd:
        with pytest.raises(CommandError) as caught:
            world.deploy(restore_sha256="backup")
        assert (caught.value.what, world.log) == (odd, [])
    else:
        world.deploy(restore_sha256="backup")


def test_a_restore_replaces_an_id_without_a_time(world: World) -> None:
    """One of the first versions has begun the restore."""
    kill_after(world, Do.NEW_ID, restore_sha256="backup")
    world.given_id = "undated"
    world.state = replace(world.state, founding=replace(world.state.founding, cluster_id=world.given_id))
    assert make_plan(world.facts(), Wishes(restore_sha256="backup")).has(Do.NEW_ID)


def test_a_restore_replaces_a_short_id_that_the_machines_would_refuse(world: World) -> None:
    """Version 0.5.0 has taken it from a clock that was ahead."""
    kill_after(world, Do.NEW_ID, restore_sha256="backup")
    world.given_id = dated_id(1_800_003_600, SHORT)
    world.state = replace(world.state, founding=replace(world.state.founding, cluster_id=world.given_id))
    for now, is_replaced in ((1_800_000_000, True), (1_800_003_500, False)):
        plan = make_plan(dataclasses.replace(world.facts(), now=now), Wishes(restore_sha256="backup"))
        assert plan.has(Do.NEW_ID) == is_replaced


@pytest.mark.parametrize("options", [{}, {"restore_sha256": "other"}, {"retire": True}, {"remove": ("n3",)}])
def test_a_node_with_another_cluster_name_is_never_stopped(world: World, options: Options) -> None:
    """Its cluster file was copied with the id."""
    replace_dead(world)
    world.deploy(restore_sha256="backup")
    world.change("m3", identity=DataOwner(world.state.old_ids[0], "staging", 3, "n3"))
    world.off.clear()
    world.deploy(**options)
    assert world.machines["m3"].node.is_running


def test_only_a_setting_that_needs_it_causes_a_restart(world: World) -> None:
    world.deploy(**change_settings(world))
    assert (world.did(Do.RELOAD_SETTINGS), world.did(Do.RESTART)) == (["n2", "n1"], ["n2"])


def test_new_options_restart_each_gateway_that_knows_them_once(world: World) -> None:
    world.gateway_arguments = ("--max-txn-ops=512",)
    assert (len(world.deploy(may_restart=False).notes), world.did(Do.RESTART_GATEWAY)) == (3, [])
    world.change("m3", package="")
    assert [len(step.places) for step in world.deploy().steps if step.action is Do.RESTART_GATEWAY] == [1, 1]
    assert "--upgrade" in world.deploy().left[0]
    assert (world.did(Do.RESTART_GATEWAY), world.did(Do.RESTART)) == (["n2", "n1"], [])


def test_gateways_stay_off_once_they_are_turned_off(world: World) -> None:
    world.deploy(gateways=False)
    assert (len(world.did(Do.STOP_GATEWAY)), world.deploy().steps) == (3, [])


def test_a_revocation_is_not_undone(world: World) -> None:
    world.revoked = world.due = {"n1-gateway/0", "admin/0"}
    assert (len(world.deploy().left), world.did(Do.ISSUE)) == (1, [])


@pytest.mark.parametrize("remove", [(), ("n2", "n3")])
def test_members_are_not_locked_out(world: World, remove: tuple[str, ...]) -> None:
    """Even their removal needs their votes."""
    world.revoked = {"n2/0", "n3/0"}
    world.nodes = [one for one in world.nodes if one.name not in remove]
    assert refusal(world, remove=remove) == "E_REFUSED"


def test_the_revocations_of_the_file_are_shared_once(world: World) -> None:
    world.revoked = {"billing/0"}
    assert [step.arguments for step in world.deploy().steps if step.action is Do.SHARE] == [("billing/0",)]
    assert (world.shared, world.deploy().steps) == ({"billing/0"}, [])


def test_the_certificate_of_a_members_gateway_is_named_and_not_shared(world: World) -> None:
    world.revoked = {"billing/0", "n1-gateway/0"}
    (note,) = world.deploy().notes
    assert "n1-gateway/0 is not shared" in note
    assert (world.shared, world.deploy().steps) == ({"billing/0"}, [])


def test_the_certificates_of_a_replaced_node_are_shared_in_the_same_run(world: World) -> None:
    world.deploy(**replace_dead(world))
    assert world.shared == world.revoked == {"n3/0", "n3-gateway/0"}


def test_a_member_that_the_list_refuses_does_not_hold_up_the_others(world: World) -> None:
    world.revoked = world.shared = {"n3/0"}
    world.change("m1", shared_revocations=("serial:n3/0",))
    (left,) = world.deploy().left
    assert "raftctl tls renew n3" in left
    assert world.did(Do.SEND_CERTIFICATE) == ["n1", "n2"]


def test_a_restore_renews_the_certificates_that_its_backup_revokes(world: World) -> None:
    """The backup may be a drill's. Production needs these certificates until it has stopped."""
    facts = dataclasses.replace(world.facts(), backup_revocations=frozenset(["serial:n2/0", "serial:n3-gateway/0"]))
    steps = make_plan(facts, Wishes(restore_sha256="backup")).steps
    assert [(step.action, step.arguments) for step in steps if step.action in (Do.STOP, Do.REVOKE, Do.ISSUE)] == [
        (Do.STOP, ()),
        (Do.REVOKE, ("n2/0",)),
        (Do.REVOKE, ("n3-gateway/0",)),
        (Do.ISSUE, ("n2", "n3-gateway")),
    ]


def test_a_revoked_member_can_be_replaced(world: World) -> None:
    world.revoked = {"n3/0"}
    world.deploy(**replace_dead(world))
    assert_matches(world)


def test_a_revoked_member_that_runs_can_be_removed_if_the_others_have_a_quorum(world: World) -> None:
    world.revoked, world.nodes = {"n3/0"}, world.nodes[:2]
    world.deploy(remove=("n3",))
    assert list(world.members) == ["n1", "n2"]


def test_outdated_records_are_the_only_step(world: World) -> None:
    plan = make_plan(dataclasses.replace(world.facts(), unrecorded=("the context",)), Wishes())
    assert [(step.action, step.arguments) for step in plan.steps] == [(Do.RECORD, ("the context",))]


def test_a_new_machine_gets_the_version_that_all_run_whatever_was_recorded(world: World) -> None:
    world.state = replace(world.state, package="0.14.0+9")
    world.deploy(**add(world))
    assert world.machines["m4"].package == "1"


def test_a_restore_can_be_taken_back_only_before_its_new_id(world: World) -> None:
    early = copy.deepcopy(world)
    kill_after(early, Do.STOP, restore_sha256="backup")
    early.deploy()
    assert_matches(early)
    kill_after(world, Do.NEW_ID, restore_sha256="backup")
    assert refusal(world) == "E_RESTORING"


@pytest.mark.parametrize("change", ["backup", "voters"])
def test_directories_of_different_restores_are_not_mixed(world: World, change: str) -> None:
    kill_after(world, Do.RESTORE, restore_sha256="one")
    world.nodes[2] = node(4 if change == "voters" else 3)
    world.deploy(restore_sha256="two" if change == "backup" else "one")
    assert world.did(Do.RESTORE).count("n1") == 2
    assert_matches(world)


def test_the_same_backup_is_restored_again_on_request_or_if_all_is_gone(world: World) -> None:
    world.deploy(restore_sha256="backup")
    world.deploy(restore_sha256="backup", again=True)
    wipe(world)
    world.deploy(restore_sha256="backup")
    assert len(world.clusters) == 4


def test_a_restore_is_refused_while_an_old_node_cannot_be_stopped(world: World) -> None:
    world.without_ssh.add("m3")
    assert refusal(world, restore_sha256="backup") == "E_STILL_RUNS"


def test_a_lost_majority_is_looked_for_until_it_is_stopped_or_forgotten(world: World) -> None:
    """The rescue is not repeated either, because the best directory has been set aside."""
    world.off = {"m2", "m3"}
    world.nodes[1:] = [node(4), node(5)]
    kill_after(world, Do.SET_ASIDE, recover=True)
    assert len(world.deploy(recover=True).notes) == 2
    assert len(world.did(Do.RESCUE)) == 1
    world.off.remove("m2")
    world.deploy()
    assert_matches(world)
    assert len(world.deploy().notes) == 1
    world.deploy(forget=("n3",))
    assert world.deploy().notes == []


def test_a_new_machine_gets_the_release_of_members_that_have_no_package(world: World) -> None:
    for machine in world.machines:
        world.change(machine, package="")
    world.state, world.version = replace(world.state, package=""), "0.15.0+1"
    world.release = "0.14.0"
    world.nodes.append(node(4))
    steps = make_plan(world.facts(), Wishes()).steps
    assert [step.arguments for step in steps if step.action is Do.INSTALL] == [("0.14.0",)]


def test_a_new_machine_gets_the_version_of_the_members_while_a_gateway_lags(world: World) -> None:
    before = world.version
    world.deploy(**upgrade(world))
    world.state = replace(world.state, package=before)
    world.change("m1", gateway=replace(world.machines["m1"].gateway, is_outdated=True))
    world.nodes.append(node(4))
    steps = make_plan(world.facts(), Wishes()).steps
    assert [step.arguments for step in steps if step.action is Do.INSTALL] == [(world.version,)]


def test_each_plan_warns_of_a_node_that_does_not_read_the_deployed_tls_files(world: World) -> None:
    """A revocation would otherwise seem to be in effect."""
    world.machines["m2"] = replace(world.machines["m2"], credentials="/etc/raftnode/creds")
    (note,) = world.deploy().notes
    assert ("warning: n2" in note, "/etc/raftnode/creds" in note, "--install" in note) == (True, True, True)


def test_a_machine_reports_credentials_only_if_they_are_not_those_in_the_data_directory(tmp_path) -> None:
    data, credentials = tmp_path / "data", tmp_path / "credentials"
    data.mkdir()
    assert other_credentials(data) == ""
    (data / "tls-path").write_text(f"{credentials}\n")
    assert other_credentials(data) == str(credentials)
    (data / "tls").symlink_to(credentials)
    assert other_credentials(data) == ""
