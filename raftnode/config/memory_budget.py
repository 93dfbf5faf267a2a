"""Divides the memory that a node or a gateway may use.

    | programs | log cache | history, twice | data | data, arriving | data in the gateway | requests and slack |

A node keeps its data until a snapshot from the leader has arrived completely. A gateway has a copy of the data and of
the history, and often shares the node's machine or cgroup.
"""

from typing import Final, NamedTuple

from raftnode.config.settings import NodeSettings
from raftnode.config.values import WHOLE_MAX
from raftnode.wire.kv import VALUE_BYTES_MAX

_MIB: Final = 1 << 20

PROGRAMS_BYTES: Final = 80 * _MIB
"""The memory of an empty node and an empty gateway."""

HISTORY_BYTES: Final = 64 * _MIB
"""The default size of the history, if the node has enough memory."""


class MemoryBudget(NamedTuple):
    """The limits that follow from a node's memory and its settings."""

    memory_bytes: int
    """0: unknown."""
    quota_bytes: int
    """0: no quota."""
    history_bytes: int
    request_bytes: int
    """The most for each queue of requests. A queue may have a lower limit."""


def memory_budget(settings: NodeSettings, memory_bytes: int) -> MemoryBudget:
    """Return the budget of a node that may use this much memory; 0: unknown."""
    if not memory_bytes:
        return MemoryBudget(0, settings.quota_bytes or 0, settings.history_bytes or HISTORY_BYTES, WHOLE_MAX)
    history = settings.history_bytes or min(HISTORY_BYTES, _whole_mib(memory_bytes // 16))
    rest = memory_bytes - PROGRAMS_BYTES - settings.log_cache_bytes - 2 * history
    quota = settings.quota_bytes or _whole_mib(max(rest // 4, memory_bytes // 16))
    return MemoryBudget(memory_bytes, quota, history, _whole_mib(memory_bytes // 32))


class GatewayBudget(NamedTuple):
    """The limits of a gateway's buffers. While a response is encoded, it needs up to four times its size."""

    request_bytes: int
    """All requests that are arriving or being answered."""
    medium_response_bytes: int
    large_response_bytes: int
    """All responses of each size that are being sent."""
    one_response_bytes: int
    """The keys and values of one response. A response that is larger than its buffer is sent alone."""


def gateway_budget(memory_bytes: int) -> GatewayBudget:
    """Return the budget of a gateway that may use this much memory."""
    share = min(_whole_mib(memory_bytes // 32), 64 * _MIB)
    # The largest request must fit, in base64.
    requests = max(share, VALUE_BYTES_MAX * 3 // 2)
    # The default quota must fit, and so must an event with two of the largest values.
    one_response = min(max(_whole_mib(memory_bytes // 4), 3 * VALUE_BYTES_MAX), 128 * _MIB)
    return GatewayBudget(requests, share, 3 * share, one_response)


def _whole_mib(size: int) -> int:
    return max(size // _MIB, 1) * _MIB
