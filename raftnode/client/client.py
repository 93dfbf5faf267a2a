"""The blocking client.

It shares its operations with `AsyncClient`, so they are coroutines. Here they never suspend: the network blocks, and
`run()` drives them without an event loop.

This module loads everything that a call needs. If the first call did so, a process that is forked while another thread
loads a module would wait for that module forever.
"""

import os
from collections.abc import Callable, Iterable
from functools import partial
from typing import Self

from raftnode.client.arguments import Duration, Reading, Text, check_text, parse_endpoints
from raftnode.client.connections.guard import ClusterGuard, load_client_credentials
from raftnode.client.deadline import TIMEOUT_S
from raftnode.client.dispatch.blocking import BlockingNetwork, ThreadEvent, run
from raftnode.client.environment import read_arguments
from raftnode.client.errors import LeaseLost, LockLost
from raftnode.client.keys.history import History
from raftnode.client.keys.reading import SILENCE_S
from raftnode.client.keys.transactions import Condition, Operation
from raftnode.client.locks.ephemeral import Kept
from raftnode.client.locks.granting import HeldLease, Lease
from raftnode.client.locks.lease import TTL_S
from raftnode.client.locks.lock import HeldLock, Lock
from raftnode.client.operations import Members, Operations, Statuses
from raftnode.client.store import Store
from raftnode.client.watches.factory import WatchFactory
from raftnode.client.watches.iterators import Listing, Watcher
from raftnode.client.watches.mirror import Mirror
from raftnode.wire.client import Request
from raftnode.wire.kv import Change, KeyValue, PutResult, Transacted


