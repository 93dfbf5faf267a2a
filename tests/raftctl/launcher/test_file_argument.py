"""The cluster commands take the cluster file, or its directory, as an argument."""

import shlex
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftctl.completion.offer import offer
from tests.raftctl.conftest import Cli
from tests.support.processes import neighboring_ports

VERBS = ("up --dry-run", "down --dry-run", "list", "plan --timeout 1s", "apply --timeout 1s")


@pytest.fixture(autouse=True)
def _demo(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("n1").mkdir()
    assert cli(f"cluster init demo --base-port {neighboring_ports(3)}").code == 0


@pytest.mark.long
@pytest.mark.parametrize("verb", VERBS)
@pytest.mark.parametrize("words", ["demo", "demo/cluster.toml", "demo -f ./demo/cluster.toml"])
def test_the_argument_means_the_same_as_the_option(cli: Cli, verb: str, words: str) -> None:
    got, expected = cli(f"cluster {verb} {words}"), cli(f"cluster {verb} -f demo")
    assert (got.code, got.out) == (expected.code, expected.out)


@pytest.mark.parametrize("verb", VERBS)
def test_two_different_files_are_refused(cli: Cli, verb: str) -> None:
    """The option names its default. The link has the same content, but other data directories."""
    Path("cluster.toml").symlink_to("demo/cluster.toml")
    got = cli(f"cluster {verb} demo -f cluster.toml")
    assert (got.code, "demo/cluster.toml and cluster.toml" in got.err) == (2, True), got


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("down demo n1", "down demo --node n1"),
        ("down n1 demo n2", "down demo --node n1 --node n2"),
        ("down n1 -f demo", "down --node n1 -f demo"),
        ("down demo demo", "down --help"),
        ("start demo", "up demo"),
        ("up demo --nodes n1", "up demo --node n1"),
        ("up demo 5", "up --help"),
        ("down demo --nodes 5", "down --help"),
        ("add n4 demo", "add demo n4"),
        ("add -f demo n4 --learner", "add demo n4 --learner"),
        ("add demo --node n4", "add demo n4"),
        ("add demo --name n4", "add demo n4"),
    ],
)
def test_a_word_without_a_cluster_file_may_be_a_node(cli: Cli, line: str, meant: str) -> None:
    got = cli(f"cluster {line}")
    assert (got.error, got.advice) == ("E_USAGE", [f"cluster {meant}"])


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("restart demo", "cluster restart demo"),
        ("restart demo n1", "cluster restart demo --node n1"),
        ("logs demo", "events tail --help"),
        ("wait demo", "wait --help"),
    ],
)
def test_no_guess_takes_the_directory_of_a_cluster_for_a_member(cli: Cli, line: str, meant: str) -> None:
    assert cli(line).advice == [meant]


DELETING = ["cluster remove demo NAME", "member remove NAME", "cluster down demo"]


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        *((f"{verb} demo", DELETING) for verb in ("rm", "delete", "destroy", "remove")),
        ("delete -f demo --yes", DELETING),
        ("destroy", [command.replace("demo", "DIR") for command in DELETING]),
        ("remove n1", ["cluster remove DIR n1", "member remove n1", "cluster down DIR"]),
        ("rm demo n1 --yes", ["cluster remove demo n1 --yes"]),
        ("remove n1 demo", ["cluster remove demo n1"]),
        ("remove -f demo n1", ["cluster remove demo n1"]),
        ("delete demo --node n1", ["cluster remove demo n1"]),
        ("reboot demo", ["cluster restart demo"]),
        ("restart demo n2", ["cluster restart demo --node n2"]),
        ("ps demo", ["cluster list demo"]),
    ],
)
def test_the_verbs_of_other_tools_lead_to_our_commands_and_do_nothing(cli, line, advice):
    got = cli(f"cluster {line}")
    assert (got.error, got.advice) == ("E_USAGE", advice)


@pytest.mark.parametrize(
    ("line", "names"), [("logs demo", "n1 n2 n3"), ("logs -f demo", "n1 n2 n3"), ("log demo n2", "n2"), ("logs", "")]
)
def test_cluster_logs_leads_to_the_files(cli, line, names):
    files = " ".join(f"demo/data/{name}/raftnode.log" for name in names.split()) or "DIR/data/NAME/raftnode.log"
    assert f"tail -n 50 {files};" in cli(f"cluster {line}").err


