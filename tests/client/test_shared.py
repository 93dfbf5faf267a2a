"""One client for several threads, processes and event loops, against scripted nodes."""

import asyncio
import pickle
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest

from raftnode.client import AsyncClient, Client, ClientClosed, ClientError, NotDone, OutcomeUnknown, Refused
from raftnode.client.errors import ConnectionFailed, NoLeader
from raftnode.wire import client as wire
from tests.support.fake_node import HANG_UP, SILENCE, FakeCluster, FakeNode, Reply
from tests.support.programs import in_threads, run_program


def sessions(nodes: FakeCluster) -> list[int]:
    """Return the session of each write that the nodes got."""
    return [r.session for node in nodes.nodes.values() for r in node.requests if isinstance(r, wire.Write)]


def test_a_forked_process_has_its_own_session_and_connections(nodes: FakeCluster) -> None:
    """Both write, read and write again. The parent's connection stays open for it."""
    printed = run_program(
        nodes,
        """
        import os
        from raftnode.client import Client

        client = Client(os.environ["ENDPOINTS"])
        client.put("parent", "1")
        if not (child := os.fork()):
            print(client.incr("n"), client.get("parent").value, flush=True)
            client.close()
            os._exit(0)
        os.waitpid(child, 0)
        print(client.incr("n"), client.get("parent").value)
        client.close()
        """,
    )
    assert printed == ["1 b'1'", "2 b'1'"]
    assert len(set(sessions(nodes))) == 2
    assert nodes.nodes[1].connections == 2


def test_a_forked_process_has_its_own_asyncio_connections(nodes: FakeCluster) -> None:
    """The client was used in the parent's event loop, and is used in the child's."""
    printed = run_program(
        nodes,
        """
        import asyncio, os
        from raftnode.client import AsyncClient

        client = AsyncClient(os.environ["ENDPOINTS"])

        async def count():
            return await client.incr("n")

        async def story():
            print(await count(), flush=True)
            if not (child := os.fork()):
                asyncio.events._set_running_loop(None)
                print(asyncio.run(count()), flush=True)
                os._exit(0)
            os.waitpid(child, 0)
            print(await count())

        asyncio.run(story())
        """,
    )
    assert printed == ["1", "2", "3"]
    assert len(set(sessions(nodes))) == 2
    assert nodes.nodes[1].connections == 2


def test_a_client_can_be_sent_to_another_process(nodes: FakeCluster) -> None:
    """Where processes are spawned, the arguments of their functions are pickled."""
    printed = run_program(
        nodes,
        """
        import asyncio, multiprocessing, os
        from raftnode.client import AsyncClient, Client

        def count(client):
            print(client.incr("n"), flush=True)
            client.close()

        async def count_async(client):
            print(await client.incr("n"), flush=True)
            await client.close()

        for make, work in (Client, count), (AsyncClient, lambda client: asyncio.run(count_async(client))):
            client = make(os.environ["ENDPOINTS"])
            work(multiprocessing.reduction.ForkingPickler.loads(multiprocessing.reduction.ForkingPickler.dumps(client)))
            work(client)
        """,
    )
    assert printed == ["1", "2", "3", "4"]


def test_threads_share_a_client(nodes: FakeCluster) -> None:
    """Each increment counts once, and one session is enough for all."""
    with Client(nodes.endpoints) as client:
        client.incr("n", 0)

        def count() -> list[int]:
            return [client.incr("n") for _ in range(50)]

        sums = in_threads(*[count] * 8)
        assert sorted(value for found in sums for value in found) == list(range(1, 401))
        assert client.counters["calls"] == 401
    assert len(set(sessions(nodes))) == 1


def test_the_first_writes_of_many_threads_open_one_session(nodes: FakeCluster) -> None:
    """And they look for the leader once."""
    with Client(nodes.endpoints) as client:
        assert sorted(in_threads(*[lambda: client.incr("n")] * 20)) == list(range(1, 21))
    assert nodes.count(wire.OpenSession) == 1
    assert nodes.count(wire.GetStatus) <= 6


def test_a_signal_handler_may_write_while_a_write_is_under_way(nodes: FakeCluster) -> None:
    """It interrupts the main thread anywhere, also where that holds a lock."""
    printed = run_program(
        nodes,
        """
        import os, signal
        from raftnode.client import Client

        client = Client(os.environ["ENDPOINTS"])
        sums = []

        def handle(*_):
            sums.append(client.incr("n"))
            signal.setitimer(signal.ITIMER_REAL, 0.002)

        signal.signal(signal.SIGALRM, handle)
        handle()
        own = 0
        while own < 300 or len(sums) - own <= 10:
            sums.append(client.incr("n"))
            own += 1
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
        print(sorted(sums) == list(range(1, len(sums) + 1)))
        client.close()
        """,
    )
    assert printed == ["True"]


