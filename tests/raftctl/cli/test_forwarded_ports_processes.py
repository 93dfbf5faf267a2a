"""Every command that contacts a node works through forwarded ports, where the member addresses lead nowhere.

Each check runs with and without TLS, under the first leader and after its death. A new command needs a check here, or
a reason in EXCUSED. tests/raftctl/cluster/test_some_ports_processes.py has the cases in which ports are missing.
"""

import itertools
import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import tomli_w

from raftctl.cli import registry
from raftctl.cluster.connection import Cluster
from raftnode.client.deadline import Deadline
from raftnode.wire import kv
from raftnode.wire.client import NodeStatus
from raftnode.wire.leases import Grant
from tests.raftctl.conftest import Cli
from tests.raftctl.outside import Operator
from tests.support.forwarded import POLICIES, ForwardedCluster, forwarded_cluster
from tests.support.processes import PATIENT, READY_SECONDS

NO_NODE = "it contacts no node"
EXCUSED = {
    "deploy": "it reaches machines over ssh, at the addresses of its file: see tests/deployment",
    "cluster add": "it runs on the nodes' machine, and asks them at the addresses of its file",
    "cluster remove": "it runs on the nodes' machine, and asks them at the addresses of its file",
    "cluster restart": "it runs on the nodes' machine, and asks them at the addresses of its file",
    "cluster up": "it runs on the nodes' machine, and asks them at the addresses of its file",
    "snapshot restore": "it runs on a new node's machine, and asks that node's future peers at their member addresses",
    "recover": "it reads data directories on the nodes' machine",
    "cluster init": NO_NODE,
    "cluster down": NO_NODE,
    "cluster list": NO_NODE,
    "log verify": NO_NODE,
    "snapshot inspect": NO_NODE,
    "snapshot verify": NO_NODE,
    "context list": NO_NODE,
    "context use": NO_NODE,
    "context set": NO_NODE,
    "context delete": NO_NODE,
    "context show": NO_NODE,
    "config explain": NO_NODE,
    "completion": NO_NODE,
}
NAMES = ["n1", "n2", "n3"]

Check = Callable[[Operator], None]
CHECKS: dict[Check, tuple[str, ...]] = {}
"""Each check, with the commands that it must run. It leaves the three voters as it found them."""

_numbers = itertools.count(4)


def checks(*commands: str) -> Callable[[Check], Check]:
    def register(check: Check) -> Check:
        CHECKS[check] = commands
        return check

    return register


def unique(word: str) -> str:
    """Return a name that no earlier check has used."""
    return f"{word}{next(_numbers)}"


def each(records: list[dict[str, Any]], field: str) -> list[Any]:
    return sorted(record[field] for record in records)


def kinds(operator: Operator) -> dict[str, str]:
    return {member["name"]: member["kind"] for member in operator.json("member list")["members"]}


@checks("status", "top", "wait", "cluster health", "member list", "log info", "version", "whoami", "tls status")
def overviews(operator: Operator) -> None:
    has_tls = operator.cluster.credentials is not None
    assert operator.json("wait --leader --up 3 --health healthy")["leader"] == operator.leader
    for line in ("status", "top --count 1 --every 200ms"):
        status = operator.json(line)
        assert (status["health"], status["leader"]["name"]) == ("healthy", operator.leader)
    for name in NAMES:
        member = operator.json(f"status {name}")["member"]
        assert (member["name"], member["state"], member["memory_bytes"] > 0) == (name, "healthy", True)
    assert operator.json("cluster health")["voters_up"] == 3
    members = operator.json("member list")["members"]
    assert {member["name"]: member["address"] for member in members} == operator.cluster.addresses
    assert each(operator.json("log info")["logs"], "state") == ["healthy"] * 3
    assert each(operator.json("version")["nodes"], "name") == NAMES
    assert operator.json("whoami")["name"] == ("alice" if has_tls else None)
    assert each(operator.json("tls status")["nodes"], "mode") == ["required" if has_tls else "off"] * 3


