"""The status of nodes as Prometheus metrics. A node's /metrics and `raftctl metrics` give the same metrics.

Every sample has the labels `cluster` and `node`. A figure that a node does not know is left out.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import accumulate, islice
from typing import Final, NamedTuple

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from raftnode.findings import node_findings
from raftnode.wire.client import MemberState, NodeStatus
from raftnode.wire.details import COUNTERS, CRASHES, Durations, NodeDetails
from raftnode.wire.gateway import GATEWAY_SUFFIX

ROLES: Final = ("leader", "follower", "pre_candidate", "candidate", "learner", "observer")
LABELS: Final = ("cluster", "node")
FAMILIES_AT_ONCE: Final = 5
"""How many metrics are written without a pause."""


class NodeFigures(NamedTuple):
    """The figures that one node reports."""

    status: NodeStatus
    details: NodeDetails


class Gauge(NamedTuple):
    """One figure of a node. `value` returns None if the node does not know it."""

    name: str
    text: str
    value: Callable[[NodeStatus, NodeDetails], float | None]

    def samples(self, status: NodeStatus, details: NodeDetails) -> list[tuple[Sequence[str], float | None]]:
        return [((), self.value(status, details))]


GAUGES: Final = (
    Gauge("raftnode_start_time_seconds", "When the node started.", lambda s, d: _date(s.started_at)),
    Gauge(
        "raftnode_started_after_crash",
        "1 if the node's previous run crashed, was killed or failed.",
        lambda s, d: int(d.previous_end in CRASHES) if d.previous_end else None,
    ),
    Gauge("raftnode_clock_seconds", "The node's time of day.", lambda s, d: d.clock_ms / 1000),
    Gauge(
        "raftnode_has_leader",
        "1 if the node is the leader or knows a leader.",
        lambda s, d: int(s.leader_id is not None),
    ),
    Gauge(
        "raftnode_leader_contact_seconds", "Time since the leader's last message.", lambda s, d: _s(s.leader_contact_ms)
    ),
    Gauge("raftnode_term", "The node's current term.", lambda s, d: s.term),
    Gauge("raftnode_commit_index", "The last entry that is known to be committed.", lambda s, d: s.commit_index),
    Gauge("raftnode_applied_index", "The last applied entry.", lambda s, d: s.applied_index),
    Gauge("raftnode_last_log_index", "The last entry of the log.", lambda s, d: s.last_log_index),
    Gauge("raftnode_snapshot_index", "The last entry in the newest snapshot.", lambda s, d: s.snapshot_index),
    Gauge("raftnode_voters", "Voters in the configuration.", lambda s, d: sum(m.kind == "voter" for m in s.members)),
    Gauge(
        "raftnode_gateways",
        "Members that have registered an etcd gateway.",
        lambda s, d: sum(m.id in s.gateways for m in s.members),
    ),
    Gauge("raftnode_log_entries", "Entries in the log.", lambda s, d: s.last_log_index - s.first_log_index + 1),
    Gauge("raftnode_log_bytes", "Size of the log's files.", lambda s, d: d.log_bytes),
    Gauge("raftnode_snapshots_bytes", "Size of the stored snapshots.", lambda s, d: d.snapshot_bytes),
    Gauge("raftnode_snapshot_time_seconds", "When the newest snapshot was taken.", lambda s, d: _date(d.snapshot_at)),
    Gauge("raftnode_backup_time_seconds", "When the node last served a backup.", lambda s, d: _backup_time(d)),
    Gauge("raftnode_disk_free_bytes", "Free space on the data directory's disk.", lambda s, d: d.disk_free_bytes),
    Gauge("raftnode_disk_bytes", "Size of the data directory's disk.", lambda s, d: d.disk_bytes),
    Gauge("raftnode_storage_full", "1 while the node's disk is full.", lambda s, d: int(s.storage_state == "full")),
    Gauge("raftnode_damaged_files", "Damaged files that are not healed yet.", lambda s, d: len(s.damaged_files)),
    Gauge("raftnode_snapshot_failed", "1 if the latest snapshot failed.", lambda s, d: int(bool(s.snapshot_failure))),
    Gauge("raftnode_memory_bytes", "Resident memory of the node's process.", lambda s, d: d.memory_bytes),
    Gauge(
        "raftnode_memory_limit_bytes",
        "Memory that the node's machine, cgroups and rlimits allowed at its start.",
        lambda s, d: s.quota.memory_limit_bytes if s.quota else None,
    ),
    Gauge(
        "raftnode_data_bytes",
        "Size of the keys, values and leases in memory.",
        lambda s, d: s.quota.data_bytes if s.quota else None,
    ),
    Gauge(
        "raftnode_quota_bytes",
        "Size of the data from which writes that add data are refused.",
        lambda s, d: s.quota.quota_bytes if s.quota else None,
    ),
    Gauge(
        "raftnode_certificate_end_time_seconds",
        "When the node's TLS certificate expires.",
        lambda s, d: _date(s.tls.until) if s.tls else None,
    ),
    Gauge(
        "raftnode_authority_end_time_seconds",
        "When the certificate of the node's CA expires.",
        lambda s, d: _date(s.tls.authority_until) if s.tls else None,
    ),
    Gauge(
        "raftnode_client_end_time_seconds",
        "The earliest expiry of a recent client's certificate or token that is due for renewal.",
        lambda s, d: _client_end(s),
    ),
)
"""The figures that need no further label."""


class NodeMetrics(Collector):
    """The metrics of some nodes of one cluster or several."""

    def __init__(self, nodes: Sequence[NodeFigures]) -> None:
        self._nodes = nodes

    def collect(self) -> Iterator[Metric]:
        """Return one family after another, each with the samples of all nodes that know the figure."""
        return (family for family in self._families() if family.samples)

    def _families(self) -> Iterator[Metric]:
        """Return every family, even without samples."""
        for gauge in GAUGES:
            yield self._gauge(gauge.name, gauge.text, (), gauge.samples)
        yield self._gauge(
            "raftnode_info",
            "Always 1. The labels name the versions and the event loop.",
            ("version", "python", "event_loop"),
            _info,
        )
        yield self._gauge(
            "raftnode_tls_info",
            "Always 1 for a node with TLS. The labels identify its access.toml, revocations and tokens.",
            ("access", "revocations", "tokens"),
            _tls_info,
        )
        yield self._gauge("raftnode_finding", "1 if the node has this finding, otherwise 0.", ("code",), _findings)
        yield self._gauge("raftnode_role", "1 for the role that the node has, 0 for the others.", ("role",), _roles)
        yield self._gauge("raftnode_clients", "Connected clients, with and without TLS.", ("tls",), _clients)
        yield self._gauge(
            "raftnode_waiting", "Requests or TLS handshakes in each queue.", ("queue",), lambda s, d: _each(d.waiting)
        )
        yield self._gauge(
            "raftnode_member_up",
            "1 if the member can acknowledge an entry now, otherwise 0. Only a leader reports this.",
            ("member", "kind"),
            _verdicts,
        )
        yield self._gauge(
            "raftnode_member_unreachable",
            "1 if the node has been unable to connect to the member for an election timeout, otherwise 0.",
            ("member",),
            _unreachable,
        )
        yield self._gauge(
            "raftnode_member_lag_entries",
            "Entries of the leader's log that the member has not acknowledged. Only a leader reports this.",
            ("member", "kind"),
            _lags,
        )
        yield self._gauge(
            "raftnode_member_round_trip_seconds",
            "Round-trip time to a member, if the node has sent it anything in the last 10 s.",
            ("member",),
            _round_trips,
        )
        for name, text in COUNTERS.items():
            counter = CounterMetricFamily(f"raftnode_{name}", text, labels=LABELS)
            for node in self._nodes:
                counter.add_metric(_labels(node), node.status.counters.get(name, 0))
            yield counter
        yield self._refusals()
        cpu = CounterMetricFamily("raftnode_cpu_seconds", "CPU time of the node's process.", labels=LABELS)
        for node in self._nodes:
            cpu.add_metric(_labels(node), node.details.cpu_ms / 1000)
        yield cpu
        yield self._histogram("raftnode_fsync_seconds", "Duration of each log write and fsync.", lambda d: d.sync)
        yield self._histogram("raftnode_turn_seconds", "Duration of each busy event loop turn.", lambda d: d.turn)

    def _gauge(self, name: str, text: str, labels: tuple[str, ...], samples: Samples) -> Metric:
        family = GaugeMetricFamily(name, text, labels=LABELS + labels)
        for node in self._nodes:
            for values, value in samples(node.status, node.details):
                if value is not None:
                    family.add_metric([*_labels(node), *values], value)
        return family

    def _refusals(self) -> Metric:
        text = "Connections and requests of admitted clients that a limit refused."
        family = CounterMetricFamily("raftnode_limit_refusals", text, labels=(*LABELS, "limit"))
        for node in self._nodes:
            for limit, refusals in node.details.refusals.items():
                family.add_metric([*_labels(node), limit], refusals.total)
        return family

    def _histogram(self, name: str, text: str, durations: Callable[[NodeDetails], Durations | None]) -> Metric:
        family = HistogramMetricFamily(name, text, labels=LABELS)
        for node in self._nodes:
            found = durations(node.details)
            if found is not None:
                family.add_metric(_labels(node), _buckets(found), found.sum_us / 1e6)
        return family


Samples = Callable[[NodeStatus, NodeDetails], Iterable[tuple[Sequence[str], float | None]]]
"""Returns a node's figures, each with the values of the labels after `cluster` and `node`."""


