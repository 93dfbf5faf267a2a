"""The raftnode program for the fault tests of the gateway: `program SOURCE BUG ARGUMENT...`

It connects to the nodes from the address SOURCE. BUG is the name of a function here that plants a bug, or empty.
"""

import socket
import sys
from typing import Any

from msgspec.structs import replace

from raftnode.__main__ import main
from raftnode.gateway import calls, leases
from raftnode.gateway import messages as etcd
from raftnode.gateway import store as store_module
from raftnode.gateway.evaluation import Evaluation
from raftnode.gateway.store import Store
from raftnode.gateway.watches import Stream
from raftnode.wire import kv


def connect_from(source: str) -> None:
    def bind(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.connect" and arguments[0].family == socket.AF_INET:
            arguments[0].bind((source, 0))

    sys.addaudithook(bind)


def reads_skip_the_barrier() -> None:
    async def read(store: Store, _: Any, request: etcd.RangeRequest) -> etcd.RangeResponse:
        return Evaluation(store.mirror, store.header).range(request)

    # The protocols are not imported yet, so they get this table.
    calls.CALLS = tuple(call._replace(handler=read) if call.name == "KV/Range" else call for call in calls.CALLS)


def writes_ignore_changes_in_a_range() -> None:
    write = Store.write

    async def careless(store: Store, command: kv.Transact) -> kv.Transacted:
        when = [condition for condition in command.when if not isinstance(condition, kv.RangeIs)]
        return await write(store, kv.Transact(when, command.then))

    Store.write = careless


def renewals_do_not_reach_the_leader() -> None:
    async def renew(store: Store, _: Any, lease: int) -> int:
        known = await leases._current(store, lease)
        return known.ttl if known else 0

    leases._renew = renew


def watches_resume_at_the_present() -> None:
    create = Stream.create

    def create_now(stream: Stream, request: etcd.WatchCreateRequest) -> None:
        create(stream, replace(request, start_revision=0))

    Stream.create = create_now


if __name__ == "__main__":
    # A partition can be short, and watches end and resume more often.
    store_module.SILENCE_S = 2.0
    connect_from(sys.argv.pop(1))
    if bug := sys.argv.pop(1):
        globals()[bug]()
    main()
