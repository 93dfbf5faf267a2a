"""The responses of the HTTP endpoint: metrics, and probes with a status code and the reason as text."""

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, urlsplit

from raftnode.config.values import parse_whole
from raftnode.core.types import NodeRole
from raftnode.replica.replica import Replica
from raftnode.wire.client import LAGGING_ENTRIES
from raftnode.wire.counted import counted
from raftnode.wire.details import NodeDetails
lazy from raftnode.metrics import NodeFigures, metrics_text

PATHS: Final = "/livez, /readyz, /readyz?lag=ENTRIES, /leader, /metrics"

TEXT: Final = "text/plain; charset=utf-8"


class Response(NamedTuple):
    """An answer: the status code, the text and its type."""

    status: int
    body: bytes | Iterator[bytes]
    """A long text has parts, so that the node can do other work between them."""
    content_type: str = TEXT


Answer = Callable[[str, str], Response]
"""Answers a request, given its target, such as "/readyz?lag=10", and its Accept header."""


class Probes:
    """Answers for one node."""

    def __init__(self, replica: Replica, details: Callable[[int], NodeDetails]) -> None:
        self._replica = replica
        self._details = details

    def __call__(self, target: str, accept: str) -> Response:
        """Answer a GET of `target`."""
        try:
            url = urlsplit(target)
        except ValueError as error:
            return _answer(400, str(error))
        match url.path:
            case "/livez":
                return _answer(200, "the node is running")
            case "/readyz":
                return self._ready(url.query)
            case "/leader":
                return self._leads()
            case "/metrics":
                figures = NodeFigures(self._replica.status_with_health(), self._details(0))
                return Response(200, *metrics_text([figures], accept))
        return _answer(404, f"the paths are: {PATHS}")

    def _ready(self, query: str) -> Response:
        """Answer whether this node can serve clients, with a state that is not too old."""
        lag_max: int | None = None
        for name, value in parse_qsl(query, keep_blank_values=True):
            try:
                if name != "lag":
                    raise ValueError(f"unknown parameter {name!r}; the only parameter is lag")
                lag_max = parse_whole(value)
            except ValueError as error:
                return _answer(400, f"lag: {error}" if name == "lag" else str(error))
        node = self._replica.node
        lag = node.leader_commit - node.last_applied
        if self._replica.is_stopping:
            return _answer(503, "the node is stopping")
        if reason := self._replica.address_book.shut_out:
            return _answer(503, reason)
        if node.leader_id is None:
            return _answer(503, "the node knows no leader")
        if joining := self._replica.unfinished_join():
            return _answer(503, f"the node is joining: {joining.reason}")
        if reason := self._replica.write_gate.reason:
            return _answer(503, reason)
        if self._replica.durability.cannot_store:
            return _answer(503, "the node's disk is full")
        if lag_max is None:
            if not self._replica.readiness.has_caught_up:
                return _answer(503, "the node has not caught up with the leader since it started")
            lag_max = LAGGING_ENTRIES
        if lag > lag_max:
            return _answer(503, f"the node is {counted(lag, 'entry')} behind; at most {lag_max} are allowed")
        return _answer(200, f"the node is ready; it is {counted(lag, 'entry')} behind")

    def _leads(self) -> Response:
        node, address_book = self._replica.node, self._replica.address_book
        if node.role is NodeRole.LEADER and not self._replica.is_stopping:
            return _answer(200, f"the node leads in term {node.current_term}")
        return _answer(503, f"{address_book.name_of(node.leader_id)} leads" if node.leader_id else "no leader is known")


def waiting_probe(target: str, reason: str) -> Response:
    """Answer a GET of `target` for a node without data, which waits for `reason`."""
    match target.partition("?")[0]:
        case "/livez":
            return _answer(200, "the node is running")
        case "/readyz" | "/leader" | "/metrics":
            return _answer(503, f"the node is waiting: {reason}")
    return _answer(404, f"the paths are: {PATHS}")


def _answer(status: int, text: str) -> Response:
    return Response(status, f"{text}\n".encode())
