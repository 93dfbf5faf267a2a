"""A command that names a cluster file reports on that cluster, or says that another one answers."""

import itertools
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.cli import registry
from raftctl.cli.context import CommandContext
from raftctl.cli.named_file import open_cluster_file
from raftctl.deploy.state import Placement, State, save_state
from raftnode.config.cluster_file import ClusterNode, render
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster

Clusters = dict[str, FakeCluster]
READERS = ("cluster health", "cluster health --check", "cluster verify", "cluster plan", "doctor -o name -f")


@pytest.fixture
def clusters(cli: Cli, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Clusters]:
    """The clusters a and b, each with a directory of its name and a context to-NAME. That of b is current."""
    monkeypatch.chdir(tmp_path)
    with FakeCluster(1, cluster_id="a") as a, FakeCluster(1, cluster_id="b") as b:
        found = {"a": a, "b": b}
        for name, nodes in found.items():
            Path(name).mkdir()
            write_file(name, name, name, nodes)
            cli(f"context set to-{name} --use --cluster-id {name} -e {nodes.endpoints}")
        yield found


def write_file(directory: str, name: str, cluster_id: str, nodes: FakeCluster) -> None:
    text = render(name, cluster_id, [ClusterNode(1, "n1", nodes.endpoints, Path("n1"))])
    Path(directory, "cluster.toml").write_text(text.replace('id = ""\n', ""))


def asked(clusters: Clusters) -> list[str]:
    """Return the clusters that got a request since the last call."""
    names = [name for name, nodes in clusters.items() if nodes.count(object)]
    for nodes in clusters.values():
        nodes.nodes[1].requests.clear()
    return names


def is_refused(got) -> bool:
    is_unknown = got.code == 3 and got.out.startswith("RAFT UNKNOWN")
    is_finding = got.code == 3 and "cluster-file.foreign" in got.out
    return is_unknown or is_finding or (got.code, got.error, got.out) == (2, "E_WRONG_CLUSTER", "")


@pytest.mark.long
@pytest.mark.parametrize("line", READERS)
def test_flags_and_variables_beat_the_file_but_their_cluster_must_match_it(
    cli: Cli, clusters: Clusters, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    for flag, variable, file in itertools.product(("", "a", "b"), ("", "a", "b"), "ab"):
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", variable and clusters[variable].endpoints)
        got = cli(f"{line} {file} {flag and f'--context to-{flag}'}")
        expected = flag or variable or file
        assert (asked(clusters), is_refused(got)) == ([expected], expected != file), (flag, variable, file)


@pytest.mark.long
@pytest.mark.parametrize("line", READERS)
@pytest.mark.parametrize(("name", "cluster_id"), list(itertools.product("ax", ("a", "x", ""))))
def test_the_name_and_a_given_id_must_match(cli: Cli, clusters: Clusters, line, name, cluster_id) -> None:
    write_file("a", name, cluster_id, clusters["a"])
    assert is_refused(cli(f"{line} a/cluster.toml")) == ("x" in (name, cluster_id))


def test_a_mismatch_names_the_origin_of_the_endpoints(cli: Cli, clusters: Clusters, monkeypatch) -> None:
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", clusters["b"].endpoints)
    got = cli("cluster health a")
    assert ("RAFTCTL_ENDPOINTS" in got.err, cli(got.advice[0]).code) == (True, 0)


@pytest.mark.parametrize("line", READERS)
@pytest.mark.parametrize("word", ["", "missing"])
def test_an_empty_or_missing_file_asks_no_cluster(cli: Cli, clusters: Clusters, line: str, word: str) -> None:
    got = cli(line, word)
    assert (got.code, asked(clusters)) == (3 if "--check" in line else 2, [])
    assert "raftctl cluster health" not in got.out + got.err


@pytest.mark.parametrize("line", ["cluster health", "cluster verify", "doctor"])
def test_without_an_argument_no_file_is_read(cli: Cli, clusters: Clusters, monkeypatch, line: str) -> None:
    monkeypatch.chdir("a")
    assert (is_refused(cli(line)), asked(clusters)) == (False, ["b"])


@pytest.mark.long
@pytest.mark.parametrize("line", ["cluster health a", "cluster verify a --timeout 1s", "doctor -f a"])
def test_the_advice_of_a_failed_check_asks_the_same_cluster(cli: Cli, clusters: Clusters, line: str) -> None:
    clusters["a"].leader = 0
    advice = cli(line).advice[0]
    assert ("-e " in advice) != ("a/cluster.toml" in advice)
    asked(clusters)
    cli(advice)
    assert asked(clusters) == ["a"]


@pytest.mark.long
@pytest.mark.parametrize("current", ["to-a", "to-b", "silent"])
@pytest.mark.parametrize(
    "line",
    [
        "status a",
        "status a/cluster.toml -o wide",
        "status -f a",
        "top a --count 1 --every 10ms",
        "member list a",
        "member ls --context b a",
        "log info a",
    ],
)
def test_a_command_without_a_file_advises_the_line_for_that_cluster(
    cli: Cli, clusters: Clusters, monkeypatch: pytest.MonkeyPatch, line: str, current: str
) -> None:
    cli("context set silent -e 127.0.0.1:1")
    cli("context use", current)
    (advice,) = cli(line).advice
    assert ("--context to-a" if current == "to-a" else "--cluster-id a") in advice
    asked(clusters)
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", clusters["b"].endpoints)
    assert (cli(advice).code, asked(clusters)) == (0, ["a"])


@pytest.mark.usefixtures("clusters")
@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("doctor a", "doctor -f a"),
        ("cluster health -f a", "cluster health a"),
        ("cluster verify -f a", "cluster verify a"),
        ("cluster health n1", "status n1"),
        ("top contexts.toml", "top --help"),
        ("log info a --data-dir b", "log info --help"),
    ],
)
def test_a_file_in_the_wrong_place_is_moved(cli: Cli, line: str, meant: str) -> None:
    assert cli(line).advice == [meant]


