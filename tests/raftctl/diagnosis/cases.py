"""A case for each way in which `doctor` finds something. test_checks.py demands them, and releases record their codes.

Each name is the code that the case must cause, with further words if the code has several cases.
"""

import os
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace as changed

from raftctl.cluster.access import KnownAccess
from raftctl.cluster.fetch import NodeReport
from raftctl.cluster.gateway_health import Gateway
from raftctl.cluster.health import build_view
from raftctl.cluster.member_state import Attempts
from raftctl.diagnosis.diagnose import diagnose
from raftctl.diagnosis.directories import diagnose_directories
from raftctl.diagnosis.findings import UNKNOWN_TIME, Facts, Finding
from raftctl.diagnosis.local_node import RunningNode
from raftctl.diagnosis.node_directory import NodeDirectory, NodeProcess
from raftctl.diagnosis.past import PastCheck
from raftctl.diagnosis.remedies import Deployed
from raftctl.recovery.survivors import DAMAGED, EMPTY, UNUSABLE, WHOLE, Survivor
from raftnode.cli_common.errors import UsageError
from raftnode.wire.client import Joining, NodeStatus, QuotaStatus, TlsStatus
from raftnode.wire.codes import JoinState
from raftnode.wire.details import BackupStatus, Place
from raftnode.wire.hello import REJECT_TLS_CA, Waiting
from raftnode.wire.limits import LimitRefusals
from raftnode.wire.past import PastLimit
from raftnode.wire.revocations import RevocationStatus
from raftnode.wire.tls import Certificate
from tests.raftctl import facts
from tests.raftctl.access import HAS, LACKS, A, examined, file, holder
from tests.raftctl.facts import NAMES, describe, event, healthy, make_view, slow, with_n2

KINDS = ("voter", "learner", "observer", "outgoing")
N1, N2, N3 = (member.status for member in make_view().members)
PAST, SOON = "2020-01-01T00:00:00.000Z", "2027-01-20T00:00:00.000Z"
"""Seen from `facts.NOW`."""
PATH = "/nonexistent/data/n2"
PROCESS = NodeProcess(PATH, 2, N2.cluster_id, N2.address, 4711, is_stopped=False)
ENDED = replace(PROCESS, process=None)
UNHEARD = [changed(member, state=None, last_contact_ms=None) for member in N2.members]
LEADERLESS = changed(N2, members=UNHEARD, leader_id=None, no_leader_reason="it asks for votes")
NAMESAKE = changed(N1, cluster_id="beef")
WAITING = Waiting("n3", "demo", "run", "")
OTHERS = dict.fromkeys((N1.address, N3.address), "no status")
DAMAGE = {"file": "1.wal", "kind": "log", "reason": "wrong checksum"}
REFUSED = {"cannot_dial": {1: "unknown CA"}, "cannot_dial_codes": {1: REJECT_TLS_CA}}
COPIES = {2: ["10.0.0.2", "10.0.0.7"]}


def cluster(base: Facts | None = None, **fields: Any) -> list[Finding]:
    """Examine a healthy cluster with these fields of `Facts`."""
    return diagnose(replace(base or healthy(), **fields))


def details(**fields: Any) -> list[Finding]:
    """Examine a cluster in which n2 has these details."""
    return cluster(with_n2(**fields))


def answers(*statuses: NodeStatus, **attempts: Any) -> list[Finding]:
    """Examine a cluster in which only these nodes answer."""
    return cluster(view=build_view(statuses, Attempts(**attempts), now=facts.NOW))


def status(**fields: Any) -> list[Finding]:
    """Examine a cluster in which n3 has this status."""
    return answers(N1, N2, changed(N3, **fields))


def leader(member: int = 3, **fields: Any) -> NodeStatus:
    """Return the status of a leader that reports this about a member."""
    return changed(N1, members=[changed(m, **fields) if m.id == member else m for m in N1.members])


def gateway(state: str = "healthy", member: str = "n2", **fields: Any) -> list[Finding]:
    return cluster(gateways=[Gateway(2, member, "https://n2:2379", state, **fields)])


def revocations(*nodes: Any, **details: Any) -> list[Finding]:
    view, gateways, access = examined(*nodes, **details)
    return cluster(view=view, gateways=gateways, access=access)


def quota(data: int, own: int = 100, memory: int = 1000) -> list[Finding]:
    return answers(changed(N1, quota=QuotaStatus(data, 100, "n1", own, memory)), N2, N3)


