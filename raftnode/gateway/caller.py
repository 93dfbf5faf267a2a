"""Who makes a request."""

from typing import Final, Self

import msgspec

from raftnode.wire.identity import Identity, Right


class Caller(msgspec.Struct, frozen=True):
    """A client's name, the rights of its roles, and its key prefixes. Without prefixes, it may use all keys."""

    name: str
    rights: Right
    prefixes: tuple[bytes, ...] = ()

    @classmethod
    def of(cls, identity: Identity) -> Self:
        """Return the caller that a certificate or a token proves."""
        return cls(str(identity), identity.rights, identity.prefixes)


ANONYMOUS: Final = Caller("", ~Right(0))
"""A client of a gateway without TLS. As on a node, it has no name and may do everything."""
