"""A program for version 0.3.0: explicit locks, TTLs, callbacks and a blocking node. Its argument is HOST:PORT,..."""

import socket
import sys
import tempfile
import threading
from dataclasses import field
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

from raftnode.client import Client, LockTaken, Put
from raftnode.embedded import BlockingNode, Json, Machine, command

MINUTES = timedelta(minutes=5)


def use_keys(client: Client) -> None:
    changed = threading.Event()
    with client.mirror("cache/", on_change=lambda *_: changed.set()):
        client.put("cache/1", "x", ttl=MINUTES)
        assert changed.wait(60)
    assert 0 < client.ttl("cache/1") <= 300


def use_locks(client: Client) -> None:
    losses = []
    lock = client.lock("report", ttl=MINUTES, on_lost=losses.append)
    lock.acquire()
    assert client.incr("runs", locked=lock) == 1
    assert client.cas("runs", "1", "2", locked=lock)
    assert client.txn([], [Put("runs", "3")], locked=lock)
    client.delete("runs", locked=lock)
    lock.release()
    assert losses == []
    with client.lock("pool", slots=2), client.lock("pool", slots=2):
        try:
            with client.lock("pool", wait=0):
                sys.exit("a lock with two slots has a third holder")
        except LockTaken as error:
            print(error)


class Diary(Machine):
    days: list[tuple[datetime, Json]] = field(default_factory=list)

    @command
    def note(self, at: datetime, data: Json) -> str:
        self.days.append((at, data))
        return str(at.tzinfo)


def use_a_blocking_node(folder: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    at = datetime(2027, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))
    with BlockingNode(folder / "n1", Diary(), name="n1", members={"n1": address}) as node:
        assert node.with_timeout(60).apply(Diary.note, at, {"a": [1, None]}) == "Europe/Berlin"


if __name__ == "__main__":
    with Client(sys.argv[1], timeout=timedelta(seconds=20)) as shared, tempfile.TemporaryDirectory() as directory:
        use_keys(shared)
        use_locks(shared)
        use_a_blocking_node(Path(directory))
