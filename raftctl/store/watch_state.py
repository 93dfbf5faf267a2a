"""The file of `raftctl kv watch --state`: up to which revision all changes were handled."""

import os
from typing import Annotated, Final

import msgspec

from raftctl.local.atomic_write import PUBLIC, is_special, is_standard_output, whole_file
from raftctl.output.formats import json_text
from raftctl.output.output import note
from raftctl.output.text import bytes_field, escape_key
from raftctl.store.values import read_file
from raftnode.cli_common.errors import ConflictError, UsageError
from raftnode.cli_common.interrupts import uninterrupted
from raftnode.config.values import WHOLE_MAX
from raftnode.wire import kv
from raftnode.wire.files import decode_text

SCHEMA: Final = "raftctl.kv.watch.state/1"
BYTES_MAX: Final = 7 * kv.KEY_BYTES_MAX
START_ANEW: Final = "use another file, or remove this one to start from now, which skips earlier changes"


class _Saved(msgspec.Struct):
    schema: str
    cluster_id: str
    revision: Annotated[int, msgspec.Meta(ge=0, le=WHOLE_MAX)]
    prefix: str = ""
    prefix_b64: bytes = b""


class StateFile:
    """The state of a watch of this cluster and this prefix. `restored_index` is that of the cluster's status."""

    def __init__(self, path: str, cluster_id: str, prefix: bytes, restored_index: int = 0) -> None:
        self._restored_index = restored_index
        self._path = path
        self._cluster_id = cluster_id
        self._prefix = prefix
        self._revision: int | None = None

    def load(self, newest: int, lost_before: int = 0) -> int | None:
        """Return the saved revision; None: there is no file. Raises CommandError.

        `newest` is the cluster's last index, and its history begins after `lost_before`.
        """
        if is_standard_output(self._path) or is_special(self._path):
            raise UsageError(f"--state cannot be {self._path}", "it is not a regular file", "specify a regular file")
        if not os.path.exists(self._path):
            return None
        try:
            text = decode_text(read_file(self._path, BYTES_MAX))
        except ValueError as error:
            raise UsageError(f"{self._path} is not a watch state file", f"it {error}", START_ANEW) from error
        try:
            saved = msgspec.json.decode(text, type=_Saved)
        except (msgspec.DecodeError, RecursionError) as error:
            raise UsageError(f"{self._path} is not a watch state file", str(error), START_ANEW) from error
        if saved.schema != SCHEMA:
            why = f"it has the schema {saved.schema[:40]}, but this version reads {SCHEMA}"
            raise UsageError(f"{self._path} is a watch state file of another version", why, START_ANEW)
        prefix = saved.prefix_b64 or saved.prefix.encode()
        is_own = saved.cluster_id == self._cluster_id
        # The file of a former cluster is safe to use only if the watch then reports a gap.
        if not is_own and saved.revision >= min(self._restored_index, lost_before):
            why = f"it is for cluster {saved.cluster_id}, and the nodes belong to {self._cluster_id}"
        elif prefix != self._prefix:
            why = f"it is for the prefix '{escape_key(prefix)}', not '{escape_key(self._prefix)}'"
        elif saved.revision > newest:
            why = f"it has revision {saved.revision}, but the cluster is at {newest}: was it re-created or restored?"
        else:
            if not is_own:
                note(f"cluster {self._cluster_id} was restored after {self._path} was saved")
            self._revision = saved.revision
            return saved.revision
        raise ConflictError(f"{self._path} is the state file of another watch", why, START_ANEW)

    def save(self, revision: int) -> None:
        """Replace the file, unless it has this revision. Raises CommandError."""
        if revision == self._revision:
            return
        record = {"schema": SCHEMA, "cluster_id": self._cluster_id, **bytes_field("prefix", self._prefix)}
        with uninterrupted(), whole_file(self._path, replace=True, mode=PUBLIC, keep_access=True) as write:
            write(json_text({**record, "revision": revision}).encode() + b"\n")
        self._revision = revision
