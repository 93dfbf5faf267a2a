"""Lists, watches and local copies: what they give, how they wait, and that they miss nothing."""

import asyncio
import threading
import time
from collections.abc import AsyncGenerator, Callable, Generator
from itertools import islice
from typing import Any

import pytest

from raftnode.client import AsyncClient, Change, Client, ClientClosed, Gap, NotAllowed, NotDone
from raftnode.client.watches.cache import WatchCache
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.client.helpers import put
from tests.support.fake_node import HANG_UP, SILENCE, FakeCluster, Reply
from tests.support.programs import in_threads, run_program


@pytest.fixture
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two keys are read at once."""
    monkeypatch.setattr("raftnode.client.keys.paging.PAGE_KEYS", 2)


def before_part(number: int, work: Callable[[], object]) -> Callable[[int, Any], Reply | None]:
    """Return what makes the nodes do something before they answer the request for this part of a list."""
    parts: list[int] = []

    def interfere(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Read) and isinstance(kv.decode_query(request.query), kv.List):
            parts.append(1)
            if len(parts) == number:
                work()
        return None

    return interfere


def test_a_list_can_begin_anywhere(client: Client, small_parts: None) -> None:
    """A queue is not read from its beginning each time."""
    for key in "abcde":
        client.put(f"q/{key}", key)
    client.put("r", "other")
    assert [i.value for i in client.list("q/", start="q/b")] == [b"b", b"c", b"d", b"e"]
    assert [i.value for i in client.list("q/", start="q/bb", limit=3)] == [b"c", b"d", b"e"]
    assert list(client.list("q/", start="q/z")) == []


def test_a_watch_that_continues_after_a_list_misses_nothing(
    nodes: FakeCluster, client: Client, small_parts: None
) -> None:
    """It continues after the first part: what changed before the last one was read is given too."""
    for key in b"abcd":
        put(nodes, bytes([key]), b"old")
    nodes.interfere = before_part(2, lambda: put(nodes, b"a", b"new"))
    listed = client.list()
    items = {item.key: item.value for item in listed}
    assert items[b"a"] == b"old"
    assert next(client.watch(after=listed.revision)) == Change(5, b"a", b"new")


def test_a_list_knows_its_revision_before_it_is_read(nodes: FakeCluster, client: Client) -> None:
    """Also if it is empty, and it reads the first part once."""
    put(nodes, b"a", b"1")
    assert client.list("b").revision == client.list(limit=0).revision == 1
    listed = client.list()
    assert (listed.revision, [item.key for item in listed], listed.revision) == (1, [b"a"], 1)
    assert nodes.count(wire.Read) == 3


def test_an_asyncio_list_knows_its_revision_once_it_has_begun(nodes: FakeCluster) -> None:
    """An attribute cannot wait."""

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            listed = client.list()
            with pytest.raises(RuntimeError, match="after the first step"):
                _ = listed.revision
            assert [item async for item in listed] == []
            assert listed.revision == 0

    asyncio.run(story())


def test_a_watch_waits_for_a_limited_time(nodes: FakeCluster, client: Client) -> None:
    """For one change, or altogether. Then it can go on."""
    watch = client.watch(after=0)
    began = time.monotonic()
    assert watch.next(timeout=0.2) is None
    assert 0.2 <= time.monotonic() - began < 1.0
    put(nodes, b"a", b"1")
    assert watch.next(timeout=5.0) == Change(1, b"a", b"1")
    assert watch.revision == 1
    began = time.monotonic()
    assert list(client.watch(after=0, timeout=0.3)) == [Change(1, b"a", b"1")]
    assert 0.3 <= time.monotonic() - began < 1.5


@pytest.mark.long
def test_a_limited_watch_does_not_end_quietly_if_no_node_answers(nodes: FakeCluster) -> None:
    """No change is not the same as no answer."""
    nodes.interfere = lambda _node, _request: SILENCE
    with Client(nodes.endpoints, timeout=0.6) as client:
        with pytest.raises(NotDone):
            list(client.watch(after=0, timeout=0.2))
        watch = client.watch(after=0)
        assert watch.next(timeout=0.1) is None
        with pytest.raises(NotDone):
            repeat(lambda: watch.next(timeout=0.2), None)


def test_a_watch_is_stopped_from_another_thread(nodes: FakeCluster, client: Client) -> None:
    """At once. The client goes on."""
    watch = client.watch(after=0)

    def stop() -> None:
        while not nodes.count(wire.Watch):
            time.sleep(0.001)
        watch.stop()

    began = time.monotonic()
    assert in_threads(lambda: list(watch), stop) == [[], None]
    assert time.monotonic() - began < 2.0
    assert list(watch) == []
    assert client.get("k") is None


def test_a_watch_is_stopped_from_a_signal_handler(nodes: FakeCluster) -> None:
    """Which interrupts the thread that waits."""
    printed = run_program(
        nodes,
        """
        import os, signal
        from raftnode.client import Client

        with Client(os.environ["ENDPOINTS"]) as client, client.watch(after=0) as changes:
            signal.signal(signal.SIGALRM, lambda *_: changes.stop())
            signal.setitimer(signal.ITIMER_REAL, 0.3)
            print(list(changes))
            print(client.get("k"))
        """,
    )
    assert printed == ["[]", "None"]


def test_a_watch_is_stopped_from_an_event_loop(nodes: FakeCluster) -> None:
    """By another task; the connection that it shares goes on."""

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            watch = client.watch(after=0)

            async def read() -> list[Any]:
                return [change async for change in watch]

            reading = asyncio.create_task(read())
            while not nodes.count(wire.Watch):
                await asyncio.sleep(0.001)
            watch.stop()
            assert await asyncio.wait_for(reading, 2.0) == []
            assert await client.get("k") is None
            assert nodes.nodes[1].open_connections == nodes.nodes[1].connections == 2, "for calls, and for watches"

    asyncio.run(story())


def test_a_step_of_a_watch_can_be_cancelled(nodes: FakeCluster) -> None:
    """As `asyncio.wait_for()` does: the next step has the change."""

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            watch = client.watch(after=0)
            for value in (b"1", b"2"):
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(anext(watch), 0.1)
                put(nodes, b"k", value)
                change = await asyncio.wait_for(anext(watch), 5.0)
                assert isinstance(change, Change)
                assert change.value == value

    asyncio.run(story())


@pytest.mark.long
@pytest.mark.parametrize("fault", ["silent", "without a leader"])
def test_a_watch_leaves_a_node_that_is_gone(nodes: FakeCluster, fault: str) -> None:
    """It shows no sign of life, or it is cut off from the others and would never learn of a change."""
    put(nodes, b"k", b"1")

    watched: list[int] = []

    def interfere(node: int, request: Any) -> Reply | None:
        # On a busy machine, any node may be the first to answer, and so get the watch.
        if isinstance(request, wire.Watch):
            watched.append(node)
        if watched[:1] != [node]:
            return None
        if isinstance(request, wire.GetStatus) and fault == "without a leader":
            return wire.StatusResult(0, wire.NodeStatus(**{**_fields(nodes.status(node)), "leader_address": ""}))
        return SILENCE

    nodes.leader = 2
    nodes.interfere = interfere

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            async for change in client.watch(after=0, silence=0.6):
                assert change == Change(1, b"k", b"1")
                break

    def block() -> None:
        with Client(nodes.endpoints, timeout=1.0) as client:
            assert next(client.watch(after=0, silence=0.6)) == Change(1, b"k", b"1")

    works: list[Callable[[], None]] = [lambda: asyncio.run(story()), block]
    for watch in works:
        watched.clear()
        began = time.monotonic()
        watch()
        assert watched[-1] != watched[0]
        assert 0.5 < time.monotonic() - began < 3.0


def _fields(status: wire.NodeStatus) -> dict[str, Any]:
    return {name: getattr(status, name) for name in status.__struct_fields__}


@pytest.mark.parametrize("limit", [None, 45, 60, 100])
def test_threads_and_tasks_share_a_listing(
    nodes: FakeCluster, client: Client, small_parts: None, limit: int | None
) -> None:
    """Each gets a part of the keys, up to the limit together."""
    keys = [b"%02d" % number for number in range(60)]
    for key in keys:
        client.put(key, b"")
    listing = client.list(limit=limit)
    read = in_threads(*[lambda: [item.key for item in listing]] * 4)
    assert sorted(key for part in read for key in part) == keys[:limit]

    async def in_tasks() -> list[bytes]:
        async with AsyncClient(nodes.endpoints) as client:
            listing = client.list(limit=limit)

            async def work() -> list[bytes]:
                return [item.key async for item in listing]

            return [key for part in await asyncio.gather(*[work() for _ in range(4)]) for key in part]

    assert sorted(asyncio.run(in_tasks())) == keys[:limit]


def test_a_closed_mirror_can_still_be_read(nodes: FakeCluster, client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also after the thread or task that followed the store has ended."""
    follow, ended = WatchCache.follow, threading.Event()

    async def noted(copy: WatchCache) -> None:
        await follow(copy)
        ended.set()

    monkeypatch.setattr(WatchCache, "follow", noted)
    client.put("a", "1")
    with client.mirror() as copy:
        assert copy.wait()
    assert ended.wait(10.0)
    assert (dict(copy), str(copy.failure)) == ({b"a": b"1"}, "this mirror was closed")

    async def read() -> dict[bytes, bytes]:
        async with AsyncClient(nodes.endpoints) as client:
            async with client.mirror() as copy:
                await copy.wait()
            return dict(copy)

    assert asyncio.run(read()) == {b"a": b"1"}


