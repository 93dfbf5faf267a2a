"""Another cluster answers at a client's addresses. Only a restored one ends the retries, and only without a member."""

import errno
from functools import partial
from unittest.mock import patch

import pytest

from raftnode.client import ClientError, LockLost, NoLeader, NotDone, OutcomeUnknown, WrongCluster
from raftnode.client.connections.restores import MEMBER_SILENCE_S
from raftnode.storage.data_dir import format_data_dir
from tests.simulation.client.helpers import both_kinds, read_to_end, traffic
from tests.simulation.client.inbound import Inbound
from tests.simulation.client.tcp import Socket
from tests.simulation.client.world import World
from tests.support import replicas
from tests.support.replicas import CLUSTER_ID, CLUSTER_NAME, address_of, first_configuration

pytestmark = [pytest.mark.long, both_kinds]

NEW_ID = "new-cluster"
both_ends = pytest.mark.parametrize("end", ["kill", "unplug"])
"""The address of a killed node refuses connections, and that of an unplugged one is silent."""

LAYOUTS = {
    "replaced": ((1, 2, 3), True, (1, 2, 4)),
    "most endpoints gone": ((1, 2, 3), False, (2,)),
    "half of the endpoints gone": ((1, 2), False, (2, 3)),
    "one endpoint": ((1,), True, (1, 2, 4)),
    "only a member's address": ((3,), True, (1, 2, 4)),
}
"""The endpoints, whether n4 has replaced n3, and the machines of the new cluster."""


def form(world, *machines, cluster_id=NEW_ID, name=CLUSTER_NAME, origin="9-1-0"):
    """Form another cluster on these machines. With an `origin`, it is a restored one."""

    def format_other(path, **options):
        format_data_dir(path, **options | {"cluster_id": cluster_id, "cluster_name": name, "origin": origin})

    for machine in machines:
        world.cluster.kill(machine)
        world.net.unplugged.discard(machine)
        world.cluster.network.heal()
        with patch.object(replicas, "format_data_dir", format_other):
            world.cluster.format(machine, first_configuration(machines), "voter").start()
    world.cluster.applied.clear()
    world.cluster.levels.clear()


def running_client(world, *endpoints, **options):
    client = world.client([address_of(node) for node in endpoints], **options)
    world.call(client.put, "k", "v")
    return client


def replace_n3(world, client):
    world.faults.strike("replace", 3)
    world.run_for(1.0)
    assert address_of(4) in [member.address for member in world.call(client.members)]


def end_all(world, end):
    world.faults.strike(end, *world.cluster.nodes)


def error_of(world, function, *arguments, **options):
    with pytest.raises(ClientError) as raised:
        world.call(function, *arguments, **options)
    return raised.value


@both_ends
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("cluster_id", ["", CLUSTER_ID])
def test_calls_raise_wrong_cluster(kind, layout, end, cluster_id):
    endpoints, is_replaced, machines = LAYOUTS[layout]
    with World(kind) as world:
        client = running_client(world, *endpoints, cluster_id=cluster_id)
        if is_replaced:
            replace_n3(world, client)
        end_all(world, end)
        form(world, *machines)
        world.net.requests.clear()
        error = error_of(world, client.get, "k", timeout=10)
        assert isinstance(error, WrongCluster)
        assert (error.expected, list(error.found), error.is_mixed) == (CLUSTER_ID, [(CLUSTER_NAME, NEW_ID)], False)
        for call in (partial(client.put, "k", "w"), partial(client.get, "k", consistency="local"), client.status):
            assert isinstance(error_of(world, call), WrongCluster)
        with pytest.raises(WrongCluster):
            world.enter(client.lock, "lock")
        assert {type(request).__name__ for _, _, request in world.net.requests} == {"GetStatus"}


