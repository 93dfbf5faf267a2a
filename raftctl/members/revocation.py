"""Revokes the certificates of a member that leaves, and of its gateway. Every command that removes a member uses it.

The nodes record which certificates each member has shown, so this needs neither the CA nor an admin. The cluster's own
pki/ adds the name's other certificates. A revocation cannot be undone, so a name that returns keeps what it may need.
"""

import os
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.cli.options import confirm, require_yes
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import view_with_leader
from raftctl.cluster.view import Named, View, find_member
from raftctl.pki import open_pki
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import CommandError, NotAllowedError, RefusedError, UnknownOutcomeError
from raftnode.cli_common.interrupts import Interrupted, tell_if_interrupted
from raftnode.cli_common.text import name_list
from raftnode.client.deadline import Deadline
from raftnode.command_line.command import Opt
from raftnode.wire.client import GetStatus
from raftnode.wire.gateway import GATEWAY_SUFFIX
from raftnode.wire.hello import Waiting
from raftnode.wire.identity import CLIENT, NODE
from raftnode.wire.revocations import by_serial
lazy from raftctl.cluster.revocations import Spread, Survey, everywhere, spread, survey, try_out
lazy from raftctl.local.cluster_files import cluster_id_here, load_compared_file
lazy from raftctl.local.deployment import with_deployed_id
lazy from raftctl.members.replacement import RemovedNode
lazy from raftctl.pki.directory import Pki

KEEP: Final = Opt("--keep-certificate", "Do not revoke: the member is to return.")
KEEP_REASON: Final = "--keep-certificate was given"

REVOKE_S: Final = 10.0
"""The least time for the revocation, even if the removal has used up the command's."""
ADDRESS_PROBE_S: Final = 1.0
"""How long to wait for an answer from a new member's address, where usually nothing listens yet."""
OTHERS_S: Final = 1.0
"""How long to wait for the other nodes and the gateways, if a majority is faster."""


class Serials(NamedTuple):
    """The serial numbers of a name's certificates."""

    node: frozenset[str] = frozenset()
    gateway: frozenset[str] = frozenset()

    @property
    def both(self) -> frozenset[str]:
        return self.node | self.gateway


