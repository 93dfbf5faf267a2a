"""`Client` and `AsyncClient` against real nodes, and before a type checker."""

import asyncio
import os
import re
import signal
import subprocess
import sys
import textwrap
import time
from itertools import islice
from pathlib import Path

import raftnode
from raftnode.client import AsyncClient, Change, Client
from tests.support.processes import READY_SECONDS, running_cluster


def test_a_client_goes_on_when_the_leader_is_killed(tmp_path: Path) -> None:
    """Each increment counts once, and the watch misses none of them."""
    with running_cluster(tmp_path) as cluster, Client(cluster.endpoints, timeout=READY_SECONDS) as client:
        stream = client.watch("n", after=0)
        assert [client.incr("n") for _ in range(3)] == [1, 2, 3]
        cluster.kill(cluster.wait_leader())
        assert [client.incr("n") for _ in range(3)] == [4, 5, 6]
        values = [change.value for change in islice(stream, 6) if isinstance(change, Change)]
        assert values == [b"1", b"2", b"3", b"4", b"5", b"6"]
        stream.close()
        item = client.get("n")
        assert item is not None
        assert item.value == b"6"
        assert {m.name for m in client.members()} == {"n1", "n2", "n3"}
        assert len(client.status()) == 2


def test_an_asyncio_client_has_many_writes_under_way_when_the_leader_is_killed(tmp_path: Path) -> None:
    """Every write is applied once."""
    with running_cluster(tmp_path) as cluster:

        async def story() -> None:
            async with AsyncClient(cluster.endpoints, timeout=READY_SECONDS) as client:
                await client.put("before", "1")
                sums = [asyncio.create_task(client.incr("n")) for _ in range(500)]
                await asyncio.sleep(0)
                await asyncio.to_thread(lambda: cluster.kill(cluster.wait_leader()))
                sums += [asyncio.create_task(client.incr("n")) for _ in range(500)]
                assert sorted(await asyncio.gather(*sums)) == list(range(1, 1001))

        asyncio.run(story())


def test_a_watch_and_a_mirror_go_on_while_each_node_freezes(tmp_path: Path) -> None:
    """Also with a timeout that is shorter than an election: two healthy nodes are enough. They notice it within 3 s."""
    with (
        running_cluster(tmp_path) as cluster,
        Client(cluster.endpoints, timeout=1.0) as client,
        Client(cluster.endpoints, timeout=READY_SECONDS) as writer,
        client.watch("k") as watch,
        client.mirror("k") as copy,
    ):
        for number, name in enumerate(cluster.names):
            cluster.signal(name, signal.SIGSTOP)
            try:
                written = writer.put("k", str(number))
                began = time.monotonic()
                assert next(watch) == Change(written.revision, b"k", b"%d" % number)
                assert copy.wait(written.revision, READY_SECONDS)
                assert time.monotonic() - began < 4.5
            finally:
                cluster.signal(name, signal.SIGCONT)
            assert copy.snapshot() == (written.revision, {b"k": b"%d" % number})
            cluster.wait_caught_up()


def test_a_mirror_goes_on_in_a_forked_process(tmp_path: Path) -> None:
    """Its thread stays in the parent, so the child reads the keys again, and then follows them by itself."""
    program = """
        import os
        from raftnode.client import Client

        client = Client(os.environ["ENDPOINTS"])
        client.put("a", "1")
        copy = client.mirror()
        print(dict(copy), flush=True)
        if not (child := os.fork()):
            for key in "bc":
                written = client.put(key, "2")
                print(copy.wait(written.revision, 10.0), sorted(copy), flush=True)
            os._exit(0)
        os.waitpid(child, 0)
        copy.close()
        client.close()
        """
    with running_cluster(tmp_path, 1) as cluster:
        environment = {"PYTHONPATH": str(Path(raftnode.__file__).parents[1]), "ENDPOINTS": cluster.endpoints[0]}
        done = subprocess.run(
            # Python warns of every fork beside a thread.
            [sys.executable, "-W", "ignore:This process:DeprecationWarning", "-c", textwrap.dedent(program)],
            env=os.environ | environment,
            capture_output=True,
            text=True,
            timeout=60,
        )
    assert done.stderr == ""
    assert done.stdout.splitlines() == ["{b'a': b'1'}", "True [b'a', b'b']", "True [b'a', b'b', b'c']"]


def test_type_checkers_refuse_names_that_do_not_exist(tmp_path: Path) -> None:
    """The names are loaded when they are used, by a function that would take any name. Mixed lists have a type."""
    program = tmp_path / "program.py"
    program.write_text(
        "from raftnode.client import Client, Cleint\n"
        "from raftnode import RaftNode, RaftNoed\n"
        'Client("a:1").get("k", consistency="linear")\n'
        "from raftnode.client import Absent, Delete, Put, Value\n"
        'when, then = [Value("a", "1"), Absent("b")], [Put("a", "2"), Delete("b")]\n'
        'Client("a:1").txn(when, then)\n'
        'Client("a:1").txn(then)\n'
    )
    command = [sys.executable, "-m", "mypy", "--strict", "--cache-dir", str(tmp_path / "cache"), str(program)]
    done = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, timeout=110)
    assert re.findall(r"^program.py:(\d+): error: .*\[(.*)\]$", done.stdout, re.MULTILINE) == [
        ("1", "attr-defined"),
        ("2", "attr-defined"),
        ("3", "arg-type"),
        ("7", "arg-type"),
    ]
