"""Asks a node that runs on this machine, and finds its problems. For `raftctl doctor --data-dir`.

A directory shows that a node runs, but not whether it works. So the node is asked. It answers its own machine even if
the network is cut, and names the members to which it cannot connect.
"""

import errno
import os
import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from raftctl.cluster.fetch import NodeReport
from raftctl.cluster.health import build_view
from raftctl.cluster.problems import (
    COPIED,
    COPY_ADVICE,
    HEARD_MS,
    describe_copies,
    has_reached,
    hosts_of,
    is_out_of_reach,
)
from raftctl.cluster.split import describe_side, find_sides, split_headline
from raftctl.diagnosis import nodes, settings
from raftctl.diagnosis.damage import find_damaged_files
from raftctl.diagnosis.findings import (
    AT_AUTHORITY,
    Facts,
    Finding,
    Severity,
    about_revocation,
    find_large_files,
)
from raftctl.diagnosis.members import member_findings
from raftctl.diagnosis.node_directory import NodeDirectory, NodeProcess, read_settings
from raftctl.diagnosis.remedies import MANUAL_PAGE, Manual, Step, Target, find_remedies
from raftctl.diagnosis.votes import two_clusters
from raftctl.local.cluster_files import is_of_this_machine, is_surely_here
from raftctl.local.credentials import load_credentials
from raftctl.recovery.survivors import voters_of
from raftnode.cli_common.advice import Advice, Arguments, advise, keep_option, raftctl, render
from raftnode.cli_common.errors import CommandError, system_error
from raftnode.cli_common.old_nodes import too_old_error
from raftnode.cli_common.text import quote
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.errors import NodeTooOld
from raftnode.config import data_files
from raftnode.config.cluster_file import join_command
from raftnode.config.tls_path import tls_dir_of
from raftnode.config.values import parse_duration
from raftnode.storage.address_overrides import read_overrides
from raftnode.storage.data_dir import DataDirError
from raftnode.wire import legacy
from raftnode.wire.address import cannot_connect, normal_address, parse_address, same_address
from raftnode.wire.client import GetDetails, GetStatus, MemberState, MemberStatus, NodeStatus, have_certificates
from raftnode.wire.codes import dial_refusal
from raftnode.wire.details import NodeDetails, decode_details
from raftnode.wire.frame import FrameError
from raftnode.wire.hello import (
    DISTRUST,
    REJECT_CLUSTER,
    REJECT_DENIED,
    REJECT_INSTANCE,
    REJECT_REMOVED,
    REJECT_TLS_EXPIRED,
    REJECT_TLS_NOT_YET,
)
from raftnode.wire.versions import is_too_old
lazy from raftnode.client.connections.tls import TlsConfig

ASK_S: Final = 1.0
"""How long a node on this machine has for an answer."""

ELECTION_S: Final = 4.0
"""How long to wait for a node to find a leader, because an election may be under way."""

POLL_S: Final = 0.2

TOLD: Final = (MemberState.LOST_LOG, MemberState.STUCK, MemberState.CATCHING_UP, "joining")
"""The states of a running node that are judged with its leader's status."""


@dataclass(frozen=True)
class RunningNode:
    """The results of asking a running node."""

    address: str
    """Where it listens."""
    known_address: str
    """The address that the other members use for it."""
    status: NodeStatus | None = None
    details: NodeDetails | None = None
    failure: str = ""
    """Why it did not give its status."""
    unreachable: str = ""
    """Why it does not answer at `known_address`, if the members do not reach it there either; else empty."""
    unconfirmed: str = ""
    """Why it does not answer this machine at `known_address`, if no member could be asked about that; else empty."""
    is_gone: bool = False
    """Whether it does not give its status because its machine has lost the address at which it listens."""
    is_announced: bool = False
    """Whether `raftctl member update` set `known_address` while the node was cut off from the others."""
    barred: Mapping[int, str] = field(default_factory=dict)
    """Why other members cannot connect to it, by their ids. Not checked if the node follows a leader."""
    answers_here: bool = True
    """False: this machine has tried `known_address`, and has not reached the node there."""
    credentials: str = ""
    """The directory of the credentials for asking it; empty: without TLS."""
    others: Sequence[MemberStatus] = ()
    silent: Mapping[int, str] = field(default_factory=dict)
    """Why other members did not answer this machine, by their ids. Checked only if the node has no leader."""
    is_cut_off: bool = False
    """Whether not even the machines of the others answered."""
    copied_on: Sequence[str] = ()
    """The hosts of two processes that run as this node because its data directory was copied; empty: only one runs."""
    leader: NodeStatus | None = None
    """The leader's status, which shows whether the node stores entries; None: this node leads, or none answered."""
    foreign: Sequence[NodeStatus] = ()
    """The statuses of the other clusters' nodes that refuse it at its members' addresses."""

    @property
    def is_in_touch(self) -> bool:
        """Whether it leads, or has just heard from a leader."""
        status = self.status
        if status is None or status.role == "leader":
            return status is not None
        contact = status.leader_contact_ms
        return status.leader_id is not None and contact is not None and contact <= _patience_ms(self.details)


