"""Hypothesis strategies for the wire's structs, made from their declared types."""

import enum
import inspect
from collections.abc import Callable
from types import ModuleType
from typing import Any

import msgspec
from hypothesis import strategies as st
from msgspec import inspect as mi

from raftnode.core import membership, messages, types
from raftnode.wire import client, details, hello, kv, leases, limits, peer, progress, replay, revocations, txn, usage

WIRE_MODULES = (
    hello,
    client,
    progress,
    details,
    limits,
    kv,
    txn,
    leases,
    replay,
    revocations,
    usage,
    peer,
    messages,
    membership,
    types,
)


def structs_of(module: ModuleType) -> list[type[msgspec.Struct]]:
    """Return the structs that `module` itself defines."""
    return [
        value
        for value in vars(module).values()
        if inspect.isclass(value) and issubclass(value, msgspec.Struct) and value.__module__ == module.__name__
    ]


def wire_structs() -> list[type[msgspec.Struct]]:
    """Return every struct that travels."""
    return [struct for module in WIRE_MODULES for struct in structs_of(module)]


def values(struct: type[msgspec.Struct]) -> st.SearchStrategy[Any]:
    """Return a strategy for instances of `struct` with any field values of the declared types."""
    return _strategy(mi.type_info(struct))


def _strategy(info: mi.Type) -> st.SearchStrategy[Any]:
    return _STRATEGIES[type(info)](info)


CHARACTERS = st.characters(exclude_categories=["Cs"])
"""All but surrogates, as in `st.text()`, which takes 2 s to find them the first time."""


def _integers(info: mi.IntType) -> st.SearchStrategy[int]:
    low = -(2**63) if info.ge is None else info.ge
    high = 2**63 - 1 if info.le is None else info.le
    return st.integers(low, high)


def _enum(info: mi.EnumType) -> st.SearchStrategy[enum.Enum]:
    return st.sampled_from(list(info.cls))


def _txn(steps: st.SearchStrategy[Any]) -> st.SearchStrategy[txn.Txn]:
    return st.builds(txn.Txn, *(st.lists(part, max_size=2) for part in (values(txn.Compare), steps, steps)))


def _struct(info: mi.StructType) -> st.SearchStrategy[msgspec.Struct]:
    if info.cls is txn.Txn:
        steps = st.one_of([values(kind) for kind in (txn.Assign, txn.RequireRevision, txn.DeleteRange)])
        return _txn(steps | _txn(steps))
    return st.builds(info.cls, *(_strategy(field.type) for field in info.fields))


_STRATEGIES: dict[type[mi.Type], Callable[[Any], st.SearchStrategy[Any]]] = {
    mi.IntType: _integers,
    mi.FloatType: lambda info: st.floats(allow_nan=False),
    mi.BoolType: lambda info: st.booleans(),
    mi.NoneType: lambda info: st.none(),
    mi.StrType: lambda info: st.from_regex(info.pattern) if info.pattern else st.text(CHARACTERS, max_size=20),
    mi.BytesType: lambda info: st.binary(max_size=40),
    mi.EnumType: _enum,
    mi.ListType: lambda info: st.lists(_strategy(info.item_type), max_size=4),
    mi.VarTupleType: lambda info: st.lists(_strategy(info.item_type), max_size=4).map(tuple),
    mi.TupleType: lambda info: st.tuples(*map(_strategy, info.item_types)),
    mi.DictType: lambda info: st.dictionaries(_strategy(info.key_type), _strategy(info.value_type), max_size=3),
    mi.UnionType: lambda info: st.one_of([_strategy(kind) for kind in info.types]),
    mi.StructType: _struct,
}
