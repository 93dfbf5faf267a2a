"""A program for version 0.9.0: the newest events, a node's tasks, and the gateways' TLS. Its argument is HOST:PORT."""

import json
import subprocess
import sys
from typing import Any

from raftnode.client import Client
from raftnode.wire.client import GetEvents, GetStatus


def raftctl(*words: str) -> Any:
    """Run a command that has to succeed, and return the object that it prints."""
    options = ("-e", sys.argv[1], "--timeout", "60s", "-o", "json")
    return json.loads(subprocess.check_output([sys.executable, "-P", "-m", "raftctl", *words, *options]))


def read_the_newest_events(client: Client) -> None:
    everything = client.call(GetEvents(0))
    newest = client.call(GetEvents(0, newest={"*": 1}))
    assert {event.type for event in newest.events} >= {event.type for event in everything.events}
    assert everything.omitted_until == ""
    assert newest.omitted_until != ""


def look_at_an_idle_node(client: Client) -> None:
    status = client.call(GetStatus(0)).status
    assert (status.dialing, status.tasks) == ((), ())


if __name__ == "__main__":
    with Client(sys.argv[1], timeout=60) as shared:
        look_at_an_idle_node(shared)
        for color in ("red", "green", "blue"):
            shared.put("app/color", color)
            raftctl("snapshot", "trigger")
        read_the_newest_events(shared)
    assert raftctl("tls", "status")["gateways"] == []