def _patience_ms(details: NodeDetails | None) -> float:
    timeout = details.settings.get("raft.election_timeout_max", "") if details is not None else ""
    try:
        return max(float(HEARD_MS), parse_duration(timeout.strip('"')) * 1000)
    except ValueError:
        return float(HEARD_MS)


# Ask.


def ask_running_node(directory: NodeDirectory) -> RunningNode | None:
    """Ask the node that runs on a data directory for its state; None if none runs there, or its process is stopped.

    Raises UsageError if the node is too old, because its status would be misread.
    """
    process = directory.process
    if process is None or process.process is None or process.is_stopped:
        return None
    known = _known_address(process)
    address = _local(process.listen or known)
    credentials = _credentials(process.data_dir)
    try:
        trust = load_credentials(credentials) if credentials else None
    except CommandError as error:
        return RunningNode(address, known, failure=f"{error.what}: {error.why}")
    wait_limit = Deadline(ELECTION_S)
    details = None
    while True:
        asked = ask_all([address], GetStatus(0), Deadline(ASK_S), trust=trust)
        answer = asked.answers.get(address)
        if answer is None:
            reason = asked.reasons.get(address) or "no answer in time"
            is_gone = _has_lost_address(directory, process, address, trust)
            return RunningNode(address, known, failure=reason, is_gone=is_gone, credentials=credentials)
        status = answer.status
        if (status.cluster_id, status.node_id) != (process.cluster_id, process.node_id):
            reason = f"{status.node_name} of cluster {status.cluster_name} answers there"
            return RunningNode(address, known, failure=reason, credentials=credentials)
        if is_too_old(status.version):
            old = NodeTooOld(address, status.node_name, status.version)
            raise too_old_error([old], "this raftctl would misread its status, so it has checked nothing")
        if details is None:
            described = ask_all([address], GetDetails(0), Deadline(ASK_S), trust=trust).answers.get(address)
            details = _decode(described.details) if described is not None else None
        known = next((m.address for m in status.members if m.id == status.node_id), known)
        others = [m for m in status.members if m.id != status.node_id]
        found = RunningNode(address, known, status, details, credentials=credentials, others=others)
        if found.is_in_touch or not wait_limit.pause(POLL_S):
            break
    refusing = [m.address for m in others if dial_refusal(status, m.id) == REJECT_CLUSTER]
    foreign = ask_all(refusing, GetStatus(0), Deadline(ASK_S), trust=trust).answers
    found = replace(found, foreign=[answer.status for answer in foreign.values()])
    if found.is_in_touch and status.role != "leader":
        there = ask_all([status.leader_address], GetStatus(0, probe=True), Deadline(ASK_S), trust=trust)
        answer = there.answers.get(status.leader_address)
        leader = answer.status if answer is not None else None
        copied_on = hosts_of(status.node_id, [leader] if leader is not None else [])
        return replace(found, leader=leader, copied_on=copied_on)
    # The nodes may not have noticed a broken connection yet, because a dead connection looks open for a while.
    wanted = [known, *(m.address for m in others if not found.is_in_touch)]
    there = ask_all(wanted, GetStatus(0), Deadline(ASK_S), trust=trust)
    failures = {address: there.reasons.get(address, "no answer in time") for address in wanted}
    failures = {address: reason for address, reason in failures.items() if address not in there.answers}
    told = [a.status for a in there.answers.values() if a.status.cluster_id == status.cluster_id]
    own = there.answers.get(known)
    announced = _announced_address(status, told)
    if announced and not same_address(announced, known):
        known = announced
        asked = ask_all([known], GetStatus(0), Deadline(ASK_S), trust=trust)
        own = asked.answers.get(known)
        if own is None:
            failures[known] = asked.reasons.get(known, "no answer in time")
        found = replace(found, known_address=known, is_announced=True)
    if own is not None and own.status.instance_id != status.instance_id:
        failures[known] = f"{own.status.node_name} of cluster {own.status.cluster_name} answers there"
    elif own is None and not is_of_this_machine(known):
        failures[known] = "this machine does not have that address"
    silent = {m.id: failures[m.address] for m in others if m.address in failures}
    is_cut_off = bool(silent) and all(m.address in there.unreached for m in others)
    node = status.node_id
    if status.role == "leader":
        # Only the other members can see that two processes run as one member.
        asked = ask_all([m.address for m in others], GetStatus(0), Deadline(ASK_S), trust=trust)
        told += [a.status for a in asked.answers.values() if a.status.cluster_id == status.cluster_id]
    barred = {s.node_id: s.cannot_dial[node] for s in told if node in s.cannot_dial and not dial_refusal(s, node)}
    found = replace(found, barred=barred, silent=silent, is_cut_off=is_cut_off, copied_on=hosts_of(node, told))
    return _with_own_failure(found, node, failures[known], told) if known in failures else found


