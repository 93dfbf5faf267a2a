"""The raftnode program for the fault tests of the gateway: `program SOURCE BUG ARGUMENT...`

It connects to the nodes from the address SOURCE. BUG is the name of a function here that plants a bug, or empty.
"""

import socket
import sys
from typing import Any

from msgspec.structs import replace

from raftnode.__main__ import main
from raftnode.gateway import calls
from raftnode.gateway import messages as etcd
from raftnode.gateway import store as store_module
from raftnode.gateway.responses import Reading
from raftnode.gateway.store import Store
from raftnode.gateway.watches import Stream
from raftnode.wire.client import GetTtl, KeepAlive, KeptAlive
from raftnode.wire.leases import lease_key
from raftnode.wire.txn import Txn


def connect_from(source: str) -> None:
    def bind(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.connect" and arguments[0].family == socket.AF_INET:
            arguments[0].bind((source, 0))

    sys.addaudithook(bind)


def reads_skip_the_barrier() -> None:
    async def read(store: Store, _: Any, request: etcd.RangeRequest) -> etcd.RangeResponse:
        return Reading(store.mirror, store.header(store.mirror.revision)).range(request)

    # The protocols are not imported yet, so they get this table.
    calls.CALLS = tuple(call._replace(handler=read) if call.name == "KV/Range" else call for call in calls.CALLS)


def writes_ignore_changes_in_a_range() -> None:
    write = Store.write

    async def careless(store: Store, command: Any, *rest: Any) -> Any:
        if isinstance(command, Txn):
            command = replace(command, when=[each for each in command.when if each.end is None])
        return await write(store, command, *rest)

    Store.write = careless


def renewals_do_not_reach_the_leader() -> None:
    call = Store._call_ahead

    async def answer_here(store: Store, request: Any) -> Any:
        if not isinstance(request, KeepAlive):
            return await call(store, request)
        return KeptAlive(0, [(await call(store, GetTtl(0, lease_key(lease)))).ttl_ms for lease, _ in request.leases])

    Store._call_ahead = answer_here


def watches_resume_at_the_present() -> None:
    create = Stream.create

    def create_now(stream: Stream, request: etcd.WatchCreateRequest) -> None:
        create(stream, replace(request, start_revision=0))

    Stream.create = create_now


def watches_begin_later_than_they_say() -> None:
    create = Stream.create

    def create_late(stream: Stream, request: etcd.WatchCreateRequest) -> None:
        create(stream, replace(request, start_revision=request.start_revision or stream._watches.latest + 2))

    Stream.create = create_late


if __name__ == "__main__":
    # A partition can be short, and watches end and resume more often.
    store_module.SILENCE_S = 2.0
    connect_from(sys.argv.pop(1))
    if bug := sys.argv.pop(1):
        globals()[bug]()
    main()
