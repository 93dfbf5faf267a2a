"""What clients share with the core: the range of numbers, and the errors of decoding.

`types` and `errors` offer these names too. Clients need nothing else of those modules, and must start fast.
"""

from typing import Annotated, Final, TypeAlias

import msgspec

INDEX_MAX: Final = 2**63 - 1

Number: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=INDEX_MAX)]
"""A term, an index or a count. Its range is checked when a message is decoded, not when one is made."""


class RaftError(Exception):
    """The root of every error that raftnode raises on purpose."""


class SerializationError(RaftError):
    """Bytes could not be decoded."""