def _with_own_failure(found: RunningNode, node: int, failure: str, told: Sequence[NodeStatus]) -> RunningNode:
    """Note that this machine does not reach the node at its address. The members' statuses decide what that means."""
    found = replace(found, answers_here=False)
    if any(status.node_id != node for status in told):
        return replace(found, unreachable=failure) if is_out_of_reach(node, told) else found
    if not found.is_in_touch and is_surely_here(found.known_address):
        # The members would connect to this very machine.
        return replace(found, unreachable=failure)
    return replace(found, unconfirmed=failure)


def _has_lost_address(directory: NodeDirectory, process: NodeProcess, address: str, trust: TlsConfig | None) -> bool:
    """Return whether the address at which a silent node listens is gone. A node in a container has other addresses."""
    if is_of_this_machine(address):
        return False
    # The process of another user is hidden, so only its leader can tell.
    with suppress(OSError):
        if os.readlink(f"/proc/{process.process}/ns/net") != os.readlink("/proc/self/ns/net"):
            return False
    asked = ask_all(_other_voters(directory, process), GetStatus(0, probe=True), Deadline(ASK_S), trust=trust)
    statuses = [answer.status for answer in asked.answers.values()]
    return not any(s.cluster_id == process.cluster_id and has_reached(s, process.node_id) for s in statuses)


def ask_occupant(directory: NodeDirectory) -> RunningNode | None:
    """Ask the program that has the address of a node that does not run; None if it is no node, or does not say."""
    process, obstacle = directory.process, directory.obstacle
    if process is None or process.process is not None or obstacle is None or system_error(obstacle) != errno.EADDRINUSE:
        return None
    return ask_address(process)


def ask_address(process: NodeProcess) -> RunningNode | None:
    """Ask for the status at the address where a directory's node listens; None if no node gives one."""
    known = _known_address(process)
    address, credentials = _local(process.listen or known), _credentials(process.data_dir)
    try:
        trust = load_credentials(credentials) if credentials else None
    except CommandError:
        # The doctor's finding about the certificate says why.
        return None
    answer = ask_all([address], GetStatus(0), Deadline(ASK_S), trust=trust).answers.get(address)
    return None if answer is None else RunningNode(address, known, answer.status, credentials=credentials)


def _announced_address(own: NodeStatus, others: Sequence[NodeStatus]) -> str:
    """Return the node's address in a newer configuration that it does not have yet; empty: there is none."""
    newest = max(others, key=lambda status: status.configuration_index, default=own)
    if newest.configuration_index <= own.configuration_index:
        return ""
    return next((m.address for m in newest.members if m.id == own.node_id), "")