class Revocation:
    """What the removal of `leaver` revokes. Create it before the removal, so that it sees a node that waits there.

    `leaver` may have left already. If its revocation was made then, the later certificates in pki/ are for its return,
    and count only if `is_thorough`. `pki` is a CA's directory to try before that of the credentials. With a
    reason to `keep` them, or without TLS, nothing is asked or revoked. The methods raise CommandError.
    """

    def __init__(
        self,
        ctx: CommandContext,
        cluster: Cluster,
        view: View,
        leaver: Named,
        *,
        pki: str = "",
        keep: str = "",
        is_thorough: bool = False,
    ) -> None:
        self._ctx, self._cluster, self.id, self.name = ctx, cluster, leaver.id, leaver.name
        self._uses_tls, self._had_gateway = view.has_certificates, leaver.id in view.gateway_urls
        self._is_thorough = is_thorough or any(member.id == leaver.id for member in view.members)
        self._again = raftctl("member remove", leaver.id, "--yes")
        self.is_last = self.revokes_caller or _is_called_by_newcomer(ctx, view)
        """Whether other changes of the members must come first: they need the caller, or make it a member."""
        self._found: Survey | None = None
        """None: there is nothing to look for."""
        self._pki: Pki | None = None
        self._waiting: list[Waiting] = []
        """The nodes without data that were seen since before the removal."""
        self._may_wait_unseen = False
        self._why_kept = keep
        self._warnings: list[str] = []
        self.serials: frozenset[str] = frozenset()
        """The certificates to revoke, including those that are revoked already."""
        self.changed = False
        """Whether `make()` has changed anything."""
        if self._uses_tls and not keep and ctx.trust is not None:
            self._pki = _own_pki(ctx, view, pki) or _own_pki(ctx, view, ctx.authority)
            self._look(survey(cluster))
        elif self._uses_tls and not keep:
            what = f"the certificates of {self.name} stay valid, because this command has no credentials"
            self._warnings.append(f"{what}; to revoke them: " + self._again + " --credentials DIR")

    # The choice.

    def _look(self, found: Survey) -> None:
        """Choose the certificates."""
        view = found.view
        self._waiting += [*view.waiting.values(), *(member.waiting for member in view.members if member.waiting)]
        self._may_wait_unseen |= any(m.id == self.id and m.is_unforwarded and not m.up for m in view.members)
        staying = tuple(member for member in view.members if member.id != self.id)
        self._found = found = found._replace(view=view._replace(members=staying))
        recorded, issued = _recorded(found, self.name), self._issued(found)
        users = self._users(found)
        if users:
            self._why_kept = name_list(users)
            # A node that has just joined has shown no certificate as a member, but may have done so while it waited.
            unused = recorded.node if any(users.values()) else frozenset()
            chosen = unused.difference(*users.values(), self._current())
        else:
            chosen = recorded.both | issued.both
        self.serials = chosen.difference(*found.present.values(), (node.serial for node in self._waiting))
        self._warnings = [] if users else list(self._gaps(found, recorded, issued))

    def _users(self, found: Survey) -> dict[str, set[str]]:
        """Return the certificates of the other nodes with this name, by a description. Empty sets are not known."""
        name, users = self.name.casefold(), dict[str, set[str]]()
        for member in found.view.members:
            if member.name.casefold() == name:
                users[f"{member.name} is a member again"] = found.present[member.name]
        for node in self._waiting:
            if node.node_name.casefold() == name:
                users.setdefault(f"{node.node_name} waits to join again", set()).update(filter(None, [node.serial]))
        return users

    def _current(self) -> list[str]:
        """Return the certificate that pki/ has for the name now, if there is one."""
        current = None if self._pki is None else self._pki.current.get(self.name)
        return [] if current is None else [current.serial]

    def _issued(self, found: Survey) -> Serials:
        """Return the name's certificates in pki/, without those that were issued for its return."""
        if self._pki is None:
            return Serials()
        issued, recorded = _issued_to(self._pki, self.name), _recorded(found, self.name).both
        revocations = found.shared | self._pki.access.revocations
        revoked = {serial for serial in issued.both | recorded if by_serial(serial) in revocations}
        was_made = recorded <= revoked if recorded else bool(revoked)
        if was_made and not self._is_thorough:
            return Serials(issued.node & revoked, issued.gateway & revoked)
        return issued

    def _gaps(self, found: Survey, recorded: Serials, issued: Serials) -> Iterator[str]:
        """Yield a warning for each certificate that stays valid, or may."""
        gateway = self.name + GATEWAY_SUFFIX
        holders = [self.name, gateway] if self._had_gateway or issued.gateway else [self.name]
        seen = {self.name: recorded.node | issued.node, gateway: recorded.gateway | issued.gateway}
        for holder in holders:
            if not seen[holder]:
                what = f"no node has seen a certificate of {holder}, so none is revoked; if it has one, revoke it"
                yield what + self._ctx.at_authority(raftctl("tls revoke", holder))
        if self._pki is not None and (damage := self._pki.damage()):
            yield f"a certificate of {self.name} may stay valid: {damage.what}: {damage.why}"

    @property
    def _revocations(self) -> set[str]:
        return set(map(by_serial, self.serials))

    @property
    def _must_spread(self) -> bool:
        """Whether a majority of the voters does not have all the revocations on disk yet."""
        found = self._found
        if found is None or not self.serials:
            return False
        voters = [found.answers.get(member.id) for member in found.view.members if member.kind == "voter"]
        stored = [each for each in voters if each and not each.unsaved and self._revocations.issubset(each.shared)]
        return len(stored) <= len(voters) // 2

    @property
    def is_needed(self) -> bool:
        """Whether the members' list or pki/access.toml still lacks one of the revocations."""
        return self._must_spread or (self._pki is not None and not self._revocations <= self._pki.access.revocations)

    @property
    def revokes_caller(self) -> bool:
        """Whether the command can ask the cluster nothing afterward."""
        return self._ctx.owner in (self.name, self.name + GATEWAY_SUFFIX)

    # What the user is told.

    @property
    def action(self) -> str:
        """What happens to the certificates, such as "revoke the certificates of n4 and its gateway"; "": nothing."""
        if self._why_kept:
            older = "revoke the earlier certificates, but " if self.serials else ""
            return f"{older}keep the certificates of {self.name} and its gateway, because {self._why_kept}"
        if self.revoked:
            doubt = " (this machine cannot see whether a node waits at its address)" if self._may_wait_unseen else ""
            return f"revoke the certificates of {self.name} and its gateway{doubt}"
        return ""

    def added_to(self, question: str) -> str:
        """Return the question of a removal, with what it does to the certificates."""
        return f"{question}, and {self.action}" if self.action else question

    @property
    def revoked(self) -> list[str]:
        """The serial numbers that the members are to refuse."""
        return sorted(self.serials)

    def record(self) -> dict[str, Any]:
        """Return the fields for JSON; none without TLS."""
        return {"revoked": self.revoked} if self._uses_tls else {}

    def confirm(self, *, yes: bool) -> None:
        """Ask before a revocation without a removal. Raises UsageError. Afterward, --timeout starts again."""
        what = f"{self.name} has left, and revoking its certificates needs --yes without a terminal"
        require_yes(yes, what, "see what it would do with --dry-run; then pass --yes")
        if not yes:
            confirm(f"{self.name} (id {self.id}) is no longer a member; {self.action or 'revoke its certificates'}?")
            self._cluster.deadline = Deadline(self._ctx.timeout)

    def warn(self) -> None:
        """Say which certificates stay valid. `make()` does this too."""
        for warning in self._warnings:
            self._ctx.output.warn(self._ctx.render("warning: " + warning))

    # The change.

    @contextmanager
    def afterward(self) -> Iterator[None]:
        """Revoke after a block that waits until every member has the committed removal, even if that times out."""
        try:
            yield
        except UnknownOutcomeError:
            self.make()
            raise
        self.make()

    def make(self) -> None:
        """Revoke, once the removal is committed. Raises UnknownOutcomeError unless a majority stores that."""
        self.changed = self._found is not None and self._revoke()
        self.warn()
        if self._why_kept and self._uses_tls:
            kept = f"the certificates of {self.name} and its gateway stay valid, because {self._why_kept}"
            if self._found is None:
                kept += "; if it does not return, revoke them: " + self._again
            self._ctx.note(kept)
        elif self.changed:
            self._ctx.note(f"the certificates of {self.name} are revoked")

    def _revoke(self) -> bool:
        what = f"{self.name} is not a member, but its certificates may not be revoked yet"
        finish = "finish: " + self._again
        if self._cluster.deadline.remaining() < REVOKE_S:
            self._cluster.deadline = Deadline(REVOKE_S)
        try:
            with tell_if_interrupted(lambda: (f"interrupted: {what}", "no majority has confirmed it", finish)):
                self._look(survey(self._cluster, view_with_leader(self._cluster)))
                result = self._spread() if self._must_spread else None
                is_written = self._write()
        except Interrupted:
            raise
        except CommandError as error:
            why = f"{error.what}: {error.why}"
            raise UnknownOutcomeError(what, why, error.next_step + "; then " + finish) from error
        if result is None:
            return is_written
        # The leaver's gateway cannot confirm its own revocation, and a revoked caller cannot ask for confirmations.
        gateways = {name: lack for name, lack in result.gateways.items() if name != self.name + GATEWAY_SUFFIX}
        result = result._replace(gateways={} if self.revokes_caller else gateways)
        if not result.has_majority:
            raise UnknownOutcomeError(what, result.why_missing, advise("see why", "status") + "; then " + finish)
        if result.missing:
            self._warnings.append(f"the revocation of {self.name} keeps spreading: {result.why_missing}")
        return result.changed or is_written

    def _spread(self) -> Spread | None:
        """Add the revocations that this caller may add. Return None if there are none."""
        found, others = self._found, Deadline(OTHERS_S)
        assert found is not None, "the nodes were asked"

        def enough(result: Spread) -> bool:
            return everywhere(result) or (result.has_majority and others.passed)

        recorded = self.serials & _recorded(found, self.name).both
        if unrecorded := self.serials - recorded:
            try:
                return spread(self._cluster, self._revocations, enough=enough, found=found)
            except NotAllowedError:
                serials = name_list(sorted(unrecorded))
                what = f"only an admin can revoke the certificates of {self.name} that no node has seen ({serials})"
                self._warnings.append(f"{what}; as an admin, run: " + self._again)
        if not recorded:
            return None
        revocations = set(map(by_serial, recorded))
        additions = try_out(self._cluster, found, revocations, only_recorded=True)
        if revocations.difference(*additions.values()):
            why = "the nodes that have seen its certificate still list it as a member"
            raise UnknownOutcomeError("the removal has not reached every node", why, advise("see", "status"))
        return spread(self._cluster, revocations, only_recorded=True, enough=enough, found=found)

    def _write(self) -> bool:
        """Add the members' list to pki/access.toml. Return whether it lacked any of this. A failure only warns."""
        if self._pki is None or self._found is None or self._revocations <= self._pki.access.revocations:
            return False
        try:
            self._pki.add_revocations(self._found.shared | self._revocations)
        except CommandError as error:
            what = f"{self._pki.access_file} may lack the revocation: {error.what}: {error.why}"
            self._warnings.append(f"{what}; after a repair, repeat: " + self._again)
            return False
        return True


