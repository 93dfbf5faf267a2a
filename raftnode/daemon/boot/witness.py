"""Makes the answer of a node without data. The first voter forms a cluster only if no such answer has an objection.

The nodes of an outdated file may all have lost their data, while the cluster lives on in members that the file lacks.
Those members keep dialing these nodes. So a node first listens for a while, and objects as long as such calls arrive.
"""

import hashlib
import math
from typing import Final

from raftnode.config.cluster_file import ClusterFile
from raftnode.daemon.network.links import CONNECT_TIMEOUT, RECONNECT_MAX
from raftnode.wire.address import normal_address
from raftnode.wire.hello import Hello, Waiting

LISTEN_SECONDS: Final = 2 * RECONNECT_MAX
"""Within this time, every member that can reach a new process has dialed it."""

CALL_SECONDS: Final = CONNECT_TIMEOUT + 2 * RECONNECT_MAX
"""How long a member's call counts. It outlasts one lost attempt."""

JUST_STARTED: Final = "has only just started"
"""The objection during LISTEN_SECONDS."""


class Witness:
    """What one process of a node knows while it listens without data."""

    def __init__(self, name: str, run: str, now: float) -> None:
        """`run` is random. The node listens from `now` on."""
        self._name, self._run, self._since = name, run, now
        self._called_at, self._calling_cluster = -math.inf, ""

    def note_hello(self, hello: Hello, now: float) -> None:
        """Note the first frame of a caller whose credentials were accepted."""
        if hello.node_id:
            self._called_at, self._calling_cluster = now, hello.cluster_id

    def answer(self, file: ClusterFile, now: float) -> Waiting:
        """Return what the node says, without the reason for waiting."""
        nodes = [(node.name, normal_address(node.address), node.kind) for node in file.nodes]
        digest = hashlib.sha256(repr(nodes).encode()).hexdigest()
        return Waiting(self._name, file.name, self._run, digest, self._objection(file, now))

    def _objection(self, file: ClusterFile, now: float) -> str:
        """Return the rest of a sentence that begins with the node's name; empty: it agrees to a new cluster."""
        if file.given_id:
            return "has a file with an id, which names a cluster that exists"
        if now - self._called_at < CALL_SECONDS:
            return f"is being dialed by a member of a running cluster with the id {self._calling_cluster[:64]}"
        if now - self._since < LISTEN_SECONDS:
            return JUST_STARTED
        return ""