def test_a_mirror_follows_until_its_last_block_ends(nodes: FakeCluster, client: Client) -> None:
    """Two parts of a program may use it at the same time."""
    with client.mirror() as copy:
        with copy:
            pass
        client.put("a", "1")
        assert copy.wait()
        assert copy["a"] == b"1"
    assert isinstance(copy.failure, ClientClosed)

    async def nest() -> None:
        async with AsyncClient(nodes.endpoints) as client, client.mirror() as copy:
            async with copy:
                pass
            await client.put("a", "2")
            assert await copy.wait()
            assert copy["a"] == b"2"
            assert copy.failure is None

    asyncio.run(nest())


def test_a_mirror_is_a_mapping(nodes: FakeCluster, client: Client) -> None:
    """Keys may be given as str, and are bytes where they are listed."""
    put(nodes, b"flags/a", b"on")
    put(nodes, b"other", b"x")
    with client.mirror("flags/") as copy:
        assert copy["flags/a"] == copy[b"flags/a"] == b"on"
        assert (copy.get("flags/b"), copy.get("flags/b", b"off")) == (None, b"off")
        assert ("flags/a" in copy, "other" in copy, len(copy)) == (True, False, 1)
        assert (list(copy), list(copy.items()), list(copy.values())) == ([b"flags/a"], [(b"flags/a", b"on")], [b"on"])
        assert copy == {b"flags/a": b"on"}
        assert (copy.revision, copy.failure, copy.snapshot()) == (2, None, (2, {b"flags/a": b"on"}))
        with pytest.raises(KeyError):
            copy["flags/b"]
        with pytest.raises(ValueError, match="'b' does not begin with the prefix"):
            copy.get("b")
        with pytest.raises(TypeError, match="key must be bytes or str, not int"):
            copy[1]


