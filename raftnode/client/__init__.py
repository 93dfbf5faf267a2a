"""The client library. Every program that talks to a cluster uses it.

    from raftnode.client import Client

`Client` blocks. `AsyncClient` is for asyncio, which is loaded only for it. Both have:

    put(), get(), delete(), cas(), incr()   one key; with put(ttl=) it expires
    ttl()                                   the time until a key expires
    txn()                                   several keys at one revision, if conditions hold
    list(), delete_prefix()                 all keys with a prefix
    watch(), mirror(), history()            changes: as they happen, in a local copy, or the recent ones of a key
    lock()                                  a lock that one client holds at a time
    keep()                                  a key that exists while a `with` block runs
    members(), status(), call()             the cluster itself

The modules, from the bottom up:

    errors          what can go wrong, grouped by what the caller can do next
    activity        counters and log lines
    guard           keeps a client to one cluster
    trust           TLS: the client's credentials, and the nodes that it accepts
    protocol        one connection without I/O: bytes in, answers out; also with nodes of other versions
    detector        decides when a silent node has failed
    long_poll       requests that wait at their node
    transport       deadlines
    sockets         socket options, and the reasons why sockets fail
    forks           notices that the process was forked
    backoff         the delays between retries
    dialer          looks up a host in the background, and connects to its first address that accepts
    connection      one node, over a socket, and open connections that wait for their next request
    fanout          many nodes at once
    sharing         limits concurrent calls, and lets one caller do work for all
    blocking        the blocking network; async_network and link are that of asyncio
    nodes           the nodes that a client knows; membership has the newest list of members
    session         numbers the writes of a session
    cluster         finds the leader and repeats requests, over any network
    arguments       checks the callers' arguments
    reading         reads keys part by part, and their changes
    watching        reads the changes for watch() and mirror(); lag notices that their node has fallen behind
    history         the result of history()
    holding         when the holder of a lock renews it, and when it must have stopped
    locking         renews held keys
    fencing         writes that only the holder of a lock can make
    key_contender   creates a key that does not exist, or waits for its deletion
    contender       acquires locks, in the order of the leader's queue
    transactions    the conditions and operations of txn()
    shared_keeper   the background work for locks and kept keys; loop_keeper is that of asyncio
    locks           the result of lock()
    kept            the result of keep(); async_locks has both for asyncio
    store           runs commands and queries within their timeouts
    operations      put, get and the others that return one answer
    iterators       the results of list() and watch(); mirror has that of mirror()
    client          Client; async_client and async_iterators are its counterparts for asyncio
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raftnode.client.arguments import Duration as Duration
    from raftnode.client.arguments import Reading as Reading
    from raftnode.client.arguments import Text as Text
    from raftnode.client.async_client import AsyncClient as AsyncClient
    from raftnode.client.async_iterators import AsyncListing as AsyncListing
    from raftnode.client.async_iterators import AsyncMirror as AsyncMirror
    from raftnode.client.async_iterators import AsyncWatcher as AsyncWatcher
    from raftnode.client.async_locks import AsyncKept as AsyncKept
    from raftnode.client.async_locks import AsyncLock as AsyncLock
    from raftnode.client.client import Client as Client
    from raftnode.client.errors import ClientClosed as ClientClosed
    from raftnode.client.errors import ClientError as ClientError
    from raftnode.client.errors import Conflict as Conflict
    from raftnode.client.errors import ConnectionDenied as ConnectionDenied
    from raftnode.client.errors import ConnectionFailed as ConnectionFailed
    from raftnode.client.errors import LockLost as LockLost
    from raftnode.client.errors import LockTaken as LockTaken
    from raftnode.client.errors import NoLeader as NoLeader
    from raftnode.client.errors import NoNodeAnswers as NoNodeAnswers
    from raftnode.client.errors import NotAllowed as NotAllowed
    from raftnode.client.errors import NotDone as NotDone
    from raftnode.client.errors import NotTrusted as NotTrusted
    from raftnode.client.errors import OutcomeUnknown as OutcomeUnknown
    from raftnode.client.errors import Refused as Refused
    from raftnode.client.errors import SessionLost as SessionLost
    from raftnode.client.errors import VersionMismatch as VersionMismatch
    from raftnode.client.errors import WrongCluster as WrongCluster
    from raftnode.client.history import History as History
    from raftnode.client.iterators import Listing as Listing
    from raftnode.client.iterators import Watcher as Watcher
    from raftnode.client.kept import Kept as Kept
    from raftnode.client.kept import KeptKey as KeptKey
    from raftnode.client.locks import HeldLock as HeldLock
    from raftnode.client.locks import Lock as Lock
    from raftnode.client.mirror import Mirror as Mirror
    from raftnode.client.operations import Members as Members
    from raftnode.client.operations import Statuses as Statuses
    from raftnode.client.reading import Gap as Gap
    from raftnode.client.transactions import Absent as Absent
    from raftnode.client.transactions import Condition as Condition
    from raftnode.client.transactions import Delete as Delete
    from raftnode.client.transactions import Get as Get
    from raftnode.client.transactions import Increment as Increment
    from raftnode.client.transactions import Operation as Operation
    from raftnode.client.transactions import Put as Put
    from raftnode.client.transactions import Unchanged as Unchanged
    from raftnode.client.transactions import Value as Value
    from raftnode.wire.client import ErrorCode as ErrorCode
    from raftnode.wire.client import MemberStatus as MemberStatus
    from raftnode.wire.client import NodeStatus as NodeStatus
    from raftnode.wire.client import Request as Request
    from raftnode.wire.kv import Change as Change
    from raftnode.wire.kv import DeleteResult as DeleteResult
    from raftnode.wire.kv import GetResult as GetResult
    from raftnode.wire.kv import IncrementResult as IncrementResult
    from raftnode.wire.kv import KeyValue as KeyValue
    from raftnode.wire.kv import PutResult as PutResult
    from raftnode.wire.kv import PutResult as Written
    from raftnode.wire.kv import Transacted as Transacted
    from raftnode.wire.tls import CredentialsError as CredentialsError

_HOMES = {
    "raftnode.client.async_locks": (
        "AsyncKept",
        "AsyncLock",
    ),
    "raftnode.client.locks": (
        "HeldLock",
        "Lock",
    ),
    "raftnode.client.kept": ("Kept", "KeptKey"),
    "raftnode.client.transactions": (
        "Absent",
        "Condition",
        "Delete",
        "Get",
        "Increment",
        "Operation",
        "Put",
        "Unchanged",
        "Value",
    ),
    "raftnode.client.arguments": (
        "Duration",
        "Reading",
        "Text",
    ),
    "raftnode.client.async_client": ("AsyncClient",),
    "raftnode.client.client": ("Client",),
    "raftnode.client.errors": (
        "ClientClosed",
        "ClientError",
        "Conflict",
        "ConnectionDenied",
        "ConnectionFailed",
        "LockLost",
        "LockTaken",
        "NoLeader",
        "NoNodeAnswers",
        "NotAllowed",
        "NotDone",
        "NotTrusted",
        "OutcomeUnknown",
        "Refused",
        "SessionLost",
        "VersionMismatch",
        "WrongCluster",
    ),
    "raftnode.client.history": ("History",),
    "raftnode.client.mirror": ("Mirror",),
    "raftnode.client.operations": (
        "Members",
        "Statuses",
    ),
    "raftnode.client.reading": ("Gap",),
    "raftnode.client.async_iterators": ("AsyncListing", "AsyncMirror", "AsyncWatcher"),
    "raftnode.client.iterators": ("Listing", "Watcher"),
    "raftnode.wire.client": (
        "ErrorCode",
        "MemberStatus",
        "NodeStatus",
        "Request",
    ),
    "raftnode.wire.kv": (
        "Change",
        "DeleteResult",
        "GetResult",
        "IncrementResult",
        "KeyValue",
        "PutResult",
        "Transacted",
    ),
    "raftnode.wire.tls": ("CredentialsError",),
}
_HOME_OF = {name: home for home, names in _HOMES.items() for name in names}

__all__ = ["Written", *sorted(_HOME_OF)]

if not TYPE_CHECKING:
    # With this function, type checkers would accept any name.

    def __getattr__(name: str) -> Any:
        home, attribute = ("raftnode.wire.kv", "PutResult") if name == "Written" else (_HOME_OF.get(name), name)
        if home is None:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from importlib import import_module

        value = getattr(import_module(home), attribute)
        globals()[name] = value
        return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
