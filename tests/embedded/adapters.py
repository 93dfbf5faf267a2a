"""Runs a machine behind its adapter, as a leader would, but without a node."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

import msgspec

from raftnode.embedded import Machine, command
from raftnode.embedded.adapter import Adapter
from raftnode.machine.protocol import LevelNeeded, load_all
from raftnode.wire.calls import EXACT_LEVEL


def exact(cls: type[Machine]) -> Adapter:
    """Return the adapter of a cluster whose first call has raised its level."""
    adapter = Adapter(cls())
    adapter.raise_level(EXACT_LEVEL)
    return adapter


def check(adapter: Adapter, data: bytes) -> None:
    """Raise what a leader refuses, but leave the feature level as it is, as in the log of version 0.2.0."""
    with suppress(LevelNeeded):
        adapter.check(data)


def call(adapter: Adapter, method: Callable[..., Any], *args: object, **kwargs: object) -> Any:
    data = adapter.encode(method, args, kwargs)
    check(adapter, data)
    return adapter.decode(method, adapter.apply(1, data))


def loaded(chunks: Iterable[bytes], cls: type[Machine]) -> Adapter:
    adapter = Adapter(cls())
    load_all(adapter.loader(), chunks)
    return adapter


def box(kind: Any) -> type[Machine]:
    """Return a machine whose command `put` stores a value of this type in the list `values`, and returns it."""

    def put(self, value: kind) -> kind:
        self.values.append(value)
        return value

    fields = [("values", list[kind], [])]
    return msgspec.defstruct("Box", fields, bases=(Machine,), namespace={"put": command(put)}, module=__name__)
