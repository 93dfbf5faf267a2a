"""`raftnode join`: adds a node to a running cluster, and formats its data directory.

Each step may be repeated, because the command first checks what was already done.

    no data directory, not a member   ->  ask the leader to add it as a learner, then format
    no data directory, a member that no other member has met (a crash between the two steps)  ->  format
    a data directory of this member  ->  nothing to do, unless the node was removed later
"""

import contextlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftnode.cli_common import errors
from raftnode.cli_common.advice import advise_shell, keep_option, raftctl
from raftnode.cli_common.denials import connection_denied, unusable_credentials
from raftnode.cli_common.dev_advice import REPLACE_DEV
from raftnode.cli_common.errors import CommandError, ConflictError, Unreachable
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.cli_common.old_nodes import old_nodes_error
from raftnode.cli_common.text import quote
from raftnode.client.connections.guard import ClusterGuard, load_tls_config
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import BlockingNetwork, run
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.dispatch.leader_search import ask_up_to_leader, settled_leader
from raftnode.client.errors import (
    ClientError,
    ConnectionDenied,
    ConnectionFailed,
    NoLeader,
    NoNodeAnswers,
    NotAllowed,
    OutcomeUnknown,
    Refused,
    WrongCluster,
)
from raftnode.config import data_files
from raftnode.config.access_file import AccessList
from raftnode.config.cluster_file import move_away
from raftnode.config.paths import exists
from raftnode.core.membership import Configuration, make_configuration
from raftnode.provisioning.claim import Claim, difference
from raftnode.provisioning.format import (
    check_writable,
    data_dir_problem,
    existing_identity,
    formatting,
    has_data,
    leave_template,
)
from raftnode.provisioning.lost_data import PEER_QUERY_TIMEOUT_S
from raftnode.storage.data_dir import DataDirError, NodeIdentity, format_data_dir
from raftnode.wire.address import same_address
from raftnode.wire.calls import MachineId, conflict
from raftnode.wire.client import (
    ChangeMembers,
    GetStatus,
    MemberAction,
    MemberOperation,
    MemberStatus,
    NodeStatus,
    TlsStatus,
    have_certificates,
)
from raftnode.wire.codes import Refusal
from raftnode.wire.hello import DENIED_CERTIFICATE
from raftnode.wire.peer import encode_member_context
from raftnode.wire.revocations import digest_of
lazy from raftnode.client.connections.tls import TlsConfig
lazy from raftnode.wire.tls import CredentialsError

RETRY_PAUSE_S: Final = 0.2
CHANGE_TIMEOUT_S: Final = 5.0
"""How long to wait for a leader's answer before looking for the leader again, because it may be frozen."""
MEMBERSHIP_CHECK_S: Final = 3.0
"""How long to wait for the cluster's answer when a data directory already exists."""


@dataclass(frozen=True)
class JoinRequest:
    """The operator's options. `endpoints` are some nodes of the cluster."""

    endpoints: tuple[str, ...]
    name: str
    address: str
    data_dir: Path
    observer: bool = False
    timeout: float = 10.0
    credentials: Path | None = None
    """The credentials for TLS; None: those in the data directory, if it has any."""
    machine: MachineId | None = None
    """The machine of a program that joins with its embedded node; None: the command, which joins any cluster."""
    wants_vote: bool = False
    """Whether the node itself asks for a vote when it has caught up. Only the boot line does."""
    cluster_id: str = ""
    """The only cluster to join; empty: the one at the endpoints."""

    @property
    def capacity(self) -> str:
        return "observer" if self.observer else "learner"

    @property
    def tls(self) -> Path | None:
        """The directory with the credentials in use; None: there are none."""
        own = self.data_dir / data_files.TLS
        return self.credentials or (own if exists(own) else None)

    @property
    def options(self) -> str:
        """The options with which raftctl reaches the cluster from this machine, which may have no context."""
        endpoints = f"-e {quote(','.join(self.endpoints))}"
        return endpoints if self.tls is None else f"{endpoints} --credentials {quote(self.tls)}"


class Joined(NamedTuple):
    """The result of `join`."""

    node_id: int
    changed: bool
    is_member: bool
    """False: the node joined earlier, but no leader answered to say whether it was removed later."""
    tls: TlsStatus | None = None
    """That of the leader; None: it did not answer."""
    is_embedded: bool = False
    """Whether a program runs the node, and not `raftnode run`."""
    listed_address: str = ""
    """The address that the leader has for a node that joined earlier; "": unknown."""