def test_an_asyncio_client_works_in_one_event_loop_after_the_other(nodes: FakeCluster) -> None:
    """Each has its own connections, which are closed with it."""
    printed = run_program(
        nodes,
        """
        import asyncio, os
        from raftnode.client import AsyncClient

        client = AsyncClient(os.environ["ENDPOINTS"])

        async def count():
            sums = await asyncio.gather(*(client.incr("n") for _ in range(100)))
            return max(sums)

        for _ in range(3):
            print(asyncio.run(count()))
        """,
    )
    assert printed == ["100", "200", "300"]
    assert nodes.nodes[1].connections == 3


def test_an_asyncio_client_works_in_two_event_loops_at_the_same_time(nodes: FakeCluster) -> None:
    """In two threads."""
    client = AsyncClient(nodes.endpoints)

    async def count() -> list[int]:
        return await asyncio.gather(*(client.incr("n") for _ in range(100)))

    first, second = in_threads(*[lambda: asyncio.run(count())] * 2)
    assert sorted(first + second) == list(range(1, 201))


def test_close_ends_the_calls_of_other_threads(nodes: FakeCluster) -> None:
    """A read is ended, a write that was sent may have happened, and later calls are refused."""
    nodes.interfere = lambda _node, request: SILENCE if isinstance(request, wire.Write | wire.Read) else None
    client = Client(nodes.endpoints, timeout=30.0)

    def close() -> None:
        while not (nodes.count(wire.Write) and nodes.count(wire.Read)):
            time.sleep(0.001)
        client.close()

    began = time.monotonic()
    write, read, _ = in_threads(lambda: client.put("k", "v"), lambda: client.get("k"), close)
    assert time.monotonic() - began < 5.0
    assert (type(write), type(read)) == (OutcomeUnknown, ClientClosed)
    for call in (lambda: client.get("k"), lambda: client.put("k", "v"), client.members, client.status):
        with pytest.raises(ClientClosed, match="this client was closed"):
            call()


def test_close_ends_the_calls_of_an_event_loop(nodes: FakeCluster) -> None:
    """As for threads."""

    async def story() -> None:
        client = AsyncClient(nodes.endpoints, timeout=30.0)
        calls = [asyncio.create_task(client.put("k", "v")), asyncio.create_task(client.get("k"))]
        while not (nodes.count(wire.Write) and nodes.count(wire.Read)):
            await asyncio.sleep(0.001)
        await client.close()
        ended = await asyncio.wait_for(asyncio.gather(*calls, return_exceptions=True), 5.0)
        assert list(map(type, ended)) == [OutcomeUnknown, ClientClosed]
        with pytest.raises(ClientClosed):
            await client.get("k")
        await client.close()

    nodes.interfere = lambda _node, request: SILENCE if isinstance(request, wire.Write | wire.Read) else None
    asyncio.run(story())


def test_a_block_opens_a_closed_client_again(nodes: FakeCluster) -> None:
    """A program may have one client, and a block for each request."""
    client = Client(nodes.endpoints)
    for number in (1, 2):
        with client:
            assert client.incr("n") == number

    async def story() -> None:
        client = AsyncClient(nodes.endpoints)
        for number in (3, 4):
            async with client:
                assert await client.incr("n") == number

    asyncio.run(story())


@pytest.mark.long
def test_an_endpoint_that_passes_to_another_cluster_is_no_outage(nodes: FakeCluster) -> None:
    """The client knows its cluster by then."""
    with Client(nodes.endpoints, timeout=4.0) as client:
        client.put("k", "1")
        deadline = client._store.dispatcher.nodes._verify_deadline
        assert deadline is not None
        while not deadline.passed:
            time.sleep(0.01)
        host, port = nodes.nodes[1].address.split(":")
        nodes.stop(1)
        nodes.leader = 2
        with FakeNode(lambda _: SILENCE, cluster_id="beef", listen=(host, int(port))):
            client.put("k", "2")


def test_calls_end_in_time_while_no_node_answers(nodes: FakeCluster) -> None:
    """However many there are, and whatever they wait for: a leader, a session, a connection or their turn."""
    nodes.interfere = lambda _node, _request: SILENCE

    async def story() -> None:
        async with AsyncClient(nodes.endpoints, timeout=0.5) as client:
            began = time.monotonic()
            calls = [client.put(str(n), "x") if n % 2 else client.get(str(n)) for n in range(3000)]
            ended = await asyncio.gather(*calls, return_exceptions=True)
            assert time.monotonic() - began < 3.0
            assert {type(error) for error in ended} <= {NotDone, NoLeader} | set(NotDone.__subclasses__())
            nodes.interfere = lambda _node, _request: None
            assert await client.incr("n", timeout=10.0) == 1

    asyncio.run(story())