@both_ends
@pytest.mark.parametrize("consistency", ["linearizable", "local"])
@pytest.mark.parametrize(("timeout", "round_trip_s", "idle_s"), [(0.04, 0.001, 0), (0.1, 0.06, 0), (0.1, 0.06, 0.5)])
def test_short_calls_add_up_and_end_on_time(kind, end, consistency, timeout, round_trip_s, idle_s):
    """The longer round trip leaves a call no time for a handshake."""
    with World(kind, round_trip_s=round_trip_s) as world:
        client = running_client(world, 1, 2, 3)
        end_all(world, end)
        form(world, 2)
        errors = []
        for _ in range(round(2 * MEMBER_SILENCE_S / timeout) + 10):
            began = world.clock.now
            errors.append(type(error_of(world, client.get, "k", consistency=consistency, timeout=timeout)))
            assert world.clock.now - began < timeout + 0.06
            world.run_for(idle_s)
        assert set(errors[-10:]) == {WrongCluster}


@both_ends
def test_all_that_a_service_holds_reports_the_restore(kind, end):
    enter, leave = ("__enter__", "__exit__") if kind == "blocking" else ("__aenter__", "__aexit__")
    with World(kind) as world:
        client = running_client(world, 1, 2, 3, timeout=60)
        mirror, kept = world.enter(client.mirror, "k"), world.enter(client.keep, "service", "up", ttl=15)
        held = world.call(client.lock, "lock", ttl=30)
        lock = world.call(getattr(held, enter))
        waiting = world.call(client.lock, "lock", wait=600)
        acquiring = world.start(getattr(waiting, enter))
        watching = world.start(read_to_end, world.enter(client.watch, "k"))
        replace_n3(world, client)
        end_all(world, end)
        world.run_for(5.0)
        form(world, 1, 4)
        world.run_until(lambda: isinstance(mirror.failure, WrongCluster), 10)
        assert mirror["k"] == b"v"
        for call in (watching, acquiring):
            with pytest.raises(WrongCluster):
                world.wait(call)
        world.run_until(lambda: isinstance(kept.failure, WrongCluster))
        world.run_for(30.0)
        with pytest.raises(LockLost, match=NEW_ID):
            world.call(lock.check)
        with pytest.raises(LockLost):
            world.call(getattr(held, leave), None, None, None)


def test_a_write_that_the_old_cluster_may_have_applied_stays_unknown(kind):
    with World(kind) as world:
        client = running_client(world, 1, 2, 3)
        world.faults.strike("freeze", 2, 3)
        writing = world.start(client.put, "k", "w", timeout=30)
        world.run_for(0.1)
        end_all(world, "kill")
        form(world, 2)
        with pytest.raises(OutcomeUnknown) as raised:
            world.wait(writing)
        assert isinstance(raised.value.__cause__, WrongCluster)


@both_ends
@pytest.mark.parametrize("other", [{"name": "staging"}, {"origin": ""}], ids=["another name", "never restored"])
def test_any_other_cluster_is_only_named(kind, end, other):
    with World(kind) as world:
        client = running_client(world, 1, 2, 3)
        replace_n3(world, client)
        world.faults.strike(end, 1, 2, 4)
        form(world, 3, **other)
        for timeout in (10, 0.1, 10):
            error = error_of(world, client.get, "k", timeout=timeout)
            assert isinstance(error, NoLeader)
            assert NEW_ID in str(error)
        world.start(client.get, "k", timeout=20)
        assert traffic(world, 21)[0] == {}, "its status was asked for again"
        form(world, 3, cluster_id="restored")
        assert list(error_of(world, client.get, "k", timeout=10).found) == [(CLUSTER_NAME, "restored")]


def test_short_calls_name_another_cluster_and_forget_the_former_nodes_at_its_addresses(kind):
    with World(kind, round_trip_s=0.06) as world:
        client = running_client(world, 1, 2, 3)
        replace_n3(world, client)
        form(world, 1, 2, 3, 4, name="staging")
        errors = [error_of(world, client.get, "k", timeout=0.1) for _ in range(20)]
        assert all(isinstance(error, NoLeader) and NEW_ID in str(error) for error in errors[10:])
        assert error_of(world, client.get, "k").statuses == []