def join(request: JoinRequest) -> Joined:
    """Add the node to the cluster, unless it is already a member. Raises CommandError."""
    identity = existing_identity(request.data_dir)
    trust = _trust(request)
    if identity is not None:
        leader = _check_same(request, trust, identity)
        listed, is_embedded = _listed_address(leader, identity), identity.machine is not None
        return Joined(identity.node_id, False, leader is not None, leader.tls if leader else None, is_embedded, listed)
    # Check now, because a member without a directory would degrade the cluster.
    if not has_data(request.data_dir):
        check_writable(request.data_dir)
    lost = ""

    def left() -> tuple[str, str, str]:
        return (
            f"interrupted: {request.name} may already be a member",
            f"{request.data_dir} is not formatted",
            _again(request),
        )

    # The signals of a program with an embedded node belong to that program.
    signals = tell_if_interrupted(left) if request.machine is None else contextlib.nullcontext()
    with contextlib.closing(BlockingNetwork(ClusterGuard(request.cluster_id, trust=trust))) as network, signals:
        dispatcher = Dispatcher(request.endpoints, network)
        deadline = Deadline(request.timeout)
        while True:
            try:
                status, members = run(_ensure_member(request, dispatcher, deadline, trust))
            except WrongCluster as error:
                raise _wrong_cluster(error) from error
            except NotAllowed as error:
                raise _denied(request, error) from error
            except Refused as error:
                raise _refused(request, error) from error
            except ClientError as error:
                # The nodes may not be up yet. If an answer was lost, the members show whether the change was made.
                lost = str(error) if isinstance(error, OutcomeUnknown) else lost
                if not deadline.pause(RETRY_PAUSE_S):
                    raise _gave_up(request, error, lost) from error
            else:
                break
        try:
            node_id = format_member(request, status, members)
        except CommandError as error:
            what = f"{request.name} is a member now, but {request.data_dir} is not formatted"
            raise errors.UnknownOutcomeError(what, f"{error.what}: {error.why}", _again(request)) from None
    return Joined(node_id, True, True, status.tls, status.machine is not None)


def _again(request: JoinRequest) -> str:
    return advise_shell(
        "repeat the command: it continues where it stopped; see", f"raftctl member list {request.options}"
    )


def access_warning(name: str, own: AccessList, leaders: TlsStatus | None) -> tuple[str, str] | None:
    """Return a warning and advice if a new node lacks something that only the leader's access.toml has.

    The node gets the shared revocations from the members.
    """
    if leaders is None or leaders.revocations is None or leaders.access in ("", own.digest):
        return None
    known, effects = leaders.revocations, []
    if known.unshared_count and known.enforced != digest_of(own.revocations):
        effects.append("revoked clients may be able to connect to it")
    if known.tokens != own.tokens_digest:
        effects.append("it accepts other tokens")
    if not effects:
        return None
    return (
        f"this node does not have the access.toml of the others: {', and '.join(effects)}",
        f"to see how to copy it, run on the machine that has the CA: raftctl tls node {quote(name)}",
    )


def _trust(request: JoinRequest) -> TlsConfig | None:
    """Return the node's credentials; None: there are none, so the cluster must have no TLS. Raises CommandError."""
    if (directory := request.tls) is None:
        return None

    try:
        return load_tls_config(directory)
    except CredentialsError as error:
        reason = str(error)
    raise unusable_credentials(reason, _which_credentials(request))


def _which_credentials(request: JoinRequest) -> str:
    return f"without --credentials, the files in {request.data_dir / data_files.TLS} are used"


def _check_same(request: JoinRequest, trust: TlsConfig | None, identity: NodeIdentity) -> NodeStatus | None:
    """Refuse a directory of another node. If the cluster answers, also one of another cluster or a removed member.

    Returns the status of a leader that lists the node as a member; None: no leader answered.
    """
    cluster_id, name = identity.cluster_id, identity.node_name
    statuses = ask_up_to_leader(request.endpoints, MEMBERSHIP_CHECK_S, trust)
    if not statuses:
        _check_not_revoked(request, trust)
    leader = settled_leader(statuses.values(), cluster_id)
    claim = Claim(request.name, request.address)
    try:
        found = difference(claim, identity, request.data_dir, _listed_address(leader, identity))
    except DataDirError as error:
        raise data_dir_problem(error) from error
    if found:
        raise ConflictError(
            f"{request.data_dir} is the data directory of another node",
            f"it belongs to {name} at {identity.address}: it has {found}",
            f"give the node its own --data-dir; or, if {name} no longer needs this one, {_move(request.data_dir)}",
            code="E_DATA_DIR",
        )
    # No answer is no error: a script may run `join` before `run` at every boot, even while the cluster is down.
    for endpoint, status in statuses.items():
        if status.cluster_id != cluster_id:
            raise ConflictError(
                f"{request.data_dir} belongs to another cluster",
                f"it belongs to cluster {cluster_id}; {endpoint} belongs to {status.cluster_name} {status.cluster_id}",
                f"give the node a new --data-dir; or, if no node needs the old one, {_move(request.data_dir)}",
                code="E_DATA_DIR",
            )
    if leader is not None and all(member.id != identity.node_id for member in leader.members):
        raise errors.RefusedError(
            f"{name} was removed from the cluster, and {request.data_dir} holds its old data",
            f"node {identity.node_id} cannot rejoin; {name} can join as a new member, without its old data",
            f"stop it if it still runs, then {_move(request.data_dir)}",
            code="E_MEMBER_REMOVED",
        )
    return leader


