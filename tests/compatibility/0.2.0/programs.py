"""A program for version 0.2.0: locks, transactions, a replicated object and a log. Its argument is HOST:PORT,..."""

import asyncio
import socket
import sys
import tempfile
from pathlib import Path

from raftnode import HardState, LogEntry, Wal
from raftnode.client import Absent, AsyncClient, Client, Delete, Get, Increment, LockTaken, Put, Unchanged, Value
from raftnode.embedded import Machine, Node, command
from raftnode.testing import check_machine
from raftnode.wire.tls import Credentials, CredentialsError


def use_keys(endpoints: str) -> None:
    with Client(endpoints, timeout=20.0) as client:
        first = client.put("jobs/1", "new", ttl=3600)
        done = client.txn(
            [Unchanged("jobs/1", first.revision), Absent("jobs/2")], [Put("jobs/2", "new"), Increment("n")]
        )
        assert done.held
        assert len(done.results) == 2
        assert not client.txn([Value("jobs/1", "old")], [Delete("jobs/1")], [Get("jobs/1")])
        client.put("jobs/1", "done")
        assert [change.value for change in client.history("jobs/1").changes] == [b"new", b"done"]
        with client.mirror("jobs/") as jobs:
            assert dict(jobs) == {b"jobs/1": b"done", b"jobs/2": b"new"}
        assert client.delete_prefix("jobs/") == 2
        with client.keep("api/h1", "10.0.0.1:80"):
            assert client.get("api/h1") is not None
        assert client.get("api/h1") is None


async def use_a_lock(endpoints: str) -> None:
    async with AsyncClient(endpoints, timeout=20.0) as client, client.lock("report", value="first") as lock:
        lock.check()
        assert (await client.put("report/last", "ok", locked=lock)).revision > lock.token
        try:
            async with client.lock("report", wait=0):
                raise SystemExit("a lock has two holders")
        except LockTaken as taken:
            holder = taken.current.value
        assert holder == b"first"


class Counters(Machine):
    values: dict[str, int] = {}

    @command
    def add(self, name: str, by: int = 1) -> int:
        self.values[name] = total = self.values.get(name, 0) + by
        return total


async def replicate(directory: Path) -> None:
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        members = {"a": f"127.0.0.1:{reserved.getsockname()[1]}"}
        for total in (2, 4):
            async with Node(directory, Counters(), name="a", members=members) as node:
                assert await node.apply(Counters.add, "visits", by=2) == total
                await node.refresh()
                assert (node.machine.values, node.leader) == ({"visits": total}, "a")
                assert (await node.snapshot()).index > 0


def keep_a_log(directory: Path) -> None:
    wal = Wal.open(directory)
    wal.append([LogEntry(term=1, index=1, data=b"one")])
    wal.save_hard_state(HardState(1, 2))
    wal.sync()
    wal.close()
    wal = Wal.open(directory)
    assert (wal.load_hard_state(), [entry.data for entry in wal.load_entries_after(0)]) == (HardState(1, 2), [b"one"])
    wal.close()


def check_a_certificate(empty: Path) -> None:
    try:
        Credentials(str(empty))
    except CredentialsError:
        return
    raise SystemExit("an empty directory has credentials")


use_keys(sys.argv[1])
asyncio.run(use_a_lock(sys.argv[1]))
check_machine(Counters, runs=2, processes=False)
with tempfile.TemporaryDirectory() as folder:
    check_a_certificate(Path(folder))
    asyncio.run(replicate(Path(folder, "a")))
    keep_a_log(Path(folder, "wal"))