def test_another_cluster_that_gives_no_status_leaves_short_calls_time_for_the_members(kind):
    serve = Inbound._serve
    with World(kind) as world:
        client = running_client(world, 1, 2, 3)
        end_all(world, "unplug")
        form(world, 3)
        with patch.object(Inbound, "_serve", lambda inbound, body: inbound.node.id == 3 or serve(inbound, body)):
            assert isinstance(error_of(world, client.get, "k"), NoLeader)
            world.faults.heal()
            world.run_for(5.0)
            calls = []
            for _ in range(4):
                calls.append(world.start(client.get, "k", timeout=0.3))
                world.run_until(calls[-1].done)
            assert calls[-1].result().value == b"v"


def test_calls_that_only_wait_for_the_search_of_another_raise_it_too(kind):
    with World(kind) as world:
        client = running_client(world, 1, 2, 3)
        end_all(world, "unplug")
        form(world, 2)
        assert isinstance(error_of(world, client.get, "k", timeout=10), WrongCluster)
        for call in [world.start(client.get, "k", timeout=timeout) for timeout in (5, 0.5, 0.1, 0.1)]:
            with pytest.raises(WrongCluster):
                world.wait(call)


@pytest.mark.parametrize("endpoints", [(1, 2, 3), (3,)])
@pytest.mark.parametrize("timeout", [0.05, 5.0])
def test_a_drill_does_not_count_while_a_distant_member_answers(kind, timeout, endpoints):
    """Many calls at once find only the drill in their time, but their waits overlap."""
    with World(kind, route="distant") as world:
        client = running_client(world, *endpoints)
        world.faults.strike("kill", 2)
        form(world, 3)
        world.net.closed_by(1)
        for _ in range(5):
            for call in [world.start(client.status, timeout=timeout) for _ in range(50)]:
                world.run_until(call.done)
                assert isinstance(call.exception(), NotDone | None)
            assert isinstance(error_of(world, client.get, "k", timeout=timeout), NotDone)


def test_a_drill_does_not_count_while_a_member_is_skipped(kind):
    """The client does not dial a restarted follower while the leader answers."""
    with World(kind) as world:
        client = running_client(world, 1, 2, 3)
        world.faults.strike("kill", 1, 3)
        error_of(world, client.get, "k", timeout=1)
        world.cluster.restart(1)
        world.call(client.get, "k", timeout=20)
        world.cluster.restart(3)
        world.faults.strike("kill", 1)
        form(world, 2)
        assert isinstance(error_of(world, client.get, "k", timeout=10), NoLeader)


@both_ends
def test_a_client_resumes_if_its_cluster_returns(kind, end):
    with World(kind) as world:
        client = running_client(world, 1, 2, 3)
        mirror = world.enter(client.mirror, "k")
        replace_n3(world, client)
        world.faults.strike(end, 1, 2, 4)
        form(world, 3)
        assert isinstance(error_of(world, client.get, "k", timeout=10), WrongCluster)
        world.cluster.applied.clear()
        world.faults.heal()
        world.run_until(lambda: world.cluster.leading(but=[3]) and mirror.failure is None)
        assert world.call(client.get, "k").value == b"v"


def test_the_own_address_of_a_forwarded_member_does_not_count(kind):
    """From here, that address may belong to a drill, and the tunnels may only be down."""
    with World(kind, route="forwarded", own="refuse") as world:
        client = world.client()
        world.call(client.status)
        with patch.object(Socket, "_dial_through_proxy", lambda sock, _: sock._end_dial(errno.ECONNREFUSED)):
            end_all(world, "kill")
            world.route.own = "open"
            form(world, 1, 2, 3)
            assert isinstance(error_of(world, client.get, "k", timeout=10), NoLeader)


@pytest.mark.parametrize("own", ["drop", "refuse"])
@pytest.mark.parametrize("route", ["forwarded", "haproxy", "unchecked"])
def test_a_restore_behind_a_proxy(kind, route, own):
    with World(kind, route=route, own=own) as world:
        client = world.client()
        world.call(client.put, "k", "v")
        replace_n3(world, client)
        end_all(world, "kill")
        form(world, 1)
        assert isinstance(error_of(world, client.get, "k", timeout=20 if own == "drop" else 1.5), WrongCluster)