def _decode(details: bytes) -> NodeDetails | None:
    try:
        return decode_details(details)
    except FrameError:
        # The node has another version. Its status is enough.
        return None


def _known_address(process: NodeProcess) -> str:
    try:
        move = read_overrides(process.data_dir).get(process.node_id)
    except DataDirError:
        return process.address
    return process.address if move is None else move.new


def _credentials(data_dir: str) -> str:
    """Return the directory with the node's own certificate, if it speaks TLS."""
    directory = str(tls_dir_of(data_dir))
    try:
        mode = read_settings(data_dir).tls_mode
    except CommandError:
        mode = None
    return directory if mode != "off" and os.path.exists(os.path.join(directory, "node.crt")) else ""


def _local(address: str) -> str:
    """Return the local address of a node that listens at `address`, which may stand for all addresses."""
    host, port = normal_address(address)
    return {"0.0.0.0": f"127.0.0.1:{port}", "::": f"[::1]:{port}"}.get(host, address)


def own_address(towards: Sequence[str], port: int) -> str:
    """Return the address with which this machine connects to other members; empty: not known. Sends nothing."""
    for address in towards:
        host, there = parse_address(address)
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            socket.inet_pton(family, host)
            with socket.socket(family, socket.SOCK_DGRAM) as sock:
                sock.connect((host, there))
                own = sock.getsockname()[0]
        except OSError:
            continue
        return f"[{own}]:{port}" if family == socket.AF_INET6 else f"{own}:{port}"
    return ""


# Judge.


def _remedies(process: NodeProcess) -> Manual:
    return find_remedies(process.data_dir, is_embedded=process.is_embedded)


def diagnose_running(directory: NodeDirectory, node: RunningNode) -> Iterator[Finding]:
    """Give the problems of a running node."""
    status, process = node.status, directory.process
    assert process is not None, "it runs"
    if status is None:
        yield _silent(directory, process, node)
        return
    if status.storage_state != "ok":
        text = f"the disk of {status.node_name} is full: it cannot store new entries"
        large = find_large_files(process.data_dir)
        finding = Finding(Severity.CRITICAL, "disk.full", status.node_name, text, large, status.node_name)
        yield finding.shared("the disks of {} are full", "no new entries can be stored")
    for damaged in find_damaged_files(Facts(time.time(), build_view([status]))):
        yield damaged._replace(next=render(damaged.next, lambda words: (*words, "-e", node.address, *_with(node))))
    if node.copied_on:
        text = describe_copies(status.node_name, node.copied_on)
        yield Finding(
            Severity.CRITICAL, COPIED, status.node_name, text, _ask_all_command(node), evidence=(COPY_ADVICE,)
        )
    if sides := find_sides([node.leader or status, *node.foreign], status.cluster_name):
        yield two_clusters(Severity.CRITICAL, sides)
    refused = list(_refusals(process, node, status))
    yield from refused
    if refused:
        # Other problems would only be consequences of this one.
        return
    if node.unreachable:
        yield _moved(process, node, status)
    elif node.barred and not (node.is_in_touch and node.answers_here):
        yield _barred(process, node, status)
    elif not node.is_in_touch:
        yield _without_leader(process, node, status)
    elif status.cannot_dial:
        text = "; ".join(_cannot_dial(node, status))
        yield Finding(Severity.WARNING, "connection.failed", status.node_name, text, _ask_all_command(node))
    if node.unconfirmed:
        yield _unconfirmed(node, status)
    if node.leader is not None:
        yield from _seen_by_leader(process, node, status, node.leader)
    if node.details is not None:
        yield from _own_findings(directory, status, node.details)