def test_a_mirror_has_changes_that_happen_while_it_reads(nodes: FakeCluster, client: Client, small_parts: None) -> None:
    """To keys that it has read, that it has not read yet, and that come and go."""
    for key in b"bcdefg":
        put(nodes, bytes([key]), b"old")

    def change() -> None:
        for key, value in ((b"a", b"new"), (b"b", None), (b"c", b"new"), (b"f", b"new"), (b"g", None), (b"h", b"new")):
            put(nodes, key, value)

    for part in (1, 2, 3, 4):
        nodes.interfere = before_part(part, change)
        with client.mirror() as copy:
            assert copy.snapshot() == (nodes.machine.revision, _all_keys(nodes))
        nodes.interfere = lambda _node, _request: None
        for key in b"bg":
            put(nodes, bytes([key]), b"old")


def repeat(call: Callable[[], object], expected: object) -> None:
    """Call a function until it raises; until then it returns what is expected."""
    while True:
        assert call() == expected
        time.sleep(0.001)


def _all_keys(nodes: FakeCluster) -> dict[bytes, bytes]:
    found = kv.decode_result(nodes.machine.query(kv.encode(kv.List(b""))))
    assert isinstance(found, kv.ListResult)
    return {item.key: item.value for item in found.items}


def test_a_mirror_reads_again_what_was_forgotten(nodes: FakeCluster, client: Client, small_parts: None) -> None:
    """Between two parts, and after a gap. It rests before it reads everything once more."""
    for key in b"abcd":
        put(nodes, bytes([key]), b"old")
    gaps = [wire.ReadResult(0, 9, kv.encode(kv.ChangesResult([], 9, lost_before=8)))] * 2
    put_before_part = before_part(2, lambda: put(nodes, b"a", b"new"))

    def interfere(node: int, request: Any) -> Reply | None:
        put_before_part(node, request)
        is_changes = isinstance(request, wire.Read | wire.Watch) and isinstance(
            kv.decode_query(request.query), kv.Changes
        )
        return gaps.pop() if is_changes and gaps else None

    nodes.interfere = interfere
    with client.mirror() as copy:
        assert copy["a"] == b"new"
        while gaps:
            time.sleep(0.001)
        put(nodes, b"a", b"newer")
        assert copy.wait(6, 10.0)
        assert copy["a"] == b"newer"


