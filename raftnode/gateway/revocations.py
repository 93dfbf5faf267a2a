"""Fetches the members' shared revocations. Each request confirms what the gateway enforces, so it needs no disk."""

import asyncio
from collections.abc import Callable, Collection
from typing import Final

from raftnode.client import AsyncClient, ClientError
from raftnode.client.deadline import Deadline
from raftnode.gateway.store import TIMEOUT_S
from raftnode.gateway.tls import GatewayTls
from raftnode.wire.client import FollowRevocations
from raftnode.wire.tls import CredentialsError

POLL_S: Final = 0.25
RETRY_S: Final = 1.0


class RevocationFollower:
    """Asks every member, because some may be cut off, and because each must see this gateway's certificate."""

    def __init__(self, tls: GatewayTls, log: Callable[..., None]) -> None:
        self._tls, self._log = tls, log
        self._digests: dict[str, str] = {}
        """By address, the digest of the last list that came from there."""

    async def fetch(self, client: AsyncClient, address: str) -> None:
        """Put the revocations of one node in force. Raises ClientError or CredentialsError."""
        request = FollowRevocations(0, self._digests.get(address, ""))
        found = await client._store.dispatcher.call_node(address, request, Deadline(TIMEOUT_S))
        self._tls.revoke(found.shared)
        self._digests[address] = found.digest

    async def run(self, connect: Callable[[], AsyncClient], members: Callable[[], tuple[str, Collection[str]]]) -> None:
        """Follow the lists until cancelled. `members` returns the cluster's id and the addresses to ask."""
        while True:
            # A client accepts only one cluster, and only a new connection shows a new certificate.
            (_, addresses), _ = before = members(), self._tls.serial
            try:
                client = connect()
            except CredentialsError as error:
                self._log("debug", "gateway.revocations_not_fetched", reason=str(error))
                await asyncio.sleep(RETRY_S)
                continue
            async with client, asyncio.TaskGroup() as group:
                tasks = [group.create_task(self._follow(client, address)) for address in addresses]
                while (members(), self._tls.serial) == before:
                    await asyncio.sleep(POLL_S)
                for task in tasks:
                    task.cancel()

    async def _follow(self, client: AsyncClient, address: str) -> None:
        while True:
            try:
                await self.fetch(client, address)
            except (ClientError, CredentialsError) as error:
                self._log("debug", "gateway.revocations_not_fetched", node=address, reason=str(error))
                await asyncio.sleep(RETRY_S)
            await asyncio.sleep(POLL_S)