@pytest.mark.parametrize(
    ("line", "advice"), [("down n1", ["down --node n1"]), ("add n4", ["add . n4"]), ("up demo", []), ("up 5", [])]
)
def test_beside_a_cluster_file_only_its_nodes_are_guessed(cli, monkeypatch, line, advice):
    monkeypatch.chdir("demo")
    assert cli(f"cluster {line}").advice == [f"cluster {command}" for command in advice]


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("up prod", ["init prod/"]),
        ("up prod --gateway", ["init prod/"]),
        ("up prod --node n1", ["init prod/"]),
        ("start prod", ["up --help"]),
        ("up prod/cluster.toml", ["init prod/"]),
        ("up prod.toml", ["init DIR"]),
        ("down prod", []),
        ("add prod", ["add DIR NAME", "init prod/"]),
        ("up --nodes 5", ["init DIR --nodes 5", "add DIR"]),
        ("up prod --nodes=5", ["init prod/ --nodes 5", "add DIR"]),
        ("up --nodes 5 demo", ["add demo", "init DIR --nodes 5"]),
        ("add demo --nodes 2", ["add demo", "init DIR --nodes 2"]),
        ("scale", ["init DIR --nodes N", "add DIR"]),
        ("scale demo 5", ["add demo", "init DIR --nodes 5"]),
        ("scale -o wide demo", ["add demo", "init DIR --nodes N"]),
        ("resize -f demo --replicas 5", ["add demo", "init DIR --nodes 5"]),
    ],
)
def test_a_missing_cluster_and_a_number_of_nodes_lead_to_init_and_add(cli, line, advice):
    got = cli(f"cluster {line}")
    assert (got.error, got.advice) == ("E_USAGE", [f"cluster {command}" for command in advice])


def test_cluster_restore_leads_to_a_new_cluster(cli):
    got = cli("cluster restore demo backup.snap")
    assert (got.error, got.advice[0]) == ("E_USAGE", "cluster init NEW_DIR --restore FILE")


def test_the_context_of_a_deleted_cluster_is_named_with_the_command_that_deletes_it(cli):
    port = neighboring_ports(1)
    assert cli(f"cluster init old --tls --nodes 1 --base-port {port}").code == 0
    shutil.rmtree("old")
    assert cli(f"cluster init old --nodes 1 --base-port {port}").code == 0
    lines = ["status", f"status -e 127.0.0.1:{port}", "doctor -f old", "cluster plan old", "kv get a --context old"]
    for line in lines:
        got = cli(line)
        assert (got.error, got.advice[0]) == ("E_TLS_FILES", "context delete old"), line
    assert "context delete" not in cli("status --credentials missing").err
    assert cli("context delete old").code == 0
    assert cli(f"status -e 127.0.0.1:{port}").error == "E_UNREACHABLE"


@pytest.mark.parametrize("line", ["up missing.toml", "up missing/demo", "list missing", "down n1,n2", "down ''"])
def test_a_missing_file_is_not_replaced_by_the_default(cli: Cli, monkeypatch: pytest.MonkeyPatch, line: str) -> None:
    monkeypatch.chdir("demo")
    got = cli(f"cluster {line}")
    assert (got.error, got.advice, "there is no cluster file" in got.err) == ("E_USAGE", [], True)


@pytest.mark.parametrize("directory", ["other", ".", "./-x", "./~"])
def test_init_advises_the_short_form(cli: Cli, directory: str) -> None:
    assert cli("cluster init", directory).advice == [f"cluster up {shlex.quote(directory)}"]


def test_completion_offers_files_and_then_the_nodes_of_the_argument() -> None:
    assert offer("raftctl", ["cluster", "up", "de"]).files
    assert offer("raftctl", ["cluster", "up", "demo", "--node", ""]).words == ["n1", "n2", "n3"]


def test_the_file_of_deploy_may_be_missing_because_an_adoption_writes_it(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftctl.main.run_command", run_command := Mock())
    assert cli("deploy --adopt 127.0.0.1", str(tmp_path / "new/cluster.toml")).code == 0
    run_command.assert_called_once()
