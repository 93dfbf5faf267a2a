"""Equal watches share one read and one encoding of their events. Watches that differ in anything share nothing."""

from unittest.mock import Mock

import pytest

from raftnode.gateway import as_json, as_protobuf
from raftnode.gateway.messages import EventType, FilterType
from raftnode.gateway.mirror import Mirror
from raftnode.wire import kv
from tests.gateway.services import Gateways, Watching, limited_to, put, under, with_gateways

ALL = [(b"p/a", EventType.PUT, None), (b"p/a", EventType.PUT, None), (b"p/b", EventType.PUT, None)]
ALL += [(b"p/a", EventType.DELETE, None)]
WITH_PREVIOUS = [ALL[0], (b"p/a", EventType.PUT, b"1"), ALL[2], (b"p/a", EventType.DELETE, b"2")]


def write_four(gateways: Gateways) -> int:
    """Return the revision of the first change."""
    commands = kv.Put(b"p/a", b"1"), kv.Put(b"p/a", b"2"), kv.Put(b"p/b", b"3"), kv.Delete(b"p/a")
    return min([gateways.write(command) for command in commands])


async def changes(watching: Watching, count: int) -> list[tuple]:
    return [(each.kv.key, each.type, each.prev_kv and each.prev_kv.value) for each in await watching.events(count)]


@with_gateways
async def test_equal_watches_cost_one_read_and_one_encoding(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = await gateways.start()
    first = write_four(gateways)
    await service.store.sync()
    watches = [await gateways.watch(service, **under(b"p/"), start_revision=first, watch_id=n) for n in (5, 6, 7)]
    monkeypatch.setattr(service.store.mirror, "changes_after", reads := Mock(wraps=service.store.mirror.changes_after))
    # No update of the mirror, which would end the sharing, comes between these reads.
    streams = sorted(service.store.watches.streams, key=lambda stream: min(stream.watchers))
    responses = [stream._read(*stream.watchers.values()) for stream in streams]
    assert (reads.call_count, [each.watch_id for each in responses]) == (1, [each.created.watch_id for each in watches])

    monkeypatch.setattr(as_protobuf, "_serialized", serialized := Mock(wraps=as_protobuf._serialized))
    assert len({as_protobuf.to_protobuf(each) for each in responses}) == 3
    assert serialized.call_count == 1
    as_json.to_json(responses[0])
    encoded = responses[0].events.json
    assert all(bytes(as_json.to_json(each)["events"]) == encoded for each in responses)
    assert responses[2].events.json is encoded


@pytest.mark.parametrize("is_copied_again", [False, True])
@pytest.mark.parametrize(
    ("fields", "skipped", "expected"),
    [
        ({"key": b"p/a", "range_end": b""}, 0, [ALL[0], ALL[1], ALL[3]]),
        ({"key": b"p/b"}, 0, [ALL[2]]),
        ({"range_end": b"p/b"}, 0, [ALL[0], ALL[1], ALL[3]]),
        ({"filters": [FilterType.NOPUT]}, 0, ALL[3:]),
        ({"filters": [FilterType.NODELETE]}, 0, ALL[:3]),
        ({"prev_kv": True}, 0, WITH_PREVIOUS),
        ({}, 2, ALL[2:]),
    ],
    ids=["key", "start", "end", "no puts", "no deletions", "previous values", "position"],
)
@with_gateways
async def test_watches_that_differ_get_their_own_events(
    gateways: Gateways, fields: dict, skipped: int, expected: list, is_copied_again: bool
) -> None:
    service = await gateways.start()
    first = write_four(gateways)
    await service.store.sync()
    plain = under(b"p/") | {"start_revision": first}
    before = await gateways.watch(service, **plain)
    other = await gateways.watch(service, **plain | fields | {"start_revision": first + skipped})
    after = await gateways.watch(service, **plain)
    assert await changes(before, 4) == ALL
    if is_copied_again:
        await service.store._load()
    assert await changes(other, len(expected)) == expected
    assert await changes(after, 4) == ALL


@with_gateways
async def test_a_caller_without_the_right_gets_nothing_of_an_equal_watch(gateways: Gateways) -> None:
    service = await gateways.start()
    request = under(b"p/") | {"start_revision": write_four(gateways)}
    assert await changes(await gateways.watch(service, **request), 4) == ALL
    limited = await gateways.watch(service, limited_to("billing", "reader", (b"p/b",)), **request)
    assert (limited.created.canceled, limited.created.events) == (True, [])
    assert not (await limited.create(key=b"p/b", start_revision=request["start_revision"])).canceled
    assert await changes(limited, 1) == [ALL[2]]


@with_gateways
async def test_a_later_watch_gets_the_changes_after_a_shared_read(gateways: Gateways) -> None:
    service = await gateways.start()
    request = under(b"p/") | {"start_revision": write_four(gateways)}
    assert await changes(await gateways.watch(service, **request), 4) == ALL
    await put(service, b"p/c")
    await service.store.sync()
    assert (await changes(await gateways.watch(service, **request), 5))[4][0] == b"p/c"


@with_gateways
async def test_a_resumed_watch_gets_a_change_that_nobody_watched(gateways: Gateways) -> None:
    service = await gateways.start()
    request = under(b"p/") | {"start_revision": write_four(gateways)}
    ended = await gateways.watch(service, **request)
    assert await changes(ended, 4) == ALL
    await ended.responses.aclose()
    assert service.store.watches.count == 0
    gateways.write(kv.Put(b"p/c", b""))
    await service.store.sync()
    resumed = await gateways.watch(service, **request)
    assert await changes(resumed, 4) == [*ALL, (b"p/c", EventType.PUT, None)]


@with_gateways
async def test_no_read_outlasts_its_mirror(gateways: Gateways) -> None:
    """The new copy has a further change, and a dropped one must free its values."""
    service = await gateways.start()
    request = under(b"p/") | {"start_revision": write_four(gateways)}
    assert await changes(await gateways.watch(service, **request), 4) == ALL
    watches = service.store.watches
    (stream,) = watches.streams
    selection = next(iter(stream.watchers.values())).selection
    for end in (lambda: watches.continue_in(Mirror([], watches.mirror.revision)), service.store._drop_mirror):
        batch = watches.next_batch(selection, request["start_revision"] - 1)
        end()
        assert watches.next_batch(selection, request["start_revision"] - 1) is not batch
