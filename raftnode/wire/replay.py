"""The queries from which a gateway builds an exact copy of the store and of its history."""

from typing import Annotated

import msgspec


class Record(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A KeyValue with its lease (0: none). In the history, version 0 marks a deletion at `mod_revision`."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int = 0


class Scan(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """Read the present records from the key `start` on, as many as fit into an answer."""

    start: bytes = b""


class Scanned(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=14):
    """Records in the order of their keys. `revision` is the store's latest."""

    records: list[Record]
    more: bool
    revision: int


class Replay(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6):
    """Read the changes after a revision, without the first `skip` of them. It can be watched."""

    after_revision: int
    skip: Annotated[int, msgspec.Meta(ge=0, le=2**31)] = 0
    former: bool = False
    """Read the records that the changes replaced, instead of the new ones."""


class Replayed(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=15):
    """The records of some changes, oldest first. The creation of a key has no former record.

    Continue with `through` and `skip`. A `skip` above 0 means that the answer ends within a revision. If `lost_before`
    is not 0, the changes up to that revision are lost, and the answer begins after it.

    The last fields describe the store: its latest revision, its number of leases, and the bound of its history.
    """

    records: list[Record]
    through: int
    skip: int
    lost_before: int
    revision: int
    lease_count: int
    history_bytes: int