@checks("doctor", "bundle create", "clients", "metrics", "config effective")
def diagnostics(operator: Operator) -> None:
    codes = each(operator.json("doctor")["findings"], "code")
    assert "voters.one-machine" in codes, "this rests on the details of all three nodes"
    bundle = operator.json("bundle create fault.zip")
    assert (sorted(bundle["nodes"]), bundle["missing"]) == (NAMES, [])
    assert operator.json("status --bundle fault.zip")["health"] == "healthy"
    assert set(each(operator.json("events list --bundle fault.zip")["events"], "node")) == set(NAMES)
    assert [(server["via"], server["missing"]) for server in operator.json("clients")["servers"]] == [
        (n, None) for n in NAMES
    ]
    assert {sample["labels"]["node"] for sample in operator.json("metrics")["samples"]} == set(NAMES)
    for name in NAMES:
        assert operator.json(f"config effective {name}")["file"] == str(operator.cluster.data_dir(name) / "node.toml")


@checks("cluster verify")
def verification(operator: Operator) -> None:
    operator.run("kv put verified yes")
    result = operator.json("cluster verify")
    assert (result["verdict"], each(result["members"], "verdict")) == ("equal", ["equal"] * 3)
    assert len(set(each(result["members"], "instance_id"))) == 3
    assert {member["name"]: member["address"] for member in result["members"]} == operator.cluster.addresses


@checks("kv put", "kv get", "kv cas", "kv incr", "kv txn", "kv list", "kv usage", "kv history", "kv watch")
def keys(operator: Operator) -> None:
    prefix = unique("keys") + "/"
    revision = operator.json(f"kv put {prefix}a 1")["revision"]
    assert operator.json(f"kv cas {prefix}a 1 2")["previous_revision"] == revision
    assert operator.json(f"kv get {prefix}a")["value"] == "2"
    assert operator.json(f"kv incr {prefix}b --by 5")["value"] == 5
    assert operator.json(f"kv txn if {prefix}c absent then put {prefix}c 7")["held"]
    assert each(operator.json(f"kv list {prefix}")["items"], "value") == ["2", "5", "7"]
    assert sum(each(operator.json(f"kv usage {prefix}")["groups"], "count")) == 3
    assert each(operator.json(f"kv history {prefix}a")["changes"], "value") == ["1", "2"]
    assert operator.run(f"kv watch {prefix} --after {revision} --once -o jsonl").lines[0]["value"] == "2"


@checks("kv export", "kv import", "kv delete", "kv restore")
def copies_of_keys(operator: Operator) -> None:
    old, new = unique("old") + "/", unique("new") + "/"
    revision = operator.json(f"kv put {old}a kept")["revision"]
    assert operator.json(f"kv delete {old}a")["changed"]
    Path("past.jsonl").write_text(operator.run(f"kv export {old} --revision {revision}").out)
    operator.run(f"kv import past.jsonl --from {old} --to {new}")
    assert operator.json(f"kv get {new}a")["value"] == "kept"
    assert operator.json(f"kv restore {old}a --yes")["written"] == 1
    assert operator.run(f"kv export {old}").lines[1]["value"] == "kept"


@checks("lease list", "lease show", "lease revoke")
def leases(operator: Operator) -> None:
    number, nodes = next(_numbers), operator.cluster
    lease = f"{number:x}"
    with Cluster(list(nodes.forwarded.values()), Deadline(READY_SECONDS), trust=nodes.trust) as cluster:
        cluster.write(kv.encode(Grant(number, 600_000)))
    assert each(operator.json("lease list")["leases"], "id") == [lease]
    assert operator.json(f"lease show {lease}")["ttl_ms"] == 600_000
    assert operator.json(f"lease revoke {lease} --yes")["changed"]
    assert operator.json("lease list")["leases"] == []


