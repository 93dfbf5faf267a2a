"""Asks the members for their revocations, and adds to the list that they share.

An addition cannot be undone, and one node that takes it passes it on to all. So every node first gets it as a dry run,
and one refusal stops it.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, NamedTuple

from raftctl.cluster.connection import Cluster, command_error
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.cluster.view import DOWN, Member, View
from raftnode.cli_common.errors import CommandError
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import Answers
from raftnode.client.errors import failed_error
from raftnode.wire.client import AddRevocations, GetRevocations, Request, Revocations
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.revocations import ShownCertificates, by_name, by_serial
lazy from raftctl.cluster.gateway_health import Gateway
lazy from raftctl.cluster.gateway_probe import ask_gateways

ASK_S: Final = 2.0
"""How long a node may take to answer, even after the command's deadline."""
STORE_S: Final = 4.0
"""How long a node may wait for the others to store an addition, if all are up."""
POLL_S: Final = 0.1
LOOK_S: Final = 0.5

Lack = str
"""Why a node or a gateway is not known to have a revocation. It completes a sentence that begins with its name."""


class Survey(NamedTuple):
    """What the members know about revocations. Each member is either in `answers` or in `silent`, by its id."""

    view: View
    answers: Mapping[int, Revocations]
    silent: Mapping[int, Lack]

    @property
    def shared(self) -> frozenset[str]:
        """The revocations that any member has in the shared list."""
        return frozenset(each for answer in self.answers.values() for each in answer.shared)

    @property
    def unshared(self) -> frozenset[str]:
        """The revocations that are only in the access.toml of some members."""
        return frozenset(each for answer in self.answers.values() for each in answer.unshared) - self.shared

    @property
    def records(self) -> list[ShownCertificates]:
        """Each node's record of each present and former member."""
        return [record for answer in self.answers.values() for record in answer.certificates]

    @property
    def present(self) -> dict[str, set[str]]:
        """The serial numbers that the members and their gateways use, up or down, by names such as n1 and n1-gateway.

        A name may have none, or several if a node has missed a renewal.
        """
        present: dict[str, set[str]] = {}
        for member in self.view.members:
            records = [record for record in self.records if record.id == member.id]
            present[member.name] = {record.node[-1] for record in records if record.node}
            present[member.name + GATEWAY_SUFFIX] = {record.gateway[-1] for record in records if record.gateway}
            if member.status is not None and member.status.tls is not None and member.status.tls.serial:
                present[member.name].add(member.status.tls.serial)
        return present

    def shown(self, member_id: int) -> set[str]:
        """Return the serial numbers that a present or former member and its gateway have shown to any node."""
        records = (record for record in self.records if record.id == member_id)
        return {serial for record in records for serial in (*record.node, *record.gateway)}


class Spread(NamedTuple):
    """Where some revocations hold. `nodes` and `gateways` are by name; None: it has confirmed all of them."""

    changed: bool
    nodes: Mapping[str, Lack | None]
    gateways: Mapping[str, Lack | None]
    """Without the stopped ones, which fetch the list before they listen."""
    has_majority: bool
    """Whether a majority of the voters has stored them."""

    @property
    def missing(self) -> dict[str, Lack]:
        """The nodes and gateways that have not confirmed."""
        return {name: lack for name, lack in {**self.nodes, **self.gateways}.items() if lack is not None}

    @property
    def why_missing(self) -> str:
        """The same as text, such as "n3 does not answer"."""
        return "; ".join(f"{name} {lack}" for name, lack in self.missing.items())


def everywhere(found: Spread) -> bool:
    """Return whether every member has stored the revocations, and every running gateway enforces them."""
    return not found.missing


def majority(found: Spread) -> bool:
    """Return whether a majority of the voters has stored the revocations."""
    return found.has_majority


IsStopped = Callable[[Member, str], bool]
"""Says whether nothing listens at the URL of a member's gateway, for a caller that can look from that machine."""


def survey(cluster: Cluster, view: View | None = None) -> Survey:
    """Ask every member of `view`, or of a new view. Raises CommandError if no node gives its status."""
    view = view or fetch_view(cluster, ROUND_S, at_least=ASK_S)
    asked = _ask(cluster, {member.route: GetRevocations(0) for member in view.members if member.status})
    answers = {member.id: asked.answers[member.route] for member in view.members if member.route in asked.answers}
    return Survey(view, answers, {m.id: _why_silent(m, asked) for m in view.members if m.id not in answers})


