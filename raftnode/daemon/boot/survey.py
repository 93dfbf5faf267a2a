"""Asks the nodes of a cluster file, and the members that they name, whether they have data."""

from collections.abc import Iterable
from typing import Final

from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import Round, run_round
from raftnode.client.errors import ConnectionDenied, ConnectionFailed
from raftnode.config.cluster_file import ClusterFile
from raftnode.daemon.boot.decision import Survey
from raftnode.provisioning.join import revoked_by
from raftnode.wire.client import STATUS_PROBE_S, GetStatus, StatusResult
from raftnode.wire.hello import REJECT_TLS_EXPIRED, REJECT_TLS_NOT_YET
lazy from raftnode.client.connections.tls import TlsConfig

SURVEY_SECONDS: Final = STATUS_PROBE_S + 2.0
"""How long to wait for silent nodes. A longer silence would prove no more."""


class _Round(Round[StatusResult]):
    """Also asks the members of the file's cluster that the file lacks."""

    def __init__(self, file: ClusterFile) -> None:
        super().__init__([node.address for node in file.nodes], Deadline(SURVEY_SECONDS))
        self._file = file

    def named_in(self, answer: StatusResult) -> Iterable[str]:
        status = answer.status
        if not self._file.describes(status.cluster_name, status.cluster_id):
            return ()
        return [member.address for member in status.members if member.address]


def take_survey(file: ClusterFile, trust: TlsConfig | None) -> Survey:
    """Ask all nodes at once. Without `trust`, ask without TLS."""
    found = run_round(_Round(file), GetStatus(0, probe=True), guard=ClusterGuard(any_cluster=True, trust=trust))
    failures = {address: failed.message for address, failed in found.failed.items()}
    for address, failure in found.failures.items():
        if failure.waiting is None:
            failures[address] = _steady_reason(failure)
    statuses = {address: answer.status for address, answer in found.answers.items()}
    return Survey(statuses, found.waiting, failures, is_revoked=revoked_by(found.failures.values()) is not None)


def _steady_reason(failure: ConnectionFailed) -> str:
    """Return the reason without the present time, because the node logs each new reason."""
    if isinstance(failure, ConnectionDenied) and failure.code in (REJECT_TLS_EXPIRED, REJECT_TLS_NOT_YET):
        return f"the certificate of {failure.owner or 'that node'} is not valid now, or a clock is wrong"
    return failure.reason
