"""The options of `raftnode gateway` that its clients notice. All gateways of a cluster should have the same ones."""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from raftnode.config.values import parse_whole
lazy from raftnode.wire.kv import VALUE_BYTES_MAX
lazy from raftnode.wire.txn import PARTS_MAX


class GatewayOptions(NamedTuple):
    """The limits have the names of etcd's options."""

    etcd_version: str = "3.5.30"
    """The reported version. Clients choose their paths and features by it."""
    max_txn_ops: int = 128
    max_request_bytes: int = 3 << 20

    @property
    def json_bytes_max(self) -> int:
        """The limit of a request in JSON, with room for base64 and the names of the fields."""
        return self.max_request_bytes * 3 // 2


def _version(text: str) -> str:
    if not re.fullmatch(r"3(\.(0|[1-9][0-9]{0,3})){2}", text):
        raise ValueError(f"must be a version of etcd 3, such as {DEFAULTS.etcd_version}")
    return text


DEFAULTS: Final = GatewayOptions()
PARSERS: Final[Mapping[str, Callable[[str], Any]]] = {
    "etcd_version": _version,
    # The calls for locks use a nested transaction, which counts twice.
    "max_txn_ops": lambda text: parse_whole(text, 2, PARTS_MAX),
    "max_request_bytes": lambda text: parse_whole(text, 1024, VALUE_BYTES_MAX),
}
"""By field. Each raises ValueError with the allowed values."""


def option_for(field: str) -> str:
    """Return a field's name on the command line."""
    return "--" + field.replace("_", "-")