def carry_over(
    found: Survey, revocations: Iterable[str], also_present: Mapping[str, Collection[str]] | None = None
) -> tuple[frozenset[str], dict[str, str]]:
    """Return which revocations of a file the shared list still needs, and those to leave out, each with its holder.

    A revocation is left out if it would lock out a member or its gateway. `also_present` has further serial numbers in
    use, by the holder's name.
    """
    holders = {by_name(m.name + GATEWAY_SUFFIX): m.name + GATEWAY_SUFFIX for m in found.view.members}
    for name, serials in (*found.present.items(), *(also_present or {}).items()):
        holders |= dict.fromkeys(map(by_serial, serials), name)
    new = frozenset(revocations) - found.shared
    skipped = {each: holders[each] for each in sorted(new) if each in holders}
    return new.difference(skipped), skipped


def try_out(
    cluster: Cluster, found: Survey, revocations: Collection[str], *, only_recorded: bool = False
) -> dict[str, list[str]]:
    """Send the dry run of `spread()`, and return what to send to each address. Raises CommandError on a refusal."""
    members = {member.id for member in found.view.members}
    committed = max((member.status.commit_index for member in found.view.members if member.status), default=0)
    additions: dict[str, list[str]] = {}
    for member in found.view.members:
        # A node that has missed a removal, or its commit, still protects that member. The others pass the addition on.
        if (status := member.status) is None or status.commit_index < status.configuration_index <= committed:
            continue
        if not members.issuperset(other.id for other in status.members):
            continue
        allowed = _recorded(found.answers.get(member.id), members) if only_recorded else set(revocations)
        if addition := sorted(allowed.intersection(revocations)):
            additions[member.route] = addition
    asked = _ask(cluster, {route: AddRevocations(0, each, dry_run=True) for route, each in additions.items()})
    if refusal := _refusal(asked):
        raise refusal
    return additions


def spread(
    cluster: Cluster,
    revocations: Collection[str],
    *,
    only_recorded: bool = False,
    enough: Callable[[Spread], bool] = everywhere,
    found: Survey | None = None,
    is_stopped: IsStopped | None = None,
) -> Spread:
    """Add revocations to the shared list, and wait until the result is `enough`, or until the cluster's deadline.

    With `only_recorded`, each node gets only the certificates that it has recorded for former members, which needs no
    admin; revocations that no node has recorded are left out. `found` saves a second survey.

    Raises CommandError only if nothing was added, such as RefusedError or NotAllowedError.
    """
    found = found or survey(cluster)
    additions = try_out(cluster, found, revocations, only_recorded=only_recorded)
    wanted = {each for addition in additions.values() for each in addition} if only_recorded else set(revocations)
    # A caller that revokes itself gets only this one answer.
    wait_s = STORE_S if not found.silent else ASK_S / 2
    first = {route: AddRevocations(0, addition, wait_ms=int(wait_s * 1000)) for route, addition in additions.items()}
    asked = _ask(cluster, first, wait_s)
    if first and len(asked.failed) == len(first) and (refusal := _refusal(asked)):
        raise refusal
    nodes, gateways = _Nodes(found, wanted), _Gateways(found, wanted, is_stopped)

    def result() -> Spread:
        return Spread(not wanted <= found.shared, nodes.by_name(), gateways.by_name(), nodes.has_majority())

    # Most gateways confirm before it is worth looking at their URLs.
    next_look = Deadline(LOOK_S)
    while True:
        nodes.take(asked)
        gateways.take(asked.answers.values())
        is_over = enough(result()) or asked.denial is not None or cluster.deadline.passed
        if is_over or next_look.passed:
            gateways.look(cluster)
            next_look = Deadline(ASK_S)
        if is_over or enough(result()):
            return result()
        cluster.deadline.pause(POLL_S)
        requests: dict[str, Request[Revocations]] = {member.route: GetRevocations(0) for member in found.view.members}
        for route in additions.keys() - nodes.informed:
            requests[route] = AddRevocations(0, additions[route])
        asked = _ask(cluster, requests)


class _Nodes:
    """Collects the members' confirmations. The list only grows, so a confirmation stays true."""

    def __init__(self, found: Survey, wanted: set[str]) -> None:
        self._view, self._wanted = found.view, wanted
        self._lacks = {member.id: found.silent.get(member.id, _UNCONFIRMED) for member in found.view.members}
        self.informed: set[str] = set()
        """The addresses of the nodes that have shown the revocations, saved or not."""

    def take(self, asked: Answers[Revocations]) -> None:
        """Note the answers of one round."""
        for member in self._view.members:
            answer = asked.answers.get(member.route)
            if member.id in self._lacks and answer is not None:
                self._lacks[member.id] = f"cannot save it: {answer.unsaved}" if answer.unsaved else _UNCONFIRMED
            elif member.id in self._lacks and asked.is_settled(member.route):
                self._lacks[member.id] = _why_silent(member, asked)
            if answer is not None and self._wanted.issubset(answer.shared):
                self.informed.add(member.route)
                for node in answer.stored_by:
                    self._lacks.pop(node, None)

    def by_name(self) -> dict[str, Lack | None]:
        return {member.name: self._lacks.get(member.id) for member in self._view.members}

    def has_majority(self) -> bool:
        stored = [member for member in self._view.members if member.kind == "voter" and member.id not in self._lacks]
        return len(stored) >= self._view.quorum