def address_taken(directory: NodeDirectory, occupant: RunningNode) -> Finding:
    """Another node has the address. It may be the successor of this one, so do not advise to stop it."""
    status, content = occupant.status, directory.content
    assert status is not None, "it has answered"
    name, whose = content.node or content.data_dir, "this cluster"
    if status.cluster_id != content.cluster_id:
        whose = f"another cluster ({status.cluster_name}, {status.cluster_id})"
    text = f"{name} cannot start: {status.node_name} of {whose} runs at {occupant.address}"
    evidence: tuple[str, ...] = (
        f"if that node has replaced this one, as after a recovery, never start a node on {content.data_dir} again",
        f"otherwise stop that node, or set node.listen in {data_files.SETTINGS}",
    )
    if status.cluster_id != content.cluster_id and status.cluster_name == content.cluster_name:
        here = f"{content.data_dir} has the data of cluster id {content.cluster_id}"
        evidence = (f"{split_headline([status])}: {describe_side(status)}; {here}", *evidence)
    look = raftctl("status -e", occupant.address, *_with(occupant))
    return Finding(Severity.CRITICAL, "address.taken", name, text, look, evidence=evidence)


def _silent(directory: NodeDirectory, process: NodeProcess, node: RunningNode) -> Finding:
    """The node runs but does not give its status: say what was checked, and what was not."""
    name = directory.content.node or process.data_dir
    text = f"{name} runs as process {process.process}, but its status could not be read: {node.failure}"
    looked = "its data, settings and certificate were examined; its connections and its leader were not"
    if process.is_embedded and directory.certificate is None and not directory.certificate_problem:
        looked = (
            "only its data and node.toml were examined; if its program gives credentials=, add that directory to the "
            "next command: --credentials DIR"
        )
    if node.is_gone:
        others = _other_voters(directory, process)
        port = parse_address(node.address)[1]
        new, reach = own_address(others, port) or f"HOST:{port}", _at(others) + _with(node)
        text = f"{name} listens at {node.address}, but this machine no longer has that address"
        evidence = (
            _listen_at(new),
            advise("then update its address in the cluster", "member update", name, "--address", new, *reach),
            f"full procedure: MOVE A NODE TO ANOTHER ADDRESS in {MANUAL_PAGE}",
        )
        edit = _remedies(process).change_settings(Target(name, process.data_dir, name))
        return Finding(Severity.CRITICAL, "address.gone", name, text, evidence=evidence).with_step(edit)
    look = raftctl("status -e", node.address, *_with(node))
    return Finding(Severity.WARNING, "node.silent", name, text, look, name, (looked,))


def _other_voters(directory: NodeDirectory, process: NodeProcess) -> list[str]:
    members = voters_of(directory.content.members) if directory.content.members else []
    return [voter.address for voter in members if voter.id != process.node_id and voter.address]


def _at(addresses: Sequence[str]) -> Arguments:
    return ("-e", ",".join(addresses)) if addresses else ()


def _refusals(process: NodeProcess, node: RunningNode, status: NodeStatus) -> Iterator[Finding]:
    """Give the reasons why other members refuse this node, or it refuses them."""
    found: dict[tuple[str, str], list[MemberStatus]] = {}
    for member in node.others:
        if code := dial_refusal(status, member.id):
            found.setdefault((code, status.cannot_dial[member.id]), []).append(member)
    name, others = status.node_name, [m.address for m in node.others]
    remedies, target = _remedies(process), Target(name, process.data_dir)
    for (code, reason), members in found.items():
        names = ", ".join(m.name or str(m.id) for m in members)
        text, evidence = f"{name} and {names} reject each other: {reason}", tuple[str, ...]()
        if code == REJECT_INSTANCE and status.last_log_index:
            # If the others were wiped, this may be the last copy of the data.
            evidence = (f"the log of {name} ends at entry {status.last_log_index}: keep its data",)
            command: str = _ask_all_command(node)
        elif code in (REJECT_INSTANCE, REJECT_REMOVED):
            text = f"{names} refuse{'s' * (len(members) == 1)} {name}: {reason}"
            address = _right_address(process, node) if node.unreachable else node.known_address
            join = join_command(others, name, address or "HOST:PORT", Path(process.data_dir))
            options = keep_option(have_certificates([status])) + _reach(node)
            command, _, evidence = remedies.rebuild(target, join, options)
            if code == REJECT_REMOVED:
                command = remedies.stop_removed(target, process.process or 0).command
        elif code in (REJECT_TLS_EXPIRED, REJECT_TLS_NOT_YET):
            otherwise = "if the clocks are right, renew the expired certificate"
            command, _, evidence = remedies.on_host(name, Step(nodes.SET_CLOCK, "", (otherwise,)))
        elif code == REJECT_DENIED:
            # Either side may be the revoked one, and only the reason names it.
            command, evidence = about_revocation(names if legacy.names_node(reason, names) else name)
        elif code in DISTRUST:
            suspects, evidence = [name], (AT_AUTHORITY,)
            if sum(dial_refusal(status, m.id) in DISTRUST for m in node.others) == 1:
                suspects.append(names)
                evidence = (f"the invalid certificate may belong to {name} or to {names}", AT_AUTHORITY)
            command, _, evidence = remedies.renew(suspects, *evidence)
        else:
            command = raftctl("status -e", members[0].address, *_with(node))
        severity = Severity.WARNING if node.is_in_touch else Severity.CRITICAL
        yield Finding(severity, "node.refused", name, text, command, evidence=evidence)