@checks("lock", "elect")
def locks(operator: Operator) -> None:
    key = unique("lock")
    with operator.stream(f"""elect {key} -- sh -c 'echo "{{}}"; exec sleep 60'""") as elected:
        elected.wait_for(lambda record: record == {})
        operator.run(f"lock {key} --wait 0 --busy-exit 0 -- touch ran")
        assert not Path("ran").exists()
    operator.run(f"lock {key} -- touch ran")
    assert Path("ran").exists()


@checks("log range", "log tail", "log stats", "log export", "log diff", "log bisect")
def logs(operator: Operator) -> None:
    key = unique("logged")
    index = operator.json(f"kv put {key} 1")["revision"]
    operator.cluster.wait_caught_up()
    for option in ("", f"--node {operator.other}"):
        assert key in operator.json(f"log range {index} {index} {option}")["entries"][0]["summary"]
        assert operator.json(f"log tail -n 1 --key {key} {option}")["index"] == index
    assert operator.json(f"log stats --node {operator.other}")["node"] == operator.other
    assert operator.json(f"log export {index} {index} --file log.jsonl --node {operator.other}")["count"] == 1
    assert json.loads(Path("log.jsonl").read_text().splitlines()[1])["index"] == index
    for command in ("log diff", "log bisect"):
        result = operator.json(f"{command} n1 n3")
        assert (result["verdict"], each(result["logs"], "node")) == ("equal", ["n1", "n3"])


@checks("snapshot trigger", "snapshot list", "snapshot save", "snapshot rehearse")
def snapshots(operator: Operator) -> None:
    index = operator.json("kv put saved yes")["revision"]
    taken = operator.json("snapshot trigger --all")["snapshots"]
    assert each(taken, "node") == NAMES
    assert min(each(taken, "index")) >= index
    assert set(each(operator.json("snapshot list")["snapshots"], "node")) == set(NAMES)
    assert operator.json(f"snapshot save other.snap --from {operator.other}")["node"] == operator.other
    assert operator.json(f"snapshot save past.snap --revision {index}")["index"] == index
    index = operator.json("kv put saved again")["revision"]
    assert operator.json("snapshot save backup.snap")["index"] >= index
    rehearsal = operator.json("snapshot rehearse backup.snap --compare")
    assert rehearsal["live"]["keys"] == rehearsal["keys"]


@checks("events list", "events tail", "events explain")
def events(operator: Operator) -> None:
    assert set(each(operator.json("events list --type node.started")["events"], "node")) == set(NAMES)
    assert operator.json(f"events tail -n 1 --node {operator.other}")["node"] == operator.other
    incidents = operator.json("events explain")["incidents"]
    assert {event["node"] for incident in incidents for event in incident["events"]} == set(NAMES)


@checks("cluster bench")
def load(operator: Operator) -> None:
    for options in ("--op put", "--op get --consistency local"):
        result = operator.json(f"cluster bench {options} --seconds 0.2 --connections 3 --keys 10")
        assert (result["errors"], result["operations"] > 0) == (0, True)


@checks("tls init", "tls node", "tls gateway", "tls token", "tls renew", "tls client")
def certificates(operator: Operator) -> None:
    """These commands ask the nodes for their directories, to say where the new files go."""
    operator.run("tls init --name test --pki pki")
    operator.run("tls node n1 n2 n3 --pki pki")
    assert "pki/n1-gateway" in operator.run("tls gateway n1 --host 127.0.0.1 --pki pki").err
    for line in ("node n1 n2 n3", "token ci --role reader", "renew n1 n2 n3", "init --rotate trust"):
        advice = operator.run(f"tls {line} --pki pki").err
        for name in NAMES:
            assert str(operator.cluster.data_dir(name)) in advice, line
    operator.run("tls client anna --role reader --pki pki")


@checks("tls revoke")
def revocation(operator: Operator) -> None:
    line = f"tls revoke client{next(_numbers)} --unknown"
    if operator.cluster.credentials is None:
        assert operator.attempt(line).error == "E_REFUSED"
    else:
        assert [(node["name"], node["in_effect"]) for node in operator.json(line)["nodes"]] == [
            (n, True) for n in NAMES
        ]