class _Gateways:
    """Collects the gateways' confirmations, and finds out whether those without a connection are stopped."""

    def __init__(self, found: Survey, wanted: set[str], is_stopped: IsStopped | None) -> None:
        self._found, self._wanted, self._is_stopped = found, wanted, is_stopped
        self._members = {member.id: member for member in found.view.members}
        self._confirmed: set[str] = set()
        self._connected: dict[str, Lack] = {}
        """Those that the last round has reported without a confirmation."""
        # A gateway that loses its own certificate here cannot confirm.
        self._excused = self._with_revoked_certificate(wanted)
        self._unconnected = {self._name(node): _UNCONFIRMED for node in self._urls().keys() & self._members}
        """The registered ones that are not known to be stopped."""

    def _name(self, node: int) -> str:
        member = self._members.get(node)
        return member.name + GATEWAY_SUFFIX if member else f"the gateway at {self._found.view.gateway_urls[node]}"

    def _with_revoked_certificate(self, revocations: Collection[str]) -> set[int]:
        return {each.id for each in self._found.records if each.gateway and by_serial(each.gateway[-1]) in revocations}

    def _urls(self) -> dict[int, str]:
        """Return the URLs of the gateways about which the nodes say nothing, by the ids of their nodes."""
        reported = self._confirmed.union(self._connected)
        urls = self._found.view.gateway_urls.items()
        return {node: url for node, url in urls if node not in self._excused and self._name(node) not in reported}

    def take(self, answers: Iterable[Revocations]) -> None:
        """Note the answers of one round. A gateway that has lost its connections stays unconfirmed until `look()`."""
        self._unconnected |= self._connected
        self._connected = {}
        excused = {self._name(node) for node in self._excused & self._members.keys()}
        for answer in answers:
            for gateway in answer.gateways:
                if gateway.is_current and self._wanted.issubset(answer.shared):
                    self._confirmed.add(gateway.name)
                elif gateway.name not in excused:
                    self._connected[gateway.name] = _UNCONFIRMED

    def look(self, cluster: Cluster) -> None:
        """Ask the unreported gateways at their URLs."""
        urls = self._urls()
        if self._is_stopped is not None:
            members = self._members
            urls = {n: url for n, url in urls.items() if n not in members or not self._is_stopped(members[n], url)}
        self._unconnected = {}
        for gateway in ask_gateways(self._found.view, cluster.authorities) if urls else ():
            # If the caller can look from the gateway's machine, a refusal here may be a firewall's.
            is_stopped = self._is_stopped is None and gateway.state == DOWN and gateway.is_silent
            if gateway.member_id in urls and not is_stopped:
                self._unconnected[self._name(gateway.member_id)] = self._why_unconnected(gateway)

    def _why_unconnected(self, gateway: Gateway) -> Lack:
        if gateway.answers and gateway.member_id in self._with_revoked_certificate(self._found.shared):
            return "runs with a revoked certificate: stop it, or renew that"
        if gateway.answers:
            return "runs, but has no connection to a node that shares revocations"
        return f"may be stopped or cut off ({gateway.url}: {gateway.reason})"

    def by_name(self) -> dict[str, Lack | None]:
        found = {**self._unconnected, **self._connected, **dict.fromkeys(self._confirmed)}
        return dict(sorted(found.items()))


_UNCONFIRMED: Final = "has not confirmed it"


def _ask(cluster: Cluster, requests: Mapping[str, Request[Revocations]], wait_s: float = 0.0) -> Answers[Revocations]:
    return cluster.ask(requests, requests.__getitem__, Deadline(ASK_S + wait_s)) if requests else Answers()


def _recorded(answer: Revocations | None, members: Collection[int]) -> set[str]:
    """Return the revocations of the certificates that a node has recorded for former members."""
    former = [record for record in answer.certificates if record.id not in members] if answer else []
    return {by_serial(serial) for record in former for serial in (*record.node, *record.gateway)}


def _refusal(asked: Answers[Revocations]) -> CommandError | None:
    for failed in asked.failed.values():
        if not failed.code.is_temporary:
            return command_error(failed_error(failed))
    return None


def _why_silent(member: Member, asked: Answers[Revocations]) -> Lack:
    if failed := asked.failed.get(member.route):
        return f"has answered: {failed.message}"
    if member.route in asked.denied:
        return f"cannot be asked: {asked.reasons[member.route]}"
    return f"is {member.condition}" if member.status is None and not member.up else "does not answer"