def unfinished(
    ctx: CommandContext, cluster: Cluster, view: View, which: str, removed: Callable[[Cluster], Sequence[RemovedNode]]
) -> Revocation | None:
    """Return the revocation that the former member `which` still needs, or None.

    `removed` reads the members' events, which also have the addresses, and the nodes that have shown no certificate.
    """
    if not view.has_certificates or ctx.trust is None:
        return None
    named = find_member(_former(survey(cluster)), which) or find_member(removed(cluster), which)
    revocation = Revocation(ctx, cluster, view, named[0]) if named else None
    return revocation if revocation and revocation.is_needed else None


def all_unfinished(
    ctx: CommandContext, cluster: Cluster, view: View, returning: Collection[str], pki: str
) -> list[Revocation]:
    """Return the revocations that former members still need, except for the `returning` names."""
    if not view.has_certificates or ctx.trust is None:
        return []
    found = survey(cluster)
    left_out = {name.casefold() for name in (*returning, *(member.name for member in view.members))}
    revocations = []
    for node in _former(found):
        is_revoked = found.shared.issuperset(map(by_serial, found.shown(node.id)))
        if node.name.casefold() not in left_out and not (is_revoked and _is_stored(found)):
            left_out.add(node.name.casefold())
            revocations.append(Revocation(ctx, cluster, view, node, pki=pki))
    return [revocation for revocation in revocations if revocation.is_needed]