@pytest.mark.usefixtures("clusters")
def test_a_member_may_have_the_name_of_a_directory(cli: Cli) -> None:
    os.rename("a", "n1")
    got = cli("status n1")
    assert (got.code, got.advice) == (0, [])


@pytest.mark.usefixtures("clusters")
def test_the_advice_has_the_context_or_the_credentials_of_a_cluster_with_tls(cli: Cli) -> None:
    cli("cluster init c --tls --nodes 1 --base-port 1")
    cli("context use to-b")
    assert cli("top c").advice == ["top --context c"]
    cli("context delete c")
    assert cli("top c").advice[0].endswith("--credentials c/pki/admin")
    assert cli("top c --credentials mine").advice[0].endswith("--credentials mine")


@pytest.mark.usefixtures("clusters")
@pytest.mark.parametrize(
    ("written", "expected"),
    [("deployed/state.json", "a/pki/admin"), ("n1/tls/node.key n1/node.toml", "a/pki/admin"), ("", "")],
    ids=["a deployment", "broken settings", "a CA that the nodes do not use yet"],
)
def test_the_credentials_beside_a_file(written: str, expected: str) -> None:
    for name in ("pki/admin/client.key", *written.split()):
        Path("a", name).parent.mkdir(parents=True, exist_ok=True)
        Path("a", name).write_text("broken")
    doctor = registry.load("doctor")
    ctx = CommandContext(doctor, doctor.bind({}))
    open_cluster_file(ctx, "a/cluster.toml")
    assert ctx.target.credentials == expected


@pytest.mark.usefixtures("clusters")
def test_an_empty_file_does_not_mean_the_ca_in_the_working_directory(cli: Cli) -> None:
    cli("cluster init . --name prod --tls --nodes 1 --base-port 1")
    assert cli("tls client alice --role admin -f ''").error == "E_USAGE"
    assert cli("tls client alice --role admin -f '' --pki pki").code == 0


@pytest.mark.usefixtures("clusters")
def test_a_watch_gives_the_advice_before_it_waits(cli: Cli) -> None:
    note, error, *_ = cli("status a --watch").err.splitlines()
    assert ("--cluster-id a" in note, error.startswith("error: ")) == (True, True)


def deploy_without_id(address: str, member: str) -> None:
    """Only a restore writes the id into the file of a deployment."""
    Path("a/cluster.toml").write_text(f'[cluster]\nname = "a"\n[[node]]\nid = 1\nname = "n1"\naddress = "{address}"\n')
    save_state(Path("a/cluster.toml"), State(cluster_id="a", members=(Placement("n1", member),)))


@pytest.mark.parametrize("line", READERS)
def test_the_file_of_a_deployment_has_the_recorded_id(cli: Cli, clusters: Clusters, line: str) -> None:
    """Only the context's tunnel reaches the nodes, and another cluster has the same name."""
    deploy_without_id("127.0.0.1:1", member="127.0.0.1:1")
    clusters["b"].name = "a"
    cli("context use to-a")
    assert (is_refused(cli(f"{line} a")), asked(clusters)) == (False, ["a"])
    assert is_refused(cli(f"{line} a --context to-b"))
    assert cli("top a").advice == ["top --context to-a"]


def test_the_copied_record_of_a_drill_does_not_lead_to_production(cli: Cli, clusters: Clusters) -> None:
    deploy_without_id("127.0.0.1:1", member=clusters["a"].endpoints)
    cli("context use to-a")
    assert (cli("cluster apply a --yes --timeout 1s").code, asked(clusters)) == (4, [])


def test_a_damaged_record_stops_a_change_and_warns_a_reader(cli: Cli, clusters: Clusters) -> None:
    deploy_without_id(clusters["a"].endpoints, member=clusters["a"].endpoints)
    Path("a/deployed/state.json").write_text("[")
    got = cli("cluster health a")
    assert (got.code, "state.json" in got.err) == (0, True)
    for line in "cluster plan a", "cluster apply a --yes":
        got = cli(line)
        assert (got.error, "state.json" in got.err) == ("E_DAMAGED", True)
    file = Path("a/cluster.toml")
    file.write_text(file.read_text().replace("[cluster]", f'[cluster]\nid = "{clusters["a"].cluster_id}"'))
    assert cli("cluster apply a --yes").code == 0
