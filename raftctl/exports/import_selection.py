"""Chooses the keys that `raftctl kv import` writes, and gives them their new names."""

from collections.abc import Iterator
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.exports.export_file import ExportReader, Item
from raftctl.exports.import_formats import UNKNOWN_TTL, FormatReader
from raftctl.exports.import_leases import GATEWAY_KEYS, MarkedLeases
from raftctl.output.text import escape_key
from raftnode.cli_common.errors import NotFound, UsageError
from raftnode.machine.kv.growth import key_size
from raftnode.wire import kv
from raftnode.wire.counted import counted

BATCH_KEYS: Final = 1000
BATCH_BYTES: Final = 1024 * 1024
"""How much is compared and written at once. A larger key is a batch by itself."""


class Selection:
    """The writes for a file: one for each chosen key that exists at its end. `old` and `new` are --from and --to."""

    def __init__(
        self, reader: ExportReader | FormatReader, old: bytes | None, new: bytes | None, expiring: str
    ) -> None:
        self.reader = reader
        self._is_filtered = old is not None
        self._new = new
        self._old = old if old is not None else b"" if new is None else reader.prefix
        self._expiring = expiring
        self._last_change: dict[bytes, int] = {}
        """The keys that changed during an export, each with the position of the item that counts."""
        self._position = self._count = 0
        self.skipped = 0
        self.size_bytes = 0
        """The most that the chosen keys add to the size of the store."""
        self.marked: dict[bytes, int] = {}
        """The keys that a gateway of 0.3.0 has marked, under their new names, with the TTLs of their leases."""
        self.shortest: kv.PutExpiring | None = None
        """A write with the shortest time to live; None: no write has one."""

    @property
    def share(self) -> float:
        """How much of the file was given, from 0 to 1."""
        return self._position / self._count

    def check(self, ctx: CommandContext) -> None:
        """Read all of the file. Raises CommandError if it cannot be imported."""
        progress, reader = ctx.progress(), self.reader
        matches, leases = False, MarkedLeases()
        for item in reader.items():
            self._count += 1
            leases.add(item)
            if not self._count % BATCH_KEYS:
                progress(f"checking {reader.name}: {counted(self._count, 'key')}")
            if item.key.startswith(self._old):
                matches = True
                self._check_item(ctx, item)
            elif not self._is_filtered:
                raise UsageError(
                    f"the key in line {reader.number} does not begin with the export's prefix",
                    f"--to replaces '{escape_key(self._old)}', and the key is '{escape_key(item.key)}'",
                    "pass the prefix to replace with --from",
                )
        for key, ttl_ms in leases.ttls_ms().items():
            if key.startswith(self._old):
                self._check_item(ctx, Item(key, b"", ttl_ms))
                self.marked[self._renamed(key)] = ttl_ms
        if self._is_filtered and self._old and not matches:
            raise NotFound(
                f"no key in {reader.name} begins with '{escape_key(self._old)}'",
                f"it has the keys that begin with '{escape_key(reader.prefix)}'"
                if reader.prefix
                else "the entire file was searched",
                "correct --from, or omit it",
            )

    def _check_item(self, ctx: CommandContext, item: Item) -> None:
        key = self._renamed(item.key)
        self.size_bytes += key_size(key, len(item.value or b""), has_ttl=item.ttl_ms != 0)
        if item.revision:
            self._last_change[item.key] = self._count
        if not 0 < len(key) <= kv.KEY_BYTES_MAX:
            raise UsageError(
                f"the key in line {self.reader.number} would have {len(key)} bytes",
                f"a key has from 1 to {kv.KEY_BYTES_MAX} bytes",
                "use a different --to",
            )
        if not item.ttl_ms or self._expiring != "keep" or key.startswith(GATEWAY_KEYS):
            return
        if item.ttl_ms == UNKNOWN_TTL:
            raise UsageError(
                f"the key '{escape_key(item.key)}' has a lease or is a lock",
                f"{self.reader.name} does not say when it expires; with --expiring permanent, such keys never do",
                "skip these keys: " + ctx.command_line(expiring="skip"),
            )
        if self.shortest is None or item.ttl_ms < self.shortest.ttl_ms:
            self.shortest = kv.PutExpiring(key, b"", item.ttl_ms)

    def _renamed(self, key: bytes) -> bytes:
        return key if self._new is None else self._new + key[len(self._old) :]

    def items(self) -> Iterator[Item]:
        """Give the chosen keys under their new names, and with their new TTLs."""
        self.skipped = 0
        for position, (key, value, ttl_ms, _, keeps_ttl) in enumerate(self.reader.items(), start=1):
            self._position = position
            is_last = self._last_change.get(key, position) == position
            if value is None or not is_last or not key.startswith(self._old):
                continue
            name = self._renamed(key)
            ttl_ms = ttl_ms or self.marked.get(name, 0)
            item = Item(name, value, ttl_ms, keeps_ttl=keeps_ttl and not ttl_ms)
            if self._is_skipped(item):
                self.skipped += 1
            elif ttl_ms and self._expiring == "permanent":
                yield Item(name, value)
            else:
                yield item

    def _is_skipped(self, item: Item) -> bool:
        if item.key.startswith(GATEWAY_KEYS):
            return True
        if item.ttl_ms:
            return self._expiring == "skip"
        # Its lease has ended, so a gateway was about to delete it.
        return item.key in self.marked and self._expiring != "permanent"

    def batches(self) -> Iterator[list[Item]]:
        """Give the same as `items()`, some at a time."""
        batch: list[Item] = []
        size = 0
        for item in self.items():
            added = len(item.key) + len(item.value or b"")
            if batch and (len(batch) == BATCH_KEYS or size + added > BATCH_BYTES):
                yield batch
                batch, size = [], 0
            batch.append(item)
            size += added
        if batch:
            yield batch