@checks("member can-stop", "member drain", "member undrain", "member transfer", "member forget-gateway")
def maintenance(operator: Operator) -> None:
    leader, cluster = operator.leader, operator.cluster
    assert operator.json(f"member can-stop {leader}")["can_stop"]
    assert operator.json(f"member drain {leader}")["drained"]
    assert cluster.wait_leader() != leader
    assert not operator.json(f"member undrain {leader}")["drained"]
    assert operator.json(f"member transfer {leader}")["changed"]
    assert cluster.wait_leader() == leader
    assert operator.json(f"member forget-gateway {operator.other}")["name"] == operator.other


@checks("member demote", "member promote", "cluster plan", "cluster apply")
def votes(operator: Operator) -> None:
    name, file = operator.other, operator.cluster.cluster_file
    operator.run(f"member demote {name} --yes")
    assert kinds(operator)[name] == "learner"
    assert each(operator.json(f"cluster plan -f {file}")["steps"], "member") == [name]
    assert operator.json(f"cluster apply -f {file} --yes")["changed"]
    assert kinds(operator)[name] == "voter"
    operator.run(f"member demote {name} --yes")
    assert operator.json(f"member promote {name}")["changed"]
    assert kinds(operator)[name] == "voter"


@checks("member add", "member update", "member replace", "member remove")
def newcomers(operator: Operator) -> None:
    cluster, first, second = operator.cluster, unique("n"), unique("n")
    for name in (first, second):
        cluster.join(name)
    listen = {"node": {"listen": cluster.addresses[first]}}
    (cluster.data_dir(first) / "node.toml").write_text(tomli_w.dumps({**PATIENT, **listen}))
    cluster.start(first, second)
    cluster.wait_started(first, second)
    operator.use(cluster.ports())
    try:
        assert operator.json(f"member add {first} --address {cluster.addresses[first]}")["kind"] == "voter"
        cluster.addresses[first] = cluster.forward(first).address
        moved = operator.json(f"member update {first} --address {cluster.addresses[first]}")
        assert (moved["changed"], moved["answers"]) == (True, True)
        operator.run(f"member replace {first} {second} --address {cluster.addresses[second]} --yes")
        assert kinds(operator) == dict.fromkeys([*NAMES, second], "voter")
        operator.run(f"member remove {second} --yes")
        assert kinds(operator) == dict.fromkeys(NAMES, "voter")
    finally:
        for name in (first, second):
            operator.attempt(f"member remove {name} --yes --if-exists")
            cluster.forget(name)


def kill_leader(cluster: ForwardedCluster) -> str:
    """Kill the leader, start it again as a follower, and return the new leader."""
    old = cluster.wait_leader()
    cluster.kill(old)
    new = cluster.wait_leader(but=[old])
    cluster.start(old)
    cluster.wait_follows(old)
    cluster.wait_caught_up()
    return new


@pytest.fixture(scope="module", params=["plain", "tls"])
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ForwardedCluster]:
    with forwarded_cluster(tmp_path_factory.mktemp("forwarded"), tls=request.param == "tls") as cluster:
        yield cluster