def test_a_mirror_says_that_it_cannot_follow(nodes: FakeCluster) -> None:
    """It stays readable while no node answers, and not if it may no longer read."""
    put(nodes, b"a", b"1")
    with Client(nodes.endpoints, timeout=0.2) as client, client.mirror() as copy:
        assert copy["a"] == b"1"
        for node in nodes.nodes:
            nodes.stop(node)
        while copy.failure is None:
            time.sleep(0.001)
        assert isinstance(copy.failure, NotDone)
        assert copy["a"] == b"1"
    with pytest.raises(ClientClosed):
        client.mirror()["a"]


def test_a_mirror_whose_client_was_closed_says_so(nodes: FakeCluster) -> None:
    """Its keys can no longer be read, but what is wrong can."""
    with Client(nodes.endpoints) as client:
        copy = client.mirror()
        assert len(copy) == 0
    while copy.failure is None:
        time.sleep(0.001)
    assert isinstance(copy.failure, ClientClosed)
    with pytest.raises(ClientClosed):
        len(copy)


def test_a_mirror_follows_again_as_soon_as_a_node_answers(nodes: FakeCluster) -> None:
    """And not only when there is a change."""
    nodes.interfere = lambda _node, request: HANG_UP if isinstance(request, wire.Watch) and not nodes.leader else None
    with Client(nodes.endpoints, timeout=0.2) as client, client.mirror() as copy:
        nodes.leader = 0
        put(nodes, b"a", b"1")
        while copy.failure is None:
            time.sleep(0.001)
        nodes.leader = 1
        began = time.monotonic()
        while copy.failure is not None:
            time.sleep(0.001)
        assert time.monotonic() - began < 3.0


def test_a_mirror_waits_for_what_is_written_now(nodes: FakeCluster, client: Client) -> None:
    """Such as a deletion, which returns no revision."""
    put(nodes, b"a", b"1")
    with client.mirror() as copy:
        assert client.delete("a")
        assert copy.wait()
        assert "a" not in copy
        put(nodes, b"other", b"1")
        assert copy.wait(nodes.machine.revision, 1.0)


def test_a_mirror_that_may_no_longer_read_is_an_error(nodes: FakeCluster, client: Client) -> None:
    """What it had may be wrong by now."""
    put(nodes, b"a", b"1")
    denied = wire.Failed(0, wire.ErrorCode.DENIED, "you may not read this")
    nodes.interfere = lambda _node, request: denied if isinstance(request, wire.Watch) else None
    with client.mirror() as copy, pytest.raises(NotAllowed, match="you may not read this"):
        repeat(lambda: copy["a"], b"1")


def test_an_asyncio_mirror(nodes: FakeCluster) -> None:
    """It is read inside its block only."""

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            put(nodes, b"a", b"1")
            mirror = client.mirror()
            with pytest.raises(RuntimeError, match="inside its block"):
                mirror["a"]
            async with mirror as copy:
                assert dict(copy) == {b"a": b"1"}
                assert await copy.wait(1, 0.0)
                assert not await copy.wait(9, 0.05)
            assert copy["a"] == b"1"

    asyncio.run(story())


def test_a_mirror_follows_again_in_another_block(nodes: FakeCluster, client: Client) -> None:
    """After the end of a block it says that it does not follow."""
    mirror = client.mirror()
    for value in (b"1", b"2"):
        put(nodes, b"a", value)
        with mirror as copy:
            assert copy["a"] == value
            assert copy.failure is None
        assert isinstance(mirror.failure, ClientClosed)
        assert mirror["a"] == value

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            mirror = client.mirror()
            for value in (b"3", b"4"):
                put(nodes, b"a", value)
                async with mirror as copy:
                    assert copy["a"] == value
                assert isinstance(mirror.failure, ClientClosed)

    asyncio.run(story())


def test_a_mirror_recovers_from_a_denial(nodes: FakeCluster, client: Client) -> None:
    """As from a certificate that was revoked before the new one was in place."""
    put(nodes, b"a", b"1")
    denied = wire.Failed(0, wire.ErrorCode.DENIED, "not now")
    nodes.interfere = lambda _node, request: denied if isinstance(request, wire.Watch) else None
    with client.mirror() as copy:
        with pytest.raises(NotAllowed):
            repeat(lambda: copy["a"], b"1")
        nodes.interfere = lambda _node, _request: None
        put(nodes, b"a", b"2")
        while copy.failure is not None:
            time.sleep(0.001)
        assert copy["a"] == b"2"