def _with(node: RunningNode) -> Arguments:
    return ("--credentials", node.credentials) if node.credentials else ()


def _reach(node: RunningNode) -> Arguments:
    """Return the options with which a command talks to the other members from this machine."""
    return _at([member.address for member in node.others]) + _with(node)


def _ask_all_command(node: RunningNode) -> Advice:
    """Return the command that asks the whole cluster, from this machine."""
    return raftctl("doctor -e", node.address, *_with(node))


def _right_address(process: NodeProcess, node: RunningNode) -> str:
    """Return the address that the other members should use for a node; empty: not known."""
    listen = process.listen or node.address
    host, port = normal_address(listen)
    return own_address([m.address for m in node.others], port) if host in ("0.0.0.0", "::") else listen


def _moved(process: NodeProcess, node: RunningNode, status: NodeStatus) -> Finding:
    """The node does not answer at the address that the other members use."""
    name, new = status.node_name, _right_address(process, node)
    is_alone = bool(node.others) and len(node.silent) == len(node.others)
    whose = f"{name} is listed" if is_alone else f"the other members expect {name}"
    text = f"{whose} at {node.known_address}, where it does not answer: {node.unreachable}"
    evidence = [f"it listens at {process.listen or node.address}", *_cannot_dial(node, status)]
    remedies = _remedies(process)
    if not new or same_address(new, node.known_address) or remedies.has_fixed_addresses:
        check = f"raftnode config check --data-dir {quote(process.data_dir)}"
        evidence.append("check the firewall, and what its address resolves to")
        step = remedies.check_network(Step(check, name))
        return Finding(Severity.CRITICAL, "address.unreachable", name, text, evidence=tuple(evidence)).with_step(step)
    command = raftctl("member update", name, "--address", new, *_reach(node))
    if is_of_this_machine(node.known_address):
        listen = _listen_at(node.known_address)
        if node.is_announced:
            evidence += [listen, "or update its address in the cluster: " + command]
            edit = _remedies(process).change_settings(Target(name, process.data_dir, name))
            finding = Finding(Severity.CRITICAL, "address.unreachable", name, text, evidence=tuple(evidence))
            return finding.with_step(edit)
        evidence.append(f"if it should answer at {node.known_address}: in its {data_files.SETTINGS}, {listen}")
    if is_alone:
        evidence.append(f"no other member answers; when one of them leads, and cannot connect to {name}: " + command)
        command = _ask_all_command(node)
    evidence.append(f"if there is no leader, see MOVE A NODE TO ANOTHER ADDRESS in {MANUAL_PAGE}")
    return Finding(Severity.CRITICAL, "address.unreachable", name, text, command, evidence=tuple(evidence))


def _unconfirmed(node: RunningNode, status: NodeStatus) -> Finding:
    """Only this machine is known not to reach the node at its address, which proves nothing."""
    name = status.node_name
    text = f"this machine cannot reach {name} at {node.known_address}: {node.unconfirmed}"
    evidence = (
        "this is normal behind NAT, and no other member could be asked; run the next command on another machine",
        f"only if its address has changed, see MOVE A NODE TO ANOTHER ADDRESS in {MANUAL_PAGE}",
    )
    look = raftctl("status -e", node.known_address, *_with(node))
    return Finding(Severity.NOTE, "address.unconfirmed", name, text, look, evidence=evidence)