@pytest.fixture
def operator(nodes: ForwardedCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Operator:
    return Operator(nodes, cli, tmp_path, monkeypatch)


def test_every_command_is_checked_or_excused() -> None:
    assert sorted(itertools.chain(EXCUSED, *CHECKS.values())) == sorted(registry.COMMANDS)
    assert [path for path in EXCUSED if registry.load(path).connects] == []


@pytest.mark.parametrize("check", CHECKS)
def test_a_command_works_under_the_first_leader(operator: Operator, check: Check) -> None:
    check(operator)
    assert operator.commands >= set(CHECKS[check])


def maintenance_through_a_balancer(operator: Operator) -> None:
    """The followers cannot be asked to test their link, so the leader hands over first."""
    leader = operator.leader
    refusal = operator.attempt(f"member can-stop {leader}")
    assert refusal.error == "E_QUORUM"
    operator.run(refusal.advice[-1])
    assert operator.cluster.wait_leader() != leader
    assert operator.json(f"member can-stop {leader}")["can_stop"]
    assert operator.json(f"member drain {leader}")["drained"]
    assert not operator.json(f"member undrain {leader}")["drained"]
    assert operator.json(f"member transfer {leader}")["changed"]
    assert operator.cluster.wait_leader() == leader
    assert operator.json(f"member forget-gateway {operator.other}")["name"] == operator.other


@pytest.mark.parametrize("policy", POLICIES)
def test_a_balancer_is_enough_for_commands_that_need_one_member(operator: Operator, policy: str) -> None:
    operator.use(operator.cluster.balancer(policy))
    for check in (keys, copies_of_keys, leases, load, maintenance_through_a_balancer, votes):
        check(operator)
    index = operator.json("kv put saved yes")["revision"]
    saved = operator.json("snapshot save backup.snap")
    assert (saved["index"] >= index, saved["entries_missing"]) == (True, 0)
    assert "saved" in operator.json(f"log range {index} {index}")["entries"][0]["summary"]


def test_running_commands_continue_when_the_leader_dies(operator: Operator) -> None:
    cluster, old = operator.cluster, operator.leader
    revision = operator.json("kv put followed before")["revision"]
    with (
        operator.stream("status --watch=200ms -o jsonl") as status,
        operator.stream(f"kv watch followed --after {revision - 1} -o jsonl") as watch,
        operator.stream(f"log tail -f --from {revision} -o jsonl") as log,
        operator.stream("events tail -f -o jsonl") as events,
    ):
        for stream in (status, watch, log, events):
            stream.wait_for(bool)
        new = kill_leader(cluster)
        revision = operator.json("kv put followed after")["revision"]
        status.wait_for(lambda view: view["health"] == "healthy" and view["leader"]["name"] == new)
        assert watch.wait_for(lambda change: change["revision"] == revision)["value"] == "after"
        assert "followed" in log.wait_for(lambda entry: entry["index"] == revision)["summary"]
        term = cluster.statuses()[new].term
        for name in (old, new):
            events.wait_for(lambda event, name=name: (event["node"], event["term"]) == (name, term))


@pytest.fixture(scope="module")
def _new_leader(nodes: ForwardedCluster) -> None:
    kill_leader(nodes)


@pytest.mark.usefixtures("_new_leader")
@pytest.mark.parametrize("check", CHECKS)
def test_a_command_works_after_a_change_of_leader(operator: Operator, check: Check) -> None:
    check(operator)


def test_tails_follow_a_member_that_rejoins_under_a_new_id(operator: Operator) -> None:
    cluster, name = operator.cluster, operator.other
    old_id = cluster.statuses()[name].node_id
    with (
        operator.stream(f"log tail -f --node {name} -o jsonl") as log,
        operator.stream(f"events tail -f --node {name} -o jsonl") as own_events,
        operator.stream("events tail -f -o jsonl") as all_events,
    ):
        for stream in (log, own_events, all_events):
            stream.wait_for(bool)
        cluster.rejoin(name)

        def votes_again(statuses: dict[str, NodeStatus]) -> bool:
            own = statuses.get(name)
            return own is not None and own.node_id != old_id and [m.kind for m in own.members] == ["voter"] * 3

        cluster.wait_for(f"{name} is a voter with a new id", votes_again)
        index = operator.json("kv put rejoined yes")["revision"]
        assert "rejoined" in log.wait_for(lambda entry: entry["index"] == index)["summary"]
        (taken,) = operator.json(f"snapshot trigger --node {name}")["snapshots"]
        for stream in (own_events, all_events):
            stream.wait_for(lambda event: (event["node"], event["data"].get("index")) == (name, taken["index"]))
