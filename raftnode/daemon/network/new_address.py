"""Lets a running node listen at its new address, too, after `raftctl member update`."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftnode.cli_common.errors import CommandError
from raftnode.config.settings import NodeSettings
from raftnode.daemon.log import LogWriter
from raftnode.daemon.loop import Runtime
from raftnode.daemon.network.listener import listen_addresses
from raftnode.daemon.tls.files import TlsFiles
from raftnode.replica.membership.address_book import AddressBook
from raftnode.wire.address import same_address

BIND_RETRY_SECONDS: Final = 2.0
"""How long to wait before the next try: the machine may get the address later, or the port may become free."""

ADVICE: Final = (
    "it keeps trying; if the address is right but belongs to no interface here, set listen under [node] in node.toml, "
    "and start the node again"
)


class NewAddress:
    """Compares the address that the members know with the addresses that this node listens at.

    Used if the settings do not say where to listen. The old address works until the next start.
    """

    def __init__(
        self, runtime: Runtime, address_book: AddressBook, tls_files: TlsFiles, listen: str, log: LogWriter
    ) -> None:
        self._runtime, self._address_book, self._tls_files, self._log = runtime, address_book, tls_files, log
        self._listening = [listen]
        self._failed = ""

    async def follow(self, settings: Callable[[], NodeSettings]) -> None:
        """Follow each change of the node's address, until the task is cancelled."""
        changed = self._runtime.members_changed
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(BIND_RETRY_SECONDS if self._failed else None):
                    await changed.wait()
            changed.clear()
            await self._take(settings())

    async def _take(self, settings: NodeSettings) -> None:
        """Listen at the node's address if it is new. If that is impossible, log it once."""
        failed, self._failed = self._failed, ""
        address_book = self._address_book
        address = address_book.address_of(address_book.identity.node_id)
        if any(same_address(address, known) for known in self._listening):
            address_book.keep_own_address(address)
            return
        try:
            mode = self._tls_files.choose_mode(settings.tls_mode, await listen_addresses(address))
            if mode != self._runtime.security.mode:
                raise OSError(f"there tls.mode would be {mode}, which requires a restart")
            await self._runtime.listen_also(address)
        except (OSError, CommandError) as error:
            self._failed = address
            if address != failed:
                self._log.line("warn", "node.not_listening", address=address, reason=str(error), advice=ADVICE)
        else:
            self._listening.append(address)
            address_book.keep_own_address(address)
