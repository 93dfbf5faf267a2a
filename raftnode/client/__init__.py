"""The client library. Every program that talks to a cluster uses it.

    from raftnode.client import Client

`Client` blocks. `AsyncClient` is for asyncio, which is loaded only for it. Both have:

    put(), get(), delete(), cas(), incr()   one key; with put(ttl=) it expires
    ttl()                                   the time until a key expires
    txn()                                   several keys at one revision, if conditions hold
    list(), delete_prefix()                 all keys with a prefix
    watch(), mirror(), history()            changes: as they happen, in a local copy, or the recent ones of a key
    lock()                                  a lock that one client holds at a time
    lease()                                 many keys that end together, and need one renewal
    keep()                                  a key that exists while a `with` block runs
    members(), status(), call()             the cluster itself

A call goes down this list, and so do the imports. Begin with client.py.

    client.py       Client; async_client.py has AsyncClient
    environment.py  finds the arguments of from_environment()
    operations.py   put, get and the other operations that both share
    locks/          locks, leases and ephemeral keys
    watches/        watches and mirrors
    store.py        runs commands and queries within their timeouts
    keys/           transactions, listings and histories
    dispatch/       finds the leader, and retries requests
    connections/    connections to single nodes, the connection pool, and the failure detector

The layers share these modules:

    errors.py       what can go wrong, grouped by what the caller can do next
    arguments.py    checks the callers' arguments
    variables.py    the names and formats of raftctl's variables
    deadline.py     time limits
    backoff.py      the pace of retries, also in a long outage
    sync.py         a semaphore and single flight, for threads and for asyncio
    forks.py        notices that the process was forked
    stats.py        counters and log lines
"""

from typing import TYPE_CHECKING

from raftnode.lazy import lazy_names

if TYPE_CHECKING:
    from raftnode.client.arguments import Duration as Duration
    from raftnode.client.arguments import Reading as Reading
    from raftnode.client.arguments import Text as Text
    from raftnode.client.async_client import AsyncClient as AsyncClient
    from raftnode.client.client import Client as Client
    from raftnode.client.errors import ClientClosed as ClientClosed
    from raftnode.client.errors import ClientError as ClientError
    from raftnode.client.errors import Compacted as Compacted
    from raftnode.client.errors import Conflict as Conflict
    from raftnode.client.errors import ConnectionDenied as ConnectionDenied
    from raftnode.client.errors import ConnectionFailed as ConnectionFailed
    from raftnode.client.errors import LeaseLost as LeaseLost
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
    from raftnode.client.keys.history import History as History
    from raftnode.client.keys.reading import Gap as Gap
    from raftnode.client.keys.transactions import Absent as Absent
    from raftnode.client.keys.transactions import Condition as Condition
    from raftnode.client.keys.transactions import Delete as Delete
    from raftnode.client.keys.transactions import Get as Get
    from raftnode.client.keys.transactions import Increment as Increment
    from raftnode.client.keys.transactions import Operation as Operation
    from raftnode.client.keys.transactions import Put as Put
    from raftnode.client.keys.transactions import Unchanged as Unchanged
    from raftnode.client.keys.transactions import Value as Value
    from raftnode.client.locks.async_locks import AsyncKept as AsyncKept
    from raftnode.client.locks.async_locks import AsyncLease as AsyncLease
    from raftnode.client.locks.async_locks import AsyncLock as AsyncLock
    from raftnode.client.locks.ephemeral import Kept as Kept
    from raftnode.client.locks.ephemeral import KeptKey as KeptKey
    from raftnode.client.locks.granting import HeldLease as HeldLease
    from raftnode.client.locks.granting import Lease as Lease
    from raftnode.client.locks.lock import HeldLock as HeldLock
    from raftnode.client.locks.lock import Lock as Lock
    from raftnode.client.operations import Members as Members
    from raftnode.client.operations import Statuses as Statuses
    from raftnode.client.operations import Written as Written
    from raftnode.client.watches.async_iterators import AsyncListing as AsyncListing
    from raftnode.client.watches.async_iterators import AsyncMirror as AsyncMirror
    from raftnode.client.watches.async_iterators import AsyncWatcher as AsyncWatcher
    from raftnode.client.watches.iterators import Listing as Listing
    from raftnode.client.watches.iterators import Watcher as Watcher
    from raftnode.client.watches.mirror import Mirror as Mirror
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
    from raftnode.wire.kv import Transacted as Transacted
    from raftnode.wire.tls import CredentialsError as CredentialsError

# Each name is loaded at its first use (PEP 562), so that the blocking client does not load asyncio.
_MODULES = {
    "raftnode.client.locks.async_locks": ("AsyncKept", "AsyncLease", "AsyncLock"),
    "raftnode.client.locks.granting": ("HeldLease", "Lease"),
    "raftnode.client.locks.lock": ("HeldLock", "Lock"),
    "raftnode.client.locks.ephemeral": ("Kept", "KeptKey"),
    "raftnode.client.keys.transactions": (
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
    "raftnode.client.arguments": ("Duration", "Reading", "Text"),
    "raftnode.client.async_client": ("AsyncClient",),
    "raftnode.client.client": ("Client",),
    "raftnode.client.errors": (
        "ClientClosed",
        "ClientError",
        "Compacted",
        "Conflict",
        "ConnectionDenied",
        "ConnectionFailed",
        "LeaseLost",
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
    "raftnode.client.keys.history": ("History",),
    "raftnode.client.watches.mirror": ("Mirror",),
    "raftnode.client.operations": ("Members", "Statuses", "Written"),
    "raftnode.client.keys.reading": ("Gap",),
    "raftnode.client.watches.async_iterators": ("AsyncListing", "AsyncMirror", "AsyncWatcher"),
    "raftnode.client.watches.iterators": ("Listing", "Watcher"),
    "raftnode.wire.client": ("ErrorCode", "MemberStatus", "NodeStatus", "Request"),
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

# Type checkers would accept any name if they saw `__getattr__`.
if not TYPE_CHECKING:
    __getattr__, __dir__, __all__ = lazy_names(globals(), _MODULES)
