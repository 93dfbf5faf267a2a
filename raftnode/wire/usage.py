"""The query that shows which keys fill the quota."""

from typing import Annotated

import msgspec


class MeasureKeys(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8):
    """Add up the sizes of some keys with this prefix, from `start` on.

    A key's group ends with the `depth`th separator after the prefix, or else with the last one.
    """

    prefix: bytes
    start: bytes = b""
    depth: Annotated[int, msgspec.Meta(ge=0, le=2**31)] = 1
    separator: bytes = b"/"


class Measured(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=17):
    """Each group's prefix, number of keys and bytes, and the `start` of the following keys (empty: there are none)."""

    groups: list[tuple[bytes, int, int]]
    following: bytes
