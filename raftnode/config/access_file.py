"""access.toml: lists the tokens that replace certificates, and the revoked certificates and tokens.

    [[token]]
    name = "ci"
    sha256 = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
    roles = ["writer"]
    prefixes = ["ci/"]                      # as in a certificate's URI: %XX for other bytes; may be left out
    until = 2027-03-01T00:00:00Z            # may be left out

    [[token]]                               # the same name, sha256 and until: further keys that it may only read
    ...
    roles = ["reader"]
    prefixes = ["config/"]

    [[revoked]]
    serial = "7EAC04F1"                     # one certificate or token; or name = "billing": all of a client's

A revoked name matches regardless of case and surrounding spaces. It may also have the form client/billing, as in the
certificate. Each node reads its own copy, in the `tls` directory of its data directory.
"""

import datetime
import hashlib
import hmac
import re
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any, Final

import msgspec
import tomli_w

from raftnode.config.settings import SettingsError, parse_toml, read_file, unknown
from raftnode.wire.address import parse_node_name
from raftnode.wire.files import open_regular
from raftnode.wire.identity import (
    CLIENT,
    Caller,
    Identity,
    check_prefixes,
    check_role,
    format_prefix,
    parse_prefix,
    parse_serial,
    revocations_of,
    with_read_prefixes,
)
from raftnode.wire.revocations import by_name, by_serial, digest_of, is_serial, key_and_value

ACCESS_FILE: Final = "access.toml"

_HOLDERS: Final = (r"(?:raft://[^/]*)?/?client[/ ]([^/?]*)(?:\?.*)?", r".*\bCN ?= ?([^,/]+).*")
"""Other ways to write a client's name: the URI of its certificate, the end of that URI, and the subject."""

_KEYS: Final = {"token": ("name", "sha256", "roles", "prefixes", "until"), "revoked": ("serial", "name")}


def token_hash(secret: str) -> str:
    """Return the SHA-256 that access.toml has for a secret. A command's argument may have bytes that are not UTF-8."""
    return hashlib.sha256(secret.encode(errors="surrogateescape")).hexdigest()


def token_serial(sha256: str) -> str:
    """Return the serial number of the token with this SHA-256, which is its first half."""
    return parse_serial(sha256[:32])


@dataclass(frozen=True)
class Token:
    """A secret that replaces a certificate. The cluster name in `identity` is empty."""

    identity: Identity
    sha256: str
    until: datetime.datetime | None = None

    @property
    def serial(self) -> str:
        """The number that revokes this token alone."""
        return token_serial(self.sha256)

    @property
    def ends_at(self) -> float | None:
        """When the token ends, in seconds since 1970; None: never."""
        return None if self.until is None else self.until.timestamp()


