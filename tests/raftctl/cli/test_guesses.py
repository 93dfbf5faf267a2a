"""First guesses of users of etcdctl, consul, patronictl or kubectl, and typos."""

import os
import shlex
from pathlib import Path

import pytest

from raftctl.cli import registry
from raftctl.cli.other_names import OTHER_NAMES
from raftctl.cli.tasks import TASKS
from raftctl.cli.translation import translate_command
from raftnode.command_line.parser import find_command
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster

ETCDCTL = {
    "put a b": "kv put a b",
    "put a 'b c'": "kv put a 'b c'",
    "put a -- -5": "kv put -- a -5",
    "put a": "kv put --help",
    "put a b --lease=1234": "kv put --help",
    "get a": "kv get a",
    "get a z": "kv get --help",
    "get a --rev=4": "kv get a --revision 4",
    "get a --print-value-only": "kv get a",
    "get a --consistency=s": "kv get a --consistency local",
    "get --prefix app/": "kv list app/",
    "get '' --prefix --keys-only": "kv list '' --keys-only",
    "get app/ --prefix --count-only -w json": "kv list app/ --count --output json",
    "get --from-key a": "kv list --start a",
    "kv get --prefix app/": "kv list app/",
    "kv get --prefix": "kv list",
    "kv list --prefix app/": "kv list app/",
    "kv list --prefix=app/": "kv list app/",
    "kv list --sort-by=KEY": "kv list --help",
    "del a": "kv delete a",
    "del --prefix app/": "kv delete app/ --prefix",
    "del --from-key a": "kv delete --help",
    "watch --prefix app/": "kv watch app/",
    "watch a --rev=4": "kv watch --help",
    "watch a z": "kv watch --help",
    "watch a -- echo -w": "kv watch a -- echo -w",
    "txn -i": "kv txn --help",
    "endpoint status": "status",
    "endpoint status --cluster -w table": "status --output table",
    "--write-out=table endpoint status": "status --output table",
    "-w table member list": "member list --output table",
    "--endpoints=127.0.0.1:1 endpoint health": "cluster health --endpoints 127.0.0.1:1",
    "endpoint hashkv": "cluster verify",
    "member list -w table": "member list --output table",
    "member list -w fields": "member list --help",
    "member add n4 --peer-urls=http://10.0.0.4:7001": "member add n4 --address 10.0.0.4:7001",
    "move-leader n2": "member transfer n2",
    "snapshot status a.snap": "snapshot inspect a.snap",
    "lease timetolive 1f --keys": "lease show 1f",
    "lease grant 60": "lease --help",
    "lease keep-alive 1f": "lease --help",
    "alarm list": "doctor",
    "alarm disarm": "--help",
    "check perf": "cluster bench",
    "defrag": "--help",
    "compaction 5": "--help",
    "user add alice": "--help",
    "role list": "--help",
    "auth enable": "--help",
    "gateway start": "--help",
    "status --command-timeout=3s": "status --timeout 3s",
    "status --cacert ca.crt": "status --help",
}
CONSUL = {
    "members": "member list",
    "members -detailed": "member list --output wide",
    "info": "status",
    "monitor": "events tail --follow",
    "leave": "--help",
    "force-leave n3": "member remove n3",
    "join 10.0.0.1": "--help",
    "reload": "--help",
    "agent -dev": "--help",
    "debug": "bundle create --help",
    "catalog nodes": "member list",
    "operator raft list-peers": "member list",
    "operator raft remove-peer -address=10.0.0.3:7001": "member remove 10.0.0.3:7001",
    "operator raft transfer-leader": "member transfer",
    "operator raft transfer-leader -id n2": "member transfer n2",
    "kv get -recurse app/": "kv list app/",
    "kv get -keys app/": "kv list app/ --keys-only",
    "kv get -stale a": "kv get a --consistency local",
    "kv list -recurse": "kv list",
    "kv delete -recurse app/": "kv delete app/ --prefix",
    "kv put -cas -modify-index=7 a b": "kv put a b --expected-revision 7",
    "kv put -cas a b": "kv put --help",
    "kv get -http-addr=127.0.0.1:1 a": "kv get a --endpoint 127.0.0.1:1",
    "member list -format=json": "member list --output json",
    "lock -timeout=5s a -- true": "lock a --wait 5s -- true",
    "lock -shell=false a true": "lock --help",
    "tls ca create": "tls init",
}
PATRONICTL = {
    "list": "status",
    "list -f json": "status --output json",
    "list -W": "status --watch",
    "list demo": "status --help",
    "-c patroni.yml list": "status --help",
    "topology": "status",
    "history": "events list --type leader.changed",
    "switchover": "member transfer",
    "switchover demo": "member transfer --help",
    "switchover demo --candidate n2 --force": "member transfer n2",
    "failover --candidate=n2": "member transfer n2",
    "switchover --scheduled now": "member transfer --help",
    "restart": "cluster restart",
    "reinit demo n2": "--help",
    "pause": "--help",
    "resume": "--help",
    "show-config": "config effective",
    "edit-config": "--help",
}
KUBECTL = {
    "get nodes": "status",
    "get nodes -o wide": "status -o wide",
    "get nodes -w": "status --watch",
    "get pods": "--help",
    "get events": "events list",
    "get events --watch": "events tail --follow",
    "get leases": "lease list",
    "describe node n1": "status n1",
    "describe nodes": "status --output wide",
    "describe cluster demo": "status --help",
    "describe pod web": "--help",
    "delete node n3": "member remove n3",
    "delete pod web": "--help",
    "drain n2": "member drain n2",
    "drain n2 --dry-run=client": "member drain n2 --dry-run",
    "cordon n2": "member drain n2",
    "uncordon n2": "member undrain n2",
    "apply -f cluster.toml": "cluster apply -f cluster.toml",
    "diff -f cluster.toml": "cluster plan -f cluster.toml",
    "create secret": "--help",
    "logs": "events tail",
    "logs n1 --tail=5": "events tail --node n1 --lines 5",
    "logs -f 2": "events tail --follow --node 2",
    "logs 2": "events tail --node 2",
    "top nodes": "top",
    "connections": "clients",
    "connections n2": "clients n2",
    "sessions": "clients",
    "session list": "clients",
    "client list": "clients",
    "client": "clients",
    "top clients": "clients",
    "cluster-info": "status",
    "auth whoami": "whoami",
    "config get-contexts": "context list",
    "config use-context prod": "context use prod",
    "config current-context": "context show",
    "config set-context prod --user=alice": "context set --help",
    "context set prod --user": "context set --help",
    "config set a b": "config --help",
    "rollout restart": "--help",
    "scale --replicas=5": "--help",
}
OTHERS = {
    "cluster status": "status",
    "-e 127.0.0.1:1 cluster status": "status -e 127.0.0.1:1",
    "cluster members": "member list",
    "leader": "status",
    "health": "cluster health",
    "node list": "member list",
    "members list": "member list",
    "remove n3": "member remove n3",
    "use prod": "context use prod",
    "set a b": "kv put a b",
    "kv set a b": "kv put a b",
    "kv rm a": "kv delete a",
    "kv put a -f a.txt": "kv put a --file a.txt",
    "kv status": "kv --help",
    "lease delete 1f": "lease revoke 1f",
    "member stop n1": "member --help",
    "snapshot create a.snap": "snapshot save a.snap",
    "snapshot create --to backups": "snapshot save --to backups",
    "snapshot create --xyzzy": "snapshot --help",
    "member restart n1 n2": "member --help",
    "list nodes": "member list",
    "list keys": "kv list",
    "leader n2": "status --help",
    "cluster status demo": "status --help",
    "--json": "--help",
    "events list --from n2": "events list --help",
    "snapshot delete a": "snapshot --help",
    "help put": "kv put --help",
    "select": "--help",
    "unlock a": "--help",
    "xyzzy": "--help",
}
MISPLACED = {
    "cluster add n4 --address h:7001": "member add n4 --address h:7001",
    "stop n1 n2 --kill": "cluster down --node n1 --node n2 --kill",
    "cluster --kill": "cluster --help",
    "deploy cluster.toml n1": "deploy --help",
    "member remove n1 --node n2": "member remove --help",
    "member add n4 http://10.0.0.4:7001": "member add n4 --address 10.0.0.4:7001",
    "member replace n3 n4 10.0.0.4:7001": "member replace n3 n4 --address 10.0.0.4:7001",
    "member add 10.0.0.4:7001 n4": "member add --help",
    "events list n1 n2": "events list --help",
    "events list n1 --node n2": "events list --help",
    "events list 10m": "events list --help",
    "events list json": "events list --help",
    "events list leader.changed": "events list --help",
    "events list error": "events list --help",
    "log tail 20": "log tail --help",
    "log verify n2": "log verify --help",
    "snapshot trigger all": "snapshot trigger --help",
    "snapshot trigger --all n2": "snapshot trigger --help",
    "wait n2 --timeout 5s": "wait --up n2 --timeout 5s",
    "wait --leader n2": "wait --help",
    "wait n2 --leader": "wait --help",
    "wait n2 --health degraded": "wait --help",
    "wait n2 down": "wait --help",
    "member failover n1": "member transfer --help",
    "cluster switchover demo": "member transfer --help",
    "cluster failover demo --candidate n2": "member transfer n2",
    "log get 3": "log range 3 3",
    "log show 1..5": "log range 1 5",
    "log show 3 5": "log range 3 5",
    "step-down": "member transfer",
    "step-down n1": "member transfer --help",
    "member step-down n1": "member transfer --help",
    "member step-down --node n1": "member transfer --help",
    "step-down --dry-run n1": "member transfer --help",
    "events -f": "events tail -f",
    "kv --hex a": "kv --help",
}
SECOND_WORDS = {
    "leader transfer n2": "member transfer n2",
    "-e 127.0.0.1:1 leader transfer n2": "member transfer n2 -e 127.0.0.1:1",
    "leader step-down": "member transfer",
    "leader stepdown": "member transfer",
    "leader step down": "member transfer",
    "leader step-down n1": "member transfer --help",
    "leader failover n1": "member transfer --help",
    "leader remove n1": "status --help",
    "cluster leader transfer n2": "member transfer n2",
    "transfer leader": "member transfer",
    "list snapshots": "snapshot list",
    "ls members": "member list",
    "info log": "log info",
    "rm node n2": "member remove n2",
    "delete lease 1f": "lease revoke 1f",
    "stop cluster": "cluster down",
    "stop node n2": "cluster down --node n2",
    "stop nodes n2": "cluster down --node n2",
    "backup list": "snapshot --help",
    "backup delete": "snapshot --help",
    "remove snapshot": "snapshot --help",
    "leader elect job": "elect --help",
    "del leases": "kv delete leases",
    "put keys v": "kv put keys v",
    "watch keys --prefix": "kv watch keys",
    "get snapshots --prefix": "kv list snapshots",
    "set contexts n2": "kv put contexts n2",
    "replace member n1": "member replace --help",
    "remove cluster prod": "member remove --help",
    "get config": "kv get config",
    "set leader n2": "kv put leader n2",
}
TYPOS = {
    "stauts": "status",
    "STATUS": "status",
    "docter": "doctor",
    "memebr list": "member list",
    "memebr lst": "member list",
    "snapshots": "snapshot list",
    "clutser": "cluster --help",
    "logs tail": "log tail",
    "log_entries_range": "log range",
    "log_entries_range 1 5": "log range 1 5",
    "log-entries-range --lo 1 --hi 5": "log range 1 5",
    "log log_entries_range 1 5": "log range 1 5",
    "log entries_range 1 5": "log range 1 5",
    "log entries range 1 5": "log range 1 5",
    "log entries 1 5": "log range 1 5",
    "kv lst app/": "kv list app/",
    "kv put a b --dryrun": "kv put a b --dry-run",
    "kv list --keysonly": "kv list --keys-only",
    "status --timout=3s": "status --timeout 3s",
    "lock a --tll 5s -- true": "lock a --ttl 5s -- true",
}
GUESSES = ETCDCTL | CONSUL | PATRONICTL | KUBECTL | OTHERS | MISPLACED | SECOND_WORDS | TYPOS
"""Each guess with the one command that its error names. A --help means that there is no suggestion."""


