"""Combines and compares the rights of clients, and writes them as the options of `raftctl tls client`."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from raftnode.wire.identity import ALL_KEYS, Identity

KEY_ROLES: Final = ("reader", "writer")
"""The roles that prefixes limit."""


def with_keys(identity: Identity, read: Iterable[bytes] = (), write: Iterable[bytes] = ()) -> Identity:
    """Return a client that may also read and write these prefixes.

    The result has `read_prefixes` only if a role and its prefixes cannot say the same.
    """
    writable = _widest([*identity.writable, *write])
    readable = _widest(prefix for prefix in (*identity.readable, *read) if not prefix.startswith(writable))
    roles = other_roles(identity)
    if writable:
        return replace(identity, roles=(*roles, "writer"), prefixes=_limit(writable), read_prefixes=readable)
    if readable:
        return replace(identity, roles=(*roles, "reader"), prefixes=_limit(readable), read_prefixes=())
    return identity


def other_roles(identity: Identity) -> tuple[str, ...]:
    """Return a client's roles except for the KEY_ROLES."""
    return tuple(role for role in identity.roles if role not in KEY_ROLES)


def includes(identity: Identity, other: Identity) -> bool:
    """Return whether `identity` may do everything that `other` may."""
    # The other roles together have the same flags, but only an admin may revoke.
    if "admin" in other.roles and "admin" not in identity.roles:
        return False
    return (
        other.rights in identity.rights
        and all(identity.may_use(prefix, writes=False) for prefix in other.readable)
        and all(identity.may_use(prefix, writes=True) for prefix in other.writable)
    )


def options_for(identity: Identity) -> list[str]:
    """Return the options that give a certificate or a token the rights of this client."""
    if not identity.prefixes:
        return _repeated("--role", identity.roles)
    plain = with_keys(identity)
    roles, read = other_roles(plain), [prefix for prefix in plain.readable if prefix not in plain.writable]
    if tuple(read) == ALL_KEYS:
        roles, read = (*roles, "reader"), []
    return [
        *_repeated("--role", roles),
        *_repeated("--read", map(_as_argument, read)),
        *_repeated("--write", map(_as_argument, plain.writable)),
    ]


def _widest(prefixes: Iterable[bytes]) -> tuple[bytes, ...]:
    """Sort the prefixes, and drop each prefix that begins with a shorter one."""
    widest: list[bytes] = []
    for prefix in sorted(prefixes):
        if not widest or not prefix.startswith(widest[-1]):
            widest.append(prefix)
    return tuple(widest)


def _limit(prefixes: tuple[bytes, ...]) -> tuple[bytes, ...]:
    return () if prefixes == ALL_KEYS else prefixes


def _as_argument(prefix: bytes) -> str:
    return prefix.decode("utf-8", "surrogateescape")


def _repeated(option: str, values: Iterable[str]) -> list[str]:
    return [word for value in values for word in (option, value)]