def describe() -> list[tuple[str, str]]:
    """Return the name of each metric, as used in queries, and its description."""
    families = NodeMetrics(())._families()
    return [(f.name + "_total" * (f.type == "counter"), f.documentation) for f in families]


def metrics_text(nodes: Sequence[NodeFigures], accept: str = "") -> tuple[Iterator[bytes], str]:
    """Return the metrics of these nodes and their content type, in the newest format that `accept` (HTTP) allows.

    The text comes in parts, because writing all of it takes too long for one turn of a node's event loop.
    """
    encode, content_type = choose_encoder(accept)

    def parts() -> Iterator[bytes]:
        end = encode(_Families(()))  # "# EOF" in OpenMetrics, otherwise nothing
        families = NodeMetrics(nodes).collect()
        while part := list(islice(families, FAMILIES_AT_ONCE)):
            yield encode(_Families(part)).removesuffix(end)
        yield end

    return parts(), content_type


class _Families(Collector):
    """Families that have been collected already."""

    def __init__(self, families: Iterable[Metric]) -> None:
        self._families = families

    def collect(self) -> Iterable[Metric]:
        return self._families


def _labels(node: NodeFigures) -> list[str]:
    return [node.status.cluster_name, node.status.node_name]


def _info(status: NodeStatus, details: NodeDetails) -> list[tuple[Sequence[str], float]]:
    return [((status.version, details.python, details.event_loop), 1)]


