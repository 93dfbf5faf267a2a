"""Fetches the members' shared revocations. Each request confirms what the gateway enforces, so it needs no disk."""

import asyncio
from collections.abc import Callable, Collection
from typing import Final, Protocol

from raftnode.client import AsyncClient, ClientError, NotAllowed
from raftnode.client.deadline import Deadline
from raftnode.gateway.store import TIMEOUT_S
from raftnode.gateway.tls import GatewayTls
from raftnode.wire.client import FollowRevocations
from raftnode.wire.tls import CredentialsError

POLL_S: Final = 0.25
RETRY_S: Final = 1.0


class FollowerListener(Protocol):
    """The `Service`, as a `RevocationFollower` sees it."""

    def new_client(self) -> AsyncClient: ...
    def members(self) -> tuple[str, Collection[str]]: ...
    def on_fetched(self, client: AsyncClient) -> None: ...
    def on_refused(self, address: str, error: NotAllowed) -> None: ...


class RevocationFollower:
    """Asks every member, because some may be cut off, and because each must see this gateway's certificate."""

    def __init__(self, tls: GatewayTls, log: Callable[..., None]) -> None:
        self.tls, self._log = tls, log
        self._digests: dict[str, str] = {}
        """By address, the digest of the last list that came from there."""

    async def fetch(self, client: AsyncClient, address: str) -> None:
        """Put the revocations of one node in force. Raises ClientError or CredentialsError."""
        request = FollowRevocations(0, self._digests.get(address, ""))
        found = await client._store.dispatcher.call_node(address, request, Deadline(TIMEOUT_S))
        self.tls.revoke(found.shared)
        self._digests[address] = found.digest

    async def run(self, listener: FollowerListener) -> None:
        """Follow the lists until cancelled."""
        while True:
            # A client accepts only one cluster, and only a new connection shows a new certificate.
            (_, addresses), _ = before = listener.members(), self.tls.certificates
            try:
                client = listener.new_client()
            except CredentialsError as error:
                self._log("debug", "gateway.revocations_not_fetched", reason=str(error))
                await asyncio.sleep(RETRY_S)
                continue
            async with client, asyncio.TaskGroup() as group:
                tasks = [group.create_task(self._follow(client, address, listener)) for address in addresses]
                while (listener.members(), self.tls.certificates) == before:
                    await asyncio.sleep(POLL_S)
                for task in tasks:
                    task.cancel()

    async def _follow(self, client: AsyncClient, address: str, listener: FollowerListener) -> None:
        while True:
            try:
                await self.fetch(client, address)
                listener.on_fetched(client)
            except (ClientError, CredentialsError) as error:
                if isinstance(error, NotAllowed):
                    listener.on_refused(address, error)
                self._log("debug", "gateway.revocations_not_fetched", node=address, reason=str(error))
                await asyncio.sleep(RETRY_S)
            await asyncio.sleep(POLL_S)
