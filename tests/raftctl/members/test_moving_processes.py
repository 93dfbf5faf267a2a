"""All members get new addresses at once: real nodes that cannot find each other, and the way out that doctor prints."""

import shlex
import socket
from pathlib import Path

import tomli_w

from raftnode.client import Client
from raftnode.client.deadline import Deadline
from raftnode.wire.client import MemberState
from tests.raftctl.conftest import Cli
from tests.support.processes import ProcessCluster, free_ports, running_cluster


def move(cluster: ProcessCluster, cli: Cli, name: str, address: str, *options: str) -> dict:
    """Move a member once every voter answers the leader, and return the command's JSON.

    Equal indexes do not show that, because a restarted node reads them from its disk. On a busy machine, a voter can
    also miss the leader's next probe. The leader then refuses the move, and changes nothing.
    """
    cluster.wait_caught_up()
    deadline = Deadline(60)
    with Client(cluster.endpoints) as client:
        while True:
            states = [{member.state for member in status.members} for status in client.status()]
            if {MemberState.UP} in states:
                got = cli(f"member update {name} -o json --address {address} -e", ",".join(cluster.endpoints), *options)
                if got.code == 0:
                    return got.json
                assert got.error == "E_QUORUM", got.err
            assert deadline.pause(), f"the leader did not agree to the move: {states}"


def test_the_commands_of_doctor_lead_a_moved_cluster_to_its_new_addresses(tmp_path: Path, cli: Cli) -> None:
    """The ids, the data and the cluster's id stay; the next leader puts the addresses into the configuration."""
    cluster = ProcessCluster(tmp_path)
    try:
        cluster.start()
        leader = cluster.wait_leader()
        cluster_id = cluster.statuses()[leader].cluster_id
        with Client(cluster.endpoints) as client:
            client.put("k", "v")
        for name, port in zip(cluster.names, free_ports(3), strict=True):
            cluster.stop(name)
            cluster.addresses[name] = f"127.0.0.1:{port}"
            settings = {"node": {"listen": cluster.addresses[name]}}
            (cluster.data_dir(name) / "node.toml").write_text(tomli_w.dumps(settings))
        cluster.start()
        cluster.wait_for(
            "nobody can connect", lambda found: len(found) == 3 and all(s.cannot_dial for s in found.values())
        )
        found = cli("doctor -o json -e", ",".join(cluster.endpoints)).json["findings"][0]
        assert found["code"] == "members.moved"
        commands = [line for line in found["evidence"] if line.startswith("raftctl ")]
        assert len(commands) == 3
        assert cli(*shlex.split(commands[0])[1:]).code != 0, "the nodes still run"
        for name in cluster.names:
            cluster.stop(name)
            # It listens at its new address without being told so.
            (cluster.data_dir(name) / "node.toml").unlink()
        for command in commands:
            told = cli(*shlex.split(command)[1:], "-o", "json").json
            assert [directory["changed"] for directory in told["directories"]] == [True] * 3
        cluster.start()
        cluster.wait_leader()
        statuses = cluster.wait_for(
            "every node has the new addresses",
            lambda found: (
                len(found) == 3 and all([m.address for m in s.members] == cluster.endpoints for s in found.values())
            ),
        )
        assert {status.cluster_id for status in statuses.values()} == {cluster_id}
        with Client(cluster.endpoints) as client:
            pair = client.get("k")
            assert pair is not None
            assert pair.value == b"v"
    finally:
        cluster.kill()


def test_a_node_that_is_moved_while_it_runs_listens_at_its_new_address(tmp_path: Path, cli: Cli) -> None:
    """Unless its settings say where it listens: then the answer says what to do next. It stays there after a start."""
    cluster = ProcessCluster(tmp_path)
    try:
        cluster.start()
        leader = cluster.wait_leader()
        free, told = [name for name in cluster.names if name != leader]
        settings = {"node": {"listen": cluster.addresses[told]}}
        cluster.stop(told)
        (cluster.data_dir(told) / "node.toml").write_text(tomli_w.dumps(settings))
        cluster.start(told)
        old = cluster.addresses[free]
        new, nowhere = (f"127.0.0.1:{port}" for port in free_ports(2))
        moved = move(cluster, cli, free, new)
        assert (moved["answers"], moved["next"]) == (True, "")
        cluster.addresses[free] = new
        cluster.stop(free)
        cluster.start(free)
        cluster.wait_caught_up()
        assert cli("status -e", old).code == 4
        moved = move(cluster, cli, told, nowhere, "--no-wait")
        assert moved["answers"] is False
        assert f'listen = "{nowhere}"' in moved["next"]
    finally:
        cluster.kill()


def test_a_node_listens_at_its_new_address_as_soon_as_that_is_possible(tmp_path: Path, cli: Cli) -> None:
    """It tried only once, so a move that came too early left it isolated until its next start."""
    with running_cluster(tmp_path, 3) as cluster, socket.create_server(("127.0.0.1", 0)) as in_the_way:
        moved = next(name for name in cluster.names if name != cluster.wait_leader())
        new = f"127.0.0.1:{in_the_way.getsockname()[1]}"
        assert move(cluster, cli, moved, new, "--no-wait")["answers"] is False
        cluster.wait_for("the first try", lambda _: "node.not_listening" in cluster.log_text(moved))
        in_the_way.close()
        assert cli(f"wait --up {moved} --timeout 20s -e {new}").code == 0
        assert cluster.log_text(moved).count("node.not_listening") == 1
