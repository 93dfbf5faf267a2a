"""Gathers the facts for the doctor, all through `Cluster`."""

import os
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import chain
from typing import Final, NamedTuple

from raftctl.cluster.access import look_at_access
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import ROUND_S, NodeReport, ahead_by_id, ask_details
from raftctl.cluster.gateway_probe import ask_gateways
from raftctl.cluster.health import view_of
from raftctl.cluster.view import Member, View
from raftctl.diagnosis.event_checks import REFUSED_S
from raftctl.diagnosis.event_reader import EventReader
from raftctl.diagnosis.findings import UNKNOWN_TIME, Facts, usual_clock
from raftctl.diagnosis.load import may_be_load, measure_load
from raftctl.diagnosis.remedies import find_remedies, nodes_with_credentials
from raftctl.events.clocks import clock_offsets, median_ahead, with_right_times, without_future
from raftctl.events.ordering import in_order
from raftctl.local.cluster_files import holder_of, is_surely_here
from raftnode.client.dispatch.fanout import Answers
from raftnode.client.errors import ConnectionDenied
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.system import machine_id
from raftnode.config.values import FUTURE_S, rfc3339
from raftnode.wire.address import same_address
from raftnode.wire.client import EventRecord, GetStatus, NodeStatus, StatusResult
from raftnode.wire.hello import REJECT_REMOVED, REJECT_TLS_EXPIRED, REJECT_TLS_NOT_YET
lazy from raftctl.diagnosis.node_directory import NodeProcess, find_process

DETAILS_S: Final = 2.0
REMOVED_S: Final = 1.0

DATES: Final = (REJECT_TLS_EXPIRED, REJECT_TLS_NOT_YET)
"""The codes for refusing a certificate because of its dates."""


def gather(
    cluster: Cluster,
    cluster_file: ClusterFile | None = None,
    authority: str = "",
    unstopped: Iterable[str] = (),
    deployment: str = "",
    reader: EventReader | None = None,
) -> Facts:
    """Ask every node for its status, its details and its events. Raises Unreachable if none answers.

    `authority` is the CA's directory. `unstopped` adds to `NodeDetails.unstopped`, which nodes of 0.4.0 lack.
    `deployment` is the caller's cluster file of `raftctl deploy`, which overrides the one that the nodes name.
    """
    begun = cluster.now
    statuses, asked = cluster.statuses(ROUND_S)
    view = view_of(statuses, asked, cluster.now)
    answered_at = _time_of_answer(view, begun, cluster.now)
    members = {m.id for m in view.members}
    places = {m.status.node_name: m.route for m in view.members if m.status is not None}
    removed = {a: answer.status for a, answer in asked.answers.items() if answer.status.node_id not in members}
    # Ask for the details first, because they show why nodes are slow, and slow nodes may leave no time for the rest.
    found, silent, denial = ask_details(cluster, [*places.values(), *removed], cluster.deadline.capped(DETAILS_S))
    nodes = {name: found[address] for name, address in places.items() if address in found}
    live = {} if cluster.is_recorded else {m.id: nodes[m.name] for m in view.members if m.name in nodes}
    reader = reader or EventReader()
    streams = reader.read(cluster, view, ahead_by_id(live))
    refused = _refused_as_removed(chain.from_iterable(streams), rfc3339(cluster.now - REFUSED_S))
    late = dict(_ask_removed(cluster, refused, removed))
    removed |= late
    found |= ask_details(cluster, late, cluster.deadline.capped(REMOVED_S))[0]
    foreign_nodes = ask_details(cluster, asked.foreign_ids, cluster.deadline.capped(DETAILS_S), any_cluster=True)[0]
    offsets = clock_offsets(ahead_by_id(live))
    # A bundle may be from another machine, or old.
    machine = "" if cluster.is_recorded else machine_id()
    processes = dict(_find_processes(view, nodes, machine, cluster_file)) if machine else {}
    if stopped := _stopped_members(view, processes, asked):
        view = view_of(statuses, asked, cluster.now, stopped)
    described = {name: node.details for name, node in nodes.items()}
    described |= {s.node_name: found[address].details for address, s in removed.items() if address in found}
    here = {name: (d.process, d.data_dir) for name, d in described.items() if machine and d.machine == machine}
    here |= {name: (found.process, found.data_dir) for name, found in processes.items() if found.process is not None}
    ahead = usual_clock(nodes.values())
    # A single node may be right although `usual_clock()` prefers this machine's clock.
    future = cluster.now + max(ahead, median_ahead(ahead_by_id(live))) + FUTURE_S
    events = with_right_times(in_order(streams, offsets, future), offsets)
    deployment = deployment or next(filter(None, (node.details.deployed_from for node in nodes.values())), "")
    remedies = find_remedies(
        *(path for _, path in here.values()),
        is_embedded=view.is_embedded,
        deployment=deployment,
        with_credentials=nodes_with_credentials(view, found),
        view=view,
        cluster_file=cluster_file,
    )
    stopped_gateways = remedies.stopped_gateways(view)
    old_addresses = set(unstopped)
    for node in nodes.values():
        old_addresses.update(node.details.unstopped)
    replaced = _ask_replaced(cluster, view, old_addresses)
    facts = Facts(
        now=cluster.now + ahead,
        asked_at=answered_at + ahead,
        view=view._replace(problems=tuple(map(remedies.adapt, view.problems))),
        setup=remedies,
        nodes=nodes,
        failures=asked.reasons,
        undescribed={name: silent[address] for name, address in places.items() if address in silent},
        denial=denial,
        not_listening=asked.not_listening,
        unreached=asked.unreached,
        events=without_future(events, future, UNKNOWN_TIME),
        unread=reader.unread,
        processes=processes,
        apart={name for name, (process, path) in here.items() if _is_apart((view.name, name), process, path)},
        elsewhere=dict(_find_moved(view, asked)),
        twins=_find_twins(asked),
        foreign_directories={address: node.details.data_dir for address, node in foreign_nodes.items()},
        machine=machine,
        refusing_clocks=dict(_find_refusing_clocks(view, asked)),
        removed={a: (status, found.get(a)) for a, status in removed.items()} if view.leader is not None else {},
        gone=frozenset(refused) - {str(status.node_id) for status in removed.values()},
        cluster_file=cluster_file,
        access=look_at_access(cluster, view, authority),
        gateways=() if cluster.is_recorded else ask_gateways(view, cluster.authorities, stopped=stopped_gateways),
        replaced=replaced.running,
        replaced_unchecked=replaced.unchecked,
    )
    if denial is None and not cluster.is_recorded and may_be_load(facts):
        return replace(facts, high_load=measure_load(cluster, view))
    return facts


