"""The steps of a revocation, for `tls revoke` and `tls client --replace`.

Every check comes first, including the nodes' dry run, so a refusal changes nothing. Then the members get the
revocations, and pki/access.toml gets a copy of their list.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.cluster.revocations import ASK_S, Lack, Spread, Survey, spread, survey, try_out
from raftctl.cluster.traffic import read_gateways, read_nodes
from raftctl.commands.tls.revoke_target import (
    TO_TLS,
    Home,
    Link,
    caller_of,
    connect,
    home_of_credentials,
    keep_access,
    offline_advice,
)
from raftctl.output.rights import grants
from raftctl.pki.evidence import Evidence
from raftnode.cli_common.advice import Advice
from raftnode.cli_common.errors import CommandError, NotAllowedError, UnknownOutcomeError, Unreachable
from raftnode.cli_common.text import name_list
from raftnode.client.deadline import Deadline
from raftnode.wire.counted import counted
from raftnode.wire.identity import Caller
from raftnode.wire.revocations import key_and_value

Choice = Callable[[Evidence], frozenset[str]]
"""Returns what to revoke. It may be called twice. If it raises CommandError, nothing is changed."""


class Outcome(NamedTuple):
    """A revocation that was made, or would be."""

    evidence: Evidence
    """From before the revocation."""
    revocations: frozenset[str]
    new: frozenset[str]
    """Those that the members' list or the CA's file lacked."""
    result: Spread | None = None
    """None: the nodes were not told."""

    @property
    def state(self) -> str:
        """The end of a sentence, such as "is revoked"."""
        if self.evidence.found is None and self.evidence.pki is not None:
            return f"is revoked in {self.evidence.pki.access_file}"
        return "is not yet revoked everywhere" if self.result and self.result.missing else "is revoked"

    @property
    def ended(self) -> list[Caller]:
        """The known credentials that have worked until now."""
        return list(filter(self.evidence.works, self.evidence.matching(self.revocations)))

    def describe(self, credential: Caller) -> str:
        """Return a text such as "certificate 7EAC04F1 (reader) of billing, with 2 open connections"."""
        text = f"{credential.by} {credential.serial} ({grants(credential.identity)}) of {credential.identity.name}"
        count = self._connections(credential)
        return text if count is None else f"{text}, with {counted(count, 'open connection')}"

    def _connections(self, credential: Caller) -> int | None:
        return None if self.evidence.found is None else self.evidence.connections[credential.serial]

    @property
    def fields(self) -> dict[str, Any]:
        """The outcome as JSON."""
        fields: dict[str, Any] = {
            "file": str(self.evidence.pki.access_file) if self.evidence.pki else None,
            "revoked": [dict([key_and_value(revocation)]) for revocation in sorted(self.new)],
            "credentials": [
                {"name": each.identity.name, "by": each.by, "serial": each.serial, "may": grants(each.identity)}
                | {"connections": self._connections(each)}
                for each in self.ended
            ],
        }
        if self.result is not None:
            fields |= {"nodes": _servers(self.result.nodes), "gateways": _servers(self.result.gateways)}
        return fields


def _servers(lacks: Mapping[str, Lack | None]) -> list[dict[str, Any]]:
    return [{"name": name, "in_effect": lack is None, "reason": lack} for name, lack in lacks.items()]


def make_revocation(ctx: CommandContext, home: Home, choose: Choice, begin: Callable[[], object] = tuple) -> Outcome:
    """Revoke on all nodes and gateways; with --offline, only in the CA's file. Raises CommandError.

    Unless that option is given, call `choose_target()` first. `begin` makes the command's other changes, when every
    check has passed. Print the outcome, and then call `finish()`.
    """
    if ctx.option("offline"):
        assert home.pki is not None, "`find_home()` has checked that"
        evidence = Evidence(home.pki)
        revocations = choose(evidence)
        begin()
        if not ctx.option("dry_run"):
            home.pki.add_revocations(revocations)
        return Outcome(evidence, revocations, revocations - evidence.revoked)
    try:
        # The second turn has other credentials.
        while (outcome := _revoke_at_nodes(ctx, home, choose, begin)) is None:
            pass
    except (Unreachable, NotAllowedError) as error:
        if isinstance(error, Unreachable) or error.code == "E_TLS_PLAIN":
            error.what += ", so nothing was revoked"
            first = error.next_step if isinstance(error, Unreachable) else TO_TLS
            error.next_step = first + offline_advice(ctx, home)
        raise
    return outcome


def _revoke_at_nodes(ctx: CommandContext, home: Home, choose: Choice, begin: Callable[[], object]) -> Outcome | None:
    """Return None if nothing was done, because the command has changed its credentials."""
    with connect(ctx, home) as link:
        cluster, view = link.cluster, link.view
        pki = home.pki or (None if home.file else home_of_credentials(ctx, view).pki)
        evidence, found, own = Evidence(pki), survey(cluster, view), caller_of(ctx, cluster)
        clients = [*read_nodes(cluster, view.members, ASK_S), *read_gateways(cluster, view, view.members, ASK_S)]
        evidence.add_nodes(found, clients, own)
        if pki is not None:
            pki.learn(found.shared)
        revocations = choose(evidence)
        if keep_access(ctx, pki, own, revocations | found.shared):
            return None
        try_out(cluster, found, revocations)
        if evidence.gaps:
            ctx.output.warn(f"warning: {unlisted_clients(evidence)}")
        begin()
        recorded = found.shared & pki.access.revocations if pki else found.shared
        outcome = Outcome(evidence, revocations, revocations - recorded)
        if ctx.option("dry_run"):
            return outcome
        result = _put_in_force(ctx, link, found, revocations) if revocations else None
    try:
        if pki is not None:
            pki.add_revocations(found.shared | revocations)
    except CommandError as error:
        what = f"warning: the CA's access.toml may lack the revocation: {error.what}: {error.why}"
        ctx.output.warn(ctx.render(f"{what}; after a repair, repeat: " + ctx.command_line()))
    return outcome._replace(result=result)


def unlisted_clients(evidence: Evidence) -> str:
    """Return which nodes and gateways may have further credentials and connections."""
    reasons = "; ".join(f"{server}: {reason}" for server, reason in evidence.gaps.items())
    return f"the credentials of some recent clients are not known ({reasons})"


def _put_in_force(ctx: CommandContext, link: Link, found: Survey, revocations: frozenset[str]) -> Spread:
    """Send the revocations, and wait for the confirmations."""
    members = found.view.members
    if awaited := [m.name for m in members if m.id in found.silent and m.status is None]:
        ctx.note(f"waiting up to {ctx.timeout:g} s for {name_list(awaited)}")
    if optional := [m.name for m in members if m.status and m.status.tls and m.status.tls.mode == "optional"]:
        ctx.output.warn(f"warning: callers without TLS are admitted by {', '.join(optional)}, without authentication")
    link.cluster.deadline = Deadline(ctx.timeout)
    return spread(link.cluster, revocations, found=found, is_stopped=link.is_stopped)


def finish(ctx: CommandContext, outcome: Outcome, again: Advice) -> None:
    """Say where the revocation is in effect. Raises UnknownOutcomeError. `again` repeats it at the nodes."""
    if ctx.option("offline") and not ctx.option("dry_run"):
        ctx.note("nothing is in effect yet; copy that file to each node and gateway, or tell the nodes: " + again)
    if (result := outcome.result) is None:
        return
    if result.missing:
        is_spreading = any(lack is None for lack in result.nodes.values())
        spreads = "the others get it as soon as they reach a member that has it" if is_spreading else "correct that"
        raise UnknownOutcomeError(
            f"the revocation may not be in effect on {name_list(result.missing)}",
            result.why_missing,
            f"{spreads}; check again: " + again,
            code="E_NOT_COPIED",
        )
    ctx.note(f"in effect on {name_list([*result.nodes, *result.gateways])}")