def read(state: str = WHOLE, process: NodeProcess = PROCESS, **fields: Any) -> NodeDirectory:
    return NodeDirectory(Survivor(PATH, state, ("a reason",), "n2", 2, N2.cluster_id), process, **fields)


def directory(**fields: Any) -> list[Finding]:
    """Examine the data directory of n2, with these fields of `NodeDirectory`."""
    return diagnose_directories([read(**fields)])


def running(own: dict[str, Any] | None = None, **fields: Any) -> list[Finding]:
    """Examine the node on that directory, with its `own` status and these fields of `RunningNode`."""
    own_status = changed(N2, leader_contact_ms=50, **(own or {}))
    node = RunningNode(N2.address, N2.address, own_status, others=N2.members[::2])
    return diagnose_directories([read()], running={PATH: replace(node, **fields)})


def patched(name: str, result: object, **fields: Any) -> list[Finding]:
    """Examine that directory while a function that asks the machine returns `result`."""
    with patch(name, return_value=result):
        return directory(**fields)


def disk(free_mib: int) -> list[Finding]:
    return patched("os.statvfs", os.statvfs_result((1 << 20, 1 << 20, 10_000, free_mib, free_mib, 0, 0, 0, 0, 255)))


STATES: dict[str, Callable[[str], list[Finding]]] = {
    "down": lambda kind: answers(leader(kind=kind, state="down"), N2),
    "unreachable": lambda kind: answers(leader(kind=kind), N2),
    "foreign": lambda kind: answers(leader(kind=kind), N2, foreign={N3.address: "another cluster"}),
    "isolated": lambda kind: answers(leader(kind=kind, state="down"), N2, N3),
    "rejected": lambda kind: answers(leader(kind=kind, state="rejected"), N2, N3),
    "lost-log": lambda kind: answers(leader(kind=kind, state="lost-log"), N2, N3),
    "full": lambda kind: answers(leader(kind=kind, state="full"), N2, N3),
    "stuck": lambda kind: answers(leader(kind=kind, state="stuck"), N2, N3),
    "catching-up": lambda kind: answers(leader(kind=kind, state="catching-up"), N2, N3),
    "lagging": lambda kind: answers(changed(leader(kind=kind), commit_index=10**9), N2, N3),
    "starting": lambda kind: answers(leader(kind=kind), N2, changed(N3, uptime_ms=1)),
    "electing": lambda kind: answers(leader(kind=kind), N2, changed(N3, role="candidate")),
}

