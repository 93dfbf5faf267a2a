"""The range of numbers in messages. Clients need none of the other types, and must start fast."""

from typing import Annotated, Final, TypeAlias

import msgspec

INDEX_MAX: Final = 2**63 - 1

Number: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=INDEX_MAX)]
"""A term, an index or a count. Its range is checked when a message is decoded, not when one is made."""
