"""Every command that reads says of a bundle what it says of the cluster: real processes, one of them stopped."""

import re
from pathlib import Path
from typing import Any

import pytest

from raftctl.cli import registry
from raftnode.client import Client
from raftnode.client.deadline import Deadline
from tests.raftctl.command_lines import COMMANDS
from tests.raftctl.conftest import Cli
from tests.support.processes import READY_SECONDS, running_cluster

MOVING = re.compile(r'"(?:seen_ms|uptime_ms|last_plain|clients|plain_clients)":(?:"[^"]*"|[^,}]*)|[\d.]+ s ago')
"""What is different each time that a node is asked."""


def test_commands_say_of_a_bundle_what_they_said_of_the_cluster(
    tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The stopped node is as down in the file as it was. None of these commands is left out."""
    file = str(tmp_path / "fault.zip")
    with running_cluster(tmp_path) as nodes:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", ",".join(nodes.endpoints))
        with Client(nodes.endpoints) as client:
            for number in range(20):
                client.put(f"k{number}", f"value {number}")
        assert cli("snapshot trigger --all").code == 0
        leader = nodes.wait_leader()
        stopped, other = (name for name in nodes.names if name != leader)
        words = {"LEADER": leader, "OTHER": other, "FILE": str(nodes.cluster_file)}
        commands = [" ".join(words.get(word, word) for word in command.split()) for command in COMMANDS]
        nodes.stop(stopped)
        nodes.wait_caught_up()
        # The leader reports the lost connection as an event.
        patience = Deadline(READY_SECONDS)
        while "peer.disconnected" not in cli(f"events list --node {leader} -o json").out:
            assert patience.pause()
        while True:
            events = cli("events list -o json").out
            Path(file).unlink(missing_ok=True)
            made = cli("bundle create --values", file, "-o", "json").json
            live = [cli(command) for command in commands]
            if cli("events list -o json").out == events:
                break
            assert patience.pause(), "something happens all the time"
        assert [missing["node"] for missing in made["missing"]] == [stopped]
    for command, before in zip(commands, live, strict=True):
        after = cli(command, "--bundle", file)
        assert (after.code, _settled(after.out)) == (before.code, _settled(before.out)), command
        assert before.out, command
    assert {registry.find(command.split())[0] for command in COMMANDS} == {
        path for path in registry.COMMANDS if registry.load(path).from_bundle
    }


def _settled(text: str) -> Any:
    """Return an output without what changes, and without where it is from."""
    return re.sub(r',"as_of":"[^"]*","bundle":"[^"]*"|--bundle \S+ ', "", MOVING.sub("", text))
