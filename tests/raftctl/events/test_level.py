"""events list and tail with --level."""

from pathlib import Path
from typing import Any

import pytest

from raftnode.wire import client as wire
from tests.raftctl.conftest import Cli, interrupt_the_command, use_terminal
from tests.raftctl.scripted import event
from tests.support.fake_node import SILENCE, FakeCluster, Reply

TYPES = ["storage.full", "node.started", "disk.melted", "storage.slow", "peer.connected"]
EVENTS = [event(1, number, kind) for number, kind in enumerate(TYPES, 1)]
WARNINGS = ["storage.full", "disk.melted", "storage.slow"]


def types(cli: Cli, *words: str) -> list[str]:
    return [line["type"] for line in cli(*words, "-o", "jsonl").lines]


@pytest.mark.parametrize("command", ["events list", "events tail"])
def test_a_level_includes_those_above_it_and_unknown_types(cluster: FakeCluster, cli: Cli, command: str) -> None:
    """-n counts only the events that are shown, and a cursor resumes after its event."""
    cluster.events = EVENTS
    assert types(cli, f"{command} --level info") == TYPES
    assert types(cli, f"{command} --level warn") == types(cli, f"{command} --level warning") == WARNINGS
    assert types(cli, f"{command} --level error") == WARNINGS[:2]
    assert types(cli, f"{command} --level warn -n 2") == WARNINGS[1:]
    cursor = cli(f"{command} --level warn -o jsonl").lines[0]["cursor"]
    assert types(cli, f"{command} --level warn --since", cursor) == WARNINGS[1:]
    assert cli(f"{command} --level error --type disk.melted").err == ""
    assert cli(f"{command} --level loud").code == 2


def test_a_terminal_counts_no_hidden_event_as_routine(cluster: FakeCluster, cli: Cli, monkeypatch) -> None:
    cluster.events = EVENTS
    use_terminal(monkeypatch)
    rows = cli("events tail --level warn").out.splitlines()[-3:]
    assert [row.split()[2] for row in rows] == ["error", "-", "warn"]


def test_a_stream_filters_new_events_and_keeps_its_gaps(cluster: FakeCluster, cli: Cli) -> None:
    answers = [wire.EventsResult(0, EVENTS, "1:5", lost=7)]

    def answer(_node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.GetEvents) or not request.wait_s():
            return None
        if answers:
            return answers.pop()
        interrupt_the_command()
        return SILENCE

    cluster.interfere = answer
    gap, *events = cli("events tail -f --level warn --node n1").lines
    assert (gap["lost"], [each["type"] for each in events]) == (7, WARNINGS)


def test_a_bundle_is_filtered(cluster: FakeCluster, cli: Cli, tmp_path: Path) -> None:
    cluster.events = EVENTS
    bundle = str(tmp_path / "bundle.zip")
    cli("bundle create", bundle)
    assert types(cli, "events list --level warn --bundle", bundle) == WARNINGS