@pytest.mark.long
@pytest.mark.parametrize("guess", GUESSES)
def test_a_guess_gets_a_whole_command_or_none(cluster: FakeCluster, cli: Cli, guess: str) -> None:
    """The fixture checks that each printed command parses. The guess itself is not run."""
    done = cli(guess)
    assert (done.error, done.advice) == ("E_USAGE", [GUESSES[guess]])
    what, _, step = done.err.lower().splitlines()
    assert "mean" not in what
    assert "possible" not in what
    assert ("did you mean" in step) != GUESSES[guess].endswith("--help")
    assert not any(node.requests for node in cluster.nodes.values())


@pytest.mark.parametrize("line", ["log range abc", "log range 0..5", "log range 1..5..9", "status -o xml"])
def test_a_wrong_value_without_a_guess_keeps_its_own_advice(cluster: FakeCluster, cli: Cli, line: str) -> None:
    done = cli(line)
    assert (done.error, done.advice) == ("E_USAGE", [])
    assert done.err.splitlines()[-1].startswith("  use ")


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("log range 0 5", "the log begins at 1"),
        ("log export 1 0", "the log begins at 1"),
        ("log tail --from=-1", "the log begins at 1"),
        ("log range x", "use digits only"),
        ("cluster bench --keys 0", "use 1 or more"),
        ("tls client ci --role reader --days 3651", "use 3650 or less"),
        ("kv incr a --by " + "9" * 5000, f"use {2**63 - 1} or less"),
        (f"kv incr a --by={-(2**63) - 1}", "or more"),
        ("kv txn add a " + "9" * 20, f"use {2**63 - 1} or less"),
    ],
    ids=lambda text: text[:30],
)
def test_a_number_out_of_range_is_told_from_a_word(cluster: FakeCluster, cli: Cli, line: str, advice: str) -> None:
    done = cli(line)
    assert done.error == "E_USAGE"
    assert advice in done.err.splitlines()[-1]


