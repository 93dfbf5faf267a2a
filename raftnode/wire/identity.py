"""A caller's identity and rights. A certificate has both in one of these URIs:

    raft://CLUSTER/node/NAME
    raft://CLUSTER/client/NAME?role=ROLE&role=ROLE&prefix=PREFIX

A client that may read more than it may write has a second URI:

    raft-read://CLUSTER/client/NAME?prefix=PREFIX&prefix=PREFIX

In PREFIX every byte but letters, digits and `-._~/:` is written as %XX. Nothing else in a certificate grants a right,
and nothing is replicated: there is no list of users to bootstrap, to lose, or to need a quorum for.
"""

import functools
import operator
import re
from typing import Final

import msgspec

from raftnode.wire.address import parse_node_name
from raftnode.wire.client import Right as Right
from raftnode.wire.revocations import by_name, by_serial

BACKDATED_S: Final = 3600
"""How far a new certificate is backdated, for machines whose clocks are behind."""

ROLES: Final = {
    "monitor": Right.CONNECT | Right.STATUS,
    "reader": Right.CONNECT | Right.READ,
    "writer": Right.CONNECT | Right.READ | Right.WRITE,
    "operator": Right.CONNECT | Right.STATUS | Right.OPERATE,
    "backup": Right.CONNECT | Right.STATUS | Right.DUMP,
    "admin": ~Right(0),
}


PREFIXES_MAX: Final = 100
PREFIX_BYTES_MAX: Final = 1024

ALL_KEYS: Final = (b"",)
"""The prefixes of all keys."""


class Identity(msgspec.Struct, frozen=True, array_like=True, dict=True, cache_hash=True):
    """A node or a client of a cluster."""

    cluster: str
    """The cluster's name."""
    kind: str
    """NODE or CLIENT."""
    name: str
    roles: tuple[str, ...] = ()
    prefixes: tuple[bytes, ...] = ()
    """The keys to which its roles apply. Without prefixes, they apply to all keys."""
    read_prefixes: tuple[bytes, ...] = ()
    """Further keys that it may only read. This may be ALL_KEYS."""

    def __str__(self) -> str:
        return f"node {self.name}" if self.kind == NODE else self.name

    @property
    def rights(self) -> Right:
        """Its rights. A node has all rights."""
        if self.kind == NODE:
            return ~Right(0)
        return functools.reduce(operator.or_, (ROLES[role] for role in self.roles), Right.CONNECT)

    @functools.cached_property
    def readable(self) -> tuple[bytes, ...]:
        """The prefixes of the keys that it may read."""
        return (self.prefixes or ALL_KEYS) + self.read_prefixes if Right.READ in self.rights else ()

    @functools.cached_property
    def writable(self) -> tuple[bytes, ...]:
        """The prefixes of the keys that it may change. It may also read them."""
        return (self.prefixes or ALL_KEYS) if Right.WRITE in self.rights else ()

    def may_use(self, prefix: bytes, *, writes: bool) -> bool:
        """Return whether it may read, or also write, every key that begins with `prefix`.

        This decides for nodes and gateways alike.
        """
        return prefix.startswith(self.writable if writes else self.readable)

    @property
    def uri(self) -> str:
        """Its first URI, which names it."""
        grants = [f"role={role}" for role in self.roles]
        grants += [f"prefix={format_prefix(prefix)}" for prefix in self.prefixes]
        return self._uri(SCHEME, grants)

    @property
    def read_uri(self) -> str:
        """Its second URI; empty if it has no `read_prefixes`."""
        grants = [f"prefix={format_prefix(prefix)}" for prefix in self.read_prefixes if prefix]
        return self._uri(READ_SCHEME, grants) if self.read_prefixes else ""

    def _uri(self, scheme: str, grants: list[str]) -> str:
        return f"{scheme}{self.cluster}/{self.kind}/{self.name}" + ("?" if grants else "") + "&".join(grants)


class Caller(msgspec.Struct, frozen=True):
    """The identity at the other end of a connection, and how it was proved."""

    identity: Identity
    by: str = "certificate"
    """Or "token"."""
    serial: str = ""
    """The serial number of the certificate or token, in hexadecimal digits."""
    until: float | None = None
    """When the certificate or token ends, in seconds since 1970; None: never."""
    trust: int = 0
    """Which set of authorities vouched for the certificate. A node numbers the sets that it has had."""
    sha256: str = ""
    """The token's SHA-256, in hexadecimal digits."""
    refusal: str = ""
    """Why nothing is allowed any more: it was revoked while connected."""
    gateway_of: str = ""
    """For a gateway's certificate, the name of its node."""


NODE: Final = "node"
CLIENT: Final = "client"
SCHEME: Final = "raft://"
READ_SCHEME: Final = "raft-read://"

