"""Keeps a `Store` of the node's cluster current, and replaces it after a restore.

A gateway that the nodes refuse learns of no revocations, and its own stolen key may be among them. Two rules follow:

- After a refusal, it serves nothing until it has fetched the leader's list.
- The store's client shows a new certificate only after a list was fetched with it. Otherwise it could connect again
  without ever seeing the refusal.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from typing import Final

from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import NotAllowedError
from raftnode.client import AsyncClient, ClientError, NodeStatus, NotAllowed
from raftnode.client.connections.tls import TlsConfig
from raftnode.config.gateway_options import DEFAULTS, GatewayOptions
from raftnode.gateway.errors import etcd_error, gateway_refused, no_leader, still_copying
from raftnode.gateway.outage import Outage
from raftnode.gateway.revocations import RevocationFollower
from raftnode.gateway.store import TIMEOUT_S, Store
from raftnode.wire.client import GetStatus
from raftnode.wire.gateway import GATEWAY_SUFFIX, member_key, node_of_gateway
from raftnode.wire.tls import CredentialsError
from raftnode.wire.traffic import GATEWAY_PROGRAM

CHECK_S: Final = 1.0
URL_CHECK_S: Final = 10.0
RETRY_S: Final = 0.2
PAUSE_S: Final = 1.0
"""If a check of the health is this late, the gateway itself has stood still."""
RECOVERY_S: Final = 3.0
"""After its own pause, the gateway has this long to reach a leader before it reports an outage."""


def _trust_of(client: AsyncClient) -> TlsConfig | None:
    return client._store.dispatcher.network.guard.trust


def _check_owner(client: AsyncClient, node: str) -> None:
    """Raise NotAllowedError for the certificate of another node's gateway, which would end with that node."""
    trust = _trust_of(client)
    owner = None if trust is None else trust.credentials.owner
    if owner is not None and node_of_gateway(owner) not in ("", node):
        raise NotAllowedError(
            "the certificate belongs to another node's gateway",
            f"it is that of {owner}, and the gateway of {node} needs {node}{GATEWAY_SUFFIX}",
            advise("check --node, or give --credentials the directory from", "tls gateway", node),
        )


