"""The commands that a wrong guess prints work on real nodes, as they are printed."""

import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.raftctl.conftest import Cli
from tests.support.processes import neighboring_ports

GUESSES = {
    "--json status": ["status --output json"],
    "status --json": ["status --output json"],
    "status n2 -json": ["status n2 --output json"],
    "--yaml member list": ["member list --output yaml"],
    "events list --jsonl": ["events list --output jsonl"],
    "member show n2": ["status n2"],
    "member describe n2": ["status n2"],
    "member get n2": ["status n2"],
    "member info n2": ["status n2"],
    "member status n2": ["status n2"],
    "--json node show n2": ["status n2 --output json"],
    "describe n2": ["status n2"],
    "describe member n2": ["status n2"],
    "status --node n2": ["status n2"],
    "metrics --node n2": ["metrics n2"],
    "doctor n2": ["status n2"],
    "doctor --node n2": ["status n2"],
    "top n2": ["status n2"],
    "top n2 --count 1": ["top --count 1"],
    "cluster health 2": ["status 2"],
    "events list n2": ["events list --node n2"],
    "events tail -n 3 n2": ["events tail --node n2 -n 3"],
    "snapshot list n2 n3": ["snapshot list --node n2 --node n3"],
    "wait n2": ["wait --up n2"],
    "member add n4 127.0.0.1:1 --dry-run": ["member add n4 --address 127.0.0.1:1 --dry-run"],
    "events --since 10m": ["events list --since 10m"],
    "events --since 10m explain": ["events explain --since 10m"],
    "log --since 10m": ["log range --since 10m"],
    "log -n 3": ["log tail -n 3"],
    "cluster -o wide": ["cluster health -o wide"],
    "log range 1..5": ["log range 1 5"],
    "log range 1-5": ["log range 1 5"],
    "log range 5..1": ["log range 1 5"],
    "log range 1 to 5": ["log range 1 5"],
    "log range 2..": ["log range 2"],
    "log range ..5": ["log range 1 5"],
    "log range 1..5 --node n2 --json": ["log range 1 5 --node n2 --output json"],
    "log range --from": ["log range"],
    "log range --from 2": ["log range 2"],
    "log range --from 1 --to 5": ["log range 1 5"],
    "log range --to=5 --from=2": ["log range 2 5"],
    "log range --to 5": ["log range 1 5"],
    "log range 2 --to 5": ["log range 2 5"],
    "log range --from 10m --to 1s": ["log range --since 10m --until 1s"],
    "log export 1..5": ["log export 1 5"],
    "events list --from 10m": ["events list --since 10m"],
    "snapshot create": ["snapshot trigger", "snapshot save backup.snap"],
    "snapshot take --dry-run": ["snapshot trigger --dry-run", "snapshot save backup.snap --dry-run"],
    "snapshot create --node n2": ["snapshot trigger --node n2"],
    "snapshot create a.snap": ["snapshot save a.snap"],
}
"""Each guess with the commands that its error names."""


@pytest.fixture
def endpoints(tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The addresses of three nodes in the directory demo. Without -e, a command reaches none of them."""
    monkeypatch.chdir(tmp_path)
    port = neighboring_ports(4)
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", f"127.0.0.1:{port + 3}")
    assert cli(f"cluster init demo --base-port {port}").code == 0
    try:
        assert cli("cluster up -f demo").code == 0
        yield ",".join(f"127.0.0.1:{port + node}" for node in range(3))
    finally:
        assert cli("cluster down --kill -f", str(tmp_path / "demo")).code == 0


def test_each_suggestion_keeps_the_endpoints_and_works(endpoints: str, cli: Cli) -> None:
    address = endpoints.split(",")[1]
    for guess, meant in {**GUESSES, f"member show {address}": [f"status {address}"]}.items():
        for line in (f"{guess} -e {endpoints}", f"-e {endpoints} {guess}"):
            Path("backup.snap").unlink(missing_ok=True)
            Path("a.snap").unlink(missing_ok=True)
            done = cli(line)
            assert (done.code, done.error) == (2, "E_USAGE"), line
            assert [command.replace(f" -e {endpoints}", "") for command in done.advice] == meant, line
            for command in done.advice:
                followed = cli(command)
                assert followed.code == 0, (command, followed.err)


def test_the_suggestion_for_one_node_leaves_the_others_alone(endpoints: str, cli: Cli) -> None:
    assert "in your cluster's directory" in cli(*cli("cluster down n1 n2").advice).err
    for guess, running in {
        "cluster down n1 -f demo": ["n2", "n3"],
        "cluster up demo n1": ["n1", "n2", "n3"],
    }.items():
        (command,) = cli(guess).advice
        assert cli(command).code == 0
        nodes = cli("cluster list -f demo -o json").json["nodes"]
        assert [node["name"] for node in nodes if node["running"]] == running


@pytest.mark.parametrize(
    ("guess", "directory"), [("member restart n2", "demo"), ("member restart n2 -f demo", "."), ("restart n2", "demo")]
)
def test_the_advice_for_a_restart_restarts_only_that_member(
    endpoints: str, cli: Cli, monkeypatch: pytest.MonkeyPatch, guess: str, directory: str
) -> None:
    monkeypatch.chdir(directory)
    file = "-f demo" if directory == "." else ""

    def pids() -> dict[str, int]:
        return {node["name"]: node["pid"] for node in cli(f"cluster list {file} -o json").json["nodes"]}

    before = pids()
    done = cli(guess, "-e", endpoints)
    assert done.code == 2
    assert "sudo systemctl restart raftnode" in done.err
    assert pids() == before
    assert [shlex.split(command)[1] for command in done.advice] == ["restart", "can-stop", "--up"]
    for command in done.advice:
        followed = cli(command)
        assert followed.code == 0, (command, followed.err)
    assert [name for name, pid in pids().items() if pid != before[name]] == ["n2"]