@pytest.mark.long
def test_readers_share_the_changes_of_one_watch(nodes: FakeCluster, client: Client) -> None:
    """Each change is given once, to one thread or task."""

    def write() -> None:
        for number in range(60):
            put(nodes, b"%d" % number, b"")
            time.sleep(0.001)

    watch = client.watch(after=0)
    *read, _ = in_threads(*[lambda: list(islice(watch, 20))] * 3, write)
    assert watch.next(timeout=0.05) is None
    assert sorted(change.revision for changes in read for change in changes) == list(range(1, 61))

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            watch = client.watch(after=0)

            async def take() -> list[int]:
                return [(await anext(watch)).revision for _ in range(40)]

            writing = asyncio.to_thread(write)
            *read, _ = await asyncio.gather(take(), take(), take(), writing)
            assert sorted(revision for revisions in read for revision in revisions) == list(range(1, 121))
            assert await watch.next(timeout=0.05) is None

    asyncio.run(story())


def test_the_revision_of_a_watch_never_goes_back(nodes: FakeCluster) -> None:
    """Also while changes wait that a cancelled step has found."""

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            for _ in range(7):
                put(nodes, b"k", b"")
            watch = client.watch(after=7)
            assert await watch.next(timeout=0.05) is None
            put(nodes, b"k", b"")
            async with asyncio.timeout(5.0):
                while not watch._events._batch.events:
                    assert watch.revision == 7
                    await asyncio.sleep(0.001)
            assert watch.revision == 7
            assert await watch.next() == Change(8, b"k", b"")
            assert watch.revision == 8

    asyncio.run(story())


def test_many_readers_of_one_mirror_see_one_revision(nodes: FakeCluster, client: Client) -> None:
    """Each key has the number of its revision: a snapshot has all up to its own, and none after it."""
    with client.mirror() as copy:
        ended = threading.Event()

        def write() -> None:
            for revision in range(1, 400):
                put(nodes, b"%03d" % (revision % 50), b"%d" % revision)
            ended.set()

        def read() -> int:
            seen = 0
            while not ended.is_set() or seen < nodes.machine.revision:
                seen, items = copy.snapshot()
                assert max(map(int, items.values()), default=0) == seen
                assert len(list(copy)) <= 50
            return seen

        assert in_threads(write, read, read) == [None, 399, 399]


def test_gaps_are_given_in_their_place(nodes: FakeCluster, client: Client) -> None:
    """And the watch's revision follows."""
    for _ in range(3):
        put(nodes, b"k", b"1")
    gap = [wire.ReadResult(0, 9, kv.encode(kv.ChangesResult([Change(9, b"k", b"2")], 9, lost_before=8)))]
    nodes.interfere = lambda _node, request: gap.pop() if isinstance(request, wire.Watch) and gap else None
    watch = client.watch(after=3)
    seen = [(event, watch.revision) for event in islice(watch, 2)]
    assert seen == [(Gap(3, 8), 8), (Change(9, b"k", b"2"), 9)]


def test_a_watch_continues_before_a_revision_of_which_a_part_was_given(nodes: FakeCluster, client: Client) -> None:
    """A program that stops after the first of three changes, and continues at `revision` later, misses none."""
    for _ in range(3):
        put(nodes, b"k", b"1")
    changes = [Change(4, b"a", b"1"), Change(7, b"a", b"2"), Change(7, b"b", b"2"), Change(7, b"c", None)]
    answer = [wire.ReadResult(0, 9, kv.encode(kv.ChangesResult(changes, 9)))]
    nodes.interfere = lambda _node, request: answer.pop() if isinstance(request, wire.Watch) and answer else None
    watch = client.watch(after=3)
    seen = [(event, watch.revision) for event in islice(watch, 4)]
    assert seen == list(zip(changes, (4, 6, 6, 9), strict=True))


def test_lists_and_watches_can_be_used_like_generators(nodes: FakeCluster, client: Client) -> None:
    """As in 0.1.0."""
    put(nodes, b"a", b"1")
    put(nodes, b"b", b"2")
    for steps in (client.list(), client.watch(after=0)):
        assert isinstance(steps, Generator)
        assert steps.send(None) is not None
        with pytest.raises(KeyError):
            steps.throw(KeyError("x"))
        assert list(steps) == []

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            for steps in (client.list(), client.watch(after=0)):
                assert isinstance(steps, AsyncGenerator)
                assert await steps.asend(None) is not None
                with pytest.raises(KeyError):
                    await steps.athrow(KeyError("x"))
                assert [step async for step in steps] == []

    asyncio.run(story())