@pytest.mark.long
def test_a_burst_that_does_not_fit_does_not_block_the_client(nodes: FakeCluster, clock) -> None:
    """Some calls succeed, and the others were never sent."""
    nodes.interfere = lambda _node, _request: clock.advance(0.001)

    async def story() -> None:
        async with AsyncClient(nodes.endpoints, timeout=1.0) as client:
            await client.get("k")
            ended = await asyncio.gather(*(client.get(str(n)) for n in range(10_000)), return_exceptions=True)
            assert 0 < ended.count(None) < len(ended)
            assert {type(error) for error in ended if error is not None} <= {NotDone, NoLeader}
            assert await client.get("k", timeout=10.0) is None

    asyncio.run(story())


def test_a_short_timeout_ends_in_time(nodes: FakeCluster) -> None:
    """The error is not explained by further questions."""
    nodes.leader = 0
    with Client(nodes.endpoints, timeout=0.3) as client:
        for timeout, limit in ((None, 0.3), (0.1, 0.1), (0.0, 0.0)):
            began = time.monotonic()
            with pytest.raises(NotDone):
                client.get("k", timeout=timeout)
            assert limit <= time.monotonic() - began < limit + 0.3


def test_a_short_timeout_of_one_call_leaves_the_others_alone(nodes: FakeCluster) -> None:
    """They share a connection with it, on which another answer is late."""

    async def story() -> None:
        async with AsyncClient(nodes.endpoints, timeout=10.0) as client:
            await client.put("k", "v")
            nodes.interfere = lambda _node, request: SILENCE if isinstance(request, wire.ListSnapshots) else None
            slow = asyncio.create_task(client.call(wire.ListSnapshots(0)))
            with pytest.raises(NotDone):
                await client.call(wire.ListSnapshots(0), timeout=0.1)
            assert not slow.done()
            slow.cancel()
        assert nodes.nodes[1].connections == 1

    asyncio.run(story())


FULL = "the session's unacknowledged results hold 4194400 bytes"


@pytest.mark.parametrize(
    "refusal",
    [
        wire.Failed(0, wire.ErrorCode.BAD_REQUEST, FULL),
        wire.Failed(0, wire.ErrorCode.TOO_LARGE, "too large"),
        wire.Failed(0, wire.ErrorCode.DENIED, "not yours"),
        wire.Failed(0, wire.ErrorCode.REFUSED, "no"),
    ],
    ids=lambda refusal: refusal.code.value,
)
def test_a_refusal_after_a_lost_answer_leaves_the_outcome_unknown(nodes: FakeCluster, refusal: wire.Failed) -> None:
    """The first try may have been applied."""
    replies: list[Reply] = [refusal, HANG_UP]
    nodes.interfere = lambda _node, request: replies.pop() if isinstance(request, wire.Write) and replies else None
    with Client(nodes.endpoints) as client, pytest.raises(OutcomeUnknown, match=f"{refusal.message}; before that: "):
        client.put("k", "v")


def test_a_write_that_does_not_fit_into_a_shared_session_gets_its_own(nodes: FakeCluster) -> None:
    """The large results of others fill the session until they are acknowledged: nothing is wrong with this write."""
    with Client(nodes.endpoints) as client:

        def interfere(_node: int, request: Any) -> Reply | None:
            if isinstance(request, wire.Write) and request.sequence - request.acknowledged > 1:
                return wire.session_full(0, FULL)
            return None

        client.put("first", "1")
        session = client._network.scope().session
        assert session is not None
        assert session.begin(b"") is not None
        nodes.interfere = interfere
        assert client.incr("n") == 1
        with pytest.raises(Refused, match="not a decimal integer"):
            client.incr("first", 1) if client.put("first", "x") else None


def test_an_error_crosses_processes(nodes: FakeCluster) -> None:
    """As `multiprocessing` and others send it: pickled."""
    nodes.leader = 0
    with Client(nodes.endpoints, timeout=0.2) as client, pytest.raises(NoLeader) as raised:
        client.put("k", "v")
    errors: list[ClientError] = [raised.value, ConnectionFailed("a:1", "gone", sent=True), ClientClosed()]
    for error in errors:
        again = pickle.loads(pickle.dumps(error))
        assert (type(again), str(again), vars(again).keys()) == (type(error), str(error), vars(error).keys())


def test_threads_that_close_a_client_do_not_disturb_a_reader(nodes: FakeCluster) -> None:
    """Whatever moment it is: each call has its answer, or is told that the client was closed."""
    for _ in range(20):
        client = Client(nodes.endpoints)
        stopped = threading.Event()

        def read(client: Client = client, stopped: threading.Event = stopped) -> int:
            done = 0
            while not stopped.is_set():
                try:
                    assert client.get("k") is None
                    done += 1
                except ClientClosed:
                    return done
            return done

        def close(client: Client = client) -> None:
            client.get("k")
            client.close()

        works: list[Callable[[], Any]] = [read, read, close]
        found = in_threads(*works)
        stopped.set()
        assert [type(value) for value in found] == [int, int, type(None)]