@dataclass(frozen=True)
class AccessList:
    """The content of an access.toml. By default, it has no tokens and revokes nothing."""

    tokens: tuple[Token, ...] = ()
    revoked_serials: frozenset[str] = frozenset()
    revoked_names: frozenset[str] = frozenset()
    """In lowercase."""
    useless_names: tuple[str, ...] = ()
    """Revoked names that no client can have."""
    digest: str = ""
    """The SHA-256 of the file, in hexadecimal digits; "" if there is none."""
    useless_sections: tuple[str, ...] = ()
    """The names in the [[token]] sections that repeat a SHA-256, and have no effect."""

    @classmethod
    def load(cls, path: Path) -> AccessList:
        """Read the file; without one, the list is empty. Raises SettingsError."""
        return cls.parse(path, read_file(path, missing_ok=True, opener=open_regular))

    @classmethod
    def parse(cls, path: Path, data: bytes | None) -> AccessList:
        """Parse the content of the file at `path`; None: it is missing. Raises SettingsError."""
        document = parse_toml(path, data or b"")
        for section, entries in document.items():
            if section not in _KEYS:
                raise SettingsError(path, section, None, unknown("section", section, _KEYS))
            if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
                raise SettingsError(path, section, entries, f"must be a list of sections: [[{section}]]")
            for entry in entries:
                if odd := next((key for key in entry if key not in _KEYS[section]), None):
                    raise SettingsError(path, f"{section}.{odd}", entry[odd], unknown("key", odd, _KEYS[section]))
        tokens, useless_sections = _joined(_token(path, entry) for entry in document.get("token", ()))
        revoked = [_revoked(path, entry) for entry in document.get("revoked", ())]
        names = {value: _holder(value) for key, value in revoked if key == "name"}
        return cls(
            tokens,
            frozenset(value for key, value in revoked if key == "serial"),
            frozenset(filter(None, names.values())),
            tuple(text for text, name in names.items() if not name),
            "" if data is None else hashlib.sha256(data).hexdigest(),
            useless_sections,
        )

    def find(self, secret: str, cluster: str) -> Caller | None:
        """Return the owner of a token, as a client of `cluster`; None: unknown. The token may have ended."""
        digest = token_hash(secret)
        for token in self.tokens:
            if hmac.compare_digest(token.sha256, digest):
                identity = msgspec.structs.replace(token.identity, cluster=cluster)
                return Caller(identity, "token", token.serial, until=token.ends_at, sha256=digest)
        return None

    def has_token(self, caller: Caller) -> bool:
        """Return whether a caller with a token could still connect with the same token."""
        own = msgspec.structs.replace(caller.identity, cluster="")
        return any(
            token.identity == own and token.ends_at == caller.until
            for token in self.tokens
            if token.sha256 == caller.sha256
        )

    def is_revoked(self, caller: Caller, shared: Set[str] = frozenset()) -> bool:
        """Return whether this file or the members' list, `shared`, revokes a caller's serial number or name."""
        is_listed = caller.serial in self.revoked_serials or self.revokes_name_of(caller.identity)
        return is_listed or not shared.isdisjoint(revocations_of(caller))

    def revokes_name_of(self, identity: Identity) -> bool:
        """Return whether all certificates and tokens with this name are revoked; False for a node."""
        return identity.kind == CLIENT and self.names(identity.name)

    @cached_property
    def revocations(self) -> frozenset[str]:
        """The [[revoked]] sections that have an effect, in the form of `raftnode.wire.revocations`."""
        serials = filter(is_serial, self.revoked_serials)
        return frozenset((*map(by_serial, serials), *map(by_name, self.revoked_names)))

    @property
    def tokens_digest(self) -> str:
        """A digest of the tokens, which does not depend on their order or on the rest of the file."""
        return digest_of({render_token(token) for token in self.tokens})

    @property
    def warning(self) -> str:
        """Text that names the sections without effect; "": there are none."""
        found = []
        if names := ", ".join(map(repr, self.useless_names)):
            found.append(f"access.toml revokes {names}, but no client can have such a name: this has no effect")
        if names := ", ".join(self.useless_sections):
            found.append(
                f"in access.toml, a [[token]] of {names} repeats a sha256, and has no effect: a writer or reader may "
                'have one more section, with the same name and until, and with roles = ["reader"]'
            )
        return "; ".join(found)

    def names(self, name: str) -> bool:
        """Return whether every client of this name is revoked."""
        return name.lower() in self.revoked_names


def render_token(token: Token) -> str:
    """Return the sections for a token, to be added at the end of the file."""
    found = token.identity
    text = _render_section(token, found.roles, found.prefixes)
    if found.read_prefixes:
        text += "\n" + _render_section(token, ["reader"], filter(None, found.read_prefixes))
    return text


def _render_section(token: Token, roles: Iterable[str], prefixes: Iterable[bytes]) -> str:
    entry: dict[str, Any] = {"name": token.identity.name, "sha256": token.sha256, "roles": list(roles)}
    if formatted := [format_prefix(prefix) for prefix in prefixes]:
        entry["prefixes"] = formatted
    if token.until is not None:
        entry["until"] = token.until
    # Do not give tomli_w a list of tables: it may write a form after which no section can follow.
    return f"[[token]]\n{tomli_w.dumps(entry)}"