class _Replaced(NamedTuple):
    running: dict[str, NodeStatus]
    unchecked: list[str]


def _ask_replaced(cluster: Cluster, view: View, addresses: set[str]) -> _Replaced:
    """Look at these addresses for nodes whose cluster has this one's name, but another id.

    Silence means that a node is stopped only if this machine reaches a member at its own address.
    """
    if cluster.is_recorded or not addresses:
        return _Replaced({}, [])
    answering = [member for member in view.members if member.status is not None]
    is_direct = any(not member.answered_at for member in answering)
    asked = set(addresses)
    if not is_direct:
        # An endpoint may be only another name for a member, whose own address was then not awaited.
        asked.update(member.address for member in answering if member.address)
    found = cluster.ask(sorted(asked), GetStatus(0), cluster.deadline.capped(DETAILS_S), any_cluster=True)

    running = {}
    for address, answer in sorted(found.answers.items()):
        if answer.status.cluster_id == view.cluster_id:
            is_direct = True
        elif address in addresses and answer.status.cluster_name == view.name:
            running[address] = answer.status
    if is_direct:
        return _Replaced(running, [])
    return _Replaced(running, sorted(addresses - found.answers.keys()))


def _time_of_answer(view: View, begun: float, ended: float) -> float:
    """Return when the leader gave its status, by this machine's clock, between the begin and the end of the round.

    The round may have continued for silent nodes. The time comes from the leader's own clock, which may be wrong.
    """
    if view.leader is None:
        return ended
    try:
        answered = datetime.fromisoformat(view.leader.started_at).timestamp() + view.leader.uptime_ms / 1000
    except ValueError:
        return ended
    return min(max(answered, begun), ended)


