"""Makes the answer of a node without data. The first voter forms a cluster only if no such answer has an objection.

The nodes of an outdated file may all have lost their data, while the cluster lives on in members that the file lacks.
Those members keep dialing these nodes. So a node first listens for a while, and objects as long as such calls arrive.

All nodes may also restart in turn without their volumes. So a process that has seen data of its cluster objects until
it ends. It does not adopt that objection from another node, or restarting one node after the other would not end it.
"""

import hashlib
import math
from collections.abc import Iterable
from typing import Final

from raftnode.config.cluster_file import ClusterFile
from raftnode.daemon.network.links import CONNECT_TIMEOUT, RECONNECT_MAX
from raftnode.wire.address import normal_address
from raftnode.wire.client import NodeStatus
from raftnode.wire.hello import Hello, Waiting

LISTEN_SECONDS: Final = 2 * RECONNECT_MAX
"""Within this time, every member that can reach a new process has dialed it, unless lookups are slow."""

CALL_SECONDS: Final = CONNECT_TIMEOUT + 2 * RECONNECT_MAX
"""How long a member's call counts. It outlasts one lost attempt."""

JUST_STARTED: Final = "has only just started"
"""The objection during LISTEN_SECONDS."""

SAW_DATA: Final = "has seen data of the cluster"
"""How the objection begins that only a restart ends."""


class Witness:
    """What one process of a node knows while it listens without data."""

    def __init__(self, name: str, run: str, now: float) -> None:
        """`run` is random. The node listens from `now` on."""
        self._name, self._run, self._since = name, run, now
        self._called_at, self._calling_cluster = -math.inf, ""
        self._seen_cluster = ""
        """The name and id of the data that the process has seen. No later file or answer makes it empty again."""

    def note_reopened_port(self, now: float) -> None:
        """Listen again from `now` on, because members could not reach the old port, or were refused there."""
        self._since = now

    def note_hello(self, file: ClusterFile, hello: Hello, now: float) -> None:
        """Note the first frame of a caller whose credentials were accepted."""
        if hello.node_id:
            self._called_at, self._calling_cluster = now, hello.cluster_id
            self._note_data(file, hello.cluster_name, hello.cluster_id)

    def note_statuses(self, file: ClusterFile, statuses: Iterable[NodeStatus]) -> None:
        """Note the answers of nodes with data."""
        for status in statuses:
            self._note_data(file, status.cluster_name, status.cluster_id)

    def _note_data(self, file: ClusterFile, cluster_name: str, cluster_id: str) -> None:
        # Only the name counts, because a file that forms a cluster has no id.
        if cluster_name == file.name:
            self._seen_cluster = f"{cluster_name} with the id {cluster_id[:64]}"

    def answer(self, file: ClusterFile, now: float, lookup_s: float = 0.0) -> Waiting:
        """Return what the node says, without the reason for waiting. Looking up a name takes `lookup_s`."""
        nodes = [(node.name, normal_address(node.address), node.kind) for node in file.nodes]
        digest = hashlib.sha256(repr(nodes).encode()).hexdigest()
        return Waiting(self._name, file.name, self._run, digest, self._objection(file, now, lookup_s))

    def _objection(self, file: ClusterFile, now: float, lookup_s: float) -> str:
        """Return the rest of a sentence that begins with the node's name; empty: it agrees to a new cluster."""
        if file.given_id:
            return "has a file with an id, which names a cluster that exists"
        if name := file.node_with_text_id:
            return f"has a file with a text as the id of {name}, which may be the cluster's id in the wrong place"
        if now - self._called_at < CALL_SECONDS:
            return f"is being dialed by a member of a running cluster with the id {self._calling_cluster[:64]}"
        if self._seen_cluster:
            return f"{SAW_DATA} {self._seen_cluster}, and objects until it is restarted"
        # A member's present lookup may still give the node's former address, so allow for two.
        if now - self._since < LISTEN_SECONDS + 2 * lookup_s:
            return JUST_STARTED
        return ""
