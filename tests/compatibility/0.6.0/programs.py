"""A program for version 0.6.0: several deletions, and the log without bounds. Its argument is HOST:PORT."""

import json
import subprocess
import sys
from typing import Any

from raftnode.client import Client


def raftctl(line: str) -> list[Any]:
    """Run a command line that has to succeed, and return the objects that it prints."""
    command = [sys.executable, "-P", "-m", "raftctl", *line.split(), "--endpoints", sys.argv[1], "--timeout", "60s"]
    return [json.loads(printed) for printed in subprocess.check_output(command).splitlines()]


def undo_two_deletions(client: Client) -> None:
    client.put("app/color", "red")
    client.put("app/shape", "round")
    client.delete("app/color")
    client.delete("app/shape")
    others = raftctl("kv restore app/ --dry-run -o json")[0]["other_deletions"]
    assert (others["count"], others["key_count"]) == (1, 1)
    *_, first, last = raftctl("log range --prefix app/ -o jsonl")
    (undone,) = raftctl(f"kv restore app/ --deletion {first['index']} --through {last['index']} --yes -o json")
    assert undone["written"] == 2
    assert [item.value for item in client.list("app/")] == [b"red", b"round"]


if __name__ == "__main__":
    with Client(sys.argv[1], timeout=60) as shared:
        undo_two_deletions(shared)