def _check_not_revoked(request: JoinRequest, trust: TlsConfig | None) -> None:
    """Raise NotAllowedError if the nodes give no status because the certificate is revoked."""
    if trust is None:
        return
    asked = ask_all(request.endpoints, GetStatus(0), Deadline(PEER_QUERY_TIMEOUT_S), trust=trust)
    if (refusal := revoked_by(asked.failures.values())) is not None:
        raise connection_denied(refusal, look=_which_credentials(request))


def revoked_by(failures: Iterable[ConnectionFailed]) -> ConnectionDenied | None:
    """Return the failure in which a node says that the caller's certificate is revoked, or None."""
    return next((f for f in failures if isinstance(f, ConnectionDenied) and f.cause == DENIED_CERTIFICATE), None)


def _listed_address(leader: NodeStatus | None, identity: NodeIdentity) -> str:
    return next((m.address for m in (leader.members if leader else ()) if m.id == identity.node_id), "")


def _move(data_dir: Path) -> str:
    """Return the advice for a directory that may be used again for a new member."""
    return f"move the data away and repeat this command: {move_away(data_dir)}"


def _check_machine(request: JoinRequest, leader: NodeStatus) -> None:
    if reason := conflict(request.machine, MachineId.of(leader.machine, leader.declarations), leader.node_name):
        what = f"{request.name} cannot join cluster {leader.cluster_name}"
        raise ConflictError(what, reason, "check the addresses and the program", code="E_MACHINE")


async def _ensure_member(
    request: JoinRequest, dispatcher: Dispatcher, deadline: Deadline, trust: TlsConfig | None
) -> tuple[NodeStatus, Sequence[MemberStatus]]:
    """Return the leader's status and the members, including this node.

    Raises ClientError, and CommandError if its name or address belongs to another member.
    """
    leader = await dispatcher.leader_status(deadline)
    if request.machine is not None:
        asked = await dispatcher.call_leader(GetStatus(0, with_declarations=True), deadline)
        _check_machine(request, asked.status)
    for member in leader.members:
        if request.name == member.name or same_address(request.address, member.address):
            _check_resumable(request, member, leader, trust)
            if leader.configuration_index <= leader.commit_index:
                return leader, leader.members
            # Its addition may still be rolled back. A repeated request is answered when the addition is committed.
    action = MemberAction.ADD_OBSERVER if request.observer else MemberAction.ADD_LEARNER
    operation = MemberOperation(action, name=request.name, address=request.address)
    change = await dispatcher.call_leader(ChangeMembers(0, [operation]), deadline.capped(CHANGE_TIMEOUT_S))
    return leader, change.members


def has_had_data(member: MemberStatus, statuses: Iterable[NodeStatus]) -> bool:
    """Return whether one of these nodes knows a data directory of a member, and so would refuse any other.

    The leader's `match_index` alone is not enough, because it is 0 after an election.
    """
    known = (other for status in statuses for other in status.members if other.id == member.id)
    return any(other.instance_id or other.match_index for other in known)


def _ask_members(leader: NodeStatus, trust: TlsConfig | None) -> list[NodeStatus]:
    """Return the statuses of the leader, and of the other members that answer."""
    addresses = [member.address for member in leader.members if member.address and member.id != leader.node_id]
    found = ask_all(addresses, GetStatus(0), Deadline(PEER_QUERY_TIMEOUT_S), trust=trust).answers.values()
    return [leader, *(answer.status for answer in found if answer.status.cluster_id == leader.cluster_id)]


def _check_resumable(request: JoinRequest, member: MemberStatus, leader: NodeStatus, trust: TlsConfig | None) -> None:
    keep = keep_option(request.name == member.name and have_certificates([leader]))
    remove = f"{raftctl('member remove', member.name, *keep)} {request.options}"
    if request.name != member.name or not same_address(request.address, member.address):
        raise ConflictError(
            f"the cluster has another member {member.name} at {member.address}",
            f"asked for: {request.name} at {request.address}; names and addresses must be unique",
            advise_shell("choose another one, or remove the member first", remove),
            code="E_MEMBER_EXISTS",
        )
    if member.kind != request.capacity or has_had_data(member, _ask_members(leader, trust)):
        raise errors.RefusedError(
            f"{member.name} is a {member.kind} of the cluster, and {request.data_dir} is not formatted",
            "a member that has lost its data directory cannot rejoin under its old id",
            advise_shell("remove it, then repeat this command", remove),
            code="E_MEMBER_WIPED",
        )