CASES: dict[str, Callable[[], list[Finding]]] = {
    # Members and the quorum.
    "voter.isolated from all": lambda: answers(leader(state="down"), N2, changed(N3, cannot_dial={1: "no", 2: "no"})),
    "voter.down waiting": lambda: answers(N1, N2, waiting={N3.address: WAITING}),
    "voter.down with a cause": lambda: answers(N1, N2, waiting={N3.address: changed(WAITING, is_cause_known=True)}),
    "voter.down displaced": lambda: answers(N1, N2, waiting={N3.address: changed(WAITING, node_name="n7")}),
    "node.waiting": lambda: answers(N1, N2, N3, waiting={"10.0.0.7:1": WAITING}),
    "member.joining": lambda: status(joining=Joining("catching-up", "a reason")),
    "member.joining refused": lambda: status(joining=Joining(JoinState.REFUSED, "a reason")),
    "member.joining unlisted": lambda: status(joining=Joining(JoinState.UNLISTED, "a reason")),
    "cluster.forming": lambda: answers(changed(N1, awaited_voters=["n4"]), N2, N3),
    "cluster.forming embedded": lambda: answers(changed(N1, awaited_voters=["n3"], machine=("Counter", 1, (1,))), N2),
    "quorum.lost": lambda: answers(LEADERLESS, failures=OTHERS),
    "leader.none": lambda: answers(LEADERLESS, changed(N3, leader_id=None, last_log_index=8)),
    "leader.unreachable": lambda: answers(changed(N2, leader_contact_ms=50), N3),
    "node.cut-off": lambda: answers(changed(LEADERLESS, role="candidate"), failures=OTHERS, unreached=OTHERS),
    "node.other-cluster": lambda: answers(LEADERLESS, foreign=OTHERS),
    "connection.failed": lambda: status(cannot_dial={2: "timed out"}),
    "connection.refused": lambda: status(**REFUSED),
    "members.moved": lambda: cluster(
        view=build_view([LEADERLESS, changed(N3, cannot_dial={2: "timed out"})]), elsewhere={"n2": "10.0.0.7:1"}
    ),
    "data.replaced": lambda: answers(leader(instance_id="old"), N3),
    "cluster.split": lambda: cluster(view=build_view([N1, N2, N3], others=[NAMESAKE])),
    "cluster.split without a leader": lambda: cluster(view=build_view([LEADERLESS], others=[NAMESAKE])),
    "cluster.replaced-runs": lambda: cluster(replaced={"10.0.0.7:1": NAMESAKE}),
    "cluster.replaced-unchecked": lambda: cluster(replaced_unchecked=["10.0.0.7:1"]),
    "identity.twice reported": lambda: status(copies=COPIES),
    "identity.twice located": lambda: cluster(
        with_n2(copies={2: [Place("b", "/copy")]}), view=make_view(copies=COPIES)
    ),
    # Disks, data and backups.
    "disk.slow everywhere": lambda: cluster(nodes={name: NodeReport(describe(name, sync=slow())) for name in NAMES}),
    "writes.slow": lambda: cluster(
        nodes={"n1": NodeReport(describe("n1", recent_writes=slow()))}, high_load="900 requests and 1.0 MiB a second"
    ),
    "storage.damaged": lambda: status(damaged_files={"1.wal": "wrong checksum"}),
    "storage.damaged log": lambda: cluster(events=[event("storage.damaged", 5, **DAMAGE)]),
    "storage.damaged for good": lambda: cluster(events=[event("storage.damaged", 5, kind="log")]),
    "storage.damaged snapshot": lambda: cluster(events=[event("storage.damaged", 5, kind="snapshot")]),
    "storage.healed": lambda: cluster(events=[event("storage.damaged", 5, **DAMAGE), event("node.started", 1)]),
    "snapshot.failed in the status": lambda: status(snapshot_failure="no space"),
    "past.short": lambda: status(past_limit=PastLimit.DISK, past_at=PAST),
    "quota.nearly-full": lambda: quota(90),
    "quota.exceeded": lambda: quota(101),
    "quota.small-member": lambda: quota(50, own=50),
    "quota.too-high": lambda: quota(1, memory=100),
    "backup.failed": lambda: details(scheduled_backup=BackupStatus(1, failure="no space")),
    "backup.copy-failed": lambda: details(scheduled_backup=BackupStatus(1, copy_failure="no route")),
    "backup.overdue": lambda: details(scheduled_backup=BackupStatus(1), clock_ms=2000),
    "backup.unchecked": lambda: cluster(setup=Deployed("cluster.toml")),
    "backup.old undated": lambda: cluster(events=[changed(event("snapshot.saved", 0), ts=UNKNOWN_TIME)]),
    # Settings, certificates and limits.
    "reload.failed": lambda: status(reload_failures=["a reason"]),
    "settings.refused cluster file": lambda: details(cluster_file_problem="a reason"),
    "clock.wrong for TLS": lambda: cluster(refusing_clocks={"n2": "not valid yet"}),
    "certificate.ends": lambda: status(tls=TlsStatus("required", SOON)),
    "authority.ends": lambda: status(tls=TlsStatus("required", authority_until=SOON)),
    "authority.ended": lambda: status(tls=TlsStatus("required", authority_until=PAST)),
    "client.certificate-ended": lambda: gateway(ending=[("certificate", "app", PAST)]),
    "client.token-ends": lambda: gateway(ending=[("token", "app", SOON)]),
    "client.token-ended": lambda: gateway(ending=[("token", "app", PAST)]),
    "limit.reached": lambda: details(refusals={"connections": LimitRefusals(1, 1)}),
    "limit.unchecked": lambda: details(refusals={}),
    "events.unread": lambda: cluster(unread={"n2": "no answer in time"}),
    "tls.access-differs lacking": lambda: revocations(HAS, LACKS, HAS),
    "tls.access-differs old": lambda: revocations(HAS, HAS, LACKS, old=[3]),
    "tls.access-differs unreadable": lambda: cluster(access=KnownAccess(failure="line 1 is invalid")),
    "tls.access-differs unsaved": lambda: cluster(
        view=make_view(tls=TlsStatus("required", revocations=RevocationStatus("", "", "", unsaved="no space")))
    ),
    "tls.revocations-unshared": lambda: revocations(*[holder([], file(A))] * 3),
    "tls.revocations-unshared uncounted": lambda: revocations(*[holder([], file(A))] * 3, has_lists=False),
    # Gateways.
    "gateway.access-differs lacking": lambda: revocations(HAS, HAS, HAS, gateway=LACKS),
    "gateway.down": lambda: gateway("down"),
    "gateway.unreachable": lambda: gateway("unreachable"),
    "gateway.unhealthy": lambda: gateway("unhealthy"),
    "gateway.unchecked": lambda: gateway("unknown"),
    "gateway.removed": lambda: gateway(member=""),
    "gateway.access-differs": lambda: gateway(access="ab"),
    "gateway.limit-reached": lambda: gateway(refusals=[("calls", 1)]),
    # A data directory.
    "identity.twice directories": lambda: diagnose_directories([read(), read()]),
    "directory.owner": lambda: directory(foreign=("root owns a file", "chown")),
    "directory.unusable": lambda: directory(state=UNUSABLE),
    "directory.unusable missing": lambda: directory(missing=("no data", "mount it")),
    "directory.damaged": lambda: directory(state=DAMAGED),
    "directory.damaged in use": lambda: patched("raftctl.diagnosis.directories.locked_by", 4711, state=DAMAGED),
    "directory.empty": lambda: directory(state=EMPTY),
    "node.waiting directory": lambda: directory(waiting=("a reason", "", False)),
    "node.removed directory": lambda: directory(removed="n2 was removed"),
    "past.damaged": lambda: directory(past=PastCheck(("wrong checksum",))),
    "settings.refused directory": lambda: directory(settings_problem="a reason"),
    "disk.full": lambda: disk(0),
    "disk.nearly-full directory": lambda: disk(10),
    "start.refused": lambda: directory(obstacle=UsageError("what", "why", "next")),
    "certificate.unusable": lambda: directory(certificate_problem="a reason"),
    "certificate.ended directory": lambda: directory(certificate=Certificate((), "", "", 0, 1)),
    "certificate.ends directory": lambda: directory(certificate=Certificate((), "", "", 0, time.time() + 86400)),
    "process.stopped": lambda: directory(process=replace(PROCESS, is_stopped=True)),
    "process.failed": lambda: directory(process=ENDED, failure="a reason"),
    "process.none": lambda: directory(process=ENDED),
    "address.taken": lambda: diagnose_directories([read()], occupants={PATH: RunningNode("a:1", "a:1", NAMESAKE)}),
    # The node that runs on it.
    "node.silent": lambda: running(status=None),
    "address.gone": lambda: running(status=None, is_gone=True),
    "address.unreachable": lambda: running(unreachable="timed out"),
    "address.unreachable moved": lambda: running(unreachable="refused", known_address="127.0.0.1:1"),
    "address.unreachable updated": lambda: running(unreachable="no", known_address="127.0.0.1:1", is_announced=True),
    "address.unconfirmed": lambda: running(unconfirmed="timed out"),
    "address.barred": lambda: running(barred={1: "timed out"}, answers_here=False),
    "disk.full running": lambda: running({"storage_state": "full"}),
    "storage.damaged running": lambda: running({"damaged_files": {"1.wal": "wrong checksum"}}),
    "identity.twice running": lambda: running(copied_on=COPIES[2]),
    "cluster.split running": lambda: running(foreign=[NAMESAKE]),
    "node.refused running": lambda: running(REFUSED),
    "connection.failed running": lambda: running({"cannot_dial": {3: "timed out"}}),
    "leader.none running": lambda: running(status=LEADERLESS),
    "node.cut-off running": lambda: running(status=LEADERLESS, is_cut_off=True),
    "voter.stuck running": lambda: running(leader=leader(2, state="stuck")),
    "disk.slow running": lambda: running(details=describe("n2", sync=slow())),
    "settings.long-time running": lambda: running(details=describe("n2", settings={"limits.request_timeout": "5000s"})),
    "settings.refused running": lambda: running(details=describe("n2", settings_problem="a reason")),
}
CASES |= {f"{kind}.{state}": partial(case, kind) for kind in KINDS for state, case in STATES.items()}
CASES |= {f"{name} alone": lambda make=make: cluster(make()) for name, (make, _, _) in facts.CASES.items()}


def codes() -> list[str]:
    """Run all cases, and return the codes of their findings."""
    return sorted({finding.code for case in CASES.values() for finding in case()})