class Service:
    """The cluster of the node at the address `node`.

    `connect` returns a new client, because a client accepts only one cluster and a restore makes another. `url` is
    where clients reach this gateway. `log` takes a level, an event and fields. A gateway without TLS has no
    `revocations`.
    """

    def __init__(
        self,
        connect: Callable[[], AsyncClient],
        node: str,
        url: str,
        log: Callable[..., None],
        options: GatewayOptions = DEFAULTS,
        revocations: RevocationFollower | None = None,
    ) -> None:
        self._revocations = revocations
        self.options = options
        self.store: Store
        self._connect, self._node, self._url, self._log = connect, node, url, log
        self._member_address = node
        """The node's address in the list of members. It differs from `node` behind a forwarded port."""
        self.outage = Outage()
        self._is_healthy = True
        self._checked_at = self._recovers_until = 0.0

    async def open(self, unless: str = "", *, is_start: bool = False) -> bool:
        """Register with the node's cluster, unless it has this id. Return whether `store` is new.

        `run()` copies the keys. Raises ClientError or CredentialsError, and with `is_start` also NotAllowedError.
        """
        async with AsyncExitStack() as cleanup:
            client = await cleanup.enter_async_context(self.new_client())
            status = (await client.call(GetStatus(0), timeout=TIMEOUT_S)).status
            if status.cluster_id == unless:
                return False
            if is_start:
                _check_owner(client, status.node_name)
            self._member_address = status.address or self._node
            store = await Store.open(client, status, self._member(status, status.node_id), self._url, self.options)
            if self._revocations is not None:
                # The gateway's own node may have missed some.
                await self._revocations.fetch(client, client._store.dispatcher.leader or self._node)
                self._revocations.tls.admit_gateways_of(status.members)
            self.store = store
            cleanup.pop_all()
        return True

    def new_client(self) -> AsyncClient:
        """Return a client with the credentials that the gateway has loaded. Raises CredentialsError."""
        client = self._connect()
        guard = client._store.dispatcher.network.guard
        guard.program = GATEWAY_PROGRAM
        # One gateway serves many clients, and each pause would delay them all.
        guard.outage.slows_retries = False
        if self._revocations is not None and guard.trust is not None:
            guard.trust.pin(self._revocations.tls.credentials)
        return client

    def on_fetched(self, client: AsyncClient) -> None:
        """Let the store's client use the credentials with which `client` has fetched the revocations."""
        own, proven = _trust_of(self.store.client), _trust_of(client)
        if own is not None and proven is not None:
            own.pin(proven.credentials)

    def on_refused(self, address: str, error: NotAllowed) -> None:
        """Note a node's refusal, unless another node leads. A follower may be behind, or have other files."""
        if self.store.client._store.dispatcher.leader in ("", address):
            self._note_failure(error)

    def _note_failure(self, error: ClientError | CredentialsError) -> None:
        self.store.failure = str(error)
        if isinstance(error, NotAllowed):
            self.store.refusal = str(error.denial or error.reason)

    async def _end_refusal(self) -> None:
        if self._revocations is not None:
            async with self.new_client() as client:
                await self._revocations.fetch(client, self.store.client._store.dispatcher.leader or self._node)
        self.store.refusal = ""

    async def check_members(self) -> None:
        """Ask the leader whose gateways are admitted. Raises ClientError."""
        if self._revocations is not None:
            self._revocations.tls.admit_gateways_of((await self.store.leader_status()).members)

    def members(self) -> tuple[str, set[str]]:
        """Return the cluster's id, and the addresses at which this gateway reaches the members."""
        status = self.store.status
        others = {member.address for member in status.members} - {self._member_address, ""}
        return status.cluster_id, {self._node, *others}

    async def wait_for_copy(self) -> None:
        """Return when `run()` has copied the keys."""
        while not self.store.copied.is_set():
            # A restore may replace the store during the wait.
            with suppress(TimeoutError):
                await asyncio.wait_for(self.store.copied.wait(), CHECK_S)

    async def run(self) -> None:
        """Work until cancelled, after `open()`. Then close the store. A bug ends it, and with it the process."""
        self._checked_at = time.monotonic()
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._repeat(lambda: self.store.follow(), 0.0))
                tasks.create_task(self._repeat(self._restore_url, URL_CHECK_S))
                tasks.create_task(self._repeat(self._confirm, CHECK_S))
                tasks.create_task(self._repeat(self._check_health, CHECK_S / 4))
                if self._revocations is not None:
                    tasks.create_task(self._revocations.run(self))
        finally:
            await self.store.close()

    @property
    def is_refused(self) -> bool:
        """Whether the gateway serves nothing because the nodes have refused its certificate."""
        return bool(self.store.refusal)

    @contextmanager
    def serving(self, needs_leader: bool = False, needs_copy: bool = False) -> Iterator[Store]:
        """Give the store for one whole call, and translate the errors of its client."""
        if self.outage.has_begun:
            # A client that has seen /health succeed must not wait for the next check.
            self.outage.update(bool(self.store.why_cut_off()))
        try:
            if self.is_refused:
                # It learns of no more revocations, so it must not answer from its mirror either.
                raise gateway_refused()
            if self.store.is_replaced or (needs_leader and self.outage.has_begun):
                raise no_leader()
            if needs_copy and not self.store.copied.is_set():
                raise still_copying()
            yield self.store
        except ClientError as error:
            raise etcd_error(error) from error

    async def _repeat(self, step: Callable[[], Awaitable[None]], pause_s: float) -> None:
        while True:
            await asyncio.sleep(pause_s)
            try:
                await step()
            except (ClientError, CredentialsError) as error:
                self._note_failure(error)
                await asyncio.sleep(RETRY_S)

    async def _restore_url(self) -> None:
        """Restore the URL if a second gateway of this node has replaced it."""
        store = self.store
        key, found = member_key(store.member), store.mirror.urls().get(store.member)
        if found and found != store.url:
            await store.client.cas(key, found, store.url, timeout=TIMEOUT_S)
            self._log("warn", "gateway.url_restored", url=store.url, found=found)

    async def _confirm(self) -> None:
        """Let the leader confirm the mirror. Open the store again if the cluster or the registration has changed."""
        old = self.store
        try:
            await old.sync()
            old.failure = ""
            if old.refusal:
                await self._end_refusal()
            status = (await old.call(GetStatus(0))).status
            old.status = status if status.term >= old.status.term else old.status
            if self._revocations is not None:
                self._revocations.tls.admit_gateways_of(old.status.members)
        except ClientError as error:
            self._note_failure(error)
            if not await self.open(unless="" if old.is_replaced else old.status.cluster_id):
                raise
        else:
            if self._member(status, old.member) != old.member or old.member not in old.mirror.urls():
                await self.open()
        if (new := self.store) is not old:
            if old.is_replaced or new.status.cluster_id != old.status.cluster_id:
                old.watches.cancel_all(new.watches.latest)
            await old.close()
            try:
                await new.sync()
            finally:
                self._log("warn", "gateway.reloaded", cluster_id=new.status.cluster_id, revision=new.watches.latest)

    def _member(self, status: NodeStatus, default: int) -> int:
        return next((each.id for each in status.members if each.address == self._member_address), default)

    async def _check_health(self) -> None:
        """Tell an outage of the cluster from a fault of this gateway, which must not end a stream for good."""
        reason, now = self.store.why_cut_off(), time.monotonic()
        if now - self._checked_at > CHECK_S / 4 + PAUSE_S and not self.outage.has_begun:
            self._recovers_until = now + RECOVERY_S
        self._checked_at = now
        if self.is_refused:
            self.store.watches.fail_all(gateway_refused())
        self.outage.update(bool(reason) and not self.is_refused and now >= self._recovers_until)
        if reason and self._is_healthy:
            self._log("warn", "gateway.unhealthy", reason=reason)
        elif not reason and not self._is_healthy:
            self._log("info", "gateway.healthy")
        self._is_healthy = not reason
