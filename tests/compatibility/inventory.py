"""The machine of the embedded nodes that are recorded for releases.

Their directories and snapshots know the fields and commands of both classes, so add a version instead of changing one.
"""

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any

import msgspec

from raftnode.embedded import Machine, command


@dataclass(frozen=True)
class Item:
    count: int
    price: Decimal
    photo: bytes = b""


class InventoryV1(Machine):
    machine_name = "Inventory"
    items: dict[str, Item] = {}
    sold: int = 0

    @command
    def stock(self, name: str, item: Item) -> None:
        self.items[name] = item

    @command
    def sell(self, name: str, count: int = 1) -> int:
        item = self.items[name]
        self.items[name] = Item(item.count - count, item.price, item.photo)
        self.sold += count
        return self.sold


class Inventory(InventoryV1):
    machine_previous = InventoryV1
    audits: list[tuple[datetime, str | None]] = []

    @command
    def audit(self, at: datetime, remark: str | None = None) -> None:
        self.audits.append((at, remark))


def state_of(machine: Inventory) -> Any:
    """Return all fields as JSON values."""
    return msgspec.json.decode(msgspec.json.encode(machine))
