"""Shows the rights of a certificate or token, for people and as JSON."""

from typing import Any

from raftctl.output.text import escape_bytes, escape_key
from raftnode.wire.identity import ALL_KEYS, NODE, Identity
from raftnode.wire.rights import other_roles


def grants(identity: Identity) -> str:
    """Return what an identity may do, such as "monitor, writer within svc/; reader within config/"."""
    if identity.kind == NODE:
        return "everything, as a node"
    if not identity.prefixes:
        return ", ".join(identity.roles)
    # With both roles, it writes every prefix.
    key_role = [role for role in ("writer", "reader") if role in identity.roles][:1]
    text = f"{', '.join((*other_roles(identity), *key_role))} within {_listed(identity.prefixes)}"
    if identity.read_prefixes == ALL_KEYS:
        return f"{text}; reader of all keys"
    return f"{text}; reader within {_listed(identity.read_prefixes)}" if identity.read_prefixes else text


def key_limits(identity: Identity) -> str:
    """Return which keys a client with prefixes may use."""
    own = f"only keys that begin with {_listed(identity.prefixes)}"
    if identity.read_prefixes == ALL_KEYS:
        return f"{own}; may also read all other keys"
    return f"{own}; may also read {_listed(identity.read_prefixes)}" if identity.read_prefixes else own


def rights_record(identity: Identity | None) -> dict[str, Any]:
    """Return an identity's rights as JSON fields, which are None if it is unknown."""
    if identity is None:
        return dict.fromkeys(("roles", "prefixes", "read_prefixes"))
    return {
        "roles": list(identity.roles),
        "prefixes": list(map(escape_bytes, identity.prefixes)),
        "read_prefixes": list(map(escape_bytes, identity.read_prefixes)),
    }


def _listed(prefixes: tuple[bytes, ...]) -> str:
    return ", ".join(map(escape_key, prefixes))