def _barred(process: NodeProcess, node: RunningNode, status: NodeStatus) -> Finding:
    """Some members cannot connect to the node, but this machine or another member can: something blocks them."""
    name = status.node_name
    members = [m.name or str(m.id) for m in node.others if m.id in node.barred]
    text = cannot_connect(members, name, node.known_address, list(node.barred.values()))
    works = f"{name} answers there on this machine" if node.answers_here else "not every member reports that"
    evidence = (f"{works}: check the firewall here, and the network between them",)
    severity = Severity.WARNING if node.is_in_touch else Severity.CRITICAL
    step = _remedies(process).check_network(Step("nft list ruleset", name))
    return Finding(severity, "address.barred", name, text, evidence=evidence).with_step(step)


def _listen_at(address: str) -> str:
    """Return the advice to let a node listen at an address. In a new node.toml, the section is a comment."""
    return f'under [node] (without a #), write listen = "{address}", and start the node again'


def _cannot_dial(node: RunningNode, status: NodeStatus) -> list[str]:
    """Return the members to which the node cannot connect, and those that only did not answer this command."""
    lines = []
    for member in node.others:
        name = member.name or str(member.id)
        if member.id in status.cannot_dial:
            lines.append(cannot_connect([status.node_name], name, member.address, [status.cannot_dial[member.id]]))
        elif member.id in node.silent:
            lines.append(f"{name} at {member.address}: {node.silent[member.id]}")
    return lines


def _without_leader(process: NodeProcess, node: RunningNode, status: NodeStatus) -> Finding:
    """The node hears from no leader: its own network has a problem, or the others have one."""
    name, evidence = status.node_name, _cannot_dial(node, status)
    problems = build_view([status]).problems
    evidence += [problem.text for problem in problems if problem.code == "election.state"]
    if node.unconfirmed:
        # Notes are folded beside a critical finding.
        evidence.append(f"if the members' addresses have changed, see MOVE A NODE TO ANOTHER ADDRESS in {MANUAL_PAGE}")
    if node.is_cut_off:
        host = parse_address(node.others[0].address)[0]
        text = f"{name} cannot reach any other member: check the network of this machine first"
        step = _remedies(process).check_network(Step(f"ip -brief address; ping -c 3 {quote(host)}", name))
        return Finding(Severity.CRITICAL, "node.cut-off", name, text, evidence=tuple(evidence)).with_step(step)
    text = f"{name} is running, but has no contact with a leader"
    finding = Finding(Severity.CRITICAL, "leader.none", name, text, _ask_all_command(node), evidence=tuple(evidence))
    return finding.shared("{} are running, but have no contact with a leader", "")


def _seen_by_leader(
    process: NodeProcess, node: RunningNode, status: NodeStatus, leader: NodeStatus
) -> Iterator[Finding]:
    """Give the problems that only the leader can see, with the findings for a whole cluster."""
    name = status.node_name
    facts = Facts(time.time(), build_view([leader, status]), processes={name: process}, setup=_remedies(process))
    for finding in member_findings(facts):
        if finding.subject == name and finding.code.rpartition(".")[2] in TOLD:
            # Without a quorum, the next step is about other members, whose directories are not known here.
            has_quorum = facts.view.voters_up >= facts.view.quorum
            command = render(finding.next, lambda words: words if words[0] == "deploy" else (*words, *_reach(node)))
            yield finding._replace(next=command if has_quorum else _ask_all_command(node), on="")


def _own_findings(directory: NodeDirectory, status: NodeStatus, details: NodeDetails) -> Iterator[Finding]:
    """Give the findings about a node's machine and settings that the doctor also has for a whole cluster."""
    view = build_view([status])
    setup = find_remedies(directory.content.data_dir, is_embedded=view.is_embedded)
    facts = Facts(time.time(), view, {status.node_name: NodeReport(details)}, machine=details.machine, setup=setup)
    yield from nodes.find_slow_disks(facts)
    yield from settings.find_long_times(facts)
    if not directory.settings_problem:
        yield from settings.find_unused_files(facts)