class Client:
    """A client of a cluster. Threads can share it, and forked processes continue with their own connections.

        with Client("10.0.0.1:7001,10.0.0.2:7001") as client:
            client.put("greeting", "hello")

    `endpoints` are some of the cluster's addresses, as "host:port,..." or a list. `cluster_id` names the cluster: nodes
    of other clusters are ignored, with a warning. Without it, the first node that answers decides; if the endpoints
    belong to several clusters, a majority of one cluster's voters must answer. An operation times out after `timeout`
    seconds. Within that time, it finds and follows the leader. A write is applied once, even if it is sent several
    times.

    The constructor reads no environment variable: see `from_environment()`.

    A client stays with its first cluster. After a restore, its calls raise WrongCluster: create a new client.

    `credentials` is a directory with ca.crt, client.crt and client.key. With it, the client uses TLS, and connects only
    to nodes of the cluster in its certificate. New connections use renewed certificates. A directory without a
    certificate needs ca.crt and a token: either `token`, or else its file `token`, which is read once. Raises
    CredentialsError if the files cannot be used.

    `program` names this program in `raftctl clients`, which shows up to 64 characters. If it is None or empty, the name
    is that of the main script or package, or else "python".

    Every operation raises NotDone (nothing happened: safe to repeat), OutcomeUnknown (it may have happened), Refused,
    or ClientClosed after `close()`. Keys and values are bytes, or str as UTF-8. A call's `timeout` overrides the
    client's. A call fails at once if no endpoint listens and no node has ever answered. The logger `raftnode.client`
    reports lost connections, new leaders and repeated requests.

    Every duration is a number of seconds or a timedelta.

    With thousands of threads, Python and the kernel can delay a call by seconds beyond its timeout. Use AsyncClient for
    that many calls at once.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str],
        *,
        cluster_id: str | None = None,
        credentials: str | os.PathLike[str] | None = None,
        token: str = "",
        timeout: Duration = TIMEOUT_S,
        program: str | None = None,
    ) -> None:
        addresses = parse_endpoints(endpoints)
        trust = load_client_credentials(credentials, check_text("token", token))
        program = "" if program is None else check_text("program", program)
        guard = ClusterGuard(check_text("cluster_id", cluster_id or ""), trust=trust, program=program)
        self._network = BlockingNetwork(guard)
        self._store = Store(addresses, self._network, timeout, blocks=True)
        self._watches = WatchFactory(self._store, ThreadEvent)
        self._again = partial(Client, credentials=credentials, token=token, timeout=timeout, program=program)
        self._operations = Operations(self._store)

    @classmethod
    def from_environment(
        cls,
        *,
        cluster_id: str | None = None,
        credentials: str | os.PathLike[str] | None = None,
        token: str = "",
        timeout: Duration = TIMEOUT_S,
        program: str | None = None,
    ) -> Self:
        """Return a client of the cluster that raftctl's variables name.

        It reads RAFTCTL_ENDPOINTS, RAFTCTL_CREDENTIALS, RAFTCTL_TOKEN_FILE and the cluster id, as raftctl does. In a
        program that `raftctl lock`, `elect` or `kv watch` runs, it finds that command's cluster. The arguments are
        those of the constructor, and beat the variables.

        It reads no contexts, and has no default address. Raises ValueError if the variables name no endpoints, and
        CredentialsError.
        """
        found = read_arguments(cluster_id, credentials, token)
        return cls(**found._asdict(), timeout=timeout, program=program)

    def __reduce__(self) -> tuple[Callable[[], Client], tuple[()]]:
        """Pickle the client's arguments, so that another process makes a client with its own connections."""
        return partial(self._again, self._store.dispatcher.endpoints, cluster_id=self._network.guard.cluster_id), ()

    def __enter__(self) -> Client:
        """Open the client again if it was closed."""
        self._network.open()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close every connection. Calls in other threads are aborted, and later calls raise ClientClosed.

        A lock is no longer renewed, but its holder can still release it. A `with` opens the client again.

        The nodes then forget the values that writes have returned, so that later backups lack them.
        """
        try:
            run(self._store.dispatcher.end_session())
        finally:
            self._network.close()

    @property
    def counters(self) -> dict[str, int]:
        """This client's counters, for a metrics library. They only increase.

        They are calls, not_done, unknown and refused (how calls ended), retries, connections and leader_changes.
        """
        return self._network.guard.stats.counters()

    def put(
        self,
        key: Text,
        value: Text,
        *,
        expected_revision: int | None = None,
        ttl: Duration | None = None,
        lease: HeldLease | int | None = None,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> PutResult:
        """Set a key to a value.

        With `expected_revision`, only if the key is at that revision (0: it does not exist). Raises Conflict.

        With `ttl`, the key expires that many seconds after its last write, or a little later; 0 means never. Without
        it, a write keeps the key's TTL. With `locked`, write only while this client holds that lock. Raises LockLost.

        With `lease`, the key is deleted when that lease ends. Raises LeaseLost. As in etcd, any later write without the
        lease detaches the key, which then stays.
        """
        return run(
            self._operations.put(
                key, value, expected_revision=expected_revision, ttl=ttl, lease=lease, locked=locked, timeout=timeout
            )
        )

    def get(
        self, key: Text, *, consistency: Reading = "linearizable", timeout: Duration | None = None
    ) -> KeyValue | None:
        """Return a key's value and revisions; None if it does not exist.

        A "linearizable" read is never stale. A "local" read returns what one node has now, which may be old.
        """
        return run(self._operations.get(key, consistency=consistency, timeout=timeout))

    def ttl(self, key: Text, *, timeout: Duration | None = None) -> float | None:
        """Return the seconds until a key expires; math.inf if it has no TTL, None if it does not exist.

        The key may live longer: a write or a renewal restarts its TTL, and a new leader may extend it.
        0 means that it is about to expire.
        """
        return run(self._operations.ttl(key, timeout=timeout))

    def delete(
        self,
        key: Text,
        *,
        expected_revision: int | None = None,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Remove a key, and return whether it existed.

        With `expected_revision`, only if the key is at that revision. Raises Conflict. `locked` is as in `put()`.
        """
        return run(self._operations.delete(key, expected_revision=expected_revision, locked=locked, timeout=timeout))

    def delete_prefix(self, prefix: Text, *, timeout: Duration | None = None) -> int:
        """Remove all keys that begin with `prefix`, and return their number. The prefix must not be empty.

        Keys are removed in byte order, in batches of 1,000 with one revision each; `timeout` applies to each batch. If
        the call fails after the first batch, it raises OutcomeUnknown: call it again to remove the rest.
        """
        return run(self._operations.delete_prefix(prefix, timeout=timeout))

    def history(self, key: Text, *, timeout: Duration | None = None) -> History:
        """Return the recent changes of a key, oldest first. The result says if the nodes no longer have older ones.

        It takes several requests; `timeout` applies to each.
        """
        return run(self._operations.history(key, timeout=timeout))

    def list(
        self,
        prefix: Text = b"",
        *,
        start: Text = b"",
        limit: int | None = None,
        keys_only: bool = False,
        revision: int | None = None,
        timeout: Duration | None = None,
    ) -> Listing:
        """Iterate over the keys that begin with `prefix`, in byte order: at most `limit`, starting at the key `start`.

        The keys are a snapshot at the iterator's `revision`, from which a watch can continue. A step raises Compacted
        if that revision is no longer available. `timeout` applies to each page of 1,000 keys. With `keys_only`, the
        values are empty.

        The iterator reads ahead. Still, Compacted can follow a slow step in a list of more than 32 MiB, or a slow first
        step in a list of more than three pages. To avoid that, read all keys first: `list(client.list("jobs/"))`.

        With `revision`, it shows the keys as they were then. The first step raises Compacted if the history no longer
        has that revision, and Refused if it is in the future.
        """
        return Listing(
            self._store.pages(prefix, start=start, limit=limit, keys_only=keys_only, revision=revision, timeout=timeout)
        )

    def cas(
        self,
        key: Text,
        expected: Text | None,
        value: Text,
        *,
        lease: HeldLease | int | None = None,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Set a key to `value` if its value is `expected` (None: no such key). Return whether it was set.

        `locked` and `lease` are as in `put()`.
        """
        return run(self._operations.cas(key, expected, value, lease=lease, locked=locked, timeout=timeout))

    def incr(
        self,
        key: Text,
        by: int = 1,
        *,
        lease: HeldLease | int | None = None,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Add to the decimal number at a key (a missing key counts as 0) and return the sum.

        Raises Refused if the value is not a number, or the sum is outside the range of a signed 64-bit integer.

        `locked` and `lease` are as in `put()`. With a lease, the client reads the number first, and tries again if
        another write comes between. It raises NotDone if that lasts until the timeout.
        """
        return run(self._operations.incr(key, by, lease=lease, locked=locked, timeout=timeout))

    def watch(
        self,
        prefix: Text = b"",
        *,
        after: int | None = None,
        timeout: Duration | None = None,
        silence: Duration = SILENCE_S,
    ) -> Watcher:
        """Iterate over the changes of keys that begin with `prefix`, as they happen, oldest first.

        The watch begins after revision `after`, or by default with its `with` block or iteration. It ends after
        `timeout` seconds, or by default never. A Gap replaces changes that the nodes no longer have. Raises Refused if
        the leader has not reached `after`, because that revision is of another cluster.

        If a node is silent for `silence` seconds or falls behind, the watch continues at another node. Raises NotDone
        if no node answers within the client's timeout, or only nodes that are behind; the next step tries again. While
        the nodes know no leader, the watch waits, logs a warning and sets its `failure`.
        """
        return Watcher(self._watches.queue(prefix, after=after, timeout=timeout, silence=silence))

    def mirror(
        self,
        prefix: Text = b"",
        *,
        timeout: Duration | None = None,
        silence: Duration = SILENCE_S,
        on_change: Callable[[Change], object] | None = None,
    ) -> Mirror:
        """Return a local copy of the keys that begin with `prefix`: a mapping that follows all changes.

            with client.mirror("flags/") as flags:
                print(flags["flags/new-checkout"], flags.revision)

        The mirror first reads all keys; `timeout` applies to each page of 1,000. `silence` is the same as in `watch()`.

        `on_change` gets each later `Change`, in order, when the mirror has it. After a gap, it gets one for each key
        that differs. Its exceptions are logged.

        `on_change` runs in the mirror's thread, and the mirror waits for it. With `on_change`, the keys are read at
        once, and the mirror runs until it or the client is closed.
        """
        return Mirror(partial(self._watches.cache, prefix, timeout=timeout, silence=silence, on_change=on_change))

    def txn(
        self,
        when: Iterable[Condition] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
        *,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> Transacted:
        """Run `then` if every condition in `when` is true, else `otherwise`, atomically and at one revision.

            done = client.txn(when=[Value("a", "1"), Absent("b")], then=[Put("b", "2"), Delete("a")])

        The conditions are Value, Absent and Unchanged, the operations Put, Delete, Increment and Get. Each key may be
        written once. The result says whether the conditions `held`. If an operation fails, nothing changes and the call
        raises Refused.

        `locked` is as in `put()`. With it, `otherwise` may only read. If a Put has a lease, the transaction cannot have
        a Get, an Increment or a `ttl`.
        """
        return run(self._operations.txn(when, then, otherwise, locked=locked, timeout=timeout))

    def lock(
        self,
        key: Text,
        *,
        value: Text | None = None,
        ttl: Duration = TTL_S,
        wait: Duration | None = None,
        slots: int = 1,
        on_lost: Callable[[LockLost], object] | None = None,
    ) -> Lock:
        """Return a lock for a `with` block or `acquire()`. Only one client holds it at a time.

        Raises LockTaken after `wait` seconds; None waits forever. `value` is what others can read at the key, by
        default this host's name. If this process dies, the lock expires after `ttl` seconds. With `slots`, it is a
        semaphore for that many clients, which use the keys KEY/1, KEY/2 and so on.

        The first request may take up to the client's timeout, and raises as any write does. Later, an outage counts as
        waiting. The lock is not reentrant, and waiting clients acquire it in arrival order.

        `on_lost` is called once with a LockLost if the lock is lost or the client is closed. If no node renews the
        lock, the call comes up to 5 seconds before another client can acquire it. From then on, the lock counts as
        lost. An exception of `on_lost` is logged.

        `on_lost` runs in a new thread.
        """
        return Lock(self._store, key, value, ttl=ttl, wait=wait, slots=slots, on_lost=on_lost)

    def lease(self, ttl: Duration = TTL_S, *, on_lost: Callable[[LeaseLost], object] | None = None) -> Lease:
        """Return a lease for a `with` block or `grant()`. One renewal keeps all keys that are put with it.

        The end of the block deletes these keys. If this process dies, they expire after `ttl` seconds, at most 600. The
        first lease raises the cluster's feature level.

        `on_lost` is called once with a LeaseLost if the lease is lost or the client is closed. By default, a warning is
        logged.

        `on_lost` runs in a new thread.
        """
        return Lease(self._store, ttl, on_lost)

    def keep(self, key: Text, value: Text, *, ttl: Duration = TTL_S) -> Kept:
        """Return a `with` block in which a key exists, to register a service.

        An existing key is replaced. If this process dies, the key expires after `ttl` seconds.
        """
        return Kept(self._store, key, value, ttl=ttl)

    def members(self, *, timeout: Duration | None = None) -> Members:
        """Return the members as the leader sees them, in the order of their ids."""
        return run(self._operations.members(timeout=timeout))

    def status(self, *, timeout: Duration | None = None) -> Statuses:
        """Return the status of every node that answers, in the order of their ids. Raises NoNodeAnswers.

        In the leader's status, `MemberStatus.state` says whether each member can acknowledge an entry now. It is None
        if `timeout` is too short to wait for a silent member.
        """
        return run(self._operations.status(timeout=timeout))

    def call[T](self, request: Request[T], *, timeout: Duration | None = None) -> T:
        """Send any request of `raftnode.wire.client` to a node that can answer it. The request's id may be 0."""
        return run(self._operations.call(request, timeout=timeout))
