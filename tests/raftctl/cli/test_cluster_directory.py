"""A directory stands for its cluster.toml wherever a command takes a cluster file."""

from pathlib import Path

import pytest

from raftctl.cli import registry
from raftctl.completion.offer import offer
from raftnode.command_line.command import Param
from tests.raftctl.conftest import Cli


def cluster_file_params() -> dict[str, Param]:
    """Return the parameter that names the cluster file, by command."""
    found = {"deploy": registry.load("deploy").params[0]}
    for path in registry.COMMANDS:
        for param in registry.load(path).params:
            if "--cluster-file" in getattr(param.declaration, "names", ()):
                found[path] = param
    return found


@pytest.mark.parametrize("path", cluster_file_params())
def test_a_command_gets_the_path_of_the_file(path: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    Path("demo").mkdir()
    Path("demo/cluster.toml").touch()
    convert = cluster_file_params()[path].convert
    assert convert("demo") == convert("demo/") == convert("demo/cluster.toml") == "demo/cluster.toml"
    assert convert("~/demo") == convert("~/demo/cluster.toml") == f"{tmp_path}/demo/cluster.toml"
    assert convert("missing") == "missing"


@pytest.mark.parametrize(
    "line", ["cluster list", "cluster up --dry-run", "cluster down --node n9", "tls init --dry-run"]
)
def test_output_and_advice_are_those_of_the_file(made: Path, cli: Cli, line: str) -> None:
    assert cli(f"{line} -f", str(made.parent)) == cli(f"{line} -f", str(made))


def test_the_ca_is_in_the_directory_and_completion_finds_it(made: Path, cli: Cli) -> None:
    directory = str(made.parent)
    assert cli("tls init -f", directory).code == 0
    assert cli("tls client billing --role reader -f", directory).code == 0
    assert (made.parent / "pki" / "billing" / "client.crt").is_file()
    assert offer("raftctl", ["tls", "renew", "-f", directory, "bi"]).words == ["billing"]
    assert offer("raftctl", ["cluster", "up", "-f", directory, "--node", ""]).words == ["n1", "n2", "n3"]


@pytest.mark.parametrize("line", ["cluster up -f", "tls init -f", "doctor -f", "deploy"])
def test_a_directory_without_the_file_is_a_usage_error(tmp_path: Path, cli: Cli, line: str) -> None:
    empty = tmp_path / "empty"
    empty.mkdir()
    done = cli(line, str(empty))
    assert (done.code, done.error) == (2, "E_USAGE")
    assert f"{empty}/cluster.toml" in done.err
    assert not list(empty.iterdir())