def test_every_name_in_the_table_leads_to_an_end() -> None:
    """An entry names a command, a task, a group or an option of ours, and no two entries translate into each other."""
    options = {word for path in registry.COMMANDS for word in _option_names(path)}
    for ours, theirs in OTHER_NAMES.items():
        words = shlex.split(ours)
        found = find_command(words, {*registry.COMMANDS, *TASKS})
        assert not words or found or ours in registry.GROUPS or words[0] in options
        assert {word for word in words if word.startswith("-")} <= {*options, "--help"}
        for pattern in theirs:
            translate_command([word.split("|")[0] for word in pattern.split()])


def _option_names(path: str) -> list[str]:
    return [name for param in registry.load(path).params for name in getattr(param.declaration, "names", ())]


@pytest.mark.parametrize(
    "line", ["kv put k", "kv put k --expected-revision 0", "kv cas k --absent", "kv put --ttl 1h k"]
)
@pytest.mark.parametrize(
    ("value", "way", "stored"), [("@a.txt", 0, "file"), ("@a.txt", 1, "@a.txt"), ("-", 0, "pipe"), ("-", 1, "-")]
)
def test_a_value_that_may_name_a_file_is_refused_with_a_way_for_each_meaning(
    cli: Cli, tmp_path, monkeypatch, line, value, way, stored
):
    """consul reads the file."""
    monkeypatch.chdir(tmp_path)
    Path("a.txt").write_text("file")
    Path("input").write_text("pipe")
    with FakeCluster(level=2) as cluster, open("input") as stdin:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", cluster.endpoints)
        monkeypatch.setattr("sys.stdin", stdin)
        refused = cli(line, value)
        assert (refused.error, cli(line, value, "--dry-run").error, cluster.log) == ("E_AMBIGUOUS", "E_AMBIGUOUS", [])
        assert f"to store the text: printf %s {value} | raftctl {refused.advice[1]}" in refused.err
        if way:
            Path("input").write_text(value)
        assert cli(refused.advice[way]).code == 0
        assert cli("kv get k --raw").out == stored


@pytest.mark.parametrize("value", ["@missing", "@.", "@", "a.txt"])
def test_other_values_name_no_file(cluster: FakeCluster, cli: Cli, tmp_path, monkeypatch, value):
    monkeypatch.chdir(tmp_path)
    Path("a.txt").write_text("file")
    assert (cli("kv put k", value).err, cli("kv get k --raw").out) == ("", value)


def test_the_refusal_of_a_dash_leaves_the_pipe_alone(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The pipe is open and empty at first, so a read would hang."""
    reading, writing = os.pipe()
    with open(reading) as pipe, open(writing, "wb", buffering=0) as source, open(os.devnull) as nothing:
        monkeypatch.setattr("sys.stdin", pipe)
        assert cli("kv put k -").advice == ["kv put --file - k"] * 2
        source.write(b"next line\n")
        assert cli("kv put k -").advice == ["kv put --file - k"] * 2
        assert pipe.readline() == "next line\n"
        assert cluster.log == []
        for stdin in (nothing, None):
            monkeypatch.setattr("sys.stdin", stdin)
            assert (cli("kv put k -").err, cli("kv get k --raw").out) == ("", "-")