def _tls_info(status: NodeStatus, details: NodeDetails) -> list[tuple[Sequence[str], float]]:
    tls = status.tls
    if tls is None or tls.mode == "off":
        return []
    digests = ("", "") if tls.revocations is None else (tls.revocations.enforced, tls.revocations.tokens)
    return [((tls.access or "none", *digests), 1)]


def _findings(status: NodeStatus, details: NodeDetails) -> list[tuple[Sequence[str], float]]:
    return _each(node_findings(status, details))


def _roles(status: NodeStatus, details: NodeDetails) -> list[tuple[Sequence[str], float]]:
    return [((role,), int(role == status.role)) for role in ROLES]


def _clients(status: NodeStatus, details: NodeDetails) -> list[tuple[Sequence[str], float]]:
    tls = status.tls
    return [] if tls is None else [(("yes",), tls.clients), (("no",), tls.plain_clients)]


def _verdicts(status: NodeStatus, details: NodeDetails) -> Iterator[tuple[Sequence[str], float]]:
    for member in status.members:
        if member.state is not None:
            yield (member.name, member.kind), int(member.state == MemberState.UP)


def _unreachable(status: NodeStatus, details: NodeDetails) -> Iterator[tuple[Sequence[str], float]]:
    for member in status.members:
        if member.id != status.node_id:
            yield (member.name,), int(member.id in status.cannot_dial)


def _lags(status: NodeStatus, details: NodeDetails) -> Iterator[tuple[Sequence[str], float]]:
    for member in status.members:
        if status.role == "leader" and member.id != status.node_id:
            yield (member.name, member.kind), status.last_log_index - (member.match_index or 0)


def _round_trips(status: NodeStatus, details: NodeDetails) -> Iterator[tuple[Sequence[str], float]]:
    names = {member.id: member.name for member in status.members}
    for member, us in details.round_trip_us.items():
        yield (names.get(member, str(member)),), us / 1e6


def _each(figures: Mapping[str, int]) -> list[tuple[Sequence[str], float]]:
    return [((name,), int(value)) for name, value in figures.items()]


def _buckets(durations: Durations) -> list[tuple[str, float]]:
    """Return the buckets in the form of Prometheus: the number of durations up to each limit in seconds."""
    found = [(repr((1 << number) / 1e6), seen) for number, seen in enumerate(accumulate(durations.counts))]
    return [*found[:-1], ("+Inf", sum(durations.counts))]


def _backup_time(details: NodeDetails) -> float | None:
    """Return None for a backup in the future, because its time would silence an alert until then."""
    saved = _date(details.backup_at)
    return None if saved is None or saved > details.clock_ms / 1000 + 1 else saved


def _client_end(status: NodeStatus) -> float | None:
    """Leave out the gateways, because each reports its own certificate, and sees a renewal before the nodes do."""
    if status.tls is None:
        return None
    gateways = {member.name + GATEWAY_SUFFIX for member in status.members}
    ends = [end for name, end in status.tls.ending_certificates.items() if name not in gateways]
    return _date(min([*ends, *status.tls.ending_tokens.values()], default=""))


def _date(text: str) -> float | None:
    return datetime.fromisoformat(text).timestamp() if text else None


def _s(milliseconds: int | None) -> float | None:
    return None if milliseconds is None else milliseconds / 1000
