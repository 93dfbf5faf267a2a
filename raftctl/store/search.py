"""Finds existing keys for completion and suggestions, without asking for keys that the caller may not read.

Such a request would be denied, and the nodes record that.
"""

from collections.abc import Callable
from typing import Any, Final
from unicodedata import normalize

from raftnode.cli_common.text import nearest
from raftnode.wire import kv
from raftnode.wire.client import Consistency, GetCaller, Read, Request
from raftnode.wire.identity import ALL_KEYS, Identity, Right, parse_identity

Ask = Callable[[Request[Any]], Any]
"""Sends a request to any node and returns the answer."""

COMPARED: Final = 100
"""How many keys are compared with a missing one."""


def own_identity(ask: Ask) -> Identity:
    """Return the identity of a caller with credentials, as the node sees it."""
    caller = ask(GetCaller(0))
    return parse_identity(caller.uri, caller.read_uri)


def readable_prefixes(ask: Ask, *, named: bool) -> tuple[bytes, ...]:
    """Return the prefixes of the keys that the caller may read. `named`: the caller has credentials."""
    return own_identity(ask).readable if named else ALL_KEYS


def may_read_log(ask: Ask, *, named: bool) -> bool:
    """Return whether the caller may read the log and the snapshots. `named`: the caller has credentials."""
    if not named or not (uri := ask(GetCaller(0)).uri):
        return True
    identity = parse_identity(uri)
    return Right.DUMP in identity.rights and not identity.prefixes


def list_keys(ask: Ask, prefix: bytes, start: bytes = b"", *, limit: int) -> tuple[list[bytes], bool]:
    """Return the first keys that begin with `prefix`, from `start` on, and whether there are more."""
    query = kv.encode(kv.List(prefix, start, limit, keys_only=True))
    answer = kv.decode_result(ask(Read(0, query, Consistency.LOCAL)).result)
    return ([item.key for item in answer.items], answer.more) if isinstance(answer, kv.ListResult) else ([], False)


def composed_otherwise(ask: Ask, wanted: bytes, *, named: bool, prefix: bool = False) -> bytes | None:
    """Return a key that differs from `wanted` only in the form of its accents, or with `prefix` its beginning.

    An accented letter is one character, or a letter and an accent (Unicode's NFC and NFD). None: there is no such key.
    """
    text = wanted.decode("utf-8", "surrogateescape")
    one, two = (normalize(form, text).encode("utf-8", "surrogateescape") for form in ("NFC", "NFD"))
    if one == two:
        return None
    readable = [p for p in readable_prefixes(ask, named=named) if wanted.startswith(p)]
    if not readable:
        return None
    for form in {one, two} - {wanted}:
        keys, _ = list_keys(ask, form, limit=1)
        if keys and (prefix or keys[0] == form):
            return form
    # A key may mix both forms.
    same = next(at for at, (a, b) in enumerate(zip(one, two, strict=False)) if a != b)
    for key in list_keys(ask, max(readable[0], one[:same], key=len), limit=kv.LIST_ITEMS_MAX)[0]:
        shown = normalize("NFC", key.decode("utf-8", "surrogateescape")).encode("utf-8", "surrogateescape")
        if shown == one:
            return key
    return None


def nearest_key(ask: Ask, wanted: bytes, *, named: bool, prefix: bool = False) -> bytes | None:
    """Return a key that is similar to `wanted`, or with `prefix` the beginning of one; None if there is none.

    Keys that begin like `wanted` are compared first. A longer wrong end takes more requests.
    """
    readable = [p for p in readable_prefixes(ask, named=named) if wanted.startswith(p)]
    cut = 1
    while readable:
        common = max(readable[0], wanted[:-cut], key=len)
        keys, _ = list_keys(ask, common, limit=COMPARED)
        if prefix:
            keys = [key[: len(wanted) + more] for key in keys for more in (-1, 0, 1)]
        # Leave out the common beginning, which would make all keys similar. Each byte becomes one character.
        missed, *others = (key[len(common) :].decode("latin-1") for key in (wanted, *keys))
        found = nearest(missed, others)
        if found is not None:
            return common + found.encode("latin-1")
        if common == readable[0]:
            break
        cut *= 2
    return None
