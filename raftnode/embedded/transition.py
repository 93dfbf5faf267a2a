"""Makes a call during a rolling upgrade, when its encoding depends on the cluster's version and feature level.

This node may be behind. So a refused call, which has changed nothing, is encoded again after a refresh.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from raftnode.client.errors import Refused
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.notices import BELOW_LEVEL
from raftnode.embedded.structure import encode
from raftnode.machine.protocol import CommandRefused
from raftnode.wire.calls import EXACT_LEVEL, read_call

T = TypeVar("T")


async def call_in_transition(
    adapter: Adapter[Any],
    method: Callable[..., T],
    args: Sequence[object],
    kwargs: Mapping[str, object],
    *,
    write: Callable[[bytes], Awaitable[bytes]],
    refresh: Callable[[], Awaitable[None]],
    has_older_member: bool,
) -> T:
    """Return the result of a call. Raises what `write`, `refresh` and `Adapter.decode()` raise."""
    depends_on_version = adapter.awaits_upgrade(method)
    if depends_on_version:
        await refresh()
    is_exact = not has_older_member
    while True:
        version, call = adapter.version, adapter.encode(method, args, kwargs)
        if not is_exact and adapter.level < EXACT_LEVEL:
            call = _without_corrections(adapter, call)
        try:
            return adapter.decode(method, await write(call))
        except (Refused, CommandRefused):
            needs_level = (read := read_call(call)) is not None and bool(read.corrections)
            if not (depends_on_version or needs_level):
                raise
            await refresh()
            if needs_level and adapter.level < EXACT_LEVEL:
                is_exact = False
            elif not depends_on_version or adapter.version == version:
                raise


def _without_corrections(adapter: Adapter[Any], data: bytes) -> bytes:
    """Return a call as version 0.2.0 writes it."""
    call = read_call(data)
    if call is None or not call.corrections:
        return data
    for name in call.corrections:
        adapter.losses.note(f"the argument {name} of {call.command}", "a time loses its zone and its fold", BELOW_LEVEL)
    return encode(msgspec.structs.astuple(call)[:-1])
