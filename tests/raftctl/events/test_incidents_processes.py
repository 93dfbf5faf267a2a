"""A bad night with real processes, as `raftctl events explain` tells it."""

import json
import re
import signal
from pathlib import Path

from raftnode.client.deadline import Deadline
from tests.support.processes import running_cluster

SETTINGS: dict[str, dict[str, object]] = {
    "raft": {"election_timeout_min": "300ms", "election_timeout_max": "600ms", "heartbeat_interval": "50ms"}
}


def test_a_killed_and_a_stopped_leader_are_told_in_a_line_each(tmp_path: Path) -> None:
    """kill -9 and a restart, then SIGSTOP for more than a second: causes, next leaders, how long writes failed."""
    with running_cluster(tmp_path, settings=SETTINGS) as cluster:
        killed = cluster.wait_leader()
        cluster.wait_caught_up()
        cluster.kill(killed)
        paused = cluster.wait_leader(but=[killed])
        cluster.start(killed)
        cluster.wait_follows(killed)
        cluster.signal(paused, signal.SIGSTOP)
        missed, patience = f"member={paused} state=down", Deadline(20.0)
        while not any(missed in cluster.log_text(name) for name in cluster.names):
            assert patience.pause()
        # A pause counts from one second on.
        patience.pause(0.5)
        cluster.signal(paused, signal.SIGCONT)
        cluster.wait_caught_up()
        lines = cluster.raftctl("events", "explain", "-o", "jsonl").stdout.splitlines()
    # A busy machine may add others, between these.
    told = {(incident["code"], incident["node"]): incident for incident in map(json.loads, lines)}
    start, first, second = told["cluster.started", None], told["node.crashed", killed], told["node.paused", paused]
    assert start["start"] < first["start"] < second["start"]
    assert re.fullmatch(
        rf"{killed} crashed or was killed, and was started again; {paused} became the leader; "
        rf"no writes for [0-9.]+m?s; {killed} was unavailable for [0-9.]+m?s",
        first["text"],
    )
    assert re.fullmatch(rf"the process of {paused} was paused .*; n\d became the leader; no writes .*", second["text"])
    assert {"node.paused", "leader.ready"} <= {event["type"] for event in second["events"]}
