"""A revocation is a string: "serial:HEX" for one certificate or token, or "name:NAME" for a client.

The members share one list of them, which only grows: see `raftnode.replica.revocations`.
"""

import re
from collections.abc import Collection, Iterable
from typing import Annotated, Final
lazy import hashlib

import msgspec

from raftnode.core.types import Number

REVOCATIONS_MAX: Final = 10_000
"""A node refuses a request that would make its list longer."""

SERIAL_DIGITS_MAX: Final = 64
"""A certificate's serial number has at most 40 digits (RFC 5280), and a token's 32."""

NAMED_MAX: Final = 3
"""How many revocations a message names."""

_SERIAL: Final = rf"(?:[0-9A-F]{{2}}){{1,{SERIAL_DIGITS_MAX // 2}}}"

Serial = Annotated[str, msgspec.Meta(pattern=rf"\A{_SERIAL}\Z")]
Revocation = Annotated[str, msgspec.Meta(pattern=rf"\A(?:serial:{_SERIAL}|name:[a-z0-9][a-z0-9._-]{{0,62}})\Z")]


class ShownCertificates(msgspec.Struct, frozen=True, array_like=True):
    """The serial numbers that a present or former member and its gateway have shown to a node.

    With them, a removal can revoke the certificates without the CA. The last one of each list is the present one.
    """

    id: Number
    name: str
    node: tuple[Serial, ...] = ()
    gateway: tuple[Serial, ...] = ()


class ConnectedGateway(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A gateway that has a connection to a node."""

    name: str
    """The name in its certificate, such as n1-gateway."""
    version: str
    is_current: bool
    """Whether it has confirmed that it enforces the node's whole list."""


class RevocationStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a node or a gateway refuses and accepts, as digests to compare with others."""

    shared: str
    """Of the shared list."""
    enforced: str
    """Of the shared list together with the revocations in access.toml."""
    tokens: str
    """Of the tokens in access.toml."""
    shared_count: int = 0
    unshared_count: int = 0
    """How many revocations only its access.toml has."""
    unsaved: str = ""
    """Why the shared list is not on its disk; empty: it is."""


def is_serial(text: str) -> bool:
    """Return whether a revocation can have this serial number."""
    return re.fullmatch(_SERIAL, text) is not None


def by_serial(serial: str) -> str:
    """Return the revocation of one certificate or token."""
    return f"serial:{serial}"


def by_name(name: str) -> str:
    """Return the revocation of all certificates and tokens of a client."""
    return f"name:{name.lower()}"


def key_and_value(revocation: str) -> tuple[str, str]:
    """Return "serial" or "name", and the serial number or the name."""
    key, _, value = revocation.partition(":")
    return key, value


def subject_of(revocation: str) -> str:
    """Return the serial number or the name, as `raftctl tls revoke` takes it."""
    return key_and_value(revocation)[1]


def summary_of(revocations: Collection[str]) -> str:
    """Return the first few serial numbers or names, and the number of the others."""
    first = sorted(revocations)[:NAMED_MAX]
    rest = len(revocations) - len(first)
    return ", ".join(map(subject_of, first)) + (f" and {rest} more" if rest else "")


def digest_of(lines: Iterable[str]) -> str:
    """Return a digest that does not depend on the order."""
    return hashlib.sha256("\n".join(sorted(lines)).encode()).hexdigest()[:32]
