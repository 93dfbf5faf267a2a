"""A gateway drops its copy before it loads another, and answers nothing from the dropped one."""

import asyncio
from contextlib import aclosing
from unittest.mock import AsyncMock

import pytest

from raftnode.client.keys.paging import Reader
from raftnode.gateway import keyspace, store
from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import ANONYMOUS
from raftnode.gateway.errors import COPYING, EtcdError
from raftnode.gateway.loading import load_mirror
from raftnode.gateway.mirror import Mirror
from raftnode.wire import kv
from raftnode.wire.gateway import member_key
from raftnode.wire.replay import Replay
from tests.gateway.services import Gateways, error_of, grant, keys, only, put, with_gateways
from tests.support.waiting import until


@pytest.mark.long
@pytest.mark.parametrize("cause", ["fell behind", "lost its registration"])
@with_gateways
async def test_a_reload_holds_one_copy(gateways: Gateways, monkeypatch: pytest.MonkeyPatch, cause: str) -> None:
    loading, may_load = asyncio.Event(), asyncio.Event()

    async def load_later(read: Reader) -> Mirror:
        loading.set()
        await may_load.wait()
        return await load_mirror(read)

    monkeypatch.setattr(store.Store, "_verify", AsyncMock())
    service = await gateways.start()
    lease = await grant(service)
    await put(service, b"a", lease=lease)
    # This read has passed its barrier when the copy is dropped.
    monkeypatch.setattr(keyspace, "BULK_KEYS", 0)
    monkeypatch.setattr(service.store.pacer, "wait", paced := AsyncMock(side_effect=loading.wait))
    overtaken = asyncio.create_task(error_of(keys(service, key=b"a")))
    await until(lambda: paced.called)

    monkeypatch.setattr(store, "load_mirror", load_later)
    old, machine = service.store.mirror, gateways.cluster.machine
    with machine.lock:
        gateways.write(kv.Put(b"b", b""))
        if cause == "fell behind":
            machine.restore(list(machine.snapshot()))
        else:
            gateways.write(kv.Delete(member_key(1)))
    try:
        await loading.wait()
        # A follower with a longer history may still answer a poll.
        gateways.write(kv.Put(b"late", b""))
        late = kv.decode_result(machine.query(kv.encode(Replay(machine.revision - 1))))
        assert not service.store._apply(late)
        assert not old.keys
        assert await overtaken == service.store.problem() == COPYING
        with pytest.raises(EtcdError, match=COPYING):
            old.attached(lease)
        request = etcd.LeaseKeepAliveRequest(lease)
        async with aclosing(service.lease_keep_alive(ANONYMOUS, only(request))) as renewals:
            assert (await anext(renewals)).TTL > 0
    finally:
        may_load.set()
    await service.wait_for_copy()
    assert await keys(service, key=b"a", range_end=b"c") == [b"a", b"b"]


@with_gateways
async def test_a_current_copy_outlasts_the_loss_of_the_nodes_history(gateways: Gateways) -> None:
    service, machine = await gateways.start(), gateways.cluster.machine
    copy = service.store.mirror
    with machine.lock:
        machine.restore(list(machine.snapshot()))
    await put(service, b"a")
    assert await keys(service) == [b"a"]
    assert service.store.mirror is copy


@with_gateways
async def test_a_deletion_fails_if_a_reload_loses_its_former_values(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    service, machine = await gateways.start(), gateways.cluster.machine
    await put(service, b"a")

    async def reload(_revision: int) -> None:
        with machine.lock:
            gateways.write(kv.Put(b"b", b""))
            machine.restore(list(machine.snapshot()))
        await service.store.sync()

    monkeypatch.setattr(service.store, "reach", reload)
    deletion = service.delete_range(ANONYMOUS, etcd.DeleteRangeRequest(b"a", prev_kv=True))
    assert await error_of(deletion) == "request timed out"
