"""A program for version 0.5.0: leases in cas() and incr(), and the retained past. Its argument is HOST:PORT."""

import asyncio
import json
import subprocess
import sys
from typing import Any

from raftnode.client import AsyncClient, Client


def raftctl(line: str) -> list[Any]:
    """Run a command line that has to succeed, and return the objects that it prints."""
    command = [sys.executable, "-P", "-m", "raftctl", *line.split(), "-e", sys.argv[1], "--timeout", "60s"]
    return [json.loads(printed) for printed in subprocess.check_output(command).splitlines()]


def count_under_a_lease(client: Client) -> None:
    with client.lease(ttl=300) as lease:
        assert client.cas("worker/state", None, "idle", lease=lease)
        assert client.cas("worker/state", "idle", "busy", lease=lease)
        assert client.incr("worker/jobs", 2, lease=lease) == 2
        assert len(raftctl("lease list -o json")[0]["leases"]) == 1
    assert list(client.list("worker/")) == []


async def count_under_an_explicit_lease(endpoints: str) -> None:
    async with AsyncClient(endpoints, timeout=60) as client:
        lease = client.lease(300)
        await lease.grant()
        assert await client.cas("visits", None, "1", lease=lease)
        assert await client.incr("visits", lease=lease) == 2
        await lease.revoke()
        assert await client.get("visits") is None


def undo_a_deletion(client: Client) -> None:
    written = client.put("app/color", "red")
    client.put("app/color", "green")
    client.delete_prefix("app/")
    _header, item, _end = raftctl(f"kv export app/ --revision {written.revision}")
    assert item["value"] == "red"
    (history,) = raftctl("kv history app/color -o json")
    assert [(change["op"], bool(change["ts"])) for change in history["changes"]][-2:] == [
        ("put", True),
        ("delete", True),
    ]
    assert len(raftctl("log tail --prefix app/ --since 1h -o jsonl")) == 3
    assert raftctl("kv restore app/ --yes -o json")[0]["written"] == 1
    assert [item.value for item in client.list("app/")] == [b"green"]


if __name__ == "__main__":
    with Client(sys.argv[1], timeout=60) as shared:
        count_under_a_lease(shared)
        asyncio.run(count_under_an_explicit_lease(sys.argv[1]))
        undo_a_deletion(shared)