def format_member(request: JoinRequest, leader: NodeStatus, members: Sequence[MemberStatus]) -> int:
    """Create the data directory of the node that `members` include. Return its id. Raises CommandError."""
    own = next((m for m in members if m.name == request.name), None)
    if own is None:
        raise Unreachable(
            "the leader's response does not list the new member",
            f"it named {', '.join(m.name for m in members)}",
            "repeat the command",
            code="E_PROTOCOL",
        )
    with formatting(request.data_dir):
        if existing_identity(request.data_dir) is None:
            identity = format_data_dir(
                request.data_dir,
                cluster_id=leader.cluster_id,
                cluster_name=leader.cluster_name,
                node_id=own.id,
                node_name=request.name,
                address=request.address,
                capacity=request.capacity,
                configuration=members_configuration(members),
                # The restored members may all be gone when a later node joins, so each member passes this on.
                origin=str(leader.restored_index) if leader.restored_index else "",
                machine=request.machine.as_tuple() if request.machine else leader.machine,
                wants_vote=request.wants_vote,
            )
            leave_template(request.data_dir, identity)
    return own.id


def members_configuration(members: Sequence[MemberStatus]) -> Configuration:
    """Return the configuration with `members`, which tells a joining node the addresses of the others."""
    ids: dict[str, list[int]] = {"voter": [], "learner": [], "observer": [], "outgoing": []}
    for member in members:
        ids[member.kind].append(member.id)
    contexts = {m.id: encode_member_context(m.name, m.address, drained=m.drained) for m in members}
    configuration = make_configuration(ids["voter"], ids["learner"], ids["observer"], contexts)
    if ids["outgoing"]:
        # In a joint phase, the answer does not say which voters are in both sets. A learner does not need this.
        return replace(configuration, voters_outgoing=tuple(sorted(ids["outgoing"])))
    return configuration


def _denied(request: JoinRequest, error: NotAllowed) -> CommandError:
    if (denial := error.denial) is not None:
        return connection_denied(denial, look=_which_credentials(request))
    return errors.NotAllowedError(
        f"the cluster does not let this caller add {request.name}",
        error.reason,
        f"use the certificate of {request.name} or of an operator: --credentials DIR",
    )


def _refused(request: JoinRequest, error: Refused) -> CommandError:
    members = advise_shell("see the members", f"raftctl member list {request.options}")
    return errors.RefusedError(
        f"the cluster refuses to add {request.name}",
        error.reason,
        REPLACE_DEV if error.reason_code == Refusal.TEMPORARY else members,
        code="E_REFUSED",
    )


def _wrong_cluster(error: WrongCluster) -> CommandError:
    found = "; ".join(f"{name} ({id_}) at {', '.join(addresses)}" for (name, id_), addresses in error.found.items())
    if not error.is_mixed:
        return errors.UsageError(
            f"the endpoints no longer belong to cluster {error.expected}",
            found or error.reason,
            "to join the cluster that answers now, repeat the command",
        )
    return errors.UsageError(
        "the endpoints belong to different clusters", found or error.reason, "name the nodes of one cluster: --cluster"
    )


def _gave_up(request: JoinRequest, error: ClientError, lost: str) -> CommandError:
    """Return the error at the deadline. `lost` is why the answer to the addition was lost ("": it was not)."""
    if lost:
        return errors.UnknownOutcomeError(
            f"{request.name} may have been added to the cluster, or may still be; {request.data_dir} is not formatted",
            f"last known: {lost}",
            _again(request),
        )
    if isinstance(error, NoLeader | NoNodeAnswers):
        statuses = error.statuses if isinstance(error, NoLeader) else ()
        if old := old_nodes_error(statuses, error.failures.values()):
            return old
    asked = f"asked {', '.join(request.endpoints)} for {request.timeout:g} s"
    if isinstance(error, NoLeader):
        said = error.said or next((s.no_leader_reason for s in error.statuses if s.no_leader_reason), "none leads")
        return errors.NoLeaderError(
            f"the cluster has no leader to add {request.name}",
            said,
            f"{asked}; repeat the command when it has one",
            code="E_NO_LEADER",
        )
    return Unreachable(
        "cannot reach the cluster",
        str(error),
        f"{asked}; check --cluster, and that its nodes run",
        code="E_UNREACHABLE",
    )