def _is_apart(node: tuple[str, str], process: int, data_dir: str) -> bool:
    """Return whether a node on this machine is in a container: it has other files, processes or another network.

    `node` has the names of its cluster and of the node itself.
    """
    if holder_of(data_dir) not in (node, None):
        # Here, its number may be that of another process.
        return True
    for kind in ("mnt", "net", "pid"):
        try:
            if os.readlink(f"/proc/{process}/ns/{kind}") != os.readlink(f"/proc/self/ns/{kind}"):
                return True
        except PermissionError:
            # The process belongs to another user, but need not be in a container.
            return False
        except OSError:
            # The number belongs to a process list of a container.
            return True
    return False


def _refused_as_removed(events: Iterable[EventRecord], begin: str) -> dict[str, str]:
    """Return the addresses of the removed nodes that were refused since `begin`, by their ids."""
    refused, addresses = set[str](), dict[str, str]()
    for event in events:
        data = event.data
        if event.type == "member.removed" and data.get("address"):
            addresses[str(data.get("id"))] = str(data["address"])
        elif event.type == "node.refused" and data.get("code") == REJECT_REMOVED and event.ts >= begin:
            refused.add(str(data.get("peer")))
    return {node: address for node, address in addresses.items() if node in refused}


def _ask_removed(
    cluster: Cluster, refused: Mapping[str, str], answered: Container[str]
) -> Iterator[tuple[str, NodeStatus]]:
    """Give the removed nodes that still run, by their addresses. A stopped one is no longer a problem."""
    wanted = [address for address in refused.values() if address not in answered]
    found = cluster.ask(wanted, GetStatus(0), cluster.deadline.capped(REMOVED_S))
    for address, answer in found.answers.items():
        if str(answer.status.node_id) in refused:
            yield address, answer.status


def _find_moved(view: View, asked: Answers[StatusResult]) -> Iterator[tuple[str, str]]:
    """Give the members that answer only at another address, with that address."""
    for member in view.members:
        found = [address for address, answer in asked.answers.items() if answer.status.node_id == member.id]
        if found and not any(same_address(address, member.address) for address in found):
            yield member.name, found[0]


def _find_refusing_clocks(view: View, asked: Answers[StatusResult]) -> Iterator[tuple[str, str]]:
    """Give the members that refuse our certificate because of its dates, although others have accepted it."""
    for member in view.members:
        failure = asked.failures.get(member.address)
        if isinstance(failure, ConnectionDenied) and failure.by_node and failure.code in DATES:
            yield member.name, failure.reason


def _find_twins(asked: Answers[StatusResult]) -> dict[str, list[str]]:
    """Return the members as which several processes answer. One process may answer at several addresses."""
    processes: dict[str, dict[str, str]] = {}
    for address, answer in asked.answers.items():
        status = answer.status
        processes.setdefault(status.node_name, {}).setdefault(status.started_at, address)
    return {name: list(found.values()) for name, found in processes.items() if len(found) > 1}


def _find_processes(
    view: View, nodes: Mapping[str, NodeReport], machine: str, file: ClusterFile | None
) -> Iterator[tuple[str, NodeProcess]]:
    """Give the silent members whose data directories are on this machine."""
    beside = [(name, node.details.data_dir) for name, node in nodes.items() if node.details.machine == machine]
    for member in view.members:
        if member.status is not None:
            continue
        for directory in dict.fromkeys(_likely_directories(member, beside, file)):
            found = find_process(directory) if os.path.isdir(directory) else None
            if found is None or (found.node_id, found.cluster_id) != (member.id, view.cluster_id):
                continue
            # An unused directory may be a copy, as a recovery leaves one, of a member on another machine.
            if found.process is not None or is_surely_here(member.address):
                yield member.name, found
                break


def _stopped_members(view: View, processes: Mapping[str, NodeProcess], asked: Answers[StatusResult]) -> set[int]:
    """Return the ids of the members whose silence has nothing to do with the network."""
    stopped = set()
    for member in view.members:
        found = processes.get(member.name)
        # A peer may still hear from a process that is hidden in a container.
        if found is None or member.id in asked.heard:
            continue
        if found.is_stopped or (found.process is None and member.address in asked.not_listening):
            stopped.add(member.id)
    return stopped


def _likely_directories(member: Member, beside: Sequence[tuple[str, str]], file: ClusterFile | None) -> Iterator[str]:
    """Give the likely data directories of a member: from the cluster file, or another's path with its name."""
    node = file.node(member.name) if file is not None else None
    if node is not None and node.data_dir is not None:
        yield node.data_path
    for name, directory in beside:
        yield "/".join(member.name if part == name else part for part in directory.split("/"))