def check_not_revoked(ctx: CommandContext, cluster: Cluster, view: View, name: str, address: str) -> None:
    """Raise RefusedError if the node that is to join has a revoked certificate. Say so if a silent one may have."""
    if not view.has_certificates or ctx.trust is None:
        return
    found = survey(cluster)
    asked = cluster.ask([address], GetStatus(0), Deadline(ADDRESS_PROBE_S))
    shown = [node.serial for node in asked.waiting.values()]
    shown += [answer.status.tls.serial for answer in asked.answers.values() if answer.status.tls]
    revocations = found.shared | found.unshared
    renew = ctx.at_authority(raftctl("tls renew", name))
    if revocations.intersection(map(by_serial, shown)):
        raise RefusedError(
            f"the certificate of {name} at {address} is revoked",
            "the members refuse that node",
            "find out why; if it is to join, issue a new one" + renew + "; then give it to the node, and repeat this",
        )
    records = sorted((r for r in found.records if r.name == name and r.node), key=lambda record: record.id)
    if not shown and records and by_serial(records[-1].node[-1]) in revocations:
        ctx.note(f"the last certificate of {name} is revoked; unless it has a newer one, issue one" + renew)


def _is_called_by_newcomer(ctx: CommandContext, view: View) -> bool:
    """Return whether the caller has the certificate of a node that is no member. It may remove, but not revoke."""
    if ctx.trust is None or ctx.trust.credentials.is_anonymous:
        return False
    caller = ctx.trust.credentials.certificate.identity
    return caller.kind == NODE and all(member.name != caller.name for member in view.members)


def _is_stored(found: Survey) -> bool:
    """Return whether every member that answers has the whole list on its disk."""
    return all(not answer.unsaved and len(answer.shared) == len(found.shared) for answer in found.answers.values())


def _former(found: Survey) -> list[RemovedNode]:
    """Return the former members whose certificates a node has recorded, the newest first."""
    members = {member.id for member in found.view.members}
    return sorted({RemovedNode(r.id, r.name, "", "") for r in found.records if r.id not in members}, reverse=True)


def _recorded(found: Survey, name: str) -> Serials:
    """Return the certificates that the former members with this name have shown."""
    members = {member.id for member in found.view.members}
    records = [record for record in found.records if record.name == name and record.id not in members]
    return Serials(
        frozenset(serial for record in records for serial in record.node),
        frozenset(serial for record in records for serial in record.gateway),
    )


def _issued_to(pki: Pki, name: str) -> Serials:
    """Return the certificates of a node and its gateway, unless they have expired without a revocation."""
    gateway = name + GATEWAY_SUFFIX
    issued = [found for found in pki.issued if pki.is_valid(found) or pki.is_revoked(found)]

    def of(kind: str, holder: str) -> frozenset[str]:
        return frozenset(c.serial for c in issued if (c.identity.kind, c.identity.name) == (kind, holder))

    # An ordinary client may have a gateway's name.
    is_gateway = gateway in pki.gateways or gateway not in pki.current
    return Serials(of(NODE, name), of(CLIENT, gateway) if is_gateway else frozenset())


def _own_pki(ctx: CommandContext, view: View, directory: str) -> Pki | None:
    """Return the CA's directory if it is that of this cluster. A restored copy of a cluster may share its CA."""
    if not directory or not (pki := open_pki(directory)).exists:
        return None
    try:
        file = os.path.join(os.path.dirname(directory), "cluster.toml")
        cluster_id = ""
        if os.path.exists(file):
            cluster_id = cluster_id_here(with_deployed_id(load_compared_file(file, warn=lambda *_: None), None))
        trusted = {serial for m in view.members if m.status and m.status.tls for serial in m.status.tls.trusted}
        is_trusted = any(authority.serial in trusted for authority in pki.authorities)
        # An unusable access.toml must fail here, and not after the removal.
        _ = pki.access
        return pki if is_trusted and pki.cluster == view.name and cluster_id in ("", view.cluster_id) else None
    except CommandError as error:
        ctx.output.warn(f"warning: {directory} is not used: {error.what}: {error.why}")
        return None