_URI: Final = r"raft://([^/?#]*)/([^/?#]*)/([^/?#]*)(?:\?([^#]*))?"
_PLAIN: Final = r"[A-Za-z0-9._~/:-]"
_PREFIX: Final = rf"(?:{_PLAIN}|%[0-9A-Fa-f]{{2}})+"


def revocations_of(caller: Caller) -> tuple[str, ...]:
    """Return the revocations that end a caller's access. A name revokes no node."""
    serial = by_serial(caller.serial)
    return (serial,) if caller.identity.kind == NODE else (serial, by_name(caller.identity.name))


def parse_identity(uri: str, read_uri: str = "") -> Identity:
    """Return the identity in a certificate's URIs. Raises ValueError, whose text says what is wrong with them."""
    identity = _parse_uri(uri)
    if not read_uri:
        return identity
    try:
        reader = _parse_uri(read_uri.replace(READ_SCHEME, SCHEME, 1))
        if reader != Identity(identity.cluster, CLIENT, identity.name, prefixes=reader.prefixes):
            raise ValueError("must name the same client, and no role")
        return with_read_prefixes(identity, reader.prefixes)
    except ValueError as error:
        raise ValueError(f"comes with the URI {read_uri[:200]!r}, which {error}") from None


def with_read_prefixes(identity: Identity, prefixes: tuple[bytes, ...]) -> Identity:
    """Add the prefixes of a second URI, or of a token's second section. None means all keys. Raises ValueError."""
    if identity.kind != CLIENT or Right.READ not in identity.rights:
        raise ValueError("is valid only for a client with the role writer or reader")
    check_prefixes(identity.prefixes + prefixes)
    return msgspec.structs.replace(identity, read_prefixes=prefixes or ALL_KEYS)


def _parse_uri(uri: str) -> Identity:
    match = re.fullmatch(_URI, uri)
    if match is None:
        raise ValueError("is not raft://CLUSTER/node/NAME or raft://CLUSTER/client/NAME?role=ROLE")
    cluster, kind, name, query = match.groups()
    parse_node_name(cluster)
    parse_node_name(name)
    if kind not in (NODE, CLIENT):
        raise ValueError(f"names a {kind[:40]!r}, not a node or a client")
    grants = [] if query is None else query.split("&")
    if kind == NODE and query is not None:
        raise ValueError("grants something to a node, which may do everything")
    roles: list[str] = []
    prefixes: list[bytes] = []
    for grant in grants:
        key, _, value = grant.partition("=")
        if key == "role":
            check_role(value)
            roles.append(value)
        elif key == "prefix":
            prefixes.append(parse_prefix(value))
        else:
            raise ValueError(f"has the unknown parameter {key[:40]!r}")
    identity = Identity(cluster, kind, name, tuple(roles), tuple(prefixes))
    check_prefixes(identity.prefixes)
    return identity


def check_role(role: str) -> None:
    """Raise ValueError for a role that does not exist."""
    if role not in ROLES:
        raise ValueError(f"has the unknown role {role[:40]!r}; the roles are {', '.join(ROLES)}")


def parse_prefix(text: str) -> bytes:
    """Return the prefix that is written in this way. Raises ValueError."""
    if not re.fullmatch(_PREFIX, text):
        raise ValueError(f"has the prefix {text[:40]!r}, which is empty or not written with %XX")
    return re.sub(rb"%(..)", lambda m: bytes.fromhex(m[1].decode()), text.encode())


def check_prefixes(prefixes: tuple[bytes, ...]) -> None:
    """Raise ValueError for prefixes that an identity cannot have."""
    if len(prefixes) > PREFIXES_MAX:
        raise ValueError(f"has {len(prefixes)} prefixes; at most {PREFIXES_MAX} are allowed")
    if any(not 0 < len(prefix) <= PREFIX_BYTES_MAX for prefix in prefixes):
        raise ValueError(f"has a prefix that is not 1 to {PREFIX_BYTES_MAX} bytes long")


def parse_serial(text: str) -> str:
    """Return a certificate's serial number as `openssl x509 -serial` prints it. Raises ValueError.

    `text` may have colons and lowercase letters, as other programs show it.
    """
    if not re.fullmatch(r"[0-9A-Fa-f]+(:[0-9A-Fa-f]+)*", text):
        raise ValueError("is not a serial number in hexadecimal digits")
    return format_serial(int(text.replace(":", ""), 16))


def format_serial(number: int) -> str:
    """Return a certificate's serial number in hexadecimal digits, two for each byte."""
    digits = f"{number:X}"
    return digits.zfill(len(digits) + len(digits) % 2)


def format_prefix(prefix: bytes) -> str:
    """Return a prefix as `parse_prefix()` reads it."""
    return "".join(chr(b) if re.fullmatch(_PLAIN, chr(b)) else f"%{b:02X}" for b in prefix)