def render_revoked(key: str, value: str) -> str:
    """Return the section that revokes a "serial" or a "name", to be added at the end of the file."""
    return f'[[revoked]]\n{key} = "{value}"\n'


def render_revocations(revocations: Iterable[str]) -> str:
    """Return the sections for revocations in the form of `raftnode.wire.revocations`."""
    return "\n".join(render_revoked(*key_and_value(revocation)) for revocation in sorted(revocations))


def _token(path: Path, entry: Mapping[str, Any]) -> Token:
    def wrong(key: str, allowed: str) -> SettingsError:
        return SettingsError(path, f"token.{key}", entry.get(key), allowed)

    digest = entry.get("sha256")
    if not isinstance(digest, str) or len(digest) != 64 or set(digest.lower()) - set("0123456789abcdef"):
        raise wrong("sha256", "must be the 64 hexadecimal digits of the token's SHA-256")
    for key in ("roles", "prefixes"):
        if not isinstance(entry.get(key, []), list) or not all(isinstance(text, str) for text in entry.get(key, [])):
            raise wrong(key, "must be a list of strings")
    until = entry.get("until")
    if until is not None and (not isinstance(until, datetime.datetime) or until.tzinfo is None):
        raise wrong("until", "must be a date and time with its zone, such as 2027-03-01T00:00:00Z")
    try:
        name = parse_node_name(entry.get("name"))
        for role in entry.get("roles", []):
            check_role(role)
        prefixes = tuple(map(parse_prefix, entry.get("prefixes", [])))
        check_prefixes(prefixes)
    except ValueError as error:
        raise SettingsError(path, "token", entry.get("name"), str(error)) from None
    return Token(Identity("", CLIENT, name, tuple(entry.get("roles", [])), prefixes), digest.lower(), until)


def _joined(sections: Iterable[Token]) -> tuple[tuple[Token, ...], tuple[str, ...]]:
    """Return one token for each SHA-256, and the names in the sections that have no effect."""
    tokens: dict[str, Token] = {}
    useless = []
    for section in sections:
        first = tokens.get(section.sha256)
        try:
            tokens[section.sha256] = section if first is None else _with_second(first, section)
        except ValueError:
            # Earlier versions start with such a file.
            useless.append(section.identity.name)
    return tuple(tokens.values()), tuple(useless)


def _with_second(first: Token, second: Token) -> Token:
    """Return a token that may also read the keys of its second section. Raises ValueError if that does not fit."""
    prefixes = second.identity.prefixes
    expected = replace(first, identity=Identity("", CLIENT, first.identity.name, ("reader",), prefixes))
    if second != expected or first.identity.read_prefixes:
        raise ValueError("is not the token's second section")
    return replace(first, identity=with_read_prefixes(first.identity, prefixes))


def _holder(text: str) -> str:
    """Return a client's name in lowercase, from any of its forms; "" if no client can have it."""
    found = (re.fullmatch(pattern, text.strip(), re.IGNORECASE) for pattern in _HOLDERS)
    name = next((match[1] for match in found if match), text)
    try:
        return parse_node_name(name.strip()).lower()
    except ValueError:
        return ""


def _revoked(path: Path, entry: Mapping[str, Any]) -> tuple[str, str]:
    if len(entry) != 1 or not all(isinstance(value, str) and value for value in entry.values()):
        raise SettingsError(path, "revoked", None, 'must have either serial = "..." or name = "..."')
    ((key, value),) = entry.items()
    if key == "name":
        return key, value
    try:
        return key, parse_serial(value.strip().removeprefix("serial="))
    except ValueError as error:
        # Refuse the file: an operator would rely on a revocation that matches no certificate.
        raise SettingsError(path, "revoked.serial", value, str(error)) from None
